//! Tests of endpoint limits, pacing, and the isolation of paths on one origin.

use super::*;
use crate::model::{Endpoint, EndpointKeyLimits};
use crate::state::ActiveEndpoint;

pub(super) const THROTTLED: TargetFeedback = TargetFeedback {
    health: TargetHealth {
        succeeded: Some(true),
        has_capacity: Some(false),
    },
    ..SUCCESS
};
pub(super) const TIMED_OUT: TargetFeedback = TargetFeedback {
    health: TargetHealth {
        succeeded: Some(false),
        has_capacity: Some(false),
    },
    took: Duration::from_secs(10),
    timed_out: true,
    ..FAILURE
};
pub(super) const UNREACHABLE: TargetFeedback = TargetFeedback {
    unreachable: true,
    ..FAILURE
};

fn path(app: &str, class: u64) -> FlowKey {
    FlowKey::new(app.into(), ("t".into(), class), None, AttemptKind::First)
}

fn limited(policy: &Endpoint, class: u64, key: Option<&str>) -> FlowKey {
    let endpoint = Arc::new(ActiveEndpoint::new("api", 1, policy.clone()));
    FlowKey::new(
        "a".into(),
        ("t".into(), class),
        Some((endpoint, key)),
        AttemptKind::First,
    )
}

fn two_with_one_per_key() -> Endpoint {
    let per_key = EndpointKeyLimits {
        concurrency: Some(1),
        ..EndpointKeyLimits::default()
    };
    Endpoint {
        concurrency: Some(2),
        per_key: Some(per_key),
        ..Endpoint::default()
    }
}

/// Returns keys that share gates in every combination.
pub(super) fn mixed_key(app: u64, target: u64, n: u64) -> FlowKey {
    let policy = Endpoint {
        rate: "2/s".parse().ok(),
        ..two_with_one_per_key()
    };
    match (app, target) {
        (0, 0 | 1) => limited(
            &policy,
            target,
            [None, Some("x"), Some("y")][n as usize % 3],
        ),
        _ => FlowKey::new(
            format!("a{app}").into(),
            (["t", "u"][target as usize % 2].into(), n % 2),
            None,
            [
                AttemptKind::First,
                AttemptKind::Only,
                AttemptKind::Retry,
                AttemptKind::LastRetry,
            ][n as usize / 2 % 4],
        ),
    }
}

/// Queues `count` attempts and ends all that start with `feedback`.
fn deliver(flows: &mut Flows, key: &FlowKey, count: u64, feedback: TargetFeedback) -> usize {
    (0..count).for_each(|n| assert!(flows.push(key, reference(n))));
    let started = dequeue_all(flows);
    for (key, _, permit) in &started {
        flows.release_permit(key, *permit, feedback, NOW);
    }
    started.len()
}

#[test]
fn failing_path_blocks_neither_other_paths_nor_other_applications() {
    let mut flows = flows(64, 1_000, 1_000);
    deliver(&mut flows, &path("a", 1), 8, FAILURE);
    assert_eq!(
        deliver(&mut flows, &path("a", 1), 8, FAILURE),
        1,
        "only a probe"
    );
    assert_eq!(deliver(&mut flows, &path("a", 2), 8, SUCCESS), 8);
    assert_eq!(deliver(&mut flows, &path("b", 1), 8, SUCCESS), 8);
}

#[test]
fn failed_connections_stop_the_whole_origin() {
    let mut flows = flows(64, 1_000, 1_000);
    deliver(&mut flows, &path("a", 1), 8, UNREACHABLE);
    assert_eq!(
        deliver(&mut flows, &path("b", 2), 8, SUCCESS),
        1,
        "only a probe"
    );
}

#[test]
fn hanging_path_leaves_slots_for_other_paths() {
    let mut flows = flows(64, 1_000, 1_000);
    (100..200).for_each(|n| assert!(flows.push(&path("a", 1), reference(n))));
    assert_eq!(dequeue_all(&mut flows).len(), 60);

    // A new path gets a second slot once it is known to be quick, or it could keep the next one out.
    assert_eq!(deliver(&mut flows, &path("a", 2), 2, SUCCESS), 1);
    assert_eq!(deliver(&mut flows, &path("a", 2), 1, SUCCESS), 2);

    (200..300).for_each(|n| assert!(flows.push(&path("a", 3), reference(n))));
    assert_eq!(dequeue_all(&mut flows).len(), 1);
    assert_eq!(deliver(&mut flows, &path("a", 4), 1, SUCCESS), 1);
}

