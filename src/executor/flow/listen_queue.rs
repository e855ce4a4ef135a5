//! Recognises a server whose listen queue is full, and slows down for a while to make room in it.
//!
//! Its host ignores further connections, which try again only after a second or more. A busy path
//! takes each place as soon as it becomes free, so every other path waits until it times out. No
//! controller notices that, because most of the busy path's deliveries succeed.
//!
//! A balancer with a dead backend looks the same. The remedy is therefore brief and mild, and limits the
//! rate, since a few ignored connections would fill a limit on the concurrency.

use std::collections::VecDeque;
use std::time::Duration;

use super::controller::Admission;
use super::rate_limiter::{RateLimiter, RateSpacing};
use super::target_feedback::{Signal, TargetFeedback};
use crate::bugs::{self, Bug};
use crate::executor::ConnectionAge;

/// The queue is full if this many connections that were open together are ignored, and half of all those.
const IGNORED_MIN: u32 = 8;
/// A slowdown allows this share of the rate at which the server has been answering, for this long.
const RATE_SHARE: f64 = 0.75;
const SLOWDOWN_TIME: Duration = Duration::from_secs(15);
/// That rate is measured while a connection was ignored, but over at most this many seconds.
const MEASURED_SECONDS_MAX: u64 = 30;

/// Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct ListenQueue {
    /// The latest seconds with successes on new connections, and the number of those.
    successes: VecDeque<(u64, u32)>,
    /// When a delivery last succeeded on a connection that an earlier one had used.
    last_reuse: Duration,
    wave: Wave,
    slowdown: Option<Slowdown>,
}

/// Ignored connections that were all open when the first of them timed out.
#[derive(Debug, Default)]
struct Wave {
    since: Duration,
    /// All deliveries that were in flight then.
    in_flight: u32,
    ignored: u32,
}

#[derive(Debug)]
struct Slowdown {
    rate: f64,
    limiter: RateLimiter,
    /// When the connection was opened whose timeout has caused it.
    full_since: Duration,
    until: Duration,
}

impl ListenQueue {
    #[inline]
    pub fn is_slowed(&self, now: Duration) -> bool {
        self.slowdown
            .as_ref()
            .is_some_and(|slowdown| now < slowdown.until)
    }

    /// Returns how many deliveries a second may start, and when the next may, for a scope that last timed
    /// out at this time. A slowdown holds only those that the queue has affected.
    pub fn limit_for(&self, last_timeout: Duration, now: Duration) -> Option<(f64, Admission)> {
        let slowdown = self.slowdown.as_ref()?;
        if now >= slowdown.until || last_timeout < slowdown.full_since {
            return None;
        }

        let spacing = RateSpacing::per_second(slowdown.rate);
        let opens_at = slowdown.limiter.opens_at(spacing).min(slowdown.until);
        Some((slowdown.rate, Admission::from_time(opens_at, now)))
    }

    /// Counts the start of a delivery that [`ListenQueue::limit_for`] covers.
    pub fn on_start(&mut self, now: Duration) {
        if let Some(slowdown) = &mut self.slowdown {
            let spacing = RateSpacing::per_second(slowdown.rate);
            slowdown.limiter.take(spacing, now);
        }
    }

    /// Records the end of one of the deliveries `in_flight`. `has_backlog` says whether tasks wait on its path.
    pub fn record(
        &mut self,
        feedback: &TargetFeedback,
        in_flight: u32,
        has_backlog: bool,
        now: Duration,
    ) {
        if feedback.signal() == Signal::Success {
            self.on_success(feedback.connection, now);
            return;
        }

        // The rate during a slowdown is no measure of the server, so one cannot lead to a lower one.
        let started = now.saturating_sub(feedback.took);
        let is_news = self
            .slowdown
            .as_ref()
            .is_none_or(|slowdown| started >= slowdown.until || bugs::on(Bug::SlowdownsCompound));
        if !feedback.was_ignored() || !is_news {
            return;
        }

        // A busy path takes no places in the queue of a server that keeps its connections open.
        let are_most_ignored = self.wave.add(started, in_flight, now);
        if are_most_ignored
            && has_backlog
            && self.last_reuse <= started
            && !bugs::on(Bug::FullListenQueueIgnored)
            && let Some(rate) = self.steady_rate(started, now)
        {
            self.slowdown = Some(Slowdown {
                rate: RATE_SHARE * rate,
                limiter: RateLimiter::default(),
                full_since: started,
                until: now + SLOWDOWN_TIME,
            });
        }
    }

