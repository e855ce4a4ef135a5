//! `horolog schedule create` and `horolog schedule update`.

use anyhow::{Result, anyhow};
use clap::Args;
use http::Method;
use serde_json::json;

use super::definition::{CLEARABLE, DefinitionArgs};
use super::dry_run::{print_creation_dry_run, print_dry_run};
use super::id::schedule_path;
use super::show::print_schedule;
use super::timing::MixedTiming;
use crate::cli::client::{ApiClient, ApiResponse};
use crate::cli::flags::clear::{CLEAR_HELP, Cleared, clear};
use crate::cli::json_file::{JsonFile, child, with_line};
use crate::cli::json_path;
use crate::cli::output::print_warning;
use crate::cli::read_back::{self, check_masked_headers};
use horolog::api::response_types::ScheduleView;
use horolog::model::limits::SCHEDULE_TIMEOUT_DEFAULT;

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Id of the schedule: GROUP.NAME, or NAME in the group DEFAULT.
    id: String,
    #[command(flatten)]
    definition: DefinitionArgs,
    /// Create the schedule in the paused state.
    #[arg(long)]
    paused: bool,
    /// Create nothing; check the definition and show its first occurrences.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// Id of the schedule.
    id: String,
    #[command(flatten)]
    definition: DefinitionArgs,
    #[arg(long, value_name = "FLAG,…", value_delimiter = ',', value_parser = CLEARABLE, help = CLEAR_HELP)]
    clear: Vec<Cleared>,
    /// Update the schedule only if this is its current version.
    #[arg(long, value_name = "N")]
    if_version: Option<u32>,
    /// Change nothing; show which occurrences would differ.
    #[arg(long)]
    dry_run: bool,
}

pub async fn create(server: &ApiClient, args: &CreateArgs) -> Result<()> {
    let file = args.definition.read_file()?;
    let base = file.as_ref().map_or("{}", |file| &file.text);
    let mut body = args
        .definition
        .apply_to(read_back::schedule(base)?.to_string())?;
    body = json_path::set(&body, "id", &json!(args.id).to_string())?;
    if args.paused {
        body = json_path::set(&body, "paused", "true")?;
    }
    check_masked_headers(&body, None)?;
    let request = server
        .post("/v1/schedules")
        .query("dry_run", args.dry_run.then_some(true));
    let response = request.raw_json(body.clone()).await;
    let response = response.map_err(|error| locate(error, file.as_ref(), &body))?;
    if args.dry_run {
        response.print(print_creation_dry_run)?;
    } else {
        response.print(print_schedule)?;
    }
    let mixed = MixedTiming::find(&body, &args.definition.timing_flags());
    print_warnings(
        &response,
        mixed.map(|mixed| mixed.warning(&args.id, args.dry_run)),
    );
    Ok(())
}

pub async fn update(server: &ApiClient, args: &UpdateArgs) -> Result<()> {
    let current = server.get(schedule_path(&args.id)).await?;
    let file = args.definition.read_file()?;
    let base = file.as_ref().map_or(&current.text, |file| &file.text);
    let mut body = clear(&args.clear, &read_back::schedule(base)?.to_string())?;
    let is_cleared = |flag| args.clear.iter().any(|cleared| cleared.flag == flag);
    if is_cleared("invoke") {
        body = with_plain_url(body)?;
    }
    if is_cleared("timeout") {
        body = with_default_timeout(body)?;
    }
    body = args.definition.apply_to(body)?;
    if child(base, "paused").is_some_and(|pause| pause.starts_with('{')) {
        body = json_path::remove(&body, "paused")?;
    }
    if file.is_some() {
        check_masked_headers(&body, Some(&current.text))?;
    }
    let version = match args.if_version {
        Some(version) => version,
        None => current.parse::<ScheduleView>()?.definition.version,
    };
    body = json_path::set(&body, "id", &json!(args.id).to_string())?;
    body = json_path::set(&body, "version", &version.to_string())?;
    let mixed = MixedTiming::find(&body, &args.definition.timing_flags());
    let request = server.request(Method::PUT, schedule_path(&args.id));
    let request = request.query("dry_run", args.dry_run.then_some(true));
    let response = request.raw_json(body.clone()).await.map_err(|error| {
        match mixed.as_ref().and_then(MixedTiming::conflict) {
            Some(conflict) if error.to_string().contains("`fixed_delay`: cannot") => {
                anyhow!(conflict)
            }
            _ => locate(error, file.as_ref(), &body),
        }
    })?;
    if args.dry_run {
        response.print(print_dry_run)?;
    } else {
        response.print(print_schedule)?;
    }
    print_warnings(
        &response,
        mixed.map(|mixed| mixed.warning(&args.id, args.dry_run)),
    );
    Ok(())
}

/// Turns what remains of a remote handler, its URL and headers, into an HTTP target.
fn with_plain_url(definition: String) -> Result<String> {
    match json_path::get(&definition, "target") {
        Some(target) if json_path::get(target, "url").is_some() => {
            json_path::set(&definition, "target", &format!(r#"{{"http":{target}}}"#))
        }
        _ => Ok(definition),
    }
}

/// Spells out the default timeout of a request. If it were omitted, the server would keep a stored
/// one that equals the default of earlier releases.
fn with_default_timeout(definition: String) -> Result<String> {
    let has_url = |path: &&str| json_path::get(&definition, &format!("{path}.url")).is_some();
    let Some(request) = ["target.http", "target"].into_iter().find(has_url) else {
        return Ok(definition);
    };
    let timeout = json!(SCHEDULE_TIMEOUT_DEFAULT).to_string();
    json_path::set(&definition, &format!("{request}.timeout"), &timeout)
}

/// Adds the line of `file` to the server's rejection of `body`, unless a flag changed that field.
fn locate(error: anyhow::Error, file: Option<&JsonFile>, body: &str) -> anyhow::Error {
    with_line(error, file, |field| {
        file.and_then(|file| child(&file.text, field)) != child(body, field)
    })
}

fn print_warnings(response: &ApiResponse, own: Option<String>) {
    for warning in response.warnings().into_iter().chain(own) {
        print_warning(&warning);
    }
}
