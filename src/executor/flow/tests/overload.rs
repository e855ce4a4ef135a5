//! Tests of open circuit breakers, paused applications, and queues that overflow their memory
//! limit.

use super::super::gates::MAX_IDLE_GATES;
use super::*;
use crate::model::Wait;

#[test]
fn breaker_opens_probes_and_closes() {
    let mut flows = flows(64, 64, 1_000);
    let failing = key("a", "t");
    (0..4).for_each(|n| assert!(flows.push(&failing, reference(n))));
    for (key, _, permit) in dequeue_all(&mut flows) {
        flows.release_permit(&key, permit, FAILURE, NOW);
    }
    let state = |flows: &Flows| flows.target_views(NOW.1)[0].breaker.name();
    assert_eq!(state(&flows), "open");

    // Probes come from both ends of the queue.
    (30..60).for_each(|n| assert!(flows.push(&failing, reference(n))));
    let mut probes = vec![flows.dequeue(NOW.1).unwrap()];
    let mut now = NOW.1;
    while flows.dequeue(now).is_none()
        && let Some(next) = flows.next_timer()
        && next < NOW.1 + Duration::from_secs(10)
    {
        now = next;
        probes.extend(flows.dequeue(now));
    }
    assert_eq!(
        Vec::from_iter(probes.iter().map(|probe| probe.1.id.0.0)),
        [30, 59, 31]
    );

    // A fourth starts only when the first has run for long enough to be taken for a long job.
    let outlasted = NOW.1 + Duration::from_secs(10);
    assert_eq!(flows.next_timer(), Some(outlasted));
    let hold = flows.hold_of(&failing, outlasted).unwrap();
    assert!(hold.evidence.contains("still running"), "{hold:?}");
    let long_after = Time(10 * NOW.0.0);
    assert_eq!(
        flows.wait_reason(&failing, reference(32), long_after),
        Wait::Breaker
    );

    for ((key, _, permit), expected) in probes.into_iter().zip(["half_open", "half_open", "closed"])
    {
        flows.release_permit(&key, permit, SUCCESS, (NOW.0, now));
        assert_eq!(state(&flows), expected);
    }

    let reason = |due, start| flows.wait_reason(&failing, reference(due), Time(start));
    assert_eq!(reason(32, NOW.0.0), Wait::Breaker);
    assert_eq!(reason(32, 2 * NOW.0.0 - 32), Wait::Breaker);
    assert_eq!(reason(32, 2 * NOW.0.0), Wait::Turn);
    assert_eq!(reason(2_000_000, 2_000_000), Wait::Turn);
}

#[test]
fn breaker_without_tasks_is_not_reported_for_a_working_target() {
    let mut flows = flows(64, 64, 1_000);
    (0..4).for_each(|n| assert!(flows.push(&key("a", "t"), reference(n))));
    for (key, _, permit) in dequeue_all(&mut flows) {
        flows.release_permit(&key, permit, FAILURE, NOW);
    }
    let after = |seconds| NOW.1 + Duration::from_secs(seconds);
    assert_eq!(flows.target_views(after(30))[0].breaker.name(), "open");

    let other = key("b", "t");
    let permit = flows.try_acquire(&other, reference(4), after(1)).unwrap();
    flows.release_permit(&other, permit, SUCCESS, (NOW.0, after(1)));
    assert_eq!(flows.target_views(after(29))[0].breaker.name(), "open");
    assert_eq!(flows.target_views(after(30))[0].breaker.name(), "closed");
}

#[test]
fn last_retries_are_spared_for_an_hour_while_others_probe() {
    let mut flows = flows(64, 64, 1_000);
    let last = FlowKey::new("a".into(), ("t".into(), 0), None, AttemptKind::LastRetry);
    let first_probe = (0..400).find(|step| {
        let now = NOW.1 + Duration::from_secs(10 * step);
        flows.push(&key("a", "t"), reference(*step));
        if *step == 50 {
            flows.push(&last, reference(1_000));
        }

        let mut has_probed = false;
        while let Some((key, _, permit)) = flows.dequeue(now) {
            flows.release_permit(&key, permit, FAILURE, (NOW.0, now));
            has_probed |= *key == last;
        }
        has_probed
    });
    // The fourth step has opened the breaker.
    assert_eq!(first_probe, Some(3 + 360));
}

