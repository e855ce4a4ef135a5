//! Tests for cancelling: a waiting task is cancelled directly, a triggered one after its owner
//! withdraws it, and a started one not at all.

use super::*;

#[test]
fn cancelled_waiting_task_never_triggers() {
    for stage in [Stage::Scheduled, Stage::Retrying] {
        for mut fx in Fixture::at_each_level() {
            fx.create_in_stage("a", stage);
            let tries = fx.task("a").tries;
            let task = expect_task(fx.apply(cancel("a")));
            assert_eq!(
                (task.stage, task.tries),
                (Stage::Cancelled, tries),
                "{stage}"
            );
            assert_eq!(task.finished, Some(Time(fx.now)));
            assert_eq!(task.outcome.as_deref(), Some("cancelled"));
            let finished = Change::Finished {
                seq: task.seq,
                stage: Stage::Cancelled,
            };
            assert_eq!(fx.changes, [finished]);
            assert_eq!(fx.trigger(99_000), counted(0, false), "I-18");
        }
    }
}

#[test]
fn cancel_is_idempotent() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Cancelled);
        assert_eq!(expect_task(fx.apply(cancel("a"))), task);
        assert_eq!(fx.changes, []);
    }
}

#[test]
fn rejects_cancel_of_started_or_finished_task() {
    for stage in [Stage::Running, Stage::Accepted, Stage::Done, Stage::Dead] {
        for mut fx in Fixture::at_each_level() {
            let task = fx.create_in_stage("a", stage);
            assert_wrong_stage(fx.apply(cancel("a")), stage);
            assert_eq!(fx.task("a"), task, "I-34");
        }
    }
}

#[test]
fn rejects_cancel_of_unknown_or_changed_task() {
    for mut fx in Fixture::at_each_level() {
        assert_eq!(fx.apply(cancel("a")), Outcome::Refused(Refusal::Unknown));
        let task = fx.submit_at("a", 5_000);
        let cancel_if_version = |version| Cancel {
            if_match: Some((task.seq, version)),
            ..cancel("a")
        };
        assert_eq!(
            fx.apply(cancel_if_version(task.version + 1)),
            Outcome::Refused(Refusal::Changed)
        );
        assert_eq!(
            expect_task(fx.apply(cancel_if_version(task.version))).stage,
            Stage::Cancelled
        );
    }
}

#[test]
fn cancel_of_triggered_task_requires_withdrawal() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        let seq = task.seq;
        let fence = task.fence;
        let owner = OWNER;
        let needs_withdrawal = Outcome::Refused(Refusal::Withdraw { seq, fence, owner });
        assert_eq!(
            fx.apply(cancel("a")),
            needs_withdrawal,
            "the rejection names the owner"
        );
        assert_eq!(fx.task("a"), task);

        let withdrawn = Cancel {
            withdrawn: Some(fence),
            ..cancel("a")
        };
        let task = expect_task(fx.apply(withdrawn));
        assert_eq!((task.stage, task.fence), (Stage::Cancelled, fence));
        assert_eq!(task.tries, 0, "a withdrawn attempt does not count");
        assert_eq!(fx.changes[0], Change::Closed { seq, fence });
    }
}

#[test]
fn ignores_withdrawal_of_superseded_attempt() {
    for mut fx in Fixture::at_each_level() {
        let old = fx.create_in_stage("a", Stage::Triggered).fence;
        fx.apply(assign_all(2, 1));
        let task = fx.task("a");
        let withdrawn = Cancel {
            withdrawn: Some(old),
            ..cancel("a")
        };
        let needs_withdrawal = Refusal::Withdraw {
            seq: task.seq,
            fence: task.fence,
            owner: 2,
        };
        assert_eq!(fx.apply(withdrawn), Outcome::Refused(needs_withdrawal));
    }
}

#[test]
fn result_after_cancel_is_recorded_as_stale() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        fx.apply(Cancel {
            withdrawn: Some(task.fence),
            ..cancel("a")
        });
        let held = task.fence;
        assert_eq!(fx.apply(done(&task)), Outcome::Stale { held });
        assert_eq!(fx.stage("a"), Stage::Cancelled, "I-13");
        assert_eq!(
            fx.row_kinds("a"),
            ["submitted", "triggered", "cancelled", "stale"]
        );
    }
}

/// Changing a triggered task first withdraws its pending attempt. That withdrawal permits only one
/// change or cancel.
///
/// Regression test: a reschedule request that was resent after a lost response took effect twice.
#[test]
fn withdrawal_can_be_used_only_once() {
    for mut fx in Fixture::at_each_level() {
        let withdrawn = Some(fx.create_in_stage("a", Stage::Triggered).fence);
        let later = |ms| ChangeTask {
            withdrawn,
            ..change_due("a", ms)
        };
        assert_eq!(expect_task(fx.apply(later(90_000))).stage, Stage::Scheduled);
        let task = fx.task("a");
        assert_eq!(fx.apply(later(80_000)), Outcome::Refused(Refusal::Moved));
        let cancel = Cancel {
            withdrawn,
            ..cancel("a")
        };
        assert_eq!(fx.apply(cancel), Outcome::Refused(Refusal::Moved));
        assert_eq!(fx.task("a"), task);
    }
}
