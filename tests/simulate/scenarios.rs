//! Scripted faults under the full workload, judged by all checkers.

use horolog::raft::Timing;

use crate::faults::What;
use crate::machine::Files;
use crate::must_hold;
use crate::plan::Plan;
use crate::world::run;

/// Kills all nodes up to `times` times, each right after a lease. Returns how often it did.
fn restart_after_leases(seed: u64, times: u64) -> u64 {
    const INTERVAL_US: u64 = 2_000_000;
    let kills = (1..=times).map(|n| (n * INTERVAL_US, INTERVAL_US, What::KillAfterLease));
    let plan = Plan::drawn(seed, (times + 1) * INTERVAL_US / 1_000_000).light();
    let outcome = run(&plan.with(kills.collect()).with_timing(Timing::Fast));
    must_hold(&outcome);
    outcome.ledger.faults["kill all"]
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
    let faults = What::LosesFiles(2, Files::Log).script(2_500_000, 3_000_000);
    let plan = Plan::drawn(3, 7).with(faults).compacting().light();
    let outcome = run(&plan.with_timing(Timing::Fast));
    must_hold(&outcome);
    assert_eq!(outcome.ledger.refusals, 1);
}
