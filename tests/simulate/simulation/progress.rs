//! The progress mode: breaks one node for good, and checks while the fault lasts that every task
//! starts in time (invariant I-47 in docs/internals/testing.md).

use std::collections::BTreeMap;

use horolog::model::Key;
use serde_json::{Value, json};

use super::World;
use crate::breakage::{Breakage, Role};
use crate::machine::EPOCH_US;
use crate::seed_plan::SETTLED_US;
use crate::workload::{self, Operation};

/// The guarantee of the manual.
const LATE_MAX_US: u64 = 10_000_000;
/// A probe's outcome must be committed this long after its due time.
const FINISHED_WITHIN_US: u64 = 13_000_000;
const BREAK_US: u64 = SETTLED_US + 1_000_000;
const PROBE_INTERVAL_US: u64 = 250_000;
/// A probe is submitted this long before it is due, and again at this interval until it exists.
const SUBMIT_LEAD_US: u64 = 1_000_000;
const APP: &str = "progress";

/// Submits probe tasks through the healthy nodes, and checks their deliveries.
pub(super) struct ProgressCheck<'a> {
    breakage: &'a Breakage,
    end_us: u64,
    broken: u64,
    /// The due times of the probes, which are also their ids.
    probes: Vec<u64>,
}

/// Returns a task that cannot afford to spend an attempt. Every third one needs large packets.
fn probe(due_us: u64) -> Value {
    let mut task = workload::healthy_task((EPOCH_US + due_us) / 1_000);
    task["app"] = json!(APP);
    task["id"] = json!(due_us.to_string());
    task["retry"] = json!({ "attempts": 1 });
    task["target"]["http"]["timeout"] = json!("10s");
    task["target"]["http"]["url"] = json!("http://progress.example/ok");
    if due_us.is_multiple_of(3) {
        task["target"]["http"]["body"] = json!("x".repeat(4_096));
    }
    if due_us.is_multiple_of(7) {
        task["placement"] = json!("round_robin");
    }
    task
}

fn key(due_us: u64) -> Key {
    Key {
        app: APP.into(),
        id: due_us.to_string().into(),
    }
}

impl ProgressCheck<'_> {
    pub fn new(breakage: &Breakage, end_us: u64) -> ProgressCheck<'_> {
        assert!(
            end_us >= BREAK_US + FINISHED_WITHIN_US,
            "the progress mode needs 20 s or more"
        );
        ProgressCheck {
            breakage,
            end_us,
            broken: 0,
            probes: Vec::new(),
        }
    }

    pub fn tick(&mut self, world: &mut World) {
        let now_us = world.now_us();
        if now_us == BREAK_US {
            let leader = world.leader().expect("a leader was elected");
            self.broken = match self.breakage.role {
                Role::Leader => leader,
                Role::Follower => (leader + world.rng.below(2)) % 3 + 1,
            };
            for defect in &self.breakage.defects {
                world.begin_fault(
                    defect.on(self.broken),
                    self.end_us + PROBE_INTERVAL_US - now_us,
                );
            }
        }
        if now_us >= SETTLED_US && now_us.is_multiple_of(PROBE_INTERVAL_US) {
            self.submit(world);
        }
        if now_us == self.end_us {
            let problems = [self.check_probes(world), self.check_nodes(world)].concat();
            let describe = |problem| {
                format!(
                    "I-47: {:?} on node {}: {problem}",
                    self.breakage, self.broken
                )
            };
            world.violations.extend(problems.iter().map(describe));
        }
    }

    fn submit(&mut self, world: &mut World) {
        let now_us = world.now_us();
        self.probes.push(now_us + SUBMIT_LEAD_US);
        let node = (self.broken + world.rng.below(2)) % 3 + 1;
        let cluster = world.machines[node as usize - 1].cluster().unwrap();
        for &due_us in &self.probes {
            let is_missing = || {
                cluster
                    .read(|state| state.task(&key(due_us)))
                    .unwrap()
                    .is_none()
            };
            if due_us % SUBMIT_LEAD_US == now_us % SUBMIT_LEAD_US && is_missing() {
                world.invoke(node, Operation::submit(probe(due_us)));
            }
        }
    }

    fn check_probes(&self, world: &mut World) -> Vec<String> {
        let mut started = BTreeMap::new();
        for delivery in world.context.sink.deliveries() {
            if delivery.app == APP {
                started.entry(delivery.id).or_insert(delivery.t_us);
            }
        }
        let healthy = world.machines[self.broken as usize % 3].cluster().unwrap();
        let mut late = Vec::new();
        let mut unfinished = Vec::new();
        for &due_us in &self.probes {
            let start_us = started.get(&due_us.to_string()).unwrap_or(&self.end_us);
            let late_us = start_us.saturating_sub(due_us);
            world.stats.probe_late_max_us = world.stats.probe_late_max_us.max(late_us);
            let task = healthy.read(|state| state.task(&key(due_us))).unwrap();
            let stage = task.map(|task| task.stage);
            if late_us > LATE_MAX_US {
                late.push((due_us, stage));
            } else if due_us + FINISHED_WITHIN_US <= self.end_us
                && !stage.is_some_and(|stage| stage.is_final())
            {
                unfinished.push((due_us, stage));
            }
        }
        let findings = [
            ("did not start in time", late),
            ("did not finish", unfinished),
        ];
        let findings = findings.iter().filter_map(|(what, probes)| {
            Some(format!(
                "{} probes {what}, first {:?}",
                probes.len(),
                probes.first()?
            ))
        });
        findings.collect()
    }

    /// Checks that exactly the disabled node is unready and has lost its shards.
    fn check_nodes(&self, world: &World) -> Vec<String> {
        let mut problems = Vec::new();
        let healthy = world.machines[self.broken as usize % 3].cluster().unwrap();
        let is_disabled = self.breakage.defects.iter().any(|defect| defect.disables());
        for machine in &world.machines {
            let id = machine.id;
            let ready = machine.cluster().unwrap().ready();
            let has_shards = healthy
                .state()
                .read(|state| state.shards().any(|(_, owner)| owner.node == id));
            let is_wrong = if id == self.broken {
                is_disabled && (ready.is_ok() || has_shards)
            } else {
                ready.is_err() || !has_shards
            };
            if is_wrong {
                problems.push(format!(
                    "node {id}: readiness {ready:?}, has shards: {has_shards}"
                ));
            }
        }
        problems
    }
}
