//! The main loop of a simulation run: decides when work is submitted and when faults begin.

use super::progress::ProgressCheck;
use super::{WARM_UP_US, World, lock};
use crate::check::full_disk;
use crate::disk::Termination;
use crate::faults::{Fault, FaultScript};
use crate::machine::EPOCH_US;
use crate::seed_plan::{Plan, SETTLED_US};
use crate::workload::{self, Operation};

/// One in this many seeds starts with a full disk as its only fault, if the run is long enough.
const FULL_DISK_SEEDS: u64 = 6;
const FULL_DISK_FROM_US: u64 = SETTLED_US + 500_000;
/// Number of tasks submitted to check that delivery continues while a disk is full. They fall due
/// during the first part of that fault.
const PROBES: u64 = 30;
const PROBE_INTERVAL_US: u64 = 100_000;
const FULL_DISK_US: u64 = PROBES * PROBE_INTERVAL_US + full_disk::LATE_MAX_US;

impl World {
    pub(super) fn run_main_loop(&mut self, plan: &Plan) {
        let mut script = plan.faults.clone().unwrap_or_default();
        let mut tasks = plan.tasks.clone().unwrap_or_default();
        let mut next_fault_us = WARM_UP_US;
        let mut submit_us = plan.leader_faults.map_or(WARM_UP_US, |_| SETTLED_US);
        let fits = plan.faults.is_none() && plan.duration_us >= FULL_DISK_FROM_US + FULL_DISK_US;
        if fits && plan.seed % FULL_DISK_SEEDS == FULL_DISK_SEEDS - 1 {
            let node = 1 + self.rng.below(self.context.nodes);
            script.push((FULL_DISK_FROM_US, FULL_DISK_US, Fault::DiskFull(node)));
            let due_us = |n| EPOCH_US + FULL_DISK_FROM_US + n * PROBE_INTERVAL_US;
            tasks.extend((1..=PROBES).map(|n| workload::probe(due_us(n) / 1_000)));
            submit_us = SETTLED_US;
            next_fault_us = FULL_DISK_FROM_US + FULL_DISK_US;
        }
        if plan.tasks.is_none() {
            self.clients.start(&mut self.rng);
        }
        let breakage = plan.breakage.as_ref();
        let mut progress = breakage.map(|breakage| ProgressCheck::new(breakage, plan.duration_us));
        while self.now_us() < plan.duration_us {
            self.tick();
            if let Some(progress) = &mut progress {
                progress.tick(self);
            }
            let now_us = self.now_us();
            let mut operations = self.clients.take_operations();
            if plan.tasks.is_none() {
                operations.extend(
                    self.workload
                        .due_operations(now_us, (EPOCH_US + now_us) / 1_000),
                );
            }
            if now_us == submit_us {
                operations.extend(tasks.drain(..).map(Operation::submit));
                if let Some(faults) = plan.leader_faults {
                    script.extend(faults(self.leader().expect("a leader was elected")));
                }
            }
            for operation in operations {
                let node = 1 + self.rng.below(self.context.nodes);
                self.invoke(node, operation);
            }
            if plan.faults.is_none() && now_us >= next_fault_us {
                let (fault, duration_us) = Fault::random(&mut self.rng, self.context.nodes);
                script.extend(fault.script(now_us, duration_us));
                next_fault_us = now_us + self.rng.below(5_000_000);
            }
            if self.clients.take_granted() {
                script.extend(self.kill_after_lease());
            }
            for (_, duration_us, fault) in script.extract_if(.., |(at, ..)| *at <= now_us) {
                self.begin_fault(fault, duration_us);
            }
        }
        if !plan.skip_checks {
            self.heal();
        }
    }

    /// If a [`Fault::KillAfterLease`] is pending, ends it and returns a script that kills all nodes
    /// immediately.
    fn kill_after_lease(&mut self) -> FaultScript {
        let mut active = self.active.iter();
        let Some(at) = active.position(|(_, fault)| *fault == Fault::KillAfterLease) else {
            return Vec::new();
        };
        let (_, fault) = self.active.remove(at);
        self.end_fault(&fault);
        let all = (1..=self.context.nodes).collect();
        vec![(0, 50_000, Fault::Terminate(Termination::Killed, all))]
    }

    pub(super) fn leader(&self) -> Option<u64> {
        let part = lock(&self.machines[0].process.as_ref()?.handles.part);
        part.as_ref()?.cluster().leader()
    }
}
