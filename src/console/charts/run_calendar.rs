//! A schedule's run history as a calendar grid, with one cell per day, hour or five minutes in the
//! schedule's time zone.
//!
//! The grid is a table of links, so that it works with a screen reader and a keyboard. Each cell
//! shows the worst outcome in its period and links to the matching run history entries.

use jiff::ToSpan as _;
use jiff::civil::{Date, DateTime};
use maud::{Markup, html};
use std::collections::BTreeMap;

use crate::api::response_types::RunHistoryEntry;
use crate::calendar::{Plan, PlanSpec};
use crate::console::counts::format_count;
use crate::console::layout::components::icon;
use crate::console::url::build_url;
use crate::model::{Span, Time};

/// The period that one cell covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CalendarScale {
    /// Columns are weeks, rows are days of the week.
    Day,
    /// Columns are hours, rows are days.
    Hour,
    /// Columns are five minutes, rows are hours.
    Minutes,
}

const WEEKS: i64 = 20;
const DAYS: i64 = 14;
const HOURS: i64 = 24;
const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// The displayed outcome of an occurrence, in increasing order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CellOutcome {
    Upcoming,
    Done,
    Coalesced,
    Cancelled,
    Skipped,
    Running,
    Late,
    Failed,
    Missed,
}

const LEGEND_ORDER: [CellOutcome; 9] = [
    CellOutcome::Done,
    CellOutcome::Late,
    CellOutcome::Failed,
    CellOutcome::Missed,
    CellOutcome::Skipped,
    CellOutcome::Coalesced,
    CellOutcome::Cancelled,
    CellOutcome::Running,
    CellOutcome::Upcoming,
];

impl CellOutcome {
    /// Classifies a run history entry.
    fn from_entry(occurrence: &RunHistoryEntry) -> CellOutcome {
        match (
            &*occurrence.outcome,
            occurrence.stage.as_deref().unwrap_or_default(),
        ) {
            ("missed", _) => CellOutcome::Missed,
            (_, "dead") => CellOutcome::Failed,
            ("fired" | "late", "cancelled") | ("cancelled", _) => CellOutcome::Cancelled,
            // A backfill is late by design.
            ("late", _) if occurrence.cause == "planned" => CellOutcome::Late,
            ("fired" | "late", "done") => CellOutcome::Done,
            ("skipped", _) => CellOutcome::Skipped,
            ("coalesced", _) => CellOutcome::Coalesced,
            _ => CellOutcome::Running,
        }
    }

    /// Returns the label, CSS class and icon.
    fn appearance(self) -> (&'static str, &'static str, &'static str) {
        match self {
            CellOutcome::Done => ("done", "good", "full"),
            CellOutcome::Late => ("late", "warn", "late"),
            CellOutcome::Failed => ("failed", "bad", "failed"),
            CellOutcome::Missed => ("missed", "bad", "missed"),
            CellOutcome::Skipped => ("skipped", "calm", "hollow"),
            CellOutcome::Coalesced => ("coalesced", "calm", "dot"),
            CellOutcome::Cancelled => ("cancelled", "calm", "slash"),
            CellOutcome::Running => ("running", "busy", "ring"),
            CellOutcome::Upcoming => ("upcoming", "calm", "next"),
        }
    }

    fn mark(self) -> Markup {
        let (_, class, symbol) = self.appearance();
        icon(class, symbol)
    }
}

impl CalendarScale {
    /// Parses the value of the `by` query parameter.
    pub fn from_name(name: &str) -> Option<CalendarScale> {
        match name {
            "day" => Some(CalendarScale::Day),
            "hour" => Some(CalendarScale::Hour),
            "minutes" => Some(CalendarScale::Minutes),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            CalendarScale::Day => "day",
            CalendarScale::Hour => "hour",
            CalendarScale::Minutes => "minutes",
        }
    }

    /// Chooses the scale that suits a schedule whose occurrences are `interval` apart.
    fn for_interval(interval: Span) -> CalendarScale {
        match interval {
            interval if interval >= Span::hours(6) => CalendarScale::Day,
            interval if interval >= Span::minutes(20) => CalendarScale::Hour,
            _ => CalendarScale::Minutes,
        }
    }

