//! Previews and creates the schedules imported from another scheduler.

use anyhow::{Result, bail};
use serde_json::{Value, json};

use crate::bridge::to_id_within;
use crate::calendar::{Plan, PlanSpec};
use crate::cli::api_client::{ApiClient, api_path};
use crate::cli::terminal_output::{plural, print_line, print_note};
use crate::model::Time;
use crate::model::limits::{APP_BYTES_MAX, LABEL_BYTES_MAX, SCHEDULE_NAME_BYTES_MAX};

/// Number of occurrences that a dry run shows per schedule.
const PREVIEW_OCCURRENCES: usize = 2;

/// A converted schedule, in the form that the API accepts.
#[derive(Clone, Debug, PartialEq)]
pub struct ImportedSchedule {
    pub definition: Value,
    pub paused: bool,
}

/// A job that cannot be converted: its original name and the reason.
pub type SkippedJob = (String, String);

/// Builds a schedule id from an imported job's group and name, keeping both recognisable.
pub fn schedule_id(group: &str, name: &str) -> String {
    // The id is `group.name`, split at the first dot, so escape any dots within the group.
    let group = to_id_within(group.as_bytes(), APP_BYTES_MAX / 2).replace('.', "~2e");
    let name = to_id_within(name.as_bytes(), SCHEDULE_NAME_BYTES_MAX);
    format!("{group}.{name}")
}

/// Converts a name to a label value, truncating it if necessary, so that lists show the original
/// name.
pub fn label_value(name: &str) -> Value {
    let mut end = name.len().min(LABEL_BYTES_MAX);
    while !name.is_char_boundary(end) {
        end -= 1;
    }
    name[..end].into()
}

/// What runs the imported jobs.
#[derive(Clone, Debug, Default)]
pub enum JobRunner {
    /// Handlers in programs that embed a node.
    #[default]
    Handlers,
    /// The HTTP endpoint at this URL.
    Url(String),
    /// The workers of this queue.
    Queue(String),
}

impl JobRunner {
    pub fn target(&self, invoke: &str) -> Value {
        match self {
            JobRunner::Handlers => json!({ "invoke": invoke }),
            JobRunner::Url(url) => json!({ "invoke": invoke, "url": url }),
            JobRunner::Queue(queue) => json!({ "invoke": invoke, "queue": queue }),
        }
    }
}

/// Prints the schedules that would be imported, and the skipped jobs with their reasons.
pub fn print_preview(schedules: &[ImportedSchedule], skipped: &[SkippedJob], now: Time) {
    for ImportedSchedule { definition, paused } in schedules {
        let text = |name: &str| definition[name].as_str().unwrap_or_default().to_owned();
        let when = match definition["crons"].as_array() {
            Some(crons) => crons
                .iter()
                .filter_map(Value::as_str)
                .collect::<Vec<_>>()
                .join("; "),
            None => format!("{}{}", text("every"), text("at")),
        };
        print_line(&format!(
            "{}  {when}  {}{}",
            text("id"),
            definition["target"]["invoke"].as_str().unwrap_or_default(),
            if *paused { "  paused" } else { "" }
        ));
        match next_occurrences(definition, now) {
            Ok(next) => print_line(&format!("    next: {next}")),
            Err(reason) => print_line(&format!("    the server will reject it: {reason}")),
        }
    }
    for (name, reason) in skipped {
        print_line(&format!("not imported: {name}: {reason}"));
    }
}

/// Formats the next occurrences in the schedule's time zone, with weekdays.
fn next_occurrences(definition: &Value, now: Time) -> Result<String, String> {
    let mut spec = definition.clone();
    let fields = spec
        .as_object_mut()
        .ok_or("the definition is not an object")?;
    fields.retain(|name, _| {
        ["crons", "every", "at", "zone", "start", "end"].contains(&name.as_str())
    });
    let spec: PlanSpec = serde_json::from_value(spec).map_err(|error| error.to_string())?;
    let plan = Plan::parse("", &spec).map_err(|error| error.to_string())?;
    let format_time = |at: Time| {
        let at = jiff::Timestamp::from_millisecond(at.0 as i64).ok()?;
        let at = at.in_tz(&spec.zone).ok()?;
        Some(at.strftime("%A %Y-%m-%d %H:%M:%S %Z").to_string())
    };
    let next: Vec<String> = plan
        .after(now)
        .take(PREVIEW_OCCURRENCES)
        .filter_map(format_time)
        .collect();
    match next.is_empty() {
        true => Ok("never".to_owned()),
        false => Ok(next.join(", ")),
    }
}

/// Creates the schedules. An existing schedule with the same definition is left unchanged, so the
/// import is idempotent.
pub async fn create_schedules(
    server: &ApiClient,
    schedules: &[ImportedSchedule],
    skipped: &[SkippedJob],
) -> Result<()> {
    let mut rejected = 0;
    for ImportedSchedule { definition, paused } in schedules {
        let id = definition["id"].as_str().unwrap_or_default();
        let mut result = server.post("/v1/schedules").json(definition).await;
        if result.is_ok() && *paused {
            result = server.post(api_path(["schedules", id, "pause"])).await;
        }
        if let Err(error) = result {
            rejected += 1;
            print_note(&format!("{id}: {error}"));
        }
    }
    for (name, reason) in skipped {
        print_note(&format!("not imported: {name}: {reason}"));
    }
    print_line(&format!(
        "{} imported, {} rejected or unsupported",
        plural(schedules.len() - rejected, "schedule"),
        rejected + skipped.len()
    ));
    match rejected + skipped.len() {
        0 => Ok(()),
        _ => bail!("not everything was imported"),
    }
}
