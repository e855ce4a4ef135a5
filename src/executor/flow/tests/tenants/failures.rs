//! How the URLs that fail are told apart from the healthy ones of their path class.

use super::*;
use crate::executor::flow::tests::gates::TIMED_OUT;

#[test]
fn workers_count_as_taken_for_ten_seconds_after_a_rejection_beside_three_other_deliveries() {
    let is_full = |others: u32, seconds: u32| {
        let mut node = Node::new();
        for _ in 0..others {
            let (key, attempt) = node.due(1);
            node.flows.issue_permit(&key, attempt, node.now);
        }
        node.deliver(2, UNAVAILABLE);

        node.now += seconds * SECOND;
        node.flows.are_workers_taken(&url(3), node.now)
    };

    assert!(is_full(3, 9));
    assert!(!is_full(2, 0));
    assert!(!is_full(3, 10));
}

#[test]
fn probe_is_the_first_of_1024_attempts_whose_url_has_not_failed() {
    let probe_behind = |failing: u64| {
        let mut node = Node::new();
        node.flows = flows(64, 1_024, 8_192);
        for tenant in 0..failing {
            node.deliver(tenant, FAILURE);
            node.deliver(10_000 + tenant, SUCCESS);
        }

        for tenant in 0..=failing {
            let (key, attempt) = node.due(tenant);
            assert!(node.flows.push(&key, attempt));
        }
        let class = &node.flows.flows[&url(0).for_class().hash];
        node.flows.first_without_failure(class)
    };

    assert_eq!(probe_behind(1_023), Some(1_023));
    assert_eq!(probe_behind(1_024), None);
}

#[test]
fn url_fails_alone_after_five_failures_between_successes_of_its_class() {
    let fails_alone = |failures: u64, successes_between: u64| {
        let mut node = Node::new();
        let failing = (2_000..2_020).chain((0..failures).map(|_| 1));
        for tenant in failing {
            for _ in 0..successes_between {
                node.deliver(1_000_000 + node.next_seq, SUCCESS);
            }
            node.deliver(tenant, FAILURE);
        }
        node.is_next_apart(1)
    };

    assert!(fails_alone(5, 20));
    assert!(!fails_alone(4, 20));

    // Chance explains a longer run where half of all attempts fail, and failures in a row count once.
    assert!(!fails_alone(10, 1));
    assert!(!fails_alone(14, 0));
}

#[test]
fn url_that_has_never_succeeded_is_hopeless_after_five_failures_in_a_second_beside_seven_others() {
    let is_hopeless = |failures: u32, millis: u64, others: u64| {
        let mut node = Node::new();
        node.fail_others(others);
        node.deliver(1, FAILURE);
        let first_failure = node.now;
        for _ in 1..failures {
            node.deliver(1, FAILURE);
        }

        node.now = first_failure + Duration::from_millis(millis);
        node.is_next_apart(1)
    };

    assert!(is_hopeless(5, 1_000, 7));

    assert!(!is_hopeless(4, 1_000, 7));
    assert!(!is_hopeless(5, 999, 7));
    assert!(!is_hopeless(5, 1_000, 8));
}

#[test]
fn hopeless_url_takes_its_run_of_failures_along() {
    let mut node = Node::new();
    for _ in 0..5 {
        node.deliver(1, FAILURE);
    }

    node.now += SECOND;
    assert!(node.is_next_apart(1));
    let scope = &node.flows.gates.scopes[&url(1).path()];
    assert_eq!(scope.controller.breaker.failures_in_a_row(), 5);
}

#[test]
fn untried_url_passes_a_throttle_that_is_due_to_at_most_eight_others() {
    let passes = |hanging_urls: u64| {
        let mut node = Node::new();
        for index in 0..24 {
            node.deliver(index % hanging_urls, SUCCESS);
        }
        node.now += 30 * SECOND;

        let hanging = |count: u64| (0..count).map(move |index| index % hanging_urls);
        let permits = Vec::from_iter(hanging(24).map(|tenant| node.start_in_class(tenant)));
        node.now += TIMED_OUT.took;
        for permit in permits {
            node.end_in_class(permit, TIMED_OUT);
        }

        // The class no longer counts as failing, but its limit is reached.
        for tenant in 2_000..2_030 {
            let permit = node.start_in_class(tenant);
            node.end_in_class(permit, SUCCESS);
        }
        for tenant in hanging(64) {
            node.start_in_class(tenant);
        }
        node.is_next_apart(100)
    };

    assert!(passes(8));
    assert!(!passes(9));
}

