//! Tests of the places that a busy path hands to one that it crowds out.

use super::super::key::GateKind;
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

/// Returns an attempt that is due at this time.
fn order(seq: u64, due: u64) -> AttemptRef {
    AttemptRef {
        at: Time(NOW.0.0 + due),
        ..reference(200 + seq)
    }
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
            assert!(self.flows.push(&orders(), order(seq, 0)));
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

    /// Hands an order the place of a mail, and ends it after a millisecond.
    fn hand_over(&mut self, kind: AttemptKind, feedback: TargetFeedback, now: u64) {
        let key = FlowKey::new("orders".into(), ("http://shop".into(), 0), None, kind);
        assert!(self.flows.push(&key, order(0, now)));
        self.start(now);
        self.finish_mail(500, now);

        let (started, _, permit) = std::iter::from_fn(|| self.flows.dequeue(at(now)))
            .find(|(started, ..)| started.app == key.app)
            .unwrap();
        self.flows.release_permit(
            &started,
            permit,
            feedback,
            (Time(NOW.0.0 + now + 1), at(now + 1)),
        );
    }

    fn pauses_mailing(&self, now: u64) -> bool {
        self.flows
            .handover_gate(&mailing(), reference(0), at(now))
            .is_some()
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
        crowd
            .flows
            .handover_gate(&orders(), order(0, now), at(now))
            .is_some()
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

        (0..100).find(|pause| !crowd.pauses_mailing(500 + pause))
    };

    assert_eq!(pause_after(120), Some(30));
    assert_eq!(pause_after(400), Some(50));
}

#[test]
fn busy_path_runs_seven_times_as_long_as_it_has_paused() {
    let second_pause_at = |now| {
        let mut crowd = Crowd::new();
        crowd.push_orders(2);
        crowd.start(0);

        crowd.finish_mail(500, 100);
        crowd.start(100);
        crowd.finish_mail(500, now);
        (0..100).find(|pause| !crowd.pauses_mailing(now + pause))
    };

    // The first pause ends at 150.
    assert_eq!(second_pause_at(220), Some(10));
    assert_eq!(second_pause_at(493), Some(49));
    assert_eq!(second_pause_at(500), Some(50));
}

#[test]
fn success_of_a_single_attempt_renews_the_claim() {
    let waits_later = |kind| {
        let mut crowd = Crowd::new();
        crowd.hand_over(kind, SUCCESS, 20_000);

        crowd
            .flows
            .handover_gate(&orders(), order(0, 40_000), at(40_000))
            .is_some()
    };

    assert!(waits_later(AttemptKind::Only));
    assert!(!waits_later(AttemptKind::First));
}

#[test]
fn late_task_tries_without_a_place_every_five_seconds() {
    let mut crowd = Crowd::new();
    let mut starts_at = |now| {
        let Some(permit) = crowd.flows.try_acquire(&orders(), order(0, 0), at(now)) else {
            return false;
        };
        crowd
            .flows
            .release_permit(&orders(), permit, TargetFeedback::NONE, (NOW.0, at(now)));
        true
    };

    assert_eq!(
        [899, 900, 5_899, 5_900].map(&mut starts_at),
        [false, true, false, true]
    );
}

#[test]
fn room_is_made_after_three_successes_if_a_place_has_not_helped() {
    let mut crowd = Crowd::new();
    crowd.hand_over(AttemptKind::First, REJECTED, 1_000);

    let needs_room = [2_000, 3_000, 4_000].map(|now| {
        crowd.hand_over(AttemptKind::First, SUCCESS, now);
        crowd.flows.gates.scopes[&orders().origin()]
            .handover
            .need
            .at
            >= at(now)
    });
    assert_eq!(needs_room, [false, false, true]);
}

#[test]
fn flow_that_returns_to_the_line_keeps_its_deadline() {
    let mut crowd = Crowd::new();
    let retries = retries("orders", "http://shop");
    crowd.push_orders(2);
    crowd.start(0);
    (2..4).for_each(|seq| assert!(crowd.flows.push(&retries, order(seq, 500))));
    crowd.start(500);

    crowd.finish_mail(500, 600);
    crowd.finish_mail(500, 600);
    crowd.start(600);
    crowd.start(700);

    assert_eq!(crowd.start(900), ["orders"]);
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

#[test]
fn hold_names_the_busy_path_only_if_it_is_of_the_same_application() {
    let evidence = |app: &str| {
        let mut crowd = Crowd::new();
        let orders = FlowKey::new(
            app.into(),
            ("http://shop".into(), 1),
            None,
            AttemptKind::First,
        );
        let gate = orders.origin().gate(GateKind::Place);
        assert!(crowd.flows.push(&orders, order(0, 0)));
        crowd.flows.flow(&orders).state = FlowState::Waiting(gate);

        crowd.flows.hold_of(&orders, at(0)).unwrap().evidence
    };

    assert!(evidence("mail").contains("while http://shop keeps it busy"));
    assert!(evidence("orders").contains("while another path keeps it busy"));
}

#[test]
fn single_request_waits_as_a_precaution_if_five_places_a_second_become_free() {
    let starts_at_once = |successes, orders| {
        let mut crowd = Crowd::new();
        let path = crowd.flows.gates.scopes.get_mut(&self::orders().path());
        path.unwrap().claim.until = Duration::ZERO;

        for _ in 0..successes {
            crowd.finish_mail(200, 0);
            crowd.start(0);
        }
        crowd.push_orders(orders);
        crowd.start(0).contains(&"orders".to_owned())
    };

    assert!(starts_at_once(4, 1));
    assert!(!starts_at_once(5, 1));
    assert!(starts_at_once(5, 2));
}
