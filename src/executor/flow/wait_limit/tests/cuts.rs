//! How the limit is cut once a queue has shown.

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
