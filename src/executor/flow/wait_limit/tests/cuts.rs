//! How the limit is cut and undone once a queue has shown.

use super::*;

#[test]
fn wait_of_over_half_a_second_is_cut_to_a_quarter() {
    assert_eq!(Path::suspected().round(700, &[500]), None);
    assert_eq!(Path::suspected().round(701, &[501]), Some(36));
    assert_eq!(Path::suspected().round(2_800, &[2_600]), Some(9));

    assert_eq!(Path::suspected().round(2_800, &[]), None);
    assert_eq!(Path::new(Queue::Unseen).round(2_800, &[2_600]), None);
}

#[test]
fn cut_takes_from_a_fifth_to_86_percent() {
    assert_eq!(Path::suspected().round(5_000, &[1_240]), None);
    assert_eq!(Path::suspected().round(5_000, &[1_260]), Some(45));
    assert_eq!(Path::suspected().round(8_000, &[7_800]), Some(8));
}

#[test]
fn cut_leaves_two_deliveries_of_a_path_that_has_been_quicker_than_250_milliseconds() {
    let size_after = |lowest| {
        let mut path = Path::suspected();
        path.limit.lowest_latency = millis(lowest);
        assert_eq!(path.round(60_000, &[59_000]), Some(8));
        assert_eq!(path.round(9_000, &[8_500]), Some(2));
        path.round(2_000, &[1_700])
    };

    assert_eq!(size_after(249), Some(2));
    assert_eq!(size_after(250), Some(1));
}

#[test]
fn path_is_cut_without_guests_if_it_waits_for_over_a_fifth_of_its_timeout() {
    let size_after = |latency, highest| {
        let mut path = Path::suspected();
        path.limit.timeout = TIMEOUT;
        path.limit.highest_latency = millis(highest);
        path.round(latency, &[])
    };

    assert_eq!(size_after(2_200, 5_000), None);
    assert_eq!(size_after(2_201, 5_000), Some(12));

    // The rest of the latency may be due to tasks that hang.
    assert_eq!(size_after(4_000, 1_533), None);
    assert!(size_after(4_000, 1_534).is_some());
}

