//! The input and the result of a simulation.

use std::collections::BTreeMap;

use horolog::capacity::Sizing;
use horolog::raft::TimingProfile;
use serde_json::Value;

use crate::breakage::Breakage;
use crate::faults::FaultScript;
use crate::webhook_sink::ReceivedDelivery;

/// Simulated time by which a new cluster has elected a leader and assigned shards to all nodes,
/// with any timing.
pub const SETTLED_US: u64 = 6_000_000;

/// The parameters of one simulation run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// Duration of the workload and fault phase.
    pub duration_us: u64,
    /// Scripted faults, or `None` for random ones.
    pub faults: Option<FaultScript>,
    /// A function that is given the leader's id once the cluster has settled (at [`SETTLED_US`])
    /// and returns more faults to inject. If it is set, `tasks` are also submitted only at that
    /// time.
    pub leader_faults: Option<fn(u64) -> FaultScript>,
    /// Selects the progress mode, with these lasting faults.
    pub breakage: Option<Breakage>,
    /// The initial timing, or `None` to let the seed choose.
    pub timing: Option<TimingProfile>,
    /// Tasks to submit instead of the random workload.
    pub tasks: Option<Vec<Value>>,
    /// Whether to generate only a light workload, which makes the run cheap.
    pub light: bool,
    /// Whether to force frequent checkpoints and log purges, regardless of the seed.
    pub compacts: bool,
    /// The sizes of the nodes' caches, windows, batches and blocks.
    pub sizing: Sizing,
    /// Whether the disks acknowledge fsync without syncing.
    pub ignore_fsync: bool,
    /// Whether to stop after the fault phase, without recovery or checkers.
    pub skip_checks: bool,
    /// Whether to record a trace, and to keep the directory of a failed run.
    pub trace: bool,
}

impl Plan {
    /// Returns a plan whose workload, faults and settings all derive from `seed`.
    pub fn random(seed: u64, seconds: u64) -> Plan {
        Plan {
            seed,
            duration_us: seconds * 1_000_000,
            faults: None,
            leader_faults: None,
            breakage: None,
            timing: None,
            tasks: None,
            light: false,
            compacts: false,
            sizing: Sizing::Normal,
            ignore_fsync: false,
            skip_checks: false,
            trace: false,
        }
    }

    /// Replaces the random faults with a script.
    pub fn with_faults(self, faults: FaultScript) -> Plan {
        Plan {
            faults: Some(faults),
            ..self
        }
    }

    /// Replaces the random workload with these tasks.
    pub fn with_tasks(self, tasks: Vec<Value>) -> Plan {
        Plan {
            tasks: Some(tasks),
            ..self
        }
    }

    /// Replaces the random faults with a script that depends on which node is the leader.
    pub fn with_leader_faults(self, faults: fn(u64) -> FaultScript) -> Plan {
        Plan {
            leader_faults: Some(faults),
            ..self.with_faults(Vec::new())
        }
    }

    /// Replaces the random faults with lasting ones on one node, under the default timing.
    pub fn with_breakage(self, breakage: Breakage) -> Plan {
        Plan {
            breakage: Some(breakage),
            timing: Some(TimingProfile::Balanced),
            ..self.with_faults(Vec::new())
        }
    }

    pub fn with_timing(self, timing: TimingProfile) -> Plan {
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

    /// Lets the seed shrink the nodes' capacities, so that the workload reaches them, unless it is a
    /// multiple of three. Checkpoints are then frequent, because they evict what is cached.
    pub fn at_random_limits(self) -> Plan {
        if self.seed.is_multiple_of(3) {
            return self;
        }
        Plan {
            sizing: Sizing::Random(self.seed),
            ..self.compacting()
        }
    }

    pub fn ignoring_fsync(self) -> Plan {
        Plan {
            ignore_fsync: true,
            ..self
        }
    }

    pub fn without_checks(self) -> Plan {
        Plan {
            skip_checks: true,
            ..self
        }
    }

    pub fn traced(self) -> Plan {
        Plan {
            trace: true,
            ..self
        }
    }
}

/// Coverage statistics of one or more simulation runs.
#[derive(Clone, Debug, Default)]
pub struct RunStats {
    pub simulated_us: u64,
    pub faults: BTreeMap<&'static str, u64>,
    /// Power failures, by the kind of durable write that they interrupted.
    pub crashes: BTreeMap<&'static str, u64>,
    pub steps: BTreeMap<&'static str, u64>,
    pub operations: BTreeMap<String, u64>,
    /// How many observations of each type the queue workers, change-feed consumers and backup
    /// restores recorded.
    pub records: BTreeMap<String, u64>,
    /// Number of times that a node refused to start because files were missing.
    pub refused_starts: u64,
    pub deliveries: u64,
    /// The longest delay of a probe task in the progress mode.
    pub probe_late_max_us: u64,
    pub entries: u64,
    pub starts: u64,
    pub hashes_compared: u64,
    pub undecided: u64,
    pub checked: u64,
    /// Successful leadership transfers, drains and timing changes, by route.
    pub admin_changes: BTreeMap<&'static str, u64>,
}

impl RunStats {
    pub fn add(&mut self, other: &RunStats) {
        self.simulated_us += other.simulated_us;
        for (to, from) in [
            (&mut self.faults, &other.faults),
            (&mut self.crashes, &other.crashes),
            (&mut self.steps, &other.steps),
            (&mut self.admin_changes, &other.admin_changes),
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
        self.refused_starts += other.refused_starts;
        self.deliveries += other.deliveries;
        self.probe_late_max_us = self.probe_late_max_us.max(other.probe_late_max_us);
        self.entries += other.entries;
        self.starts += other.starts;
        self.hashes_compared += other.hashes_compared;
        self.undecided += other.undecided;
        self.checked += other.checked;
    }
}

/// The result of a simulation run.
pub struct RunOutcome {
    pub seed: u64,
    pub seconds: u64,
    pub violations: Vec<String>,
    pub stats: RunStats,
    /// All deliveries, in order of arrival.
    pub deliveries: Vec<ReceivedDelivery>,
    /// The trace of the run, if one was requested.
    pub trace: String,
}
