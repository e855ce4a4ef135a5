//! Checks the progress guarantee for each defect of one node, as the leader and as a follower.

use crate::breakage::{Breakage, Defect, Role};
use crate::seed_plan::Plan;
use crate::simulation::run;

fn assert_progress(is_selected: fn(&Defect) -> bool) {
    let mut violations = Vec::new();
    for defect in Defect::all().into_iter().filter(is_selected) {
        for role in [Role::Leader, Role::Follower] {
            let defects = vec![defect];
            let plan = Plan::random(1, 22).with_breakage(Breakage { role, defects });
            let outcome = run(&plan.with_tasks(Vec::new()).without_checks());
            let late_ms = outcome.stats.probe_late_max_us / 1_000;
            println!("{defect:?} on the {role:?}: at most {late_ms} ms late");
            violations.extend(outcome.violations);
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn progress_despite_one_way_loss() {
    assert_progress(|defect| matches!(defect, Defect::DropsPackets(_)));
}

#[test]
fn progress_despite_a_wrong_mtu() {
    assert_progress(|defect| matches!(defect, Defect::DropsLargePackets(_)));
}

#[test]
fn progress_despite_a_firewall() {
    assert_progress(|defect| matches!(defect, Defect::DropsConnections(_)));
}

#[test]
fn progress_despite_a_bad_disk() {
    assert_progress(|defect| matches!(defect, Defect::SlowDisk { .. } | Defect::HungDisk));
}

#[test]
fn progress_despite_no_route_to_the_receiver() {
    assert_progress(|defect| matches!(defect, Defect::NoRoute(_)));
}

#[test]
fn progress_despite_a_hung_loop() {
    assert_progress(|defect| matches!(defect, Defect::HungLoop(_)));
}

#[test]
fn progress_despite_lost_entries() {
    assert_progress(|defect| *defect == Defect::DropsLargeEntries);
}

#[test]
fn progress_despite_congestion() {
    assert_progress(|defect| matches!(defect, Defect::Congested(_)));
}
