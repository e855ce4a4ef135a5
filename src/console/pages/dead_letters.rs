//! The dead letters page. Tasks are grouped by error, because thousands of failures often have only
//! a few causes.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};

use super::attention::item;
use super::task_list::stage_count;
use crate::api::response_types::{ErrorGroupList, TaskStats};
use crate::console::counts::{format_count, plural};
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::layout::page;
use crate::console::url::build_url;
use crate::console::visitor::Visitor;
use crate::model::Stage;

/// Number of tasks that are grouped, unless the visitor asks for as many as the API allows.
const TASKS_GROUPED: &str = "5000";
/// Maximum number of groups listed.
const GROUPS_MAX: usize = 100;

pub async fn show(visitor: Visitor, Query(query): Query<FormFields>) -> Response {
    page(&visitor, "Dead letters", body(&visitor, &query).await)
}

async fn body(visitor: &Visitor, query: &FormFields) -> PageResult<Markup> {
    let param = |name: &str| query.get(name).map_or("", |value| value.trim());
    let app = param("app");
    let stage = Stage::parse(param("stage")).unwrap_or(Stage::Dead);
    let limit = if param("more").is_empty() {
        TASKS_GROUPED
    } else {
        ""
    };
    let scope = [("app", app), ("stage", stage.name())];
    let client = &visitor.client;
    let stats = build_url("/v1/stats", [("app", app)]);
    let groups = build_url("/v1/mistakes", scope.into_iter().chain([("limit", limit)]));
    let (stats, groups) = tokio::try_join!(
        client.get_local::<TaskStats>(&stats),
        client.get_local::<ErrorGroupList>(&groups)
    )?;
    let listed = groups.mistakes.iter().take(GROUPS_MAX);
    let items = Vec::from_iter(
        listed.map(|group| item::error_group(visitor, group, stage, groups.complete)),
    );
    let count = groups.mistakes.len();
    Ok(html! {
        div.actions {
            nav.tabs aria-label="Stages" { @for tab in [Stage::Dead, Stage::Retrying] {
                a href=(build_url("/ui/dead", [("app", app), ("stage", tab.name())])) aria-current=[(tab == stage).then_some("page")] {
                    (tab.name()) " " span.soft { (format_count(stage_count(&stats, tab.name()))) }
                }
            } }
            @if !app.is_empty() { p.hint { "Only " strong { (app) } ". " a href="/ui/dead" { "All applications" } } }
        }
        @if !groups.complete {
            p.hint {
                (format_count(groups.examined as u64)) " of " (format_count(stage_count(&stats, stage.name()))) " tasks are grouped here. An action covers all tasks with its error. "
                @if !limit.is_empty() { a href=(build_url("/ui/dead", scope.into_iter().chain([("more", "true")]))) { "Group more" } }
            }
        }
        @if items.is_empty() { p.none.empty { "No task is " (stage.name()) "." } }
        (item::list(&plural(count as u64, "cause"), &items))
        @if count > GROUPS_MAX { p.hint { "Showing the " (GROUPS_MAX) " largest groups." } }
    })
}
