//! The input and the result of a simulation.

use std::collections::BTreeMap;

use horolog::raft::Timing;
use serde_json::Value;

use crate::faults::Script;
use crate::sink::Came;

/// By this time a new cluster has a leader and has spread its shards, with either timing.
pub const SETTLED_US: u64 = 6_000_000;

/// What is simulated.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// Of work and faults.
    pub lasts_us: u64,
    /// `None`: faults are drawn. Else these, each with its beginning and its length.
    pub faults: Option<Script>,
    /// More faults, given the node that leads at [`SETTLED_US`], when `tasks` are then submitted.
    pub leader_faults: Option<fn(u64) -> Script>,
    /// `None`: the seed chooses.
    pub timing: Option<Timing>,
    /// `None`: work is drawn. Else these are submitted, once there is a leader.
    pub tasks: Option<Vec<Value>>,
    /// Little work is drawn, which makes the run cheap.
    pub light: bool,
    /// Checkpoints and purges come often, whatever the seed says.
    pub compacts: bool,
    /// Disks say that they have synced, and have not.
    pub disks_lie: bool,
    /// It ends when its time is over: nothing is healed and nothing is judged.
    pub brief: bool,
    /// What happens is told in words, and a run that fails leaves its folder behind.
    pub words: bool,
}

impl Plan {
    /// A plan of which the seed says everything but its length.
    pub fn drawn(seed: u64, seconds: u64) -> Plan {
        Plan {
            seed,
            lasts_us: seconds * 1_000_000,
            faults: None,
            leader_faults: None,
            timing: None,
            tasks: None,
            light: false,
            compacts: false,
            disks_lie: false,
            brief: false,
            words: false,
        }
    }

    /// The same with these faults.
    pub fn with(self, faults: Script) -> Plan {
        Plan {
            faults: Some(faults),
            ..self
        }
    }

    /// The same with nothing to do but these tasks.
    pub fn with_tasks(self, tasks: Vec<Value>) -> Plan {
        Plan {
            tasks: Some(tasks),
            ..self
        }
    }

    /// The same with faults that depend on which node leads.
    pub fn around_leader(self, faults: fn(u64) -> Script) -> Plan {
        Plan {
            leader_faults: Some(faults),
            ..self.with(Vec::new())
        }
    }

    pub fn with_timing(self, timing: Timing) -> Plan {
        Plan {
            timing: Some(timing),
            ..self
        }
    }

    pub fn light(self) -> Plan {
        Plan {
            light: true,
            ..self
        }
    }

    pub fn compacting(self) -> Plan {
        Plan {
            compacts: true,
            ..self
        }
    }

    pub fn with_lying_disks(self) -> Plan {
        Plan {
            disks_lie: true,
            ..self
        }
    }

    pub fn in_brief(self) -> Plan {
        Plan {
            brief: true,
            ..self
        }
    }

    pub fn in_words(self) -> Plan {
        Plan {
            words: true,
            ..self
        }
    }
}

/// What was done, for the ledger.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub simulated_us: u64,
    pub faults: BTreeMap<&'static str, u64>,
    /// Steps in whose middle the power went.
    pub crashes: BTreeMap<&'static str, u64>,
    pub steps: BTreeMap<&'static str, u64>,
    pub operations: BTreeMap<String, u64>,
    /// Records of workers, feed consumers and restores, by type.
    pub records: BTreeMap<String, u64>,
    /// Starts that were refused because files were missing.
    pub refusals: u64,
    pub deliveries: u64,
    pub entries: u64,
    pub starts: u64,
    pub compared: u64,
    pub undecided: u64,
    pub checked: u64,
    /// Changes of who leads and who owns that were answered well, by their path.
    pub changed: BTreeMap<&'static str, u64>,
}

impl Ledger {
    pub fn add(&mut self, other: &Ledger) {
        self.simulated_us += other.simulated_us;
        for (to, from) in [
            (&mut self.faults, &other.faults),
            (&mut self.crashes, &other.crashes),
            (&mut self.steps, &other.steps),
            (&mut self.changed, &other.changed),
        ] {
            from.iter()
                .for_each(|(name, n)| *to.entry(*name).or_default() += n);
        }
        for (name, n) in &other.operations {
            *self.operations.entry(name.clone()).or_default() += n;
        }
        for (name, n) in &other.records {
            *self.records.entry(name.clone()).or_default() += n;
        }
        self.refusals += other.refusals;
        self.deliveries += other.deliveries;
        self.entries += other.entries;
        self.starts += other.starts;
        self.compared += other.compared;
        self.undecided += other.undecided;
        self.checked += other.checked;
    }
}

/// What came of a run.
pub struct Outcome {
    pub seed: u64,
    pub seconds: u64,
    pub violations: Vec<String>,
    pub ledger: Ledger,
    /// Every delivery.
    pub came: Vec<Came>,
    /// Everything that happened, in order, if it was asked for.
    pub words: String,
}
