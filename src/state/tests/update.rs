//! Tests for changing the due time or spec of a task that has not started.

use super::*;

#[test]
fn rescheduled_task_triggers_only_at_new_time() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_at("a", 5_000);
        let task = expect_task(fx.apply(change_due("a", 8_000)));
        assert_eq!(
            (task.stage, task.due, task.at),
            (Stage::Scheduled, Time(8_000), Time(8_000))
        );
        assert_eq!(
            fx.trigger(7_999),
            counted(0, false),
            "not at the old due time"
        );
        fx.apply(change_due("a", 8_500));
        assert_eq!(fx.trigger(8_499), counted(0, false));
        assert_eq!(fx.trigger(8_500), counted(1, false));
        assert_eq!(
            fx.trigger(99_000),
            counted(0, false),
            "only once, not at each due time"
        );
    }
}

#[test]
fn rescheduling_back_triggers_once() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_at("a", 5_000);
        fx.apply(change_due("a", 6_000));
        fx.apply(change_due("a", 5_000));
        fx.submit_at("b", 5_000);
        let more = !fx.state.has_flows();
        assert_eq!(fx.trigger_at_most(5_000, 1), counted(1, more));
        assert_eq!(fx.trigger(5_000), counted(1, false));
        assert_eq!((fx.fence("a").attempt, fx.fence("b").attempt), (1, 1));
    }
}

#[test]
fn rescheduling_into_past_triggers_immediately() {
    for stage in [Stage::Scheduled, Stage::Retrying] {
        for mut fx in Fixture::at_each_level() {
            fx.create_in_stage("a", stage);
            let attempts = fx.fence("a").attempt;
            let task = expect_task(fx.apply(change_due("a", 700)));
            assert_eq!((task.stage, task.at), (Stage::Triggered, Time(700)));
            assert_eq!(task.fence.attempt, attempts + 1);
            assert!(matches!(fx.changes[..], [Change::Triggered { .. }]));
        }
    }
}

#[test]
fn spec_change_keeps_due_time() {
    for mut fx in Fixture::at_each_level() {
        fx.create_in_stage("a", Stage::Retrying);
        let before = fx.task("a");
        let other = Spec {
            accept_timeout: Some(Span(7)),
            ..spec()
        };
        let event = ChangeTask {
            spec: Some(other.encode()),
            ..change("a")
        };
        let task = expect_task(fx.apply(event));
        assert_eq!(
            (task.stage, task.due, task.at, task.tries),
            (Stage::Retrying, before.due, before.at, 1)
        );
        assert_eq!(Spec::decode(&task.spec), Ok(other));
        assert_eq!(task.version, before.version + 1);
        assert_eq!(task.digest, before.digest);
    }
}

#[test]
fn a_delay_counts_from_the_change() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_at("a", 5_000);
        let event = ChangeTask {
            when: Some(When::After(Span(500))),
            ..change("a")
        };
        assert_eq!(expect_task(fx.at(3_000).apply(event)).due, Time(3_500));
    }
}

#[test]
fn rejects_change_of_started_or_finished_task() {
    for stage in [
        Stage::Running,
        Stage::Accepted,
        Stage::Done,
        Stage::Dead,
        Stage::Cancelled,
    ] {
        for mut fx in Fixture::at_each_level() {
            let task = fx.create_in_stage("a", stage);
            assert_wrong_stage(fx.apply(change_due("a", 9_000)), stage);
            assert_eq!(fx.task("a"), task, "I-34");
        }
    }
}

#[test]
fn if_match_rejects_concurrent_change() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.submit_at("a", 5_000);
        let conditional = ChangeTask {
            if_match: Some((task.seq, task.version)),
            ..change_due("a", 6_000)
        };
        assert_eq!(expect_task(fx.apply(conditional.clone())).due, Time(6_000));
        assert_eq!(fx.apply(conditional), Outcome::Refused(Refusal::Changed));
    }
}

#[test]
fn withdrawn_task_can_be_rescheduled() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        let seq = task.seq;
        let fence = task.fence;
        assert!(matches!(
            fx.apply(change_due("a", 9_000)),
            Outcome::Refused(Refusal::Withdraw { owner: OWNER, .. })
        ));
        let event = ChangeTask {
            withdrawn: Some(fence),
            ..change_due("a", 9_000)
        };
        let task = expect_task(fx.apply(event));
        assert_eq!((task.stage, task.at), (Stage::Scheduled, Time(9_000)));
        assert_eq!(fx.changes, [Change::Closed { seq, fence }]);
        fx.trigger(9_000);
        assert_eq!(fx.fence("a").attempt, 2, "I-14");
        let held = fx.fence("a");
        assert_eq!(fx.apply(done(&task)), Outcome::Stale { held });
    }
}

#[test]
fn spec_change_retriggers_withdrawn_task() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        let event = ChangeTask {
            withdrawn: Some(task.fence),
            spec: Some(
                Spec {
                    expires_at: Some(Time(9)),
                    ..spec()
                }
                .encode(),
            ),
            ..change("a")
        };
        let after = expect_task(fx.apply(event));
        assert_eq!((after.stage, after.at), (Stage::Triggered, task.at));
        assert!(after.fence > task.fence);
        assert!(matches!(
            fx.changes[..],
            [Change::Closed { .. }, Change::Triggered { .. }]
        ));
    }
}
