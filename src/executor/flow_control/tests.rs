//! Tests of fair queueing, limits, circuit breakers and pauses, without real deliveries. Includes a
//! property test over random operations.

mod breaker_and_overflow;
mod fairness;
mod remote_attempts;

use proptest::prelude::*;

use super::delivery_permits::PermitKind;
use super::*;
use crate::model::Fence;

const NOW: (Time, Duration) = (Time(1_000_000), Duration::from_secs(100));
const SUCCESS: TargetFeedback = TargetFeedback {
    health: TargetHealth {
        succeeded: Some(true),
        has_capacity: Some(true),
    },
    took: Duration::from_millis(5),
};
const FAILURE: TargetFeedback = TargetFeedback {
    health: TargetHealth {
        succeeded: Some(false),
        has_capacity: None,
    },
    took: Duration::from_millis(5),
};

fn reference(seq: u64) -> AttemptRef {
    AttemptRef {
        id: (Seq(seq), Fence::default()),
        at: Time(seq),
        released_at: Time(seq),
        bytes: 100,
        deadline: None,
        overdue: false,
        offloadable: seq.is_multiple_of(2),
    }
}

fn key(app: &str, target: &str) -> FlowKey {
    FlowKey {
        app: app.into(),
        target: target.into(),
    }
}

fn flows(per_target: usize, total: usize, queue_max: usize) -> Flows {
    Flows::new(FlowLimits {
        per_target,
        total,
        bytes: usize::MAX,
        queued: queue_max * 4,
        breaker: BreakerSettings {
            least: 4,
            ..BreakerSettings::default()
        },
    })
}

/// Dequeues every attempt that can get a permit.
fn dequeue_all(flows: &mut Flows) -> Vec<(FlowKey, u64, DeliveryPermit)> {
    std::iter::from_fn(|| flows.dequeue(NOW.1))
        .map(|(key, reference, permit)| (key, reference.id.0.0, permit))
        .collect()
}

fn seqs(dequeued: &[(FlowKey, u64, DeliveryPermit)]) -> Vec<u64> {
    dequeued.iter().map(|(_, seq, _)| *seq).collect()
}

/// Checks the invariants, recomputing every counter from the queues.
fn check_invariants(flows: &Flows) {
    let all = || {
        flows
            .apps
            .iter()
            .flat_map(|(name, app)| app.flows.iter().map(move |f| (name, f)))
    };
    let queued: usize = all().map(|(_, (_, f))| f.queue.len()).sum();
    assert_eq!(flows.queued, queued);
    for (key, target) in &flows.targets {
        let own = || all().filter(|(_, (target, _))| *target == key);
        assert_eq!(
            target.queued,
            own().map(|(_, (_, f))| f.queue.len()).sum::<usize>()
        );
        let offered = own()
            .filter(|(_, (_, f))| f.state == FlowState::Offered)
            .count();
        assert_eq!(target.offered, offered);
        let mut blocked: Vec<_> = target.blocked.iter().collect();
        let mut expected: Vec<_> = own()
            .filter(|(_, (_, f))| f.state == FlowState::Blocked)
            .map(|(name, _)| name)
            .collect();
        blocked.sort();
        expected.sort();
        assert_eq!(blocked, expected);
        let waits = !blocked.is_empty() && target.has_capacity(&flows.limits);
        assert!(!waits, "a flow is blocked although its target has capacity");
        assert!(target.in_flight <= flows.limits.per_target);
    }
    for (name, app) in &flows.apps {
        let mut ring: Vec<_> = app.ring.iter().collect();
        let offered = app
            .flows
            .iter()
            .filter(|(_, f)| f.state == FlowState::Offered);
        ring.sort();
        assert_eq!(ring, offered.map(|(key, _)| key).collect::<Vec<_>>());
        assert_eq!(app.in_ring, flows.ring.contains(name));
        assert!(app.in_ring || app.ring.is_empty());
        assert!(!app.paused || app.flows.is_empty());
        let queued: usize = app.flows.values().map(|f| f.queue.len()).sum();
        assert_eq!(app.queued, queued);
    }
    assert!(flows.in_flight <= flows.limits.total);
}

