//! `horolog schedule backfill`: runs a schedule for its occurrences in a past time range.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;

use super::history::print_created_runs;
use super::id::schedule_path;
use super::zone::fetch_zone;
use crate::cli::client::ApiClient;
use crate::cli::flags::time::TimeFlag;
use crate::cli::output::bulk::{confirm, is_interactive};
use crate::cli::output::{plural, print_line};
use horolog::api::response_types::BackfillPreview;
use horolog::model::Span;

#[derive(Debug, Args)]
pub struct BackfillArgs {
    /// Id of the schedule.
    id: String,
    /// Start of the range. Like --to, it may be a local time in the schedule's zone.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse)]
    from: TimeFlag,
    /// End of the range.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse)]
    to: TimeFlag,
    /// Interval between the backfilled runs.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    pace: Option<Span>,
    /// Start nothing; show how many runs would start.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. It is only asked for on a terminal.
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
}

/// Starts the runs. On a terminal, they are counted and confirmed first.
pub async fn backfill(server: &ApiClient, args: &BackfillArgs) -> Result<()> {
    let zone = fetch_zone(server, &args.id, [args.from, args.to]).await?;
    let from = args.from.resolve("--from", zone.as_deref())?;
    let to = args.to.resolve("--to", zone.as_deref())?;
    let mut body = json!({ "from": from, "to": to });
    if let Some(pace) = args.pace {
        body["pace"] = json!(pace);
    }
    let path = format!("{}/backfill", schedule_path(&args.id));
    let request = || server.post(&path).json(&body);
    if args.dry_run || !args.yes && !server.as_json && is_interactive() {
        let response = request().query("dry_run", Some(true)).await?;
        response.print(print_preview)?;
        if args.dry_run {
            return Ok(());
        }
        if !confirm("Start them?")? {
            bail!("nothing was started");
        }
    }
    request().await?.print(print_created_runs)
}

fn print_preview(BackfillPreview { planned }: &BackfillPreview) {
    let range = planned.first().zip(planned.last());
    let range = range.map(|(first, last)| format!(", planned from {first} to {last}"));
    let count = plural(planned.len(), "run");
    print_line(&format!("{count} would start{}", range.unwrap_or_default()));
}
