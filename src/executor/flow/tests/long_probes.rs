//! Tests of probes that run for much longer than the failures before them.

use std::ops::Range;

use super::*;

/// Opens a breaker with failures that took `took`, and queues a backlog behind it.
fn open_breaker(took: Duration) -> Flows {
    let mut flows = flows(64, 1_024, 1_000);
    (0..4).for_each(|n| assert!(flows.push(&key("a", "t"), reference(n))));
    for (key, _, permit) in dequeue_all(&mut flows) {
        flows.release_permit(&key, permit, TargetFeedback { took, ..FAILURE }, NOW);
    }

    (10..200).for_each(|n| assert!(flows.push(&key("a", "t"), reference(n))));
    flows
}

fn at(second: u64) -> Duration {
    NOW.1 + Duration::from_secs(second)
}

/// Tries to start one delivery in each second, and returns how many have started. None of them ends.
fn starts(flows: &mut Flows, seconds: Range<u64>) -> usize {
    seconds
        .filter_map(|second| flows.dequeue(at(second)))
        .count()
}

fn fail_one(flows: &mut Flows, second: u64) {
    let (key, _, permit) = flows.dequeue(at(second)).unwrap();
    flows.release_permit(&key, permit, FAILURE, (NOW.0, at(second) + FAILURE.took));
}

#[test]
fn probes_are_ten_seconds_apart_once_45_are_running() {
    let mut flows = open_breaker(FAILURE.took);

    assert_eq!(starts(&mut flows, 0..60), 45);
    assert_eq!(starts(&mut flows, 60..120), 6);
}

#[test]
fn one_bad_task_does_not_stop_long_jobs_from_starting() {
    let mut flows = open_breaker(FAILURE.took);
    assert_eq!(starts(&mut flows, 0..10), 3);

    fail_one(&mut flows, 10);
    assert_eq!(starts(&mut flows, 11..21), 10);
}

#[test]
fn probes_need_not_outlast_the_jobs_that_a_deploy_has_killed() {
    let mut flows = open_breaker(Duration::from_secs(60));
    fail_one(&mut flows, 1);

    assert_eq!(starts(&mut flows, 2..12), 3);
    assert_eq!(starts(&mut flows, 12..22), 10);
}

#[test]
fn inherited_long_jobs_all_start_unless_three_probes_have_failed() {
    let all_start_after = |failures: u64| {
        let mut flows = flows(64, 1_024, 1_000);
        let key = FlowKey::new("a".into(), ("t".into(), 0), None, AttemptKind::LastRetry);
        (0..50 + failures).for_each(|n| assert!(flows.push(&key, reference(n))));
        super::timeouts::await_first_probe(&mut flows);
        (0..failures).for_each(|second| fail_one(&mut flows, second));

        starts(&mut flows, 5..100) == 50
    };

    assert!(all_start_after(2));
    assert!(!all_start_after(3));
}
