//! Tests for groups: tasks that become due when their members finish.

use super::*;

/// Builds the submit of a group task, which becomes due when `tasks` member tasks have finished, or
/// after an hour at the latest.
fn group(id: &str, tasks: u32) -> Submit {
    let next = Next::default().grouped(None, Some(tasks));
    let spec = Spec { next, ..spec() };
    submit(id, When::After(Span::hours(1)), &spec)
}

fn member(id: &str, group: &str, due: u64) -> Submit {
    let next = Next::default().grouped(Some(group.into()), None);
    let spec = Spec { next, ..spec() };
    submit(id, When::At(Time(due)), &spec)
}

fn counts(fx: &Fixture, id: &str) -> (u32, u32, u32, u32) {
    let group = fx.task(id).group.unwrap();
    (group.left(), group.done, group.dead, group.cancelled)
}

#[test]
fn last_member_makes_group_due_for_any_outcome() {
    for mut fx in Fixture::at_each_level() {
        let created = expect_task(fx.apply(group("g", 3)));
        assert_eq!(
            (created.stage, created.due.0),
            (Stage::Scheduled, 3_601_000)
        );
        for id in ["a", "b", "c"] {
            expect_task(fx.apply(member(id, "g", 2_000)));
        }
        fx.apply(cancel("a"));
        fx.trigger(2_000);
        fx.apply(done(&fx.task("b")));
        assert_eq!(counts(&fx, "g"), (1, 1, 0, 1));
        assert_eq!(fx.stage("g"), Stage::Scheduled);
        let last = failed_with(&fx.task("c"), Verdict::Final);
        fx.at(5_000).apply(last);
        assert_eq!(counts(&fx, "g"), (0, 1, 1, 1));
        let completed = fx.task("g");
        assert_eq!(
            (completed.stage, completed.due, completed.at),
            (Stage::Triggered, Time(5_000), Time(5_000))
        );
        let kinds = ["submitted", "gathered", "gathered", "gathered", "triggered"];
        assert_eq!(fx.row_kinds("g"), kinds);
        let rows = fx.rows("g");
        let members = rows[1..4].iter();
        let members: Vec<_> = members
            .map(|row| (row.by.as_deref().unwrap(), row.error.as_deref()))
            .collect();
        assert_eq!(
            members,
            [
                ("shop/a", Some("cancelled")),
                ("shop/b", None),
                ("shop/c", Some("dead"))
            ]
        );
        let dispatch = fx.state.dispatch(completed.seq, completed.fence).unwrap();
        assert_eq!(dispatch.unwrap().group, completed.group);
    }
}

#[test]
fn member_counts_once_while_group_waits() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(group("g", 2));
        for id in ["a", "b", "c"] {
            expect_task(fx.apply(member(id, "g", 1_000)));
        }
        fx.apply(done(&fx.task("a")));
        fx.apply(run_again("a"));
        fx.apply(done(&fx.task("a")));
        assert_eq!(
            counts(&fx, "g"),
            (1, 1, 0, 0),
            "only the first finish counts"
        );
        fx.apply(done(&fx.task("b")));
        assert_eq!(fx.stage("g"), Stage::Triggered);
        fx.apply(done(&fx.task("c")));
        assert_eq!(counts(&fx, "g"), (0, 2, 0, 0), "the group no longer waits");
    }
}

#[test]
fn incomplete_group_triggers_at_its_due_time() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(group("g", 2));
        expect_task(fx.apply(member("a", "g", 1_000)));
        fx.apply(done(&fx.task("a")));
        fx.trigger(3_601_000);
        assert_eq!(fx.stage("g"), Stage::Triggered);
        assert_eq!(counts(&fx, "g"), (1, 1, 0, 0));
    }
}

#[test]
fn rejects_member_without_waiting_group() {
    for mut fx in Fixture::at_each_level() {
        let rejected = Outcome::Refused(Refusal::NoGroup {
            group: "shop/g".into(),
        });
        assert_eq!(fx.apply(member("a", "g", 5_000)), rejected);
        fx.submit_at("g", 9_000);
        assert_eq!(
            fx.apply(member("a", "g", 5_000)),
            rejected,
            "the task is not a group"
        );
        fx.apply(group("h", 1));
        let a = expect_task(fx.apply(member("a", "h", 5_000)));
        fx.apply(cancel("h"));
        let again = fx.apply(member("a", "h", 5_000));
        assert_eq!(expect_task(again).seq, a.seq, "the member already exists");
        assert!(matches!(
            fx.apply(member("b", "h", 5_000)),
            Outcome::Refused(_)
        ));
        fx.apply(cancel("a"));
        assert_eq!(
            counts(&fx, "h"),
            (1, 0, 0, 0),
            "the group was cancelled first"
        );
    }
}

/// A group must count a follow-up task as a member even if that task finishes as soon as it is
/// submitted. That happens when a client has reported the task's id as complete in advance.
#[test]
fn chain_successor_counts_as_member() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(group("g", 2));
        let member_spec = Spec {
            next: Next::default().grouped(Some("g".into()), None),
            ..spec()
        };
        let template = |spec: &Spec| {
            Some(Template {
                app: None,
                id: None,
                delay: Span::ZERO,
                spec: spec.encode(),
            })
        };
        let next = Next::new(template(&member_spec), None).grouped(Some("g".into()), None);
        let first = Spec { next, ..spec() };
        expect_task(fx.apply(submit("a", When::Now, &first)));
        let marked = Complete {
            mark: true,
            ..complete("a:done")
        };
        assert_eq!(fx.apply(marked), Outcome::Marked);
        fx.apply(done(&fx.task("a")));
        assert_eq!(counts(&fx, "g"), (0, 2, 0, 0));
        assert_eq!(fx.stage("g"), Stage::Triggered);

        let orphan = Spec {
            next: Next::new(template(&member_spec), None),
            ..spec()
        };
        expect_task(fx.apply(submit("b", When::Now, &orphan)));
        fx.apply(done(&fx.task("b")));
        let error = fx.rows("b").pop().unwrap().error.unwrap();
        assert!(
            error.starts_with("not started: no task shop/g waits"),
            "{error}"
        );
    }
}
