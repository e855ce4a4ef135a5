//! When a cut counts as useless, and for how long the path is then left alone.

use super::*;

#[test]
fn first_cut_of_a_burst_must_lower_the_latency_by_a_fifth_unless_there_are_rivals() {
    let is_kept = |latency, has_rivals| {
        let mut path = Path::new(Queue::Proven);
        path.has_rivals = has_rivals;
        assert_eq!(path.round(3_000, &[2_750]), Some(10));

        path.limit.record(ending(3_000, SLOTS, path.now), false);
        path.round(latency, &[]).is_some()
    };

    assert!(is_kept(2_399, false));
    assert!(!is_kept(2_401, false));
    assert!(is_kept(3_000, true));
}

#[test]
fn first_cut_of_a_burst_is_checked_for_three_samples_unless_the_latency_has_fallen_by_two_fifths() {
    let is_kept = |latencies: &[u64]| {
        let mut path = Path::new(Queue::Proven);
        assert_eq!(path.round(3_000, &[2_750]), Some(10));

        path.limit.record(ending(3_000, SLOTS, path.now), false);
        for latency in latencies {
            path.round(*latency, &[]);
        }
        path.round(3_000, &[]).is_some()
    };

    assert!(is_kept(&[1_799]));
    assert!(!is_kept(&[1_801, 1_801]));
    assert!(is_kept(&[1_801, 1_801, 1_801]));
}

#[test]
fn cut_must_have_half_of_its_expected_effect_within_two_samples() {
    let sizes_after = |latency| {
        let mut path = Path::suspected();
        assert_eq!(path.round(2_000, &[1_250]), Some(28));
        [(); 2].map(|()| path.round(latency, &[]))
    };

    assert_eq!(sizes_after(1_499), [Some(28), Some(28)]);
    assert_eq!(sizes_after(1_501), [Some(28), None]);
    assert_eq!(sizes_after(1_800), [None, None]);
}

#[test]
fn cut_is_compared_with_the_quickest_delivery_before_it_if_that_was_slower_than_expected() {
    let is_kept = |latencies: [u64; 2]| {
        let mut path = Path::suspected();
        assert_eq!(path.round(2_000, &[1_250]), Some(28));

        for took in latencies {
            path.limit.record(ending(took, SLOTS, path.now), false);
        }
        path.round(2_000, &[]).is_some()
    };

    assert!(is_kept([3_000, 3_000]));
    assert!(!is_kept([3_000, 2_000]));
}

#[test]
fn cut_is_also_compared_with_five_deliveries_from_the_last_quarter_of_a_round_trip_before_it() {
    let is_kept = |latencies: &[u64], lead: u64| {
        let mut path = Path::suspected();
        assert_eq!(path.round(2_000, &[1_250]), Some(28));

        path.limit.record(ending(2_000, SLOTS, path.now), false);
        for took in latencies {
            let end = path.now - lead + took;
            path.limit.record(ending(*took, SLOTS, end), false);
        }

        path.round(2_000, &[]);
        path.round(2_000, &[]).is_some()
    };

    assert!(is_kept(&[3_000; 5], 500));
    assert!(!is_kept(&[3_000; 4], 500));
    assert!(!is_kept(&[3_000; 5], 501));

    // Their mean counts for less the more they vary.
    assert!(is_kept(&[2_600, 2_600, 3_000, 3_400, 3_400], 0));
    assert!(!is_kept(&[2_400, 2_400, 3_000, 3_600, 3_600], 0));
}

#[test]
fn cut_has_helped_if_over_a_fifth_of_the_deliveries_before_it_have_timed_out_but_no_later_ones() {
    let is_kept = |timeouts| {
        let mut path = Path::suspected();
        assert_eq!(path.round(2_000, &[1_250]), Some(28));

        for _ in 0..timeouts {
            path.limit.record(ending(2_000, SLOTS, path.now), true);
        }
        path.round(2_000, &[]).is_some()
    };

    assert!(is_kept(12));
    assert!(!is_kept(11));
}

