//! Converts the times of an iCalendar event into days.
//!
//! An event has the dates of its own zone, in which it also recurs. Only an event in UTC is moved
//! to the calendar's zone, after its rule has been applied.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, ToSpan as _};
use std::collections::{BTreeMap, BTreeSet};

use super::recurrence::{Expander, is_plain_yearly};
use super::syntax::{Component, Property};
use crate::calendar::{DayRange, time_zone};
use crate::holidays::error::HolidayError;
use crate::holidays::limits::FILE_BYTES_MAX;

const OUT_OF_RANGE: HolidayError = HolidayError::Malformed("a date is out of range");

pub struct Timing {
    /// The days of the first instance.
    pub first: DayRange,
    pub days: Vec<DayRange>,
    pub is_whole_days: bool,
    /// Whether the event is in UTC, and no zone is known to convert it to.
    pub lacks_zone: bool,
}

pub struct TimingReader<'a> {
    zone: Option<TimeZone>,
    today: Date,
    expander: Expander,
    /// By UID, the `RECURRENCE-ID`s of the instances that other events replace.
    replaced: BTreeMap<Option<&'a str>, Vec<Property<'a>>>,
    /// How many bytes of these have been parsed. Events that share a UID each parse all of them.
    replacements: usize,
}

/// A date and time as written, and its zone unless it is floating.
struct WrittenTime {
    time: DateTime,
    zone: Option<TimeZone>,
    is_utc: bool,
}

impl WrittenTime {
    fn parse(text: &str, zone: Option<&TimeZone>) -> Result<WrittenTime, HolidayError> {
        let utc = text.strip_suffix('Z');
        let time = utc.unwrap_or(text).parse();
        Ok(WrittenTime {
            time: time
                .map_err(|_| HolidayError::invalid(text, "expected a date such as 20270506"))?,
            zone: utc.map(|_| TimeZone::UTC).or_else(|| zone.cloned()),
            is_utc: utc.is_some(),
        })
    }

    fn of(property: Property<'_>) -> Result<WrittenTime, HolidayError> {
        WrittenTime::parse(property.value, zone_of(property).as_ref())
    }

    /// Converts a UTC time to `zone`. Midnight in UTC stands for a date in files that are written
    /// without regard to zones.
    fn local(&self, zone: Option<&TimeZone>) -> Result<DateTime, HolidayError> {
        self.within(zone.filter(|_| self.is_utc && self.time.time() != Time::midnight()))
    }

    fn within(&self, zone: Option<&TimeZone>) -> Result<DateTime, HolidayError> {
        let Some((from, to)) = self.zone.as_ref().zip(zone) else {
            return Ok(self.time);
        };
        Ok(to.to_datetime(from.to_timestamp(self.time).map_err(|_| OUT_OF_RANGE)?))
    }
}

fn zone_of(property: Property<'_>) -> Option<TimeZone> {
    time_zone(property.parameter("TZID")?).ok()
}

