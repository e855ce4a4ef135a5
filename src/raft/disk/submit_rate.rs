//! Derives the sustained submit rate from the stored tasks.
//!
//! Sequence numbers count submits, and each task records when it was created. A binary search thus
//! gives the number of submits in any period whose tasks are still retained. Nothing is sampled
//! over time, so a node that has just started gets the same result as one that has run for weeks.

use std::ops::Range;

use crate::model::{Seq, Span, Time};
use crate::state::StoreFault;

/// A window is divided into this many parts. A one-off burst shorter than a part touches at most
/// two, and so does not move their median.
const PARTS: u64 = 5;
/// A shorter window would mistake a bulk load for a steady rate.
const WINDOW_MIN: Span = Span::hours(1);
/// With parts of one day, daily peaks and nightly batches count in proportion.
const WINDOW_MAX: Span = Span::days(PARTS);
/// A rate that has lasted throughout this period counts before the median has caught up.
const RECENT_WINDOW: Span = Span::days(1);
/// The number of tasks from which the average delay is estimated.
const DELAY_SAMPLES: u64 = 32;
/// Longer delays count as this, so that one task that is due in years does not decide the average.
const DELAY_MAX: Span = Span::days(30);

/// The load that a cluster has been under for a while.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct SubmitRate {
    pub(super) per_second: f64,
    /// The average time from a submit until the task is due or finished.
    pub(super) delay: Span,
}

/// What is read of a stored task.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskTimes {
    pub(super) seq: Seq,
    pub(super) created: Time,
    /// When the task is due, or has finished.
    pub(super) at: Time,
}

/// The submits so far, as far as their tasks are stored.
pub(super) struct SubmitHistory<F> {
    /// The number of tasks ever created, which is the highest sequence number.
    pub(super) submitted: u64,
    /// Returns the first stored task with at least the given sequence number.
    pub(super) first_from: F,
}

/// One part of a window.
struct Part {
    seqs: Range<u64>,
    per_second: f64,
}

impl<F: Fn(Seq) -> Result<Option<TaskTimes>, StoreFault>> SubmitHistory<F> {
    /// Returns `None` if finished tasks are retained too briefly to tell.
    pub(super) fn rate(
        &self,
        now: Time,
        retention: Span,
    ) -> Result<Option<SubmitRate>, StoreFault> {
        if retention < WINDOW_MIN {
            return Ok(None);
        }
        let oldest = (self.first_from)(Seq(1))?;
        let age = oldest.map_or(Span::ZERO, |task| now.since(task.created));
        let window = age.clamp(WINDOW_MIN, retention.min(WINDOW_MAX));
        let mut part = self
            .sorted_parts(now, window)?
            .swap_remove(PARTS as usize / 2);
        if window > RECENT_WINDOW {
            let slowest = self.sorted_parts(now, RECENT_WINDOW)?.swap_remove(0);
            if slowest.per_second > part.per_second {
                part = slowest;
            }
        }
        Ok(Some(SubmitRate {
            per_second: part.per_second,
            delay: self.average_delay(part.seqs)?,
        }))
    }

    /// Divides the `window` before `now`. Returns the parts, slowest first.
    fn sorted_parts(&self, now: Time, window: Span) -> Result<Vec<Part>, StoreFault> {
        let length = Span(window.0 / PARTS);
        let parts_ago = |count: u64| Time(now.0.saturating_sub(count * length.0));
        let mut start = self.first_created_from(parts_ago(PARTS), 1)?;
        let mut parts = Vec::new();
        for later_parts in (0..PARTS).rev() {
            let end = self.first_created_from(parts_ago(later_parts), start)?;
            parts.push(Part {
                seqs: start..end,
                per_second: (end - start) as f64 / length.std().as_secs_f64(),
            });
            start = end;
        }
        parts.sort_by_key(|part| part.seqs.end - part.seqs.start);
        Ok(parts)
    }

    /// Returns the first sequence number from `low` on whose task is stored and was created at or
    /// after `time`, or else the one after all stored tasks.
    fn first_created_from(&self, time: Time, mut low: u64) -> Result<u64, StoreFault> {
        let mut high = self.submitted + 1;
        let mut found = None;
        while low < high {
            let middle = low.midpoint(high);
            match (self.first_from)(Seq(middle))? {
                Some(task) if task.created < time => low = task.seq.0 + 1,
                task => {
                    found = task;
                    high = middle;
                }
            }
        }
        Ok(found.map_or(low, |task| task.seq.0.max(low)))
    }

