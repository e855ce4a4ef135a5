//! `horolog backup resume`: resumes a restored cluster's applications, and runs or cancels their
//! overdue tasks.

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::ordered_backlogs;
use super::restore::RESTORE_ACTOR;
use crate::cli::client::{ApiClient, api_path};
use crate::cli::output::{plural, print_line, print_note};
use crate::cli::restore_pauses;
use horolog::api::response_types::{Apps, BulkProgress};
use horolog::model::limits::PAGE_MAX;
use horolog::model::{Clock as _, RuleId, Span, Time};
use horolog::node::SystemClock;
use horolog::queue::Rate;

#[derive(Debug, Args)]
pub struct ResumeArgs {
    /// Applications to resume. Default: all that `backup restore` paused.
    apps: Vec<String>,
    /// What to do with tasks whose next attempt is overdue.
    #[arg(long, value_enum, default_value = "run")]
    overdue: OverduePolicy,
    /// Maximum rate of overdue tasks for each application, such as 100/s or 30/m.
    #[arg(long, value_name = "RATE", value_parser = str::parse::<Rate>)]
    pace: Option<Rate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OverduePolicy {
    /// Deliver the overdue tasks.
    Run,
    /// Cancel the overdue tasks.
    Skip,
}

/// Estimated time to reschedule one overdue task; see `lead_time`.
const TASK_BUDGET: Span = Span::millis(2);
/// Estimated time to resume one schedule, which takes one request; see `lead_time`.
const SCHEDULE_BUDGET: Span = Span::millis(10);
/// Fixed allowance, added by `lead_time`, for the steps of resuming an application that do not
/// depend on its number of tasks or schedules.
const BASE_BUDGET: Span = Span::seconds(2);
/// Allowance for a slow or distant cluster. The time taken to count the overdue tasks is multiplied
/// by this factor and added to the estimated duration of the resume (`lead_time`).
const COUNT_TIME_FACTOR: u64 = 4;

pub async fn run(server: &ApiClient, args: &ResumeArgs) -> Result<()> {
    if args.overdue == OverduePolicy::Skip && args.pace.is_some() {
        print_note("warning: --pace has no effect with --overdue skip");
    }
    let paused_by = paused_apps(server).await?;
    let schedules = restore_pauses::schedules(server, None).await?;
    let restored = paused_by
        .iter()
        .filter(|(_, by)| *by == RESTORE_ACTOR)
        .map(|(app, _)| app);
    let pending: BTreeSet<&str> = restored
        .chain(schedules.keys())
        .map(String::as_str)
        .collect();
    if let Some(app) = args.apps.iter().find(|app| !pending.contains(app.as_str())) {
        if let Some(by) = paused_by.get(app) {
            bail!("{app} was paused by {by}, not by a restore: use `horolog app resume {app}`");
        }
        if pending.is_empty() {
            bail!("{app} was not paused by `backup restore`, nor is any other application");
        }
        bail!(
            "{app} was not paused by `backup restore`; still paused by the restore: {}",
            Vec::from_iter(pending).join(", ")
        );
    }
    let named = !args.apps.is_empty();
    let mut chosen: Vec<&str> = if named {
        args.apps.iter().map(String::as_str).collect()
    } else {
        pending.into_iter().collect()
    };
    let mut seen = BTreeSet::new();
    chosen.retain(|app| seen.insert(*app));
    if chosen.is_empty() {
        print_line("nothing is paused by a restore");
    }

    // A restore by 0.2.0 also paused the `*` of notification rules, which has no tasks. It is resumed
    // last, because a server of that version rejects the name.
    let has_wildcard = chosen.contains(&RuleId::ALL_APPS);
    chosen.retain(|app| *app != RuleId::ALL_APPS);

    // Use one cutoff for all applications, so that a task that one resumed application submits to
    // another does not count as overdue.
    let cutoff = SystemClock::default().wall();
    for app in chosen {
        let schedules = schedules.get(app).map_or(&[][..], Vec::as_slice);
        let count = schedules.len() as u64;
        let overdue = OverdueBacklog {
            server,
            app,
            cutoff,
        };
        let by = paused_by.get(app).map(String::as_str);
        // Overdue tasks are run or cancelled in two cases: the restore paused the application, or
        // the operator names a paused application with `--overdue skip`. Any other application is
        // already live or was paused on purpose, so leave it alone.
        let cancels = named && by.is_some() && args.overdue == OverduePolicy::Skip;
        let outcome = if by == Some(RESTORE_ACTOR) || cancels {
            overdue.handle(args, count).await?
        } else {
            "overdue tasks left unchanged".to_owned()
        };
        // Resume the schedules as late as possible, because their runs pile up while the
        // application is still paused.
        for id in schedules {
            server.post(api_path(["schedules", id, "resume"])).await?;
        }
        let schedules = plural(count, "schedule");
        let status = match by {
            Some(RESTORE_ACTOR) => {
                server.post(api_path(["apps", app, "resume"])).await?;
                format!("resumed, along with {schedules}")
            }
            Some(by) => format!(
                "stays paused by {by} until `horolog app resume {app}`; {schedules} resumed"
            ),
            None => format!("was already running; {schedules} resumed"),
        };
        print_line(&format!("{app} {status}; {outcome}"));
    }

    // The server lifts that pause by itself if this command has resumed the last application.
    if has_wildcard && paused_apps(server).await?.contains_key(RuleId::ALL_APPS) {
        server
            .post(api_path(["apps", RuleId::ALL_APPS, "resume"]))
            .await
            .context("cannot resume the notification rules for all applications, which needs a server of version 0.3.0 or later")?;
        print_line("* is no longer paused; its rules run once the restore pauses no application");
    }
    Ok(())
}

/// The tasks of a paused application whose next attempt was due before `cutoff`.
struct OverdueBacklog<'a> {
    server: &'a ApiClient,
    app: &'a str,
    cutoff: Time,
}

