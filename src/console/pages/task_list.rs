//! The task list page. Its filters are query parameters, so that a search can be linked to.

use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::Response;
use maud::{Markup, html};

use super::settings::format_target;
use super::task_actions::{bulk_buttons, row_actions};
use super::task_search::{ANY, LATE, SearchTerm, TaskSearch};
use crate::api::response_types::{OverdueTasks, TaskPage, TaskStats, TaskView};
use crate::console::counts::{format_count, plural};
use crate::console::error::{ApiFailure, PageResult};
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::input_zone::{InputZone, ZONE_FIELD};
use crate::console::layout::components::{
    error_message, error_text, labelled_menu, page_actions, primary, schedule_link, status_badge,
    table, task_link, time_picker, time_with_relative,
};
use crate::console::layout::page;
use crate::console::layout::row_selection::{selectable, selection_bar};
use crate::console::url::build_url;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::Stage;

/// Number of applications suggested in the filter; the busiest come first.
const APP_SUGGESTIONS: &str = "200";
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
/// The query parameters that narrow the list in ways that the API does not count.
const SEARCH_PARAMS: [&str; 6] = ["find", "queue", "schedule", "due_from", "due_to", "mistake"];
const OTHER_PARAMS: [&str; 3] = ["app", "stage", ZONE_FIELD];

/// The query of the page.
struct ListQuery<'a> {
    params: &'a FormFields,
    zone: InputZone,
}

impl<'a> ListQuery<'a> {
    fn get(&self, name: &str) -> &'a str {
        self.params.get(name).map_or("", |value| value.trim())
    }

    fn is_searching(&self) -> bool {
        SEARCH_PARAMS.iter().any(|name| !self.get(name).is_empty())
    }

    /// Returns the URL of the page with some parameters changed.
    fn url_with(&self, changes: &[(&str, &str)]) -> String {
        let names = OTHER_PARAMS.into_iter().chain(SEARCH_PARAMS);
        let kept = names.filter(|name| changes.iter().all(|(changed, _)| changed != name));
        let kept = kept.map(|name| (name, self.get(name)));
        build_url("/ui/tasks", kept.chain(changes.iter().copied()))
    }

    fn search(&self, stage: &'a str) -> PageResult<TaskSearch<'a>> {
        let time = |name| {
            let text = Some(self.get(name)).filter(|text| !text.is_empty());
            let parsed = text.map(|text| self.zone.parse(text)).transpose();
            parsed.map_err(|error| ApiFailure::new(StatusCode::BAD_REQUEST, error.to_string()))
        };
        Ok(TaskSearch {
            term: SearchTerm::parse(self.get("find")),
            app: self.get("app"),
            stage,
            queue: self.get("queue"),
            schedule: self.get("schedule"),
            error_group: self.get("mistake"),
            due_from: time("due_from")?,
            due_to: time("due_to")?,
        })
    }
}

pub async fn show(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    let query = ListQuery {
        zone: visitor.input_zone(&params),
        params: &params,
    };
    page(&visitor, "Tasks", body(&visitor, &query).await)
}

async fn body(visitor: &Visitor, query: &ListQuery<'_>) -> PageResult<Markup> {
    let app = query.get("app");
    let client = &visitor.client;
    let stats = build_url("/v1/stats", [("app", app), ("apps", APP_SUGGESTIONS)]);
    let late = build_url("/v1/late", [("app", app), ("limit", "1")]);
    let (stats, late) = tokio::try_join!(
        client.get_local::<TaskStats>(&stats),
        client.get_local::<OverdueTasks>(&late)
    )?;
    let stage = match query.get("stage") {
        "" if query.is_searching() => ANY,
        "" => (STAGES.into_iter())
            .find(|stage| stage_count(&stats, stage) > 0)
            .unwrap_or(ANY),
        stage => stage,
    };
    let queue = query.get("queue");
    let target = if queue.is_empty() { "" } else { "queue" };
    let initial = [("app", app), ("target", target), ("target.queue", queue)];
    let new_task = form_link(
        visitor,
        ("New task", "new-task"),
        visitor.app_or_own(app),
        &initial,
    );
    let found = async {
        let search = query.search(stage)?;
        let page = search.fetch(visitor, query.get("cursor")).await?;
        Ok::<_, ApiFailure>((search, page))
    };
    let found = found.await;
    Ok(html! {
        (page_actions(&html! {
            @if let Ok((search, _)) = &found {
                (labelled_menu("All matching", &bulk_buttons(visitor, &search.bulk_filter(client.now()), app, stage)))
            }
            (primary(&new_task))
        }))
        (filter_form(query, &stats))
        (stage_tabs(query, stage, &stats, &late))
        @match &found {
            Ok((search, page)) => (results(visitor, query, search, page)),
            // The form stays visible, so that an invalid filter can be corrected.
            Err(failure) => (error_message(&failure.detail)),
        }
    })
}

