//! `horolog schedule apply`: makes the cluster's schedules match files.

use anyhow::{Result, anyhow, bail, ensure};
use clap::Args;
use futures::{StreamExt as _, stream};
use http::{Method, StatusCode};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

use super::count_limits::early_deletions;
use super::export::{id_of, scope_of};
use super::format;
use super::plan::{PlannedAction, PlannedChange, is_reformatted, plan, warnings_in};
use super::prune::{plan_deletions, prune_scopes};
use super::report::{print_change, print_summary};
use super::secrets::{Secrets, masked};
use super::sources::read_all;
use super::variables::{expand, warn_about_placeholders};
use crate::cli::client::{ApiClient, Unreachable, api_path, is_rejected};
use crate::cli::json_file::{JsonFile, rejected_value};
use crate::cli::output::{plural, print_note, print_warning};
use crate::cli::unitless::check_request;
use horolog::model::split_schedule_id;

/// Maximum number of requests in flight.
const CONCURRENCY: usize = 16;
/// Planning stops after this many invalid schedules.
const ERRORS_MAX: usize = 20;
/// Further durations without a unit are only counted, since a generated file has one per schedule.
const UNITLESS_SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// JSON files with the schedules, or - for standard input. A directory stands for the .json,
    /// .jsonc, .jsonl and .ndjson files in and below it, except hidden ones.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Replace ${NAME} in string values with the environment variable NAME, which must be set.
    ///
    /// $${ stands for a literal ${. The values are hidden in the output, except in schedule ids.
    /// The server stores them, and masks only those in secret headers.
    #[arg(long)]
    expand_env: bool,
    /// Also delete the schedules that are in scope but in none of the files. The scope is what
    /// `export` recorded in the files, unless --group is given.
    #[arg(long)]
    prune: bool,
    /// With --prune: delete only in this group; may be repeated.
    #[arg(long, requires = "prune")]
    group: Vec<String>,
    /// With --prune: delete only schedules with this label; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", requires = "prune")]
    label: Vec<String>,
    /// Change nothing; show what would change.
    #[arg(long)]
    dry_run: bool,
}

/// A schedule as it is written in a file.
#[derive(Clone, Copy)]
struct WrittenSchedule<'a> {
    file: &'a JsonFile,
    /// A slice of the file's text.
    text: &'a str,
}

pub async fn apply(server: &ApiClient, args: &ApplyArgs) -> Result<()> {
    let mut files = read_all(&args.files)?;
    let mut secrets = Secrets::default();
    for file in &mut files {
        if args.expand_env {
            // Syntax errors are reported first, with the columns of the file as it is written.
            format::parse(file)?;
            file.text =
                expand(file, &mut secrets).map_err(|error| error.context("nothing was changed"))?;
        } else {
            warn_about_placeholders(file);
        }
    }
    let mut schedules = Vec::new();
    let mut recorded = Vec::new();
    for file in &files {
        let contents = format::parse(file)?;
        schedules.extend(
            contents
                .schedules
                .into_iter()
                .map(|text| WrittenSchedule { file, text }),
        );
        recorded.extend(contents.scope);
    }
    let scopes = if args.prune {
        prune_scopes(&scope_of(&args.group, &args.label)?, &recorded)?
    } else {
        Vec::new()
    };
    warn_about_units(&schedules, &secrets);
    let mut changes = plan_all(server, &schedules, &secrets).await?;
    let is_in_group = |id: &String| {
        args.group
            .iter()
            .any(|group| group == split_schedule_id(id).0)
    };
    ensure!(
        args.group.is_empty() || changes.is_empty() || changes.keys().any(is_in_group),
        "{} has no schedule in --group; nothing was changed",
        if let [file] = &files[..] {
            &file.name
        } else {
            "the input"
        }
    );
    for scope in &scopes {
        plan_deletions(server, scope, &mut changes).await?;
    }
    let mut changes = Vec::from_iter(changes.into_values());
    // Deletions come last where the count limits allow, so that a schedule that was renamed is not
    // lost if a request fails.
    let early = early_deletions(server, &changes).await?;
    changes.sort_by_key(|change| {
        (
            !early.contains(&change.id),
            change.action == PlannedAction::Delete,
        )
    });
    if !args.dry_run {
        execute_all(server, &changes, &secrets).await?;
    } else if !server.as_json {
        changes.iter().for_each(print_change);
    }
    print_summary(server, &changes, args.dry_run)
}

