//! Tests of the places that a busy path hands to one that it crowds out.

use super::*;

const REJECTED: TargetFeedback = TargetFeedback {
    health: TargetHealth {
        succeeded: Some(false),
        has_capacity: Some(false),
    },
    status: 503,
    ..SUCCESS
};

/// A mailing with a backlog at a crowded origin, which has rejected an order at the time zero.
struct Crowd {
    flows: Flows,
    mailing: Vec<DeliveryPermit>,
}

fn mailing() -> FlowKey {
    key("mail", "http://shop")
}

fn orders() -> FlowKey {
    key("orders", "http://shop")
}

fn at(millis: u64) -> Duration {
    NOW.1 + Duration::from_millis(millis)
}

impl Crowd {
    fn new() -> Crowd {
        let mut flows = flows(32, 1_000, 1_000);
        (0..100).for_each(|seq| assert!(flows.push(&mailing(), reference(seq))));
        let mailing = Vec::from_iter(dequeue_all(&mut flows).into_iter().map(|started| started.2));

        let origin = flows.gates.scopes.get_mut(&orders().origin()).unwrap();
        origin.crowded_until = Duration::MAX;

        let permit = flows.try_acquire(&orders(), reference(100), at(0)).unwrap();
        flows.release_permit(&orders(), permit, REJECTED, (NOW.0, at(0)));
        Crowd { flows, mailing }
    }

    fn push_orders(&mut self, count: u64) {
        for seq in 0..count {
            assert!(self.flows.push(&orders(), reference(200 + seq)));
        }
    }

    fn finish_mail(&mut self, took: u64, now: u64) {
        let feedback = TargetFeedback {
            took: Duration::from_millis(took),
            ..SUCCESS
        };
        let permit = self.mailing.pop().unwrap();
        self.flows
            .release_permit(&mailing(), permit, feedback, (NOW.0, at(now)));
    }

    /// Starts what can start, and returns the applications.
    fn start(&mut self, now: u64) -> Vec<String> {
        let started = std::iter::from_fn(|| self.flows.dequeue(at(now)));
        let apps = started.map(|(key, ..)| key.app.to_string()).collect();

        check_invariants(&self.flows);
        apps
    }
}

#[test]
fn flow_waits_for_a_place_for_900_milliseconds_in_all() {
    let mut crowd = Crowd::new();
    crowd.push_orders(2);
    assert!(crowd.start(0).is_empty());

    crowd.finish_mail(500, 500);
    assert_eq!(crowd.start(500), ["orders"]);

    assert!(!crowd.start(899).contains(&"orders".to_owned()));
    assert_eq!(crowd.start(900), ["orders"]);
}

#[test]
fn claim_ends_30_seconds_after_a_rejection() {
    let waits_at = |now| {
        let crowd = Crowd::new();
        crowd.flows.handover_gate(&orders(), at(now)).is_some()
    };

    assert!(waits_at(29_999));
    assert!(!waits_at(30_000));
}

#[test]
fn busy_path_pauses_for_a_quarter_of_its_latency_up_to_50_milliseconds() {
    let pause_after = |took| {
        let mut crowd = Crowd::new();
        crowd.push_orders(1);
        crowd.start(0);
        crowd.finish_mail(took, 500);

        (0..100).find(|pause| {
            crowd
                .flows
                .handover_gate(&mailing(), at(500 + pause))
                .is_none()
        })
    };

    assert_eq!(pause_after(120), Some(30));
    assert_eq!(pause_after(400), Some(50));
}

#[test]
fn offer_lapses_after_20_milliseconds() {
    let starts_at = |now| {
        let mut crowd = Crowd::new();
        crowd.push_orders(1);
        crowd.start(0);
        crowd.finish_mail(500, 500);

        crowd.start(now) == ["orders"]
    };

    assert!(starts_at(519));
    assert!(!starts_at(520));
}

#[test]
fn hold_says_that_a_flow_waits_for_a_place() {
    let mut crowd = Crowd::new();
    crowd.push_orders(1);
    crowd.start(0);

    let hold = crowd.flows.hold_of(&orders(), at(0)).unwrap();
    assert_eq!((&*hold.scope, &*hold.cause), ("origin", "overload"));
    assert!(
        hold.evidence.contains("wait briefly for a place"),
        "{hold:?}"
    );
}
