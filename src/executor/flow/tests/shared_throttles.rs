//! Tests of the throttle that tenants share, and of what their holds say.

use super::super::controller::Allowance;
use super::gates::THROTTLED;
use super::*;
use crate::model::Endpoint;
use crate::state::ActiveEndpoint;

fn tenant(number: u64) -> FlowKey {
    let endpoint = Arc::new(ActiveEndpoint::new("api", 1, Endpoint::default()));
    FlowKey::new(
        "shop".into(),
        ("http://shop".into(), 0),
        Some((endpoint, Some(&number.to_string()))),
        AttemptKind::First,
    )
}

fn at(seconds: u64) -> Duration {
    NOW.1 + Duration::from_secs(seconds)
}

/// Returns flows in which this many tenants have been rejected, and share a throttle of one request a second.
fn with_shared_throttle(tenants: u64) -> Flows {
    let mut flows = flows(1_000, 1_000, 1_000);
    for seq in 0..4 * tenants {
        assert!(flows.push(&tenant(seq % tenants), reference(seq)));
    }
    for (key, _, permit) in dequeue_all(&mut flows) {
        flows.release_permit(&key, permit, THROTTLED, NOW);
    }

    let throttle = &flows.gates.scopes[&tenant(0).path()].controller.throttle;
    assert!(matches!(
        throttle.allowance(NOW.1),
        Some(Allowance::PerSecond(1.0))
    ));
    flows
}

#[test]
fn idle_tenant_passes_those_that_have_waited_for_less_than_ten_seconds() {
    let goes_first_after = |seconds: u64| {
        let mut flows = with_shared_throttle(30);
        let mut join = |number, now| {
            assert!(flows.push(&tenant(number), reference(1_000 + number)));
            flows.dequeue(now).is_some()
        };

        // Tenant 0 takes a turn and joins the line again. Tenant 1 has been idle for longer.
        assert!(join(0, at(1)));
        assert!(!join(0, at(1)));

        let gate = *flows.waiters.keys().next().unwrap();
        flows.timers.clear();
        flows.gates.for_each_throttle(&tenant(0), |throttle| {
            throttle.skip_turn(at(1 + seconds));
        });
        assert!(flows.push(&tenant(1), reference(2_000)));
        assert!(flows.dequeue(at(1 + seconds)).is_none());

        flows.waiters[&gate][0] == tenant(1).hash
    };

    assert!(goes_first_after(9));
    assert!(!goes_first_after(10));
}

#[test]
fn hold_of_a_tenant_advises_a_rate_per_key() {
    let mut flows = with_shared_throttle(30);
    let mut deliver = |number, feedback, now| {
        assert!(flows.push(&tenant(number), reference(1_000 + number)));
        let (key, _, permit) = flows.dequeue(now).unwrap();
        flows.release_permit(&key, permit, feedback, (NOW.0, now));
        flows.hold_of(&key, now).unwrap()
    };

    let shared = deliver(0, THROTTLED, at(1));
    assert!(shared.remedy.starts_with("Raise"), "{shared:?}");
    assert!(!shared.remedy.contains("--key-rate"), "{shared:?}");

    // A success under an exhausted throttle gives a tenant one of its own.
    let own = deliver(1, SUCCESS, at(4));
    assert!(own.evidence.ends_with("at most 4 a second"), "{own:?}");
    assert!(own.remedy.contains("--key-rate"), "{own:?}");
}

#[test]
fn tenant_whose_backlog_has_just_been_rejected_gets_no_head_start() {
    let last_turn_with = |backlog: u64| {
        let mut flows = flows(1, 1_000, 1_000);
        (0..=backlog).for_each(|seq| assert!(flows.push(&tenant(0), reference(seq))));

        let (key, _, permit) = dequeue_all(&mut flows).remove(0);
        flows.release_permit(&key, permit, THROTTLED, (NOW.0, at(1)));
        flows.gates.last_shared_turn(&key)
    };

    assert_eq!(last_turn_with(1), at(1));
    assert_eq!(last_turn_with(0), Duration::ZERO);
}

#[test]
fn eighth_rejection_in_a_row_shows_an_empty_quota_if_others_have_ten_successes_a_second() {
    let is_out_of_quota = |earlier_rejections: u64, other_successes: u64| {
        let mut flows = flows(1_000, 1_000, 1_000);
        for seq in 0..earlier_rejections + other_successes {
            let (number, feedback) = if seq < earlier_rejections {
                (0, THROTTLED)
            } else {
                (1, SUCCESS)
            };

            assert!(flows.push(&tenant(number), reference(seq)));
            let (key, _, permit) = flows.dequeue(NOW.1).unwrap();
            flows.release_permit(&key, permit, feedback, NOW);
        }
        flows.gates.is_out_of_quota(&tenant(0), NOW.1)
    };

    assert!(is_out_of_quota(7, 10));

    assert!(!is_out_of_quota(6, 10));
    assert!(!is_out_of_quota(7, 9));
}

#[test]
fn rate_limits_of_many_applications_do_not_throttle_their_origin() {
    let mut flows = flows(1_000, 1_000, 1_000);
    for seq in 0..120 {
        assert!(flows.push(&key(&format!("app{}", seq % 30), "t"), reference(seq)));
    }
    for (key, _, permit) in dequeue_all(&mut flows) {
        flows.release_permit(&key, permit, THROTTLED, NOW);
    }

    (0..8).for_each(|seq| assert!(flows.push(&key("new", "t"), reference(200 + seq))));
    assert_eq!(dequeue_all(&mut flows).len(), 8);

    let origin = &flows.gates.scopes[&key("new", "t").origin()];
    assert!(origin.controller.throttle.allowance(NOW.1).is_none());
}
