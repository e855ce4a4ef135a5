//! Which tasks of a key are exempt from the limit of its path.

use std::sync::Arc;

use super::*;
use crate::executor::flow::key::GateKind;
use crate::executor::flow::tests::{SUCCESS, flows, reference};
use crate::executor::flow::{AttemptKind, FlowKey, FlowState};
use crate::model::{Endpoint, Time};
use crate::state::ActiveEndpoint;

/// More deliveries than [`Path::limited`] allows.
const FULL: usize = 9;

fn tried_key() -> KeyRecord {
    KeyRecord {
        is_idle: true,
        is_tried: true,
        ..KeyRecord::default()
    }
}

fn new_key() -> KeyRecord {
    KeyRecord {
        is_tried: false,
        ..tried_key()
    }
}

/// Returns how many of a hundred tasks are exempt if they start together.
fn count_exempt(path: &mut Path, key: KeyRecord) -> usize {
    let now = millis(path.now);
    (0..100)
        .filter(|_| path.limit.on_start_of_key(key, FULL, now))
        .count()
}

#[test]
fn task_is_exempt_for_a_second_after_it_was_due() {
    let path = Path::limited();
    let is_exempt = |lateness| {
        let key = KeyRecord {
            lateness: millis(lateness),
            ..tried_key()
        };
        path.limit.exempts(key, millis(path.now))
    };

    assert!(is_exempt(1_000));
    assert!(!is_exempt(1_001));
}

#[test]
fn key_is_not_exempt_for_30_seconds_after_a_timeout() {
    let path = Path::limited();
    let key = KeyRecord {
        last_timeout: Some(millis(path.now)),
        ..tried_key()
    };

    assert!(!path.limit.exempts(key, millis(path.now + 29_999)));
    assert!(path.limit.exempts(key, millis(path.now + 30_000)));
}

#[test]
fn further_tasks_of_an_untried_key_are_doubtful_once_the_queue_is_proven() {
    let busy_key = KeyRecord {
        is_idle: false,
        ..new_key()
    };
    let exempt_with = |queue| {
        let mut path = Path::limited();
        path.limit.queue = queue;
        count_exempt(&mut path, busy_key)
    };

    assert_eq!(exempt_with(Queue::Suspected), 100);
    assert_eq!(exempt_with(Queue::Proven), 32);
}

#[test]
fn first_success_of_a_key_is_slow_if_it_takes_500_milliseconds_longer_than_the_fastest_of_its_path()
{
    let exempt_after = |took| {
        let mut path = Path::limited();
        for _ in 0..12 {
            path.limit
                .on_first_success_of_key(millis(took), millis(path.now));
        }
        count_exempt(&mut path, tried_key())
    };

    assert_eq!(exempt_after(700), 100);
    assert_eq!(exempt_after(701), 32);
}

#[test]
fn key_needs_a_quick_or_an_early_success_to_be_exempt_while_the_latency_keeps_rising() {
    let is_exempt = |took, queue| {
        let mut latency = KeyLatency::default();
        latency.record(millis(took), true, Some(&Path::new(queue).limit));
        let key = KeyRecord {
            is_latency_known: latency.is_known,
            ..tried_key()
        };

        let mut path = Path::limited();
        path.limit.rising_until = millis(path.now + 1);
        path.limit.exempts(key, millis(path.now))
    };

    assert!(is_exempt(500, Queue::Suspected));
    assert!(is_exempt(501, Queue::Unseen));
    assert!(!is_exempt(501, Queue::Suspected));
}

#[test]
fn delivery_below_the_limit_counts_against_it() {
    let mut path = Path::limited();
    let now = millis(path.now);

    assert!(!path.limit.on_start_of_key(tried_key(), FULL - 1, now));
    assert!(path.limit.on_start_of_key(tried_key(), FULL, now));
}

#[test]
fn only_32_tasks_of_new_or_slowed_keys_are_exempt_at_once() {
    let slowed_key = KeyRecord {
        has_slowed: true,
        ..tried_key()
    };

    assert_eq!(count_exempt(&mut Path::limited(), tried_key()), 100);
    assert_eq!(count_exempt(&mut Path::limited(), new_key()), 32);
    assert_eq!(count_exempt(&mut Path::limited(), slowed_key), 32);
}

#[test]
fn up_to_64_of_those_are_forgotten_at_one_in_300_milliseconds() {
    let mut path = Path::limited();
    count_exempt(&mut path, new_key());

    let forgotten_at = path.now + (64 - 31) * 300;
    assert!(!path.limit.exempts(new_key(), millis(forgotten_at - 1)));
    assert!(path.limit.exempts(new_key(), millis(forgotten_at)));
}

#[test]
fn queue_is_common_for_30_seconds_after_12_of_16_successes_were_slow() {
    let slowed_key = KeyRecord {
        has_slowed: true,
        ..tried_key()
    };
    let after = |slow_successes: u32| {
        let mut path = Path::limited();
        for index in 0..16 {
            let now = millis(path.now);
            path.limit.on_success_of_key(index < slow_successes, now);
        }
        path
    };

    assert_eq!(count_exempt(&mut after(11), tried_key()), 100);
    assert_eq!(count_exempt(&mut after(12), tried_key()), 32);

    let path = after(12);
    assert!(!path.limit.exempts(slowed_key, millis(path.now + 29_999)));
    assert!(path.limit.exempts(slowed_key, millis(path.now + 30_000)));
}

#[test]
fn key_has_slowed_if_it_takes_500_milliseconds_longer_than_before_the_sign_of_a_queue() {
    let has_slowed = |took, queue, is_among_first| {
        let mut latency = KeyLatency::default();
        latency.record(millis(250), true, None);
        latency.record(millis(took), is_among_first, Some(&Path::new(queue).limit));
        latency.has_risen
    };

    assert!(has_slowed(751, Queue::Suspected, false));

    assert!(!has_slowed(750, Queue::Suspected, false));
    assert!(!has_slowed(751, Queue::Unseen, false));
    assert!(!has_slowed(751, Queue::Suspected, true));
}

#[test]
fn key_leaves_the_line_as_soon_as_a_success_makes_it_exempt() {
    let endpoint = Arc::new(ActiveEndpoint::new("api", 1, Endpoint::default()));
    let key = |name| {
        let endpoint = Some((endpoint.clone(), Some(name)));
        FlowKey::new("shop".into(), ("t".into(), 0), endpoint, AttemptKind::First)
    };
    let (mailing, orders) = (key("mailing"), key("orders"));

    // While the latency rises, a key is not exempt until it has had a quick success.
    let mut path = Path::limited();
    let now = millis(path.now);
    path.limit.rising_until = now + TIMEOUT;

    let mut flows = flows(64, 1_024, 1_024);
    flows.gates.last_result_at = (Time(0), now);
    for seq in 0..20 {
        flows.issue_permit(&mailing, reference(seq), now);
    }
    let first_order = flows.issue_permit(&orders, reference(20), now);
    let scope = flows.gates.scopes.get_mut(&orders.path()).unwrap();
    scope.wait_limit = Some(Box::new(path.limit));

    assert!(flows.push(&mailing, reference(21)));
    assert!(flows.push(&orders, reference(22)));
    assert!(flows.dequeue(now).is_none());
    let state = flows.flows[&orders.hash].state;
    assert!(matches!(state, FlowState::Waiting(gate) if gate.kind == GateKind::Wait));

    flows.release_permit(&orders, first_order, SUCCESS, (Time(0), now));
    let started = flows.dequeue(now).map(|(_, attempt, _)| attempt.id.0.0);
    assert_eq!(started, Some(22));
}
