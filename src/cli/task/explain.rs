//! `horolog task explain`: explains the stage of a task, or what happened around a given time.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::Value;

use super::TaskNameArgs;
use super::history::{earlier_tasks, print_purged_heading};
use super::list::{ListArgs, TaskFilterArgs, fetch_page};
use crate::cli::client::ApiClient;
use crate::cli::lenient_json::{TASK_DEPTH_MAX, parse_lenient};
use crate::cli::output::{escape_inline, field_text, print_line, print_note};
use crate::model::Span;

#[derive(Debug, Args)]
pub struct ExplainArgs {
    /// Application of the task; optional with --label or --at.
    #[arg(required_unless_present_any = ["label", "at"])]
    app: Option<String>,
    /// Id of the task.
    #[arg(required_unless_present_any = ["label", "at"], conflicts_with = "label")]
    id: Option<String>,
    /// Explain the tasks with this label. Repeat to require several labels.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Explain what happened around this time, such as 2026-11-08T19:04:25+08:00.
    ///
    /// With --label, reports what the matching tasks did. Otherwise reports what failed, was late
    /// or moved to another node. Times are shown in the UTC offset given here.
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    at: Option<String>,
    /// With --at: how far to look before and after. Default: 1m.
    #[arg(long, value_name = "DURATION", requires = "at", value_parser = Span::parse)]
    within: Option<Span>,
}

/// Explains one task, a point in time, or the first page of tasks with the given labels.
pub async fn explain(server: &ApiClient, args: ExplainArgs) -> Result<()> {
    if let (Some(app), Some(id)) = (&args.app, &args.id) {
        let (app, id) = (app.clone(), id.clone());
        let response = server
            .get(TaskNameArgs { app, id }.sub_path("explain"))
            .await?;
        response.print(print_explanation);
        return Ok(());
    }
    if args.at.is_some() {
        let request = server.get("/v1/explain").query("at", args.at);
        let request = request.query("within", args.within).query("app", args.app);
        request
            .with_labels(&args.label)?
            .await?
            .print(print_time_window);
        return Ok(());
    }
    explain_by_label(server, args.app, args.label).await
}

async fn explain_by_label(
    server: &ApiClient,
    app: Option<String>,
    label: Vec<String>,
) -> Result<()> {
    let filter = TaskFilterArgs {
        app,
        label,
        ..TaskFilterArgs::default()
    };
    let query = ListArgs {
        filter,
        ..ListArgs::default()
    };
    let mut found = fetch_page(server, &query, None).await?;
    // A page may be empty even though more follow.
    while found.tasks.is_empty()
        && let Some(cursor) = found.next.take()
    {
        found = fetch_page(server, &query, Some(&cursor)).await?;
    }
    if found.tasks.is_empty() {
        bail!("no task has {}", query.filter.label.join(" and "));
    }
    for task in &found.tasks {
        let task = parse_lenient(task.get(), TASK_DEPTH_MAX);
        let (app, id) = (field_text(&task, "app"), field_text(&task, "id"));
        let response = server
            .get(TaskNameArgs { app, id }.sub_path("explain"))
            .await?;
        response.print(|response| {
            print_heading(response);
            print_explanation(response);
        });
    }
    if found.next.is_some() {
        print_note(
            "more tasks match: narrow the search with --label or an application, or use `task \
             list --all`",
        );
    }
    Ok(())
}

fn print_time_window(response: &Value) {
    print_sentences(response);
    for task in response["tasks"].as_array().into_iter().flatten() {
        print_line("");
        print_heading(task);
        print_line(&field_text(task, "then"));
        print_line("Full history:");
        print_sentences(task);
    }
}

fn print_heading(task: &Value) {
    let [app, id, stage] = ["app", "id", "stage"].map(|name| field_text(task, name));
    print_line(&format!("{app}/{id} ({stage})"));
}

/// Prints the explanation of a task, and of earlier tasks with the same id.
fn print_explanation(response: &Value) {
    print_purged_heading(response);
    print_sentences(response);
    earlier_tasks(response).for_each(print_explanation);
}

fn print_sentences(response: &Value) {
    for sentence in response["sentences"].as_array().into_iter().flatten() {
        print_line(&escape_inline(sentence.as_str().unwrap_or_default()));
    }
}
