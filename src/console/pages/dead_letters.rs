//! The dead letters page. Tasks are grouped by error, because thousands of failures often have only
//! a few causes.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::json;

use super::task_list::stage_count;
use crate::api::display_text;
use crate::api::response_types::{ErrorGroupList, ErrorGroupView, TaskStats};
use crate::console::counts::format_count;
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::layout::components::{
    ActionButton, count_cell, relative_time, table, task_link,
};
use crate::console::layout::page;
use crate::console::url::build_url;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::Stage;

pub async fn show(visitor: Visitor, Query(query): Query<FormFields>) -> Response {
    page(&visitor, "Dead letters", body(&visitor, &query).await)
}

/// Renders the error that a group of dead-lettered tasks has in common, or a placeholder if it has
/// none.
pub fn group_error(group: &ErrorGroupView) -> Markup {
    let error = display_text(&group.error);
    html! { @if error.is_empty() { span.soft { "no error message" } } @else { (error) } }
}

async fn body(visitor: &Visitor, query: &FormFields) -> PageResult<Markup> {
    let app = query.get("app").map_or("", |app| app.trim());
    let client = &visitor.client;
    let stats = build_url("/v1/stats", [("app", app)]);
    let groups_url = build_url("/v1/mistakes", [("app", app)]);
    let (stats, groups) = tokio::try_join!(
        client.get_local::<TaskStats>(&stats),
        client.get_local::<ErrorGroupList>(&groups_url)
    )?;
    let all = stage_count(&stats, Stage::Dead.name());
    let max_tasks = groups.mistakes.iter().map(|group| group.tasks).max();
    let rows = groups.mistakes.iter().map(|group| {
        let app = &*group.app;
        let id = &group.id;
        let filter = json!({ "stage": "dead", "mistake": id }).to_string();
        let retry = ActionButton {
            name: "Retry all",
            call: "POST /v1/tasks/bulk".into(),
            body: &[("filter", &filter), ("action", "run")],
            confirm: Some(format!("All dead tasks of {app} with this error will run again")),
            needs: VisitorRole::Manage,
            app: Some(app),
        };
        let fraction = group.tasks as f64 / max_tasks.unwrap_or(1).max(1) as f64;
        vec![
            html! {
                a href={ "/ui/tasks?stage=dead&mistake=" (id) } { (count_cell(group.tasks as u64)) }
                svg.share viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true" {
                    rect.bad x=(format!("{:.1}", 100.0 - fraction * 100.0)) width=(format!("{:.1}", fraction * 100.0)) height="4" {}
                }
            },
            html! { strong { (group_error(group)) } div.soft { (group.target) } },
            html! { a href=(build_url("/ui/dead", [("app", app)])) { (app) } },
            relative_time(group.first),
            relative_time(group.last),
            task_link(app, &group.example),
            retry.render(visitor),
        ]
    });
    let headers = [
        "#Tasks",
        "Error",
        "Application",
        "First seen",
        "Last seen",
        "Latest task",
        "",
    ];
    Ok(html! {
        @if !app.is_empty() { p.hint { "Only " strong { (app) } ". " a href="/ui/dead" { "All applications" } } }
        @if !groups.complete { p.hint { "The latest " (format_count(groups.examined as u64)) " of " (format_count(all)) " are grouped here." } }
        (table(&headers, rows.collect(), "No dead tasks."))
    })
}
