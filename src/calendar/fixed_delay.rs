//! Plans with a fixed delay, whose next occurrence follows the end of the previous run.
//!
//! Only the next occurrence of such a plan can be known. Previews show it as an interval, as if runs
//! took no time.

use super::plan::{Plan, PlanRule};
use crate::model::{Span, Time};

impl Plan {
    /// Marks the plan's interval as a fixed delay, if there is one.
    pub(crate) fn with_fixed_delay(mut self, delay: Option<Span>) -> Plan {
        self.fixed_delay = delay;
        self
    }

    pub(crate) fn fixed_delay(&self) -> Option<Span> {
        self.fixed_delay
    }

    /// Returns the first instant after `time` that `start`, `end` and `exclude` allow.
    pub(crate) fn first_allowed_after(&self, time: Time) -> Option<Time> {
        let (start, end) = self.active_range;
        let first = self.next_interval_time(start.max(time.0 as i64 + 1), Some)?;
        (first < end).then_some(Time(first as u64))
    }

    /// If the plan has a fixed delay, makes its occurrences begin as soon as possible after `time`.
    pub(crate) fn resuming_after(mut self, time: Time) -> Plan {
        if self.fixed_delay.is_none() {
            return self;
        }
        let first = self.first_allowed_after(time);
        self.active_range.0 = first.map_or(self.active_range.1, |first| first.0 as i64);
        for (_, rule) in &mut self.rules {
            if let PlanRule::Every(every) = rule {
                every.anchor = self.active_range.0;
            }
        }
        if first.is_none() {
            self.rules.clear();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn occurrences_resume_within_start_and_end() {
        let plan =
            r#"{"fixed_delay":"10s","start":"1970-01-01T00:00:05Z","end":"1970-01-01T00:00:30Z"}"#;
        let plan = Plan::from_text("a.b", plan).unwrap();
        let times = |after| -> Vec<u64> {
            let plan = plan.clone().resuming_after(Time(after));
            plan.after(Time(0)).map(|at| at.0).collect()
        };
        assert_eq!(times(0), [5_000, 15_000, 25_000]);
        assert_eq!(times(12_344), [12_345, 22_345]);
        assert_eq!(times(29_999), [0; 0]);
    }
}
