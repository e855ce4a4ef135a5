//! Tests of the concurrency limit that a path gets when its requests time out.

use super::super::controller::Allowance;
use super::gates::{THROTTLED, TIMED_OUT};
use super::*;

/// A latency that shows a long queue, since the timeout is ten seconds.
const QUEUED: Duration = Duration::from_secs(6);
const MILLISECOND: Duration = Duration::from_millis(1);

/// One path of a receiver, with its own clock.
struct Path {
    flows: Flows,
    key: FlowKey,
    now: Duration,
}

impl Path {
    /// Returns a path that has answered with this latency, and then let a burst time out.
    fn after_timeouts(earlier_latency: Duration) -> Path {
        let mut path = Path {
            flows: flows(64, 1_000, 1_000),
            key: key("a", "t"),
            now: NOW.1,
        };
        path.flows.limits.breaker.percent = 0;

        path.succeed(earlier_latency);
        path.now += Duration::from_secs(60);
        path.deliver(20, TIMED_OUT);
        path
    }

    fn deliver(&mut self, count: u64, feedback: TargetFeedback) {
        let start = |seq| self.flows.try_acquire(&self.key, reference(seq), self.now);
        let permits = Vec::from_iter((0..count).map(start));

        self.now += feedback.took;
        for permit in permits {
            self.flows
                .release_permit(&self.key, permit.unwrap(), feedback, (NOW.0, self.now));
        }
    }

    fn succeed(&mut self, took: Duration) {
        self.deliver(1, TargetFeedback { took, ..SUCCESS });
    }

    fn limit_after(&self, seconds: u64) -> Option<u32> {
        let controller = &self.flows.gates.scopes[&self.key.path()].controller;
        let now = self.now + Duration::from_secs(seconds);
        match controller.throttle.allowance(now)? {
            Allowance::InFlight(limit) => Some(limit),
            other => panic!("timeouts have led to {other:?}"),
        }
    }

    fn with_neighbour(mut self) -> Path {
        let permit = self
            .flows
            .try_acquire(&key("b", "t"), reference(99), self.now);
        assert!(permit.is_some());
        self
    }

    fn limit_after_success(&mut self) -> u32 {
        self.succeed(QUEUED);
        self.limit_after(0).unwrap()
    }
}

#[test]
fn limit_with_a_backlog_lasts_for_ten_minutes_until_something_succeeds() {
    let mut path = Path::after_timeouts(MILLISECOND);
    assert_eq!(path.limit_after(30), None);

    path.flows
        .gates
        .for_each_throttle(&path.key, |throttle| throttle.add_backlog(path.now));
    assert_eq!(path.limit_after(599), Some(1));
    assert_eq!(path.limit_after(600), None);

    path.succeed(QUEUED);
    assert!(path.limit_after(29).is_some());
    assert_eq!(path.limit_after(30), None);
}

#[test]
fn path_that_took_under_25_ms_is_not_blamed_for_the_queue_of_another() {
    let path = |milliseconds| Path::after_timeouts(milliseconds * MILLISECOND);

    assert_eq!(path(24).with_neighbour().limit_after_success(), 32);
    assert_eq!(path(25).with_neighbour().limit_after_success(), 2);
    assert_eq!(path(24).limit_after_success(), 2);
}

#[test]
fn quick_path_is_blamed_once_it_times_out_after_a_success() {
    let mut path = Path::after_timeouts(MILLISECOND).with_neighbour();
    path.deliver(1, TIMED_OUT);
    assert_eq!(path.limit_after_success(), 32);

    path.deliver(1, TIMED_OUT);
    assert_eq!(path.limit_after_success(), 16);
}

#[test]
fn inherited_last_retries_speed_up_without_a_response_and_slow_down_after_failures() {
    let starts = |response: Option<TargetFeedback>| {
        let mut flows = flows(64, 4_096, 1_000);
        flows.limits.breaker = BreakerSettings::default();
        let key = FlowKey::new("shop".into(), ("t".into(), 0), None, AttemptKind::LastRetry);
        (0..8).for_each(|seq| assert!(flows.push(&key, reference(seq))));
        await_first_probe(&mut flows);

        let mut starts = Vec::new();
        for millis in (0..60_000).step_by(125) {
            let now = NOW.1 + Duration::from_millis(millis);
            while let Some((key, _, permit)) = flows.dequeue(now) {
                starts.push(millis / 1_000);
                if let Some(feedback) = response {
                    flows.release_permit(&key, permit, feedback, (NOW.0, now));
                }
            }
        }
        starts
    };

    assert_eq!(starts(Some(SUCCESS)), [0; 8]);
    assert_eq!(starts(None), [0, 1, 1, 2, 2, 2, 2, 3]);
    assert_eq!(starts(Some(FAILURE)), [0, 1, 2, 4, 8, 16, 31, 46]);
}

