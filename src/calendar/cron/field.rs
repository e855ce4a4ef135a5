//! Parses one field of a cron expression: lists, ranges, steps and `H` (a value derived from a hash
//! of the schedule's name).

use crate::calendar::error::PlanError;
use crate::calendar::month_layout::WEEKDAYS;
use crate::calendar::name_hash;

/// The first year that cron expressions support, as in Quartz.
pub const YEAR_FIRST: i16 = 1970;
/// The last year that cron expressions support. Only a one-off time (a schedule's `at` field) can
/// fire later.
pub const YEAR_LAST: i16 = 2099;

/// The valid values of a cron field.
pub(crate) struct CronField {
    pub name: &'static str,
    /// The smallest value.
    pub low: u16,
    /// The largest value that may be written.
    pub high: u16,
    /// The number of distinct values. Ranges wrap around modulo this number.
    pub size: u16,
    /// Names for the values, starting at `low`.
    pub names: &'static [&'static str],
    /// The largest value that `H` (a value hashed from the schedule name) can select, or `None` if
    /// the field does not support `H`.
    pub hash_max: Option<u16>,
}

const MONTHS: &[&str] = &[
    "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
];

const fn numeric_field(name: &'static str, low: u16, high: u16) -> CronField {
    CronField {
        name,
        low,
        high,
        size: high - low + 1,
        names: &[],
        hash_max: Some(high),
    }
}

pub(crate) const SECOND: CronField = numeric_field("second", 0, 59);
pub(crate) const MINUTE: CronField = numeric_field("minute", 0, 59);
pub(crate) const HOUR: CronField = numeric_field("hour", 0, 23);
/// The day-of-month field. `H`, which picks a day from a hash of the schedule's name, only picks
/// days that exist in every month.
pub(crate) const DAY: CronField = CronField {
    hash_max: Some(28),
    ..numeric_field("day-of-month", 1, 31)
};
pub(crate) const MONTH: CronField = CronField {
    names: MONTHS,
    ..numeric_field("month", 1, 12)
};
/// The day-of-week field in Unix cron: 0 and 7 are Sunday.
pub(crate) const WEEKDAY_UNIX: CronField = CronField {
    size: 7,
    names: WEEKDAYS,
    hash_max: Some(6),
    ..numeric_field("day-of-week", 0, 7)
};
/// The day-of-week field in Quartz: 1 is Sunday.
pub(crate) const WEEKDAY_QUARTZ: CronField = CronField {
    names: WEEKDAYS,
    ..numeric_field("day-of-week", 1, 7)
};
/// The year field. Its ranges do not wrap around, and it does not accept `H` (a value hashed from
/// the schedule's name).
pub(crate) const YEAR: CronField = CronField {
    hash_max: None,
    ..numeric_field("year", YEAR_FIRST as u16, YEAR_LAST as u16)
};

impl CronField {
    /// Describes the valid values, for error messages.
    pub fn allowed(&self) -> String {
        let numbers = format!("{}-{}", self.low, self.high);
        match (self.names.first(), self.names.last()) {
            (Some(first @ &"SUN"), Some(last)) if self.low == 1 => {
                let quartz = "as in Quartz (1 is Sunday; 0 requires the dialect spring or unix)";
                format!("{numbers} or {first}-{last}, {quartz}")
            }
            (Some(first), Some(last)) => format!("{numbers} or {first}-{last}"),
            _ => numbers,
        }
    }

    /// Returns the offset of `value` from `low`. Unix weekday 7 maps to Sunday.
    fn index(&self, value: u16) -> u16 {
        (value - self.low) % self.size
    }
}

/// A substring of a cron field, with its location for error messages.
#[derive(Clone, Copy)]
pub(crate) struct FieldToken<'a> {
    pub json_path: &'a str,
    pub field: &'a CronField,
    pub text: &'a str,
    pub column: usize,
    /// The schedule name, which is hashed to choose the value of an `H` field.
    pub schedule_name: &'a str,
}

impl<'a> FieldToken<'a> {
    pub fn error(&self, allowed: impl Into<String>) -> PlanError {
        let mut allowed = allowed.into();
        if self
            .text
            .contains(|c: char| c.is_numeric() && !c.is_ascii())
        {
            allowed.push_str(", using the ASCII digits 0 to 9");
        }
        PlanError {
            member: self.json_path.to_owned(),
            field: Some(self.field.name),
            column: Some(self.column),
            found: self.text.to_owned(),
            allowed,
        }
    }

