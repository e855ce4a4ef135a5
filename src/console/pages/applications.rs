//! The applications page, and the page of one application.

use axum::extract::Path;
use axum::response::Response;
use maud::{Markup, html};
use std::collections::BTreeMap;

use super::attention::item::resume_button;
use super::attention::{Attention, fetch_rules, firing_alerts};
use super::overview::tiles;
use super::schedule_list::{RECENT_OCCURRENCES, schedule_table};
use crate::api::response_types::{AppStats, AppView, Apps, SchedulePage, TaskStats};
use crate::console::client::ConsoleClient;
use crate::console::counts::plural;
use crate::console::error::PageResult;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    app_url, badge, count_cell, menu, page_actions, panel, primary, status_badge, table,
};
use crate::console::layout::page;
use crate::console::url::build_url;
use crate::console::visitor::Visitor;
use crate::model::{RuleId, Stage, split_schedule_id};

/// Number of applications listed; those with the most unfinished tasks are chosen.
const APPS_LISTED: usize = 200;
/// Number of failing schedules that the list attributes to their applications.
const FAILING_COUNTED: usize = 100;
/// Number of schedules on an application's page.
const SCHEDULES_LISTED: &str = "10";

/// What is known about an application.
#[derive(Default)]
pub struct Application {
    stats: Option<AppStats>,
    pause: Option<AppView>,
    alerts: u64,
    failing_schedules: u64,
}

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Applications", list(&visitor).await)
}

pub async fn show_one(visitor: Visitor, Path(app): Path<String>) -> Response {
    page(&visitor, &app, detail(&visitor, &app).await)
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

async fn list(visitor: &Visitor) -> PageResult<Markup> {
    let failing = format!("/v1/schedules?state=failing&fires=1&limit={FAILING_COUNTED}");
    let (mut apps, rules, failing) = tokio::try_join!(
        fetch(&visitor.client),
        fetch_rules(visitor),
        visitor.client.get_local::<SchedulePage>(&failing),
    )?;
    let is_partial = apps.len() >= APPS_LISTED;
    for (.., app) in firing_alerts(&rules).filter(|(.., app)| *app != RuleId::ALL_APPS) {
        apps.entry(app.to_owned()).or_default().alerts += 1;
    }
    for id in failing.health.keys() {
        let (app, _) = split_schedule_id(id);
        apps.entry(app.to_owned()).or_default().failing_schedules += 1;
    }
    let mut apps = Vec::from_iter(apps);
    apps.sort_by_key(|(_, app)| {
        app.alerts + app.failing_schedules + app.count(&[Stage::Dead, Stage::Retrying]) == 0
    });
    let rows = apps.iter().map(|(name, app)| row(name, app));
    let headers = [
        "Application",
        "Problems",
        "#Pending",
        "#In progress",
        "#Dead",
    ];
    let pause = ("Pause an application", "pause-application");
    Ok(html! {
        (page_actions(&form_link(visitor, pause, visitor.app_or_own(""), &[])))
        (table(&headers, rows.collect(), "No application has tasks yet."))
        @if is_partial { p.hint { "Showing the " (APPS_LISTED) " busiest applications, and those that are paused or have alerts." } }
        @if failing.next.is_some() {
            p.hint { "Only the first failing schedules are counted. " a href="/ui/schedules?state=failing" { "All failing schedules" } }
        }
    })
}

impl Application {
    fn count(&self, stages: &[Stage]) -> u64 {
        let count = |stage: &Stage| self.stats.as_ref()?.tasks.get(stage.name());
        stages.iter().filter_map(count).sum()
    }
}

fn row(name: &str, app: &Application) -> Vec<Markup> {
    let dead = app.count(&[Stage::Dead]);
    let retrying = app.count(&[Stage::Retrying]);
    vec![
        html! { a.name href=(app_url(name)) { (name) } },
        html! {
            @for (count, noun) in [(app.alerts, "alert"), (app.failing_schedules, "failing schedule"), (dead, "dead task")] {
                @if count > 0 { (badge("bad", "cross", &plural(count, noun))) " " }
            }
            @if retrying > 0 { (badge("warn", "alert", &plural(retrying, "retrying task"))) " " }
            @if let Some(pause) = &app.pause {
                (status_badge("paused"))
                @if let Some(reason) = &pause.reason { div.soft { (reason) } }
            }
        },
        count_cell(app.count(&[Stage::Scheduled, Stage::Retrying])),
        count_cell(app.count(&[Stage::Triggered, Stage::Running, Stage::Accepted])),
        count_cell(dead),
    ]
}

async fn detail(visitor: &Visitor, app: &str) -> PageResult<Markup> {
    let client = &visitor.client;
    let fires = RECENT_OCCURRENCES.to_string();
    let schedules = [
        ("group", app),
        ("limit", SCHEDULES_LISTED),
        ("fires", &fires),
    ];
    let schedules = build_url("/v1/schedules", schedules);
    let (attention, schedules, rules, paused) = tokio::try_join!(
        Attention::fetch(visitor, app),
        client.get_local::<SchedulePage>(&schedules),
        fetch_rules(visitor),
        client.get_local::<Apps>("/v1/apps"),
    )?;
    let query = [("app", app)];
    let link = |form| form_link(visitor, form, Some(app), &query);
    let id = format!("{app}{}", if app.contains('.') { '@' } else { '.' });
    let is_watched =
        (rules.rules.iter()).any(|rule| rule.app == app || rule.app == RuleId::ALL_APPS);
    Ok(html! {
        (page_actions(&html! {
            (primary(&link(("New task", "new-task"))))
            (menu(&html! {
                (form_link(visitor, ("New schedule", "new-schedule"), Some(app), &[("id", &id)]))
                a.button href=(build_url("/ui/endpoints", query)) { "Endpoints" }
                a.button href=(build_url("/ui/notifications", query)) { "Notification rules" }
                @if paused.apps.iter().any(|pause| pause.app == app) { (resume_button(visitor, app)) } @else { (link(("Pause…", "pause-application"))) }
            }))
        }))
        (attention.render())
        (tiles(&attention, app))
        @if !is_watched && !visitor.is_isolated {
            div.notice { span { "No rule notifies anyone when tasks of this application fail." } (link(("New rule", "new-rule"))) }
        }
        (panel("Schedules", Some(("All", &build_url("/ui/schedules", [("group", app)]))),
            &schedule_table(&schedules, &rules, |_| false, "This application has no schedules.")))
    })
}
