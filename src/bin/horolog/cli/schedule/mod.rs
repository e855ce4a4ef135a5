//! `horolog schedule`: creates, inspects and updates schedules.

pub(crate) mod audit;
mod backfill;
mod definition;
mod dry_run;
mod edit;
mod files;
mod history;
mod id;
pub(crate) mod limits;
mod next;
mod selection;
mod show;
mod target;
mod timing;
mod tz_diff;
mod upcoming;
mod zone;

use anyhow::Result;
use clap::Subcommand;
use http::Method;
use serde_json::json;
use serde_json::value::RawValue;

use super::client::{ApiClient, RemoteCommand, SCAN_TIMEOUT, api_path};
use super::output::print_warning;
use edit::{CreateArgs, UpdateArgs};
use history::{print_created_runs, show_run_history, show_runs};
use horolog::model::Span;
use id::{qualified_id, schedule_path};
use next::{NextArgs, print_next_occurrences};
use selection::{ScheduleBulkArgs, ScheduleFilterArgs, bulk, list};
use show::{print_forecast, print_schedule, print_versions};
use tz_diff::tz_diff;

#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// Prints the next occurrences of a schedule or of cron expressions, and how DST transitions
    /// affect them.
    ///
    /// A schedule's calendars are taken into account. Expressions need no server. Five fields are
    /// Unix cron; six or seven are Quartz. Shortcuts such as @daily and @every 90s are also supported.
    Next(NextArgs),
    /// Creates a schedule.
    Create(Box<CreateArgs>),
    /// Shows a schedule.
    Get {
        /// Id of the schedule.
        id: String,
    },
    /// Lists schedules.
    List(ScheduleFilterArgs),
    /// Updates the definition of a schedule, which creates a new version.
    ///
    /// Fields without a flag are unchanged, as are other labels and headers, and other kinds of
    /// timing; --clear removes them. With --file, the file replaces the whole definition.
    Update(Box<UpdateArgs>),
    /// Prints the definitions of schedules as a JSON file for `horolog schedule apply`.
    Export(files::ExportArgs),
    /// Creates and updates schedules so that they match files, and prints the differences.
    ///
    /// Nothing changes if any schedule in the files is invalid. The files are JSON, and may have
    /// comments.
    Apply(files::ApplyArgs),
    /// Pauses a schedule. Its occurrences are skipped until it is resumed.
    Pause {
        /// Id of the schedule.
        id: String,
        /// Reason for the pause, shown by `horolog schedule get`.
        #[arg(long)]
        reason: Option<String>,
        /// Also cancel the runs that are unfinished or queued.
        #[arg(long)]
        cancel_runs: bool,
    },
    /// Resumes a paused schedule.
    Resume {
        /// Id of the schedule.
        id: String,
    },
    /// Deletes a schedule.
    Delete {
        /// Id of the schedule.
        id: String,
        /// Also cancel the unfinished runs.
        #[arg(long)]
        cancel_runs: bool,
    },
    /// Runs a schedule now, in addition to its occurrences.
    Run {
        /// Id of the schedule.
        id: String,
        /// Parameters for this run, a JSON object that is merged into those of the schedule.
        #[arg(long, value_name = "JSON", value_parser = parse_json)]
        params: Option<Box<RawValue>>,
    },
    /// Runs a schedule once for each of its occurrences in a past time range.
    Backfill(backfill::BackfillArgs),
    /// Lists the versions of a schedule, with author, time and changes.
    History {
        /// Id of the schedule.
        id: String,
    },
    /// Restores an earlier version of a schedule, as a new version.
    Revert {
        /// Id of the schedule.
        id: String,
        /// Version to restore.
        #[arg(value_name = "VERSION")]
        version: u32,
    },
    /// Shows a schedule's run history: its latest occurrences and their outcomes.
    Fires {
        /// Id of the schedule.
        id: String,
        /// Only occurrences with this outcome: fired, late, skipped, coalesced, missed, cancelled
        /// or queued.
        #[arg(long)]
        outcome: Option<String>,
        /// Maximum number of occurrences to show.
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: u16,
    },
    /// Shows the latest runs of one schedule or of all schedules.
    Runs {
        /// Only runs of this schedule.
        #[arg(long, value_name = "ID")]
        schedule: Option<String>,
        /// Maximum number of runs to show.
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: u16,
    },
    /// Shows the upcoming seconds with the most occurrences, across all schedules.
    Forecast {
        /// How far to look ahead. Default: 1d.
        #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
        span: Option<Span>,
    },
    /// Lists the schedules whose fire times change under this binary's time zone data.
    ///
    /// Run it with the new binary before an upgrade: time zone data is built into the binary.
    #[command(alias = "moves")]
    TzDiff,
    /// Pauses, resumes, runs, changes or deletes all matching schedules.
    Bulk(ScheduleBulkArgs),
}

