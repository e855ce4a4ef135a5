//! Forecasts the number of occurrences per second across many schedules, to find load peaks.

use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::plan::{Occurrences, Plan};
use crate::model::limits::{OCCURRENCES_ENUMERATED_MAX, OCCURRENCES_LISTED_MAX};
use crate::model::{Span, Time};

/// The distribution of occurrences over the seconds of a time range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Forecast {
    pub from: Time,
    /// The exclusive end of the counted range. Earlier than requested if counting stopped at its
    /// limit on the number of occurrences.
    pub until: Time,
    pub occurrences: u64,
    /// The busiest seconds and their occurrence counts, busiest first.
    pub busiest: Vec<(Time, u64)>,
    /// Maps an occurrence count to the number of seconds with that count. Omits seconds without
    /// occurrences.
    pub histogram: BTreeMap<u64, u64>,
}

/// Counts the occurrences of all `plans` that fire in `from..until`, including jitter.
///
/// Plans are merged in time order, and enumeration stops after [`OCCURRENCES_ENUMERATED_MAX`]
/// occurrences, so the result is complete up to its `until`. `busiest` is the number of peak
/// seconds to list, at most [`OCCURRENCES_LISTED_MAX`].
pub fn forecast<'a>(
    plans: impl IntoIterator<Item = &'a Plan>,
    from: Time,
    until: Time,
    busiest: usize,
) -> Forecast {
    let mut counter = ForecastCounter::new(from, until);
    counter.add(plans);
    counter.finish(busiest)
}

/// Computes a [`Forecast`] from batches of plans, which need not be in memory together.
pub(crate) struct ForecastCounter {
    from: Time,
    until: Time,
    seconds: BTreeMap<u64, u64>,
}

impl ForecastCounter {
    pub(crate) fn new(from: Time, until: Time) -> ForecastCounter {
        let seconds = BTreeMap::new();
        ForecastCounter {
            from,
            until,
            seconds,
        }
    }

    /// Shortens the range if the batch has more than [`OCCURRENCES_ENUMERATED_MAX`] occurrences in
    /// it.
    pub(crate) fn add<'a>(&mut self, plans: impl IntoIterator<Item = &'a Plan>) {
        let from = self.from;
        let until = self.until;
        let mut heap: BinaryHeap<Reverse<(Time, usize)>> = BinaryHeap::new();
        let mut cursors: Vec<(&Plan, Occurrences<'a>)> = Vec::new();
        for plan in plans {
            // Start searching before the range, because jitter can delay an earlier occurrence into it.
            let early = Time(from.0.saturating_sub(plan.jitter().0));
            let mut occurrences = plan.since(early).without_limit();
            heap.extend(occurrences.next().map(|at| Reverse((at, cursors.len()))));
            cursors.push((plan, occurrences));
        }
        let mut enumerated = 0;
        while let Some(Reverse((planned, n))) = heap.pop() {
            if planned >= until {
                break;
            }
            if enumerated == OCCURRENCES_ENUMERATED_MAX {
                // The limit on enumerated occurrences is reached, so the current second is only partly
                // counted. End the forecast before that second.
                self.until = Time(planned.0 / 1_000 * 1_000);
                break;
            }
            enumerated += 1;
            let (plan, occurrences) = &mut cursors[n];
            let fires = plan.fires_at(planned);
            if fires >= from && fires < until {
                *self.seconds.entry(fires.0 / 1_000).or_default() += 1;
            }
            heap.extend(occurrences.next().map(|at| Reverse((at, n))));
        }
    }

    pub(crate) fn finish(mut self, busiest: usize) -> Forecast {
        self.seconds
            .retain(|second, _| second * 1_000 < self.until.0);
        summarise(self.from, self.until.max(self.from), &self.seconds, busiest)
    }
}

fn summarise(from: Time, until: Time, seconds: &BTreeMap<u64, u64>, busiest: usize) -> Forecast {
    let mut histogram = BTreeMap::new();
    for count in seconds.values() {
        *histogram.entry(*count).or_default() += 1;
    }
    let mut peaks: Vec<_> = seconds.iter().map(|(at, n)| (Reverse(*n), *at)).collect();
    peaks.sort_unstable();
    peaks.truncate(busiest.min(OCCURRENCES_LISTED_MAX));
    Forecast {
        from,
        until,
        occurrences: seconds.values().sum(),
        busiest: (peaks.into_iter())
            .map(|(Reverse(n), at)| (Time::default().plus(Span::seconds(at)), n))
            .collect(),
        histogram,
    }
}