#[test]
fn concurrency_limits_span_paths_and_apply_per_key() {
    let mut flows = flows(64, 1_000, 1_000);
    let policy = two_with_one_per_key();
    for (seq, class, key) in [(1, 1, "x"), (2, 2, "x"), (3, 1, "y"), (4, 2, "z")] {
        assert!(flows.push(&limited(&policy, class, Some(key)), reference(seq)));
    }
    let started = dequeue_all(&mut flows);
    assert_eq!(seqs(&started), [1, 3]);
    flows.release_permit(&started[1].0, started[1].2, SUCCESS, NOW);
    assert_eq!(seqs(&dequeue_all(&mut flows)), [4]);
    flows.release_permit(&started[0].0, started[0].2, SUCCESS, NOW);
    assert_eq!(seqs(&dequeue_all(&mut flows)), [2]);
}

#[test]
fn attempt_that_sends_nothing_uses_no_rate() {
    let mut flows = flows(64, 1_000, 1_000);
    let policy = Endpoint {
        rate: "1/m".parse().ok(),
        ..Endpoint::default()
    };
    let key = limited(&policy, 1, None);
    assert_eq!(deliver(&mut flows, &key, 3, TargetFeedback::NONE), 1);
    assert_eq!(deliver(&mut flows, &key, 0, SUCCESS), 1);
    assert_eq!(deliver(&mut flows, &key, 0, SUCCESS), 0);
    assert!(
        flows.offload_candidates(NOW.1).is_empty(),
        "another node would not know the limit"
    );
}

#[test]
fn repeated_429_paces_only_the_throttled_paths() {
    let mut flows = flows(64, 1_000, 1_000);
    let throttled = path("a", 1);
    let healthy = path("a", 2);
    deliver(&mut flows, &throttled, 25, THROTTLED);
    assert!(!flows.makes_progress(&throttled, NOW.1));
    assert_eq!(deliver(&mut flows, &throttled, 9, SUCCESS), 1);
    assert!(flows.makes_progress(&throttled, NOW.1));
    assert_eq!(deliver(&mut flows, &healthy, 9, SUCCESS), 9);
    assert_eq!(deliver(&mut flows, &path("b", 1), 9, SUCCESS), 9);
}

/// Starts a burst, of which one delivery succeeds after twelve have been rejected.
fn flood(flows: &mut Flows, key: &FlowKey, rejection: TargetFeedback, success: TargetFeedback) {
    (0..13).for_each(|n| assert!(flows.push(key, reference(n))));
    let started = dequeue_all(flows);
    assert_eq!(started.len(), 13);

    for (index, (key, _, permit)) in started.iter().enumerate() {
        let feedback = if index < 12 { rejection } else { success };
        flows.release_permit(key, *permit, feedback, NOW);
    }
}

#[test]
fn origin_stays_crowded_for_ten_seconds_after_a_flood() {
    let mut flows = flows(64, 1_000, 1_000);
    let (mailing, orders) = (path("a", 1), path("b", 2));
    let slow_success = TargetFeedback {
        took: Duration::from_secs(1),
        ..SUCCESS
    };
    let bad_gateway = |millis| TargetFeedback {
        took: Duration::from_millis(millis),
        status: 502,
        ..TIMED_OUT
    };

    deliver(&mut flows, &orders, 1, slow_success);
    assert!(!flows.is_crowded_out(&orders, &UNREACHABLE, true, NOW.1));

    flood(&mut flows, &mailing, bad_gateway(1), SUCCESS);
    let is_crowded_out = |feedback, seconds| {
        flows.is_crowded_out(
            &orders,
            &feedback,
            true,
            NOW.1 + Duration::from_secs(seconds),
        )
    };
    assert!(is_crowded_out(UNREACHABLE, 9));
    assert!(is_crowded_out(bad_gateway(249), 0));

    assert!(!is_crowded_out(UNREACHABLE, 10));
    assert!(!is_crowded_out(bad_gateway(250), 0));
    assert!(!is_crowded_out(FAILURE, 0));
    assert!(!is_crowded_out(TIMED_OUT, 0));
}

