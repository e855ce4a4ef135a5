//! Prints a schedule, its versions, and the forecast of all schedules.

use crate::cli::output::{cell, plural, print_fields, print_note, print_rows};
use crate::cli::unitless::{crons_with_units, interval_with_units, with_units};
use horolog::api::response_types::{OccurrencePeaks, ScheduleView, VersionList, VersionView};

/// Prints a schedule, one field per line.
pub fn print_schedule(schedule: &ScheduleView) {
    let definition = &schedule.definition;
    let plan = definition.plan_spec();
    let mut fields = vec![
        ("id", cell(&definition.id)),
        ("description", cell(&definition.description())),
        ("version", cell(&definition.version)),
        ("state", cell(&schedule.state)),
        ("paused", cell(&schedule.paused)),
        ("crons", cell(&crons_with_units(&plan.crons))),
        (
            "every",
            cell(&plan.every.as_deref().map(interval_with_units)),
        ),
        ("fixed_delay", cell(&definition.fixed_delay())),
        ("at", cell(&plan.at)),
        ("start", cell(&plan.start)),
        ("end", cell(&plan.end)),
        ("zone", cell(&plan.zone)),
        ("calendars", cell(&definition.calendars())),
        ("next", cell(&schedule.next)),
        ("next_local", cell(&schedule.next_local)),
        ("notes", cell(&schedule.notes)),
        ("problem", cell(&schedule.problem)),
        ("target", cell(&definition.target)),
        ("labels", cell(&definition.labels)),
        ("overlap", cell(&definition.overlap)),
        ("catch_up", cell(&definition.catch_up)),
        ("running", cell(&schedule.running)),
        ("queued", cell(&schedule.queued)),
        ("totals", cell(&schedule.totals)),
        ("changed_at", cell(&schedule.changed_at)),
        ("changed_by", cell(&schedule.changed_by)),
    ];
    fields.retain(|(_, value)| value != "[]" && value != "{}");
    print_fields(12, &fields);
}

pub fn print_versions(list: &VersionList) {
    print_rows(
        &list.versions,
        &[
            ("version", |version| cell(&version.version)),
            ("at", |version| cell(&version.at)),
            ("by", |version| cell(&version.by)),
            ("changed", changed_cell),
            ("why", |version| cell(&version.why)),
            ("occurrences", |version| cell(&version.occurrences)),
        ],
    );
}

fn changed_cell(version: &VersionView) -> String {
    let mut changed = version.changed.clone();
    for (field, values) in changed.iter_mut().flatten() {
        for value in values.iter_mut().flatten() {
            *value = with_units(field, value);
        }
    }
    cell(&changed)
}

pub fn print_forecast(forecast: &OccurrencePeaks) {
    print_rows(
        &forecast.busiest,
        &[
            ("second", |(second, _)| cell(second)),
            ("occurrences", |(_, count)| cell(count)),
        ],
    );
    let count = plural(forecast.occurrences, "occurrence");
    let until = forecast.until;
    print_note(&format!("{count} until {until}"));
}
