//! `horolog task explain`: explains the stage of a task, or what happened around a given time.

use anyhow::{Result, bail};
use clap::Args;

use super::TaskNameArgs;
use super::history::print_purged_heading;
use super::list::{ListArgs, TaskFilterArgs, fetch_page};
use crate::cli::client::ApiClient;
use crate::cli::flags::time::normalize_time;
use crate::cli::output::{escape_inline, print_line, print_note};
use horolog::api::response_types::{Explanation, WindowExplanation};
use horolog::model::Span;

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
    #[arg(long, value_name = "TIME", value_parser = normalize_time, conflicts_with = "id")]
    at: Option<String>,
    /// With --at: how far to look before and after. Default: 1m.
    #[arg(long, value_name = "DURATION", requires = "at", value_parser = Span::parse)]
    within: Option<Span>,
}

/// Explains one task, a point in time, or the first page of tasks with the given labels.
pub async fn explain(server: &ApiClient, args: ExplainArgs) -> Result<()> {
    if let (Some(app), Some(id)) = (&args.app, &args.id) {
        let app = app.clone();
        let id = id.clone();
        let response = server
            .get(TaskNameArgs { app, id }.sub_path("explain"))
            .await?;
        return response.print(print_explanation);
    }
    if args.at.is_some() {
        let request = server.get("/v1/explain").query("at", args.at);
        let request = request.query("within", args.within).query("app", args.app);
        let response = request.with_labels(&args.label)?.await?;
        return response.print(print_time_window);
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
    for task in found.parse_tasks()? {
        let app = task.app.to_string();
        let id = task.id.to_string();
        let response = server
            .get(TaskNameArgs { app, id }.sub_path("explain"))
            .await?;
        response.print(|task: &Explanation| {
            print_heading(&task.app, &task.id, &task.stage);
            print_explanation(task);
        })?;
    }
    if found.next.is_some() {
        print_note(
            "more tasks match: narrow the search with --label or an application, or use `task \
             list --all`",
        );
    }
    Ok(())
}

fn print_time_window(window: &WindowExplanation) {
    print_sentences(&window.sentences);
    for task in &window.tasks {
        print_line("");
        print_heading(&task.app, &task.id, &task.stage);
        print_line(&escape_inline(&task.then));
        print_line("Full history:");
        print_sentences(&task.sentences);
    }
}

fn print_heading(app: &str, id: &str, stage: &str) {
    print_line(&escape_inline(&format!("{app}/{id} ({stage})")));
}

/// Prints the explanation of a task, and of earlier tasks with the same id.
fn print_explanation(explanation: &Explanation) {
    print_purged_heading(&explanation.retirement);
    print_sentences(&explanation.sentences);
    explanation.past.iter().for_each(print_explanation);
}

fn print_sentences(sentences: &[String]) {
    for sentence in sentences {
        print_line(&escape_inline(sentence));
    }
}
