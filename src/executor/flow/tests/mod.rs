//! Tests of fair queueing, limits, circuit breakers and pauses, without real deliveries. Includes a
//! property test over random operations.

mod connections;
mod fairness;
mod gates;
mod handover;
mod long_probes;
mod overload;
mod remote_attempts;
mod shared_throttles;
mod tenants;
mod timeouts;

use proptest::prelude::*;

use super::permit::PermitKind;
use super::*;
use crate::executor::ConnectionAge;
use crate::model::Fence;
use crate::raft::TargetHealth;

const NOW: (Time, Duration) = (Time(1_000_000), Duration::from_secs(100));
pub(super) const SUCCESS: TargetFeedback = TargetFeedback {
    health: TargetHealth {
        succeeded: Some(true),
        has_capacity: Some(true),
    },
    took: Duration::from_millis(5),
    timeout: Duration::MAX,
    unreachable: false,
    lost: false,
    timed_out: false,
    status: 0,
    connection: ConnectionAge::Unknown,
};
const FAILURE: TargetFeedback = TargetFeedback {
    health: TargetHealth {
        succeeded: Some(false),
        has_capacity: None,
    },
    took: Duration::from_millis(5),
    timeout: Duration::MAX,
    unreachable: false,
    lost: false,
    timed_out: false,
    status: 0,
    connection: ConnectionAge::Unknown,
};

pub(super) fn reference(seq: u64) -> AttemptRef {
    AttemptRef {
        bytes: 100,
        offloadable: seq.is_multiple_of(2),
        ..AttemptRef::new((Seq(seq), Fence::default()), Time(seq), Time(seq))
    }
}

fn key(app: &str, target: &str) -> FlowKey {
    FlowKey::new(app.into(), (target.into(), 0), None, AttemptKind::First)
}

fn retries(app: &str, target: &str) -> FlowKey {
    FlowKey::new(app.into(), (target.into(), 0), None, AttemptKind::Retry)
}

/// Pauses exactly `apps`, and returns the attempts that resuming the others has dropped.
fn set_paused(flows: &mut Flows, apps: &BTreeSet<App>) -> Vec<AttemptRef> {
    let resumed = flows.set_paused(Arc::new(apps.clone()), NOW.0);
    resumed
        .iter()
        .flat_map(|app| flows.drop_app(app).0)
        .collect()
}

pub(super) fn flows(per_target: usize, total: usize, queue_max: usize) -> Flows {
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
fn dequeue_all(flows: &mut Flows) -> Vec<(Arc<FlowKey>, u64, DeliveryPermit)> {
    std::iter::from_fn(|| flows.dequeue(NOW.1))
        .map(|(key, reference, permit)| (key, reference.id.0.0, permit))
        .collect()
}

fn seqs(dequeued: &[(Arc<FlowKey>, u64, DeliveryPermit)]) -> Vec<u64> {
    dequeued.iter().map(|(_, seq, _)| *seq).collect()
}

/// Checks the invariants, recomputing every counter from the queues.
fn check_invariants(flows: &Flows) {
    let queued = |hashes: &mut dyn Iterator<Item = &FlowHash>| -> usize {
        hashes.map(|hash| flows.flows[hash].queue.len()).sum()
    };
    assert_eq!(flows.queued, queued(&mut flows.flows.keys()));
    for (hash, flow) in &flows.flows {
        let ring = flows.apps[&flow.key.app].ring.iter();
        let in_ring = ring.filter(|other| *other == hash).count();
        let lines = flows
            .waiters
            .iter()
            .flat_map(|(gate, line)| line.iter().map(move |other| (*gate, other)));
        let lines: Vec<GateId> = lines
            .filter(|(_, other)| *other == hash)
            .map(|(gate, _)| gate)
            .collect();
        match flow.state {
            FlowState::Idle => {
                assert_eq!((in_ring, lines.len()), (0, 0));
                assert!(
                    flow.queue.is_empty() || flows.is_paused(&flow.key),
                    "a flow is forgotten"
                );
            }
            FlowState::Waiting(gate) => assert_eq!((in_ring, lines), (0, vec![gate])),
            FlowState::Ready { .. } => assert_eq!((in_ring, lines.len()), (1, 0)),
        }
    }
    for (name, app) in &flows.apps {
        let in_ring = flows.ring.iter().filter(|other| *other == name).count();
        assert_eq!(in_ring, usize::from(!app.ring.is_empty()));
        assert_eq!(app.queued, queued(&mut app.flows.iter()));
    }
    assert!(flows.waiters.values().all(|line| !line.is_empty()));
    assert!(
        flows
            .gates
            .scopes
            .iter()
            .all(|(id, scope)| *id != scope.origin
                || scope.slots.held as usize <= flows.limits.per_target)
    );
    assert!(flows.in_flight <= flows.limits.total);
}

proptest! {
    #![proptest_config(crate::test_config::cases(300))]

    /// For any sequence of operations the counters stay correct, and every
/// queued attempt is eventually dequeued exactly once.
    #[test]
    fn every_attempt_is_dequeued_exactly_once(
        steps in prop::collection::vec((0u8..11, 0u64..4, 0u64..4, 0u64..500), 0..200),
    ) {
        let mut flows = flows(2, 5, 20);
        let mut steady = NOW.1;
        let mut in_flight = Vec::new();
        let mut queued = BTreeSet::new();
        let mut done = BTreeSet::new();
        let mut paused = BTreeSet::new();
        let mut inbound = Vec::new();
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
            let key = gates::mixed_key(app, target, n);
            match op {
                0..=2 => {
                    if flows.push(&key, reference(seq as u64)) {
                        queued.insert(seq as u64);
                    }
                }
                3..=5 if !in_flight.is_empty() => {
                    let (key, reference, permit): (Arc<FlowKey>, AttemptRef, DeliveryPermit) =
                        in_flight.remove(n as usize % in_flight.len());
                    let feedback = [SUCCESS, FAILURE, gates::THROTTLED, gates::UNREACHABLE, gates::TIMED_OUT, TargetFeedback::NONE][(op as usize + n as usize) % 6];
                    prop_assert!(done.insert(reference.id.0.0), "taken twice");
                    flows.release_permit(&key, permit, feedback, (NOW.0, steady));
                }
                6 => {
                    if paused.contains(&key.app) {
paused.remove(&key.app)
} else {
paused.insert(key.app.clone())
};
                    for reference in set_paused(&mut flows, &paused) {
                        prop_assert!(queued.remove(&reference.id.0.0));
                    }
                }
                7 => {
                    let mut candidates = flows.offload_candidates(steady);
                    if let Some((_, offloaded)) = flows.dequeue_for_offload(&mut candidates, |_| 0) {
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
        for reference in set_paused(&mut flows, &BTreeSet::new()) {
            prop_assert!(queued.remove(&reference.id.0.0));
        }
        for _ in 0..1_000 {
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