#[test]
fn cut_beside_rivals_must_have_35_percent_of_its_expected_effect() {
    let size_after = |latency| {
        let mut path = Path::limited();
        path.has_rivals = true;
        path.limit.limit.as_mut().unwrap().size = 40;

        assert_eq!(path.round(2_000, &[1_250]), Some(20));
        path.round(latency, &[]);
        path.round(latency, &[])
    };

    assert_eq!(size_after(1_649), Some(20));
    assert_eq!(size_after(1_651), Some(40));
}

#[test]
fn cuts_count_as_useless_only_once_they_have_taken_two_fifths_together() {
    let mut path = Path::suspected();

    let sizes = [(); 3].map(|()| path.round(2_000, &[850]));
    assert_eq!(sizes, [Some(40), Some(28), None]);
}

#[test]
fn cuts_must_take_70_percent_to_count_as_useless_while_timeouts_are_frequent() {
    let is_cut_further = |wait| {
        let mut path = Path::suspected();
        let size = path.round(2_000, &[wait]);

        let timeouts = Sample {
            timeouts: 6,
            are_timeouts_frequent: true,
            ..sample(2_000)
        };
        path.complete(timeouts, &[wait]) < size
    };

    assert!(is_cut_further(1_650));
    assert!(!is_cut_further(1_700));
}

#[test]
fn cuts_must_take_70_percent_if_many_results_are_slow_and_one_takes_under_a_fifth_of_the_timeout() {
    let is_kept = |fastest| {
        let mut path = Path::suspected();
        assert_eq!(path.round(2_000, &[1_250]), Some(28));

        path.limit.timeout = TIMEOUT;
        for _ in 0..64 {
            let slow = ending(5_000, 28, path.now);
            path.limit.sampler.record(slow, false);
        }

        let uneven = Sample {
            fastest: millis(fastest),
            ..sample(2_000)
        };
        path.limit.adjust(uneven, ending(2_000, 28, path.now));
        path.size().is_some()
    };

    assert!(is_kept(1_999));
    assert!(!is_kept(2_000));
}

#[test]
fn useless_cut_leaves_the_suspicion_if_the_latency_has_fallen_by_a_tenth() {
    let queue_after = |latency| {
        let mut path = Path::suspected();
        path.round(2_000, &[1_250]);
        while path.round(latency, &[]).is_some() {}
        path.limit.queue
    };

    assert_eq!(queue_after(1_799), Queue::Suspected);
    assert_eq!(queue_after(1_801), Queue::Unseen);
}

#[test]
fn frequent_timeouts_end_a_pause_unless_there_were_some_under_the_cut() {
    let allows_cut = |had_timeouts| {
        let mut pause = Pause::default();
        pause.start_long(millis(1_000), had_timeouts, Duration::ZERO);
        pause.on_frequent_timeouts();
        pause.allows_cut(millis(1_000), millis(1))
    };

    assert!(allows_cut(false));
    assert!(!allows_cut(true));
}

#[test]
fn useless_limits_are_32_to_512_round_trips_apart() {
    let mut path = Path::suspected();

    let pauses = [(); 7].map(|()| {
        let pause = path.rounds_until_cut(2_000, 1_800);
        assert_eq!(path.round(2_000, &[1_800]), None);
        pause
    });
    assert_eq!(pauses, [1, 32, 64, 128, 256, 512, 512]);
}

#[test]
fn pause_does_not_apply_once_the_latency_has_risen_by_two_fifths() {
    let is_cut_at = |latency| {
        let mut path = Path::suspected();
        assert!(path.round(2_000, &[1_800]).is_some());
        assert_eq!(path.round(2_000, &[1_800]), None);

        path.limit.queue = Queue::Suspected;
        path.round(latency, &[1_800]).is_some()
    };

    assert!(!is_cut_at(2_799));
    assert!(is_cut_at(2_801));
}

#[test]
fn useless_cut_beside_rivals_only_doubles_the_limit_for_four_round_trips() {
    let undo = |has_rivals| {
        let mut path = Path::limited();
        path.has_rivals = has_rivals;

        let sizes = [(); 3].map(|()| path.round(2_000, &[1_800]).unwrap());
        (sizes, path.rounds_until_cut(2_000, 1_800))
    };

    assert_eq!(undo(true), ([3, 3, 6], 4));
    assert_eq!(undo(false), ([3, 9, 14], 31));
}
