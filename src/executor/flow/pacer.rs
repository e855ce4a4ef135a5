//! Finds the rate that a receiver accepts from its 429 responses.
//!
//! Pacing starts once several different tasks were rejected, at the rate that was just accepted.
//! About once a second, the rate is set to the share of it that the receiver accepted, plus a margin
//! that probes for more. Without rejections it grows ever faster, and after a minute pacing ends.

use std::collections::VecDeque;
use std::time::Duration;

use super::rate_limiter::{RateLimiter, RateSpacing};
use crate::model::Seq;

/// Pacing starts when this many different tasks were rejected within [`START_WINDOW`].
const START_TASKS: usize = 3;
const START_WINDOW: Duration = Duration::from_secs(10);
/// Pacing ends after this long without a rejection.
const END_AFTER: Duration = Duration::from_secs(60);
/// The bounds of the rate, per second.
const RATE_RANGE: (f64, f64) = (1.0, 1e6);
/// The rate is adjusted when both this time has passed and [`SAMPLE_MIN`] requests were sent.
const ADJUST_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLE_MIN: u32 = 5;
/// It is adjusted earlier after this many rejections, if they are the majority.
const EARLY_REJECTIONS: u32 = 20;
/// One adjustment keeps at least this share of the rate.
const DECREASE_MAX: f64 = 0.25;
/// The margin on top of the accepted rate, by the number of consecutive intervals without a
/// rejection. The first also bounds the share of requests that are wasted.
const GROWTH: [f64; 6] = [1.05, 1.05, 1.1, 1.25, 1.5, 2.0];

/// The pacing of one application's deliveries to one origin.
#[derive(Debug)]
pub(super) struct Pacer {
    /// Until pacing starts, the tasks that were rejected recently.
    rejected_tasks: VecDeque<(Duration, Seq)>,
    is_active: bool,
    /// Deliveries per second.
    rate: f64,
    limiter: RateLimiter,
    sample: Sample,
    /// The number of consecutive samples without a rejection, or `None` during the first sample.
    clean_samples: Option<usize>,
    last_rejection: Duration,
    /// When a delivery that this pacer covers last succeeded.
    pub last_progress: Option<Duration>,
}

#[derive(Debug, Default)]
struct Sample {
    since: Duration,
    sent: u32,
    rejected: u32,
}

impl Pacer {
    pub fn new(now: Duration) -> Pacer {
        Pacer {
            rejected_tasks: VecDeque::new(),
            is_active: false,
            rate: 0.0,
            limiter: RateLimiter::default(),
            sample: Sample::default(),
            clean_samples: None,
            last_rejection: now,
            last_progress: None,
        }
    }

    /// Returns the rate per second, if deliveries are paced.
    pub fn rate(&self, now: Duration) -> Option<f64> {
        let rate = self.rate.clamp(RATE_RANGE.0, RATE_RANGE.1);
        (self.is_active && !self.has_ended(now)).then_some(rate)
    }

    pub fn has_ended(&self, now: Duration) -> bool {
        now >= self.last_rejection + END_AFTER
    }

    /// Returns when the next delivery may start, or `None` if it may start now.
    pub fn closed_until(&mut self, now: Duration) -> Option<Duration> {
        let spacing = RateSpacing::per_second(self.rate(now)?);
        self.limiter.closed_until(spacing, now)
    }

    /// Records the start of a delivery, and returns whether it is paced.
    pub fn on_start(&mut self, now: Duration) -> bool {
        if self.sample.sent >= SAMPLE_MIN && now >= self.sample.since + ADJUST_INTERVAL {
            self.adjust(now);
        }
        let Some(rate) = self.rate(now) else {
            return false;
        };
        self.limiter.take(RateSpacing::per_second(rate), now);
        self.sample.sent += 1;
        true
    }

    /// Undoes the start of a paced delivery that sent nothing.
    pub fn refund(&mut self, now: Duration) {
        if let Some(rate) = self.rate(now) {
            self.limiter.refund(RateSpacing::per_second(rate));
            self.sample.sent = self.sample.sent.saturating_sub(1);
        }
    }