/// Runs a `schedule` subcommand.
///
/// # Errors
/// Fails with [`UsageError`](crate::cli::UsageError) for an invalid expression or zone, or if the
/// request fails.
pub async fn run(args: RemoteCommand<ScheduleCommand>) -> Result<()> {
    if let ScheduleCommand::Next(next) = &args.verb {
        return print_next_occurrences(next, &args.remote).await;
    }
    let server = ApiClient::new(&args.remote)?;
    let part = |id: &str, part: &str| api_path(["schedules", &qualified_id(id), part]);
    let request = match args.verb {
        ScheduleCommand::Next(_) => return Ok(()),
        ScheduleCommand::Create(args) => return edit::create(&server, &args).await,
        ScheduleCommand::Get { id } => return show::get(&server, &id).await,
        ScheduleCommand::Update(args) => return edit::update(&server, &args).await,
        ScheduleCommand::Export(args) => return files::export(&server, &args).await,
        ScheduleCommand::Apply(args) => return files::apply(&server, &args).await,
        ScheduleCommand::Pause {
            id,
            reason,
            cancel_runs,
        } => {
            let reason = json!({ "reason": reason });
            server
                .post(part(&id, "pause"))
                .query("cancel_runs", cancel_runs.then_some(true))
                .json(&reason)
        }
        ScheduleCommand::Resume { id } => server.post(part(&id, "resume")),
        ScheduleCommand::Delete { id, cancel_runs } => server
            .request(Method::DELETE, schedule_path(&id))
            .query("cancel_runs", cancel_runs.then_some(true)),
        ScheduleCommand::Revert { id, version } => {
            let version = json!({ "version": version });
            server.post(part(&id, "revert")).json(&version)
        }
        ScheduleCommand::Run { id, params } => {
            let mut request = server.post(part(&id, "run"));
            if let Some(params) = params {
                request = request.raw_json(format!(r#"{{"params":{params}}}"#));
            }
            return request.await?.print(print_created_runs);
        }
        ScheduleCommand::Backfill(args) => return backfill::backfill(&server, &args).await,
        ScheduleCommand::History { id } => {
            let response = server.get(part(&id, "history")).await?;
            return response.print(print_versions);
        }
        ScheduleCommand::Fires { id, outcome, limit } => {
            let request = server.get(part(&id, "fires")).query("limit", Some(limit));
            let request = request.query("outcome", outcome);
            return show_run_history(&server, &qualified_id(&id), request).await;
        }
        ScheduleCommand::Runs { schedule, limit } => {
            return show_runs(&server, schedule.as_deref(), limit).await;
        }
        ScheduleCommand::List(filter) => return list(&server, &filter).await,
        ScheduleCommand::Bulk(args) => return bulk(&server, &args).await,
        ScheduleCommand::TzDiff => return tz_diff(&server).await,
        ScheduleCommand::Forecast { span } => {
            let request = server
                .get("/v1/schedules/forecast")
                .extend_timeout(SCAN_TIMEOUT);
            return request.query("span", span).await?.print(print_forecast);
        }
    };
    let response = request.await?;
    response.print(print_schedule)?;
    response
        .warnings()
        .iter()
        .for_each(|warning| print_warning(warning));
    Ok(())
}

fn parse_json(text: &str) -> serde_json::Result<Box<RawValue>> {
    serde_json::from_str(text)
}