    fn on_success(&mut self, connection: ConnectionAge, now: Duration) {
        if connection == ConnectionAge::Reused {
            self.last_reuse = now;
            return;
        }

        match self.successes.back_mut() {
            Some((second, count)) if *second == now.as_secs() => *count += 1,
            _ => self.successes.push_back((now.as_secs(), 1)),
        }
        if self.successes.len() as u64 > MEASURED_SECONDS_MAX + 1 {
            self.successes.pop_front();
        }
    }

    /// Returns the successes per second since `start`, if each half of that time has had a third of them.
    /// A server with a full queue keeps answering, unlike a host that has been down.
    fn steady_rate(&self, start: Duration, now: Duration) -> Option<f64> {
        let end = now.as_secs();
        let half = (end - start.as_secs()).min(MEASURED_SECONDS_MAX) / 2;
        let count_from = |first: u64| -> u32 {
            let is_included = |(second, _): &&(u64, u32)| (first..first + half).contains(second);
            self.successes
                .iter()
                .filter(is_included)
                .map(|(_, count)| count)
                .sum()
        };

        let (earlier, later) = (count_from(end - 2 * half), count_from(end - half));
        let total = earlier + later;
        let is_steady =
            3 * earlier.min(later) >= total || bugs::on(Bug::SilentHostTakenForListenQueue);

        (is_steady && total > 0).then(|| f64::from(total) / (2 * half) as f64)
    }
}

impl Wave {
    /// Counts an ignored connection, and returns whether there have been enough.
    fn add(&mut self, started: Duration, in_flight: u32, now: Duration) -> bool {
        if started >= self.since {
            *self = Wave {
                since: now,
                in_flight,
                ignored: 0,
            };
        }

        self.ignored += 1;
        let are_most = 2 * self.ignored >= self.in_flight || bugs::on(Bug::FewIgnoredSlowDown);
        self.ignored >= IGNORED_MIN && are_most
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::TargetHealth;

    /// A server with a backlog that ignores connections from the time zero until they time out.
    #[derive(Clone, Copy)]
    struct Incident {
        timeout: u64,
        /// The successes per second in each half of that time.
        successes: [u32; 2],
        connection: ConnectionAge,
        ignored: u32,
        in_flight: u32,
    }

    const FULL: Incident = Incident {
        timeout: 10,
        successes: [16, 8],
        connection: ConnectionAge::New,
        ignored: 8,
        in_flight: 16,
    };

    fn feedback(connection: ConnectionAge, seconds: u64) -> TargetFeedback {
        let is_accepted = connection != ConnectionAge::Unaccepted;
        let health = TargetHealth {
            succeeded: Some(is_accepted),
            has_capacity: Some(is_accepted),
        };

        TargetFeedback {
            connection,
            timed_out: !is_accepted,
            ..TargetFeedback::new(health, Duration::from_secs(seconds))
        }
    }

    impl Incident {
        /// Returns the rate that is allowed this many seconds after the timeouts.
        fn rate_after(self, seconds: u64) -> Option<f64> {
            let mut queue = ListenQueue::default();
            for second in 0..self.timeout {
                for _ in 0..self.successes[(2 * second / self.timeout) as usize] {
                    let now = Duration::from_secs(second);
                    queue.record(&feedback(self.connection, 0), self.in_flight, true, now);
                }
            }

            let timed_out_at = Duration::from_secs(self.timeout);
            let ignored = feedback(ConnectionAge::Unaccepted, self.timeout);
            for _ in 0..self.ignored {
                queue.record(&ignored, self.in_flight, true, timed_out_at);
            }

            let limit = queue.limit_for(timed_out_at, timed_out_at + Duration::from_secs(seconds));
            limit.map(|(rate, _)| rate)
        }
    }

    #[test]
    fn slowdown_allows_three_quarters_of_the_rate_for_15_seconds() {
        assert_eq!(FULL.rate_after(14), Some(9.0));
        assert_eq!(FULL.rate_after(15), None);
    }

    #[test]
    fn rate_is_that_of_the_last_30_seconds() {
        let incident = Incident {
            timeout: 60,
            ..FULL
        };
        assert_eq!(incident.rate_after(0), Some(6.0));
    }

    #[test]
    fn full_queue_needs_all_of_its_signs() {
        let incidents = [
            Incident {
                ignored: 7,
                in_flight: 14,
                ..FULL
            },
            Incident {
                in_flight: 17,
                ..FULL
            },
            Incident {
                successes: [17, 8],
                ..FULL
            },
            Incident {
                connection: ConnectionAge::Reused,
                ..FULL
            },
        ];

        assert_eq!(incidents.map(|incident| incident.rate_after(0)), [None; 4]);
    }
}
