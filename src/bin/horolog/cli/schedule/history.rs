//! `horolog schedule fires` and `horolog schedule runs`: print the run history of schedules.

use anyhow::Result;
use std::collections::BTreeMap;

use crate::cli::client::{ApiClient, ApiRequest};
use crate::cli::output::{cell, error_cell, print_data, print_line, print_rows, stored_cell};
use horolog::api::response_types::{
    CreatedRuns, RunHistoryEntry, RunHistoryPage, ScheduleRun, ScheduleRuns,
};
use horolog::model::{Stage, Time};

/// Number of recent runs that are searched for errors.
const ERROR_SEARCH_LIMIT: u16 = 1_000;

/// The errors of failed runs, by task.
type ErrorsByTask = BTreeMap<String, String>;

/// Returns the task of an occurrence as `app/id`.
fn task_of(fire: &RunHistoryEntry) -> String {
    let task = fire.task.as_ref();
    cell(&task.map(|task| format!("{}/{}", task.app, task.id)))
}

/// Formats a time, leaving out the milliseconds if they are zero, as they usually are for
/// schedules.
fn time_cell(time: impl Into<Option<Time>>) -> String {
    cell(&time.into()).replace(".000Z", "Z")
}

/// Prints each distinct error of the failed runs. They are printed below the run history table,
/// because they are too long for a column.
fn print_errors<'a>(fires: impl Iterator<Item = &'a RunHistoryEntry>, errors: &ErrorsByTask) {
    let mut failed: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for task in fires.map(task_of) {
        if let Some(error) = errors.get(&task) {
            failed.entry(error).or_default().push(task);
        }
    }
    for (error, tasks) in failed {
        let count = tasks.len();
        let last = &tasks[0];
        print_line(&format!("\n{error}: {count}, most recently {last}"));
    }
}

fn errors_by_task(runs: &[ScheduleRun]) -> ErrorsByTask {
    let error = |run: &ScheduleRun| {
        let details = run.went.as_ref()?;
        let error = Some(details.error.as_deref()?);
        let cause = (details.attempts.iter()).rfind(|attempt| attempt.error.as_deref() == error);
        let message = cause.and_then(|attempt| attempt.message.as_deref());
        Some((task_of(&run.fire), error_cell(error, message)))
    };
    runs.iter().filter_map(error).collect()
}

/// Prints the occurrences that a manual run or a backfill created.
pub fn print_created_runs(created: &CreatedRuns) {
    print_occurrences(&created.fires);
}

fn print_occurrences(fires: &[RunHistoryEntry]) {
    print_rows(
        fires,
        &[
            ("planned", |fire| time_cell(fire.planned)),
            ("outcome", |fire| cell(&fire.outcome)),
            ("stage", |fire| cell(&fire.stage)),
            ("task", task_of),
            ("reason", |fire| stored_cell(fire.reason.as_deref())),
            ("calendar", |fire| cell(&fire.calendar)),
            ("cause", |fire| cell(&fire.cause)),
            ("decided", |fire| time_cell(fire.decided)),
            ("ended", |fire| time_cell(fire.ended)),
            ("version", |fire| cell(&fire.version)),
        ],
    );
}

/// Prints a schedule's occurrences, with the errors of the failed runs that are still retained.
pub async fn show_run_history(server: &ApiClient, id: &str, request: ApiRequest<'_>) -> Result<()> {
    let response = request.await?;
    if server.as_json {
        print_data(response.text.trim_end());
        return Ok(());
    }
    let RunHistoryPage { fires, .. } = response.parse()?;
    let is_dead = |fire: &RunHistoryEntry| fire.stage.as_deref() == Some(Stage::Dead.name());
    let mut errors = ErrorsByTask::new();
    if fires.iter().any(is_dead) {
        let response = latest_runs(server, Some(id), ERROR_SEARCH_LIMIT).await?;
        errors = errors_by_task(&response.parse::<ScheduleRuns>()?.runs);
    }
    print_occurrences(&fires);
    print_errors(fires.iter(), &errors);
    Ok(())
}

/// Prints the latest runs of one schedule or of all schedules.
pub async fn show_runs(server: &ApiClient, id: Option<&str>, limit: u16) -> Result<()> {
    latest_runs(server, id, limit).await?.print(print_runs)
}

fn print_runs(ScheduleRuns { runs }: &ScheduleRuns) {
    print_rows(
        runs,
        &[
            ("planned", |run| time_cell(run.fire.planned)),
            ("stage", |run| cell(&run.fire.stage)),
            ("task", |run| task_of(&run.fire)),
            ("attempts", |run| {
                cell(&run.went.as_ref().map_or(0, |went| went.attempts.len()))
            }),
            ("cause", |run| cell(&run.fire.cause)),
            ("ended", |run| time_cell(run.fire.ended)),
            ("schedule", |run| cell(&run.fire.schedule)),
        ],
    );
    print_errors(runs.iter().map(|run| &run.fire), &errors_by_task(runs));
}

fn latest_runs<'a>(server: &'a ApiClient, id: Option<&str>, limit: u16) -> ApiRequest<'a> {
    let request = server.get("/v1/runs").query("limit", Some(limit));
    request.query("schedule", id)
}
