//! A random part of a backlog, whose tasks are due in an order unrelated to that of their submits.

use std::ops::Range;

/// About `tasks` of the tasks numbered below `of`, due evenly over `span_ms` from `from_ms`.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub tasks: u64,
    pub of: u64,
    pub from_ms: u64,
    pub span_ms: u64,
}

impl Sample {
    /// Returns a task's due time in epoch milliseconds, if the task is part of the sample.
    pub fn due_ms(self, number: u64) -> Option<u64> {
        let hash = xxhash_rust::xxh3::xxh3_128(&number.to_le_bytes());
        let is_chosen = hash as u64 % self.of < self.tasks;
        is_chosen.then(|| self.from_ms + (hash >> 64) as u64 % self.span_ms)
    }

    /// Returns exactly how many of the sample's tasks are due within `period`.
    pub fn count_due(self, period: Range<u64>) -> u64 {
        let due = (0..self.of).filter_map(|number| self.due_ms(number));
        due.filter(|due| period.contains(due)).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_is_spread_over_the_store_and_its_period() {
        let sample = Sample {
            tasks: 2_000,
            of: 40_000,
            from_ms: 1_000,
            span_ms: 100,
        };
        assert_eq!(
            sample.count_due(1_000..1_100),
            sample.count_due(0..u64::MAX)
        );
        assert!((1_800..2_200).contains(&sample.count_due(1_000..1_100)));
        let first_half = Sample {
            tasks: 1_000,
            of: 20_000,
            ..sample
        };
        assert!((400..600).contains(&first_half.count_due(1_050..1_100)));
    }
}
