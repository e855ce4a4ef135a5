//! The overview page: what needs attention, then results over time and upcoming work.

use axum::response::Response;
use maud::{Markup, html};

use super::attention::Attention;
use super::task_list::stage_count;
use crate::api::response_types::{ForecastView, LatenessHistogram, SchedulePage};
use crate::console::charts::{forecast, lateness_heat_map, results};
use crate::console::counts::format_count;
use crate::console::error::PageResult;
use crate::console::forms::form_link;
use crate::console::layout::components::{panel, primary, relative_time, schedule_link, table};
use crate::console::layout::page;
use crate::console::url::build_url;
use crate::console::visitor::Visitor;
use crate::model::Stage;

/// Number of upcoming runs listed.
const NEXT_RUNS: usize = 5;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Overview", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let client = &visitor.client;
    let charts = async {
        if visitor.is_isolated {
            return Ok(None);
        }
        let responses = tokio::try_join!(
            client.get_local::<ForecastView>("/v1/forecast"),
            client.get_local::<LatenessHistogram>("/v1/lateness"),
        );
        responses.map(Some)
    };
    // The forecast comes first, because it is computed on another thread meanwhile.
    let (charts, attention) = tokio::try_join!(charts, Attention::fetch(visitor, ""))?;
    let stats = &attention.stats;
    if stats.submitted == 0 && stats.tasks.values().all(|count| *count == 0) {
        let schedules: SchedulePage = client.get_local("/v1/schedules?limit=1").await?;
        if schedules.schedules.is_empty() {
            return Ok(
                html! { @if !attention.is_empty() { (attention.render()) } (first_step(visitor)) },
            );
        }
    }
    Ok(html! {
        (attention.render())
        (tiles(&attention, ""))
        @if let Some((upcoming, history)) = &charts {
            div.panels {
                (panel("Results", None, &results::render(history)))
                (panel("Start delay", None, &lateness_heat_map::render(history)))
                (panel("Upcoming", None, &forecast::render(upcoming)))
                (panel("Next runs", Some(("All schedules", "/ui/schedules")), &next_runs(upcoming)))
            }
        }
    })
}

/// Renders the task counts of `app`, or of all applications if that is empty.
pub fn tiles(attention: &Attention, app: &str) -> Markup {
    let sum = |stages: &[Stage]| {
        let counts = stages
            .iter()
            .map(|stage| stage_count(&attention.stats, stage.name()));
        counts.sum::<u64>()
    };
    let late = &attention.late;
    let in_progress = sum(&[Stage::Triggered, Stage::Running, Stage::Accepted]);
    let tiles = [
        ("Scheduled", "scheduled", sum(&[Stage::Scheduled]), ""),
        ("Late", "late", late.count as u64, "warn"),
        (
            "In progress",
            "running",
            in_progress.saturating_sub(late.count as u64),
            "",
        ),
        ("Retrying", "retrying", sum(&[Stage::Retrying]), "warn"),
        ("Dead", "dead", sum(&[Stage::Dead]), "bad"),
        ("Recently done", "done", sum(&[Stage::Done]), ""),
    ];
    html! {
        div.tiles { @for (name, stage, count, alarm) in tiles {
            a.tile href=(build_url("/ui/tasks", [("app", app), ("stage", stage)])) {
                span { (name) }
                strong class=[(count > 0).then_some(alarm)] { (format_count(count)) @if stage == "late" && late.more { "+" } }
            }
        } }
    }
}

fn first_step(visitor: &Visitor) -> Markup {
    let app = visitor.app_or_own("");
    html! {
        section.panel.welcome {
            h2 { "Schedule your first task" }
            p { "A task calls a URL once, at the time you choose, and is retried until it succeeds. A schedule does so repeatedly." }
            div.actions {
                (primary(&form_link(visitor, ("New task", "new-task"), app, &[])))
                (form_link(visitor, ("New schedule", "new-schedule"), app, &[]))
            }
            p.hint { "Or, from a terminal:" }
            pre { "horolog task submit --app " (app.unwrap_or("shop")) " --delay 10s --url https://shop.example/hooks/remind" }
        }
    }
}

fn next_runs(upcoming: &ForecastView) -> Markup {
    let runs = upcoming.next.iter().take(NEXT_RUNS);
    let rows = runs.map(|next| vec![schedule_link(&next.schedule), relative_time(next.at)]);
    table(&["Schedule", "Time"], rows.collect(), "No upcoming runs.")
}
