//! `horolog schedule list` and `horolog schedule bulk`: operate on all schedules that match a
//! filter.

use anyhow::{Result, anyhow, bail};
use clap::Args;
use serde_json::json;
use serde_json::value::RawValue;

use crate::cli::UsageError;
use crate::cli::client::ApiClient;
use crate::cli::input::parse_label_filter;
use crate::cli::output::bulk::{api_action, confirm, is_interactive, print_counts, print_skipped};
use crate::cli::output::{cell, plural, print_note, print_rows};
use horolog::api::response_types::{ScheduleBulkProgress, SchedulePage};
use horolog::api::{RawObject, bulk_pause_reason};
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// Schedules per page; the server's maximum.
pub const PAGE_SIZE: u16 = 1_000;

/// Filter that selects schedules.
#[derive(Debug, Args)]
pub struct ScheduleFilterArgs {
    /// Only schedules of this group.
    #[arg(long)]
    group: Option<String>,
    /// Only schedules with this label. Repeat to require several labels.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Only schedules in this state: active, failing, paused, finished or deleted.
    #[arg(long)]
    state: Option<String>,
    /// Only schedules that were paused with exactly this reason.
    #[arg(long, value_name = "TEXT")]
    pause_reason: Option<String>,
    /// Only schedules whose id, description or label values contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
}

#[derive(Debug, Args)]
pub struct ScheduleBulkArgs {
    /// Action to apply to the schedules. `update` is an alias of `change`.
    #[arg(value_parser = ["pause", "resume", "run", "change", "update", "delete"])]
    action: String,
    #[command(flatten)]
    filter: ScheduleFilterArgs,
    /// Select all schedules.
    #[arg(long, required_unless_present_any = ["group", "label", "state", "pause_reason", "search"])]
    all: bool,
    /// With `pause`: the reason, by which `resume --pause-reason` undoes just this pause. Default: a
    /// random tag and the time of the pause.
    #[arg(long)]
    reason: Option<String>,
    /// With `change` or `update`: the fields to change in each definition.
    #[arg(long, value_name = "JSON", required_if_eq_any([("action", "change"), ("action", "update")]))]
    set: Option<String>,
    /// Change nothing; show how many schedules would change.
    #[arg(long)]
    dry_run: bool,
    /// Only the schedules that were counted by the dry run that printed this value.
    #[arg(long, value_name = "VALUE")]
    as_of: Option<String>,
    /// With `delete`: do not ask for confirmation. It is only asked for on a terminal.
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
}

