//! Expands a recurring iCalendar event into the date entries of a calendar.

use anyhow::{Context as _, Result, anyhow, ensure};
use jiff::ToSpan as _;
use jiff::civil::Date;
use rrule::RRuleSet;

use horolog::calendar::DayRange;
use horolog::model::limits::{CALENDAR_IMPORT_YEARS, EXCLUDED_DATES_MAX};

/// The `RRULE`, `RDATE` and `EXDATE` properties of an event.
pub struct Recurrence<'a> {
    pub rules: Vec<&'a str>,
    pub added: Vec<Date>,
    pub removed: Vec<Date>,
}

impl Recurrence<'_> {
    /// Returns the days of all instances, given those of the first.
    pub fn expand(&self, days: DayRange, today: Date) -> Result<Vec<DayRange>> {
        if self.is_same_days_every_year(days, today) {
            return Ok(vec![DayRange::yearly(days.first, days.last)]);
        }
        let mut starts = self.added.clone();
        if self.rules.is_empty() {
            starts.push(days.first);
        }
        for rule in &self.rules {
            let instances = instances(rule, days.first, today);
            starts.extend(instances.with_context(|| format!("RRULE {rule:?}"))?);
        }
        starts.retain(|start| !self.removed.contains(start));
        let length = days.last - days.first;
        let instance = |start: Date| Ok(DayRange::once(start, start.checked_add(length)?));
        starts.into_iter().map(instance).collect()
    }

    /// Returns whether a yearly entry excludes the same days from `today` on.
    fn is_same_days_every_year(&self, days: DayRange, today: Date) -> bool {
        let implied = [
            "INTERVAL=1".to_owned(),
            format!("BYMONTH={}", days.first.month()),
        ];
        let on_day = format!("BYMONTHDAY={}", days.first.day());
        let is_plain = |rule: &str| {
            let parts = Vec::from_iter(rule.split(';').filter(|part| !part.is_empty()));
            let has_month = parts.contains(&implied[1].as_str());
            let is_implied = |part: &&str| {
                *part == "FREQ=YEARLY"
                    || implied.iter().any(|p| p == part)
                    || (has_month && *part == on_day)
            };
            parts.contains(&"FREQ=YEARLY") && parts.iter().all(is_implied)
        };
        matches!(self.rules[..], [rule] if is_plain(rule))
            && self.added.is_empty()
            && self.removed.is_empty()
            && days.last.saturating_sub(1.year()) < today
            && days.last < days.first.saturating_add(1.year())
    }
}

/// Returns the dates of a rule from the start of last year until `CALENDAR_IMPORT_YEARS` ahead.
fn instances(rule: &str, start: Date, today: Date) -> Result<Vec<Date>> {
    let from = Date::new(today.year() - 1, 1, 1)?;
    let mut until = Date::new(today.year() + CALENDAR_IMPORT_YEARS, 12, 31)?;
    // `UNTIL` is applied here, because files give it as a date, a local time or a UTC time, and the
    // library accepts only the form that matches the start.
    let mut parts = Vec::new();
    for part in rule.split(';').filter(|part| !part.is_empty()) {
        match part.strip_prefix("UNTIL=") {
            Some(end) => until = until.min(end.get(..8).unwrap_or(end).parse()?),
            None => parts.push(part),
        }
    }
    let start = start.strftime("%Y%m%d");
    let rule = parts.join(";");
    let is_finer_than_days = ["HOUR", "MINUTE", "SECOND"]
        .iter()
        .any(|unit| rule.contains(unit));
    ensure!(!is_finer_than_days, "it repeats within a day");
    let set = format!("DTSTART:{start}T000000Z\nRRULE:{rule}").parse::<RRuleSet>();
    let set = set.map_err(|error| anyhow!("{error}"))?.limit();
    let mut dates = Vec::new();
    for instance in &set {
        let date: Date = instance.date_naive().to_string().parse()?;
        if date > until {
            break;
        }
        dates.extend((date >= from).then_some(date));
        ensure!(
            dates.len() <= EXCLUDED_DATES_MAX,
            "it has more than {EXCLUDED_DATES_MAX} instances"
        );
    }
    Ok(dates)
}
