//! `horolog schedule fires` and `horolog schedule runs`: print the run history of schedules.

use anyhow::Result;
use serde_json::Value;
use std::collections::BTreeMap;

use crate::cli::client::{ApiClient, ApiRequest};
use crate::cli::output::{field_text, print_line, print_table};

/// Number of recent runs that are searched for errors.
const ERROR_SEARCH_LIMIT: u16 = 1_000;

/// Returns the task of a run or an occurrence as `app/id`.
fn task_of(entry: &Value) -> String {
    match &entry["task"] {
        Value::Null => String::new(),
        task => format!("{}/{}", field_text(task, "app"), field_text(task, "id")),
    }
}

/// Prints a table followed by each distinct error, because errors are too long for a column.
fn print_with_errors(
    print_with_errors: &Value,
    columns: &[&str],
    errors: &BTreeMap<String, String>,
) {
    let lines = print_with_errors.as_array().into_iter().flatten();
    let cell = |entry: &Value, name: &str| match name {
        "task" => task_of(entry),
        "attempts" => entry[name].as_array().map_or(0, Vec::len).to_string(),
        // Schedules fire on whole seconds.
        _ => field_text(entry, name).replace(".000Z", "Z"),
    };
    let row = |entry| columns.iter().map(|name| cell(entry, name)).collect();
    print_table(columns, lines.clone().map(row));
    let mut failed: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for task in lines.map(task_of) {
        if let Some(error) = errors.get(&task) {
            failed.entry(error).or_default().push(task);
        }
    }
    for (error, tasks) in failed {
        let (count, last) = (tasks.len(), &tasks[0]);
        print_line(&format!("\n{error}: {count}, most recently {last}"));
    }
}

/// Returns the errors of the failed runs, by task.
fn errors_by_task(runs: &Value) -> BTreeMap<String, String> {
    let runs = runs["runs"].as_array().into_iter().flatten();
    let failed = runs.filter(|run| !run["error"].is_null());
    failed
        .map(|run| (task_of(run), field_text(run, "error")))
        .collect()
}

/// Prints occurrences and their outcomes.
pub fn print_occurrences(response: &Value) {
    print_run_history(response, &BTreeMap::new());
}

fn print_run_history(response: &Value, errors: &BTreeMap<String, String>) {
    let columns = [
        "planned", "outcome", "stage", "task", "reason", "calendar", "cause", "decided", "ended",
        "version",
    ];
    print_with_errors(&response["fires"], &columns, errors);
}

/// Prints a schedule's occurrences, with the errors of the failed runs that are still retained.
pub async fn show_run_history(server: &ApiClient, id: &str, request: ApiRequest<'_>) -> Result<()> {
    let response = request.await?;
    let fires = response.json["fires"].as_array();
    let dead = |fire: &Value| fire["stage"] == "dead";
    let failed = fires.into_iter().flatten().any(dead) && !server.as_json;
    let errors = match failed {
        true => errors_by_task(
            &latest_runs(server, Some(id), ERROR_SEARCH_LIMIT)
                .await?
                .json,
        ),
        false => BTreeMap::new(),
    };
    response.print(|response| print_run_history(response, &errors));
    Ok(())
}

/// Prints the latest runs of one schedule or of all schedules.
pub async fn show_runs(server: &ApiClient, id: Option<&str>, limit: u16) -> Result<()> {
    latest_runs(server, id, limit).await?.print(|response| {
        let columns = [
            "planned", "stage", "task", "attempts", "cause", "ended", "schedule",
        ];
        print_with_errors(&response["runs"], &columns, &errors_by_task(response));
    });
    Ok(())
}

fn latest_runs<'a>(server: &'a ApiClient, id: Option<&str>, limit: u16) -> ApiRequest<'a> {
    let request = server.get("/v1/runs").query("limit", Some(limit));
    request.query("schedule", id)
}