/// Lists all matching schedules, page by page.
pub async fn list(server: &ApiClient, filter: &ScheduleFilterArgs) -> Result<()> {
    let mut cursor = None;
    loop {
        let request = server
            .get("/v1/schedules")
            .query("limit", Some(PAGE_SIZE))
            .query("group", filter.group.as_ref())
            .query("state", filter.state.as_ref())
            .query("pause_reason", filter.pause_reason.as_ref())
            .query("search", filter.search.as_ref())
            // The run history comes with each schedule's health.
            .query("fires", (!server.as_json).then_some(1))
            .query("cursor", cursor);
        let response = request.with_labels(&filter.label)?.await?;
        cursor = response.print_and_parse(print_page)?.next;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

fn print_page(page: &SchedulePage) {
    if page.schedules.is_empty() && page.next.is_some() {
        return;
    }
    let rows = page.schedules.iter().map(|listed| {
        let schedule = &listed.schedule;
        (schedule, page.health.get(&*schedule.definition.id))
    });
    print_rows(
        &Vec::from_iter(rows),
        &[
            ("id", |(schedule, _)| cell(&schedule.definition.id)),
            ("version", |(schedule, _)| {
                cell(&schedule.definition.version)
            }),
            ("state", |(schedule, _)| cell(&schedule.state)),
            ("next", |(schedule, _)| cell(&schedule.next)),
            ("health", |(_, health)| {
                cell(&health.map(|health| &health.status))
            }),
            ("overlap", |(schedule, _)| {
                cell(&schedule.definition.overlap)
            }),
            ("running", |(schedule, _)| cell(&schedule.running)),
            ("description", |(schedule, _)| {
                cell(&schedule.definition.description())
            }),
        ],
    );
}

/// Applies a bulk action. On a terminal, a deletion is counted and confirmed first.
pub async fn bulk(server: &ApiClient, args: &ScheduleBulkArgs) -> Result<()> {
    let search = args.filter.search.as_deref();
    if search.is_some_and(|text| text.trim().is_empty()) {
        let message = "--search is empty; to select all schedules, pass --all instead";
        return Err(UsageError(message.to_owned()).into());
    }
    let mut as_of = args.as_of.clone();
    let is_confirmed = args.yes || args.dry_run || server.as_json || !is_interactive();
    if args.action == "delete" && !is_confirmed {
        let count;
        (count, as_of) = send_all_pages(server, args, args.reason.as_deref(), true, as_of).await?;
        if count == 0 {
            return Ok(());
        }
        if !confirm(&format!("Delete {}?", plural(count, "schedule")))? {
            bail!("nothing was deleted");
        }
    }
    let is_pause = args.action == "pause";
    let generated = is_pause.then(|| bulk_pause_reason(SystemClock::default().wall()));
    let reason = args.reason.as_deref().or(generated.as_deref());
    let (changed, as_of) = send_all_pages(server, args, reason, args.dry_run, as_of).await?;
    if let Some(reason) = reason.filter(|_| is_pause && changed > 0 && !args.dry_run) {
        let reason = cell(&reason).replace('\'', r"'\''");
        print_note(&format!(
            "to undo: horolog schedule bulk resume --pause-reason '{reason}'"
        ));
    }
    if let Some(as_of) = as_of.filter(|_| args.dry_run) {
        print_note(&format!(
            "to apply to these schedules only, replace --dry-run with --as-of {as_of}"
        ));
    }
    Ok(())
}

/// Sends the request page by page until the server has processed all schedules. Returns how many
/// were or would be changed, and the latest `as_of`.
async fn send_all_pages(
    server: &ApiClient,
    args: &ScheduleBulkArgs,
    reason: Option<&str>,
    dry_run: bool,
    mut as_of: Option<String>,
) -> Result<(usize, Option<String>)> {
    let labels = parse_label_filter(&args.filter.label)?;
    let mut filter = json!({ "labels": labels });
    for (name, value) in [
        ("group", &args.filter.group),
        ("state", &args.filter.state),
        ("pause_reason", &args.filter.pause_reason),
        ("search", &args.filter.search),
    ] {
        if let Some(value) = value {
            filter[name] = json!(value);
        }
    }
    let action = api_action(&args.action);
    let mut body = json!({ "filter": filter, "action": action, "dry_run": dry_run });
    if let Some(reason) = reason {
        body["reason"] = json!(reason);
    }
    let usage_error = |e| UsageError(format!("--set: {e}"));
    let set = args.set.as_deref().map(serde_json::from_str::<&RawValue>);
    let set = set.transpose().map_err(usage_error)?;
    let mut changed = 0;
    loop {
        if let Some(as_of) = &as_of {
            body["as_of"] = json!(as_of);
        }
        let text = body.to_string();
        let mut fields = RawObject::read(&text).map_err(|e| anyhow!(e.detail))?;
        if let Some(set) = set {
            fields.put("change", set.get().to_owned());
        }
        let request = server
            .post("/v1/schedules/bulk")
            .raw_json(fields.to_string());
        let response = request.await?;
        let progress = response.print_and_parse(|page| print_progress(page, args))?;
        changed += progress.changed;
        as_of = progress.as_of.or(as_of);
        match progress.next {
            None => return Ok((changed, as_of)),
            Some(next) => body["cursor"] = next.into(),
        }
    }
}

fn print_progress(progress: &ScheduleBulkProgress, args: &ScheduleBulkArgs) {
    print_counts(
        &args.action,
        progress.dry_run,
        progress.matched,
        progress.changed,
    );
    for (reason, count) in &progress.skipped {
        print_skipped(*count, reason);
    }
    for (id, reason) in &progress.refused {
        print_note(&format!("{id}: {}", cell(reason)));
    }
}
