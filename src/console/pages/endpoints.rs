//! The endpoints page: each endpoint's limits, its backlog, and how long that takes to drain.

use axum::extract::Query;
use axum::response::Response;
use futures::future::try_join_all;
use maud::{Markup, html};
use std::collections::BTreeSet;

use super::applications;
use super::queues::format_limit;
use crate::api::response_types::{EndpointPage, EndpointView};
use crate::console::durations::format_duration;
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, count_cell, error_message, page_actions, primary, relative_time, status_badge,
    table,
};
use crate::console::layout::page;
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::Span;

/// Endpoints per page and application.
const PAGE_SIZE: &str = "100";

pub async fn show(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let app = param("app");
    let list = list(&visitor, app, param("cursor")).await;
    let body = html! {
        (page_actions(&primary(&form_link(&visitor, ("New endpoint", "new-endpoint"), visitor.app_or_own(app), &[("app", app)]))))
        form.filter action="/ui/endpoints" role="search" {
            label { span.unseen { "Application" } input name="app" value=(app) placeholder="Application"; }
            button { "Search" }
            @if !app.is_empty() { a.button href="/ui/endpoints" { "Clear" } }
        }
        @match list { Ok(list) => (list), Err(failure) => (error_message(&failure.detail)) }
        p.hint {
            "An endpoint sets limits and credentials for an application's deliveries to a URL prefix."
            @if app.is_empty() { " This page covers the applications that have tasks; name any other above." }
        }
    };
    page(&visitor, "Endpoints", Ok(body))
}

async fn list(visitor: &Visitor, app: &str, cursor: &str) -> PageResult<Markup> {
    let client = &visitor.client;
    let apps: BTreeSet<String> = match app {
        "" => (applications::fetch(client).await?.into_keys())
            .chain(visitor.apps.iter().cloned())
            .collect(),
        app => [app.to_owned()].into(),
    };
    let pages = try_join_all(apps.iter().map(|app| async move {
        let path = format!("/v1/apps/{}/endpoints", url_encode(app));
        let url = build_url(&path, [("limit", PAGE_SIZE), ("cursor", cursor)]);
        client.get::<EndpointPage>(&url).await
    }));
    let pages = pages.await?;
    let endpoints = pages.iter().flat_map(|page| &page.endpoints);
    let rows = endpoints.map(|endpoint| row(visitor, endpoint));
    let headers = [
        "Endpoint",
        "State",
        "Limits",
        "#Backlog",
        "~Oldest",
        "~Drain time",
        "",
    ];
    Ok(html! {
        (table(&headers, rows.collect(), "No endpoints."))
        div.actions { @for (app, page) in apps.iter().zip(&pages) {
            @if let Some(next) = &page.next {
                a.button href=(build_url("/ui/endpoints", [("app", &**app), ("cursor", next)])) { "More of " (app) }
            }
        } }
    })
}

fn row(visitor: &Visitor, endpoint: &EndpointView) -> Vec<Markup> {
    let app = &*endpoint.app;
    let name = &*endpoint.name;
    let settings = &endpoint.settings;
    let path = format!(
        "/v1/apps/{}/endpoints/{}",
        url_encode(app),
        url_encode(name)
    );
    let button = |name, call, confirm| {
        let button = ActionButton {
            name,
            call,
            body: &[],
            confirm,
            needs: VisitorRole::Manage,
            app: Some(app),
        };
        button.render(visitor)
    };
    let deletion = format!(
        "Endpoint {app}/{name} will be deleted, and its tasks delivered without its limits and \
         credentials"
    );
    vec![
        html! { strong.name { span.soft { (app) "/" } wbr; (name) } div.soft { (settings.url) } },
        html! {
            (status_badge(match (&endpoint.paused, &endpoint.credentials_error) { (Some(_), _) => "paused", (_, Some(_)) => "failing", _ => "active" }))
            @if let Some(reason) = endpoint.paused.as_ref().and_then(|pause| pause.reason.as_ref()) { div.soft { (reason) } }
            @if let Some(error) = &endpoint.credentials_error { div.bad { (error) } }
            @if let Some(warning) = &endpoint.warning { div.soft title=(warning) { "credentials not encrypted" } }
        },
        html! {
            span.soft { (format_limit(settings.concurrency, settings.rate)) }
            @if let Some(key) = &settings.per_key {
                div.soft { "per " (key.label) " " (format_limit(key.concurrency, key.rate)) @if key.ordered { " in order" } }
            }
        },
        html! { (count_cell(endpoint.backlog)) @if endpoint.reindexing > 0 { "+" } },
        relative_time(endpoint.oldest_at),
        html! { (drain_time(endpoint.backlog, endpoint.drain_rate)) },
        html! { div.actions {
            (form_link(visitor, ("Edit", "edit-endpoint"), Some(app), &[("app", app), ("name", name)]))
            @match endpoint.paused {
                Some(_) => (button("Resume", format!("POST {path}/resume"), None)),
                None => (button("Pause", format!("POST {path}/pause"), None)),
            }
            (button("Delete", format!("DELETE {path}"), Some(deletion)))
        } },
    ]
}

/// Estimates how long a backlog lasts at `rate` attempts per second, if nothing is added to it.
fn drain_time(backlog: u64, rate: f64) -> String {
    match (backlog, rate > 0.0) {
        (0, _) => "–".to_owned(),
        (_, false) => "not draining".to_owned(),
        (_, true) => {
            let seconds = (backlog as f64 / rate).ceil() as u64;
            let time = format_duration(Span(seconds.saturating_mul(1_000)));
            format!("{time} at {rate:.1}/s")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_time_is_backlog_over_rate() {
        assert_eq!(drain_time(0, 0.0), "–");
        assert_eq!(drain_time(5, 0.0), "not draining");
        assert_eq!(drain_time(900, 2.5), "6 min at 2.5/s");
    }
}
