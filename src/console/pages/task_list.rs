//! The task list page. Its filters are query parameters, so that a search can be linked to.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::{Value, json};

use super::task_actions::{bulk_buttons, row_actions};
use crate::api::display_text;
use crate::api::response_types::{OverdueTasks, TargetDto, TaskPage, TaskStats, TaskView};
use crate::console::bulk_actions::bulk_filter;
use crate::console::counts::format_count;
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    error_message, status_badge, table, task_link, time_with_relative,
};
use crate::console::layout::page;
use crate::console::layout::row_selection::{selectable, selection_bar};
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::{Span, Stage, Time};

/// Tasks per page.
const PAGE_SIZE: usize = 50;
/// Number of applications suggested in the filter; the busiest come first.
const APP_SUGGESTIONS: &str = "200";
/// Value of the stage filter that matches tasks in every stage.
const ANY: &str = "any";
/// Value of the stage filter that matches overdue tasks.
const LATE: &str = "late";
/// How long after its due time a task is late, as in `GET /v1/late`.
const LATE_AFTER: Span = Span::seconds(2);
/// The stage in which tasks have no attempts yet.
const SCHEDULED: &str = Stage::Scheduled.name();
/// The task stages in the order of their tabs. The default tab is the first stage that has tasks.
const STAGES: [&str; 8] = [
    Stage::Scheduled.name(),
    Stage::Retrying.name(),
    Stage::Triggered.name(),
    Stage::Running.name(),
    Stage::Accepted.name(),
    Stage::Dead.name(),
    Stage::Done.name(),
    Stage::Cancelled.name(),
];
/// The query parameters that make up the filter.
const FILTER_PARAMS: [&str; 7] = [
    "find", "app", "queue", "stage", "due_from", "due_to", "mistake",
];

/// The parsed contents of the search box.
enum SearchTerm<'a> {
    Empty,
    Label(&'a str, &'a str),
    /// A search by task id: the application, if one was given, and a prefix of the id.
    Id(Option<&'a str>, &'a str),
}

impl SearchTerm<'_> {
    fn parse(text: &str) -> SearchTerm<'_> {
        match (text.split_once('='), text.split_once('/')) {
            _ if text.is_empty() => SearchTerm::Empty,
            (Some((key, value)), _) => SearchTerm::Label(key.trim(), value.trim()),
            (None, Some((app, id))) => SearchTerm::Id(Some(app), id),
            (None, None) => SearchTerm::Id(None, text),
        }
    }
}

pub async fn show(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    page(&visitor, "Tasks", body(&visitor, &params).await)
}

async fn body(visitor: &Visitor, params: &FormFields) -> PageResult<Markup> {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let term = SearchTerm::parse(param("find"));
    let app = match term {
        SearchTerm::Id(Some(app), _) => app,
        _ => param("app"),
    };
    let client = &visitor.client;
    let stats_url = build_url("/v1/stats", [("app", app), ("apps", APP_SUGGESTIONS)]);
    // The API counts tasks by application and stage only, and late tasks only in total.
    let is_searching = ["find", "queue", "due_from", "due_to", "mistake"]
        .iter()
        .any(|name| !param(name).is_empty());
    let is_filtered = is_searching || !app.is_empty();
    // Fetch a full page of late tasks only for the "late" tab. The other tabs need only their
    // count.
    let late_rows = if param("stage") == LATE && !is_filtered {
        PAGE_SIZE
    } else {
        1
    };
    let late_url = format!("/v1/late?limit={late_rows}");
    let (stats, late) = tokio::try_join!(
        client.get_local::<TaskStats>(&stats_url),
        client.get_local::<OverdueTasks>(&late_url)
    )?;
    let stage = match param("stage") {
        "" if !is_searching => STAGES
            .into_iter()
            .find(|stage| stage_count(&stats, stage) > 0)
            .unwrap_or(ANY),
        "" => ANY,
        stage => stage,
    };
    let response = match stage {
        LATE if !is_filtered => Ok(TaskPage {
            tasks: late.tasks,
            next: None,
        }),
        _ => {
            client
                .get_local(&tasks_url(params, &term, (app, stage), client.now()))
                .await
        }
    };
    let tabs = stage_tabs(
        params,
        stage,
        &stats,
        late.count as u64,
        |stage| match stage {
            LATE => !is_filtered,
            _ => !is_searching,
        },
    );
    let response = match response {
        Ok(response) => response,
        // Keep the form visible, so that an invalid filter can be corrected.
        Err(failure) => {
            return Ok(
                html! { (filter_form(params, &stats)) (tabs) (error_message(&failure.detail)) },
            );
        }
    };
    let next = response.next.as_deref().map(|cursor| {
        let rest =
            FILTER_PARAMS.map(|name| (name, if name == "stage" { stage } else { param(name) }));
        build_url("/ui/tasks", rest.into_iter().chain([("cursor", cursor)]))
    });
    let empty_text = match next {
        Some(_) => "No matches among the tasks scanned so far. Continue on the next page.",
        None => "No matching tasks.",
    };
    let actions = row_actions(stage);
    let is_selectable = |task: &TaskView| {
        !actions.is_empty() && visitor.is_allowed(VisitorRole::Manage, Some(&task.app))
    };
    let rows = (response.tasks.iter()).map(|task| row(task, stage, is_selectable(task)));
    let target = if param("queue").is_empty() {
        ""
    } else {
        "queue"
    };
    let initial = [
        ("app", app),
        ("target", target),
        ("target.queue", param("queue")),
    ];
    let when = match stage {
        "done" | "dead" | "cancelled" => "Finished",
        _ => "Due",
    };
    let headers: &[&str] = match stage {
        SCHEDULED => &["Task", "Stage", when, "Target"],
        _ => &["Task", "Stage", when, "Target", "#Attempts", "Error"],
    };
    Ok(html! {
        (filter_form(params, &stats))
        div.actions {
            (tabs)
            span.push {}
            @if let Some(filter) = filter_json(params, &term, (app, stage)) { (bulk_buttons(visitor, &filter, app, stage)) }
            (form_link(visitor, ("New task", "new-task"), visitor.app_or_own(app), &initial))
        }
        @if response.tasks.iter().any(is_selectable) { (selection_bar(visitor, actions)) }
        (table(headers, rows.collect(), empty_text))
        div.actions {
            @if let Some(next) = next { a.button href=(next) { "Next page" } }
            @if params.contains_key("cursor") { a.button href=(build_url("/ui/tasks", FILTER_PARAMS.map(|name| (name, param(name))))) { "First page" } }
        }
    })
}