    /// Returns the row and column of a local time.
    fn cell(self, at: DateTime) -> (DateTime, i8) {
        let day = at.date();
        match self {
            // For the day scale, a row is one week and a column is one weekday. The grid is
            // transposed when it is drawn.
            CalendarScale::Day => {
                let weekday = day.weekday().to_monday_zero_offset();
                let monday = day.saturating_sub(i64::from(weekday).days());
                (monday.at(0, 0, 0, 0), weekday)
            }
            CalendarScale::Hour => (day.at(0, 0, 0, 0), at.hour()),
            CalendarScale::Minutes => (day.at(at.hour(), 0, 0, 0), at.minute() / 5),
        }
    }

    /// Returns the start time of each row of the grid. The rows lead up to `at`, or begin at `at`
    /// if `ahead` is set.
    fn rows(self, at: DateTime, ahead: bool) -> Vec<DateTime> {
        let (at, _) = self.cell(at);
        let (count, step) = match self {
            CalendarScale::Day => (WEEKS, 7.days()),
            CalendarScale::Hour => (DAYS, 1.day()),
            CalendarScale::Minutes => (HOURS, 1.hour()),
        };
        let first = if ahead { 0 } else { 1 - count };
        let rows = (first..first + count).map(|n| at.saturating_add(step * n));
        rows.collect()
    }
}

/// Converts timestamps to local time in one time zone.
pub struct ZoneClock(Option<Plan>);

impl ZoneClock {
    /// Uses `zone`, or UTC if that zone is unknown.
    pub fn for_zone(zone: &str) -> ZoneClock {
        let plan = |spec: PlanSpec| Plan::parse("", &spec).ok();
        let midnight = PlanSpec::cron("0 0 * * *");
        ZoneClock(plan(midnight.clone().in_zone(zone)).or_else(|| plan(midnight)))
    }

    fn local_time(&self, at: Time) -> Option<DateTime> {
        let formatted = self.0.as_ref()?.shown(at);
        formatted.get(..19)?.parse().ok()
    }
}

/// The occurrences that fall into one cell.
#[derive(Default)]
struct CalendarCell {
    kinds: BTreeMap<CellOutcome, u64>,
    span: Option<(Time, Time)>,
}

impl CalendarCell {
    fn add(&mut self, at: Time, kind: CellOutcome) {
        *self.kinds.entry(kind).or_default() += 1;
        let (first, last) = self.span.unwrap_or((at, at));
        self.span = Some((first.min(at), last.max(at)));
    }

    fn summary(&self) -> String {
        let kinds = self.kinds.iter().rev();
        let kinds = kinds.map(|(kind, n)| match (self.kinds.len(), n) {
            (1, 1) => kind.appearance().0.to_owned(),
            _ => format!("{} {}", format_count(*n), kind.appearance().0),
        });
        kinds.collect::<Vec<_>>().join(", ")
    }

    fn render(&self, base: &str, scale: &str, when: &str) -> Markup {
        let (Some(worst), Some((from, to))) = (self.kinds.keys().next_back(), self.span) else {
            return html! {};
        };
        let label = format!("{when}: {}", self.summary());
        if *worst == CellOutcome::Upcoming {
            return html! { span title=(label) { (worst.mark()) span.unseen { (label) } } };
        }
        let from = from.to_string();
        let to = Time(to.0 + 1).to_string();
        let link = build_url(base, [("by", scale), ("from", &from), ("to", &to)]);
        html! { a href={ (link) "#lines" } title=(label) { (worst.mark()) span.unseen { (label) } } }
    }
}

/// Input for the calendar: past and upcoming occurrences.
pub struct CalendarData<'a> {
    pub fires: &'a [RunHistoryEntry],
    /// The planned times of the next occurrences.
    pub upcoming: &'a [Time],
    /// Entries planned before this time have been evicted from the run history.
    pub kept_from: Option<Time>,
    pub wall: &'a ZoneClock,
    pub now: Time,
    /// Path of the page that shows the calendar.
    pub base: &'a str,
    /// Show the future instead of the past.
    pub ahead: bool,
}

