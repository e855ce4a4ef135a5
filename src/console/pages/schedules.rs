//! Schedules, with what became of their last occurrences.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;

use crate::console::act::{Fields, filter};
use crate::console::ask::{Asked, May, Visitor};
use crate::console::draw::ledger::strip;
use crate::console::look::page;
use crate::console::look::parts::{
    Button, address, count, each, encoded, problem, state, table, text, time,
};

/// On one page.
const ROWS: usize = 100;
/// Occurrences that each row shows.
const FIRES: usize = 14;
const MEMBERS: [&str; 3] = ["id", "group", "state"];
const STATES: [&str; 4] = ["active", "paused", "finished", "deleted"];

pub async fn show(visitor: Visitor, Query(asked): Query<Fields>) -> Response {
    page(&visitor, "Schedules", body(&visitor, &asked).await)
}

/// What a button does to a schedule.
pub fn button(visitor: &Visitor, id: &str, name: &str, verb: &str) -> Markup {
    let button = Button {
        name,
        call: format!("POST /v1/schedules/{}/{verb}", encoded(id)),
        body: &[],
        sure: None,
        needs: May::Manage,
        app: Some(group(id)),
    };
    button.show(visitor)
}

/// The application of its runs.
pub fn group(id: &str) -> &str {
    crate::model::split_schedule_id(id).0
}

async fn body(visitor: &Visitor, asked: &Fields) -> Asked<Markup> {
    let given = |name: &str| asked.get(name).map_or("", |value| value.trim());
    let (rows, fires) = (ROWS.to_string(), FIRES.to_string());
    let wanted = MEMBERS.map(|name| (name, given(name))).into_iter();
    let wanted = wanted.chain([
        ("limit", &*rows),
        ("fires", &fires),
        ("cursor", given("cursor")),
    ]);
    let found = match visitor.client.read(&address("/v1/schedules", wanted)).await {
        Ok(found) => found,
        Err(failure) => return Ok(html! { (search(asked)) (problem(&failure.detail)) }),
    };
    let rows = each(&found, "schedules").map(|schedule| {
        let id = text(schedule, "id");
        vec![
            html! { a.name href={ "/ui/schedules/" (encoded(&id)) } { (id) } },
            html! { code { (fires_when(schedule)) } },
            state(&text(schedule, "state")),
            strip(schedule),
            time(&schedule["next"]),
            count(&schedule["totals"]["missed"]),
            match schedule["state"].as_str() {
                Some("paused") => button(visitor, &id, "Resume", "resume"),
                Some("active") => button(visitor, &id, "Pause", "pause"),
                _ => html! {},
            },
        ]
    });
    let next = found["next"].as_str().map(|cursor| {
        let rest = MEMBERS.map(|name| (name, given(name))).into_iter();
        address("/ui/schedules", rest.chain([("cursor", cursor)]))
    });
    let heads = [
        "Schedule",
        "When",
        "State",
        "Last runs",
        "Next",
        "#Missed",
        "",
    ];
    Ok(html! {
        (search(asked))
        div.actions { span.push {} (for_all(visitor, asked)) a.button href="/ui/schedules/preview" { "Try an expression" } }
        (table(&heads, rows.collect(), "No schedule is like that."))
        @if let Some(next) = next { div.actions { a.button href=(next) { "Next page" } } }
    })
}

fn search(asked: &Fields) -> Markup {
    let given = |name: &str| asked.get(name).cloned().unwrap_or_default();
    html! {
        form.filter action="/ui/schedules" role="search" {
            label.wide { span { "Find" } input type="search" name="id" value=(given("id")) placeholder="part of the name"; }
            label { span { "Group" } input name="group" value=(given("group")) size="14"; }
            label { span { "State" } select name="state" {
                option value="" { "all but deleted" }
                @for state in STATES { option value=(state) selected[given("state") == state] { (state) } }
            } }
            button.main { "Show" }
            @if MEMBERS.iter().any(|name| !given(name).is_empty()) { a.button href="/ui/schedules" { "Clear" } }
        }
    }
}

/// What can be done to all that the filter names.
fn for_all(visitor: &Visitor, asked: &Fields) -> Markup {
    let given = |name: &str| asked.get(name).map_or("", |value| value.trim());
    let named = Value::Object(filter(MEMBERS.map(|name| (name, given(name))))).to_string();
    let actions = match given("state") {
        "paused" => vec![(
            "Resume all",
            "resume",
            "All schedules that this page lists fire again",
        )],
        "" | "active" => vec![(
            "Pause all",
            "pause",
            "All schedules that this page lists stop firing",
        )],
        _ => vec![],
    };
    html! {
        @for (name, action, what) in actions {
            (Button {
                name,
                call: "POST /v1/schedules/bulk".into(),
                body: &[("filter", &named), ("action", action)],
                sure: Some(what.to_owned()),
                needs: May::Manage,
                app: Some(given("group")).filter(|group| !group.is_empty()),
            }.show(visitor))
        }
    }
}

/// The expressions of a schedule, and its zone.
pub fn fires_when(schedule: &Value) -> String {
    let one = ["every", "at"].map(|member| text(schedule, member));
    let many = each(schedule, "crons").map(|cron| cron.as_str().unwrap_or_default().to_owned());
    let all: Vec<String> = one
        .into_iter()
        .filter(|text| !text.is_empty())
        .chain(many)
        .collect();
    format!("{} {}", all.join(" | "), text(schedule, "zone"))
}
