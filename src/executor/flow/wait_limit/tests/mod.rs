use super::*;
use crate::executor::flow::key::ScopeId;

const SLOTS: u32 = 56;
const TIMEOUT: Duration = Duration::from_secs(10);
/// One that plays no part in a test.
const LONG_TIMEOUT: Duration = Duration::from_secs(86_400);

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A path whose jobs take 200 ms without a queue.
struct Path {
    limit: WaitLimit,
    now: Duration,
}

impl Path {
    fn new() -> Path {
        Path {
            limit: WaitLimit::new(millis(200), Duration::ZERO),
            now: Duration::ZERO,
        }
    }

    /// Returns a path that has been cut to nine, with the effect that this has on four workers.
    fn limited() -> Path {
        let mut path = Path::new();
        path.round(2_800, Some(2_600));
        assert_eq!(path.round(450, Some(250)), Some(9));
        path
    }

    /// Completes a sample whose deliveries all start now, beside a guest with this wait. Returns the size.
    fn round(&mut self, latency: u64, wait: Option<u64>) -> Option<u32> {
        let in_flight = self
            .limit
            .limit
            .as_ref()
            .map_or(SLOTS, |limit| limit.size.min(SLOTS));
        self.now = self.now.max(self.limit.changed_at);
        let guest = wait.map(|wait| guest(self.now, wait));

        self.now += millis(latency);
        for _ in 0..sample::SIZE {
            self.limit
                .on_success(millis(latency), LONG_TIMEOUT, in_flight, guest, self.now);
        }
        self.limit.size(self.now)
    }

    /// Returns how many rounds it takes until the size changes.
    fn rounds_until_change(&mut self, latency: u64, wait: Option<u64>) -> usize {
        let size = self.limit.size(self.now);
        (1..1_000)
            .find(|_| self.round(latency, wait) != size)
            .unwrap()
    }
}

fn guest(started: Duration, wait: u64) -> Guest {
    Guest {
        path: ScopeId::default(),
        started,
        took: millis(wait),
        delay: millis(wait),
        repeated_delay: millis(wait),
    }
}

#[test]
fn guest_is_slow_if_its_path_has_never_been_quicker_than_250_milliseconds() {
    let is_slow = |fastest| {
        let mut guest = guest(Duration::ZERO, 1_000);
        guest.delay -= millis(fastest);
        guest.is_slow()
    };

    assert!(!is_slow(249));
    assert!(is_slow(250));
}

#[test]
fn wait_of_over_half_a_second_is_cut_to_a_quarter() {
    assert_eq!(Path::new().round(700, Some(500)), None);
    assert_eq!(Path::new().round(701, Some(501)), Some(36));
    assert_eq!(Path::new().round(2_800, Some(2_600)), Some(9));
    assert_eq!(Path::new().round(2_800, None), None);
}

#[test]
fn cut_takes_at_least_a_fifth() {
    assert_eq!(Path::new().round(5_000, Some(1_240)), None);
    assert_eq!(Path::new().round(5_000, Some(1_260)), Some(45));
}

#[test]
fn cut_takes_at_most_86_percent() {
    assert_eq!(Path::new().round(8_000, Some(7_800)), Some(8));
}

#[test]
fn cut_must_have_a_quarter_of_its_expected_effect() {
    let size_after = |latency| {
        let mut path = Path::new();
        assert_eq!(path.round(2_000, Some(1_250)), Some(28));
        path.round(latency, None)
    };

    assert_eq!(size_after(1_750), Some(28));
    assert_eq!(size_after(1_751), None);
}

#[test]
fn useless_limits_are_32_to_512_round_trips_apart() {
    let mut path = Path::new();

    let pauses = Vec::from_iter((0..5).map(|_| {
        let pause = path.rounds_until_change(2_000, Some(1_800));
        assert_eq!(path.round(2_000, Some(1_800)), None);
        pause
    }));
    assert_eq!(pauses, [1, 32, 128, 512, 512]);
}

#[test]
fn pause_does_not_apply_once_the_latency_has_risen_by_two_fifths() {
    let is_cut_at = |latency| {
        let mut path = Path::new();
        assert!(path.round(2_000, Some(1_800)).is_some());
        assert_eq!(path.round(2_000, Some(1_800)), None);
        path.round(latency, Some(1_800)).is_some()
    };

    assert!(!is_cut_at(2_799));
    assert!(is_cut_at(2_801));
}

