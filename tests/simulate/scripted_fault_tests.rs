//! Simulations with scripted faults under the full workload, verified by all checkers.

use horolog::raft::Timing;

use crate::assert_no_violations;
use crate::faults::Fault;
use crate::machine::LostFiles;
use crate::plan_and_outcome::Plan;
use crate::simulation::run;

/// Kills all nodes up to `times` times, each right after a lease is granted. Returns the number of
/// kills.
fn restart_after_leases(seed: u64, times: u64) -> u64 {
    const INTERVAL_US: u64 = 2_000_000;
    let kills = (1..=times).map(|n| (n * INTERVAL_US, INTERVAL_US, Fault::KillAfterLease));
    let plan = Plan::random(seed, (times + 1) * INTERVAL_US / 1_000_000).light();
    let outcome = run(&plan.with_faults(kills.collect()).with_timing(Timing::Fast));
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
    let (mut seed, mut restarts) = (0, 0);
    while restarts < 100 {
        seed += 1;
        restarts += restart_after_leases(seed, 8);
    }
}

#[test]
fn node_without_its_log_refuses_to_start() {
    let faults = Fault::LoseFiles(2, LostFiles::Log).script(2_500_000, 3_000_000);
    let plan = Plan::random(3, 7).with_faults(faults).compacting().light();
    let outcome = run(&plan.with_timing(Timing::Fast));
    assert_no_violations(&outcome);
    assert_eq!(outcome.stats.refused_starts, 1);
}