#[test]
fn attempts_expire_behind_open_breaker() {
    let mut flows = flows(4, 64, 1_000);
    let key = retries("a", "t");
    (0..4).for_each(|n| assert!(flows.push(&key, reference(n))));
    let all = dequeue_all(&mut flows);
    for (n, until) in [(4, Some(Time(50))), (5, Some(Time(70))), (6, None)] {
        let waiting = AttemptRef {
            deadline: until,
            ..reference(n)
        };
        assert!(flows.push(&key, waiting));
    }
    assert!(
        flows.dequeue_overdue((Time(60), NOW.1), 9).is_empty(),
        "the breaker is still closed"
    );
    for (key, _, permit) in &all {
        flows.release_permit(key, *permit, FAILURE, NOW);
    }
    let overdue = flows.dequeue_overdue((Time(60), NOW.1), 9);
    check_invariants(&flows);
    assert_eq!(overdue.len(), 1);
    let (key, expired, permit) = &overdue[0];
    assert!(expired.overdue && expired.id == reference(4).id);
    flows.release_permit(key, *permit, TargetFeedback::NONE, NOW);
    let last = flows.dequeue_overdue((Time(70), NOW.1), 9);
    flows.release_permit(key, last[0].2, TargetFeedback::NONE, NOW);
    check_invariants(&flows);
    let later = NOW.1 + BreakerSettings::default().open;
    assert_eq!(
        flows.dequeue(later).map(|(_, r, _)| r.id),
        Some(reference(6).id)
    );
}

#[test]
fn pause_holds_attempts_and_resume_reloads_them() {
    let mut flows = flows(1, 8, 1_000);
    let a = key("a", "t");
    let b = key("b", "t");
    (10..20).for_each(|n| assert!(flows.push(&a, reference(n))));
    (20..22).for_each(|n| assert!(flows.push(&b, reference(n))));
    let one = dequeue_all(&mut flows);
    assert_eq!(seqs(&one), [10]);
    set_paused(&mut flows, &BTreeSet::from([App::from("a")]));
    let expiring = AttemptRef {
        deadline: Some(Time(50)),
        expires_at: Some(Time(50)),
        ..reference(5)
    };
    assert!(flows.push(&a, expiring));
    assert!(
        flows
            .try_acquire(&key("a", "elsewhere"), reference(7), NOW.1)
            .is_none()
    );
    flows.release_permit(&one[0].0, one[0].2, SUCCESS, NOW);
    assert_eq!(seqs(&dequeue_all(&mut flows)), [20], "others go on");
    assert_eq!(
        flows.dequeue_overdue((Time(50), NOW.1), 9).len(),
        1,
        "attempts expire during a pause"
    );
    check_invariants(&flows);

    assert_eq!(flows.set_paused(Arc::default(), NOW.0), [App::from("a")]);
    let (dropped, reload_from) = flows.drop_app("a");
    assert_eq!((dropped.len(), reload_from), (9, Some((Time(11), Seq(11)))));
    check_invariants(&flows);
    assert_eq!(flows.wait_reason(&a, reference(11), NOW.0), Wait::Paused);
}

#[test]
fn full_queue_records_first_spilled_position() {
    let mut flows = flows(1, 1, 2);
    let a = key("a", "t");
    let fits: Vec<bool> = (1..5).map(|n| flows.push(&a, reference(n))).collect();
    assert_eq!(fits, [true, true, false, false]);
    assert_eq!(flows.unspill(&a), None);
    let one = flows.dequeue(NOW.1).unwrap();
    assert_eq!(flows.unspill(&a), Some((Time(3), Seq(3))));
    assert_eq!(flows.unspill(&a), None);
    flows.release_permit(&a, one.2, SUCCESS, NOW);
    let two = flows.dequeue(NOW.1).unwrap();
    flows.release_permit(&a, two.2, SUCCESS, NOW);
    assert!(flows.apps.is_empty(), "an idle application is forgotten");
}

