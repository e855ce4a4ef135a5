//! Scripted faults under the full workload, judged by all checkers.

use horolog::raft::Timing;

use crate::faults::What;
use crate::machine::Files;
use crate::must_hold;
use crate::plan::Plan;
use crate::world::run;

#[test]
fn leases_survive_restarts() {
    let kills = [1_000_000, 3_500_000, 6_000_000].map(|at| (at, 2_400_000, What::KillAfterLease));
    let outcome = run(&Plan::drawn(3, 8)
        .compacting()
        .light()
        .with(kills.into())
        .with_timing(Timing::Fast));
    must_hold(&outcome);
    assert!(outcome.ledger.faults.contains_key("kill all"));
}

#[test]
fn node_without_its_log_refuses_to_start() {
    let faults = What::LosesFiles(2, Files::Log).script(2_500_000, 3_000_000);
    let plan = Plan::drawn(3, 7).with(faults).compacting().light();
    let outcome = run(&plan.with_timing(Timing::Fast));
    must_hold(&outcome);
    assert_eq!(outcome.ledger.refusals, 1);
}