/// Lets inherited last retries wait for other attempts, so that the first may start at `NOW`.
pub(super) fn await_first_probe(flows: &mut Flows) {
    for millis in [500, 1] {
        let earlier = NOW.1.saturating_sub(Duration::from_millis(millis));
        assert!(flows.dequeue(earlier).is_none());
    }
}

/// Queues eight last retries that are past their `max_age`, on a node that knows nothing of their origin.
fn inherited_last_retries() -> Flows {
    let mut flows = flows(64, 4_096, 1_000);
    let key = FlowKey::new("shop".into(), ("t".into(), 0), None, AttemptKind::LastRetry);
    for seq in 0..8 {
        let retry = AttemptRef {
            deadline: Some(Time(50)),
            ..reference(seq)
        };
        assert!(flows.push(&key, retry));
    }

    await_first_probe(&mut flows);
    flows
}

#[test]
fn inherited_last_retries_start_once_another_attempt_has_reached_their_origin() {
    for (feedback, expected) in [(SUCCESS, 1), (FAILURE, 1), (super::gates::UNREACHABLE, 0)] {
        let mut flows = inherited_last_retries();
        let other = FlowKey::new("mail".into(), ("t".into(), 1), None, AttemptKind::First);
        assert!(flows.push(&other, reference(100)));

        let earlier = NOW.1.saturating_sub(Duration::from_millis(1));
        let (key, _, permit) = flows.dequeue(earlier).unwrap();
        assert_eq!(key.kind, AttemptKind::First);
        flows.release_permit(&key, permit, feedback, (NOW.0, earlier));

        let now = if expected == 0 { NOW.1 } else { earlier };
        assert_eq!(std::iter::from_fn(|| flows.dequeue(now)).count(), expected);
    }
}

#[test]
fn last_retries_are_inherited_if_they_arrive_a_second_late_while_their_path_is_failing() {
    let started = |results: &[TargetFeedback], lateness, was_paused: bool| {
        let mut flows = flows(64, 4_096, 1_000);
        if was_paused {
            set_paused(&mut flows, &BTreeSet::from(["shop".into()]));
            set_paused(&mut flows, &BTreeSet::new());
        }

        for feedback in results {
            assert!(flows.push(&key("shop", "t"), reference(0)));
            let (first, _, permit) = flows.dequeue(NOW.1).unwrap();
            flows.release_permit(&first, permit, *feedback, NOW);
        }

        let last = FlowKey::new("shop".into(), ("t".into(), 0), None, AttemptKind::LastRetry);
        for seq in 0..8 {
            let retry = AttemptRef {
                released_at: Time(seq + lateness),
                ..reference(seq)
            };
            assert!(flows.push(&last, retry));
        }
        dequeue_all(&mut flows).len()
    };

    let outage = [SUCCESS, FAILURE, FAILURE, FAILURE];
    assert_eq!(started(&[FAILURE], 1_000, false), 1);
    assert_eq!(started(&[FAILURE], 999, false), 8);
    assert_eq!(started(&outage, 1_000, false), 1);
    assert_eq!(started(&outage[..3], 1_000, false), 8);

    // A pause explains the delay, unless nothing has succeeded on this node.
    assert_eq!(started(&outage, 1_000, true), 8);
    assert_eq!(started(&[FAILURE], 1_000, true), 1);
}

#[test]
fn inherited_last_retries_still_probe_one_by_one_after_another_attempt_of_their_path_has_failed() {
    let mut flows = inherited_last_retries();
    assert!(flows.push(&retries("shop", "t"), reference(100)));

    let earlier = NOW.1.saturating_sub(Duration::from_millis(1));
    let (key, _, permit) = flows.dequeue(earlier).unwrap();
    flows.release_permit(&key, permit, FAILURE, (NOW.0, earlier));

    assert_eq!(seqs(&dequeue_all(&mut flows)), [0]);
}