impl<'a> TimingReader<'a> {
    pub fn new(events: &[Component<'a>], zone: Option<TimeZone>, today: Date) -> TimingReader<'a> {
        let mut replaced = BTreeMap::<_, Vec<_>>::new();
        for event in events {
            if let Some(instance) = event.get("RECURRENCE-ID") {
                replaced
                    .entry(event.value("UID"))
                    .or_default()
                    .push(instance);
            }
        }
        TimingReader {
            zone,
            today,
            expander: Expander::new(today),
            replaced,
            replacements: 0,
        }
    }

    pub fn read(&mut self, event: &Component<'a>) -> Result<Timing, HolidayError> {
        let is_range = |id: Property<'_>| id.parameter("RANGE").is_some();
        if event.get("EXRULE").is_some() || event.get("RECURRENCE-ID").is_some_and(is_range) {
            return Err(HolidayError::Malformed(
                "EXRULE and RANGE are not supported",
            ));
        }
        let missing = HolidayError::Malformed("DTSTART is missing");
        let written = WrittenTime::of(event.get("DTSTART").ok_or(missing)?)?;
        let start = written.local(self.zone.as_ref())?;
        let end = match (event.get("DTEND"), event.value("DURATION")) {
            (Some(end), _) if !written.is_utc && written.zone.is_some() => {
                WrittenTime::of(end)?.within(written.zone.as_ref())?
            }
            (Some(end), _) => WrittenTime::of(end)?.local(self.zone.as_ref())?,
            (None, Some(text)) => {
                let invalid = |_| HolidayError::invalid(text, "expected a DURATION such as P1D");
                let duration = text.parse::<Span>().map_err(invalid)?;
                start.checked_add(duration).map_err(|_| OUT_OF_RANGE)?
            }
            (None, None) => start,
        };
        if end < start {
            return Err(HolidayError::Malformed("it ends before it starts"));
        }
        // The end is exclusive. An event without a length occupies the day on which it starts.
        let last = end.checked_sub(1.second()).map_err(|_| OUT_OF_RANGE)?;
        let first = DayRange::once(start.date(), last.max(start).date());
        let ends_with_day =
            end.time() == Time::midnight() || (end.hour(), end.minute()) == (23, 59);
        Ok(Timing {
            first,
            days: self.instances(event, &written, first)?,
            is_whole_days: start.time() == Time::midnight() && ends_with_day,
            lacks_zone: written.is_utc && self.zone.is_none() && start.time() != Time::midnight(),
        })
    }

    /// Returns the days of all instances, given the start and the days of the first.
    fn instances(
        &mut self,
        event: &Component<'a>,
        start: &WrittenTime,
        first: DayRange,
    ) -> Result<Vec<DayRange>, HolidayError> {
        let rules = Vec::from_iter(event.all("RRULE").map(|rule| rule.value.to_uppercase()));
        let mut removed = Vec::from_iter(event.all("EXDATE"));
        if !rules.is_empty()
            && let Some(replaced) = self.replaced.get(&event.value("UID"))
        {
            self.replacements += replaced.iter().map(Property::size).sum::<usize>();
            HolidayError::check_limit(
                "bytes of replaced instances",
                self.replacements,
                FILE_BYTES_MAX,
            )?;
            removed.extend(replaced);
        }
        // Converts a time to the event's zone, or to the calendar's if the event has none.
        let own_time = |time: &WrittenTime| match &start.zone {
            Some(zone) => time.within(Some(zone)),
            None => time.local(self.zone.as_ref()),
        };
        // From here on, an instance is identified by its first day as the calendar has it.
        let shift = first.first - start.time.date();
        let shifted = |date: Date| date.checked_add(shift).map_err(|_| OUT_OF_RANGE);
        let dates = |lists: Vec<Property<'_>>| {
            let mut dates = BTreeSet::new();
            for list in lists {
                let zone = zone_of(list);
                for text in list.value.split(',') {
                    let time = WrittenTime::parse(text, zone.as_ref())?;
                    dates.insert(match time.zone {
                        Some(_) => shifted(own_time(&time)?.date())?,
                        None => time.time.date(),
                    });
                }
            }
            Ok::<_, HolidayError>(dates)
        };
        let removed = dates(removed)?;
        let mut starts = dates(event.all("RDATE").collect())?;
        // The day after 28 February is not the same in every year.
        let is_stable = shift.is_zero() || (start.time.month() != 2 && first.first.month() != 2);
        if matches!(&rules[..], [rule] if is_plain_yearly(rule, start.time.date()))
            && starts.is_empty()
            && removed.is_empty()
            && is_stable
            && first.last.saturating_sub(1.year()) < self.today
            && first.last < first.first.saturating_add(1.year())
        {
            return Ok(vec![DayRange::yearly(first.first, first.last)]);
        }
        starts.extend(rules.is_empty().then_some(first.first));
        for rule in &rules {
            let mut parts = rule.split(';');
            let until = match parts.find_map(|part| part.strip_prefix("UNTIL=")) {
                Some(text) => {
                    let until = own_time(&WrittenTime::parse(text, None)?)?;
                    let is_early = text.contains('T') && until.time() < start.time.time();
                    until.date().saturating_sub(i32::from(is_early).days())
                }
                None => Date::MAX,
            };
            for date in self.expander.expand(rule, start.time.date(), until)? {
                starts.insert(shifted(date)?);
            }
        }
        let length = first.last - first.first;
        let instance = |start: &Date| {
            let last = start.checked_add(length).map_err(|_| OUT_OF_RANGE)?;
            Ok(DayRange::once(*start, last))
        };
        starts.difference(&removed).map(instance).collect()
    }
}