/// Builds the API query. Orders by time where the API supports it, so that the most relevant tasks
/// come first.
fn tasks_url(
    params: &FormFields,
    term: &SearchTerm<'_>,
    (app, stage): (&str, &str),
    now: Time,
) -> String {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let late_before = Time(now.0.saturating_sub(LATE_AFTER.0));
    let (stage, due_to) = match (stage, param("due_to")) {
        (LATE, "") => (Stage::Triggered.name(), late_before.to_string()),
        (LATE, text) => {
            let earlier = Time::parse(text).map(|to| to.min(late_before).to_string());
            (Stage::Triggered.name(), earlier.unwrap_or(text.to_owned()))
        }
        (stage, text) => (stage, text.to_owned()),
    };
    let limit = PAGE_SIZE.to_string();
    let mut query = vec![
        ("limit", limit.as_str()),
        ("app", app),
        ("stage", if stage == ANY { "" } else { stage }),
        ("due_to", &due_to),
    ];
    query.extend(["queue", "due_from", "mistake", "cursor"].map(|name| (name, param(name))));
    match term {
        SearchTerm::Id(_, id) => query.push(("id", id)),
        // An empty label value is a filter too, but `build_url` would leave it out.
        SearchTerm::Label(key, value) => {
            let key = url_encode(key);
            let value = url_encode(value);
            return format!("{}&label.{key}={value}", build_url("/v1/tasks", query));
        }
        SearchTerm::Empty if stage != ANY && stage != "accepted" => query.push(("order", "time")),
        SearchTerm::Empty => {}
    }
    build_url("/v1/tasks", query)
}

/// Returns the filter of a bulk request for the listed tasks, if the bulk API supports it.
fn filter_json(
    params: &FormFields,
    term: &SearchTerm<'_>,
    (app, stage): (&str, &str),
) -> Option<Value> {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let rest = ["queue", "due_from", "due_to", "mistake"].map(|name| (name, param(name)));
    let mut filter = bulk_filter([("app", app), ("stage", stage)].into_iter().chain(rest));
    match term {
        SearchTerm::Id(_, "") | SearchTerm::Empty => {}
        SearchTerm::Id(..) => return None,
        SearchTerm::Label(key, value) => {
            drop(filter.insert("labels".into(), json!({ *key: value })))
        }
    }
    Some(filter.into())
}

