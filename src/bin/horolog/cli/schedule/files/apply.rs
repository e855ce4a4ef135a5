//! `horolog schedule apply`: makes the cluster's schedules match a file.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use futures::{StreamExt as _, stream};
use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

use super::count_limits::early_deletions;
use super::export::{for_each_schedule, id_of, scope_of};
use super::format::{self, Scope};
use super::plan::{PlannedAction, PlannedChange, compact, is_reformatted, plan};
use crate::cli::UsageError;
use crate::cli::client::{ApiClient, Unreachable, api_path, is_rejected};
use crate::cli::json_file::{JsonFile, rejected_value};
use crate::cli::output::{escape_inline, plural, print_data, print_line, print_note};
use horolog::api::response_types::ScheduleView;
use horolog::model::split_schedule_id;

/// Maximum number of requests in flight.
const CONCURRENCY: usize = 16;
/// Planning stops after this many invalid schedules.
const ERRORS_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// JSON file with the schedules, or - for standard input.
    file: PathBuf,
    /// Also delete the schedules that are in scope but not in the file. The scope is the one that
    /// `export` recorded in the file, unless --group is given.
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

pub async fn apply(server: &ApiClient, args: &ApplyArgs) -> Result<()> {
    let file = JsonFile::read(&args.file)?;
    let contents = format::parse(&file)?;
    let scope = args
        .prune
        .then(|| prune_scope(args, contents.scope))
        .transpose()?;
    let mut changes = plan_all(server, &file, &contents.schedules).await?;
    if let Some(scope) = scope {
        let is_in_scope = |id: &String| scope.groups.contains(split_schedule_id(id).0);
        ensure!(
            args.group.is_empty() || changes.is_empty() || changes.keys().any(is_in_scope),
            "{} has no schedule in --group; nothing was changed",
            file.name
        );
        plan_deletions(server, &scope, &mut changes).await?;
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
        execute_all(server, &changes).await?;
    } else if !server.as_json {
        changes.iter().for_each(print_change);
    }
    print_summary(server, &changes, args.dry_run)
}

fn prune_scope(args: &ApplyArgs, recorded: Option<Scope>) -> Result<Scope> {
    let mut scope = scope_of(&args.group, &args.label)?;
    let Some(recorded) = recorded else {
        let message = "--prune needs a scope: pass --group, or use a file from `schedule export`";
        ensure!(!scope.groups.is_empty(), UsageError(message.to_owned()));
        return Ok(scope);
    };
    if scope.groups.is_empty() {
        scope.groups = recorded.groups;
    }
    // An export by label lacks the other schedules of its groups, so its labels always apply.
    for (key, value) in recorded.labels {
        let given = scope.labels.entry(key.clone()).or_insert(value.clone());
        ensure!(
            *given == value,
            "--label conflicts with {key}={value} in the file's `scope`"
        );
    }
    Ok(scope)
}