fn results(
    visitor: &Visitor,
    query: &ListQuery<'_>,
    search: &TaskSearch<'_>,
    page: &TaskPage,
) -> Markup {
    let stage = search.stage;
    let actions = row_actions(stage);
    let is_selectable = |task: &TaskView| {
        !actions.is_empty() && visitor.is_allowed(VisitorRole::Manage, Some(&task.app))
    };
    let has_errors = page.tasks.iter().any(|task| task.error.is_some());
    let is_finished = matches!(stage, "done" | "dead" | "cancelled");
    let rows = page.tasks.iter().map(|task| {
        let key = format!("{}/{}", task.app, task.id);
        let target = format_target(&task.target);
        let mut cells = vec![
            selectable(&key, is_selectable(task), &task_link(&task.app, &task.id)),
            status_badge(&task.stage),
            time_with_relative(if is_finished { task.finished_at } else { Some(task.due_at) }),
            html! { span.cut.soft title=(target) { (target) } },
        ];
        cells.extend(has_errors.then(|| html! {
            @if let Some(error) = &task.error { span.cut { (error_text(error, page.message(task))) } }
        }));
        cells
    });
    let headers = [
        "Task",
        "Stage",
        if is_finished { "Finished" } else { "Due" },
        "~Target",
        "Error",
    ];
    let headers = &headers[..headers.len() - usize::from(!has_errors)];
    let empty_text = match (&page.next, search.term) {
        (Some(_), _) => "No match so far.",
        (None, SearchTerm::Label(..)) => {
            "No matching task has exactly this label. To search for the text instead, put it in double quotes."
        }
        (None, _) => "No matching tasks.",
    };
    let next = page
        .next
        .as_ref()
        .map(|cursor| query.url_with(&[("stage", stage), ("cursor", cursor)]));
    html! {
        @if page.tasks.iter().any(is_selectable) { (selection_bar(visitor, actions)) }
        (table(headers, rows.collect(), empty_text))
        div.actions {
            @if let Some(next) = &next { a.button href=(next) { @if page.examined.is_some() { "Search further" } @else { "Next page" } } }
            @if !query.get("cursor").is_empty() { a.button href=(query.url_with(&[])) { "First page" } }
            @if let Some(examined) = page.examined {
                p.hint {
                    "Searched ids, label values, errors and receivers' messages"
                    @if next.is_some() { " of " (plural(examined as u64, "task")) ". More tasks remain; a stage or an application narrows the search." } @else { "." }
                }
            }
        }
    }
}

/// Returns the number of tasks in a stage.
pub fn stage_count(stats: &TaskStats, stage: &str) -> u64 {
    stats.tasks.get(stage).copied().unwrap_or_default()
}

fn filter_form(query: &ListQuery<'_>, stats: &TaskStats) -> Markup {
    let apps = stats.apps.iter().flatten().map(|app| &app.app);
    let is_set = |name: &&str| !query.get(name).is_empty();
    let is_open = ["app", "queue", "due_from", "due_to"].iter().any(is_set);
    html! {
        form.filter action="/ui/tasks" role="search" {
            label.wide { span.unseen { "Find" } input type="search" name="find" value=(query.get("find")) placeholder="Part of an id, a label's value or an error, or label=value"; }
            button { "Search" }
            @if query.is_searching() || is_open { a.button href="/ui/tasks" { "Clear" } }
            details.more-filters open[is_open] {
                summary { "Filters" }
                div {
                    label { span { "Application" } input name="app" value=(query.get("app")) list="apps"; }
                    datalist #apps { @for app in apps { option value=(app) {} } }
                    label { span { "Queue" } input name="queue" value=(query.get("queue")); }
                    @for (name, label) in [("due_from", "Due from"), ("due_to", "Due before")] {
                        div.field {
                            label for=(name) { (label) " (" (query.zone.name) ")" }
                            (time_picker(label, &html! { input id=(name) name=(name) value=(query.get(name)) placeholder="YYYY-MM-DD hh:mm"; }))
                        }
                    }
                }
            }
            input type="hidden" name=(ZONE_FIELD) value=(query.zone.name);
            @for name in ["stage", "mistake", "schedule"].into_iter().filter(is_set) {
                input type="hidden" name=(name) value=(query.get(name));
            }
        }
        @if is_set(&"mistake") { p.hint { "Showing only tasks with one error. " a href="/ui/dead" { "All errors" } } }
        @if is_set(&"schedule") { p.hint { "Showing only the runs of " (schedule_link(query.get("schedule"))) "." } }
    }
}

/// Renders the stage tabs, with their counts unless a search narrows the list.
fn stage_tabs(
    query: &ListQuery<'_>,
    chosen: &str,
    stats: &TaskStats,
    late: &OverdueTasks,
) -> Markup {
    let count_of = |stage: &str| stage_count(stats, stage);
    let all = STAGES.iter().map(|stage| count_of(stage)).sum();
    let counted = [(ANY, all), (LATE, late.count as u64)].into_iter();
    let counted = counted.chain(STAGES.into_iter().map(|stage| (stage, count_of(stage))));
    html! {
        nav.tabs aria-label="Stages" {
            @for (stage, count) in counted.filter(|(stage, count)| *count > 0 || *stage == chosen || *stage == ANY) {
                a href=(query.url_with(&[("stage", stage), ("mistake", "")])) aria-current=[(stage == chosen).then_some("page")] {
                    (stage)
                    @if !query.is_searching() { " " span.soft { (format_count(count)) @if stage == LATE && late.more { "+" } } }
                }
            }
        }
    }
}
