//! The notifications page: each rule with its conditions, and the alerts that are firing.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};

use super::attention::{firing_alerts, item};
use crate::api::response_types::{RuleList, RuleView};
use crate::console::durations::exact_duration;
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, error_message, page_actions, primary, relative_time, status_badge, table,
};
use crate::console::layout::page;
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::{NOTIFICATION_LABEL, NormalizedUrl, RuleId};

const PATH: &str = "/ui/notifications";

pub async fn show(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    let app = params.get("app").map_or("", |app| app.trim());
    let url = build_url("/v1/notification-rules", [("app", app)]);
    let list = visitor.client.get_local::<RuleList>(&url).await;
    let rows = list.map(|mut list| {
        list.rules.sort_by_key(|rule| rule.firing.is_empty());
        let alerts = firing_alerts(&list).map(|(rule, alert, app)| item::alert(rule, alert, app));
        let rows = list.rules.iter().map(|rule| row(&visitor, rule));
        (Vec::from_iter(alerts), rows.collect())
    });
    let headers = ["Rule", "State", "Notifies after", "~Last success", ""];
    let body = html! {
        (page_actions(&primary(&form_link(&visitor, ("New rule", "new-rule"), visitor.app_or_own(app), &[("app", app)]))))
        form.filter action=(PATH) role="search" {
            label { span.unseen { "Application" } input name="app" value=(app) placeholder="Application"; }
            button { "Search" }
            @if !app.is_empty() { a.button href=(PATH) { "Clear" } }
        }
        @match rows {
            Ok((alerts, rows)) => { (item::list("Firing", &alerts)) (table(&headers, rows, "No notification rules.")) },
            Err(failure) => (error_message(&failure.detail)),
        }
        p.hint { "A rule calls a webhook once when an application's tasks fail or fall behind, and once when they recover." }
    };
    page(&visitor, "Notifications", Ok(body))
}

fn row(visitor: &Visitor, rule: &RuleView) -> Vec<Markup> {
    let app = &*rule.app;
    let name = &*rule.name;
    let settings = &rule.settings;
    let path = format!(
        "/v1/apps/{}/notification-rules/{}",
        url_encode(app),
        url_encode(name)
    );
    let test = ActionButton {
        name: "Send test",
        call: format!("POST {path}/test"),
        body: &[],
        confirm: None,
        needs: VisitorRole::Manage,
        app: Some(app),
    };
    let delete = ActionButton {
        name: "Delete",
        call: format!("DELETE {path}"),
        confirm: Some(format!("Notification rule {app}/{name} will be deleted")),
        ..test
    };
    let label = format!("{NOTIFICATION_LABEL}={name}");
    let id = RuleId {
        app: rule.app.as_str().into(),
        name: rule.name.as_str().into(),
    };
    vec![
        html! {
            strong.name { span.soft { (app) "/" } wbr; (name) }
            // The rest of a chat webhook's URL is a credential.
            div.soft { (NormalizedUrl::parse(&settings.url).origin()) }
        },
        html! {
            (status_badge(if rule.firing.is_empty() { "quiet" } else { "firing" }))
            @if let Some(until) = settings.muted_until { div.soft { "Muted until " (relative_time(until)) } }
            @if let Some(error) = &rule.delivery_error { div.bad { "Not delivered: " (error) } }
            @if let Some(warning) = &rule.warning { div.bad { (warning) } }
        },
        html! {
            @if let Some(count) = settings.failures {
                div { (count) @if settings.count_retries { " failed attempt" } @else { " failure" } @if count > 1 { "s in a row" } }
            }
            @if let Some(limit) = settings.no_success_for { div { "no success for " (exact_duration(limit)) } }
            @if let Some(limit) = settings.backlog_age { div { "a backlog older than " (exact_duration(limit)) } }
            @if let Some(schedule) = &settings.schedule { div.soft { "only " (schedule) } }
            @for (name, value) in &settings.labels { div.soft { "only " (name) "=" (value) } }
        },
        relative_time(rule.last_success_at),
        html! { div.actions {
            a.button href=(build_url("/ui/tasks", [("app", id.sender_app()), ("find", &label)])) { "History" }
            (form_link(visitor, ("Edit", "edit-rule"), Some(app), &[("app", app), ("name", name)]))
            (test.render(visitor))
            (delete.render(visitor))
        } },
    ]
}
