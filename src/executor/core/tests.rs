//! Unit tests for the rules in `Core` that decide whether an attempt may start, including expiry of
//! the dispatch lease and shards that move to another node.

use super::reload::predecessor;
use super::*;
use crate::executor::flow::{DeliveryPermit, TargetFeedback};
use crate::executor::{Guard, Settings};
use crate::model::Placement;
use crate::raft::{LiveNode, LiveNodes};

const LEASE: Duration = Duration::from_millis(1_500);
const NOW: Duration = Duration::from_secs(10);
const ID: AttemptId = (
    Seq(1),
    Fence {
        epoch: Epoch(1),
        attempt: 1,
    },
);

const OPEN: OpenAttempt = OpenAttempt {
    at: Time(5),
    seq: ID.0,
    fence: ID.1,
    hash: 65,
};

fn release(epoch: Epoch) -> ShardRelease {
    ShardRelease {
        term: 1,
        total: 64,
        shards: vec![crate::model::Shard(1)],
        epoch,
    }
}

#[test]
fn cancelled_release_reloads_attempts() {
    let (mut core, ..) = about_to_start();
    core.release(&release(Epoch(1)));
    core.new_term(1);
    assert!(!core.needs_reload());
    core.new_term(2);
    assert_eq!(
        core.start_reload(9),
        Some((predecessor((Time(0), Seq(0))), 9))
    );
    core.attempts.remove(ID);
    core.finish_reload(&[OPEN], 9);
    assert_eq!(core.held(), 0, "an earlier boot may have started it");
    core.change(&assigned(1, 1), Time(0));
    core.finish_reload(&[OPEN], 9);
    assert_eq!(core.held(), 1);
}

fn assigned(node: NodeId, epoch: u32) -> Change {
    Change::Assigned {
        node,
        boot: 2,
        epoch: Epoch(epoch),
    }
}

#[test]
fn ignores_attempts_of_earlier_boot() {
    let mut core = Core::new(&Settings::new(1, Guard::open()));
    core.change(&assigned(2, 2), Time(0));
    core.hold(OPEN);
    assert_eq!(core.held(), 1, "another node's assignment is ignored");
    core.attempts.remove(ID);
    core.change(&assigned(1, 2), Time(0));
    core.hold(OPEN);
    assert_eq!(core.held(), 1);
}

/// Returns executor state with one attempt that is due at time 5 and already holds a concurrency
/// permit.
fn about_to_start() -> (Core, FlowKey, AttemptRef, DeliveryPermit) {
    let mut core = Core::new(&Settings::new(1, Guard::open()));
    core.renew_lease(NOW + LEASE, NOW);
    core.hold(OPEN);
    let reference = core.pop_due(Time(5), 9)[0];
    let key = FlowKey::new(
        "shop".into(),
        ("a".into(), 0),
        None,
        crate::executor::flow::AttemptKind::First,
    );
    let permit = core.acquire_or_enqueue(&key, reference, NOW).unwrap();
    (core, key, reference, permit)
}

#[test]
fn start_rechecks_wall_clock() {
    let (mut core, key, reference, permit) = about_to_start();
    assert_eq!(
        core.try_start(&key, reference, Time(4), NOW),
        StartDecision::Deferred
    );
    core.release_permit(&key, permit, TargetFeedback::NONE, (Time(5), NOW));
    assert_eq!((core.held(), core.flows.in_flight()), (1, 0));
}

#[test]
fn start_rechecks_lease() {
    let (mut core, key, reference, permit) = about_to_start();
    let late = NOW + LEASE;
    assert_eq!(
        core.try_start(&key, reference, Time(5), late),
        StartDecision::Deferred
    );
    core.release_permit(&key, permit, TargetFeedback::NONE, (Time(5), NOW));
    assert!(core.dequeue(9, late).is_empty());
    assert!(core.renew_lease(late + LEASE, late), "the renewal matters");
    assert!(
        !core.renew_lease(late + LEASE, late),
        "the next one does not"
    );
    assert_eq!(core.dequeue(9, late).len(), 1);
}

#[test]
fn attempt_starts_only_once() {
    let (mut core, key, reference, _) = about_to_start();
    assert_eq!(
        core.try_start(&key, reference, Time(5), NOW),
        StartDecision::Started
    );
    assert_eq!(
        core.try_start(&key, reference, Time(5), NOW),
        StartDecision::Dropped
    );
}

