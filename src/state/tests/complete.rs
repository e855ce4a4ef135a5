//! Tests for completing a task through the API, as a receiver or an operator does.

use super::*;

/// Returns `complete` with a note that the task's owner node has already withdrawn the pending
/// attempt with the fencing token `fence`.
fn after_withdrawal(fence: Fence, complete: Complete) -> Complete {
    Complete {
        asked: Some(fence),
        ..complete
    }
}

#[test]
fn success_finishes_any_unfinished_task() {
    for stage in [
        Stage::Scheduled,
        Stage::Triggered,
        Stage::Running,
        Stage::Accepted,
        Stage::Retrying,
    ] {
        for mut fx in Fixture::at_each_level() {
            let before = fx.create_in_stage("a", stage);
            let event = match stage {
                Stage::Triggered => after_withdrawal(before.fence, complete("a")),
                _ => complete("a"),
            };
            let task = expect_task(fx.apply(event));
            assert_eq!((task.stage, &task.error), (Stage::Done, &None), "{stage}");
            assert_eq!(task.finished, Some(Time(fx.now)));
            let seq = before.seq;
            let fence = before.fence;
            let closed: Vec<_> = fx
                .changes
                .iter()
                .filter(|c| matches!(c, Change::Closed { .. }))
                .collect();
            if stage.is_open() {
                assert_eq!(closed, [&Change::Closed { seq, fence }])
            } else {
                assert!(closed.is_empty())
            }
            assert_eq!(fx.trigger(9_999_000), counted(0, false));
        }
    }
}

#[test]
fn completion_is_idempotent() {
    for mut fx in Fixture::at_each_level() {
        let done = fx.create_in_stage("a", Stage::Done);
        assert_eq!(expect_task(fx.apply(complete("a"))), done);
        let dead = fx.create_in_stage("b", Stage::Dead);
        assert_eq!(expect_task(fx.apply(complete_failed("b"))), dead);
    }
}

#[test]
fn rejects_conflicting_completion_of_finished_task() {
    for mut fx in Fixture::at_each_level() {
        fx.create_in_stage("dead", Stage::Dead);
        fx.create_in_stage("cancelled", Stage::Cancelled);
        fx.create_in_stage("done", Stage::Done);
        assert_wrong_stage(fx.apply(complete("dead")), Stage::Dead);
        assert_wrong_stage(fx.apply(complete("cancelled")), Stage::Cancelled);
        assert_wrong_stage(fx.apply(complete_failed("done")), Stage::Done);
        assert_wrong_stage(fx.apply(complete_failed("cancelled")), Stage::Cancelled);
    }
}

#[test]
fn failure_before_an_attempt_is_final() {
    for stage in [Stage::Scheduled, Stage::Retrying] {
        for mut fx in Fixture::at_each_level() {
            fx.create_in_stage("a", stage);
            let task = expect_task(fx.apply(complete_failed("a")));
            assert_eq!(
                (task.stage, task.error.as_deref()),
                (Stage::Dead, Some("no stock"))
            );
        }
    }
}

#[test]
fn failure_of_an_attempt_is_retried_by_policy() {
    for stage in [Stage::Triggered, Stage::Running, Stage::Accepted] {
        for mut fx in Fixture::at_each_level() {
            let fence = fx.create_in_stage("a", stage).fence;
            let task = expect_task(fx.apply(after_withdrawal(fence, complete_failed("a"))));
            assert_eq!((task.stage, task.tries), (Stage::Retrying, 1), "{stage}");
            assert_eq!(task.at, Time(fx.now + 1_000));
            assert_eq!(task.error.as_deref(), Some("no stock"));
        }
    }
}

#[test]
fn failure_of_the_last_attempt_closes_it_once() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_with_attempts("a", 2_000, 1);
        fx.trigger(2_000);
        let seq = fx.task("a").seq;
        let fence = fx.fence("a");
        fx.apply(after_withdrawal(fence, complete_failed("a")));
        let stage = Stage::Dead;
        assert_eq!(
            fx.changes,
            [
                Change::Closed { seq, fence },
                Change::Finished { seq, stage }
            ]
        );
    }
}

/// Regression test: a client reported a triggered task as failed, and then cancelled it while it
/// waited for a retry. Both requests succeeded, but the task's owner node had applied neither yet
/// and still started the attempt. A completion must therefore first withdraw the attempt, or carry
/// its fencing token.
#[test]
fn completing_triggered_task_requires_withdrawal_or_fence() {
    for event in [complete("a"), complete_failed("a")] {
        for mut fx in Fixture::at_each_level() {
            let task = fx.create_in_stage("a", Stage::Triggered);
            let seq = task.seq;
            let fence = task.fence;
            let owner = task.owner;
            let needs_withdrawal = Outcome::Refused(Refusal::Withdraw { seq, fence, owner });
            assert_eq!(fx.apply(event.clone()), needs_withdrawal);
            assert_eq!(fx.task("a"), task);
            let stale = Fence {
                attempt: fence.attempt + 1,
                ..fence
            };
            assert_eq!(
                fx.apply(after_withdrawal(stale, event.clone())),
                needs_withdrawal
            );
            // A completion with the fencing token needs no withdrawal of the attempt: the caller got
            // the token from the delivery, so the attempt has already started.
            let fenced = Complete {
                fence: Some(fence.number()),
                ..event.clone()
            };
            assert_ne!(expect_task(fx.apply(fenced)).stage, Stage::Triggered);
        }
    }
}

#[test]
fn repeated_failure_after_withdrawal_is_rejected() {
    for mut fx in Fixture::at_each_level() {
        let fence = fx.create_in_stage("a", Stage::Triggered).fence;
        let failed = || after_withdrawal(fence, complete_failed("a"));
        assert_eq!(expect_task(fx.apply(failed())).stage, Stage::Retrying);
        // Resend the same failure report, as after a lost response. It must be rejected instead of
        // dead-lettering the task.
        assert_eq!(fx.apply(failed()), Outcome::Refused(Refusal::Moved));
    }
}

#[test]
fn rejects_completion_with_stale_fence() {
    for mut fx in Fixture::at_each_level() {
        let old = fx.create_in_stage("a", Stage::Accepted).fence.number();
        fx.apply(complete_failed("a"));
        fx.trigger(fx.now + 1_000);
        let held = fx.fence("a").number();
        for event in [complete("a"), complete_failed("a")] {
            let stale = Complete {
                fence: Some(old),
                ..event
            };
            assert_eq!(
                fx.apply(stale),
                Outcome::Refused(Refusal::StaleFence { held })
            );
        }
        let current = Complete {
            fence: Some(held),
            ..complete("a")
        };
        assert_eq!(expect_task(fx.apply(current.clone())).stage, Stage::Done);
        assert_eq!(
            expect_task(fx.apply(current)).stage,
            Stage::Done,
            "a repeated completion succeeds"
        );
    }
}

#[test]
fn the_result_is_kept_as_the_outcome() {
    for mut fx in Fixture::at_each_level() {
        fx.create_in_stage("a", Stage::Accepted);
        let event = Complete {
            result: Some("shipped".into()),
            ..complete("a")
        };
        assert_eq!(
            expect_task(fx.apply(event)).outcome.as_deref(),
            Some("shipped")
        );
    }
}

#[test]
fn rejects_unknown_task_without_mark() {
    assert_eq!(
        Fixture::new().apply(complete("a")),
        Outcome::Refused(Refusal::Unknown)
    );
}
