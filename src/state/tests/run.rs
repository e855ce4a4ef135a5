//! Tests for running a task immediately and for rerunning a finished task.

use super::*;

#[test]
fn run_triggers_waiting_task() {
    for stage in [Stage::Scheduled, Stage::Retrying] {
        for mut fx in Fixture::at_each_level() {
            let before = fx.create_in_stage("a", stage);
            let task = expect_task(fx.apply(run("a")));
            assert_eq!((task.stage, task.at), (Stage::Triggered, Time(fx.now)));
            assert_eq!(
                (task.due, task.tries),
                (before.due, before.tries),
                "{stage}: the same series"
            );
            assert_eq!(task.fence.attempt, before.fence.attempt + 1);
            assert_eq!(fx.row_kinds("a").last(), Some(&"run"));
            assert_eq!(
                fx.trigger(99_000),
                counted(0, false),
                "not again when it is due"
            );
        }
    }
}

#[test]
fn run_of_triggered_task_is_noop() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        assert_eq!(expect_task(fx.apply(run("a"))), task);
        assert_eq!(fx.changes, []);
    }
}

#[test]
fn rejects_run_of_started_task() {
    for stage in [Stage::Running, Stage::Accepted] {
        let mut fx = Fixture::new();
        fx.create_in_stage("a", stage);
        assert_wrong_stage(fx.apply(run("a")), stage);
        assert_wrong_stage(fx.apply(run_again("a")), stage);
    }
    assert_eq!(
        Fixture::new().apply(run("a")),
        Outcome::Refused(Refusal::Unknown)
    );
}

#[test]
fn rerun_resets_finished_task() {
    for stage in [Stage::Dead, Stage::Cancelled, Stage::Done] {
        for mut fx in Fixture::at_each_level() {
            let before = fx.create_in_stage("a", stage);
            fx.at(50_000);
            let task = expect_task(fx.apply(run_again("a")));
            assert_eq!((task.stage, task.tries), (Stage::Triggered, 0), "{stage}");
            assert_eq!(
                (task.due, task.at),
                (Time(50_000), Time(50_000)),
                "its age counts from here"
            );
            assert_eq!(
                (&task.finished, &task.outcome, &task.error),
                (&None, &None, &None)
            );
            assert_eq!(
                task.fence.attempt,
                before.fence.attempt + 1,
                "attempt numbers continue"
            );
            let last = fx.rows("a").pop().unwrap();
            assert_eq!((last.kind, last.by), (RowKind::Run, Some(by())));
            assert_eq!(
                fx.rows("a")
                    .iter()
                    .filter(|row| row.index == fx.index)
                    .count(),
                1,
                "one history row per request"
            );
        }
    }
}

#[test]
fn rerun_of_done_task_requires_again() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Done);
        assert_eq!(fx.apply(run("a")), Outcome::Refused(Refusal::AlreadyDone));
        assert_eq!(fx.task("a"), task);
    }
}

#[test]
fn dead_and_cancelled_tasks_rerun_without_again() {
    for stage in [Stage::Dead, Stage::Cancelled] {
        for mut fx in Fixture::at_each_level() {
            fx.create_in_stage("a", stage);
            assert_eq!(expect_task(fx.apply(run("a"))).stage, Stage::Triggered);
        }
    }
}

#[test]
fn rerun_gets_full_attempt_budget() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_with_attempts("a", 2_000, 2);
        for round in 0..2 {
            for try_ in 1..=2 {
                fx.trigger(fx.now + 2_000);
                assert_eq!(fx.stage("a"), Stage::Triggered, "{round} {try_}");
                fx.apply(failed(&fx.task("a")));
            }
            assert_eq!(fx.stage("a"), Stage::Dead);
            fx.apply(run("a"));
        }
        assert_eq!(fx.fence("a").attempt, 5);
    }
}