/// A shard release drops held attempts, and the next owner does not start one that the log shows as
/// running. It would wait for its deadline.
#[test]
fn unsent_attempt_is_held_again_only_if_its_start_was_not_reported() {
    for is_reported in [false, true] {
        let (mut core, key, reference, _) = about_to_start();
        assert_eq!(
            core.try_start(&key, reference, Time(5), NOW),
            StartDecision::Started
        );
        if is_reported {
            let reported = core.attempts.take_long_running(NOW, Duration::ZERO, 9);
            assert_eq!(reported.len(), 1);
        }
        let is_held = core.revert_start(&key, reference, Some(Time(6)));
        assert_eq!(is_held, !is_reported);
    }
}

#[test]
fn start_rechecks_withdrawal_close_and_release() {
    for which in 0..3 {
        let (mut core, key, reference, _) = about_to_start();
        match which {
            0 => assert!(core.attempts.withdraw(ID, NOW)),
            1 => core.attempts.close(ID),
            _ => assert_eq!(core.release(&release(Epoch(1))), []),
        }
        assert_eq!(
            core.try_start(&key, reference, Time(5), NOW),
            StartDecision::Dropped
        );
    }
}

#[test]
fn start_rechecks_pause_and_resume_reloads() {
    let (mut core, key, reference, permit) = about_to_start();
    let paused = |apps: &[&str]| Change::Paused {
        apps: std::sync::Arc::new(apps.iter().map(|app| (*app).into()).collect()),
    };
    core.change(&paused(&["shop"]), Time(5));
    assert_eq!(
        core.try_start(&key, reference, Time(5), NOW),
        StartDecision::Deferred
    );
    core.release_permit(&key, permit, TargetFeedback::NONE, (Time(5), NOW));
    assert!(
        core.is_tracked(&OPEN, NOW),
        "the watchdog must not redispatch it"
    );
    assert!(core.dequeue(9, NOW).is_empty() && core.waiting() == 1);
    core.change(&paused(&[]), Time(6));
    assert!(core.needs_reload() && core.is_tracked(&OPEN, NOW));
    core.change(&assigned(1, 1), Time(6));
    let (after, limit) = core.start_reload(9).unwrap();
    assert_eq!(after, (Time(5), Seq(0)));
    core.finish_reload(&[OPEN], limit);
    let reference = core.pop_due(Time(6), 9)[0];
    assert!(core.acquire_or_enqueue(&key, reference, NOW).is_some());
    assert_eq!(
        core.try_start(&key, reference, Time(6), NOW),
        StartDecision::Started
    );
}

#[test]
fn predecessor_wraps_to_previous_time() {
    assert_eq!(predecessor((Time(5), Seq(1))), (Time(5), Seq(0)));
    assert_eq!(predecessor((Time(5), Seq(0))), (Time(4), Seq(u64::MAX)));
}

#[test]
fn running_time_counts_from_the_latest_start() {
    let (mut core, key, reference, _) = about_to_start();
    let age = Duration::from_secs(1);
    core.try_start(&key, reference, Time(5), NOW);
    assert!(core.revert_start(&key, reference, None));
    core.try_start(&key, reference, Time(1_005), NOW + age);

    assert_eq!(core.attempts.take_long_running(NOW + age, age, 9), []);
    assert_eq!(
        core.attempts.take_long_running(NOW + 2 * age, age, 9),
        [(ID.0, ID.1, Time(1_005))]
    );
}

#[test]
fn no_kind_of_attempt_takes_all_room_on_another_node() {
    let live = [1, 2].map(|node| LiveNode {
        node,
        ..LiveNode::default()
    });
    let cluster = LiveNodes {
        leader: Some(2),
        live: live.into(),
    };
    let busy = "mail".into();

    for (placement, app) in [
        (Placement::Leader, Some(&busy)),
        (Placement::Broadcast, Some(&busy)),
        (Placement::Owner, None),
    ] {
        let mut core = Core::new(&Settings::new(1, Guard::open()));
        for _ in 0..1_000 {
            let choice = core.choose((&placement, 0, None), app, &cluster, (1.0, true), NOW);
            for node in choice.nodes() {
                core.outbound.add(*node, &busy);
            }
        }
        assert_eq!(core.outbound.utilisation(2), 0.875, "{placement:?}");
    }
}
