//! Revoked worker leases, and `expires_at` across redispatches.

use super::*;

fn at_level(level: Level) -> Desk {
    let mut desk = Desk::new();
    desk.fold(Raise { level });
    desk
}

fn queued(id: &str) -> Submit {
    let work = Work {
        queue: "mail".into(),
        key: Some("customer".into()),
        ..Work::default()
    };
    let target = Target::Queue(work);
    submit(id, When::Now, &Spec { target, ..spec() })
}

fn lease(desk: &mut Desk, id: &str) -> Task {
    let task = shown(desk.fold(queued(id)));
    desk.fold(Lease {
        node: OWNER,
        worker: "w".into(),
        attempts: vec![(task.seq, task.fence)],
    });
    desk.task(id)
}

fn release(task: &Task) -> Again {
    Again {
        attempts: vec![(task.seq, task.fence)],
        cause: "test".into(),
    }
}

fn key_slots(desk: &Desk) -> usize {
    let lane = ("shop".into(), Some("customer".into()));
    desk.state
        .queue("mail")
        .map_or(0, |queue| queue.in_lane(&lane).1)
}

#[test]
fn revoked_lease_holds_its_slot_until_settled() {
    let fail = Complete {
        ok: false,
        ..complete("a")
    };
    let revocations: [Event; 3] = [cancel("a").into(), complete("a").into(), fail.into()];
    let settlements: [fn(&Task) -> Event; 3] = [
        |t| done(t).into(),
        |t| failed(t).into(),
        |t| release(t).into(),
    ];
    for revocation in revocations {
        for settlement in settlements {
            let mut desk = at_level(Level::SAFETY);
            let task = lease(&mut desk, "a");
            let stage = shown(desk.fold(revocation.clone())).stage;
            assert_eq!(key_slots(&desk), 1, "{revocation:?}");
            desk.fold(settlement(&task));
            assert_eq!((key_slots(&desk), desk.stage("a")), (0, stage));
            assert_eq!(desk.state.memos().count(), 0);
        }
    }
}

#[test]
fn revoked_lease_outlives_its_task() {
    let mut desk = at_level(Level::SAFETY);
    let task = lease(&mut desk, "a");
    desk.fold(cancel("a"));
    desk.fold(Replace {
        submit: queued("a"),
    });
    assert_ne!(desk.task("a").seq, task.seq);
    assert_eq!(key_slots(&desk), 1);
    desk.fold(release(&task));
    assert_eq!(key_slots(&desk), 0);
}

#[test]
fn revoked_lease_format_is_stable() {
    let mut desk = at_level(Level::SAFETY);
    lease(&mut desk, "a");
    desk.fold(cancel("a"));
    assert_eq!(
        &*desk.state.memo("revoked-lease.1.4294967297").unwrap().text,
        r#"{"seq":1,"fence":4294967297,"queue":"mail","app":"shop","key":"customer"}"#
    );
}

#[test]
fn completion_with_the_fencing_token_frees_the_slot() {
    let mut desk = at_level(Level::SAFETY);
    let fence = Some(lease(&mut desk, "a").fence.number());
    desk.fold(Complete {
        fence,
        ..complete("a")
    });
    assert_eq!(key_slots(&desk), 0);
}

#[test]
fn level_7_records_no_revoked_lease() {
    let mut desk = at_level(Level::QUEUES);
    lease(&mut desk, "a");
    desk.fold(cancel("a"));
    assert_eq!((key_slots(&desk), desk.state.memos().count()), (0, 0));
}

#[test]
fn expiry_applies_until_an_attempt_has_ended() {
    let may_expire = |desk: &Desk| {
        let task = desk.task("a");
        desk.state
            .dispatch(task.seq, task.fence)
            .unwrap()
            .unwrap()
            .may_expire
    };
    let mut desk = at_level(Level::SAFETY);
    let expires_at = Some(Time(5_000));
    desk.fold(submit(
        "a",
        When::Now,
        &Spec {
            expires_at,
            ..spec()
        },
    ));
    desk.fold(assign_all(OWNER, 2));
    assert!(may_expire(&desk), "after a restart");
    let withdrawn = Some(desk.fence("a"));
    desk.fold(ChangeTask {
        withdrawn,
        ..change("a")
    });
    assert!(may_expire(&desk), "after a change");
    desk.fold(failed_for(&desk.task("a"), Verdict::Expired));
    desk.fold(run("a"));
    assert!(!may_expire(&desk), "an expired task can be run by hand");
}
