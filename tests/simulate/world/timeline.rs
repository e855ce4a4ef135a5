//! The main loop of a run: when work is submitted and when faults begin.

use super::{PEACE_US, World, lock};
use crate::check::full_disk;
use crate::disk::End;
use crate::faults::{Script, What};
use crate::machine::EPOCH_US;
use crate::plan::{Plan, SETTLED_US};
use crate::work::{self, Ask};

/// One in so many seeds starts with a full disk as its only fault, if the run is long enough.
const FULL_DISK_SEEDS: u64 = 6;
const FULL_DISK_FROM_US: u64 = SETTLED_US + 500_000;
/// Probe tasks fall due during the first part of that fault.
const PROBES: u64 = 30;
const PROBE_INTERVAL_US: u64 = 100_000;
const FULL_DISK_US: u64 = PROBES * PROBE_INTERVAL_US + full_disk::LATE_MAX_US;

impl World {
    pub(super) fn go(&mut self, plan: &Plan) {
        let mut script = plan.faults.clone().unwrap_or_default();
        let mut tasks = plan.tasks.clone().unwrap_or_default();
        let mut next_fault_us = PEACE_US;
        let mut submit_us = plan.leader_faults.map_or(PEACE_US, |_| SETTLED_US);
        let fits = plan.faults.is_none() && plan.lasts_us >= FULL_DISK_FROM_US + FULL_DISK_US;
        if fits && plan.seed % FULL_DISK_SEEDS == FULL_DISK_SEEDS - 1 {
            let node = 1 + self.dice.below(self.site.nodes);
            script.push((FULL_DISK_FROM_US, FULL_DISK_US, What::DiskFull(node)));
            let due_us = |n| EPOCH_US + FULL_DISK_FROM_US + n * PROBE_INTERVAL_US;
            tasks.extend((1..=PROBES).map(|n| work::probe(due_us(n) / 1_000)));
            submit_us = SETTLED_US;
            next_fault_us = FULL_DISK_FROM_US + FULL_DISK_US;
        }
        if plan.tasks.is_none() {
            self.clients.start(&mut self.dice);
        }
        while self.now_us() < plan.lasts_us {
            self.tick();
            let now_us = self.now_us();
            let mut asks = self.clients.take_operations();
            if plan.tasks.is_none() {
                asks.extend(self.work.at(now_us, (EPOCH_US + now_us) / 1_000));
            }
            if now_us == submit_us {
                asks.extend(tasks.drain(..).map(Ask::submit));
                if let Some(faults) = plan.leader_faults {
                    script.extend(faults(self.leader().expect("a leader was elected")));
                }
            }
            for ask in asks {
                let node = 1 + self.dice.below(self.site.nodes);
                self.ask(node, ask);
            }
            if plan.faults.is_none() && now_us >= next_fault_us {
                let (what, lasts) = What::draw(&mut self.dice, self.site.nodes);
                script.extend(what.script(now_us, lasts));
                next_fault_us = now_us + self.dice.below(5_000_000);
            }
            if self.clients.take_granted() {
                script.extend(self.kill_after_lease());
            }
            for (_, lasts, what) in script.extract_if(.., |(at, ..)| *at <= now_us) {
                self.begin(what, lasts);
            }
        }
        if !plan.brief {
            self.heal();
        }
    }

    /// Fires a pending [`What::KillAfterLease`].
    fn kill_after_lease(&mut self) -> Script {
        let mut active = self.active.iter();
        let Some(at) = active.position(|(_, what)| *what == What::KillAfterLease) else {
            return Vec::new();
        };
        let (_, what) = self.active.remove(at);
        self.end_fault(&what);
        let all = (1..=self.site.nodes).collect();
        vec![(0, 50_000, What::Ends(End::Killed, all))]
    }

    fn leader(&self) -> Option<u64> {
        let part = lock(&self.machines[0].life.as_ref()?.face.part);
        part.as_ref()?.cluster().leader()
    }
}
