//! Reaches each threshold of the limit. The isolation check tests how they work together.

mod cuts;
mod growth;
mod judgement;
mod lead;
mod newcomer;
mod passes;
mod path;
mod signs;

use self::path::Path;
use super::sample::Sample;
use super::*;
use crate::executor::flow::key::ScopeId;

const SLOTS: u32 = 56;
const TIMEOUT: Duration = Duration::from_secs(10);
/// One that plays no part in a test.
const LONG_TIMEOUT: Duration = Duration::from_secs(86_400);

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns the end of a delivery of a late path on a single node. Times are in milliseconds.
fn ending(took: u64, in_flight: u32, now: u64) -> Ending {
    Ending {
        took: millis(took),
        in_flight,
        is_late: true,
        is_blameless: false,
        has_rivals: false,
        has_followers: false,
        now: millis(now),
    }
}

/// Returns a request of a path that usually takes no time.
fn guest(started: u64, took: u64) -> Guest {
    Guest {
        path: ScopeId::default(),
        started: millis(started),
        took: millis(took),
        fastest: Duration::ZERO,
        usual: Some(Duration::ZERO),
    }
}

fn sample(mean: u64) -> Sample {
    Sample {
        mean: millis(mean),
        mean_of_returned: millis(mean),
        error: Duration::ZERO,
        fastest: millis(mean),
        timeouts: 0,
        are_timeouts_frequent: false,
    }
}

/// Returns the limit after each success of a burst that four workers serve in order, in a second each.
fn limits_of_burst(limit: &mut WaitLimit, successes: u32) -> Vec<Option<u32>> {
    let limits = (0..successes).map(|index| {
        let took = 1_000 + 250 * u64::from(index);
        limit.on_success(ending(took, SLOTS - index, took), TIMEOUT, None);
        limit.size(millis(took))
    });
    limits.collect()
}

fn unlimited() -> WaitLimit {
    WaitLimit::new(0, Duration::ZERO, Duration::ZERO)
}

#[test]
fn burst_is_held_to_what_its_pace_serves_in_three_fifths_of_the_timeout() {
    let mut limit = unlimited();
    let limits = limits_of_burst(&mut limit, 37);
    assert_eq!(limits[..3], [None, None, Some(12)]);
    assert_eq!(limits[36], Some(22));

    assert_eq!(limit.size(millis(14_999)), Some(22));
    assert_eq!(limit.size(millis(15_000)), None);

    limit.on_timeout(ending(10_000, 19, 10_000), false);
    assert_eq!(limit.size(millis(15_000)), Some(22));
}

#[test]
fn burst_is_over_when_a_delivery_succeeds_that_started_over_400_milliseconds_later() {
    let is_held_after = |started: u64| {
        let mut limit = unlimited();
        limits_of_burst(&mut limit, 3);
        limit.on_success(ending(1_600 - started, SLOTS, 1_600), TIMEOUT, None);
        limit.size(millis(1_600)).is_some()
    };

    assert!(is_held_after(400));
    assert!(!is_held_after(401));
}

#[test]
fn burst_is_held_if_it_has_16_deliveries_that_take_up_to_a_quarter_of_their_timeout() {
    let is_held = |took, in_flight| {
        let mut limit = unlimited();
        for _ in 0..3 {
            limit.on_success(ending(took, in_flight, took), TIMEOUT, None);
        }
        limit.size(millis(took)).is_some()
    };

    assert!(is_held(2_500, 16));
    assert!(!is_held(2_500, 15));
    assert!(!is_held(2_501, 16));
}

#[test]
fn keys_do_not_pass_the_limit_for_a_burst_at_will() {
    let mut limit = unlimited();
    limits_of_burst(&mut limit, 3);

    limit.on_start(SLOTS as usize, 0, millis(1_500));
    assert_eq!(limit.next_pass(), millis(1_800));
}

#[test]
fn quick_path_starts_afresh_after_30_seconds() {
    let is_outdated = |took, now| {
        let mut limit = unlimited();
        limit.on_success(ending(took, 5, 20_000), TIMEOUT, None);
        limit.is_outdated(millis(now))
    };

    assert!(!is_outdated(500, 29_999));
    assert!(is_outdated(500, 30_000));
    assert!(!is_outdated(501, 30_000));
}

