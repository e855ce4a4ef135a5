//! Runs the workload against three nodes, of which one breaks and is never repaired.

use std::collections::BTreeSet;
use std::time::Duration;

use super::fault::{Fault, Injector};
use super::prometheus::Prometheus;
use super::workload::{Tally, Workload};
use super::{BROKEN, HEALTHY, default_cluster, fault_period, wait_balanced};
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::ports::free_address;
use crate::support::task_helpers::{submit_all, task};
use crate::support::{deadline, now_ms, seconds, sleep_until, wait_for};

/// The guarantee, with the default timing.
const MAX_LATENESS_MS: u64 = 10_000;
/// Longer than the guarantee, so that a near miss is measured.
const PATIENCE: Duration = seconds(15);
const SHORT_PERIOD: Duration = seconds(3);
/// Enough tasks for every node to deliver some.
const WARM_UP_TASKS: usize = 24;

/// What the broken node is when it breaks.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    Leader,
    Follower,
}

impl Role {
    /// Moves the leadership until the broken node has this role and its share of the shards.
    pub fn assign(self, cluster: &Cluster) {
        let leader = match self {
            Role::Leader => BROKEN,
            Role::Follower => HEALTHY[0],
        };
        wait_for(&format!("node {leader} to lead"), || {
            wait_balanced(cluster);
            if cluster.wait_ready() == leader {
                return Some(());
            }
            cluster.operate(leader, &["lead", &leader.to_string()]);
            None
        });
    }
}

/// Asserts that every task starts while the faults last, however late.
pub fn assert_delivers(role: Role, faults: &[Fault]) {
    let Some(mut trial) = Trial::start(role, faults) else {
        return;
    };
    let tally = trial.run(SHORT_PERIOD, deadline(), || {});
    println!("{role:?} {faults:?}: {tally}");
    trial.assert_complete(&tally);
}

/// Asserts that every task starts in time while the faults last, and that they raise an alert.
pub fn assert_guarantee(role: Role, faults: &[Fault]) {
    let address = free_address();
    let Some(mut trial) = Trial::start(role, faults) else {
        return;
    };
    let Some(prometheus) = Prometheus::start(&trial.cluster, address) else {
        return;
    };
    let before = prometheus.alerts();
    let mut raised = BTreeSet::new();
    let tally = trial.run(fault_period(), PATIENCE, || {
        raised.extend(&prometheus.alerts() - &before)
    });
    let lasting = &prometheus.alerts() - &before;
    raised.extend(lasting.iter().cloned());
    println!(
        "{role:?} {faults:?}: {tally}; alerts {lasting:?}, resolved {:?}; /readyz {}",
        &raised - &lasting,
        trial.readiness()
    );
    trial.assert_complete(&tally);
    assert!(
        tally.max_lateness_ms <= MAX_LATENESS_MS,
        "too late: {tally}"
    );
    assert!(
        raised.iter().any(|alert| is_evidence(alert, faults)),
        "no alert shows the fault; before it: {before:?}"
    );
}

/// Returns false for the latency alerts that a busy test machine raises without any fault.
fn is_evidence(alert: &str, faults: &[Fault]) -> bool {
    let has_slow_disk = faults
        .iter()
        .any(|fault| matches!(fault, Fault::SlowDisk(_)));
    match alert.strip_prefix("HorologSlowLog@node-") {
        Some(node) => has_slow_disk && node == BROKEN.to_string(),
        None => alert != "HorologLate",
    }
}

struct Trial {
    role: Role,
    cluster: Cluster,
    receiver: Receiver,
    injector: Injector,
}

impl Trial {
    /// Starts a healthy cluster, or reports the test as skipped.
    fn start(role: Role, faults: &[Fault]) -> Option<Trial> {
        let mut cluster = default_cluster();
        let injector = Injector::attach(&mut cluster, faults)?;
        let trial = Trial {
            role,
            cluster: cluster.start(),
            receiver: Receiver::start(),
            injector,
        };
        role.assign(&trial.cluster);
        if !faults.contains(&Fault::StaleAllowList) {
            trial.warm_up();
        }
        Some(trial)
    }

    /// Delivers some tasks, so that the fault also hits pooled connections to the receiver.
    fn warm_up(&self) {
        let due = |n| task(&format!("warm-up-{n}"), now_ms(), &self.receiver.url);
        let tasks: Vec<_> = (0..WARM_UP_TASKS).map(due).collect();
        submit_all(&mut self.cluster.client(HEALTHY[0]), &tasks);
        self.receiver.wait_tasks(WARM_UP_TASKS);
    }

    fn run(&mut self, period: Duration, patience: Duration, mut observe: impl FnMut()) -> Tally {
        // A busy machine may have caused an election since the start.
        self.role.assign(&self.cluster);
        let workload = Workload::prepare(&self.cluster, &self.receiver, period);
        sleep_until(workload.period.start);
        self.injector
            .inject(&mut self.cluster, self.receiver.address.port());
        workload.run(patience, || {
            self.injector.provoke_logging(&mut self.cluster);
            observe();
        })
    }

    /// Returns the broken node's answer to `/readyz`.
    fn readiness(&mut self) -> String {
        match Client::with_timeout(self.cluster.node(BROKEN).http, seconds(5)).get("/readyz") {
            Ok(response) => format!("{} {}", response.status, response.text().trim()),
            Err(error) => format!("failed: {error}"),
        }
    }

    fn assert_complete(&self, tally: &Tally) {
        assert!(
            tally.missing.is_empty(),
            "never started: {:?}",
            tally.missing
        );
        assert!(self.injector.had_effect(), "a fault had no effect");
        self.receiver.assert_never_early();
    }
}