impl OverdueBacklog<'_> {
    /// Cancels, runs or spreads out the overdue tasks according to `--overdue` and `--pace`, and
    /// returns a summary. `schedules` is the number of schedules still to be resumed; with
    /// `--pace`, the first task is delayed long enough to resume them.
    async fn handle(&self, args: &ResumeArgs, schedules: u64) -> Result<String> {
        if args.overdue == OverduePolicy::Skip {
            let (cancelled, skipped) = self.bulk(|_| json!({ "action": "cancel" })).await?;
            if skipped > 0 {
                bail!(
                    "{} could not be cancelled, so {} stays paused; try again",
                    overdue_tasks(skipped),
                    self.app
                );
            }
            return Ok(format!("{} cancelled", overdue_tasks(cancelled)));
        }
        let clock = SystemClock::default();
        let started = clock.wall();
        let (count, _) = self
            .bulk(|_| json!({ "action": "run", "dry_run": true }))
            .await?;
        let Some(pace) = args.pace else {
            return Ok(format!("{} will run now", overdue_tasks(count)));
        };
        if let Some(ordered) = ordered_backlogs::find(self.server, self.app).await? {
            bail!(
                "{} stays paused, because --pace would reorder its tasks in {ordered}; set a rate \
                 there, and resume without --pace",
                self.app
            );
        }
        // Set the first new due time far enough ahead that every task has been rescheduled by then.
        // Otherwise the tasks that became due in the meantime would start in a burst.
        let counted = clock.wall();
        let begin = counted.plus(lead_time(count, schedules, counted.since(started)));
        let spread = Span((pace.per.0 / u64::from(pace.count)).max(1));
        let change = |done| {
            let at = begin.plus(Span(spread.0 * done));
            json!({ "action": "change", "change": { "due_at": at }, "spread": spread })
        };
        let (changed, skipped) = self.bulk(change).await?;
        let paced = format!("{} will run at the given pace", overdue_tasks(changed));
        Ok(match skipped {
            0 => paced,
            _ => format!("{paced}; {skipped} could not be rescheduled, and will run or expire now"),
        })
    }

    /// Sends a bulk action page by page, and returns how many tasks it changed and skipped.
    /// `action` receives the number of tasks on earlier pages.
    async fn bulk(&self, action: impl Fn(u64) -> Value) -> Result<(u64, u64)> {
        let mut matched = 0;
        let mut changed = 0;
        let mut cursor = None;
        loop {
            let mut body = action(matched);
            body["filter"] = json!({ "app": self.app, "next_attempt_to": self.cutoff });
            body["cursor"] = json!(cursor);
            let response = self.server.post("/v1/tasks/bulk").json(&body).await?;
            let page: BulkProgress = response.parse()?;
            matched += page.matched as u64;
            changed += page.changed as u64;
            cursor = page.next;
            if cursor.is_none() {
                return Ok((changed, matched - changed));
            }
        }
    }
}

fn overdue_tasks(count: u64) -> String {
    plural(count, "overdue task")
}

/// Estimates how long it takes to reschedule `tasks` tasks and resume `schedules` schedules.
/// `counting` is how long the cluster took to count the tasks, in `tasks / PAGE_MAX + 1` requests.
fn lead_time(tasks: u64, schedules: u64, counting: Span) -> Span {
    let request = counting.0 / (tasks / PAGE_MAX as u64 + 1);
    Span(
        BASE_BUDGET.0
            + tasks * TASK_BUDGET.0
            + schedules * SCHEDULE_BUDGET.0.max(request)
            + counting.0 * COUNT_TIME_FACTOR,
    )
}

/// Returns the paused applications, each with the actor that paused it.
async fn paused_apps(server: &ApiClient) -> Result<BTreeMap<String, String>> {
    let Apps { apps } = server.get("/v1/apps").await?.parse()?;
    let paused = apps
        .into_iter()
        .map(|app| (app.app, app.by.unwrap_or_default()));
    Ok(paused.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lead_time_covers_every_request_to_a_slow_cluster() {
        for (round_trip, schedules) in [(1, 0), (333, 1), (333, 50), (5_000, 3)] {
            // One request for the bulk change, one for each schedule, and one to resume the
            // application.
            let needed = Span(round_trip * (1 + schedules + 1));
            assert!(lead_time(40, schedules, Span(round_trip)) > needed);
        }
    }
}