#[test]
fn ignored_request_is_crowded_out_from_three_deliveries_and_for_a_minute_after_a_success() {
    use ConnectionAge::{New, Unaccepted};

    let is_crowded_out = |in_flight, connection, allows_retry, seconds| {
        let mut flows = flows(64, 1_000, 1_000);
        let mailing = path("a", 1);
        deliver(&mut flows, &mailing, 1, SUCCESS);
        (0..in_flight).for_each(|n| assert!(flows.push(&mailing, reference(n))));
        dequeue_all(&mut flows);

        let timed_out = TargetFeedback {
            connection,
            timed_out: true,
            took: Duration::from_secs(10),
            ..TIMED_OUT
        };
        let now = NOW.1 + Duration::from_secs(seconds);
        flows.is_crowded_out(&mailing, &timed_out, allows_retry, now)
    };

    assert!(is_crowded_out(3, Unaccepted, true, 59));
    assert!(is_crowded_out(3, Unaccepted, false, 59));

    assert!(!is_crowded_out(2, Unaccepted, true, 59));
    assert!(!is_crowded_out(3, New, true, 59));
    assert!(!is_crowded_out(3, Unaccepted, true, 60));
}

#[test]
fn run_of_rejections_spares_the_last_retries_of_other_paths_for_ten_seconds() {
    let mut flows = flows(64, 1_000, 1_000);
    let key = |class, kind| FlowKey::new("a".into(), ("t".into(), class), None, kind);
    let rejection = TargetFeedback {
        took: Duration::ZERO,
        status: 503,
        ..TIMED_OUT
    };

    deliver(&mut flows, &key(2, AttemptKind::First), 1, SUCCESS);
    deliver(&mut flows, &key(1, AttemptKind::First), 12, rejection);

    let is_spared = |class, kind, seconds| {
        let now = NOW.1 + Duration::from_secs(seconds);
        flows.is_crowded_out(&key(class, kind), &rejection, true, now)
    };
    assert!(is_spared(2, AttemptKind::LastRetry, 9));

    assert!(!is_spared(2, AttemptKind::LastRetry, 10));
    assert!(!is_spared(2, AttemptKind::Retry, 0));
    assert!(!is_spared(1, AttemptKind::LastRetry, 0));

    // In a cluster, the other nodes may have filled the queue of the rejected path itself.
    flows.gates.has_peers = true;
    let own_retry = key(1, AttemptKind::LastRetry);
    assert!(flows.is_crowded_out(&own_retry, &rejection, true, NOW.1));
}

#[test]
fn path_is_not_crowded_out_once_its_breaker_has_been_open_for_ten_seconds() {
    let mut flows = flows(64, 1_000, 1_000);
    let (mailing, gone) = (path("a", 1), path("b", 2));
    let rejection = TargetFeedback {
        took: Duration::ZERO,
        status: 503,
        ..TIMED_OUT
    };
    let long_job = TargetFeedback {
        took: Duration::from_secs(20),
        ..SUCCESS
    };

    flood(&mut flows, &mailing, rejection, long_job);
    deliver(&mut flows, &gone, 8, rejection);

    let is_crowded_out = |key, seconds| {
        flows.is_crowded_out(key, &rejection, true, NOW.1 + Duration::from_secs(seconds))
    };
    assert!(is_crowded_out(&gone, 10));
    assert!(!is_crowded_out(&gone, 11));

    // With slow jobs, the origin stays crowded for three round trips.
    assert!(is_crowded_out(&mailing, 59));
    assert!(!is_crowded_out(&mailing, 60));
}

#[test]
fn new_key_probes_before_those_that_have_failed() {
    let mut flows = flows(64, 1_000, 1_000);
    let policy = Endpoint {
        concurrency: None,
        ..two_with_one_per_key()
    };
    let customer = |n: u64| limited(&policy, 1, Some(&n.to_string()));
    (0..5).for_each(|n| assert_eq!(deliver(&mut flows, &customer(n), 1, FAILURE), 1));
    for n in (0..5).chain([100]) {
        assert!(flows.push(&customer(n), reference(n)));
        assert!(dequeue_all(&mut flows).is_empty());
    }

    let until = flows.next_timer().unwrap();
    assert_eq!(flows.dequeue(until).unwrap().1.id, reference(100).id);
}

#[test]
fn holds_name_the_narrowest_scope_and_the_longest_lines() {
    let mut flows = flows(64, 1_000, 1_000);
    for class in 1..=3 {
        deliver(&mut flows, &path("a", class), 8, FAILURE);
    }
    deliver(&mut flows, &path("a", 1), 8, FAILURE);
    (0..100).for_each(|n| assert!(flows.push(&key("b", "u"), reference(n))));
    dequeue_all(&mut flows);

    let summary = |max| {
        let holds = flows.holds(max, NOW.1).into_iter();
        Vec::from_iter(holds.map(|hold| format!("{} {} {}", hold.scope, hold.cause, hold.queued)))
    };
    assert_eq!(summary(9), ["path per_target 40", "path outage 7"]);
    assert_eq!(summary(1), ["path per_target 40"]);
    assert_eq!(flows.hold_of(&path("a", 4), NOW.1), None);
}
