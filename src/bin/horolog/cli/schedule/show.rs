//! Prints a schedule, its versions, and the forecast of all schedules.

use anyhow::Result;

use super::id::schedule_path;
use crate::cli::client::ApiClient;
use crate::cli::output::{cell, error_cell, plural, print_fields, print_note, print_rows};
use crate::cli::unitless::{crons_with_units, interval_with_units, with_units};
use horolog::api::response_types::{
    OccurrencePeaks, RunHistoryPage, ScheduleHealth, ScheduleView, VersionList, VersionView,
};

/// Prints a schedule with its health.
pub async fn get(server: &ApiClient, id: &str) -> Result<()> {
    let path = schedule_path(id);
    let response = server.get(&path).await?;
    let mut health = None;
    if !server.as_json {
        let history = server.get(format!("{path}/fires")).query("limit", Some(1));
        health = history.await?.parse::<RunHistoryPage>()?.health;
    }
    response.print(|schedule| print_with_health(schedule, health.as_ref()))
}

fn health_cell(health: &ScheduleHealth) -> String {
    let status = cell(&health.status);
    let failures = plural(health.failures, "dead run");
    match error_cell(health.error.as_deref(), health.message.as_deref()) {
        error if health.failures == 0 && error.is_empty() => status,
        error if health.failures == 0 => format!("{status}: {error}"),
        error if error.is_empty() => format!("{status}, {failures} in a row"),
        error => format!("{status}, {failures} in a row: {error}"),
    }
}

/// Prints a schedule, one field per line.
pub fn print_schedule(schedule: &ScheduleView) {
    print_with_health(schedule, None);
}

fn print_with_health(schedule: &ScheduleView, health: Option<&ScheduleHealth>) {
    let definition = &schedule.definition;
    let plan = definition.plan_spec();
    let mut fields = vec![
        ("id", cell(&definition.id)),
        ("description", cell(&definition.description())),
        ("version", cell(&definition.version)),
        ("state", cell(&schedule.state)),
        ("health", health.map(health_cell).unwrap_or_default()),
        ("paused", cell(&schedule.paused)),
        ("when", cell(&definition.timing_in_words())),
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