#[test]
fn useless_cut_of_a_proven_limit_is_undone_for_four_round_trips() {
    let mut path = Path::limited();

    let sizes = [(); 6].map(|()| path.round(1_000, Some(800)));
    assert_eq!(sizes, [5, 9, 9, 9, 9, 5].map(Some));
}

#[test]
fn first_cut_is_kept_if_the_latency_has_still_risen_by_a_quarter() {
    let size_after = |latency| {
        let mut path = Path::new();
        assert_eq!(path.round(2_000, Some(1_250)), Some(28));
        path.round(latency, None)
    };

    assert_eq!(size_after(2_499), None);
    assert_eq!(size_after(2_501), Some(28));
}

#[test]
fn each_second_without_a_success_admits_as_many_again() {
    let mut path = Path::limited();
    let sizes = [999, 1_000, 2_000].map(|silence| path.limit.size(path.now + millis(silence)));
    assert_eq!(sizes, [9, 18, 27].map(Some));

    path.now += millis(1_200);
    path.limit
        .on_success(millis(450), LONG_TIMEOUT, 15, None, path.now);
    assert_eq!(path.limit.size(path.now), Some(15));
}

#[test]
fn deliveries_that_a_success_has_overtaken_without_a_wait_no_longer_count() {
    let size_after = |took, in_flight| {
        let mut path = Path::limited();
        path.limit
            .on_success(millis(took), LONG_TIMEOUT, in_flight, None, path.now);
        path.limit.size(path.now)
    };

    assert_eq!(size_after(324, 10), Some(19));
    assert_eq!(size_after(325, 10), Some(9));
    assert_eq!(size_after(324, 9), Some(9));
}

#[test]
fn limit_grows_ever_faster_without_a_queue_until_it_ends() {
    let mut path = Path::limited();

    let sizes = [(); 7].map(|()| path.round(200, None));
    assert_eq!(sizes, [10, 12, 16, 24, 36, 54, 81].map(Some));
    assert_eq!(path.round(200, None), None);
}

#[test]
fn limit_grows_every_30_seconds_until_the_latency_rises() {
    let mut path = Path::limited();
    let cut_at = millis(2_800);
    path.rounds_until_change(500, Some(300));
    assert_eq!((path.now - cut_at).as_secs(), 30);

    assert_eq!(path.round(600, Some(400)), Some(12));
    assert_eq!(path.round(700, Some(500)), Some(12));
}

#[test]
fn limit_ends_30_seconds_or_four_round_trips_after_the_last_success() {
    for (latency, end) in [(3_000, 33_000), (20_000, 100_000)] {
        let mut path = Path::new();
        path.round(latency, Some(latency - 200));

        assert!(path.limit.size(millis(end - 1)).is_some());
        assert_eq!(path.limit.size(millis(end)), None);
    }
}

#[test]
fn limit_may_be_passed_twice_in_each_round_trip_and_every_300_milliseconds() {
    let mut path = Path::limited();

    path.limit.on_start(8, path.now);
    assert!(path.limit.next_pass() <= path.now);

    path.limit.on_start(9, path.now);
    assert_eq!(path.limit.next_pass(), path.now + millis(225));

    path.round(800, Some(400));
    path.limit.on_start(9, path.now);
    assert_eq!(path.limit.next_pass(), path.now + millis(300));
}

/// Returns the limit after each success of a burst that four workers serve in order, in a second each.
fn limits_of_burst(limit: &mut WaitLimit, successes: u32) -> Vec<Option<u32>> {
    let limits = (0..successes).map(|index| {
        let took = millis(1_000 + 250 * u64::from(index));
        limit.on_success(took, TIMEOUT, SLOTS - index, None, took);
        limit.size(took)
    });
    limits.collect()
}

#[test]
fn burst_is_held_to_what_its_pace_serves_in_three_fifths_of_the_timeout() {
    let mut limit = WaitLimit::new(millis(1_000), Duration::ZERO);
    let limits = limits_of_burst(&mut limit, 37);
    assert_eq!(limits[..3], [None, None, Some(12)]);
    assert_eq!(limits[36], Some(22));

    assert_eq!(limit.size(millis(14_999)), Some(22));
    assert_eq!(limit.size(millis(15_000)), None);

    limit.on_timeout_in_order(TIMEOUT, TIMEOUT);
    assert_eq!(limit.size(millis(15_000)), Some(22));
}

