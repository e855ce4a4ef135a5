//! The overview page: late and dead tasks, upcoming work, and the nodes.

use axum::response::Response;
use futures::future::join_all;
use maud::{Markup, html};
use serde_json::Value;

use crate::console::api_client::{ConsoleClient, PageResult, Visitor, VisitorRole};
use crate::console::charts::{forecast, lateness};
use crate::console::layout::components::{
    ActionButton, absolute_time, array_items, count_cell, explain_sentence, field_text,
    format_count, panel, relative_time, status_badge, table, task_link, time_with_relative,
    url_encode,
};
use crate::console::layout::page;

/// Maximum number of rows in each table.
const ROWS_MAX: usize = 6;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Overview", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let client = &visitor.client;
    let late = format!("/v1/late?limit={ROWS_MAX}");
    let (stats, late, delays, upcoming, cluster, apps, targets) = tokio::try_join!(
        client.get_local("/v1/stats"),
        client.get_local(&late),
        client.get_local("/v1/lateness"),
        client.get_local("/v1/forecast"),
        client.get("/v1/cluster"),
        client.get_local("/v1/apps"),
        client.get("/v1/targets"),
    )?;
    let sum = |stages: &[&str]| {
        let counts = stages
            .iter()
            .filter_map(|stage| stats["tasks"][*stage].as_u64());
        counts.sum::<u64>()
    };
    let dead = sum(&["dead"]);
    let error_groups = match dead {
        0 => Value::Null,
        _ => client.get_local("/v1/mistakes").await?,
    };
    let open_breakers: Vec<&Value> = array_items(&targets, "targets")
        .filter(|target| target["breaker"] != "closed")
        .collect();
    let late_count = late["count"].as_u64().unwrap_or_default();
    Ok(html! {
        @for app in array_items(&apps, "apps") { (paused_notice(visitor, app)) }
        div.tiles {
            (tile("late now", late_count, late["more"] == true, "/ui/tasks?stage=late", "warn"))
            (tile("dead letters", dead, false, "/ui/dead", "bad"))
            (tile("pending", sum(&["scheduled", "retrying"]), false, "/ui/tasks?stage=scheduled", ""))
            (tile("running", sum(&["triggered", "running", "accepted"]), false, "/ui/tasks?stage=running", ""))
            (tile("recently done", sum(&["done"]), false, "/ui/tasks?stage=done", ""))
        }
        div.panels {
            (panel("Scheduling delay", None, &lateness::render(&delays)))
            (panel("Upcoming", None, &forecast::render(&upcoming)))
            @if late_count > 0 {
                (panel("Late now", Some(("All", "/ui/tasks?stage=late")), &late_tasks(client, &late).await))
            }
            @if dead > 0 {
                (panel("Dead letters by error", Some(("All", "/ui/dead")), &error_group_table(&error_groups)))
            }
            @if !open_breakers.is_empty() {
                (panel("Open circuit breakers", Some(("All", "/ui/targets")), &breaker_table(&open_breakers)))
            }
            (panel("Next runs", Some(("All schedules", "/ui/schedules")), &next_runs(&upcoming)))
            (panel("Nodes", Some(("Cluster", "/ui/cluster")), &super::cluster::node_summary(&cluster)))
        }
    })
}

fn tile(name: &str, count: u64, more: bool, to: &str, alarm: &str) -> Markup {
    let alarm = if count == 0 { "" } else { alarm };
    html! {
        a.tile.{ (alarm) } href=(to) {
            strong { (format_count(count)) @if more { "+" } }
            span { (name) }
        }
    }
}

fn paused_notice(visitor: &Visitor, app: &Value) -> Markup {
    let name = field_text(app, "app");
    let resume = ActionButton {
        name: "Resume",
        call: format!("POST /v1/apps/{}/resume", url_encode(&name)),
        body: &[],
        confirm: None,
        needs: VisitorRole::Manage,
        app: Some(&name),
    };
    html! {
        div.notice {
            span {
                "The application " strong { (name) } " has been paused since " (absolute_time(&app["since"])) " by " (field_text(app, "by"))
                @if let Some(reason) = app["reason"].as_str() { ": " (reason) }
            }
            (resume.render(visitor))
        }
    }
}

/// Renders the late tasks, each with its reason from `explain`.
async fn late_tasks(client: &ConsoleClient, late: &Value) -> Markup {
    let tasks: Vec<&Value> = array_items(late, "tasks").collect();
    let reasons = join_all(tasks.iter().map(|task| async {
        let (app, id) = (
            url_encode(&field_text(task, "app")),
            url_encode(&field_text(task, "id")),
        );
        let explanation = client
            .get_local(&format!("/v1/tasks/{app}/{id}/explain"))
            .await;
        let explanation = explanation.unwrap_or_default();
        let last = explanation["sentences"]
            .as_array()
            .and_then(|all| all.last());
        last.and_then(Value::as_str).unwrap_or_default().to_owned()
    }));
    let rows = tasks.iter().zip(reasons.await).map(|(task, reason)| {
        vec![
            task_link(&field_text(task, "app"), &field_text(task, "id")),
            relative_time(&task["due_at"]),
            explain_sentence(&reason),
        ]
    });
    table(&["Task", "Due", "Why it is late"], rows.collect(), "")
}

fn error_group_table(error_groups: &Value) -> Markup {
    let rows = array_items(error_groups, "mistakes").take(ROWS_MAX).map(|group| {
        let to = format!("/ui/tasks?stage=dead&mistake={}", field_text(group, "id"));
        vec![
            html! { a href=(to) { (count_cell(&group["tasks"])) } },
            html! { (super::dead_letters::group_error(group)) div.soft { (field_text(group, "app")) " → " (field_text(group, "target")) } },
            relative_time(&group["last"]),
        ]
    });
    table(&["#Tasks", "Error", "Last seen"], rows.collect(), "")
}

fn breaker_table(open_breakers: &[&Value]) -> Markup {
    let rows = open_breakers.iter().take(ROWS_MAX).map(|target| {
        vec![
            html! { (field_text(target, "target")) },
            status_badge(&field_text(target, "breaker")),
            count_cell(&target["queued"]),
        ]
    });
    table(
        &["Target", "Circuit breaker", "#Queued"],
        rows.collect(),
        "",
    )
}

fn next_runs(upcoming: &Value) -> Markup {
    let rows = array_items(upcoming, "next").take(ROWS_MAX).map(|next| {
        let id = field_text(next, "schedule");
        vec![
            html! { a.name href={ "/ui/schedules/" (url_encode(&id)) } { (id) } },
            time_with_relative(&next["at"]),
        ]
    });
    table(&["Schedule", "Time"], rows.collect(), "No upcoming runs.")
}
