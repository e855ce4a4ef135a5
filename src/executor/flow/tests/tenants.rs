//! When a URL is set apart from its path class, and when it returns.

use super::gates::TIMED_OUT;
use super::*;

const SECOND: Duration = Duration::from_secs(1);
const UNAVAILABLE: TargetFeedback = TargetFeedback {
    health: TargetHealth {
        succeeded: Some(false),
        has_capacity: Some(false),
    },
    status: 503,
    ..FAILURE
};

/// A node that gets tasks for the URLs of one path class.
struct Node {
    flows: Flows,
    now: Duration,
    next_seq: u64,
}

fn url(tenant: u64) -> FlowKey {
    key("shop", "t").for_url(tenant)
}

impl Node {
    /// Returns a node that has seen several URLs of the class.
    fn new() -> Node {
        let mut node = Node::without_history();
        node.deliver(1_000, SUCCESS);
        node.deliver(1_001, SUCCESS);
        node.now += 30 * SECOND;
        node
    }

    fn without_history() -> Node {
        Node {
            flows: flows(64, 1_024, 1_024),
            now: NOW.1,
            next_seq: 0,
        }
    }

    /// Returns a due attempt, and the flow that it joins.
    fn due(&mut self, tenant: u64) -> (FlowKey, AttemptRef) {
        let key = url(tenant);
        self.next_seq += 1;
        let attempt = AttemptRef {
            url: key.own_url(),
            ..reference(self.next_seq)
        };

        self.flows.count_due(&key, self.now);
        let class = self.flows.route_due(&key, self.now);
        (class.unwrap_or(key), attempt)
    }

    /// Lets an attempt fall due, and returns whether it gets the flow of its URL.
    fn is_next_apart(&mut self, tenant: u64) -> bool {
        self.due(tenant).0.own_url().is_some()
    }

    /// Delivers an attempt whatever its gates say, and returns whether it had the flow of its URL.
    fn deliver(&mut self, tenant: u64, result: TargetFeedback) -> bool {
        let (key, attempt) = self.due(tenant);
        let permit = self.flows.issue_permit(&key, attempt, self.now);

        self.now += result.took;
        self.flows
            .release_permit(&key, permit, result, (NOW.0, self.now));
        key.own_url().is_some()
    }

    /// Starts a delivery in the flow of the class, even if its URL stands out.
    fn start_in_class(&mut self, tenant: u64) -> DeliveryPermit {
        let key = url(tenant);
        let attempt = AttemptRef {
            url: key.own_url(),
            ..reference(tenant)
        };
        self.flows.issue_permit(&key.for_class(), attempt, self.now)
    }

    fn end_in_class(&mut self, permit: DeliveryPermit, result: TargetFeedback) {
        let (class, now) = (url(0).for_class(), (NOW.0, self.now));
        self.flows.release_permit(&class, permit, result, now);
    }

    /// Lets this many URLs fall due, which are each used only once.
    fn flood(&mut self, count: u64) {
        for _ in 0..count {
            self.due(1_000_000 + self.next_seq);
        }
    }

    fn fail_others(&mut self, count: u64) {
        for _ in 0..count {
            self.deliver(1_000_000 + self.next_seq, FAILURE);
        }
    }
}

#[test]
fn only_url_of_a_class_has_its_own_flow_from_its_second_task() {
    let mut node = Node::without_history();
    let are_apart = [1, 1, 1, 2, 1].map(|tenant| node.is_next_apart(tenant));
    assert_eq!(are_apart, [false, true, true, false, false]);
}

#[test]
fn url_dominates_with_16_attempts_if_they_are_a_quarter_of_all() {
    let dominates = |attempts: u64, others: u64| {
        let mut node = Node::new();
        node.flood(others);
        (0..attempts).fold(false, |_, _| node.is_next_apart(1))
    };

    assert!(dominates(16, 0));
    assert!(dominates(16, 48));

    assert!(!dominates(15, 0));
    assert!(!dominates(16, 49));
}