#[test]
fn burst_is_over_when_a_delivery_succeeds_that_started_over_400_milliseconds_later() {
    let is_held_after = |started: u64| {
        let mut limit = WaitLimit::new(millis(1_000), Duration::ZERO);
        limits_of_burst(&mut limit, 3);
        limit.on_success(millis(1_600 - started), TIMEOUT, SLOTS, None, millis(1_600));
        limit.size(millis(1_600)).is_some()
    };

    assert!(is_held_after(400));
    assert!(!is_held_after(401));
}

#[test]
fn burst_is_held_if_it_has_16_deliveries_that_take_up_to_a_quarter_of_their_timeout() {
    let is_held = |took, in_flight| {
        let mut limit = WaitLimit::new(took, Duration::ZERO);
        for _ in 0..3 {
            limit.on_success(took, TIMEOUT, in_flight, None, took);
        }
        limit.size(took).is_some()
    };

    assert!(is_held(millis(2_500), 16));
    assert!(!is_held(millis(2_500), 15));
    assert!(!is_held(millis(2_501), 16));
}

/// Reports slow successes at this interval, each after a quick one. Returns the time of the last.
fn alternate(backend: &mut SlowBackend, slow: &[u64], quick: u64, interval: u64) -> Duration {
    let mut now = millis(20_000);
    for took in slow {
        now += millis(interval);
        backend.on_success(millis(quick), TIMEOUT, now);
        backend.on_success(millis(*took), TIMEOUT, now);
    }
    now
}

#[test]
fn queue_of_one_backend_shows_in_nine_similar_latencies_between_quick_ones() {
    let shows = |slow: &[u64], quick, interval| {
        let mut backend = SlowBackend::default();
        let now = alternate(&mut backend, slow, quick, interval);
        backend.has_queue(now)
    };
    let with_jump = |from, to| [[from; 5], [to; 5]].concat();

    assert!(shows(&[3_000; 9], 1_499, 100));
    assert!(!shows(&[3_000; 8], 200, 100));
    assert!(!shows(&[3_000; 9], 1_500, 100));
    assert!(!shows(&[3_000; 9], 200, 62));
    assert!(shows(&[501; 9], 200, 100));
    assert!(!shows(&[500; 9], 200, 100));

    for (from, to) in [(1_000, 1_200), (3_000, 3_400), (9_000, 9_450)] {
        assert!(shows(&with_jump(from, to), 200, 200));
        assert!(!shows(&with_jump(from, to + 1), 200, 200));
    }
}

#[test]
fn queue_of_one_backend_counts_for_two_latencies_and_is_remembered_for_four_plus_30_seconds() {
    let mut backend = SlowBackend::default();
    let now = alternate(&mut backend, &[3_000; 9], 200, 100);

    assert!(backend.has_queue(now + millis(5_999)));
    assert!(!backend.has_queue(now + millis(6_000)));
    assert!(backend.is_suspected(now + millis(41_999)));
    assert!(!backend.is_suspected(now + millis(42_000)));
}

#[test]
fn queue_of_one_backend_explains_timeouts_once_it_is_longer_than_half_of_the_timeout() {
    let explains = |took| {
        let mut backend = SlowBackend::default();
        let now = alternate(&mut backend, &[took; 9], 200, 100);
        backend.explains_timeouts(now)
    };

    assert!(!explains(5_000));
    assert!(explains(5_001));
}

#[test]
fn backend_is_suspected_when_timeouts_catch_up_with_eight_to_sixteen_slow_successes() {
    let timeouts_needed = |slow_successes| {
        let mut backend = SlowBackend::default();
        for _ in 0..slow_successes {
            backend.on_success(millis(5_001), TIMEOUT, TIMEOUT);
        }
        (1..100).find(|_| {
            backend.on_timeout(TIMEOUT);
            backend.explains_timeouts(TIMEOUT)
        })
    };

    assert_eq!([7, 8, 40].map(timeouts_needed), [None, Some(8), Some(16)]);
}

#[test]
fn frequent_timeouts_beside_those_of_a_guest_cut_to_an_eighth_and_no_further_than_four() {
    let size_after = |timeouts, in_flight, has_guest_timed_out| {
        let mut limit = WaitLimit::new(millis(200), TIMEOUT);
        for _ in 0..timeouts {
            limit.on_overtaken_timeout(TIMEOUT, in_flight, has_guest_timed_out, TIMEOUT);
        }
        limit.size(TIMEOUT)
    };

    assert_eq!(size_after(3, SLOTS, true), None);
    assert_eq!(size_after(4, SLOTS, true), Some(7));
    assert_eq!(size_after(40, SLOTS, true), Some(7));
    assert_eq!(size_after(40, SLOTS, false), None);
    assert_eq!(size_after(4, 5, true), Some(4));
    assert_eq!(size_after(4, 4, true), None);
}