/// Renders the calendar at the `requested` scale, or at one that suits the schedule.
pub fn render_calendar(data: &CalendarData<'_>, requested: Option<CalendarScale>) -> Markup {
    let upcoming = data.upcoming;
    let planned = data.fires.iter().map(|occurrence| occurrence.planned);
    let scale = requested.unwrap_or_else(|| {
        let mut all: Vec<Time> = planned.clone().chain(upcoming.iter().copied()).collect();
        all.sort_unstable();
        let mut intervals: Vec<Span> = all.windows(2).map(|two| two[1].since(two[0])).collect();
        intervals.sort_unstable();
        let median = intervals.get(intervals.len() / 2);
        CalendarScale::for_interval(median.copied().unwrap_or(Span::days(1)))
    });
    let mut cells: BTreeMap<(DateTime, i8), CalendarCell> = BTreeMap::new();
    let entries = planned.zip(data.fires.iter().map(CellOutcome::from_entry));
    for (at, kind) in entries.chain(upcoming.iter().map(|at| (*at, CellOutcome::Upcoming))) {
        if let Some(wall) = data.wall.local_time(at) {
            cells.entry(scale.cell(wall)).or_default().add(at, kind);
        }
    }
    let Some(now) = data.wall.local_time(data.now) else {
        return html! {};
    };
    let next = upcoming.first().and_then(|at| data.wall.local_time(*at));
    // At the day scale, extend the grid towards the schedule's next occurrence, by at most one
    // week.
    let last = match (scale, next.filter(|_| !data.ahead)) {
        (CalendarScale::Day, Some(next)) => next.min(now.saturating_add(7.days())).max(now),
        _ => now,
    };
    let mut rows = scale.rows(last, data.ahead);
    if scale != CalendarScale::Day && !data.ahead {
        // Leave out the rows before the first occurrence.
        let first = cells.keys().next().map(|(row, _)| *row);
        let empty = rows.partition_point(|row| Some(*row) < first);
        rows.drain(..empty.min(rows.len() - 1));
    }
    let kept = data.kept_from.and_then(|at| data.wall.local_time(at));
    let kept = kept.map(|at| scale.cell(at));
    let cell = |row: DateTime, column: i8| {
        let when = cell_label(scale, row, column);
        let lost = kept.is_some_and(|kept| (row, column) < kept);
        html! {
            td class=[lost.then_some("lost")] {
                @if let Some(cell) = cells.get(&(row, column)) { (cell.render(data.base, scale.name(), &when)) }
            }
        }
    };
    html! {
        div.ledger.{ (scale.name()) } {
            table {
                caption.unseen { "Outcome of each occurrence" }
                @if scale == CalendarScale::Day {
                    thead { tr { td {} @for (n, week) in rows.iter().enumerate() { (column_header(month_label(week.date(), n == 0))) } } }
                    tbody { @for (weekday, name) in (0..).zip(WEEKDAYS) {
                        tr { th scope="row" { (name) } @for week in &rows { (cell(*week, weekday)) } }
                    } }
                } @else {
                    @let columns = if scale == CalendarScale::Hour { 24 } else { 12 };
                    thead { tr { td {} @for column in 0..columns { (column_header(&column_label(scale, column))) } } }
                    tbody { @for row in &rows {
                        tr { th scope="row" { (row_label(scale, *row)) } @for column in 0..columns { (cell(*row, column)) } }
                    } }
                }
            }
            (legend(&cells))
        }
    }
}

fn format_date(day: Date) -> String {
    let month = MONTHS.get(usize::try_from(day.month() - 1).unwrap_or_default());
    format!("{} {}", day.day(), month.copied().unwrap_or_default())
}

/// Describes the period of a cell.
fn cell_label(scale: CalendarScale, row: DateTime, column: i8) -> String {
    match scale {
        CalendarScale::Day => format_date(row.date().saturating_add(i64::from(column).days())),
        CalendarScale::Hour => format!("{}, {column:02}:00", format_date(row.date())),
        CalendarScale::Minutes => format!(
            "{}, {:02}:{:02}",
            format_date(row.date()),
            row.hour(),
            column * 5
        ),
    }
}

/// Renders a column header, or an empty cell if `name` is empty.
fn column_header(name: &str) -> Markup {
    html! { @if name.is_empty() { td {} } @else { th scope="col" { (name) } } }
}

/// Returns the month label for a week, or an empty string unless the week starts a month or the
/// grid.
fn month_label(monday: Date, first: bool) -> &'static str {
    let begins = first || monday.day() <= 7;
    let month = MONTHS.get(usize::try_from(monday.month() - 1).unwrap_or_default());
    month.copied().filter(|_| begins).unwrap_or_default()
}

fn column_label(scale: CalendarScale, column: i8) -> String {
    match scale {
        CalendarScale::Hour if column % 3 != 0 => String::new(),
        CalendarScale::Hour => format!("{column:02}"),
        _ => format!(":{:02}", column * 5),
    }
}

