//! Tests of round-robin fairness and of the permit and byte limits.

use super::*;

#[test]
fn applications_are_served_round_robin() {
    let mut flows = flows(100, 9, 1_000);
    for n in 0..60 {
        let target = format!("t{}", n % 20);
        assert!(flows.push(&key("hot", &target), reference(n)));
    }
    (60..63).for_each(|n| assert!(flows.push(&key("cold", "t0"), reference(n))));
    let all = dequeue_all(&mut flows);
    let cold = all.iter().filter(|(key, ..)| &*key.app == "cold").count();
    assert_eq!((all.len(), cold), (9, 3));
    let first: Vec<bool> = all.iter().map(|(key, ..)| &*key.app == "cold").collect();
    assert_eq!(first[..6], [false, true, false, true, false, true]);
}

#[test]
fn applications_share_one_target_round_robin() {
    let mut flows = flows(1, 100, 1_000);
    (0..50).for_each(|n| assert!(flows.push(&key("hot", "t"), reference(n))));
    (50..53).for_each(|n| assert!(flows.push(&key("cold", "t"), reference(n))));
    let mut order = Vec::new();
    for _ in 0..8 {
        let all = dequeue_all(&mut flows);
        assert_eq!(all.len(), 1);
        let (key, seq, permit) = &all[0];
        order.push(*seq);
        flows.release_permit(key, *permit, SUCCESS, NOW);
    }
    assert_eq!(order, [0, 50, 1, 51, 2, 52, 3, 4]);
}

#[test]
fn unresponsive_targets_leave_permits_for_others() {
    let mut flows = flows(64, 64, 10_000);
    for n in 0..1_000 {
        assert!(flows.push(&key("slow", ["a", "b"][n as usize % 2]), reference(n)));
    }
    assert!(
        dequeue_all(&mut flows).len() <= 52,
        "2/5 each: both together 4/5"
    );
    for n in 1_000..1_010 {
        let quick = key("quick", &format!("t{n}"));
        assert!(flows.push(&quick, reference(n)));
    }
    let quick = dequeue_all(&mut flows);
    assert_eq!(quick.len(), 10, "each gets a permit immediately");
    assert!(quick.iter().all(|(_, seq, _)| *seq >= 1_000));
}

#[test]
fn byte_limit_always_admits_one_delivery() {
    let mut flows = flows(64, 64, 1_000);
    flows.limits.bytes = 250;
    let large = |seq| AttemptRef {
        bytes: 1_000,
        ..reference(seq)
    };
    flows.push(&key("a", "t"), large(1));
    (2..6).for_each(|n| assert!(flows.push(&key("b", "t"), reference(n))));
    let one = dequeue_all(&mut flows);
    assert_eq!(seqs(&one), [1]);
    assert_eq!(
        flows.hold_of(&key("b", "t"), NOW.1).unwrap().cause,
        "max_bytes"
    );
    flows.release_permit(&one[0].0, one[0].2, SUCCESS, NOW);
    assert_eq!(seqs(&dequeue_all(&mut flows)), [2, 3]);
}

#[test]
fn large_tasks_that_hang_leave_bytes_for_other_origins() {
    let mut flows = flows(64, 4_096, 1_000);
    flows.limits.bytes = 256 << 20;
    let large = |seq| AttemptRef {
        bytes: 900_000,
        ..reference(seq)
    };
    let hanging = |origin: u64| key("mail", &format!("t{origin}"));

    let mut running = Vec::new();
    for seq in 0..360 {
        assert!(flows.push(&hanging(seq / 60), large(seq)));
        running.extend(dequeue_all(&mut flows));
    }
    assert_eq!(
        flows.hold_of(&hanging(5), NOW.1).unwrap().cause,
        "max_bytes"
    );

    assert!(flows.push(&key("shop", "t5"), reference(1_000)));
    assert!(flows.push(&key("shop", "healthy"), large(1_001)));
    assert_eq!(seqs(&dequeue_all(&mut flows)), [1_000, 1_001]);

    for (key, _, permit) in running {
        flows.release_permit(&key, permit, SUCCESS, NOW);
    }
    dequeue_all(&mut flows);
    assert_eq!(flows.queued(), 0);
}

#[test]
fn path_that_turns_out_quick_leaves_the_line_of_slow_ones() {
    let mut flows = flows(64, 4_096, 1_000);
    let mut start = |app, seqs: std::ops::Range<u64>| {
        seqs.for_each(|seq| assert!(flows.push(&key(app, "t"), reference(seq))));
        dequeue_all(&mut flows)
    };
    assert_eq!(start("exports", 0..100).len(), 60);
    assert_eq!(start("reports", 100..200).len(), 1);
    let first = start("shop", 200..210);
    assert_eq!(seqs(&first), [200]);
    assert_eq!(
        flows.hold_of(&key("exports", "t"), NOW.1).unwrap().evidence,
        "60 are running, and callbacks.per_target allows 64 for the whole origin; other tasks use 2; \
         the rest are kept for other paths"
    );

    flows.release_permit(&first[0].0, first[0].2, SUCCESS, NOW);
    assert_eq!(seqs(&dequeue_all(&mut flows)), [201, 202]);
    check_invariants(&flows);
}

