//! Recognises a queue from the first round trip of a burst.
//!
//! Without a queue, the deliveries that replace a burst's first successes are as likely to be quick as the burst
//! was, however much the jobs vary. With one, they all wait behind the rest of the burst. On a node whose burst
//! has arrived behind those of the others, it is the other way round.

use std::time::Duration;

use super::Ending;

/// Fewer deliveries are no burst.
const SIZE_MIN: u32 = 16;
/// This many of its successes are compared, with up to twice as many later deliveries.
const COMPARED_MAX: usize = 64;
/// A burst is over once fewer deliveries than its size divided by this are in flight.
const ENDED_DIVISOR: usize = 4;
/// The [`evidence`] that shows a queue. It stands for a probability of about 0.7 %.
const EVIDENCE_MIN: f64 = 5.0;
/// The same in a cluster, where a false sign on any of three nodes would cut all of them.
const EVIDENCE_MIN_IN_CLUSTER: f64 = 6.1;
/// A success of the burst must be quicker than the later deliveries by this factor.
const BURST_LEAD: f64 = 1.1;
/// The same for a later delivery and the burst.
const LATER_LEAD: f64 = 1.3;
/// A smaller difference from the burst's fastest success is no queue that matters.
const DIFFERENCE_MIN: Duration = Duration::from_millis(150);

/// Deliveries that have all started between two successes. Times are on the monotonic clock.
#[derive(Debug)]
struct Comparison {
    size: usize,
    /// The last success before the burst, and the first after it.
    opened_at: Duration,
    closed_at: Duration,
    /// The latencies of its successes, in ascending order.
    latencies: Vec<Duration>,
    /// When the later deliveries started.
    later_starts: Vec<Duration>,
    fastest_later: Duration,
    /// How many of them have been clearly quicker than all of the burst.
    overtakers: usize,
}

impl Comparison {
    fn fastest(&self) -> Duration {
        self.latencies.first().copied().unwrap_or_default()
    }

    fn record(&mut self, success: Ending) {
        let took = success.took;
        if success.started() >= self.closed_at {
            self.fastest_later = self.fastest_later.min(took);
            self.overtakers +=
                usize::from(took.mul_f64(LATER_LEAD) + DIFFERENCE_MIN < self.fastest());
        } else if success.started() >= self.opened_at && self.latencies.len() < COMPARED_MAX {
            let index = self.latencies.partition_point(|other| *other < took);
            self.latencies.insert(index, took);
        }
    }

    /// Returns how unlikely it is that no later delivery has been as quick as the first ones of the burst.
    fn evidence_of_slower_ones(&self, now: Duration) -> f64 {
        // A later delivery counts as slower only once it has been in flight for that long.
        let elapsed = now.saturating_sub(self.closed_at);
        let latency = self.fastest_later.min(elapsed / 2);
        if latency <= self.fastest() + DIFFERENCE_MIN {
            return 0.0;
        }

        let quicker = latency.div_f64(BURST_LEAD);
        let quick = self.latencies.partition_point(|took| *took < quicker);
        let starts = &self.later_starts;
        let slower = starts.partition_point(|start| *start + latency < now);
        evidence(quick, self.size, slower)
    }

    fn shows_queue(&self, success: Ending) -> bool {
        let evidence_min = if success.has_followers {
            EVIDENCE_MIN_IN_CLUSTER
        } else {
            EVIDENCE_MIN
        };

        let later = self.later_starts.len();
        self.evidence_of_slower_ones(success.now) >= evidence_min
            || evidence(self.overtakers, later, self.size) >= evidence_min
    }
}

/// If latencies do not depend on the order of the starts, the `quickest` few of two groups are all in one of
/// them with a probability of about `(size / (size + others))^quickest`. Returns its negative natural logarithm.
fn evidence(quickest: usize, size: usize, others: usize) -> f64 {
    quickest as f64 * (others as f64 / size.max(1) as f64).ln_1p()
}

#[derive(Debug, Default)]
pub(super) struct Onset {
    last_success: Duration,
    /// How many deliveries have started since then.
    starts: u32,
    comparison: Option<Box<Comparison>>,
}

impl Onset {
    pub fn new(in_flight: u32, last_success: Duration) -> Onset {
        Onset {
            last_success,
            starts: in_flight,
            comparison: None,
        }
    }

    /// Records the start of a delivery that meets this many others.
    pub fn on_start(&mut self, others: usize, now: Duration) {
        self.starts = self.starts.saturating_add(1);

        // Once most of a burst has ended without being replaced, later deliveries say nothing about it.
        self.comparison.take_if(|comparison| {
            others < comparison.size / ENDED_DIVISOR
                || comparison.later_starts.len() >= 2 * COMPARED_MAX
        });
        if let Some(comparison) = &mut self.comparison {
            comparison.later_starts.push(now);
        }
    }

    /// Records a failure, which must not count as a later delivery that is still in flight.
    pub fn on_error(&mut self, failure: Ending) {
        if let Some(comparison) = &mut self.comparison
            && failure.started() >= comparison.closed_at
            && !comparison.later_starts.is_empty()
        {
            comparison.later_starts.remove(0);
        }
    }

    /// Records a success, and returns true once if the latest burst has met a queue.
    pub fn shows_queue(&mut self, success: Ending) -> bool {
        let size = std::mem::take(&mut self.starts).min(success.in_flight);
        let opened_at = std::mem::replace(&mut self.last_success, success.now);
        if size >= SIZE_MIN && success.started() >= opened_at && self.comparison.is_none() {
            self.comparison = Some(Box::new(Comparison {
                size: size as usize,
                opened_at,
                closed_at: success.now,
                latencies: Vec::new(),
                later_starts: Vec::new(),
                fastest_later: Duration::MAX,
                overtakers: 0,
            }));
        }

        let Some(comparison) = &mut self.comparison else {
            return false;
        };
        comparison.record(success);

        let shows_queue = comparison.shows_queue(success);
        if shows_queue {
            self.comparison = None;
        }
        shows_queue
    }
}
