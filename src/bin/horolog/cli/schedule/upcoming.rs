//! `horolog schedule next ID`: prints the upcoming runs of a stored schedule.

use anyhow::Result;
use serde_json::json;

use super::id::schedule_path;
use super::zone::zone_of;
use crate::cli::client::{ApiClient, ApiResponse};
use crate::cli::flags::time::{TimeFlag, resolve_optional, to_local};
use crate::cli::json_path;
use crate::cli::output::{cell, print_data, print_note, print_table};
use horolog::api::response_types::{NextOccurrence, NextOccurrences, ScheduleView};
use horolog::model::{Span, json_line};

/// Prints the next `count` runs of `schedule`, and returns them.
pub async fn print_upcoming_runs(
    server: &ApiClient,
    schedule: &ApiResponse,
    count: u16,
    from: Option<TimeFlag>,
) -> Result<NextOccurrences> {
    let view: ScheduleView = schedule.parse()?;
    let from = resolve_optional(from, "--from", zone_of(&schedule.text).as_deref())?;
    let request = server.get(schedule_path(&view.definition.id) + "/next");
    let response = request
        .query("count", Some(count))
        .query("from", from)
        .await?;
    let next: NextOccurrences = response.parse()?;
    if server.as_json {
        let state = json!(view.state).to_string();
        print_data(&json_line(&json_path::set(
            &response.text,
            "state",
            &state,
        )?));
    } else {
        print_runs(&next);
    }
    let is_last = next.fires.len() < usize::from(count);
    match describe_state(&view) {
        Some(state) => print_note(&state),
        None if is_last && !server.as_json => print_note("no further occurrences"),
        None => {}
    }
    Ok(next)
}

/// A run that is postponed to the next day starts at least this long after its planned time.
const MOVE_MIN: Span = Span::hours(22);

fn print_runs(next: &NextOccurrences) {
    // A run starts later than planned if it has jitter, or if a calendar postpones it.
    let row = |run: &NextOccurrence| {
        let local = to_local(run.fires_at, &next.zone);
        let day = local.as_ref().map(|local| local.strftime("%a").to_string());
        vec![
            cell(&run.fires_at),
            cell(&day),
            cell(&local.map(|local| local.to_string())),
        ]
    };
    if !next.fires.is_empty() {
        print_table(&["time", "day", "local time"], next.fires.iter().map(row));
    }
    for run in &next.fires {
        let Some(calendar) = &run.calendar else {
            continue;
        };
        let local = to_local(run.fires_at, &next.zone);
        let local = local.map_or(run.fires_at.to_string(), |local| local.to_string());
        // A run on the previous free day is an occurrence of its own.
        print_note(&if run.fires_at.since(run.planned) < MOVE_MIN {
            format!("{local} runs early, for a later day that calendar {calendar} excludes")
        } else {
            format!("calendar {calendar} moves {} to {local}", run.local)
        });
    }
    for skipped in &next.excluded {
        print_note(&format!(
            "calendar {} excludes {}",
            skipped.calendar, skipped.local
        ));
    }
    next.notes.iter().for_each(|note| print_note(note));
}

/// Says why the schedule does not run, unless it is active.
fn describe_state(schedule: &ScheduleView) -> Option<String> {
    let id = &schedule.definition.id;
    match (&*schedule.state, &schedule.paused) {
        ("active", _) => None,
        ("paused", Some(pause)) => Some(format!(
            "{id} has been paused since {}; nothing runs until `horolog schedule resume {id}`",
            pause.since
        )),
        (state, _) => Some(format!("{id} is {state}, and has no further runs")),
    }
}
