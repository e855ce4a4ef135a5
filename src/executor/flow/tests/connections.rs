//! Tests of the limit on connections to a server that is too busy to accept new ones.

use super::gates::TIMED_OUT;
use super::*;

/// When the burst in [`after_timeouts`] times out.
const TIMED_OUT_AT: Duration = Duration::from_secs(110);

fn blocking() -> FlowKey {
    key("reports", "t")
}

fn success(connection: ConnectionAge, took: Duration) -> TargetFeedback {
    TargetFeedback {
        connection,
        took,
        status: 200,
        ..SUCCESS
    }
}

fn timeout(connection: ConnectionAge) -> TargetFeedback {
    TargetFeedback {
        connection,
        ..TIMED_OUT
    }
}

/// Makes one delivery, and returns the limit after it.
fn deliver(flows: &mut Flows, feedback: TargetFeedback, start: Duration) -> Option<u32> {
    let end = start + feedback.took;
    let permit = flows.try_acquire(&blocking(), reference(0), start).unwrap();
    flows.release_permit(&blocking(), permit, feedback, (NOW.0, end));
    flows.gates.connection_limit(&blocking(), end)
}

/// Lets `count` new connections time out, while an open one is answered with a delay.
fn after_timeouts(count: u64) -> Flows {
    let second = Duration::from_secs(1);
    let mut flows = flows(64, 1_000, 1_000);
    deliver(
        &mut flows,
        success(ConnectionAge::New, Duration::ZERO),
        NOW.1 - second,
    );

    let start = |seq| {
        flows
            .try_acquire(&blocking(), reference(seq), NOW.1)
            .unwrap()
    };
    let burst = Vec::from_iter((0..count).map(start));

    deliver(
        &mut flows,
        success(ConnectionAge::Reused, second),
        NOW.1 + second,
    );

    for permit in burst {
        let feedback = timeout(ConnectionAge::New);
        flows.release_permit(&blocking(), permit, feedback, (NOW.0, TIMED_OUT_AT));
    }
    flows
}

#[test]
fn limit_starts_with_the_eighth_timeout_and_lasts_for_five_times_the_timeout() {
    let limit = |timeouts, seconds_later| {
        let now = TIMED_OUT_AT + Duration::from_secs(seconds_later);
        after_timeouts(timeouts)
            .gates
            .connection_limit(&blocking(), now)
    };

    assert_eq!(limit(7, 0), None);
    assert_eq!(limit(8, 0), Some(1));
    assert_eq!(limit(8, 49), Some(1));
    assert_eq!(limit(8, 50), None);
}

#[test]
fn limit_rises_with_each_answered_connection_and_once_per_timeout() {
    let mut flows = after_timeouts(8);
    let mut succeed = |connection, seconds_later| {
        let now = TIMED_OUT_AT + Duration::from_secs(seconds_later);
        deliver(&mut flows, success(connection, Duration::ZERO), now)
    };

    assert_eq!(succeed(ConnectionAge::Reused, 9), Some(1));
    assert_eq!(succeed(ConnectionAge::Reused, 10), Some(2));
    assert_eq!(succeed(ConnectionAge::New, 11), Some(4));
}

#[test]
fn task_that_hangs_on_an_open_connection_ends_the_limit() {
    let limit_after =
        |connection| deliver(&mut after_timeouts(8), timeout(connection), TIMED_OUT_AT);

    assert_eq!(limit_after(ConnectionAge::New), Some(1));
    assert_eq!(limit_after(ConnectionAge::Reused), None);
}

#[test]
fn healthy_path_is_neither_held_nor_counted() {
    let mut flows = after_timeouts(8);
    let healthy = key("shop", "t");
    let start = |seq| {
        flows
            .try_acquire(&healthy, reference(seq), TIMED_OUT_AT)
            .unwrap()
    };
    let exempt = Vec::from_iter((0..5).map(start));

    (10..13).for_each(|seq| assert!(flows.push(&blocking(), reference(seq))));
    assert!(flows.dequeue(TIMED_OUT_AT).is_some());
    assert!(flows.dequeue(TIMED_OUT_AT).is_none());

    let hold = flows.hold_of(&blocking(), TIMED_OUT_AT).unwrap();
    assert_eq!(hold.cause, "overload");
    assert_eq!(hold.queued, 2);
    assert_eq!(
        hold.evidence,
        "the receiver is too busy to accept new connections, so requests like these go 1 at a time"
    );

    for permit in exempt {
        flows.release_permit(&healthy, permit, SUCCESS, (NOW.0, TIMED_OUT_AT));
    }
    assert!(flows.dequeue(TIMED_OUT_AT).is_none());
}

#[test]
fn error_on_a_new_connection_raises_the_limit_too() {
    let error = TargetFeedback {
        status: 500,
        connection: ConnectionAge::New,
        ..FAILURE
    };
    assert_eq!(
        deliver(&mut after_timeouts(8), error, TIMED_OUT_AT),
        Some(3)
    );
}

#[test]
fn target_shows_the_limit() {
    let flows = after_timeouts(8);
    let limit = flows.gates.connection_limit(&blocking(), TIMED_OUT_AT);

    let shown = flows.target_views(TIMED_OUT_AT)[0].concurrency_limit;
    assert_eq!(limit, Some(shown as u32));
}

#[test]
fn hold_names_a_full_listen_queue() {
    let mut flows = flows(16, 1_000, 1_000);
    (0..100).for_each(|seq| assert!(flows.push(&blocking(), reference(seq))));
    let mut permits = Vec::from_iter(std::iter::from_fn(|| flows.dequeue(NOW.1)));

    // One slot serves a request every second, while the connections of the others are ignored.
    let mut served = permits.pop().unwrap().2;
    for now in (1..10).map(|seconds| NOW.1 + Duration::from_secs(seconds)) {
        let feedback = success(ConnectionAge::New, Duration::from_secs(1));
        flows.release_permit(&blocking(), served, feedback, (NOW.0, now));
        served = flows.dequeue(now).unwrap().2;
    }
    for (.., permit) in permits {
        let feedback = timeout(ConnectionAge::Unaccepted);
        flows.release_permit(&blocking(), permit, feedback, (NOW.0, TIMED_OUT_AT));
    }

    let started = std::iter::from_fn(|| flows.dequeue(TIMED_OUT_AT)).count();
    assert_eq!(started, 1);

    let hold = flows.hold_of(&blocking(), TIMED_OUT_AT).unwrap();
    assert_eq!(
        hold.evidence,
        "the receiver has ignored many connections, so requests like these get 0.7 a second"
    );
}