    /// Adds requests that the receiver accepted within a second to the first estimate of the rate.
    pub fn add_accepted(&mut self, count: u32) {
        if self.clean_samples.is_none() {
            self.rate += f64::from(count);
        }
    }

    pub fn on_progress(&mut self, was_paced: bool, now: Duration) {
        self.last_progress = Some(now);
        if self.is_active && !was_paced {
            self.add_accepted(1);
        }
    }

    /// `accepted` is how many requests of the task's path class succeeded in the last second.
    pub fn on_rejection(&mut self, (seq, accepted): (Seq, u32), was_paced: bool, now: Duration) {
        self.last_rejection = now;
        if was_paced {
            self.sample.rejected += 1;
            if self.sample.rejected >= EARLY_REJECTIONS.max(self.sample.sent / 2) {
                self.adjust(now);
            }
        } else if !self.is_active {
            let recent = &mut self.rejected_tasks;
            recent.retain(|(at, task)| *task != seq && now < *at + START_WINDOW);
            recent.push_back((now, seq));
            if recent.len() >= START_TASKS {
                self.is_active = true;
                self.sample.since = now;
                self.add_accepted(accepted);
            }
        }
    }

    fn adjust(&mut self, now: Duration) {
        let Sample { sent, rejected, .. } = self.sample;
        let clean = match rejected {
            0 => self.clean_samples.unwrap_or(0) + 1,
            _ => 0,
        };
        // Requests without a response yet count as accepted, since rejections return first.
        let accepted = 1.0 - f64::from(rejected) / f64::from(sent.max(1));
        let factor = accepted.max(DECREASE_MAX) * GROWTH[clean.min(GROWTH.len() - 1)];
        self.rate = self.rate.clamp(RATE_RANGE.0, RATE_RANGE.1) * factor;
        self.clean_samples = Some(clean);
        self.sample = Sample {
            since: now,
            ..Sample::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(100);

    fn active(accepted: u32) -> Pacer {
        let mut pacer = Pacer::new(START);
        (0..3).for_each(|n| pacer.on_rejection((Seq(n), accepted), false, START));
        pacer
    }

    /// Delivers `tasks` to a receiver that accepts `limit` requests per calendar second. Returns the
    /// number of rejections and the time taken.
    fn deliver(mut pacer: Pacer, limit: u32, tasks: u32) -> (u32, f64) {
        let mut now = START;
        let mut window = (0, 0);
        let mut done = 0;
        let mut rejected = 0;
        while done < tasks {
            now = pacer.closed_until(now).unwrap_or(now) + Duration::from_micros(10);
            let paced = pacer.on_start(now);
            window = (
                now.as_secs(),
                if window.0 == now.as_secs() {
                    window.1 + 1
                } else {
                    1
                },
            );
            if window.1 <= limit {
                done += 1;
                pacer.on_progress(paced, now);
            } else {
                rejected += 1;
                pacer.on_rejection((Seq(0), 0), paced, now);
            }
        }
        (rejected, (now - START).as_secs_f64())
    }

    #[test]
    fn converges_from_any_first_estimate() {
        for (estimate, limit) in [(5, 5), (0, 5), (500, 5), (0, 1_000), (20_000, 1_000)] {
            let tasks = 200 * limit;
            let (rejected, seconds) = deliver(active(estimate), limit, tasks);
            assert!(
                rejected < tasks / 5,
                "{estimate} for {limit}: {rejected} rejections"
            );
            assert!(seconds < 240.0, "{estimate} for {limit}: {seconds} s");
        }
    }

    #[test]
    fn one_rejected_task_does_not_start_pacing() {
        let mut pacer = Pacer::new(START);
        (0..50).for_each(|_| pacer.on_rejection((Seq(7), 0), false, START));
        assert_eq!(pacer.rate(START), None);
    }

    #[test]
    fn pacing_ends_without_rejections() {
        let pacer = active(5);
        assert_eq!(pacer.rate(START), Some(5.0));
        assert_eq!(pacer.rate(START + END_AFTER), None);
    }
}
