//! When a URL is set apart from its path class, and when it returns.

mod failures;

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
