//! `horolog import --rollback-sql`: prints the statements that move the old scheduler's next fire
//! times past the occurrences that horolog has run. Without them, it would take those for misfires.

use anyhow::{Result, bail};
use http::StatusCode;

use super::job::{ImportedSchedule, SourceJob, StoredTrigger, plan_of};
use super::quartz::to_ticks;
use super::soft_delete::DeletedRow;
use crate::cli::client::{ApiClient, RequestRejected, api_path};
use crate::cli::output::{print_data, print_note};
use horolog::api::response_types::{RunHistoryPage, ScheduleView};
use horolog::bridge::sql::Dialect;
use horolog::model::{Span, Time};

/// How far after a pause to look for runs, in milliseconds.
const AFTER_PAUSE_MS: u64 = 30_000;

pub async fn print(server: &ApiClient, jobs: &[SourceJob], dialect: Dialect) -> Result<()> {
    let mut all = Vec::new();
    let mut found = 0;
    let mut missing = 0;
    for job in jobs {
        let schedule = match &job.schedule {
            Ok(schedule) => schedule,
            Err(reason) => {
                let outcome = if reason.is::<DeletedRow>() {
                    "skipped"
                } else {
                    "no statement"
                };
                print_note(&format!("{outcome}: {}: {reason}", job.name));
                continue;
            }
        };
        let Some(view) = read(server, schedule.id()).await? else {
            missing += 1;
            continue;
        };
        found += 1;
        let Some(until) = handled_until(server, schedule.id(), view).await? else {
            continue;
        };
        match &schedule.stored_in {
            Some(stored) => {
                let next = next_fire(server, schedule, until).await?;
                all.extend(statements(schedule, stored, until, next, dialect)?);
            }
            None => print_note(&format!(
                "{}: no fire time is stored; start the old scheduler after {until}",
                schedule.id()
            )),
        }
    }
    if found == 0 && missing > 0 {
        bail!("none of these jobs has a schedule; pass the same --app as for the import");
    }
    all.iter().for_each(|statement| print_data(statement));
    Ok(())
}

async fn read(server: &ApiClient, id: &str) -> Result<Option<ScheduleView>> {
    match server.get(api_path(["schedules", id])).await {
        Err(error)
            if error
                .downcast_ref::<RequestRejected>()
                .is_some_and(|error| error.status == StatusCode::NOT_FOUND) =>
        {
            print_note(&format!(
                "{id} does not exist, so it gets no statement; if it was imported, pass the same --app"
            ));
            Ok(None)
        }
        response => Ok(Some(response?.parse()?)),
    }
}

/// Returns the time up to which the schedule has taken over the occurrences, if it has ever run.
async fn handled_until(server: &ApiClient, id: &str, view: ScheduleView) -> Result<Option<Time>> {
    if view.state == "deleted" {
        print_note(&format!(
            "{id} was deleted, so it is unknown which occurrences it ran; the old scheduler may repeat them as misfires"
        ));
        return Ok(None);
    }
    if view.state == "active" {
        bail!("{id} is active: pause it first");
    }
    if view.running + view.queued > 0 {
        bail!("{id} has unfinished runs: try again when they have ended");
    }
    let has_run = view
        .totals
        .iter()
        .any(|(outcome, count)| *count > 0 && outcome != "skipped_paused");
    let Some(pause) = view.paused.filter(|_| has_run) else {
        return Ok(has_run.then_some(view.watermark));
    };
    // A run is triggered shortly before it is due, and a pause no longer stops it then.
    let request = server
        .get(api_path(["schedules", id, "fires"]))
        .query("from", Some(pause.since));
    let request = request.query("to", Some(Time(pause.since.0 + AFTER_PAUSE_MS)));
    let page: RunHistoryPage = request.await?.parse()?;
    let ran = page
        .fires
        .iter()
        .filter(|fire| fire.cause == "planned" && ["fired", "late"].contains(&&*fire.outcome));
    Ok(ran.map(|fire| fire.planned).max().or(Some(pause.since)))
}

/// Returns when the old scheduler must fire a job whose occurrences up to `until` are handled.
async fn next_fire(
    server: &ApiClient,
    schedule: &ImportedSchedule,
    until: Time,
) -> Result<Option<Time>> {
    let Some(delay) = schedule.definition["fixed_delay"].as_str() else {
        return Ok(plan_of(&schedule.definition)?.next_after(until));
    };
    let mut last_end = None;
    for outcome in ["fired", "late"] {
        let request = server.get(api_path(["schedules", schedule.id(), "fires"]));
        let request = request.query("outcome", Some(outcome));
        let page: RunHistoryPage = request.await?.parse()?;
        last_end = last_end.max(page.fires.iter().filter_map(|fire| fire.ended).max());
    }
    let delay = Span::parse(delay).map_err(anyhow::Error::msg)?;
    Ok(Some(last_end.unwrap_or(until).plus(delay)))
}

fn statements(
    schedule: &ImportedSchedule,
    stored: &StoredTrigger,
    until: Time,
    next: Option<Time>,
    dialect: Dialect,
) -> Result<Vec<String>> {
    let Some(from) = schedule.next_fire.filter(|from| *from <= until) else {
        return Ok(Vec::new());
    };
    let plan = plan_of(&schedule.definition)?;
    let quote = |text: &str| match dialect {
        Dialect::Mysql => text.replace('\\', "\\\\").replace('\'', "''"),
        _ => text.replace('\'', "''"),
    };
    let key: Vec<String> = stored
        .key
        .iter()
        .map(|(column, value)| format!("{column} = '{}'", quote(value)))
        .collect();
    let update = |table: &str, assignments: &str| {
        format!(
            "UPDATE {table} SET {assignments} WHERE {};",
            key.join(" AND ")
        )
    };
    let assignments = match next {
        Some(next) if stored.uses_ticks => format!("{} = {}", stored.column, to_ticks(next)),
        Some(next) => format!("{} = {}", stored.column, next.0),
        None => stored.when_finished.clone(),
    };
    let counted = stored.counter.as_ref().map(|(table, column, before)| {
        let since = plan.count_between(from, Time(until.0 + 1)).n;
        update(table, &format!("{column} = {}", before + since as i64))
    });
    Ok([update(&stored.table, &assignments)]
        .into_iter()
        .chain(counted)
        .collect())
}