proptest! {
    #![proptest_config(crate::test_config::cases(300))]

    /// For any sequence of operations the counters stay correct, no queue waits while its target
    /// has capacity, and every queued attempt is eventually dequeued exactly once.
    #[test]
    fn every_attempt_is_dequeued_exactly_once(
        steps in prop::collection::vec((0u8..11, 0u64..4, 0u64..4, 0u64..500), 0..200),
    ) {
        let mut flows = flows(2, 5, 20);
        let mut steady = NOW.1;
        let (mut in_flight, mut queued, mut done) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        let (mut paused, mut inbound) = (BTreeSet::new(), Vec::new());
        let run = |flows: &mut Flows, steady| {
            let mut all = Vec::new();
            while let Some(one) = flows.dequeue(steady) {
                check_invariants(flows);
                all.push(one);
            }
            all
        };
        for (seq, (op, app, target, n)) in steps.into_iter().enumerate() {
            steady += Duration::from_millis(n);
            let key = key(&format!("a{app}"), &format!("t{target}"));
            match op {
                0..=2 => {
                    if flows.push(&key, reference(seq as u64)) {
                        queued.insert(seq as u64);
                    }
                }
                3..=5 if !in_flight.is_empty() => {
                    let (key, reference, permit): (FlowKey, AttemptRef, DeliveryPermit) =
                        in_flight.remove(n as usize % in_flight.len());
                    let feedback = [SUCCESS, FAILURE, TargetFeedback::NONE][op as usize - 3];
                    prop_assert!(done.insert(reference.id.0.0), "taken twice");
                    flows.release_permit(&key, permit, feedback, (NOW.0, steady));
                }
                6 => {
                    match paused.contains(&key.app) {
                        true => paused.remove(&key.app),
                        false => paused.insert(key.app.clone()),
                    };
                    let (dropped, _) = flows.set_paused(&paused, NOW.0);
                    for reference in dropped {
                        prop_assert!(queued.remove(&reference.id.0.0));
                    }
                }
                7 => {
                    if let Some((_, offloaded)) = flows.dequeue_for_offload() {
                        prop_assert!(offloaded.offloadable && queued.remove(&offloaded.id.0.0));
                    }
                }
                8 if n % 2 == 0 => inbound.extend(
                    flows.try_acquire_inbound(&key, reference(seq as u64)).map(|permit| (key, permit)),
                ),
                8 => {
                    if let Some((key, permit)) = inbound.pop() {
                        flows.release_permit(&key, permit, FAILURE, (NOW.0, steady));
                    }
                }
                9 if !in_flight.is_empty() => {
                    let at = n as usize % in_flight.len();
                    if in_flight[at].2.kind == PermitKind::Local {
                        in_flight[at].2 = flows.convert_to_outbound(in_flight[at].2);
                    }
                }
                _ => in_flight.extend(run(&mut flows, steady)),
            }
            check_invariants(&flows);
            prop_assert_eq!(flows.inbound, inbound.len());
        }
        for (key, permit) in inbound {
            flows.release_permit(&key, permit, SUCCESS, (NOW.0, steady));
        }
        flows.set_paused(&BTreeSet::new(), NOW.0);
        loop {
            steady += flows.limits.breaker.open_max;
            in_flight.extend(run(&mut flows, steady));
            if in_flight.is_empty() && flows.queued == 0 {
                break;
            }
            for (key, reference, permit) in std::mem::take(&mut in_flight) {
                prop_assert!(done.insert(reference.id.0.0), "taken twice");
                flows.release_permit(&key, permit, SUCCESS, (NOW.0, steady));
                check_invariants(&flows);
            }
        }
        prop_assert_eq!(done, queued);
        prop_assert_eq!((flows.in_flight(), flows.bytes), (0, 0));
    }
}