#[test]
fn path_that_is_on_time_is_cut_only_for_ten_seconds_after_its_latency_has_risen_again() {
    let is_cut = |slow_successes, since: u64| {
        let mut limit = Path::new(Queue::Proven).limit;
        limit.timeout = TIMEOUT;
        for _ in 0..24 {
            limit.on_start(0, 0, Duration::ZERO);
        }

        limit.rise.compare_with(millis(2_000));
        for _ in 0..slow_successes {
            limit.look_for_queue(ending(4_000, SLOTS, 10_000));
        }

        let on_time = Ending {
            is_late: false,
            ..ending(4_000, SLOTS, 10_000 + since)
        };
        limit.adjust(sample(4_000), on_time);
        limit.size(on_time.now).is_some()
    };

    assert!(is_cut(3, 9_999));
    assert!(!is_cut(3, 10_000));
    assert!(!is_cut(2, 0));
}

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
fn that_is_checked_for_three_samples_unless_the_latency_has_fallen_by_two_fifths() {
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
fn first_cut_follows_the_pace_and_aims_for_a_wait_of_750_milliseconds() {
    let mut limit = Path::new(Queue::Proven).limit;
    limit.timeout = TIMEOUT;

    // At 20 a second, the deliveries in flight take 2.8 seconds.
    let success = ending(1_000, SLOTS, 50);
    limit.sampler.count(success);
    limit.cut_early(success);
    assert_eq!(limit.size(success.now), Some(19));
}

#[test]
fn delay_that_the_quickest_requests_do_not_share_is_believed_within_limits() {
    let wait = |latency, lowest, job_length, delays: &[u64]| {
        let mut guests = Guests::default();
        guests.on_start(Duration::ZERO);
        for (index, delay) in (0..).zip(delays) {
            guests.record(Some(guest(10_000 * index + 1, *delay)));
        }

        let sample = Sample {
            fastest: millis(lowest),
            ..sample(latency)
        };
        let waits = guests.take_waits(Duration::ZERO);
        let wait = waits.in_queue_of(sample, millis(lowest), millis(job_length));
        (wait.as_secs_f64() * 1_000.0).round()
    };

    assert_eq!(wait(5_000, 200, 200, &[0, 0, 0, 2_000]), 750.0);
    assert_eq!(wait(800, 200, 200, &[0, 0, 0, 2_000]), 600.0);
    assert_eq!(wait(5_000, 5_000, 5_000, &[2_000, 4_000]), 3_000.0);
    assert_eq!(wait(2_000, 2_000, 2_000, &[2_000, 4_000]), 1_700.0);
}

#[test]
fn such_a_delay_leaves_150_milliseconds_and_needs_similar_latencies_among_the_last_64_results() {
    let wait = |mean, results: &[(usize, u64)]| {
        let mut limit = Path::suspected().limit;
        limit.lowest_latency = Duration::ZERO;
        limit.on_start(0, 0, Duration::ZERO);
        for (started, delay) in [(1, 1), (2, 1), (3, 1), (4, 4_000)] {
            limit.guests.record(Some(guest(started, delay)));
        }

        limit.sampler = Sampler::default();
        for (count, took) in results {
            for _ in 0..*count {
                limit.sampler.record(ending(*took, SLOTS, 10_000), false);
            }
        }

        let sample = Sample {
            fastest: Duration::ZERO,
            ..sample(mean)
        };
        let waits = limit.guests.take_waits(Duration::ZERO);
        (limit.wait_of_guests(sample, waits).as_secs_f64() * 1_000.0).round()
    };

    assert_eq!(wait(1_400, &[(64, 4_000)]), 1_250.0);
    assert_eq!(wait(1_400, &[(4, 4_000), (60, 100)]), 750.0);
    assert_eq!(wait(1_400, &[(4, 3_999), (60, 100)]), 0.0);
    assert_eq!(wait(1_400, &[(4, 4_000), (64, 100)]), 0.0);
}

#[test]
fn slower_jobs_cut_a_limit_by_at_most_half_and_not_beside_quick_guests() {
    let size_after = |waits: &[u64]| {
        let mut path = Path::limited();
        path.limit.timeout = TIMEOUT;
        path.round(3_000, waits)
    };

    assert_eq!(size_after(&[]), Some(5));
    assert_eq!(size_after(&[500]), Some(9));
    assert_eq!(size_after(&[501]), Some(5));
}

#[test]
fn slower_jobs_are_not_taken_for_stuck_ones_again() {
    let mut path = Path::limited();
    path.now += 3_000;
    let success = ending(3_000, 9, path.now);
    path.limit.on_success(success, LONG_TIMEOUT, None);

    let sizes = [5_999, 6_000].map(|silence| path.limit.size(millis(path.now + silence)));
    assert_eq!(sizes, [9, 18].map(Some));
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
fn frequent_timeouts_cut_a_path_whose_successes_have_taken_half_of_the_timeout() {
    let sizes = |highest| {
        let mut path = Path::new(Queue::Unseen);
        path.limit.timeout = TIMEOUT;
        path.limit.highest_latency = millis(highest);

        let timeouts = Sample {
            timeouts: 6,
            are_timeouts_frequent: true,
            ..sample(5_000)
        };
        [(); 5].map(|()| path.complete(timeouts, &[]))
    };

    // The cut is undone if the timeouts outlast three samples.
    assert_eq!(sizes(5_001), [Some(8), Some(8), Some(8), Some(8), None]);
    assert_eq!(sizes(5_000), [None; 5]);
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
fn so_they_must_if_many_results_are_slow_and_one_takes_under_a_fifth_of_the_timeout() {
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
fn limit_is_cut_whatever_it_has_learned_once_slow_results_add_an_eighth_of_the_timeout() {
    let size_after = |slow_results, lowest, age| {
        let mut path = Path::limited();
        path.limit.lowest_latency = millis(lowest);
        path.limit.timeout = TIMEOUT;
        path.limit.limit.as_mut().unwrap().own_latency = Some(millis(2_000));

        for index in 0..64 {
            let took = if index < slow_results { 5_000 } else { 4_999 };
            path.limit.sampler.record(ending(took, 9, path.now), false);
        }

        path.now += age;
        path.limit.last_success = millis(path.now);
        path.limit.on_start(0, 0, millis(path.now));
        path.limit.adjust(sample(3_000), ending(3_000, 9, path.now));
        path.size()
    };

    assert_eq!(size_after(16, 200, 0), Some(9));
    assert_eq!(size_after(17, 200, 0), Some(5));

    // Those of jobs that take over half a second count for half of the timeout.
    assert_eq!(size_after(17, 500, 5_001), Some(5));
    assert_eq!(size_after(17, 501, 5_000), Some(5));
    assert_eq!(size_after(17, 501, 5_001), Some(9));
}

#[test]
fn delay_of_a_guest_needs_a_success_that_has_taken_half_as_long() {
    let is_cut = |highest| {
        let mut path = Path::suspected();
        path.limit.highest_latency = millis(highest);

        let hanging = Sample {
            fastest: millis(200),
            ..sample(3_000)
        };
        path.complete(hanging, &[2_000]).is_some()
    };

    assert!(is_cut(1_000));
    assert!(!is_cut(999));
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

#[test]
fn each_second_without_a_success_admits_as_many_again() {
    let path = Path::limited();

    let sizes = [999, 1_000, 2_000].map(|silence| path.limit.size(millis(path.now + silence)));
    assert_eq!(sizes, [9, 18, 27].map(Some));
}

#[test]
fn deliveries_that_a_success_has_overtaken_without_a_wait_no_longer_count() {
    let size_after = |earlier, since, took, in_flight| {
        let mut path = Path::limited();
        path.limit.record(ending(earlier, 9, path.now), false);

        path.now += since;
        let success = ending(took, in_flight, path.now);
        path.limit.on_success(success, LONG_TIMEOUT, None);
        path.size()
    };

    assert_eq!(size_after(1_700, 0, 324, 10), Some(19));
    assert_eq!(size_after(1_700, 0, 325, 10), Some(9));
    assert_eq!(size_after(1_700, 0, 324, 9), Some(9));

    assert_eq!(size_after(1_701, 14_999, 324, 10), Some(9));
    assert_eq!(size_after(1_701, 15_000, 324, 10), Some(19));
}

#[test]
fn limit_ends_30_seconds_or_four_round_trips_after_the_last_success() {
    for (latency, end) in [(3_000, 33_000), (20_000, 100_000)] {
        let mut path = Path::suspected();
        path.round(latency, &[latency - 200]);

        assert!(path.limit.size(millis(end - 1)).is_some());
        assert_eq!(path.limit.size(millis(end)), None);
    }
}

#[test]
fn limit_may_be_passed_twice_in_each_round_trip_and_every_300_milliseconds() {
    let mut path = Path::limited();

    path.limit.on_start(8, 0, millis(path.now));
    assert!(path.limit.next_pass() <= millis(path.now));

    path.limit.on_start(9, 0, millis(path.now));
    assert_eq!(path.limit.next_pass(), millis(path.now + 225));

    path.round(800, &[400]);
    path.limit.on_start(9, 0, millis(path.now));
    assert_eq!(path.limit.next_pass(), millis(path.now + 300));
}
