//! `horolog task`: submits, inspects and updates tasks.

mod bulk;
mod explain;
mod history;
mod list;
mod show;
mod submit;
mod tail;
mod update;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use http::Method;
use serde_json::{Value, json};

use super::client::{ApiClient, ApiRequest, RemoteCommand, api_path};
use super::output::print_line;
use bulk::{TaskBulkArgs, bulk};
use explain::{ExplainArgs, explain};
use horolog::api::response_types::{TaskStats, TaskView};
use horolog::model::{Span, Stage};
use list::{ListArgs, list};
use show::{parse_task, print_task};
use submit::SubmitArgs;
use tail::{TailArgs, tail};
use update::{RetryArgs, UpdateArgs};

#[derive(Debug, Subcommand)]
pub enum TaskCommand {
    /// Submits a task.
    Submit(Box<SubmitArgs>),
    /// Shows a task.
    Get(TaskNameArgs),
    /// Cancels a task that has not started, or that a worker has leased.
    Cancel(TaskNameArgs),
    /// Lists tasks.
    List(ListArgs),
    /// Shows the events of a task, and of earlier tasks with the same id.
    #[command(visible_alias = "history")]
    Events(TaskNameArgs),
    /// Shows each attempt of a task: its time, its node and the receiver's response.
    Attempts(TaskNameArgs),
    /// Explains why a task is in its current stage.
    ///
    /// With --label, explains every task with that label. With --at, explains what happened around
    /// that time. If the task has been purged, explains how the last task with its id ended.
    Explain(ExplainArgs),
    /// Streams events as they happen. Requires the server setting feed.keep.
    Tail(TailArgs),
    /// Runs a task now.
    Run(RunArgs),
    /// Reports the outcome of a task.
    Done(DoneArgs),
    /// Updates a task that has not started.
    #[command(alias = "change")]
    Update(UpdateArgs),
    /// Runs a dead task again, optionally with a corrected target or retry policy.
    Retry(RetryArgs),
    /// Deletes a dead, done or cancelled task with its payload and history.
    Purge(TaskNameArgs),
    /// Cancels, runs, changes, completes, retries or purges all matching tasks.
    ///
    /// Without --yes, only counts them.
    Bulk(TaskBulkArgs),
    /// Counts the tasks in each stage.
    Stats {
        /// Count only the tasks of this application.
        #[arg(long)]
        app: Option<String>,
    },
}

/// Identifies a task.
#[derive(Debug, Args)]
pub struct TaskNameArgs {
    /// Application of the task.
    app: String,
    /// Id of the task.
    id: String,
}

#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    name: TaskNameArgs,
    /// Run the task even if it is already done.
    #[arg(long)]
    again: bool,
    /// Wait up to this long for the outcome.
    ///
    /// The exit status is 1 if the task is then dead or cancelled.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    wait: Option<Span>,
}

#[derive(Debug, Args)]
pub struct DoneArgs {
    #[command(flatten)]
    name: TaskNameArgs,
    /// Report a failure instead of success.
    #[arg(long)]
    failed: bool,
    /// Reason for the failure.
    #[arg(long, requires = "failed")]
    error: Option<String>,
    /// Result of the task.
    #[arg(long)]
    result: Option<String>,
    /// Apply the report only to the attempt with this fencing token (its `Horolog-Fence` header).
    #[arg(long)]
    fence: Option<u64>,
}

impl TaskNameArgs {
    fn path(&self) -> String {
        api_path(["tasks", &self.app, &self.id])
    }

    fn sub_path(&self, suffix: &str) -> String {
        api_path(["tasks", &self.app, &self.id, suffix])
    }
}

/// Runs a `task` subcommand.
pub async fn run(args: RemoteCommand<TaskCommand>) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    let request = match args.verb {
        TaskCommand::Submit(args) => return print_task(&args.submit(&server).await?),
        TaskCommand::Get(name) => return show::get(&server, &name).await,
        TaskCommand::Cancel(name) => server.request(Method::DELETE, name.path()),
        TaskCommand::Done(args) => server.post(args.name.sub_path("done")).json(&args.body()),
        TaskCommand::Update(args) => {
            let request = server.request(Method::PATCH, args.name.path());
            request.raw_json(args.what.body(&server, &args.name).await?)
        }
        TaskCommand::Run(args) => {
            let mut request = server.post(args.name.sub_path("run"));
            if args.again {
                request = request.json(&json!({ "again": true }));
            }
            return run_and_wait(request, args.wait).await;
        }
        TaskCommand::Retry(args) => {
            let current = args.current_definition.then_some(true);
            let request = server.post(args.name.sub_path("retry"));
            let request = request.query("current_definition", current);
            let body = args.what.body(&server, &args.name).await?;
            return run_and_wait(request.raw_json(body), args.wait).await;
        }
        TaskCommand::Purge(name) => {
            let response = server.post(name.sub_path("purge")).await?;
            return response.print(|task: &TaskView| {
                print_line(&format!("purged {}/{}", task.app, task.id));
            });
        }
        TaskCommand::List(args) => return list(&server, args).await,
        TaskCommand::Explain(args) => return explain(&server, args).await,
        TaskCommand::Bulk(args) => return bulk(&server, &args).await,
        TaskCommand::Tail(args) => return tail(&server, &args).await,
        TaskCommand::Events(name) => {
            let response = server.get(name.sub_path("events")).await?;
            return response.print(history::print_events);
        }
        TaskCommand::Attempts(name) => {
            let response = server.get(name.sub_path("attempts")).await?;
            return response.print(history::print_attempts);
        }
        TaskCommand::Stats { app } => {
            let response = server.get("/v1/stats").query("app", app).await?;
            return response.print(print_stats);
        }
    };
    print_task(&request.await?)
}

/// Sends a request that runs a task. With `--wait`, fails if the task is dead-lettered or cancelled.
async fn run_and_wait(request: ApiRequest<'_>, wait: Option<Span>) -> Result<()> {
    let request = request.query("wait", wait);
    let response = request.extend_timeout(wait.unwrap_or_default()).await?;
    print_task(&response)?;
    if wait.is_some()
        && let Some(task) = parse_task(&response)?
        && [Stage::Dead.name(), Stage::Cancelled.name()].contains(&&*task.stage)
    {
        bail!("the task is {}", task.stage);
    }
    Ok(())
}

impl DoneArgs {
    fn body(&self) -> Value {
        let mut body = json!({ "ok": !self.failed });
        let fields = [
            ("error", self.error.clone().map(Value::from)),
            ("result", self.result.clone().map(Value::from)),
            ("fence", self.fence.map(Value::from)),
        ];
        for (name, value) in fields {
            if let Some(value) = value {
                body[name] = value;
            }
        }
        body
    }
}

fn print_stats(stats: &TaskStats) {
    for (stage, count) in &stats.tasks {
        print_line(&format!("{stage:<12} {count}"));
    }
}
