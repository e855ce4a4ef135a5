//! Imports the jobs of another scheduler as schedules.
//!
//! An import preserves a job's meaning or names the difference. The dry run and the real run share
//! everything except the last request, so they report the same.

mod columns;
mod importer;
mod invoke;
mod job;
mod quartz;
mod report;
mod rollback_sql;
mod soft_delete;
mod tables;
mod xxl_job;
mod zone_check;

use anyhow::{Result, bail};
use std::collections::BTreeSet;

use self::job::{ConvertedJobs, JobOptions, JobRunner, SourceJob};
use self::tables::JobTables;
use super::database::DatabaseArgs;
use crate::cli::client::{ApiClient, ClientArgs};
use crate::cli::flags::time::resolve_optional;
use crate::cli::output::{plural, print_note};
use horolog::model::{Clock as _, Time};
use horolog::node::SystemClock;

pub async fn run(args: &DatabaseArgs, remote: &ClientArgs) -> Result<()> {
    let resolve = |time| resolve_optional(time, "--take-over", args.zone.as_deref());
    let options = JobOptions {
        app: args.app.clone(),
        zone: args.zone.clone(),
        runner: match (&args.call, &args.queue) {
            (Some(url), _) => JobRunner::Url(url.clone()),
            (None, Some(queue)) => JobRunner::Queue(queue.clone()),
            (None, None) => JobRunner::Handlers,
        },
        timeout: args.timeout,
        paused: args.paused,
        take_over: args.take_over.map(resolve).transpose()?,
        now: SystemClock::default().wall(),
    };
    args.zone
        .as_deref()
        .map(horolog::calendar::time_zone)
        .transpose()?;
    let server = ApiClient::new(remote)?;
    let url = args.quartz.as_ref().or(args.xxl_job.as_ref());
    let mut tables = JobTables::open(url.map_or("", String::as_str)).await?;
    let ConvertedJobs { mut jobs, notes } = read(&mut tables, args, &options).await?;
    if let Some(evidence) = zone_check::check(&mut jobs, args.zone.as_deref()) {
        // A take-over would start every job at a wrong time, and no later import could correct it.
        let remedy =
            "To keep this zone, give --take-over the time at which the old scheduler stopped";
        if args.take_over != Some(None) {
            print_note(&format!("warning: {evidence}"));
        } else if args.dry_run {
            print_note(&format!(
                "warning: without --dry-run, nothing will be imported: {evidence}. {remedy}"
            ));
        } else {
            bail!("nothing was imported: {evidence}. {remedy}");
        }
    }
    if args.rollback_sql {
        return rollback_sql::print(&server, &jobs, tables.dialect()).await;
    }
    notes.iter().for_each(|note| print_note(note));
    let imported = importer::run(&server, &jobs, &options, args.dry_run).await;
    if args.take_over == Some(None) && !args.dry_run {
        check_stopped(&jobs, &read(&mut tables, args, &options).await?.jobs)?;
    }
    imported
}

/// Reads and converts the selected jobs.
async fn read(
    tables: &mut JobTables,
    args: &DatabaseArgs,
    options: &JobOptions,
) -> Result<ConvertedJobs> {
    let mut converted = match args.quartz {
        Some(_) => quartz::read(tables, args, options).await?,
        None => xxl_job::read(tables, &args.column, options).await?,
    };
    let groups: BTreeSet<&str> = converted
        .jobs
        .iter()
        .map(|job| job.group.as_str())
        .collect();
    if let Some(unknown) = args
        .group
        .iter()
        .find(|group| !groups.contains(group.as_str()))
    {
        bail!(
            "--group: no job is in {unknown:?}; the groups are {}",
            Vec::from_iter(groups).join(", ")
        );
    }
    converted
        .jobs
        .retain(|job| args.group.is_empty() || args.group.contains(&job.group));
    Ok(converted)
}

/// Fails if the old scheduler has fired a job between two readings of its tables.
fn check_stopped(before: &[SourceJob], after: &[SourceJob]) -> Result<()> {
    let next_fires = |jobs: &[SourceJob]| -> BTreeSet<(String, Option<Time>)> {
        let next_fire =
            |job: &SourceJob| Some((job.name.clone(), job.schedule.as_ref().ok()?.next_fire));
        jobs.iter().filter_map(next_fire).collect()
    };
    match next_fires(before).difference(&next_fires(after)).count() {
        0 => Ok(()),
        fired => bail!(
            "the old scheduler is still running and has fired {} during the import; stop it now, or both will run them",
            plural(fired, "job")
        ),
    }
}
