//! Fixed-interval schedules (`every`). They count elapsed time, so they ignore time zones and never
//! drift.

use super::error::PlanError;
use super::name_hash;
use crate::model::Span;
use crate::model::limits::EVERY_MIN;

/// A fixed interval, optionally shifted by an offset: `90s`, `90s phase 10s` or `90s phase H`,
/// where `H` derives the offset from a hash of the schedule's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FixedInterval {
    period: i64,
    /// How far occurrences are shifted from `anchor`, in milliseconds. Less than the period.
    phase: i64,
    /// The time from which periods are counted: the plan's start, or the Unix epoch.
    pub(super) anchor: i64,
}

impl FixedInterval {
    pub fn parse(
        json_path: &str,
        text: &str,
        schedule_name: &str,
        anchor: i64,
    ) -> Result<FixedInterval, PlanError> {
        let invalid = |found: &str| {
            let allowed = "a period such as 90s, optionally with a phase: 90s phase 10s";
            PlanError::invalid(json_path, found, allowed)
        };
        let mut words = text.split_whitespace();
        let period = words.next().ok_or_else(|| invalid(text))?;
        let period = Span::parse(period).map_err(|_| invalid(period))?;
        if period < EVERY_MIN {
            let allowed = format!("a period of at least {EVERY_MIN}");
            return Err(PlanError::invalid(json_path, period, allowed));
        }
        let phase = match (words.next(), words.next(), words.next()) {
            (None, ..) => 0,
            (Some("phase"), Some("H" | "h"), None) if schedule_name.is_empty() => {
                let allowed =
                    "a fixed value: H is derived from the schedule name, and no name was given";
                return Err(PlanError::invalid(json_path, text, allowed));
            }
            (Some("phase"), Some("H" | "h"), None) => {
                name_hash::hash_below(schedule_name, "every", period.0)
            }
            (Some("phase"), Some(phase), None) => {
                let phase = Span::parse(phase).map_err(|_| invalid(phase))?;
                if phase >= period {
                    let allowed = format!("a phase shorter than the period of {period}");
                    return Err(PlanError::invalid(json_path, phase, allowed));
                }
                phase.0
            }
            _ => return Err(invalid(text)),
        };
        Ok(FixedInterval {
            period: period.0 as i64,
            phase: phase as i64,
            anchor,
        })
    }

    pub fn period(&self) -> Span {
        Span(self.period as u64)
    }

    /// Returns the first occurrence at or after `from`, in epoch milliseconds.
    pub fn at_or_after(&self, from: i64) -> i64 {
        let first = self.anchor + self.phase;
        let wait = (first - from).rem_euclid(self.period);
        from.saturating_add(wait)
    }
}
