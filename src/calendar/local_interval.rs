//! Intervals of days, weeks or months that keep their local time: `3d local`, `2w local` and
//! `6mo local`.
//!
//! Every occurrence is computed from the plan's start, so a short month or a DST transition never
//! shifts the later ones.

use jiff::civil::DateTime;

use super::dst::DstPolicy;
use super::error::PlanError;
use super::time_zone::Zone;

/// The word that marks an interval as local.
const SUFFIX: &str = "local";
/// Maximum count of any unit. Ten thousand days are more than 27 years.
const COUNT_MAX: i64 = 10_000;

/// An interval in calendar units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LocalInterval {
    months: i64,
    days: i64,
    /// The first occurrence, in epoch milliseconds.
    start: i64,
}

impl LocalInterval {
    /// Describes the interval after the word "every".
    pub fn in_words(&self) -> String {
        let (count, unit) = match (self.months, self.days % 7) {
            (0, 0) => (self.days / 7, "week"),
            (0, _) => (self.days, "day"),
            (months, _) => (months, "month"),
        };
        match count {
            1 => unit.to_owned(),
            _ => format!("{count} {unit}s"),
        }
    }

    /// Parses `text` if it ends in `local`. `start` is the plan's start, or 0 if it has none.
    pub fn parse(
        json_path: &str,
        text: &str,
        start: i64,
    ) -> Option<Result<LocalInterval, PlanError>> {
        let period = text.trim().strip_suffix(SUFFIX)?.trim_end();
        let unit = period.trim_start_matches(|c: char| c.is_ascii_digit());
        let count = period[..period.len() - unit.len()].parse().ok();
        let (months, days) = match (count.filter(|count| (1..=COUNT_MAX).contains(count)), unit) {
            (Some(count), "d") => (0, count),
            (Some(count), "w") => (0, count * 7),
            (Some(count), "mo") => (count, 0),
            _ => {
                let allowed = format!(
                    "1 to {COUNT_MAX} days, weeks or months: 3d local, 2w local or 6mo local"
                );
                return Some(Err(PlanError::invalid(json_path, text, allowed)));
            }
        };
        if start == 0 {
            let allowed = "a local interval only together with start, which gives its first day and its time of day";
            return Some(Err(PlanError::invalid(json_path, text, allowed)));
        }
        Some(Ok(LocalInterval {
            months,
            days,
            start,
        }))
    }

    /// Returns the first occurrence at or after `from`, in epoch milliseconds.
    pub fn at_or_after(&self, from: i64, zone: &Zone, dst: DstPolicy) -> Option<i64> {
        if from <= self.start {
            return Some(self.start);
        }
        let first = zone.local_time(self.start.div_euclid(1_000));
        let target = zone.local_time(from.div_euclid(1_000));
        let month_number = |at: DateTime| i64::from(at.year()) * 12 + i64::from(at.month());
        let elapsed = match self.months {
            0 => (from - self.start) / (self.days * 86_400_000),
            months => (month_number(target) - month_number(first)) / months,
        };
        // The estimate can be one too high, because UTC offsets change.
        for n in (elapsed - 1).max(1).. {
            let span = jiff::Span::new().try_months(n * self.months).ok()?;
            let local = first.checked_add(span.try_days(n * self.days).ok()?).ok()?;
            let seconds = zone.resolve(local, dst).into_iter().flatten();
            let mut times = seconds.map(|second| second * 1_000 + self.start.rem_euclid(1_000));
            if let Some(at) = times.find(|at| *at >= from) {
                return Some(at);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use crate::calendar::Plan;
    use crate::model::Time;

    fn plan(every: &str, start: &str, dst: &str) -> Result<Plan, String> {
        let text = format!(
            r#"{{"every":"{every}","start":"{start}","zone":"Europe/Berlin","dst":{{{dst}}}}}"#
        );
        Plan::from_text("", &text)
    }

    /// Returns the first occurrences as local times, and checks that a search from each finds the next.
    fn first(every: &str, start: &str, dst: &str, count: usize) -> Vec<String> {
        let plan = plan(every, start, dst).unwrap();
        let times: Vec<Time> = plan.since(Time(0)).take(400).collect();
        for pair in times.windows(2) {
            assert_eq!(plan.next_after(pair[0]), Some(pair[1]));
            assert_eq!(plan.next_after(Time(pair[1].0 - 1)), Some(pair[1]));
        }
        let shown = times.iter().take(count);
        shown.map(|at| plan.shown(*at)[5..22].to_owned()).collect()
    }

    #[test]
    fn keeps_local_time_across_dst() {
        assert_eq!(
            first("3d local", "2027-03-24T09:00:00+01:00", "", 3),
            [
                "03-24T09:00:00+01",
                "03-27T09:00:00+01",
                "03-30T09:00:00+02"
            ]
        );
        assert_eq!(
            first("2w local", "2027-10-20T23:30:00+02:00", "", 2),
            ["10-20T23:30:00+02", "11-03T23:30:00+01"]
        );
    }

    #[test]
    fn short_month_does_not_shift_later_ones() {
        assert_eq!(
            first("1mo local", "2027-01-31T09:00:00+01:00", "", 3),
            [
                "01-31T09:00:00+01",
                "02-28T09:00:00+01",
                "03-31T09:00:00+02"
            ]
        );
    }

    #[test]
    fn follows_the_dst_policy() {
        let spring = |dst| first("1d local", "2027-03-27T02:30:00+01:00", dst, 2).remove(1);
        assert_eq!(spring(""), "03-29T02:30:00+02");
        assert_eq!(spring(r#""gap":"after""#), "03-28T03:00:00+02");
        let autumn = |dst| first("1d local", "2027-10-30T02:30:00+02:00", dst, 3).split_off(1);
        assert_eq!(autumn(""), ["10-31T02:30:00+02", "11-01T02:30:00+01"]);
        assert_eq!(
            autumn(r#""overlap":"last""#),
            ["10-31T02:30:00+01", "11-01T02:30:00+01"]
        );
        assert_eq!(
            autumn(r#""overlap":"twice""#),
            ["10-31T02:30:00+02", "10-31T02:30:00+01"]
        );
    }

    #[test]
    fn rejects_other_units_and_a_missing_start() {
        for every in [
            "5h local",
            "0d local",
            "d local",
            "1m local",
            "99999mo local",
            "1d phase 1h local",
        ] {
            let error = plan(every, "2027-01-01T00:00:00Z", "").unwrap_err();
            assert!(error.contains("6mo local"), "{error}");
        }
        let error = Plan::from_text("", r#"{"every":"1d local"}"#).unwrap_err();
        assert!(error.contains("start"), "{error}");
    }
}
