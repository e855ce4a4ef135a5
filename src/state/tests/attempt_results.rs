//! Tests for attempt results and their fencing: only the current attempt may report.

use super::*;

#[test]
fn done_ends_the_task() {
    for stage in [Stage::Triggered, Stage::Running] {
        for mut fx in Fixture::at_each_level() {
            let (seq, fence) = {
                let task = fx.create_in_stage("a", stage);
                (task.seq, task.fence)
            };
            assert_eq!(fx.apply(done(&fx.task("a"))), Outcome::Folded);
            let task = fx.task("a");
            assert_eq!(
                (task.stage, task.outcome.as_deref()),
                (Stage::Done, Some("delivered"))
            );
            assert_eq!((task.finished, task.tries), (Some(Time(fx.now)), 1));
            let stage = Stage::Done;
            assert_eq!(
                fx.changes,
                [
                    Change::Closed { seq, fence },
                    Change::Finished { seq, stage }
                ]
            );
            let row = fx.rows("a").pop().unwrap();
            assert_eq!((row.kind, row.node), (RowKind::Done, OWNER));
            assert_eq!(row.end.unwrap().status, 200);
        }
    }
}

#[test]
fn started_report_is_idempotent() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        assert_eq!(fx.at(3_000).apply(started(&task)), counted(1, false));
        let after = fx.task("a");
        assert_eq!((after.stage, after.fence), (Stage::Running, task.fence));
        assert_eq!(
            fx.at(4_000).apply(started(&task)),
            counted(0, false),
            "a repeated report has no effect"
        );
        assert_eq!(fx.task("a"), after);
    }
}

/// Regression test: a node that lagged behind the log was asked to withdraw an attempt that it did
/// not know about yet. It took the unknown attempt for a finished one, and so never ran it.
#[test]
fn unknown_attempt_is_not_considered_finished() {
    for mut fx in Fixture::at_each_level() {
        let scheduled = fx.create_in_stage("a", Stage::Scheduled);
        let fence = fx.create_in_stage("b", Stage::Triggered).fence;
        let is_finished =
            |fx: &Fixture, seq, fence| fx.state.is_attempt_finished(seq, fence).unwrap();
        assert!(
            !is_finished(&fx, Seq(scheduled.seq.0 + 9), fence),
            "the task is unknown"
        );
        assert!(
            !is_finished(&fx, scheduled.seq, fence),
            "it is yet to be triggered"
        );
        let task = fx.task("b");
        assert!(!is_finished(&fx, task.seq, task.fence));
        fx.apply(done(&task));
        assert!(is_finished(&fx, task.seq, task.fence));
        let other = fx.create_in_stage("c", Stage::Triggered);
        fx.apply(assign_all(2, 1));
        assert!(
            is_finished(&fx, other.seq, other.fence),
            "the attempt was superseded"
        );
    }
}

#[test]
fn ignores_started_report_with_stale_fence() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        fx.apply(assign_all(2, 1));
        assert_eq!(fx.apply(started(&task)), counted(0, false));
        assert_eq!(fx.stage("a"), Stage::Triggered);
    }
}

#[test]
fn deadline_clamps_reported_start_time() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        let mut report = started(&task);
        report.attempts[0].2 = Time(7_200_000);
        fx.apply(report);
        assert_eq!(fx.task("a").at, Time(2_000 + 1_000 + 40_000), "I-11");
    }
}

#[test]
fn status_202_closes_attempt_and_awaits_completion() {
    for stage in [Stage::Triggered, Stage::Running] {
        for mut fx in Fixture::at_each_level() {
            let spec = Spec {
                accept_timeout: Some(Span(5_000)),
                ..spec()
            };
            fx.apply(submit("a", When::At(Time(2_000)), &spec));
            fx.trigger(2_000);
            if stage == Stage::Running {
                fx.apply(started(&fx.task("a")));
            }
            let task = fx.task("a");
            assert_eq!(fx.apply(accepted(&task)), Outcome::Folded);
            let after = fx.task("a");
            assert_eq!((after.stage, after.at), (Stage::Accepted, Time(7_000)));
            let seq = task.seq;
            let fence = task.fence;
            assert_eq!(fx.changes, [Change::Closed { seq, fence }]);
            let held = task.fence;
            assert_eq!(
                fx.apply(done(&task)),
                Outcome::Stale { held },
                "the attempt has finished"
            );
        }
    }
}

#[test]
fn stale_result_is_rejected_and_recorded() {
    for mut fx in Fixture::at_each_level() {
        let old = fx.create_in_stage("a", Stage::Running);
        fx.apply(assign_all(2, 1));
        let task = fx.task("a");
        let held = task.fence;
        for event in [
            LogEvent::from(done(&old)),
            accepted(&old).into(),
            failed(&old).into(),
            failed_with(&old, Verdict::Final).into(),
            failed_with(&old, Verdict::Expired).into(),
        ] {
            assert_eq!(fx.apply(event), Outcome::Stale { held }, "I-15");
            assert_eq!(fx.task("a"), task);
            assert_eq!(fx.changes, []);
            let row = fx.rows("a").pop().unwrap();
            assert_eq!(
                (row.kind, row.fence, row.node),
                (RowKind::Stale, old.fence, OWNER)
            );
        }
        assert_eq!(fx.apply(done(&task)), Outcome::Folded);
    }
}

#[test]
fn duplicate_result_is_stale() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        fx.apply(failed(&task));
        let held = task.fence;
        assert_eq!(fx.apply(failed(&task)), Outcome::Stale { held });
        assert_eq!(fx.task("a").tries, 1, "I-19: the attempt counts once");
    }
}

#[test]
fn result_for_purged_task_is_stale() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Done);
        fx.apply(retire(99_000, 99_000, 10));
        let held = Fence::default();
        assert_eq!(fx.apply(done(&task)), Outcome::Stale { held });
    }
}
