//! Tests of flow control for attempts that one node delivers on behalf of another.

use super::*;

#[test]
fn offloads_oldest_offloadable_attempts() {
    let mut flows = flows(1, 100, 1_000);
    let hot = key("a", "t");
    let cold = key("b", "u");
    (1..=4).for_each(|n| assert!(flows.push(&hot, reference(n))));
    let one = dequeue_all(&mut flows);
    assert_eq!(seqs(&one), [1]);
    assert!(flows.push(&cold, reference(6)));
    let mut candidates = flows.offload_candidates(NOW.1);
    let offloaded: Vec<u64> =
        std::iter::from_fn(|| flows.dequeue_for_offload(&mut candidates, |_| 0))
            .map(|(_, reference)| reference.id.0.0)
            .collect();
    assert_eq!(
        offloaded,
        [2, 4, 6],
        "ordered by queue head; odd numbers are not offloadable"
    );
    check_invariants(&flows);
    assert_eq!((flows.queued(), dequeue_all(&mut flows).len()), (1, 0));
    assert!(
        flows.try_acquire(&cold, reference(8), NOW.1).is_some(),
        "the emptied flow no longer blocks a permit"
    );
    flows.release_permit(&one[0].0, one[0].2, SUCCESS, NOW);
    assert_eq!(seqs(&dequeue_all(&mut flows)), [3]);
}

#[test]
fn flow_offers_one_attempt_after_a_rejection_and_then_twice_as_many_in_each_round() {
    let mut flows = flows(1, 100, 1_000);
    let (rejected, other) = (key("a", "t"), key("b", "u"));
    for seq in (2..=40).step_by(2) {
        assert!(flows.push(&rejected, reference(seq)));
    }
    assert!(flows.push(&other, reference(100)));

    let mut candidates = flows.offload_candidates(NOW.1);
    let (_, offer) = flows.dequeue_for_offload(&mut candidates, |_| 0).unwrap();
    assert!(flows.take_back_offer(&rejected, offer));
    check_invariants(&flows);

    let mut round = || {
        let mut candidates = flows.offload_candidates(NOW.1);
        let offers = std::iter::from_fn(|| flows.dequeue_for_offload(&mut candidates, |_| 0));
        Vec::from_iter(offers.map(|(_, offer)| offer.id.0.0))
    };
    assert_eq!(round(), [2, 100]);
    assert_eq!(round(), [4, 6]);
    assert_eq!(round(), [8, 10, 12, 14]);
}

#[test]
fn outbound_attempt_counts_only_against_target() {
    let mut flows = flows(2, 2, 1_000);
    let a = key("a", "t");
    let b = key("a", "u");
    (1..=3).for_each(|n| assert!(flows.push(&a, reference(n))));
    let two = dequeue_all(&mut flows);
    assert_eq!(seqs(&two), [1, 2]);
    assert!(flows.push(&b, reference(4)));
    assert!(flows.dequeue(NOW.1).is_none(), "both permits are taken");
    let outbound = flows.convert_to_outbound(two[0].2);
    check_invariants(&flows);
    assert_eq!(
        seqs(&dequeue_all(&mut flows)),
        [4],
        "3 is blocked by its target's limit"
    );
    flows.release_permit(&a, outbound, SUCCESS, NOW);
    assert_eq!(flows.in_flight(), 2, "the permit was already released");
    flows.release_permit(&a, two[1].2, SUCCESS, NOW);
    assert_eq!(seqs(&dequeue_all(&mut flows)), [3]);
}

#[test]
fn remote_failures_open_local_breaker() {
    let mut flows = flows(4, 64, 1_000);
    let key = key("a", "t");
    (0..8).for_each(|n| assert!(flows.push(&key, reference(n))));
    for (key, _, permit) in dequeue_all(&mut flows) {
        let outbound = flows.convert_to_outbound(permit);
        flows.release_permit(&key, outbound, FAILURE, NOW);
    }
    assert_eq!(dequeue_all(&mut flows).len(), 1, "only a probe");
    assert!(flows.next_timer().is_some() && flows.queued() == 3);
}

/// An attempt that this node delivers for another node does not wait in the local queues, because
/// that other node already enforces the target's limits.
#[test]
fn inbound_attempt_bypasses_queues() {
    let mut flows = flows(1, 2, 1_000);
    let key = key("a", "t");
    (1..=3).for_each(|n| assert!(flows.push(&key, reference(n))));
    let local = dequeue_all(&mut flows);
    assert!(flows.try_acquire(&key, reference(4), NOW.1).is_none());
    let inbound: Vec<DeliveryPermit> = (5..9)
        .filter_map(|n| flows.try_acquire_inbound(&key, reference(n)))
        .collect();
    assert_eq!(
        (inbound.len(), flows.in_flight()),
        (2, 3),
        "as many as there are permits"
    );
    check_invariants(&flows);
    flows.release_permit(&key, local[0].2, SUCCESS, NOW);
    assert_eq!(
        seqs(&dequeue_all(&mut flows)),
        [2],
        "inbound attempts do not block local ones"
    );
    set_paused(&mut flows, &BTreeSet::from([App::from("a")]));
    flows.release_permit(&key, inbound[0], SUCCESS, NOW);
    assert!(
        flows.try_acquire_inbound(&key, reference(9)).is_none(),
        "it is paused"
    );
}

#[test]
fn does_not_offload_behind_open_breaker() {
    let mut flows = flows(4, 64, 1_000);
    let key = key("a", "t");
    (0..8).for_each(|n| assert!(flows.push(&key, reference(n))));
    for (key, _, permit) in dequeue_all(&mut flows) {
        flows.release_permit(&key, permit, FAILURE, NOW);
    }
    assert_eq!(dequeue_all(&mut flows).len(), 1, "only a probe");
    assert!(flows.next_timer().is_some() && flows.queued() == 3);
    assert!(
        flows.offload_candidates(NOW.1).is_empty(),
        "another node could not call it"
    );
}
