//! The applications page: task counts, and pausing an application.

use axum::response::Response;
use maud::{Markup, html};
use std::collections::BTreeMap;

use crate::api::display_principal;
use crate::api::response_types::{AppStats, AppView, Apps, TaskStats};
use crate::console::client::ConsoleClient;
use crate::console::error::PageResult;
use crate::console::forms::form_link;
use crate::console::layout::components::{ActionButton, count_cell, optional, status_badge, table};
use crate::console::layout::page;
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::Stage;

/// Number of applications listed; those with the most unfinished tasks are chosen.
pub const APPS_LISTED: usize = 200;

/// What is known about an application.
#[derive(Default)]
pub struct Application {
    stats: Option<AppStats>,
    pause: Option<AppView>,
}

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Applications", body(&visitor).await)
}

/// Returns the applications that have tasks or are paused, by name.
pub async fn fetch(client: &ConsoleClient) -> PageResult<BTreeMap<String, Application>> {
    let stats = format!("/v1/stats?apps={APPS_LISTED}");
    let (stats, paused) = tokio::try_join!(
        client.get_local::<TaskStats>(&stats),
        client.get_local::<Apps>("/v1/apps")
    )?;
    let mut all = BTreeMap::<String, Application>::new();
    for stats in stats.apps.unwrap_or_default() {
        let app = all.entry(stats.app.to_string()).or_default();
        app.stats = Some(stats);
    }
    for pause in paused.apps {
        let app = all.entry(pause.app.clone()).or_default();
        app.pause = Some(pause);
    }
    Ok(all)
}

pub fn resume_button(visitor: &Visitor, app: &str) -> Markup {
    let resume = ActionButton {
        name: "Resume",
        call: format!("POST /v1/apps/{}/resume", url_encode(app)),
        body: &[],
        confirm: None,
        needs: VisitorRole::Manage,
        app: Some(app),
    };
    resume.render(visitor)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let apps = fetch(&visitor.client).await?;
    let rows = apps.iter().map(|(name, app)| row(visitor, name, app));
    let headers = [
        "Application",
        "State",
        "#Pending",
        "#In progress",
        "#Dead",
        "",
    ];
    let pause = ("Pause an application", "pause-application");
    Ok(html! {
        div.actions { span.push {} (form_link(visitor, pause, visitor.app_or_own(""), &[])) }
        (table(&headers, rows.collect(), "No application has tasks."))
        @if apps.len() >= APPS_LISTED { p.hint { "Showing the paused applications and the " (APPS_LISTED) " busiest." } }
    })
}

fn row(visitor: &Visitor, name: &str, app: &Application) -> Vec<Markup> {
    let count = |stages: &[Stage]| {
        let counts =
            (stages.iter()).filter_map(|stage| app.stats.as_ref()?.tasks.get(stage.name()));
        count_cell(counts.sum())
    };
    let query = [("app", name)];
    vec![
        html! { a.name href=(build_url("/ui/tasks", query)) { (name) } },
        match &app.pause {
            Some(pause) => html! {
                (status_badge("paused"))
                div.soft { "by " (optional(pause.by.as_deref().map(display_principal))) @if let Some(reason) = &pause.reason { ": " (reason) } }
            },
            None => status_badge("active"),
        },
        count(&[Stage::Scheduled, Stage::Retrying]),
        count(&[Stage::Triggered, Stage::Running, Stage::Accepted]),
        count(&[Stage::Dead]),
        html! { div.actions {
            a.button href=(build_url("/ui/schedules", [("group", name)])) { "Schedules" }
            a.button href=(build_url("/ui/endpoints", query)) { "Endpoints" }
            @match app.pause {
                Some(_) => (resume_button(visitor, name)),
                None => (form_link(visitor, ("Pause…", "pause-application"), Some(name), &query)),
            }
        } },
    ]
}