/// Stuck targets cannot use all queue memory, even across many applications.
#[test]
fn stuck_targets_leave_memory_for_others() {
    let mut flows = flows(1, 1_000, 250);
    for n in 0..10_000 {
        let stuck = key(&format!("a{}", n % 5), &format!("t{}", n % 3));
        flows.push(&stuck, reference(n));
    }
    check_invariants(&flows);
    assert!((700..900).contains(&flows.queued()), "{}", flows.queued());
    let push = |flows: &mut Flows, key: &FlowKey| {
        let fits = (10_000..10_500).filter(|n| flows.push(key, reference(*n)));
        fits.count()
    };
    let same = key("a0", "quick");
    let other = key("b", "quick");
    assert!(
        push(&mut flows, &same) >= 10,
        "another target of one of them"
    );
    assert!(push(&mut flows, &other) >= 50, "another application");
    assert_eq!(flows.unspill_all(), None, "as long as they are stuck");
    let first = flows.first_spilled();
    // The memory that application `a1` frees must become available to the others.
    flows.drop_app("a1");
    check_invariants(&flows);
    assert_eq!(flows.unspill_all(), first);
    assert!(push(&mut flows, &other) > 0);
}

#[test]
fn evicts_idle_targets_over_limit() {
    let mut flows = flows(1, 8, 100);
    for n in 0..(2 * MAX_IDLE_GATES) as u64 {
        let key = key("a", &format!("t{n}"));
        let permit = flows.try_acquire(&key, reference(n), NOW.1).unwrap();
        flows.release_permit(&key, permit, SUCCESS, NOW);
        assert!(flows.gates.len() <= MAX_IDLE_GATES);
    }
}

#[test]
fn url_in_messages_has_no_ids_or_tokens() {
    for (path, shown) in [
        ("/v2/orders/10001/cancel", "/v2/orders/*/cancel"),
        ("/users/a@shop.example", "/users/*"),
        ("/hooks/aBcDeFgHiJkLmNoPqRsT", "/hooks/*"),
        ("/send-the-monthly-invoices", "/send-the-monthly-invoices"),
    ] {
        let mut key = key("a", "https://shop.example");
        key.example_url = Some(format!("https://shop.example{path}").into());
        assert_eq!(key.display_url(), format!("https://shop.example{shown}"));
    }
}

#[test]
fn hold_for_a_rate_limit_names_its_remedy() {
    let mut flows = flows(64, 64, 1_000);
    let limited = key("a", "t");
    let health = TargetHealth {
        succeeded: Some(true),
        has_capacity: Some(false),
    };
    let rejected = TargetFeedback {
        health,
        status: 429,
        ..FAILURE
    };

    (0..100).for_each(|n| assert!(flows.push(&limited, reference(n))));
    while let Some((key, _, permit)) = flows.dequeue(NOW.1) {
        flows.release_permit(&key, permit, rejected, NOW);
    }

    let hold = flows.hold_of(&limited, NOW.1).unwrap();
    assert_eq!((&*hold.scope, &*hold.cause), ("path", "overload"));
    assert!(hold.remedy.contains("endpoint set --rate"), "{hold:?}");
}

#[test]
fn hold_names_the_slots_while_the_throttle_would_admit_a_delivery() {
    let mut flows = flows(1, 64, 1_000);
    let limited = key("a", "t");
    let rejected = TargetFeedback {
        status: 429,
        ..super::gates::THROTTLED
    };

    (0..100).for_each(|n| assert!(flows.push(&limited, reference(n))));
    while let Some((key, _, permit)) = flows.dequeue(NOW.1) {
        flows.release_permit(&key, permit, rejected, NOW);
    }
    assert!(flows.push(&key("b", "t"), reference(100)));
    assert_eq!(seqs(&dequeue_all(&mut flows)), [100]);
    assert_eq!(flows.hold_of(&limited, NOW.1).unwrap().cause, "overload");

    let later = NOW.1 + Duration::from_secs(10);
    assert!(flows.dequeue(later).is_none());
    assert_eq!(flows.hold_of(&limited, later).unwrap().cause, "per_target");
}
