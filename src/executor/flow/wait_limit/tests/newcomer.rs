//! How a path starts beside backlogs that have found a queue.

use super::*;

const ARRIVAL: u64 = 60_000;

/// A newcomer beside a limited backlog, which has had ten deliveries in flight. Times are in milliseconds.
struct Origin {
    backlog: WaitLimit,
    witnesses: Witnesses,
    newcomer: WaitLimit,
    waiting: usize,
    now: u64,
}

impl Origin {
    /// The backlog's successes have ended at this interval.
    fn new(interval: u64, waiting: usize) -> Origin {
        let mut origin = Origin {
            backlog: Path::limited().limit,
            witnesses: Witnesses::default(),
            newcomer: WaitLimit::new(4, Duration::ZERO, millis(ARRIVAL)),
            waiting,
            now: ARRIVAL - 50 * interval,
        };

        origin.backlog.sampler = Sampler::new(millis(origin.now));
        for _ in 0..50 {
            origin.now += interval;
            let success = ending(10 * interval, 10, origin.now);
            origin.backlog.sampler.count(success);
            origin.report(success);
        }

        origin
            .newcomer
            .arrive_beside(&origin.witnesses, 5, millis(ARRIVAL));
        origin.review();
        origin
    }

    fn report(&mut self, success: Ending) {
        self.backlog.report_success(&mut self.witnesses, success);
    }

    /// Returns the newcomer's size after a review.
    fn review(&mut self) -> Option<u32> {
        let now = millis(self.now);
        let waiting = Waiting::Exactly(self.waiting);
        self.newcomer.review(&self.witnesses, waiting, 64, now);
        self.newcomer.size(now)
    }

    /// Reviews the newcomer at this time after its arrival, by when the backlog has had this many later successes.
    fn review_after(&mut self, elapsed: u64, successes: u32) -> Option<u32> {
        self.now = ARRIVAL + elapsed;
        for _ in 0..successes {
            self.report(ending(elapsed, 10, self.now));
        }
        self.review()
    }

    fn succeed(&mut self, took: u64) {
        let success = ending(took, 5, ARRIVAL + took);
        self.newcomer.on_success(success, TIMEOUT, None);
    }
}

#[test]
fn path_is_a_newcomer_after_two_seconds_without_a_success() {
    let is_held = |in_flight, idle_for: u64| {
        let mut limit = WaitLimit::new(in_flight, millis(ARRIVAL - idle_for), millis(ARRIVAL));
        limit.arrive_beside(&Witnesses::default(), in_flight + 1, millis(ARRIVAL));
        limit.size(millis(ARRIVAL)).is_some()
    };

    assert!(is_held(4, 2_000));
    assert!(!is_held(4, 1_999));
    assert!(!is_held(5, 2_000));
}

#[test]
fn queue_is_remembered_for_a_round_trip_and_at_least_two_seconds() {
    let is_known = |interval, delay| {
        let witnesses = Origin::new(interval, 0).witnesses;
        witnesses.have_found_queue(millis(ARRIVAL + delay))
    };

    assert!(is_known(50, 1_999));
    assert!(!is_known(50, 2_000));
    assert!(is_known(300, 2_999));
    assert!(!is_known(300, 3_001));
}

#[test]
fn newcomer_that_fits_into_the_slots_is_held_for_800_milliseconds() {
    assert_eq!(Origin::new(500, 59).review_after(799, 0), Some(5));
    assert_eq!(Origin::new(500, 59).review_after(800, 0), None);
    assert_eq!(Origin::new(500, 60).review_after(800, 0), Some(5));
}

#[test]
fn tasks_beside_quick_backlogs_start_every_700_milliseconds_until_there_is_a_verdict() {
    let mut origin = Origin::new(79, 3);
    assert_eq!(origin.review_after(699, 5), Some(5));
    assert_eq!(origin.review_after(700, 0), Some(8));
    assert_eq!(origin.review_after(1_399, 5), Some(8));
    assert_eq!(origin.review_after(1_400, 0), Some(11));

    origin.succeed(2_000);
    assert_eq!(origin.review_after(14_999, 130), Some(14));
    assert_eq!(origin.review_after(15_000, 0), None);
}

#[test]
fn newcomer_with_several_flows_is_released_when_its_first_wait_ends() {
    let mut origin = Origin::new(79, 3);
    origin.review_after(699, 5);

    let now = millis(ARRIVAL + 700);
    origin
        .newcomer
        .review(&origin.witnesses, Waiting::AtLeast(3), 64, now);
    assert_eq!(origin.newcomer.size(now), None);
}

#[test]
fn backlogs_are_quick_with_a_round_trip_of_800_milliseconds_or_12_short_jobs_a_second() {
    let is_watched = |interval, job_length| {
        let mut witnesses = Origin::new(interval, 0).witnesses;
        witnesses.job_length = millis(job_length);

        let mut newcomer = WaitLimit::new(4, Duration::ZERO, millis(ARRIVAL));
        newcomer.arrive_beside(&witnesses, 5, millis(ARRIVAL));
        newcomer.size(millis(ARRIVAL + 800)).is_some()
    };

    assert!(is_watched(79, 700));
    assert!(!is_watched(81, 301));
    assert!(is_watched(83, 300));
    assert!(!is_watched(84, 300));
}

#[test]
fn newcomer_with_ten_tasks_is_held_200_milliseconds_longer_if_quick_backlogs_stall() {
    assert_eq!(Origin::new(79, 5).review_after(750, 3), Some(10));
    assert_eq!(Origin::new(79, 4).review_after(750, 2), Some(9));

    let mut origin = Origin::new(79, 5);
    assert_eq!(origin.review_after(750, 2), Some(5));
    assert_eq!(origin.review_after(849, 2), Some(5));
    assert_eq!(origin.review_after(850, 0), Some(10));
}

