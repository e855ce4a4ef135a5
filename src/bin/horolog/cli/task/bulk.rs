//! `horolog task bulk`: applies an action to all tasks that match a filter.

use anyhow::Result;
use clap::{ArgAction, Args};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::list::TaskFilterArgs;
use super::update::parse_set_flag;
use crate::cli::UsageError;
use crate::cli::client::ApiClient;
use crate::cli::output::bulk::{api_action, print_counts, print_skipped};
use crate::cli::output::{cell, print_note};
use horolog::api::response_types::{BulkExample, BulkProgress};

#[derive(Debug, Args)]
pub struct TaskBulkArgs {
    /// Action to apply to the tasks. `update` is an alias of `change`.
    #[arg(value_parser = ["cancel", "run", "change", "update", "done", "retry", "purge"])]
    action: String,
    #[command(flatten)]
    filter: TaskFilterArgs,
    /// Select all tasks of all applications.
    #[arg(long, required_unless_present_any = ["app", "stage", "label", "due_from", "due_to", "queue", "schedule", "search"])]
    all: bool,
    /// With `change`, `update` or `retry`: the fields to change in each task.
    #[arg(long, value_name = "JSON")]
    set: Option<String>,
    /// With `change`, `update` or `retry`: replace the start of each URL, in whole path segments. A
    /// `*` keeps a part that differs between tasks:
    /// 'https://a/order/*/close' 'https://a/orders/*/close'.
    #[arg(long, num_args = 2, value_names = ["FROM", "TO"], action = ArgAction::Set)]
    rewrite_url: Option<Vec<String>>,
    /// With `retry`: use the target and settings that each run's schedule has now.
    #[arg(long)]
    current_definition: bool,
    /// Apply the action. Without this flag, the tasks are only counted.
    #[arg(long)]
    yes: bool,
    /// Only the tasks that were counted by the command that printed this value.
    #[arg(long, value_name = "VALUE")]
    as_of: Option<String>,
}

#[derive(Serialize)]
struct TaskBulkRequest<'a> {
    filter: &'a Value,
    action: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rewrite_url: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    current_definition: Option<bool>,
    dry_run: bool,
    cursor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    as_of: Option<&'a str>,
}

/// Totals across all pages.
#[derive(Default)]
struct BulkTotals {
    matched: usize,
    changed: usize,
    skipped: BTreeMap<String, usize>,
    /// The bound from the latest page of a dry run.
    as_of: Option<String>,
    example: Option<BulkExample>,
    invalid: Option<String>,
    warnings: BTreeSet<String>,
}

/// Applies the action to the matching tasks or, without `--yes`, only counts them.
pub async fn bulk(server: &ApiClient, args: &TaskBulkArgs) -> Result<()> {
    if api_action(&args.action) == "change" && args.set.is_none() && args.rewrite_url.is_none() {
        let message = format!("`{}` requires --set or --rewrite-url", args.action);
        return Err(UsageError(message).into());
    }
    let dry_run = !args.yes;
    let totals = send_all_pages(server, args, dry_run).await?;
    if !server.as_json {
        print_counts(&args.action, dry_run, totals.matched, totals.changed);
        for (reason, count) in &totals.skipped {
            print_skipped(*count, reason);
        }
        if let Some(reason) = &totals.invalid {
            print_note(&cell(reason));
        }
        for warning in &totals.warnings {
            print_note(&format!("warning: {}", cell(warning)));
        }
        if let Some(task) = totals.example.filter(|task| task.new_url.is_some()) {
            let [app, id] = [&task.app, &task.id].map(cell);
            let [old, new] = [&task.url, &task.new_url].map(cell);
            print_note(&format!("{app}/{id} would call {new} instead of {old}"));
        }
    }
    if dry_run {
        let bounded =
            (totals.as_of).map(|as_of| format!(", with --as-of {as_of} to these tasks only"));
        print_note(&format!(
            "nothing was changed; pass --yes to apply{}",
            bounded.unwrap_or_default()
        ));
    }
    Ok(())
}

/// Sends the bulk request page by page until the server has processed all tasks.
async fn send_all_pages(
    server: &ApiClient,
    args: &TaskBulkArgs,
    dry_run: bool,
) -> Result<BulkTotals> {
    let filter = args.filter.json()?;
    let change = args.set.as_deref().map(parse_set_flag).transpose()?;
    let mut counts = BulkTotals::default();
    let mut cursor = None;
    loop {
        let body = TaskBulkRequest {
            filter: &filter,
            action: api_action(&args.action),
            change: change.as_deref(),
            rewrite_url: (args.rewrite_url.as_ref())
                .map(|urls| json!({ "from": urls[0], "to": urls[1] })),
            current_definition: args.current_definition.then_some(true),
            dry_run,
            cursor,
            as_of: counts.as_of.as_deref().or(args.as_of.as_deref()),
        };
        let request = server.post("/v1/tasks/bulk");
        let response = request.raw_json(serde_json::to_vec(&body)?).await?;
        let page: BulkProgress = response.print_and_parse(|_| ())?;
        counts.matched += page.matched;
        counts.changed += page.changed;
        for (reason, n) in page.skipped {
            *counts.skipped.entry(reason.into_owned()).or_default() += n;
        }
        counts.example = counts.example.or(page.example);
        counts.invalid = counts.invalid.or(page.invalid);
        counts.warnings.extend(page.warnings);
        cursor = page.next;
        counts.as_of = page.as_of;
        if cursor.is_none() {
            return Ok(counts);
        }
    }
}
