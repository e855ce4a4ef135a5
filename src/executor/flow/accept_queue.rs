//! Recognises an origin that answers on its open connections but is too busy to accept new ones, and
//! limits it to the connections that it has accepted.
//!
//! A blocked event loop behaves like that. To a controller it looks as if some tasks hung, because
//! successes overtake the timeouts. But each request that times out stays in the server's accept queue,
//! where it delays every later connection, whatever its path or application.

use std::collections::VecDeque;
use std::time::Duration;

use super::controller::Admission;
use super::target_feedback::{Signal, TargetFeedback};
use crate::bugs::{self, Bug};
use crate::executor::ConnectionAge;

/// A limit starts after this many timeouts in a row that only an accept queue explains.
const START_TIMEOUTS: u32 = 8;
/// A busy server also delays the requests on its open connections, by at least this share of the timeout.
const BUSY_DELAY: f64 = 0.03;
/// Connections that are opened within this time belong to one burst.
const BURST: Duration = Duration::from_millis(100);
/// A limit ends when nothing has timed out for this many timeouts.
const END_AFTER_TIMEOUTS: u32 = 5;

/// Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct AcceptQueue {
    /// The success on the newest connection, and the latest on a reused one.
    on_new: Exchange,
    on_reused: Exchange,
    /// When a task last hung on a reused connection while others succeeded.
    last_hang: Duration,
    /// How many new connections in a row have timed out, and how many of them only a queue explains.
    unanswered: u32,
    queued: u32,
    first_unanswered: Duration,
    last_unanswered: Duration,
    timeout: Duration,
    limit: Option<Limit>,
    /// When the deliveries in flight started, in order, except those that a limit did not cover.
    starts: VecDeque<Duration>,
}

/// How a delivery's path has fared before it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PathHistory {
    pub last_success: Option<Duration>,
    pub failures_in_a_row: u32,
    /// The lowest latency of a success, or zero.
    pub fastest: Duration,
    /// Whether it has at least three quarters of the slots.
    pub fills_slots: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Exchange {
    started: Duration,
    took: Duration,
}

impl Exchange {
    fn overtook(self, other: Exchange) -> bool {
        self.started >= other.started && self.took < other.took / 2
    }
}

#[derive(Debug)]
struct Limit {
    size: u32,
    timeout: Duration,
    since: Duration,
    last_change: Duration,
    last_timeout: Duration,
}

impl AcceptQueue {
    /// Returns how many deliveries may be in flight, if that is limited.
    pub fn limit(&self, now: Duration) -> Option<u32> {
        let limit = self.limit.as_ref()?;
        let end = limit.last_timeout + END_AFTER_TIMEOUTS * limit.timeout;
        (now < end || bugs::on(Bug::ConnectionLimitKept)).then_some(limit.size)
    }

    /// Returns the limit for a scope that last timed out at this time. It holds only those that the queue
    /// has affected, so that a wrong diagnosis delays no healthy path.
    pub fn limit_for(&self, last_timeout: Duration, now: Duration) -> Option<u32> {
        let limit = self.limit.as_ref()?;
        if last_timeout + END_AFTER_TIMEOUTS * limit.timeout < limit.since {
            return None;
        }
        self.limit(now)
    }

    /// Returns whether all recent new connections have timed out, for whatever reason.
    pub fn is_unanswered(&self, now: Duration) -> bool {
        self.unanswered >= START_TIMEOUTS && now < self.last_unanswered + 2 * self.timeout
    }

    /// Returns whether recent new connections may have timed out in an accept queue. They have not if a later one
    /// has been served, as happens behind a load balancer with a weak backend.
    pub fn may_be_long(&self, now: Duration) -> bool {
        let first_started = self.first_unanswered.saturating_sub(self.timeout);
        let was_skipped = self.on_new.started > first_started + BURST
            && !bugs::on(Bug::WeakBackendTakenForAcceptQueue);
        self.is_unanswered(now) && !was_skipped
    }

    pub fn on_start(&mut self, now: Duration) {
        let index = self.starts.partition_point(|start| *start <= now);
        self.starts.insert(index, now);
    }

    /// Returns how long a delivery counts against a limit. One that outlasts the timeout is a long job,
    /// whose connection the others cannot take turns on.
    fn counted_for(&self) -> Duration {
        let factor = if bugs::on(Bug::LongJobsFillConnections) {
            100
        } else {
            1
        };
        factor * self.timeout * 5 / 4
    }

    fn counted(&self, now: Duration) -> u32 {
        let cutoff = now.checked_sub(self.counted_for());
        let long_jobs = self.starts.partition_point(|start| Some(*start) <= cutoff);
        (self.starts.len() - long_jobs) as u32
    }

    /// Returns when fewer than `limit` deliveries will count, unless one ends earlier.
    pub fn admission(&self, limit: u32, now: Duration) -> Admission {
        match self.starts.iter().nth_back(limit as usize - 1) {
            Some(start) => Admission::from_time(*start + self.counted_for(), now),
            None => Admission::Now,
        }
    }