#[test]
fn newcomer_stays_held_once_quick_backlogs_have_lost_half_of_their_rate() {
    let size = |successes| {
        let mut origin = Origin::new(10, 5);
        origin.now = ARRIVAL + 750;

        // These deliveries have all started before its arrival.
        for _ in 0..successes {
            origin.report(ending(800, 10, origin.now));
        }
        origin.review()
    };

    assert_eq!(size(37), Some(5));
    assert_eq!(size(38), Some(10));
}

#[test]
fn newcomer_that_has_clearly_stalled_quick_backlogs_is_limited_however_few_tasks_it_has() {
    let mut origin = Origin::new(50, 5);
    origin.review_after(750, 0);
    assert_eq!(origin.review_after(1_400, 0), Some(5));

    origin.succeed(1_500);
    origin.review_after(1_500, 1);
    assert!(origin.newcomer.limit.is_some());
}

#[test]
fn newcomer_is_no_backlog_if_its_last_task_would_start_within_a_second() {
    let size = |job_length| {
        let mut origin = Origin::new(100, 130);
        origin.succeed(job_length);
        origin.review_after(550, 0);
        origin.review_after(800, 0)
    };

    assert_eq!(size(500), None);
    assert_eq!(size(501), Some(5));
}

#[test]
fn watched_path_is_new_again_after_two_idle_seconds() {
    let is_new = |others, idle_for: u64| {
        let mut limit = unlimited();
        limit.on_success(ending(100, 5, 100), TIMEOUT, None);
        limit.on_start(others, 0, millis(100 + idle_for));
        limit.is_new()
    };

    assert!(is_new(0, 2_000));
    assert!(!is_new(0, 1_999));
    assert!(!is_new(1, 2_000));
}

#[test]
fn newcomer_is_released_once_the_backlogs_have_had_four_fifths_of_six_expected_successes() {
    assert_eq!(Origin::new(100, 100).review_after(601, 6), None);
    assert_eq!(Origin::new(100, 100).review_after(599, 6), Some(5));

    assert_eq!(Origin::new(100, 100).review_after(999, 8), None);
    assert_eq!(Origin::new(100, 100).review_after(1_001, 8), Some(5));

    assert_eq!(Origin::new(10, 100).review_after(300, 30), None);
    assert_eq!(Origin::new(10, 100).review_after(299, 30), Some(5));
}

#[test]
fn successes_that_were_ahead_of_the_newcomer_do_not_release_it() {
    let mut origin = Origin::new(100, 100);
    for _ in 0..9 {
        origin.now += 100;
        origin.report(ending(1_000, 10, origin.now));
        assert_eq!(origin.review(), Some(5));
    }
}

#[test]
fn newcomer_is_not_released_while_the_latency_of_the_backlogs_has_doubled() {
    let size = |round_trip| {
        let mut origin = Origin::new(100, 100);
        origin.backlog.sampler = Sampler::default();
        origin.backlog.sampler.count(ending(1, 1, round_trip));
        origin.review_after(1_000, 10)
    };

    assert_eq!(size(1_999), None);
    assert_eq!(size(2_001), Some(5));
}

#[test]
fn success_in_half_of_the_backlogs_wait_or_125_milliseconds_releases_a_newcomer() {
    let is_released = |interval, took| {
        let mut origin = Origin::new(interval, 100);
        origin.succeed(took);
        !origin.newcomer.is_newcomer()
    };

    assert!(is_released(100, 399));
    assert!(!is_released(100, 401));
    assert!(is_released(25, 124));
    assert!(!is_released(25, 125));
}

#[test]
fn newcomer_gets_a_limit_if_the_backlogs_fall_two_deviations_short_or_after_15_seconds() {
    let is_limited = |elapsed, successes| {
        let mut origin = Origin::new(100, 100);
        origin.succeed(2_000);

        assert_eq!(origin.review_after(elapsed, successes), Some(5));
        origin.newcomer.limit.is_some()
    };

    assert!(is_limited(2_500, 9));
    assert!(!is_limited(2_500, 11));
    assert!(!is_limited(14_999, 110));
    assert!(is_limited(15_000, 110));
}

#[test]
fn newcomer_whose_jobs_are_still_running_after_15_seconds_is_released() {
    assert_eq!(Origin::new(100, 100).review_after(14_999, 0), Some(5));
    assert_eq!(Origin::new(100, 100).review_after(15_000, 0), None);
}

#[test]
fn idle_keys_pass_a_newcomer_every_300_milliseconds() {
    let mut newcomer = Origin::new(100, 100).newcomer;
    newcomer.on_start(5, 0, millis(ARRIVAL));
    assert_eq!(newcomer.next_pass(), millis(ARRIVAL + 300));
}

#[test]
fn more_slots_are_not_advised_while_requests_wait_in_the_receivers_queue() {
    use crate::executor::flow::tests::{flows, reference};
    use crate::executor::flow::{AttemptKind, FlowKey};

    let remedy = |witnesses| {
        let mut flows = flows(2, 1_000, 1_000);
        let key = FlowKey::new("shop".into(), ("t".into(), 0), None, AttemptKind::First);
        (0..5).for_each(|seq| assert!(flows.push(&key, reference(seq))));

        let now = millis(ARRIVAL);
        while flows.dequeue(now).is_some() {}
        flows.gates.scopes.get_mut(&key.origin()).unwrap().witnesses = witnesses;
        flows.hold_of(&key, now).unwrap().remedy
    };

    assert!(remedy(Witnesses::default()).starts_with("Raise callbacks.per_target"));
    assert!(remedy(Origin::new(50, 0).witnesses).starts_with("Give the receiver more workers"));
}
