//! The days of a calendar: a month as a grid, and a year as a list.

use axum::http::StatusCode;
use jiff::ToSpan as _;
use jiff::civil::Date;
use maud::{Markup, html};

use crate::api::response_types::CalendarDto;
use crate::calendar::{Calendar, CalendarDay};
use crate::console::error::{ApiFailure, PageResult};
use crate::console::input_zone::InputZone;
use crate::model::Time;

const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
/// Number of days in which the next holiday is searched.
const DAYS_AHEAD: usize = 366;

pub struct Days<'a> {
    contents: &'a CalendarDto,
    calendar: Calendar,
    zone: InputZone,
    pub today: Date,
}

impl Days<'_> {
    pub fn new(contents: &CalendarDto, now: Time) -> PageResult<Days<'_>> {
        let (spec, extras) = contents.clone().into_parts();
        let calendar = Calendar::with_extras(&spec, &extras);
        let invalid = |error| ApiFailure::new(StatusCode::BAD_REQUEST, format!("{error}"));
        let zone = InputZone::named(contents.zone.as_deref().unwrap_or("UTC"));
        Ok(Days {
            contents,
            calendar: calendar.map_err(invalid)?,
            today: zone.date(now),
            zone,
        })
    }

    pub fn next_holiday(&self) -> Option<Date> {
        let mut ahead = self.today.series(1.day()).take(DAYS_AHEAD);
        ahead.find(|day| self.calendar.day(*day) == CalendarDay::Holiday)
    }

    /// Returns the name of a day, or else what makes it special.
    fn label(&self, day: Date) -> Option<String> {
        match (self.calendar.day(day), self.contents.name_on(day)) {
            (CalendarDay::MadeUp, Some(name)) => Some(format!("Working day: {name}")),
            (CalendarDay::MadeUp, None) => Some("Working day".to_owned()),
            (CalendarDay::Holiday, name) => Some(name.unwrap_or("Excluded").to_owned()),
            _ => None,
        }
    }

    fn is_frozen(&self, day: Date) -> bool {
        self.contents.freezes.iter().any(|freeze| {
            let last = Time(freeze.to.0.saturating_sub(1));
            (self.zone.date(freeze.from)..=self.zone.date(last)).contains(&day)
        })
    }

    /// Renders the month that starts on `first`. `base` is the URL of the calendar's page.
    pub fn render_month(&self, first: Date, base: &str) -> Markup {
        let blanks = first.weekday().to_monday_zero_offset() as usize;
        let days = first.series(1.day()).take(first.days_in_month() as usize);
        let mut cells = Vec::from_iter(std::iter::repeat_n(None, blanks).chain(days.map(Some)));
        cells.resize(cells.len().next_multiple_of(WEEKDAYS.len()), None);
        let step = |months: i32| month_url(base, first.saturating_add(months.months()));
        html! {
            section.panel {
                div.head {
                    h2 { (first.strftime("%B %Y")) }
                    div.actions {
                        a.button href=(step(-1)) { "Previous" }
                        a.button href=(base) { "Today" }
                        a.button href=(step(1)) { "Next" }
                    }
                }
                table.month {
                    thead { tr { @for name in WEEKDAYS { th scope="col" { (name) } } } }
                    tbody { @for week in cells.chunks(WEEKDAYS.len()) {
                        tr { @for day in week { @if let Some(day) = day { (self.cell(*day)) } @else { td {} } } }
                    } }
                }
            }
        }
    }

    fn cell(&self, day: Date) -> Markup {
        let kind = self.calendar.day(day);
        let is_off = kind == CalendarDay::WeekdayOff;
        html! {
            td.holiday[kind == CalendarDay::Holiday].off[is_off] aria-current=[(day == self.today).then_some("date")] {
                span { (day.day()) }
                @if is_off { span.unseen { " excluded" } }
                @if let Some(label) = self.label(day) { div { (label) } }
                @if self.is_frozen(day) { div.warn { "Freeze" } }
            }
        }
    }

    /// Lists the holidays and make-up working days in the year of `month`.
    pub fn render_year(&self, month: Date, base: &str) -> Markup {
        let days = month.first_of_year().series(1.day());
        let days = days.take(month.days_in_year() as usize);
        let days = Vec::from_iter(days.map(|day| (day, self.label(day))));
        let runs = days.chunk_by(|(_, one), (_, next)| one == next);
        let runs = Vec::from_iter(runs.filter(|run| run[0].1.is_some()));
        let step = |years: i32| month_url(base, month.saturating_add(years.years()));
        html! {
            @if runs.is_empty() { p.none { "None." } } @else {
                dl.pairs { @for run in runs {
                    @let (first, label) = &run[0];
                    dt { a href=(month_url(base, *first)) {
                        (first.strftime("%-d %b"))
                        @if let [_, .., (last, _)] = run { " – " (last.strftime("%-d %b")) }
                    } }
                    dd { (label.as_deref().unwrap_or_default()) }
                } }
            }
            div.head { @for years in [-1, 1] { a href=(step(years)) { (i32::from(month.year()) + years) } } }
        }
    }
}

fn month_url(base: &str, month: Date) -> String {
    format!("{base}?month={}", month.strftime("%Y-%m"))
}