    fn average_delay(&self, seqs: Range<u64>) -> Result<Span, StoreFault> {
        let count = seqs.end - seqs.start;
        let samples = count.min(DELAY_SAMPLES);
        let mut sum = 0;
        for sample in 0..samples {
            let task = (self.first_from)(Seq(seqs.start + count * sample / samples))?;
            sum += task.map_or(0, |task| task.at.since(task.created).min(DELAY_MAX).0);
        }
        Ok(Span(sum / samples.max(1)))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const NOW: Time = Time(1_000 * Span::days(1).0);
    const WEEK: Span = Span::days(7);
    const DELAY: Span = Span::minutes(30);

    /// A period, and the submits per second during it.
    type Period = (Span, u64);

    /// Measures a cluster whose `periods` end now, and whose tasks are purged after `retention`.
    fn measure(periods: &[Period], delay: Span, retention: Span) -> Option<SubmitRate> {
        let mut at = NOW.0 - periods.iter().map(|(length, _)| length.0).sum::<u64>();
        let mut next = 1;
        let mut spans = Vec::new();
        for (length, rate) in periods {
            let end = next + length.0 / 1_000 * rate;
            spans.push((next..end, at, *rate));
            next = end;
            at += length.0;
        }
        let task = |seq: u64| {
            let (seqs, start, rate) = spans.iter().find(|(seqs, ..)| seqs.contains(&seq))?;
            let created = Time(start + (seq - seqs.start) * 1_000 / rate);
            Some(TaskTimes {
                seq: Seq(seq),
                created,
                at: created.plus(delay),
            })
        };
        let mut stored = 1..next;
        let mut high = next;
        while stored.start < high {
            let middle = stored.start.midpoint(high);
            if task(middle).unwrap().at.plus(retention) < NOW {
                stored.start = middle + 1;
            } else {
                high = middle;
            }
        }
        let reads = Cell::new(0);
        let history = SubmitHistory {
            submitted: next - 1,
            first_from: |seq: Seq| {
                reads.set(reads.get() + 1);
                Ok(task(seq.0.max(stored.start)))
            },
        };
        let rate = history.rate(NOW, retention).unwrap();
        assert!(reads.get() < 500, "{} reads", reads.get());
        rate
    }

    fn per_second(periods: &[Period]) -> f64 {
        measure(periods, DELAY, WEEK).unwrap().per_second.round()
    }

    #[test]
    fn finds_a_steady_rate_in_a_young_and_in_an_old_cluster() {
        for age in [Span::minutes(40), Span::hours(9), Span::days(400)] {
            for retention in [WINDOW_MIN, Span::days(2), WEEK] {
                let rate = measure(&[(age, 100)], DELAY, retention).unwrap();
                assert_eq!((rate.per_second.round(), rate.delay), (100.0, DELAY));
            }
        }
    }

    #[test]
    fn ignores_a_one_off_burst() {
        let burst = (Span::minutes(10), 40_000);
        assert_eq!(per_second(&[]), 0.0);
        for minutes_since in [0, 7, 30, 600, 1_435, 3_000] {
            let since = Span::minutes(minutes_since);
            assert_eq!(per_second(&[burst, (since, 0)]), 0.0);
            assert_eq!(per_second(&[(WEEK, 20), burst, (since, 20)]), 20.0);
        }
    }

    #[test]
    fn counts_a_nightly_batch() {
        let day = [(Span::hours(1), 2_400), (Span::hours(23), 0)];
        assert_eq!(per_second(&day.repeat(9)), 100.0);
    }

    #[test]
    fn follows_a_rise_within_a_day_and_a_stop_within_three() {
        assert_eq!(per_second(&[(WEEK, 10), (RECENT_WINDOW, 500)]), 500.0);
        assert_eq!(per_second(&[(WEEK, 500), (Span::days(3), 0)]), 0.0);
    }

    #[test]
    fn limits_the_delay_and_needs_an_hour_of_retention() {
        let periods = [(WEEK, 1)];
        let rate = measure(&periods, Span::days(3_650), WEEK).unwrap();
        assert_eq!(rate.delay, DELAY_MAX);
        assert_eq!(measure(&periods, DELAY, Span(WINDOW_MIN.0 - 1)), None);
    }
}