/// Plans the file's schedules, by id. Prints every invalid one, and then fails.
async fn plan_all(
    server: &ApiClient,
    file: &JsonFile,
    schedules: &[&str],
) -> Result<BTreeMap<String, PlannedChange>> {
    let plans = schedules
        .iter()
        .map(|text| async move { (*text, plan(server, text).await) });
    let mut plans = stream::iter(plans).buffered(CONCURRENCY);
    let mut changes = BTreeMap::new();
    let mut errors = 0;
    while let Some((text, result)) = plans.next().await {
        let error = match result.map(|change| changes.insert(change.id.clone(), change)) {
            Ok(None) => continue,
            Ok(Some(_)) => anyhow!("the file has this id twice"),
            Err(error) if is_about_the_server(&error) => {
                return Err(error.context("nothing was changed"));
            }
            Err(error) => error,
        };
        let value = rejected_value(&error, text).map_or(text, |(_, value)| value);
        let id = id_of(text).map(|id| format!(" ({id})")).unwrap_or_default();
        print_note(&format!("{}{id}: {error:#}", file.position(value)));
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

/// Returns whether every other schedule of the file would fail in the same way.
fn is_about_the_server(error: &anyhow::Error) -> bool {
    error.is::<Unreachable>() || is_rejected(error, StatusCode::UNAUTHORIZED)
}

async fn plan_deletions(
    server: &ApiClient,
    scope: &Scope,
    changes: &mut BTreeMap<String, PlannedChange>,
) -> Result<()> {
    for group in &scope.groups {
        for_each_schedule(server, Some(group), &scope.labels, |id, text| {
            if !changes.contains_key(id) && split_schedule_id(id).0 == group {
                let version = serde_json::from_str::<ScheduleView>(text)?
                    .definition
                    .version;
                changes.insert(
                    id.to_owned(),
                    PlannedChange::new(id, PlannedAction::Delete, version),
                );
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Makes the changes in batches, and stops after a batch with a failure.
async fn execute_all(server: &ApiClient, changes: &[PlannedChange]) -> Result<()> {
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
                Ok(()) if server.as_json => {}
                Ok(()) => print_change(change),
                Err(error) => failures.push(format!("{}: {error:#}", change.id)),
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

async fn execute(server: &ApiClient, change: &PlannedChange) -> Result<()> {
    let conditional = |method| {
        let request = server.request(method, api_path(["schedules", &change.id]));
        request.if_match(change.version.into())
    };
    let post = |verb| server.post(api_path(["schedules", &change.id, verb]));
    // A new definition is never active while the file or the cluster wants the schedule paused.
    if change.paused == Some(true) {
        post("pause").json(&json!({})).await?;
    }
    match (change.action, change.body.clone()) {
        (PlannedAction::Create, Some(body)) => {
            _ = server.post("/v1/schedules").raw_json(body).await?
        }
        (PlannedAction::Update, Some(body)) => _ = conditional(Method::PUT).raw_json(body).await?,
        (PlannedAction::Delete, _) => _ = conditional(Method::DELETE).await?,
        _ => {}
    }
    if change.paused == Some(false) {
        post("resume").await?;
    }
    Ok(())
}

fn print_change(change: &PlannedChange) {
    let id = &change.id;
    match change.action {
        PlannedAction::Create => print_line(&format!("+ {id}")),
        PlannedAction::Update => print_line(&format!("~ {id}")),
        PlannedAction::Delete => print_line(&format!("- {id}")),
        PlannedAction::Skip => print_line(&format!(
            "! {id} is not created: it has no future occurrences"
        )),
        PlannedAction::Keep => {}
    }
    let changed = Vec::from_iter(
        change
            .changed
            .iter()
            .filter(|(_, values)| !is_reformatted(values)),
    );
    for &(field, values) in &changed {
        for (sign, value) in ['-', '+'].iter().zip(values) {
            if let Some(value) = value {
                print_line(&format!(
                    "    {sign} {field}: {}",
                    escape_inline(&compact(value))
                ));
            }
        }
    }
    if change.action == PlannedAction::Update && change.body.is_some() && changed.is_empty() {
        print_line("    ~ secret headers");
    }
    if let Some(paused) = change.paused {
        print_line(&format!(
            "    - paused: {}\n    + paused: {paused}",
            !paused
        ));
    }
}

fn print_summary(server: &ApiClient, changes: &[PlannedChange], dry_run: bool) -> Result<()> {
    #[derive(Serialize)]
    struct Summary<'a> {
        dry_run: bool,
        unchanged: usize,
        changes: Vec<&'a PlannedChange>,
    }
    let count = |action| {
        changes
            .iter()
            .filter(|change| change.action == action)
            .count()
    };
    let unchanged = count(PlannedAction::Keep);
    if server.as_json {
        let changes = changes
            .iter()
            .filter(|change| change.action != PlannedAction::Keep)
            .collect();
        let summary = serde_json::to_string(&Summary {
            dry_run,
            unchanged,
            changes,
        });
        print_data(&summary.context("cannot encode the changes")?);
        return Ok(());
    }
    let [created, updated, deleted] = [
        PlannedAction::Create,
        PlannedAction::Update,
        PlannedAction::Delete,
    ]
    .map(count);
    print_line(&if dry_run {
        format!(
            "{created} to create, {updated} to update, {deleted} to delete, {unchanged} unchanged"
        )
    } else {
        format!("{created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged")
    });
    if dry_run {
        print_note("nothing was changed; leave out --dry-run to apply");
    }
    Ok(())
}