#[test]
fn cut_for_timeouts_must_lower_the_latency_of_16_results_to_70_percent_of_the_timeout() {
    let size_after = |latency, results| {
        let mut limit = WaitLimit::new(millis(200), TIMEOUT);
        for _ in 0..4 {
            limit.on_overtaken_timeout(TIMEOUT, SLOTS, true, TIMEOUT);
        }

        let now = 3 * TIMEOUT;
        for _ in 0..results {
            limit.on_success(millis(latency), TIMEOUT, 7, None, now);
        }
        limit.size(now)
    };

    assert_eq!(size_after(6_999, 16), Some(7));
    assert_eq!(size_after(7_001, 15), Some(7));
    assert_eq!(size_after(7_001, 16), None);
}

#[test]
fn sample_of_unequal_backends_is_discarded_after_64_results_without_the_slow_ones() {
    let mut sample = Sample::default();
    let mut completes = |took, now| {
        sample.add(millis(took), millis(now));
        sample.take_if_complete(SLOTS, true, millis(now)).is_some()
    };

    assert!(!(0..64).any(|index| completes(200, 100 * index)));
    assert_eq!((1..100).find(|_| completes(60_000, 6_400)), Some(16));
}

#[test]
fn useless_cuts_for_timeouts_are_undone_together() {
    let mut path = Path::limited();
    path.limit.resize(SLOTS, path.now);

    let sizes = [1, 2, 6].map(|round| {
        let now = path.now + round * TIMEOUT;
        path.limit.last_success = now;
        for _ in 0..16 {
            let size = path.limit.size(now).unwrap();
            path.limit.on_overtaken_timeout(TIMEOUT, size, true, now);
        }
        path.limit.size(now)
    });
    assert_eq!(sizes, [7, 4, SLOTS].map(Some));
}

#[test]
fn keys_do_not_pass_the_limit_for_a_burst_at_will() {
    let mut limit = WaitLimit::new(millis(1_000), Duration::ZERO);
    limits_of_burst(&mut limit, 3);

    limit.on_start(SLOTS as usize, millis(1_500));
    assert_eq!(limit.next_pass(), millis(1_800));
}

#[test]
fn first_cut_for_one_backend_leaves_14_percent_and_is_kept_if_its_queue_grows_by_5_percent() {
    let size_after = |latency| {
        let mut path = Path::new();
        path.now = alternate(&mut path.limit.backend, &[3_000; 9], 200, 100);
        let mut sample = |latency, guest| {
            path.now = path.now.max(path.limit.changed_at) + millis(latency);
            for _ in 0..16 {
                path.limit
                    .on_success(millis(latency), LONG_TIMEOUT, SLOTS, guest, path.now);
            }
            path.limit.size(path.now)
        };

        assert_eq!(sample(3_000, Some(guest(millis(21_000), 1_500))), Some(8));
        sample(latency, None)
    };

    assert_eq!(size_after(3_149), None);
    assert_eq!(size_after(3_151), Some(8));
}

#[test]
fn cut_is_judged_by_the_requests_that_start_three_timeouts_later_if_they_keep_timing_out() {
    let mut limit = WaitLimit::new(millis(200), TIMEOUT);
    for _ in 0..4 {
        limit.on_overtaken_timeout(TIMEOUT, 5, true, TIMEOUT);
    }

    // One request starts each second after the cut, and times out.
    let last_start = (0..100).find(|second| {
        let now = 2 * TIMEOUT + Duration::from_secs(*second);
        limit.last_success = now;
        limit.on_overtaken_timeout(TIMEOUT, 4, true, now);
        limit.size(now).is_none()
    });

    // The sample consists of 16 results.
    assert_eq!(last_start, Some(30 + 15));
}

#[test]
fn limit_for_unequal_backends_grows_by_a_fifth() {
    let mut limit = Limit::new(30, millis(3_000), Duration::ZERO);

    let size = limit.step_up(millis(200), millis(200), millis(125), true, Duration::ZERO);
    assert_eq!(size, Some(36));
}

#[test]
fn proven_limit_for_one_backend_aims_for_a_wait_of_half_a_second() {
    let mut limit = Path::limited().limit;
    limit.round_trip = millis(2_000);

    assert_eq!(limit.excess(40, millis(1_500), true), 20);
    assert_eq!(limit.excess(40, millis(1_500), false), 25);
}
