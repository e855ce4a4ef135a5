//! Warnings about a schedule's calendars: one is running out of dates, or has a working day that
//! the schedule's own rules leave out.

use jiff::civil::{Date, Weekday};

use super::dst::{DstPolicy, Gap};
use super::named_calendar::Calendar;
use super::plan::Plan;
use super::time_zone::Zone;
use crate::model::Time;
use crate::model::limits::CALENDAR_WARNING_LEAD;

impl Calendar {
    /// Returns a warning if the calendar runs out soon after `now`, or has run out.
    pub(crate) fn expiry_warning(&self, name: &str, now: Time) -> Option<String> {
        let day = self.runs_out_on()?;
        let end = self.runs_out_at()?;
        let verb = if end > now { "runs" } else { "ran" };
        (end.since(now) <= CALENDAR_WARNING_LEAD).then(|| {
            format!(
                "calendar {name} {verb} out on {day}: it lists no later dates; add them, or set \
                 its valid_until if there are none"
            )
        })
    }

    /// Returns the end of the last day that the calendar covers, in its zone or else in UTC.
    pub(crate) fn runs_out_at(&self) -> Option<Time> {
        let utc = Zone::from_name("UTC").ok()?;
        let next_day = self.runs_out_on()?.tomorrow().ok()?;
        start_of_day(self.zone_or(&utc), next_day)
    }
}

impl Plan {
    /// Returns [`Plan::notes`], followed by warnings about the attached calendars.
    pub(crate) fn notes_at(&self, now: Time) -> Vec<String> {
        let mut notes = self.notes();
        for (name, calendar) in self.attached.iter().flat_map(|all| &all.calendars) {
            let outlives = |end: Time| self.next_after(end.max(now)).is_some();
            let warning = calendar.expiry_warning(name, now);
            notes.extend(warning.filter(|_| calendar.runs_out_at().is_some_and(outlives)));
            notes.extend(self.missed_working_day(calendar, now).map(|day| {
                format!(
                    "{day} is a working day in calendar {name}, but the schedule has no \
                     occurrence then; let it fire every day, and exclude weekends with a calendar"
                )
            }));
        }
        notes
    }

    /// Returns the calendar's next working day, if the plan leaves it out although it fires from
    /// Monday to Friday of the week that follows.
    fn missed_working_day(&self, calendar: &Calendar, now: Time) -> Option<Date> {
        let zone = calendar.zone_or(&self.zone);
        let date_of = |at: Time| zone.local_time((at.0 / 1_000) as i64).date();
        let day = calendar.next_working_day(date_of(now).tomorrow().ok()?)?;
        let fires_on = |day: Date| {
            let next = start_of_day(zone, day).and_then(|start| self.first_planned(start));
            next.is_some_and(|next| date_of(next) == day)
        };
        let monday = day.nth_weekday(1, Weekday::Monday).ok()?;
        let mut week = monday.series(jiff::Span::new().days(1)).take(5);
        (!fires_on(day) && week.all(fires_on)).then_some(day)
    }
}

fn start_of_day(zone: &Zone, day: Date) -> Option<Time> {
    let dst = DstPolicy {
        gap: Gap::After,
        ..DstPolicy::default()
    };
    let [second, _] = zone.resolve(day.at(0, 0, 0, 0), dst);
    Some(Time(second?.max(0) as u64 * 1_000))
}
