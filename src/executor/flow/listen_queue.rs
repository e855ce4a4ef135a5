//! Recognises a server whose listen queue is full, and finds how many connections it holds.
//!
//! Its host ignores further connections, which try again only after a second or more. A busy path
//! takes each place as soon as it becomes free, so every other path waits until it times out. No
//! controller notices that, because most of the busy path's deliveries succeed.
//!
//! A limit is a trial: if the queue was the cause, no more connections are ignored.

use std::time::Duration;

use super::target_feedback::{Signal, TargetFeedback};
use crate::bugs::{self, Bug};
use crate::executor::ConnectionAge;

/// A limit starts after this many ignored connections, unless a whole timeout passes between two.
const START_IGNORED: u32 = 8;
/// A server with a full queue keeps responding. After a longer silence, its host may have been down.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A limit begins to rise when no connection has been ignored for this many timeouts.
const HOLD_TIMEOUTS: u32 = 3;
/// It ends after this many, which is also how long a reused connection is remembered.
const END_AFTER_TIMEOUTS: u32 = 10;
/// A trial fails when this many connections are ignored under a limit of one. Other nodes may be slower
/// to find their limits.
const IGNORED_ALONE_MAX: u32 = 2;
/// After a trial has failed, the next waits for this many timeouts.
const PAUSE_TIMEOUTS: u32 = 6;
/// Each further failure doubles that pause, at most this many times.
const DOUBLINGS_MAX: u32 = 4;

/// Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct ListenQueue {
    /// The first and the last success of the latest series without a silence.
    serving_since: Duration,
    last_success: Option<Duration>,
    /// When a delivery last succeeded on a connection that an earlier one had used.
    last_reuse: Option<Duration>,
    /// The length of the latest series of ignored connections, and the longest wait among them.
    ignored: u32,
    pub timeout: Duration,
    last_ignored: Duration,
    limit: Option<Limit>,
    failed_trials: u32,
    paused_until: Duration,
}

#[derive(Debug)]
struct Limit {
    size: u32,
    /// What the next growth adds.
    step: u32,
    /// How many connections have been ignored at a size of one, since it last grew.
    ignored_alone: u32,
    since: Duration,
    last_cut: Duration,
    last_change: Duration,
}

impl ListenQueue {
    /// Returns how many deliveries may be in flight, if that is limited.
    pub fn limit(&self, now: Duration) -> Option<u32> {
        let limit = self.limit.as_ref()?;
        (now < self.last_ignored + self.memory()).then_some(limit.size)
    }

    /// Returns the limit for a scope that last timed out at this time. It holds only those that the queue
    /// has affected.
    pub fn limit_for(&self, last_timeout: Duration, now: Duration) -> Option<u32> {
        if last_timeout + self.timeout < self.limit.as_ref()?.since {
            return None;
        }
        self.limit(now)
    }

    fn memory(&self) -> Duration {
        END_AFTER_TIMEOUTS * self.timeout
    }

    /// Records the end of a delivery. `others` are still in flight, and more may wait on its path.
    pub fn record(
        &mut self,
        feedback: &TargetFeedback,
        others: u32,
        has_backlog: bool,
        now: Duration,
    ) {
        if self.limit(now).is_none() {
            self.limit = None;
        }

        if feedback.signal() == Signal::Success {
            self.on_success(feedback.connection, now);
        } else if feedback.was_ignored() {
            self.count_ignored(feedback.took, now);
            if has_backlog && self.may_be_full(now) {
                self.limit.get_or_insert(Limit::new(others, now));
            }
            self.lower_limit(others, now.saturating_sub(feedback.took), now);
        }
    }

    fn on_success(&mut self, connection: ConnectionAge, now: Duration) {
        if !self.is_serving(now) {
            self.serving_since = now;
        }
        self.last_success = Some(now);

        // A busy path takes no places in the queue of a server that keeps its connections open.
        if connection == ConnectionAge::Reused && !bugs::on(Bug::ListenLimitOutlastsReuse) {
            self.last_reuse = Some(now);
            self.limit = None;
        }

        // A connection too many shows only when it times out.
        if let Some(limit) = &mut self.limit
            && now >= self.last_ignored + HOLD_TIMEOUTS * self.timeout
            && now >= limit.last_change + self.timeout
        {
            limit.grow(now);
            self.failed_trials = 0;
        }
    }

    fn count_ignored(&mut self, waited: Duration, now: Duration) {
        if self.limit.is_none() && now > self.last_ignored + waited.max(self.timeout) {
            self.ignored = 0;
            self.timeout = Duration::ZERO;
        }

        self.ignored = self.ignored.saturating_add(1);
        self.timeout = self.timeout.max(waited);
        self.last_ignored = now;
    }

    fn is_serving(&self, now: Duration) -> bool {
        self.last_success.is_some_and(|at| now <= at + SILENCE_MAX)
    }

