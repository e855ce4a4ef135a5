//! Tests for tasks in worker queues: a lease that was revoked, for example by a cancel, still
//! counts against concurrency limits, and a task can expire (`expires_at`) until one of its
//! attempts has ended.

use super::*;

fn queued(id: &str) -> Submit {
    let work = Work {
        queue: "mail".into(),
        key: Some("customer".into()),
        ..Work::default()
    };
    let target = Target::Queue(work);
    submit(id, When::Now, &Spec { target, ..spec() })
}

fn lease(fx: &mut Fixture, id: &str) -> Task {
    let task = expect_task(fx.apply(queued(id)));
    fx.apply(Lease {
        node: OWNER,
        worker: "w".into(),
        attempts: vec![(task.seq, task.fence)],
    });
    fx.task(id)
}

fn release(task: &Task) -> Again {
    Again {
        attempts: vec![(task.seq, task.fence)],
        cause: "test".into(),
    }
}

fn key_slots(fx: &Fixture) -> usize {
    let fairness_group = ("shop".into(), Some("customer".into()));
    fx.state
        .queue("mail")
        .map_or(0, |queue| queue.fairness_group_counts(&fairness_group).1)
}

#[test]
fn revoked_lease_holds_its_slot_until_settled() {
    let fail = Complete {
        ok: false,
        ..complete("a")
    };
    let revocations: [LogEvent; 3] = [cancel("a").into(), complete("a").into(), fail.into()];
    let settlements: [fn(&Task) -> LogEvent; 3] = [
        |t| done(t).into(),
        |t| failed(t).into(),
        |t| release(t).into(),
    ];
    for revocation in revocations {
        for settlement in settlements {
            for mut fx in Fixture::at_each_level_from(Level::SAFETY) {
                let task = lease(&mut fx, "a");
                let stage = expect_task(fx.apply(revocation.clone())).stage;
                assert_eq!(key_slots(&fx), 1, "{revocation:?}");
                fx.apply(settlement(&task));
                assert_eq!((key_slots(&fx), fx.stage("a")), (0, stage));
                assert_eq!(fx.state.memos().count(), 0);
            }
        }
    }
}

#[test]
fn revoked_lease_outlives_its_task() {
    for mut fx in Fixture::at_each_level_from(Level::SAFETY) {
        let task = lease(&mut fx, "a");
        fx.apply(cancel("a"));
        fx.apply(Replace {
            submit: queued("a"),
        });
        assert_ne!(fx.task("a").seq, task.seq);
        assert_eq!(key_slots(&fx), 1);
        fx.apply(release(&task));
        assert_eq!(key_slots(&fx), 0);
    }
}

#[test]
fn revoked_lease_format_is_stable() {
    for mut fx in Fixture::at_each_level_from(Level::SAFETY) {
        lease(&mut fx, "a");
        fx.apply(cancel("a"));
        assert_eq!(
            &*fx.state.memo("revoked-lease.1.4294967297").unwrap().text,
            r#"{"seq":1,"fence":4294967297,"queue":"mail","app":"shop","key":"customer"}"#
        );
    }
}

#[test]
fn completion_with_the_fencing_token_frees_the_slot() {
    for mut fx in Fixture::at_each_level_from(Level::SAFETY) {
        let fence = Some(lease(&mut fx, "a").fence.number());
        fx.apply(Complete {
            fence,
            ..complete("a")
        });
        assert_eq!(key_slots(&fx), 0);
    }
}

#[test]
fn level_7_records_no_revoked_lease() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    lease(&mut fx, "a");
    fx.apply(cancel("a"));
    assert_eq!((key_slots(&fx), fx.state.memos().count()), (0, 0));
}

#[test]
fn expiry_applies_until_an_attempt_has_ended() {
    let may_expire = |fx: &Fixture| {
        let task = fx.task("a");
        fx.state
            .dispatch(task.seq, task.fence)
            .unwrap()
            .unwrap()
            .may_expire
    };
    for mut fx in Fixture::at_each_level_from(Level::SAFETY) {
        let expires_at = Some(Time(5_000));
        fx.apply(submit(
            "a",
            When::Now,
            &Spec {
                expires_at,
                ..spec()
            },
        ));
        fx.apply(assign_all(OWNER, 2));
        assert!(may_expire(&fx), "after a restart");
        let withdrawn = Some(fx.fence("a"));
        fx.apply(ChangeTask {
            withdrawn,
            ..change("a")
        });
        assert!(may_expire(&fx), "after a change");
        fx.apply(failed_with(&fx.task("a"), Verdict::Expired));
        fx.apply(run("a"));
        assert!(!may_expire(&fx), "an expired task can be run by hand");
    }
}

fn snooze(task: &Task, delay: Span) -> crate::model::Snooze {
    crate::model::Snooze {
        seq: task.seq,
        fence: task.fence,
        node: OWNER,
        delay,
        end: AttemptEnd::default(),
    }
}

#[test]
fn snooze_postpones_without_counting_an_attempt() {
    for mut fx in Fixture::at_each_level_from(Level::SAFETY) {
        let task = lease(&mut fx, "a");
        let delay = Span::days(2);
        assert_eq!(fx.apply(snooze(&task, delay)), Outcome::Folded);
        let snoozed = fx.task("a");
        assert_eq!(
            (snoozed.stage, snoozed.tries, &snoozed.error),
            (Stage::Retrying, 0, &None)
        );
        assert!(snoozed.at >= task.due.plus(delay));
        assert_eq!(key_slots(&fx), 0);

        let repeated = fx.apply(snooze(&task, Span::ZERO));
        assert!(matches!(repeated, Outcome::Stale { .. }));
        assert_eq!(fx.task("a").at, snoozed.at);
    }
}