#[test]
fn inherited_last_retries_do_not_expire_behind_their_probe() {
    let mut flows = inherited_last_retries();
    assert_eq!(seqs(&dequeue_all(&mut flows)), [0]);

    assert_eq!(flows.dequeue_overdue((Time(60), NOW.1), 9).len(), 0);
}

#[test]
fn inherited_last_retries_do_not_wait_for_older_ones_that_always_fail() {
    let mut flows = inherited_last_retries();

    let mut started = 0;
    for now in [NOW.1, NOW.1 + Duration::from_secs(1)] {
        while let Some((key, retry, permit)) = flows.dequeue(now) {
            let feedback = if retry.id.0.0 < 3 { FAILURE } else { SUCCESS };
            flows.release_permit(&key, permit, feedback, (NOW.0, now));
            started += 1;
        }
    }
    assert_eq!(started, 8);
}

#[test]
fn inherited_last_retries_all_start_after_six_seconds_without_a_response() {
    let mut flows = inherited_last_retries();
    assert_eq!(seqs(&dequeue_all(&mut flows)), [0]);

    let later = NOW.1 + Duration::from_secs(6);
    assert_eq!(std::iter::from_fn(|| flows.dequeue(later)).count(), 7);
}

#[test]
fn inherited_last_retries_do_not_wait_for_a_failing_path_of_their_origin() {
    let mut flows = inherited_last_retries();
    let (failing, _, permit) = flows.dequeue(NOW.1).unwrap();
    let other = FlowKey::new("shop".into(), ("t".into(), 1), None, AttemptKind::LastRetry);
    assert!(flows.push(&other, reference(100)));
    assert!(flows.dequeue(NOW.1).is_none());

    flows.release_permit(&failing, permit, FAILURE, NOW);
    assert_eq!(seqs(&dequeue_all(&mut flows)), [100]);
}

#[test]
fn inherited_last_retries_wait_half_a_second_for_a_long_job_of_another_path() {
    for was_refused in [false, true] {
        let mut flows = inherited_last_retries();
        if was_refused {
            let (key, _, permit) = flows.dequeue(NOW.1).unwrap();
            flows.release_permit(&key, permit, super::gates::UNREACHABLE, NOW);
        }
        let started = NOW.1 + Duration::from_secs(10);
        let _long_job = flows.dequeue(started).unwrap();

        let other = FlowKey::new("mail".into(), ("t".into(), 1), None, AttemptKind::LastRetry);
        assert!(flows.push(&other, reference(100)));
        assert!(
            flows
                .dequeue(started + Duration::from_millis(499))
                .is_none()
        );

        let (key, ..) = flows.dequeue(started + Duration::from_millis(500)).unwrap();
        assert_eq!(key.app, other.app);
    }
}

#[test]
fn refused_first_attempts_stand_in_for_inherited_last_retries_for_one_minute() {
    let mut flows = inherited_last_retries();
    flows.limits.breaker.least = 1_000;

    let mut last_retries = Vec::new();
    for millis in (0..80_000).step_by(500) {
        let now = NOW.1 + Duration::from_millis(millis);
        while let Some((key, _, permit)) = flows.dequeue(now) {
            if key.kind == AttemptKind::LastRetry {
                last_retries.push(millis / 1_000);
            }
            flows.release_permit(&key, permit, super::gates::UNREACHABLE, (NOW.0, now));
        }
        assert!(flows.push(&key("shop", "t"), reference(100 + millis)));
    }
    assert_eq!(last_retries, [0, 75]);
}

#[test]
fn inherited_last_retries_speed_up_once_a_probe_outlasts_the_failures() {
    for (failed_after, patience) in [(0, 10), (30, 60)] {
        let mut flows = inherited_last_retries();
        let (key, _, permit) = flows.dequeue(NOW.1).unwrap();
        let took = Duration::from_secs(failed_after);
        let failure = TargetFeedback { took, ..FAILURE };
        flows.release_permit(&key, permit, failure, (NOW.0, NOW.1 + took));

        let mut starts_after = |seconds: u64| {
            let now = NOW.1 + Duration::from_secs(100 + seconds);
            std::iter::from_fn(|| flows.dequeue(now)).count()
        };
        assert_eq!(starts_after(0), 1);
        assert_eq!(starts_after(patience + 5), 1);
        assert_eq!(starts_after(patience + 6), 5);
    }
}