    fn may_be_full(&self, now: Duration) -> bool {
        let has_served_others =
            self.is_serving(now) && now >= self.serving_since + self.timeout / 2;
        let keeps_connections = self.last_reuse.is_some_and(|at| now < at + self.memory());

        self.ignored >= START_IGNORED
            && (has_served_others || bugs::on(Bug::SilentHostTakenForListenQueue))
            && !keeps_connections
            && now >= self.paused_until
            && !bugs::on(Bug::FullListenQueueIgnored)
    }

    fn lower_limit(&mut self, others: u32, started: Duration, now: Duration) {
        let Some(limit) = &mut self.limit else {
            return;
        };

        // A host that ignores a single connection is down, or is a balancer with a dead backend.
        limit.ignored_alone += u32::from(limit.size == 1 && started >= limit.last_change);
        let is_useless = limit.ignored_alone >= IGNORED_ALONE_MAX;
        if is_useless && !bugs::on(Bug::DeadBackendLimited) {
            let pause = PAUSE_TIMEOUTS * self.timeout * 2u32.pow(self.failed_trials);
            self.paused_until = now + pause;
            self.failed_trials = DOUBLINGS_MAX.min(self.failed_trials + 1);
            self.limit = None;
        } else {
            limit.lower(others, started, now);
        }
    }
}

impl Limit {
    fn new(size: u32, now: Duration) -> Limit {
        Limit {
            size,
            step: 1,
            ignored_alone: 0,
            since: now,
            last_cut: now,
            last_change: now,
        }
    }

    fn grow(&mut self, now: Duration) {
        self.size = self.size.saturating_add(self.step);
        self.step = self.step.saturating_mul(2);
        self.ignored_alone = 0;
        self.last_change = now;
    }

    /// An ignored connection is not replaced, so the size falls to what the queue holds. If that has not
    /// been enough, other nodes need room too.
    fn lower(&mut self, others: u32, started: Duration, now: Duration) {
        let mut size = self.size.min(others);
        if started >= self.last_cut && !bugs::on(Bug::ListenQueueKeptFull) {
            size /= 2;
            self.last_cut = now;
        }

        if size.max(1) != self.size {
            self.size = size.max(1);
            self.last_change = now;
        }
        self.step = 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::TargetHealth;

    const TIMEOUT: u64 = 10;

    /// Replays the ends of deliveries to a server with a backlog. Times are in seconds.
    #[derive(Default)]
    struct Replay(ListenQueue);

    impl Replay {
        fn end(&mut self, connection: ConnectionAge, others: u32, now: u64) {
            let is_accepted = connection != ConnectionAge::Unaccepted;
            let health = TargetHealth {
                succeeded: Some(is_accepted),
                has_capacity: Some(is_accepted),
            };
            let took = Duration::from_secs(if is_accepted { 0 } else { TIMEOUT });
            let feedback = TargetFeedback {
                connection,
                timed_out: !is_accepted,
                ..TargetFeedback::new(health, took)
            };

            self.0
                .record(&feedback, others, true, Duration::from_secs(now));
        }

        fn succeed(&mut self, times: impl IntoIterator<Item = u64>) {
            for now in times {
                self.end(ConnectionAge::New, 0, now);
            }
        }

        fn ignore(&mut self, count: u32, others: u32, now: u64) {
            for _ in 0..count {
                self.end(ConnectionAge::Unaccepted, others, now);
            }
        }

        fn limit(&self, now: u64) -> Option<u32> {
            self.0.limit(Duration::from_secs(now))
        }
    }

    #[test]
    fn limit_starts_after_eight_ignored_connections_while_others_are_served() {
        let limit_after = |successes: &[u64], ignored| {
            let mut replay = Replay::default();
            replay.succeed(successes.iter().copied());
            replay.ignore(ignored, 6, 20);
            replay.limit(20)
        };

        assert_eq!(limit_after(&[15], 8), Some(6));

        assert_eq!(limit_after(&[15], 7), None);
        assert_eq!(limit_after(&[14], 8), None);
        assert_eq!(limit_after(&[10, 16], 8), None);
    }

    #[test]
    fn limit_rises_after_three_timeouts_and_ends_after_ten() {
        let mut replay = Replay::default();
        replay.succeed([5]);
        replay.ignore(8, 6, 10);

        let sizes = [39, 40, 49, 50, 60, 109, 110].map(|now| {
            replay.succeed([now]);
            replay.limit(now).unwrap_or(0)
        });
        assert_eq!(sizes, [6, 7, 7, 9, 13, 21, 0]);
    }

    #[test]
    fn pause_after_a_failed_trial_doubles_four_times() {
        let mut replay = Replay::default();
        let mut starts = Vec::new();

        for now in (TIMEOUT..3_200).step_by(TIMEOUT as usize) {
            let was_limited = replay.limit(now).is_some();
            replay.succeed([now - 5, now]);
            replay.ignore(if was_limited { 1 } else { 8 }, 0, now);
            starts.extend((!was_limited && replay.limit(now).is_some()).then_some(now));
        }

        // Each trial lasts for two timeouts.
        let pauses = starts
            .windows(2)
            .map(|pair| pair[1] - pair[0] - 2 * TIMEOUT);
        assert_eq!(Vec::from_iter(pauses), [60, 120, 240, 480, 960, 960]);
    }
}