    /// Records the end of a delivery, with the time that [`AcceptQueue::on_start`] got for it, if any.
    pub fn record(
        &mut self,
        feedback: &TargetFeedback,
        path: PathHistory,
        started: Option<Duration>,
        now: Duration,
    ) {
        if let Some(index) = started.and_then(|start| self.starts.binary_search(&start).ok()) {
            self.starts.remove(index);
        }
        if self.limit(now).is_none() {
            self.limit = None;
        }

        if self.reveals_queue(feedback, path, now) && !bugs::on(Bug::AcceptQueueIgnored) {
            self.queued = 0;
            let others = self.counted(now);
            self.limit.get_or_insert(Limit {
                size: others + 2,
                timeout: self.timeout,
                since: now,
                last_change: now,
                last_timeout: now,
            });
        }
        if let Some(mut limit) = self.limit.take() {
            limit.adjust(feedback, self.counted(now), now);
            self.limit = Some(limit);
        }
    }

    /// Lowers the limit to one connection after a timeout, if the queue is long.
    ///
    /// The server accepts one connection in each turn of its loop, and every busy connection lengthens a
    /// turn. A node without an accepted connection would otherwise wait for this node's whole backlog.
    pub fn yield_to_peers(&mut self) {
        let is_long = self.unanswered >= START_TIMEOUTS || self.has_been_unanswered_for(1);
        if let Some(limit) = &mut self.limit
            && is_long
            && !bugs::on(Bug::AcceptQueueStarved)
        {
            limit.size = 1;
        }
    }

    /// Returns whether new connections have kept timing out for this multiple of the timeout.
    fn has_been_unanswered_for(&self, timeouts: u32) -> bool {
        self.unanswered > 0
            && self.last_unanswered >= self.first_unanswered + timeouts * self.timeout
    }

    /// Adds a delivery to the evidence, and returns whether that calls for a limit.
    fn reveals_queue(
        &mut self,
        feedback: &TargetFeedback,
        path: PathHistory,
        now: Duration,
    ) -> bool {
        let took = feedback.took;
        let exchange = Exchange {
            started: now.saturating_sub(took),
            took,
        };
        let signal = feedback.signal();

        match (signal, feedback.connection) {
            // A gateway that answers with 504 has accepted the connection.
            (Signal::TimedOut, ConnectionAge::New | ConnectionAge::Unaccepted)
                if feedback.status == 0 =>
            {
                if self.unanswered == 0 {
                    self.first_unanswered = now;
                }
                self.timeout = took;
                self.last_unanswered = now;
                self.unanswered = self.unanswered.saturating_add(1);
                self.queued += u32::from(self.was_queued(exchange, path));
                self.queued >= START_TIMEOUTS
            }
            (Signal::Success, ConnectionAge::Reused) => {
                // A path that seemed to hang works as soon as it gets an accepted connection.
                self.on_reused = exchange;
                let seemed_to_hang = path.failures_in_a_row >= START_TIMEOUTS
                    && path
                        .last_success
                        .is_none_or(|at| now > at + self.timeout / 2);
                let is_busy = took.saturating_sub(path.fastest) >= self.timeout.mul_f64(BUSY_DELAY);
                self.is_unanswered(now) && seemed_to_hang && is_busy
            }
            (Signal::Success, ConnectionAge::New) => {
                if exchange.started >= self.on_new.started {
                    self.on_new = exchange;
                }
                (self.unanswered, self.queued) = (0, 0);
                false
            }
            (Signal::TimedOut, ConnectionAge::Reused) if self.on_reused.took < took / 2 => {
                self.last_hang = now;
                (self.unanswered, self.queued) = (0, 0);
                self.limit = None;
                false
            }
            _ => false,
        }
    }

    /// Returns whether only an accept queue explains a timeout on a new connection.
    fn was_queued(&self, timed_out: Exchange, path: PathHistory) -> bool {
        let Exchange { started, took } = timed_out;
        let delay = self.on_reused.took.saturating_sub(path.fastest);
        let path_works = self.on_reused.overtook(timed_out) && path.last_success > Some(started);

        // A single open connection is hardly delayed. But if a backlog of tasks hung, one of them would
        // soon hang on that connection too.
        let is_backlog_stuck = path.fills_slots && self.has_been_unanswered_for(2);
        let is_busy = delay >= took.mul_f64(BUSY_DELAY) || is_backlog_stuck;

        // Connections are accepted in order, although those of one burst may arrive out of order.
        let was_skipped = self.on_new.started > started + BURST || self.on_new.overtook(timed_out);
        let tasks_hang = was_skipped || self.last_hang > started;

        is_busy && path_works && !tasks_hang
    }
}

impl Limit {
    fn adjust(&mut self, feedback: &TargetFeedback, others: u32, now: Duration) {
        let was_accepted = feedback.connection == ConnectionAge::New && feedback.status != 0;
        let is_probe_due = now >= self.last_change + self.timeout;
        self.size = match feedback.signal() {
            // The connection is not replaced.
            Signal::TimedOut => {
                self.last_timeout = now;
                self.size.min(others).max(1)
            }
            _ if bugs::on(Bug::ConnectionLimitKept) => return,
            // This is exponential, unless the server accepts only one connection at a time.
            _ if was_accepted => self.size.saturating_add(2),
            Signal::Success if is_probe_due => self.size.saturating_add(1),
            _ => return,
        };
        self.last_change = now;
    }
}