#[test]
fn failures_of_a_single_task_do_not_make_its_url_hopeless() {
    let is_hopeless = |first_attempts: u32| {
        let mut node = Node::new();
        for index in 0..5 {
            let (mut key, attempt) = node.due(1);
            if index >= first_attempts {
                key = key.with_kind(AttemptKind::Retry);
            }
            let permit = node.flows.issue_permit(&key, attempt, node.now);
            let now = (NOW.0, node.now);
            node.flows.release_permit(&key, permit, FAILURE, now);
        }

        node.now += SECOND;
        node.is_next_apart(1)
    };

    assert!(is_hopeless(2));
    assert!(!is_hopeless(1));
}

#[test]
fn class_forgets_its_failures_once_all_urls_that_have_failed_within_a_minute_are_apart() {
    let failures_of_class = |age_of_other_failure: u32| {
        let mut node = Node::new();
        node.fail_others(1);
        node.now += age_of_other_failure * SECOND;
        for _ in 0..5 {
            node.deliver(1, FAILURE);
        }

        node.now += SECOND;
        assert!(node.is_next_apart(1));
        let class = &node.flows.gates.scopes[&url(1).class()];
        class.controller.breaker.failures_in_a_row()
    };

    assert_eq!(failures_of_class(59), 6);
    assert_eq!(failures_of_class(60), 0);
}

#[test]
fn url_fails_alone_after_20_failures_in_ten_seconds_if_another_succeeds() {
    let fails_alone = |failures: u32, seconds: u32, has_success: bool| {
        let mut node = Node::new();
        node.deliver(1, SUCCESS);
        node.flood(200);
        for _ in 1..failures {
            node.deliver(1, FAILURE);
        }

        node.now += seconds * SECOND;
        if has_success {
            node.deliver(2, SUCCESS);
        }
        node.deliver(1, FAILURE);
        node.is_next_apart(1)
    };

    assert!(fails_alone(20, 10, true));

    assert!(!fails_alone(19, 10, true));
    assert!(!fails_alone(20, 9, true));
    assert!(!fails_alone(20, 10, false));
}

#[test]
fn healthy_url_passes_a_class_that_mostly_fails_for_ten_minutes() {
    let passes = |failures: u64, idle_seconds: u32| {
        let mut node = Node::new();
        node.deliver(1, SUCCESS);
        node.now += idle_seconds * SECOND;
        node.fail_others(failures);
        node.is_next_apart(1)
    };

    assert!(passes(19, 599));
    assert!(!passes(18, 0));
    assert!(!passes(19, 600));
}

#[test]
fn healthy_url_sends_one_attempt_past_its_class_and_stays_apart_if_that_succeeds() {
    for (result, stays_apart) in [(SUCCESS, true), (FAILURE, false)] {
        let mut node = Node::new();
        node.deliver(1, SUCCESS);
        node.fail_others(30);

        let (key, attempt) = node.due(1);
        let permit = node.flows.issue_permit(&key, attempt, node.now);
        assert_eq!(key, url(1));
        assert!(!node.is_next_apart(1));

        node.flows
            .release_permit(&key, permit, result, (NOW.0, node.now));
        node.deliver(2, SUCCESS);
        assert_eq!(node.is_next_apart(1), stays_apart);
    }
}

#[test]
fn up_to_64_untried_urls_pass_a_failing_class_for_ten_seconds_after_another_has_succeeded() {
    let passed = |successes: u32, seconds: u32| {
        let mut node = Node::new();
        node.deliver(1, SUCCESS);
        node.fail_others(30);
        for _ in 0..successes {
            node.deliver(1, SUCCESS);
        }

        node.now += seconds * SECOND;
        (100..200).filter(|new| node.is_next_apart(*new)).count()
    };

    // One of the failing URLs has passed the class already.
    assert_eq!(passed(2, 9), 64 - 1);
    assert_eq!(passed(2, 10), 0);
    assert_eq!(passed(0, 0), 0);
}

#[test]
fn untried_urls_pass_a_failing_class_until_20_have_failed_or_passed() {
    let passed = |failing_urls: u64| {
        let mut node = Node::new();
        for attempt in 0..40 {
            node.deliver(2_000 + attempt % failing_urls, FAILURE);
        }
        (100..200).filter(|new| node.is_next_apart(*new)).count()
    };

    assert_eq!(passed(5), 15);
    assert_eq!(passed(19), 1);
    assert_eq!(passed(20), 0);
}

#[test]
fn last_attempts_do_not_pass_a_failing_class() {
    let mut node = Node::new();
    node.deliver(1, SUCCESS);
    node.fail_others(20);

    let passes = AttemptKind::ALL.map(|kind| {
        let flow = node.flows.current_flow(url(1).with_kind(kind), node.now);
        flow.own_url().is_some()
    });
    assert_eq!(passes, [true, false, true, false]);
}