fn warn_about_units(schedules: &[WrittenSchedule<'_>], secrets: &Secrets) {
    let mut found = schedules.iter().flat_map(|schedule| {
        check_request(schedule.text)
            .into_iter()
            .map(|field| (schedule.file, field))
    });
    for (file, field) in found.by_ref().take(UNITLESS_SHOWN_MAX) {
        print_warning(&format!(
            "{}: {}",
            file.position(field.value),
            secrets.redact(&field.warning)
        ));
    }
    let more = found.count();
    if more > 0 {
        print_warning(&format!("{} without a unit", plural(more, "more duration")));
    }
}

/// Plans the schedules, by id. Prints every invalid one, and then fails.
async fn plan_all(
    server: &ApiClient,
    schedules: &[WrittenSchedule<'_>],
    secrets: &Secrets,
) -> Result<BTreeMap<String, PlannedChange>> {
    let plans = schedules
        .iter()
        .map(|written| async move { (*written, plan(server, written.text).await) });
    let mut plans = stream::iter(plans).buffered(CONCURRENCY);
    let mut changes = BTreeMap::new();
    let mut origins = BTreeMap::new();
    let mut errors = 0;
    while let Some((written, result)) = plans.next().await {
        let error = match result {
            Ok(mut change) => match *origins.entry(change.id.clone()).or_insert(written) {
                first if std::ptr::eq(first.text, written.text) => {
                    hide_secrets(&mut change, secrets);
                    print_warnings(&change.id, &change.warnings, secrets);
                    changes.insert(change.id.clone(), change);
                    continue;
                }
                first if std::ptr::eq(first.file, written.file) => {
                    anyhow!("the file has this id twice")
                }
                first => anyhow!(
                    "this id is also defined in {}",
                    first.file.position(first.text)
                ),
            },
            Err(error) if is_about_the_server(&error) => {
                return Err(error.context("nothing was changed"));
            }
            Err(error) => error,
        };
        let WrittenSchedule { file, text } = written;
        let value = rejected_value(&error, text).map_or(text, |(_, value)| value);
        let id = id_of(text).map(|id| format!(" ({id})")).unwrap_or_default();
        let error = secrets.redact(&format!("{error:#}"));
        print_note(&format!("{}{id}: {error}", file.position(value)));
        errors += 1;
        if errors == ERRORS_MAX {
            break;
        }
    }
    ensure!(
        errors == 0,
        "{}; nothing was changed",
        plural(errors, "error")
    );
    Ok(changes)
}

fn hide_secrets(change: &mut PlannedChange, secrets: &Secrets) {
    change
        .changed
        .retain(|_, values| !(secrets.is_revealed_by(values) && is_reformatted(values)));
    for values in change.changed.values_mut() {
        if secrets.is_revealed_by(values) {
            *values = masked(values);
        }
    }
}

fn print_warnings(id: &str, warnings: &[String], secrets: &Secrets) {
    for warning in warnings {
        print_warning(&format!("{id}: {}", secrets.redact(warning)));
    }
}

/// Returns whether every other schedule of the file would fail in the same way.
fn is_about_the_server(error: &anyhow::Error) -> bool {
    error.is::<Unreachable>() || is_rejected(error, StatusCode::UNAUTHORIZED)
}

/// Makes the changes in batches, and stops after a batch with a failure.
async fn execute_all(
    server: &ApiClient,
    changes: &[PlannedChange],
    secrets: &Secrets,
) -> Result<()> {
    let changes = Vec::from_iter(
        changes
            .iter()
            .filter(|change| change.action != PlannedAction::Keep),
    );
    let phases = changes.chunk_by(|a, b| {
        (a.action == PlannedAction::Delete) == (b.action == PlannedAction::Delete)
    });
    for batch in phases.flat_map(|phase| phase.chunks(CONCURRENCY)) {
        let results = futures::future::join_all(batch.iter().map(|change| execute(server, change)));
        let mut failures = Vec::new();
        for (change, result) in batch.iter().zip(results.await) {
            match result {
                Ok(mut warnings) => {
                    if !server.as_json {
                        print_change(change);
                    }
                    warnings.retain(|warning| !change.warnings.contains(warning));
                    print_warnings(&change.id, &warnings, secrets);
                }
                Err(error) => {
                    let error = secrets.redact(&format!("{error:#}"));
                    failures.push(format!("{}: {error}", change.id));
                }
            }
        }
        for failure in &failures {
            print_note(failure);
        }
        if !failures.is_empty() {
            bail!(
                "the file was not applied completely; apply it again to make the remaining changes"
            );
        }
    }
    Ok(())
}

/// Makes one change, and returns the server's warnings about it.
async fn execute(server: &ApiClient, change: &PlannedChange) -> Result<Vec<String>> {
    let conditional = |method| {
        let request = server.request(method, api_path(["schedules", &change.id]));
        request.if_match(change.version.into())
    };
    let post = |verb| server.post(api_path(["schedules", &change.id, verb]));
    // A new definition is never active while the file or the cluster wants the schedule paused.
    if change.paused == Some(true) {
        post("pause").json(&json!({})).await?;
    }
    let warnings = match (change.action, change.body.clone()) {
        (PlannedAction::Create, Some(body)) => {
            warnings_in(&server.post("/v1/schedules").raw_json(body).await?)
        }
        (PlannedAction::Update, Some(body)) => {
            warnings_in(&conditional(Method::PUT).raw_json(body).await?)
        }
        (PlannedAction::Delete, _) => conditional(Method::DELETE).await?.warnings(),
        _ => Vec::new(),
    };
    if change.paused == Some(false) {
        post("resume").await?;
    }
    Ok(warnings)
}