#[test]
fn attempts_that_wait_for_a_node_wide_limit_are_counted() {
    for (total, bytes, cause) in [(3, usize::MAX, "total"), (4_096, 300, "max_bytes")] {
        let mut flows = flows(64, total, 1_000);
        flows.limits.bytes = bytes;
        for seq in 0..3 {
            assert!(flows.push(&key("shop", &format!("busy{seq}")), reference(seq)));
        }
        assert_eq!(dequeue_all(&mut flows).len(), 3);

        for (seq, app) in [(3, "shop"), (4, "shop"), (5, "mail")] {
            assert!(flows.push(&key(app, "waiting"), reference(seq)));
        }
        assert!(dequeue_all(&mut flows).is_empty());

        assert_eq!(
            Vec::from_iter(flows.held_counts(NOW.1)),
            [("origin", cause, 3)]
        );
        assert_eq!(flows.holds(10, NOW.1)[0].subject, "waiting");
    }
}

#[test]
fn tasks_share_the_bytes_only_above_64_kib() {
    let mut flows = flows(64, 4_096, 1_000);
    flows.limits.bytes = 256 << 20;
    let key = key("mail", "t");
    assert!(flows.try_acquire(&key, reference(0), NOW.1).is_some());

    let gate = |bytes| {
        flows.bytes_gate(
            &key,
            AttemptRef {
                bytes,
                ..reference(1)
            },
        )
    };
    assert!(gate(64 << 10).is_none());
    assert!(gate((64 << 10) + 1).is_some());
}

#[test]
fn path_has_long_jobs_from_ten_seconds_until_below_five() {
    let tenure_after = |first_millis, later_millis| {
        let mut flows = flows(64, 4_096, 1_000);
        let key = key("reports", "t");
        for millis in [first_millis].into_iter().chain([later_millis; 300]) {
            let permit = flows.try_acquire(&key, reference(0), NOW.1).unwrap();
            let took = Duration::from_millis(millis);
            flows.release_permit(&key, permit, TargetFeedback { took, ..SUCCESS }, NOW);
        }
        flows.gates.expected_tenure(&key)
    };

    assert_eq!(tenure_after(9_999, 9_999), key::Tenure::Slow);
    assert_eq!(tenure_after(10_000, 5_000), key::Tenure::Long);
    assert_eq!(tenure_after(10_000, 4_999), key::Tenure::Slow);
}

#[test]
fn node_wide_limit_is_not_blamed_for_a_pause_or_an_outage() {
    let mut flows = flows(64, 1, 1_000);
    let down = key("shop", "down");
    for seq in 0..4 {
        let permit = flows.try_acquire(&down, reference(seq), NOW.1).unwrap();
        flows.release_permit(&down, permit, FAILURE, NOW);
    }
    assert!(
        flows
            .try_acquire(&key("shop", "busy"), reference(4), NOW.1)
            .is_some()
    );

    assert!(flows.push(&down, reference(5)));
    assert!(flows.push(&key("mail", "t"), reference(6)));
    set_paused(&mut flows, &BTreeSet::from(["mail".into()]));

    assert_eq!(
        Vec::from_iter(flows.held_counts(NOW.1)),
        [("path", "outage", 1)]
    );
}

#[test]
fn long_jobs_of_one_application_leave_a_slot_for_the_new_path_of_another() {
    let mut flows = flows(64, 4_096, 1_000);
    let path =
        |app: &str, class| FlowKey::new(app.into(), ("t".into(), class), None, AttemptKind::First);
    (0..80).for_each(|seq| assert!(flows.push(&path("exports", 0), reference(seq))));
    assert_eq!(dequeue_all(&mut flows).len(), 60);

    let permit = flows
        .try_acquire(&path("shop", 0), reference(100), NOW.1)
        .unwrap();
    flows.release_permit(&path("shop", 0), permit, SUCCESS, NOW);
    for class in 1..=4 {
        assert!(flows.push(&path("exports", class), reference(100 + class)));
        dequeue_all(&mut flows);
    }
    assert_eq!(flows.in_flight(), 63);

    assert!(flows.push(&path("shop", 1), reference(200)));
    assert_eq!(seqs(&dequeue_all(&mut flows)), [200]);
}
