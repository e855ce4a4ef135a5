//! `horolog task update` and `horolog task bulk`: update one task, or apply an action to many.

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::TaskNameArgs;
use super::list::TaskFilterArgs;
use crate::api::response_types::BulkProgress;
use crate::cli::UsageError;
use crate::cli::api_client::ApiClient;
use crate::cli::bulk_action_output::{api_action, print_counts, print_skipped};
use crate::cli::flag_and_file_input::parse_pairs;
use crate::cli::terminal_output::print_note;
use crate::model::{Span, Time};

#[derive(Debug, Args)]
pub struct UpdateArgs {
    #[command(flatten)]
    pub name: TaskNameArgs,
    #[command(flatten)]
    what: TaskPatchArgs,
}

/// The fields to update. All others are unchanged.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct TaskPatchArgs {
    /// New due time, as RFC 3339 or in epoch milliseconds.
    #[arg(long, value_name = "TIME", value_parser = Time::parse, conflicts_with = "delay")]
    at: Option<Time>,
    /// New due time, relative to now: 10s, 1h30m, 1d.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    delay: Option<Span>,
    /// New URL to call.
    #[arg(long)]
    url: Option<String>,
    /// Set this label; may be repeated. Other labels are kept.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Any task fields, as in PATCH /v1/tasks/APP/ID. null restores a field's default.
    #[arg(long, value_name = "JSON", conflicts_with_all = ["at", "delay", "url", "label"])]
    set: Option<String>,
}

impl UpdateArgs {
    /// Builds the request body.
    pub fn body(&self) -> Result<Vec<u8>> {
        let TaskPatchArgs { set, url, .. } = &self.what;
        if let Some(set) = set {
            return Ok(parse_set_flag(set)?.get().into());
        }
        let mut body = json!({});
        if let Some(at) = self.what.at {
            body["due_at"] = json!(at);
        }
        if let Some(delay) = self.what.delay {
            body["delay"] = json!(delay);
        }
        if let Some(url) = url {
            body["target"] = json!({ "http": { "url": url } });
        }
        let labels = parse_pairs("--label", '=', &self.what.label)?;
        if !labels.is_empty() {
            body["labels"] = json!(labels);
        }
        Ok(body.to_string().into_bytes())
    }
}

/// Validates `--set` as JSON, keeping its text verbatim.
fn parse_set_flag(set: &str) -> Result<Box<RawValue>> {
    Ok(serde_json::from_str(set).map_err(|e| UsageError(format!("--set: {e}")))?)
}

#[derive(Debug, Args)]
pub struct TaskBulkArgs {
    /// Action to apply to the tasks. `update` is an alias of `change`.
    #[arg(value_parser = ["cancel", "run", "change", "update", "done"])]
    action: String,
    #[command(flatten)]
    filter: TaskFilterArgs,
    /// Select all tasks of all applications.
    #[arg(long, required_unless_present_any = ["app", "stage", "label", "due_from", "due_to"])]
    all: bool,
    /// With `change` or `update`: the fields to change in each task.
    #[arg(long, value_name = "JSON", required_if_eq_any([("action", "change"), ("action", "update")]))]
    set: Option<String>,
    /// Apply the action. Without this flag, the tasks are only counted.
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
struct TaskBulkRequest<'a> {
    filter: &'a Value,
    action: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<&'a RawValue>,
    dry_run: bool,
    cursor: Option<String>,
}

/// Totals across all pages.
#[derive(Default)]
struct BulkTotals {
    matched: usize,
    changed: usize,
    skipped: BTreeMap<String, usize>,
}

/// Applies the action to the matching tasks or, without `--yes`, only counts them.
pub async fn bulk(server: &ApiClient, args: &TaskBulkArgs) -> Result<()> {
    let dry_run = !args.yes;
    let totals = send_all_pages(server, args, dry_run).await?;
    if !server.as_json {
        print_counts(&args.action, dry_run, totals.matched, totals.changed);
        for (reason, count) in &totals.skipped {
            print_skipped(*count, reason);
        }
    }
    if dry_run {
        print_note("nothing was changed; pass --yes to apply");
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
            dry_run,
            cursor,
        };
        let request = server.post("/v1/tasks/bulk");
        let response = request.raw_json(serde_json::to_vec(&body)?).await?;
        let page: BulkProgress = response.print_and_parse(|_| ())?;
        counts.matched += page.matched;
        counts.changed += page.changed;
        for (reason, n) in page.skipped {
            *counts.skipped.entry(reason.into_owned()).or_default() += n;
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: UpdateArgs,
    }

    fn body(more: &[&str]) -> String {
        let line = ["x", "shop", "a"].iter().chain(more);
        let body = TestCli::parse_from(line).args.body().unwrap();
        String::from_utf8(body).unwrap()
    }

    #[test]
    fn builds_patch_from_flags() {
        let set = r#"{"target": {"http": {"body": 1.0}}}"#;
        assert_eq!(body(&["--set", set]), set, "as it was written");
        assert_eq!(
            body(&["--delay", "3h", "--label", "a=b", "--url", "http://c/"]),
            r#"{"delay":"3h","labels":{"a":"b"},"target":{"http":{"url":"http://c/"}}}"#
        );
        assert!(TestCli::try_parse_from(["x", "shop", "a"]).is_err());
    }
}