fn row(task: &TaskView, stage: &str, is_selectable: bool) -> Vec<Markup> {
    let is_finished = matches!(stage, "done" | "dead" | "cancelled");
    let truncated = |text: &str| html! { span.cut title=(text) { (text) } };
    let mut cells = vec![
        selectable(
            &format!("{}/{}", task.app, task.id),
            is_selectable,
            &task_link(&task.app, &task.id),
        ),
        status_badge(&task.stage),
        time_with_relative(if is_finished {
            task.finished_at
        } else {
            Some(task.due_at)
        }),
        truncated(&format_target(&task.target)),
    ];
    if stage != SCHEDULED {
        cells.extend([
            html! { (task.attempt) },
            truncated(&display_text(task.error.as_deref().unwrap_or_default())),
        ]);
    }
    cells
}

/// Formats a target as its URL, its handler call or its queue.
pub fn format_target(target: &TargetDto) -> String {
    match (&target.http, &target.invoke, &target.queue) {
        (Some(http), ..) => http.url.clone(),
        (_, invoke, Some(queue)) => {
            let key = target.key.iter().map(|key| format!(", key {key}"));
            let invoke = invoke.iter().map(|invoke| format!(": {invoke}"));
            format!("queue {queue}{}", String::from_iter(key.chain(invoke)))
        }
        (_, invoke, None) => invoke.clone().unwrap_or_default(),
    }
}

/// Returns the number of tasks in a stage.
pub fn stage_count(stats: &TaskStats, stage: &str) -> u64 {
    stats.tasks.get(stage).copied().unwrap_or_default()
}

fn filter_form(params: &FormFields, stats: &TaskStats) -> Markup {
    let param = |name: &str| params.get(name).cloned().unwrap_or_default();
    let apps = stats.apps.iter().flatten().map(|app| &app.app);
    html! {
        form.filter action="/ui/tasks" role="search" {
            label.wide { span { "Find" } input type="search" name="find" value=(param("find")) placeholder="id, app/id, or label=value"; }
            label { span { "Application" } input name="app" value=(param("app")) list="apps" size="14"; }
            datalist #apps { @for app in apps { option value=(app) {} } }
            label { span { "Queue" } input name="queue" value=(param("queue")) size="10"; }
            label { span { "Due from" } input name="due_from" value=(param("due_from")) placeholder="2030-01-31T09:00Z" size="17"; }
            label { span { "Due before" } input name="due_to" value=(param("due_to")) placeholder="2030-02-01T09:00Z" size="17"; }
            @for hidden_param in ["stage", "mistake"].into_iter().filter(|name| !param(name).is_empty()) {
                input type="hidden" name=(hidden_param) value=(param(hidden_param));
            }
            button.main { "Show" }
            @if FILTER_PARAMS.iter().any(|name| !param(name).is_empty()) { a.button href="/ui/tasks" { "Clear" } }
        }
        @if !param("mistake").is_empty() {
            p.hint { "Showing only dead letters with the same error. " a href="/ui/dead" { "All errors" } }
        }
    }
}

/// Renders the stage tabs with those counts that are exact for the filter. Each link keeps the rest
/// of the filter.
fn stage_tabs(
    params: &FormFields,
    chosen: &str,
    stats: &TaskStats,
    late: u64,
    is_exact: impl Fn(&str) -> bool,
) -> Markup {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let count_of = |stage: &str| stage_count(stats, stage);
    let all = STAGES.iter().map(|stage| count_of(stage)).sum();
    let counted = [(ANY, all), (LATE, late)].into_iter();
    let counted = counted.chain(STAGES.into_iter().map(|stage| (stage, count_of(stage))));
    html! {
        nav.tabs aria-label="Stages" {
            @for (stage, count) in counted.filter(|(stage, count)| *count > 0 || *stage == chosen || *stage == ANY) {
                @let rest = FILTER_PARAMS.into_iter().filter(|name| !["stage", "mistake"].contains(name));
                a href=(build_url("/ui/tasks", rest.map(|name| (name, param(name))).chain([("stage", stage)])))
                    aria-current=[(stage == chosen).then_some("page")] {
                    (stage) @if is_exact(stage) { " " span.soft { (format_count(count)) } }
                }
            }
        }
    }
}

/// Returns the URL of the task list filtered by a label.
pub fn label_search_url(key: &str, value: &str) -> String {
    format!("/ui/tasks?find={}", url_encode(&format!("{key}={value}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_every_type_of_target() {
        for (json, expected) in [
            (r#"{"http":{"url":"http://a/b"}}"#, "http://a/b"),
            (r#"{"invoke":"mail.send()"}"#, "mail.send()"),
            (
                r#"{"queue":"mail","invoke":"mail.send()"}"#,
                "queue mail: mail.send()",
            ),
            (r#"{"queue":"mail","key":"acme"}"#, "queue mail, key acme"),
        ] {
            let target = serde_json::from_str(json).unwrap();
            assert_eq!(format_target(&target), expected);
        }
    }
}
