//! The overview page: late and dead tasks, upcoming work, and the nodes.

use axum::response::Response;
use futures::future::join_all;
use maud::{Markup, html};

use super::task_list::stage_count;
use crate::api::display_principal;
use crate::api::response_types::{
    AppView, Apps, ClusterDto, ErrorGroupList, ErrorGroupView, Explanation, ForecastView,
    LatenessHistogram, OverdueTasks, TargetStatusDto, Targets, TaskStats, TaskView,
};
use crate::console::charts::{forecast, lateness_heat_map};
use crate::console::client::ConsoleClient;
use crate::console::counts::format_count;
use crate::console::error::PageResult;
use crate::console::layout::components::{
    absolute_time, count_cell, explain_sentence, optional, panel, relative_time, status_badge,
    table, task_link, time_with_relative,
};
use crate::console::layout::page;
use crate::console::url::url_encode;
use crate::console::visitor::Visitor;
use crate::model::Stage;

/// Maximum number of rows in each table.
const ROWS_MAX: usize = 6;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Overview", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let client = &visitor.client;
    let late = format!("/v1/late?limit={ROWS_MAX}");
    let cluster_wide = async {
        if visitor.is_isolated {
            return Ok(None);
        }
        let responses = tokio::try_join!(
            client.get_local::<LatenessHistogram>("/v1/lateness"),
            client.get_local::<ForecastView>("/v1/forecast"),
            client.get::<ClusterDto>("/v1/cluster"),
            client.get::<Targets>("/v1/targets"),
        );
        responses.map(Some)
    };
    let (stats, late, apps, cluster_wide) = tokio::try_join!(
        client.get_local::<TaskStats>("/v1/stats"),
        client.get_local::<OverdueTasks>(&late),
        client.get_local::<Apps>("/v1/apps"),
        cluster_wide,
    )?;
    let sum = |stages: &[Stage]| {
        let counts = stages.iter().map(|stage| stage_count(&stats, stage.name()));
        counts.sum::<u64>()
    };
    let dead = sum(&[Stage::Dead]);
    let error_groups = match dead {
        0 => Vec::new(),
        _ => {
            client
                .get_local::<ErrorGroupList>("/v1/mistakes")
                .await?
                .mistakes
        }
    };
    let open_breakers: Vec<&TargetStatusDto> = cluster_wide
        .iter()
        .flat_map(|(.., targets)| &targets.targets)
        .filter(|target| target.breaker != "closed")
        .collect();
    let late_count = late.count as u64;
    Ok(html! {
        @for app in &apps.apps { (paused_notice(visitor, app)) }
        div.tiles {
            (tile("late now", late_count, late.more, "/ui/tasks?stage=late", "warn"))
            (tile("dead letters", dead, false, "/ui/dead", "bad"))
            (tile("pending", sum(&[Stage::Scheduled, Stage::Retrying]), false, "/ui/tasks?stage=scheduled", ""))
            (tile("in progress", sum(&[Stage::Triggered, Stage::Running, Stage::Accepted]), false, "/ui/tasks?stage=running", ""))
            (tile("recently done", sum(&[Stage::Done]), false, "/ui/tasks?stage=done", ""))
        }
        div.panels {
            @if let Some((delays, upcoming, ..)) = &cluster_wide {
                (panel("Scheduling delay", None, &lateness_heat_map::render(delays)))
                (panel("Upcoming", None, &forecast::render(upcoming)))
            }
            @if late_count > 0 {
                (panel("Late now", Some(("All", "/ui/tasks?stage=late")), &late_tasks(client, &late.tasks).await))
            }
            @if dead > 0 {
                (panel("Dead letters by error", Some(("All", "/ui/dead")), &error_group_table(&error_groups)))
            }
            @if !open_breakers.is_empty() {
                (panel("Open circuit breakers", Some(("All", "/ui/targets")), &breaker_table(&open_breakers)))
            }
            @if let Some((_, upcoming, cluster, _)) = &cluster_wide {
                (panel("Next runs", Some(("All schedules", "/ui/schedules")), &next_runs(upcoming)))
                (panel("Nodes", Some(("Cluster", "/ui/cluster")), &super::cluster::node_summary(cluster)))
            }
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

fn paused_notice(visitor: &Visitor, app: &AppView) -> Markup {
    let name = &app.app;
    html! {
        div.notice {
            span {
                "The application " strong { (name) } " has been paused since " (absolute_time(app.since)) " by " (optional(app.by.as_deref().map(display_principal)))
                @if let Some(reason) = &app.reason { ": " (reason) }
            }
            (super::applications::resume_button(visitor, name))
        }
    }
}

/// Renders the overdue tasks, each with the API's explanation of why it is late.
async fn late_tasks(client: &ConsoleClient, tasks: &[TaskView]) -> Markup {
    let reasons = join_all(tasks.iter().map(|task| late_reason(client, task))).await;
    let rows = tasks.iter().zip(reasons).map(|(task, reason)| {
        vec![
            task_link(&task.app, &task.id),
            relative_time(task.due_at),
            explain_sentence(&reason),
        ]
    });
    table(&["Task", "Due", "Why it is late"], rows.collect(), "")
}

/// Returns the last sentence of a task's explanation, or an empty string if it is unavailable.
async fn late_reason(client: &ConsoleClient, task: &TaskView) -> String {
    let app = url_encode(&task.app);
    let id = url_encode(&task.id);
    let path = format!("/v1/tasks/{app}/{id}/explain");
    let explanation = client.get_local::<Explanation>(&path).await.ok();
    let last = explanation.and_then(|mut explanation| explanation.sentences.pop());
    last.unwrap_or_default()
}

fn error_group_table(error_groups: &[ErrorGroupView]) -> Markup {
    let rows = error_groups.iter().take(ROWS_MAX).map(|group| {
        let to = format!("/ui/tasks?stage=dead&mistake={}", group.id);
        vec![
            html! { a href=(to) { (count_cell(group.tasks as u64)) } },
            html! { (super::dead_letters::group_error(group)) div.soft { (group.app) " → " (group.target) } },
            relative_time(group.last),
        ]
    });
    table(&["#Tasks", "Error", "Last seen"], rows.collect(), "")
}

fn breaker_table(open_breakers: &[&TargetStatusDto]) -> Markup {
    let rows = open_breakers.iter().take(ROWS_MAX).map(|target| {
        vec![
            html! { (target.target) },
            status_badge(&target.breaker),
            count_cell(target.queued as u64),
        ]
    });
    table(
        &["Target", "Circuit breaker", "#Queued"],
        rows.collect(),
        "",
    )
}

fn next_runs(upcoming: &ForecastView) -> Markup {
    let rows = upcoming.next.iter().take(ROWS_MAX).map(|next| {
        let id = &next.schedule;
        vec![
            html! { a.name href={ "/ui/schedules/" (url_encode(id)) } { (id) } },
            time_with_relative(next.at),
        ]
    });
    table(&["Schedule", "Time"], rows.collect(), "No upcoming runs.")
}