    /// Returns the sub-token for the byte range `from..to`.
    fn slice(&self, from: usize, to: usize) -> FieldToken<'a> {
        FieldToken {
            text: &self.text[from..to],
            column: self.column + self.text[..from].chars().count(),
            ..*self
        }
    }

    pub fn prefix(&self, end: usize) -> FieldToken<'a> {
        self.slice(0, end)
    }

    pub fn suffix(&self, start: usize) -> FieldToken<'a> {
        self.slice(start, self.text.len())
    }

    /// Splits the token at commas.
    pub fn split_list(self) -> impl Iterator<Item = FieldToken<'a>> {
        let mut from = 0;
        self.text.split(',').map(move |text| {
            let item = self.slice(from, from + text.len());
            from += text.len() + 1;
            item
        })
    }

    /// Parses the token as a number from `low` to `high`.
    pub fn parse_number(&self, low: u16, high: u16) -> Result<u16, PlanError> {
        let digits = !self.text.is_empty() && self.text.bytes().all(|b| b.is_ascii_digit());
        let number = digits.then(|| self.text.parse().ok()).flatten();
        number
            .filter(|number| (low..=high).contains(number))
            .ok_or_else(|| self.error(format!("a number from {low} to {high}")))
    }

    /// Parses the token as a single value of the field: a number or a name.
    pub fn parse_value(&self) -> Result<u16, PlanError> {
        let position = self.field.names.iter().position(|name| *name == self.text);
        match position {
            Some(at) => Ok(self.field.low + at as u16),
            None => self
                .parse_number(self.field.low, self.field.high)
                .map_err(|_| self.error(self.field.allowed())),
        }
    }

    /// Calls `emit` for each value that the token matches, passing its offset from the field's
    /// lowest value.
    ///
    /// # Errors
    /// The token is not `*`, a value, `a-b` or `H`, each optionally followed by `/step`.
    pub fn for_each_value(&self, emit: &mut impl FnMut(u16)) -> Result<(), PlanError> {
        let (range, step) = match self.text.find('/') {
            Some(at) => {
                // Reject a step above the field's maximum, which would silently match only the
                // first value of the range.
                let step = self.suffix(at + 1).parse_number(1, self.field.high)?;
                (self.prefix(at), Some(step))
            }
            None => (*self, None),
        };
        let field = self.field;
        let last = field.size - 1;
        let (from, count) = if range.text == "*" || (range.text.is_empty() && step.is_some()) {
            (0, last)
        } else if range.text.starts_with('H') {
            return range.for_each_hashed_value(step, emit);
        } else if let Some(dash) = range.text.find('-') {
            let a = range.prefix(dash).parse_value()?;
            let b = range.suffix(dash + 1).parse_value()?;
            let count = match b.checked_sub(a) {
                Some(count) => count,
                None if field.hash_max.is_none() => {
                    return Err(range.error("an ascending range: years do not wrap"));
                }
                None => field.size - (a - b),
            };
            (field.index(a), count)
        } else {
            let from = field.index(range.parse_value()?);
            (from, if step.is_some() { last - from } else { 0 })
        };
        for k in (0..=count).step_by(usize::from(step.unwrap_or(1))) {
            emit((from + k) % field.size);
        }
        Ok(())
    }

    /// Expands `H` or `H(a-b)` to a value derived from a hash of the schedule name. With a step,
    /// the hash selects the first value.
    fn for_each_hashed_value(
        &self,
        step: Option<u16>,
        emit: &mut impl FnMut(u16),
    ) -> Result<(), PlanError> {
        let field = self.field;
        let Some(to) = field.hash_max else {
            return Err(self.error(field.allowed()));
        };
        if self.schedule_name.is_empty() {
            return Err(self.error(
                "a fixed value: H is derived from the schedule name, and no name was given",
            ));
        }
        let (a, b) = match self.text {
            "H" => (field.low, to),
            text if text.starts_with("H(") && text.ends_with(')') => {
                let inner = self.slice(2, text.len() - 1);
                let dash = inner.text.find('-').unwrap_or(inner.text.len());
                let b = inner.suffix((dash + 1).min(inner.text.len()));
                (inner.prefix(dash).parse_value()?, b.parse_value()?)
            }
            _ => return Err(self.error("H, H/step, H(a-b) or H(a-b)/step")),
        };
        if a > b {
            return Err(self.error("H(a-b) with a <= b"));
        }
        let width = step.unwrap_or(u16::MAX).min(b - a + 1);
        let offset = name_hash::hash_below(self.schedule_name, field.name, u64::from(width)) as u16;
        let all = (a + offset..=b).step_by(usize::from(step.unwrap_or(u16::MAX)));
        all.for_each(|value| emit(field.index(value)));
        Ok(())
    }
}
