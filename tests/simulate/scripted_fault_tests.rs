//! Simulations with scripted faults under the full workload, verified by all checkers.

use horolog::raft::TimingProfile;

use crate::faults::Fault;
use crate::machine::LostFiles;
use crate::seed_plan::{Plan, SETTLED_US};
use crate::simulation::run;
use crate::{assert_no_violations, links_of};

/// Kills all nodes up to `times` times, each right after a lease is granted. Returns the number of
/// kills.
fn restart_after_leases(seed: u64, times: u64) -> u64 {
    const INTERVAL_US: u64 = 2_000_000;
    let kills = (1..=times).map(|n| (n * INTERVAL_US, INTERVAL_US, Fault::KillAfterLease));
    let plan = Plan::random(seed, (times + 1) * INTERVAL_US / 1_000_000).light();
    let outcome = run(&plan
        .with_faults(kills.collect())
        .with_timing(TimingProfile::Fast));
    assert_no_violations(&outcome);
    outcome.stats.faults["kill all"]
}

#[test]
fn leases_survive_restarts() {
    assert!(restart_after_leases(3, 3) >= 2);
}

#[test]
#[ignore = "soak"]
fn soak_hundred_restarts_after_leases() {
    let mut seed = 0;
    let mut restarts = 0;
    while restarts < 100 {
        seed += 1;
        restarts += restart_after_leases(seed, 8);
    }
}

/// The leader is cut off while the first change is under way, and a follower misses the second.
#[test]
fn timing_switches_during_partitions_violate_no_invariant() {
    let faults = |leader| {
        let isolate = |node| Fault::Partition(links_of(node), "isolated");
        let at = |ms: u64| SETTLED_US + ms * 1_000;
        vec![
            (at(100), 0, Fault::SetTiming(TimingProfile::Steady)),
            (at(500), 4_000_000, isolate(leader)),
            (at(5_500), 0, Fault::SetTiming(TimingProfile::Fast)),
            (at(5_600), 4_000_000, isolate(leader % 3 + 1)),
        ]
    };
    let plan = Plan::random(1, 16).light().with_leader_faults(faults);
    let outcome = run(&plan.with_timing(TimingProfile::Fast));
    assert_no_violations(&outcome);
    assert!(outcome.stats.admin_changes["/v1/cluster/timing"] >= 1);
}

#[test]
fn node_without_its_log_refuses_to_start() {
    let faults = Fault::LoseFiles(2, LostFiles::Log).script(2_500_000, 3_000_000);
    let plan = Plan::random(3, 7).with_faults(faults).compacting().light();
    let outcome = run(&plan.with_timing(TimingProfile::Fast));
    assert_no_violations(&outcome);
    assert_eq!(outcome.stats.refused_starts, 1);
}
