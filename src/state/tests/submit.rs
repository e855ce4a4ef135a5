//! Tests for submitting tasks: idempotency, immediate triggers, and completions that arrive before
//! the submit.

use super::*;

#[test]
fn new_task_is_scheduled() {
    for mut fx in Fixture::at_each_level() {
        let outcome = fx.apply(submit("a", When::After(Span(500)), &spec()));
        assert!(matches!(outcome, Outcome::Task { new: true, .. }));
        let task = expect_task(outcome);
        assert_eq!(
            (task.stage, task.due, task.at),
            (Stage::Scheduled, Time(1_500), Time(1_500))
        );
        assert_eq!(
            (task.created, task.index, task.fence.attempt),
            (Time(1_000), 2, 0)
        );
        assert_eq!(fx.changes, []);
        assert_eq!(fx.row_kinds("a"), ["submitted"]);
        assert_eq!(fx.rows("a")[0].by, Some(by()));
    }
}

#[test]
fn duplicate_submit_returns_current_task() {
    for mut fx in Fixture::at_each_level() {
        let first = submit("a", When::After(Span(500)), &spec());
        let created = expect_task(fx.apply(first.clone()));
        fx.trigger(1_500);
        let again = fx.at(9_000).apply(first);
        assert!(matches!(again, Outcome::Task { new: false, .. }));
        let task = expect_task(again);
        assert_eq!(
            (task.seq, task.due),
            (created.seq, Time(1_500)),
            "the original due time is kept"
        );
        assert_eq!(task.stage, Stage::Triggered);
        assert_eq!(
            fx.row_kinds("a"),
            ["submitted", "triggered"],
            "I-3: nothing was written"
        );
    }
}

#[test]
fn rejects_same_id_with_different_content() {
    for mut fx in Fixture::at_each_level() {
        let before = fx.submit_at("a", 5_000);
        let other = Spec {
            expires_at: Some(Time(9)),
            ..spec()
        };
        for event in [
            submit("a", When::At(Time(5_000)), &other),
            submit("a", When::At(Time(5_001)), &spec()),
            submit("a", When::Now, &spec()),
        ] {
            assert_eq!(fx.apply(event), Outcome::Refused(Refusal::Content));
        }
        assert_eq!(fx.task("a"), before, "I-34");
    }
}

#[test]
fn duplicate_check_uses_original_content() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_at("a", 5_000);
        fx.apply(change_due("a", 7_000));
        assert_eq!(fx.submit_at("a", 5_000).due, Time(7_000));
        let changed = fx.apply(submit("a", When::At(Time(7_000)), &spec()));
        assert_eq!(changed, Outcome::Refused(Refusal::Content));
    }
}

#[test]
fn ids_are_scoped_to_application() {
    for mut fx in Fixture::at_each_level() {
        let first = fx.submit_at("a", 5_000);
        let mut event = submit("a", When::At(Time(5_000)), &spec());
        event.key = Key::new("bank", "a").unwrap();
        assert!(matches!(
            fx.apply(event),
            Outcome::Task { new: true, task } if task.seq > first.seq
        ));
    }
}

#[test]
fn due_task_triggers_on_submit() {
    for mut fx in Fixture::at_each_level() {
        for (id, when) in [
            ("now", When::Now),
            ("past", When::At(Time(3))),
            ("zero", When::After(Span(0))),
        ] {
            let task = expect_task(fx.apply(submit(id, when, &spec())));
            assert_eq!(
                (task.stage, task.fence.attempt, task.owner),
                (Stage::Triggered, 1, OWNER)
            );
            let Change::Triggered { seq, fence, at, .. } = fx.changes[0] else {
                panic!("{:?}", fx.changes)
            };
            assert_eq!((seq, fence, at), (task.seq, task.fence, task.at));
            assert_eq!(fx.row_kinds(id), ["submitted", "triggered"]);
        }
        assert_eq!(
            fx.task("past").at,
            Time(3),
            "the delay is measured from the due time"
        );
    }
}

#[test]
fn task_due_before_last_trigger_triggers_on_submit() {
    for mut fx in Fixture::at_each_level() {
        fx.trigger_at_most(1_200, 10);
        assert_eq!(
            fx.submit_at("a", 1_200).stage,
            Stage::Triggered,
            "held by its owner"
        );
        assert_eq!(fx.submit_at("b", 1_201).stage, Stage::Scheduled);
    }
}

#[test]
fn marked_task_is_done_on_submit() {
    for mut fx in Fixture::at_each_level() {
        let mark = Complete {
            mark: true,
            ..complete("a")
        };
        assert_eq!(fx.apply(mark.clone()), Outcome::Marked);
        assert_eq!(fx.apply(mark), Outcome::Marked, "marking is idempotent");
        let outcome = fx.apply(submit("a", When::Now, &spec()));
        assert!(matches!(outcome, Outcome::Task { new: true, .. }));
        assert_eq!(expect_task(outcome).stage, Stage::Done);
        assert_eq!(fx.row_kinds("a"), ["submitted", "done"]);
        assert!(
            !fx.changes
                .iter()
                .any(|c| matches!(c, Change::Triggered { .. })),
            "never delivered"
        );
        assert_eq!(fx.trigger(9_000), counted(0, false));
    }
}

#[test]
fn submit_consumes_mark() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(Complete {
            mark: true,
            ..complete("a")
        });
        fx.submit_at("a", 5_000);
        fx.apply(retire(9_000, 9_000, 10));
        assert_eq!(fx.submit_at("a", 5_000).stage, Stage::Scheduled);
    }
}

#[test]
fn only_success_leaves_a_mark() {
    for mut fx in Fixture::at_each_level() {
        let failed = Complete {
            mark: true,
            ..complete_failed("a")
        };
        assert_eq!(fx.apply(failed), Outcome::Refused(Refusal::Unknown));
        assert_eq!(fx.submit_at("a", 5_000).stage, Stage::Scheduled);
    }
}