#[test]
fn at_most_eight_urls_are_apart_because_they_dominate() {
    let mut node = Node::new();
    let mut sizes = (0..).map(|step| (16.0 * 1.4_f64.powi(step)) as u64);
    let mut dominates = |node: &mut Node, tenant| {
        let attempts = sizes.next().unwrap();
        (0..attempts).fold(false, |_, _| node.is_next_apart(tenant))
    };

    assert!((1..=8).all(|tenant| dominates(&mut node, tenant)));
    assert!(!dominates(&mut node, 9));

    // They give up their places even if their last deliveries have failed.
    for tenant in 1..=8 {
        node.deliver(tenant, FAILURE);
    }
    node.now += 60 * SECOND;
    assert!(dominates(&mut node, 9));
}

#[test]
fn url_takes_its_queued_attempts_along() {
    let mut node = Node::new();
    for tenant in [2].into_iter().chain([1; 16]) {
        let (key, attempt) = node.due(tenant);
        assert!(node.flows.push(&key, attempt));
    }
    check_invariants(&node.flows);

    let queued = |key: FlowKey| node.flows.flows[&key.hash].queue.len();
    assert_eq!((queued(url(1)), queued(url(2).for_class())), (16, 1));

    let flow_of = |tenant, seq| node.flows.locate(url(tenant), Seq(seq), node.now);
    assert_eq!(flow_of(1, node.next_seq - 15), url(1));
    assert_eq!(flow_of(2, node.next_seq - 16), url(2).for_class());
}

#[test]
fn url_returns_after_a_minute_unless_it_is_failing() {
    let is_apart_after = |result, seconds| {
        let mut node = Node::new();
        for _ in 0..16 {
            node.deliver(1, result);
        }
        node.now += seconds * SECOND;
        node.flood(100);
        node.is_next_apart(1)
    };

    assert!(is_apart_after(SUCCESS, 59));
    assert!(!is_apart_after(SUCCESS, 60));
    assert!(is_apart_after(FAILURE, 3_600));
}

#[test]
fn url_stays_apart_for_a_minute_after_a_failure() {
    let is_apart_after = |seconds| {
        let mut node = Node::new();
        for _ in 0..16 {
            node.deliver(1, SUCCESS);
        }
        node.now += 30 * SECOND;
        node.deliver(1, FAILURE);
        node.deliver(1, SUCCESS);

        node.now += seconds * SECOND;
        node.is_next_apart(1)
    };

    assert!(is_apart_after(59));
    assert!(!is_apart_after(60));
}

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

#[test]
fn only_url_of_a_class_stays_apart_while_it_is_failing() {
    let mut node = Node::without_history();
    for _ in 0..3 {
        node.deliver(1, FAILURE);
    }

    assert!(!node.is_next_apart(2));
    assert!(node.is_next_apart(1));
}

#[test]
fn flood_of_urls_displaces_only_those_that_are_rarely_used() {
    let is_remembered = |successes: u32, flood: u64| {
        let mut node = Node::new();
        for _ in 0..successes {
            node.deliver(1, SUCCESS);
        }
        node.flood(flood);
        node.fail_others(20);
        node.is_next_apart(1)
    };

    assert!(is_remembered(1, 8_192));
    assert!(!is_remembered(1, 16_384));
    assert!(is_remembered(2, 50_000));
}

#[test]
fn message_names_a_url_that_is_apart_without_its_secrets() {
    for (path, shown) in [
        ("/hooks/10001", "/hooks/10001"),
        ("/users/sales@shop.example", "/users/*"),
        ("/catch/1234567/ab12cd34", "/catch/1234567/*34"),
        (
            "/hooks/7c9e6679-7425-40de-944b-e07fc1f90ae7",
            "/hooks/*0ae7",
        ),
    ] {
        let mut key = url(1);
        key.example_url = Some(format!("t{path}").into());
        assert_eq!(key.display_url(), format!("t{shown}"));
    }
}
