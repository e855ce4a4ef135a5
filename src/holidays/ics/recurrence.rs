//! Expands the recurrence rules of a file into dates, within a budget for the whole file.

use jiff::ToSpan as _;
use jiff::civil::Date;
use rrule::RRuleSet;

use crate::holidays::error::HolidayError;
use crate::holidays::limits::{RECURRENCE_DAYS_MAX, RULE_BYTES_MAX};
use crate::holidays::text::clip;
use crate::model::limits::{CALENDAR_IMPORT_YEARS, EXCLUDED_DATES_MAX};

/// The library lays out a whole year for every rule, however short it is.
const RULE_DAYS_MIN: usize = 366;

pub struct Expander {
    from: Date,
    until: Date,
    searched_days: usize,
}

impl Expander {
    /// Expands from the start of last year until `CALENDAR_IMPORT_YEARS` ahead.
    pub fn new(today: Date) -> Expander {
        Expander {
            from: today.saturating_sub(1.year()).first_of_year(),
            until: (today.saturating_add(CALENDAR_IMPORT_YEARS.years())).last_of_year(),
            searched_days: 0,
        }
    }

    /// Returns the dates of a rule. `until` replaces the rule's own `UNTIL`, which the library
    /// accepts only in the form that matches the start.
    pub fn expand(
        &mut self,
        rule: &str,
        start: Date,
        until: Date,
    ) -> Result<Vec<Date>, HolidayError> {
        let invalid = |problem: &str| HolidayError::InvalidRule {
            rule: clip(rule),
            problem: clip(problem),
        };
        if rule.len() > RULE_BYTES_MAX || !rule.is_ascii() {
            return Err(invalid(&format!(
                "expected at most {RULE_BYTES_MAX} ASCII characters"
            )));
        }
        if ["HOUR", "MINUTE", "SECOND"]
            .iter()
            .any(|unit| rule.contains(unit))
        {
            return Err(invalid("it repeats within a day"));
        }
        let mut count = usize::MAX;
        let mut parts = Vec::new();
        for part in rule.split(';').filter(|part| !part.is_empty()) {
            match part.split_once('=') {
                Some(("UNTIL", _)) => {}
                Some(("COUNT", text)) => {
                    count = text.parse().map_err(|_| invalid("invalid COUNT"))?
                }
                _ => parts.push(part),
            }
        }
        let text = format!(
            "DTSTART:{}T000000Z\nRRULE:{}",
            start.strftime("%Y%m%d"),
            parts.join(";")
        );
        let set = text.parse::<RRuleSet>();
        let set = set.map_err(|error| invalid(&error.to_string()))?.limit();
        let mut instances = (&set).into_iter();
        let mut dates = Vec::new();
        let mut reached = start;
        for _ in 0..count {
            // A rule without further instances makes the library search to the end of time.
            let next = instances
                .next()
                .and_then(|time| time.date_naive().to_string().parse().ok());
            reached = next.unwrap_or(Date::MAX);
            if next.is_none() || reached > until.min(self.until) {
                break;
            }
            dates.extend((reached >= self.from).then_some(reached));
            if dates.len() > EXCLUDED_DATES_MAX {
                break;
            }
        }
        self.searched_days +=
            RULE_DAYS_MIN.max((reached - start).get_days().unsigned_abs() as usize);
        let unit = "days to search for recurring events";
        HolidayError::check_limit(unit, self.searched_days, RECURRENCE_DAYS_MAX)?;
        if dates.len() > EXCLUDED_DATES_MAX {
            return Err(invalid(&format!(
                "it has more than {EXCLUDED_DATES_MAX} instances"
            )));
        }
        Ok(dates)
    }
}

/// Returns whether `rule` repeats `start` on the same date of every year, without end.
pub fn is_plain_yearly(rule: &str, start: Date) -> bool {
    let in_month = format!("BYMONTH={}", start.month());
    let on_day = format!("BYMONTHDAY={}", start.day());
    let parts = Vec::from_iter(rule.split(';').filter(|part| !part.is_empty()));
    let has_month = parts.contains(&in_month.as_str());
    let is_implied = |part: &&str| {
        ["FREQ=YEARLY", "INTERVAL=1", &in_month].contains(part)
            || part.starts_with("WKST=")
            || (has_month && *part == on_day)
    };
    parts.contains(&"FREQ=YEARLY") && parts.iter().all(is_implied)
}
