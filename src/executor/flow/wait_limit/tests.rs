use super::*;

const SLOTS: u32 = 56;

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
            limit: WaitLimit::new(millis(200), guest(Duration::ZERO, 0)),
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
        let in_flight = self.limit.limit.as_ref().map_or(SLOTS, |limit| limit.size);
        self.now = self.now.max(self.limit.changed_at);
        let guest = wait.map(|wait| guest(self.now, wait));

        self.now += millis(latency);
        for _ in 0..SAMPLE_SIZE {
            self.limit
                .on_success(millis(latency), in_flight, guest, self.now);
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
        is_light: true,
    }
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
    path.limit.on_success(millis(450), 15, None, path.now);
    assert_eq!(path.limit.size(path.now), Some(15));
}

#[test]
fn deliveries_that_a_success_has_overtaken_without_a_wait_no_longer_count() {
    let size_after = |took, in_flight| {
        let mut path = Path::limited();
        path.limit
            .on_success(millis(took), in_flight, None, path.now);
        path.limit.size(path.now)
    };

    assert_eq!(size_after(324, 10), Some(19));
    assert_eq!(size_after(325, 10), Some(9));
    assert_eq!(size_after(324, 9), Some(9));
}

#[test]
fn limit_grows_ever_faster_without_a_queue_until_it_ends() {
    let mut path = Path::limited();

    let sizes = Vec::from_iter((0..6).map(|_| path.round(200, None)));
    let expected = [Some(10), Some(12), Some(16), Some(24), Some(40), None];
    assert_eq!(sizes, expected);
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