#[test]
fn target_shows_an_open_breaker_while_inherited_last_retries_wait() {
    let mut flows = inherited_last_retries();
    assert_eq!(seqs(&dequeue_all(&mut flows)), [0]);

    assert_eq!(flows.target_views(NOW.1)[0].breaker.name(), "open");
}

#[test]
fn inherited_long_jobs_start_although_other_tasks_of_their_path_fail() {
    let mut flows = inherited_last_retries();
    flows.limits.breaker = BreakerSettings::default();

    let mut jobs = 0;
    for second in 0..=16 {
        let now = NOW.1 + Duration::from_secs(second);
        while let Some((key, _, permit)) = flows.dequeue(now) {
            match key.kind {
                AttemptKind::LastRetry => jobs += 1,
                _ => flows.release_permit(&key, permit, FAILURE, (NOW.0, now)),
            }
        }
        assert!(flows.push(&key("shop", "t"), reference(100 + second)));
    }
    assert_eq!(jobs, 8);
}

#[test]
fn limit_for_paths_that_hang_spares_one_that_is_only_turned_away() {
    let is_held_after = |feedback: TargetFeedback| {
        let path = |class| FlowKey::new("a".into(), ("t".into(), class), None, AttemptKind::First);
        let mut flows = flows(1_000, 1_000, 1_000);
        flows.limits.breaker.percent = 0;

        let mut deliver = |classes: Vec<u64>, feedback, now| {
            for class in classes {
                let permit = flows.issue_permit(&path(class), reference(class), NOW.1);
                flows.release_permit(&path(class), permit, feedback, (NOW.0, now));
            }
        };
        let now = NOW.1 + TIMED_OUT.took;
        deliver((0..=5).collect(), SUCCESS, NOW.1);
        deliver((1..=5).cycle().take(40).collect(), TIMED_OUT, now);
        deliver(vec![0; 8], feedback, now);

        let shared = path(0).sender();
        let gates = flows.gates.controller_gates(&path(0), &flows.limits, now);
        gates.iter().any(|gate| gate.id.is_throttle_of(shared))
    };

    assert!(is_held_after(TIMED_OUT));
    assert!(!is_held_after(THROTTLED));
}

/// Returns a limited path with a backlog that had waited for this long at its last result.
fn with_backlog(waited_ms: u64) -> Path {
    let mut path = Path::after_timeouts(MILLISECOND);
    path.limit_after_success();

    for seq in (100..300).step_by(2) {
        let attempt = AttemptRef {
            released_at: Time(NOW.0.0 - waited_ms),
            ..reference(seq)
        };
        assert!(path.flows.push(&path.key, attempt));
    }
    path
}

#[test]
fn limited_backlog_is_offered_to_other_nodes_after_30_seconds_up_to_its_limit() {
    let path = with_backlog(29_999);
    assert!(path.flows.offload_candidates(path.now).is_empty());

    let mut path = with_backlog(30_000);
    let limit = path.flows.target_views(path.now)[0].concurrency_limit;
    let mut is_offered = |held: usize| {
        let mut candidates = path.flows.offload_candidates(path.now);
        let offer = path.flows.dequeue_for_offload(&mut candidates, |_| held);
        offer.is_some()
    };
    assert!(is_offered(limit - 1));
    assert!(!is_offered(limit));
}

#[test]
fn rejection_pauses_the_offers_of_a_limited_backlog_only() {
    let Path {
        mut flows,
        key: limited,
        now,
    } = with_backlog(30_000);
    let healthy = key("a", "u");
    assert!(flows.push(&healthy, reference(400)));

    let until = now + 200 * MILLISECOND;
    assert!(flows.pause_offers_if_limited(&limited, until, now));
    assert!(!flows.pause_offers_if_limited(&healthy, until, now));

    assert_eq!(flows.offload_candidates(now).len(), 1);
    assert_eq!(flows.offload_candidates(until).len(), 2);
}