/// Returns the first sample and its number of results, if these latencies end in turn at the given interval.
fn first_sample(
    sampler: &mut Sampler,
    latencies: &[u64],
    in_flight: u32,
    interval: u64,
    now: &mut u64,
) -> (Sample, usize) {
    for (count, took) in (1..1_000).zip(latencies.iter().cycle()) {
        *now += interval;
        if let Some(sample) = sampler.record(ending(*took, in_flight, *now), false) {
            return (sample, count);
        }
    }
    panic!("no sample was completed");
}

#[test]
fn sample_has_6_to_32_results_and_spans_a_second_and_a_round_trip() {
    let size = |latencies: &[u64], in_flight, interval| {
        let mut now = 100_000;
        let mut sampler = Sampler::new(millis(now));
        sampler.begin(millis(now));
        now += 10_000;
        sampler.on_start(0, millis(now));

        let sizes = [(); 20]
            .map(|()| first_sample(&mut sampler, latencies, in_flight, interval, &mut now).1);
        sizes[19]
    };

    assert_eq!(size(&[500], 1, 500), 6);
    assert_eq!(size(&[500], 9, 500), 9);
    assert_eq!(size(&[500], 13, 500), 12);
    assert_eq!(size(&[200], 1, 10), 100);
    assert_eq!(size(&[2_000], 1, 100), 20);
    assert_eq!(size(&[10, 10, 10, 3_000], 1, 200), 32);
}

#[test]
fn sample_spans_three_round_trips_if_its_mean_is_over_one_and_a_half_times_that_of_its_results() {
    let length = |took| {
        let mut now = 100_000;
        let mut sampler = Sampler::new(millis(now));
        sampler.record(ending(1_500, SLOTS, now), false);
        sampler.begin(millis(now));

        first_sample(&mut sampler, &[took], SLOTS, 50, &mut now);
        now - 100_000
    };

    assert_eq!(length(1_001), 1_600);
    assert_eq!(length(999), 4_500);
}

#[test]
fn delivery_that_passes_the_limit_does_not_begin_a_sample() {
    let completes_sample = |others| {
        let mut limit = unlimited();
        limit.limit = Some(Limit::new(4, Duration::ZERO, Duration::ZERO));
        limit.on_start(others, 0, Duration::ZERO);

        (0..12).any(|_| {
            limit
                .sampler
                .record(ending(1_000, 1, 2_000), false)
                .is_some()
        })
    };

    assert!(completes_sample(3));
    assert!(!completes_sample(4));
}

#[test]
fn sample_includes_the_deliveries_in_flight_up_to_the_slowest_result() {
    let mean = |slowest| {
        let mut now = 100_000;
        let mut sampler = Sampler::new(millis(now));
        sampler.record(ending(slowest, SLOTS, now), false);

        sampler.begin(millis(now));
        let (sample, _) = first_sample(&mut sampler, &[50], SLOTS, 50, &mut now);
        assert_eq!(sample.mean_of_returned.as_secs_f32(), 0.05);
        sample.mean.as_secs_f32()
    };

    assert_eq!(mean(5_000), 2.52);
    assert_eq!(mean(1_000), 1.0);
}

#[test]
fn time_without_deliveries_does_not_count_for_the_pace() {
    let mut sampler = Sampler::new(Duration::ZERO);
    for others in 0..4 {
        sampler.on_start(others, millis(20_000));
    }

    sampler.count(ending(500, 4, 20_500));
    assert_eq!(sampler.latency_at_recent_pace(), millis(2_000));
}

#[test]
fn timeouts_are_frequent_from_28_of_the_last_128_results() {
    let are_frequent = |timeouts: usize, successes: usize| {
        let mut sampler = Sampler::default();
        let result = ending(1_000, 1, 2_000);
        for has_timed_out in [vec![true; timeouts], vec![false; successes]].concat() {
            sampler.record(result, has_timed_out);
        }

        // The sample adds a timeout and five successes.
        sampler.begin(Duration::ZERO);
        let sample = (0..12).find_map(|index| sampler.record(result, index == 0));
        sample.unwrap().are_timeouts_frequent
    };

    assert!(are_frequent(27, 95));
    assert!(!are_frequent(27, 96));
    assert!(!are_frequent(26, 0));
}
