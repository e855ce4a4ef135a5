//! `horolog task list`, and the task filter that it shares with `task bulk` and `task explain`.

use anyhow::{Context, Result};
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::show::describe_target;
use crate::cli::client::{ApiClient, ApiRequest};
use crate::cli::flags::time::normalize_time;
use crate::cli::input::parse_label_filter;
use crate::cli::output::{cell, error_cell, plural, print_data, print_note, print_rows};
use horolog::api::response_types::TaskView;

/// Filter that selects tasks.
#[derive(Debug, Default, Args)]
pub struct TaskFilterArgs {
    /// Only tasks of this application.
    #[arg(long)]
    pub app: Option<String>,
    /// Only tasks in this stage: scheduled, triggered, running, accepted, retrying, done, dead or
    /// cancelled.
    #[arg(long)]
    pub stage: Option<String>,
    /// Only tasks with this label. Repeat to require several labels.
    #[arg(long, value_name = "KEY=VALUE")]
    pub label: Vec<String>,
    /// Only tasks that are due at this time or later.
    #[arg(long, value_name = "TIME", value_parser = normalize_time)]
    pub due_from: Option<String>,
    /// Only tasks that are due before this time.
    #[arg(long, value_name = "TIME", value_parser = normalize_time)]
    pub due_to: Option<String>,
    /// Only tasks whose target is this worker queue.
    #[arg(long, value_name = "NAME")]
    pub queue: Option<String>,
    /// Only tasks that this endpoint of the application covers.
    #[arg(long, value_name = "NAME", requires = "app")]
    pub endpoint: Option<String>,
    /// Only runs of this schedule.
    #[arg(long, value_name = "ID")]
    pub schedule: Option<String>,
    /// Only tasks whose id, label values, error or receiver's message contain this text.
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
}

#[derive(Debug, Default, Args)]
pub struct ListArgs {
    #[command(flatten)]
    pub filter: TaskFilterArgs,
    /// Maximum number of tasks per page.
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
    /// Continue from the `next` cursor of the previous response.
    #[arg(long)]
    pub cursor: Option<String>,
    /// Fetch all pages.
    #[arg(long)]
    pub all: bool,
}

/// One page of a task list. Tasks are kept as the server's raw JSON, for `--json`.
#[derive(Deserialize, Serialize)]
pub struct RawTaskPage {
    pub tasks: Vec<Box<RawValue>>,
    pub next: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    messages: BTreeMap<String, String>,
}

impl RawTaskPage {
    pub fn parse_tasks(&self) -> Result<Vec<TaskView>> {
        let tasks = self
            .tasks
            .iter()
            .map(|task| serde_json::from_str(task.get()));
        tasks
            .collect::<Result<_, _>>()
            .context("cannot parse the server's response")
    }
}

impl TaskFilterArgs {
    /// Returns the name and value of each filter that is set, using the API's parameter names.
    /// Label filters are not included.
    fn fields(&self) -> impl Iterator<Item = (&'static str, &str)> {
        [
            ("app", &self.app),
            ("stage", &self.stage),
            ("due_from", &self.due_from),
            ("due_to", &self.due_to),
            ("queue", &self.queue),
            ("endpoint", &self.endpoint),
            ("schedule", &self.schedule),
            ("search", &self.search),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.as_deref()?)))
    }

    /// Returns the filter as JSON for a request body.
    pub fn json(&self) -> Result<Value> {
        let mut filter = json!({ "labels": parse_label_filter(&self.label)? });
        for (name, value) in self.fields() {
            // A time that is all digits is in epoch milliseconds, which JSON needs as a number.
            let millis = value.parse::<u64>().ok();
            let millis = millis.filter(|_| name.starts_with("due_"));
            filter[name] = millis.map_or(json!(value), |millis| json!(millis));
        }
        Ok(filter)
    }
}

impl ListArgs {
    fn request<'a>(&self, server: &'a ApiClient, cursor: Option<&str>) -> Result<ApiRequest<'a>> {
        let fields = self.filter.fields();
        let request = fields.fold(server.get("/v1/tasks"), |request, (name, value)| {
            request.query(name, Some(value))
        });
        let request = request.query("limit", self.limit).query("cursor", cursor);
        request.with_labels(&self.filter.label)
    }
}

/// Fetches one page.
pub async fn fetch_page(
    server: &ApiClient,
    args: &ListArgs,
    cursor: Option<&str>,
) -> Result<RawTaskPage> {
    let response = args.request(server, cursor)?.await?;
    serde_json::from_str(&response.text).context("the server's response is not a list of tasks")
}

/// Prints one page, or all pages with `--all`.
pub async fn list(server: &ApiClient, args: ListArgs) -> Result<()> {
    let mut list = fetch_page(server, &args, args.cursor.as_deref()).await?;
    while args.all
        && let Some(cursor) = list.next.take()
    {
        let more = fetch_page(server, &args, Some(&cursor)).await?;
        list.tasks.extend(more.tasks);
        list.messages.extend(more.messages);
        list.next = more.next;
    }
    if server.as_json {
        print_data(&serde_json::to_string(&list)?);
        return Ok(());
    }
    let rows = list.parse_tasks()?.into_iter().map(|task| {
        let message = list.messages.get(&format!("{}/{}", task.app, task.id));
        let error = error_cell(task.error.as_deref(), message.map(String::as_str));
        (task, error)
    });
    print_rows(
        &Vec::from_iter(rows),
        &[
            ("app", |(task, _)| cell(&task.app)),
            ("id", |(task, _)| cell(&task.id)),
            ("stage", |(task, _)| cell(&task.stage)),
            ("due_at", |(task, _)| cell(&task.due_at)),
            ("error", |(_, error)| error.clone()),
            ("attempt", |(task, _)| cell(&task.attempt)),
            ("target", |(task, _)| cell(&describe_target(&task.target))),
        ],
    );
    match list.next {
        Some(cursor) if args.filter.search.is_some() => print_note(&format!(
            "not all tasks have been searched: use --cursor {cursor} or --all"
        )),
        Some(cursor) => print_note(&format!("more tasks match: use --cursor {cursor} or --all")),
        None => print_note(&plural(list.tasks.len(), "task")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::client::ClientArgs;

    #[test]
    fn builds_query_from_filters() {
        let args = ListArgs {
            filter: TaskFilterArgs {
                app: Some("shop".into()),
                label: vec!["order=1 7".into()],
                due_from: Some("2026-01-01T00:00:00+01:00".into()),
                ..TaskFilterArgs::default()
            },
            limit: Some(5),
            cursor: None,
            all: false,
        };
        let server = ApiClient::new(&ClientArgs::for_url("http://a", None)).unwrap();
        let request = args.request(&server, Some("abc")).unwrap();
        let due = "due_from=2026-01-01T00%3A00%3A00%2B01%3A00";
        assert_eq!(
            request.target(),
            format!("/v1/tasks?app=shop&{due}&limit=5&cursor=abc&label.order=1%207")
        );
    }
}