fn row_label(scale: CalendarScale, row: DateTime) -> String {
    match scale {
        CalendarScale::Minutes => format!("{:02}:00", row.hour()),
        _ => {
            let weekday = row.date().weekday().to_monday_zero_offset();
            let weekday = usize::try_from(weekday).unwrap_or_default() % 7;
            format!("{} {}", WEEKDAYS[weekday], format_date(row.date()))
        }
    }
}

/// Renders a legend of the outcomes that appear in the grid.
fn legend(cells: &BTreeMap<(DateTime, i8), CalendarCell>) -> Markup {
    let count = |kind: &CellOutcome| {
        cells
            .values()
            .filter_map(|cell| cell.kinds.get(kind))
            .sum::<u64>()
    };
    html! {
        ul.legend {
            @for kind in LEGEND_ORDER.iter().filter(|kind| count(kind) > 0) {
                li { (kind.mark()) (kind.appearance().0) @if *kind != CellOutcome::Upcoming { " " span.soft { (format_count(count(kind))) } } }
            }
        }
    }
}

/// Renders the latest occurrences as a row of icons, oldest first.
pub fn outcome_strip(occurrences: &[RunHistoryEntry]) -> Markup {
    let kinds: Vec<CellOutcome> = occurrences.iter().map(CellOutcome::from_entry).collect();
    if kinds.is_empty() {
        return html! {};
    }
    let mut counts: BTreeMap<CellOutcome, u64> = BTreeMap::new();
    for kind in &kinds {
        *counts.entry(*kind).or_default() += 1;
    }
    let label = counts.iter().rev();
    let label = label.map(|(kind, n)| format!("{n} {}", kind.appearance().0));
    let label = format!(
        "The last {}: {}",
        kinds.len(),
        label.collect::<Vec<_>>().join(", ")
    );
    html! {
        span.strip title=(label) {
            @for kind in kinds.iter().rev() { (kind.mark()) }
            span.unseen { (label) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn occurrence(
        planned: Time,
        outcome: &'static str,
        stage: Option<&'static str>,
    ) -> RunHistoryEntry {
        RunHistoryEntry {
            schedule: "a.b".into(),
            version: 1,
            planned,
            cause: "planned".into(),
            outcome: outcome.into(),
            reason: None,
            calendar: None,
            decided: planned,
            index: 1,
            task: None,
            ended: None,
            stage: stage.map(Into::into),
        }
    }

    fn render_sample(fires: &[RunHistoryEntry], by: Option<CalendarScale>) -> String {
        let now = Time::parse("2030-03-31T12:00:00Z").unwrap();
        let next = Time::parse("2030-04-01T07:00:00.000Z").unwrap();
        let data = CalendarData {
            fires,
            upcoming: &[next],
            kept_from: None,
            wall: &ZoneClock::for_zone("Europe/Berlin"),
            now,
            base: "/ui/schedules/a.b",
            ahead: false,
        };
        render_calendar(&data, by).into_string()
    }

    #[test]
    fn groups_outcomes_by_local_time() {
        let occurrence = |planned: &str, outcome, stage| {
            occurrence(Time::parse(planned).unwrap(), outcome, stage)
        };
        // 23:30 UTC is the next day in Berlin.
        let occurrences = [
            occurrence("2030-03-28T22:30:00.000Z", "fired", Some("done")),
            occurrence("2030-03-28T23:30:00.000Z", "fired", Some("done")),
            occurrence("2030-03-29T07:00:00.000Z", "missed", None),
            occurrence("2030-03-30T07:00:00.000Z", "late", Some("done")),
        ];
        let page = render_sample(&occurrences, Some(CalendarScale::Day));
        for expected in [
            "28 Mar: done<",
            "29 Mar: 1 missed, 1 done<",
            "30 Mar: late<",
            "1 Apr: upcoming<",
        ] {
            assert!(page.contains(expected), "{expected} in {page}");
        }
        let page = render_sample(&occurrences, Some(CalendarScale::Hour));
        assert!(page.contains("28 Mar, 23:00: done<"), "{page}");
    }

    #[test]
    fn picks_scale_that_separates_occurrences() {
        for (interval, scale) in [(1_440, "day"), (60, "hour"), (1, "minutes")] {
            let begin = Time::parse("2030-03-31T00:00:00Z").unwrap();
            let fires = (0..9).map(|n| {
                let planned = begin.plus(Span::minutes(interval * n));
                occurrence(planned, "fired", Some("done"))
            });
            let page = render_sample(&fires.collect::<Vec<_>>(), None);
            assert!(
                page.starts_with(&format!("<div class=\"ledger {scale}\"")),
                "{page}"
            );
        }
    }
}
