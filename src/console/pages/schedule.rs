//! One schedule: what became of every occurrence, and what comes next.

use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use serde_json::{Value, json};

use super::schedules::{button, fires_when, group};
use crate::console::act::Fields;
use crate::console::ask::{Asked, Client, May, Visitor};
use crate::console::draw::ledger::{Drawn, Scale, Wall, draw};
use crate::console::look::parts::{
    Button, address, each, encoded, facts, grouped, instant, panel, plain, state, table, task_link,
    text, time,
};
use crate::console::look::titled;

/// Lines of the ledger that are drawn: two pages.
const DRAWN: usize = 2_000;
const PAGE: usize = 1_000;
/// …and those that are listed.
const LISTED: usize = 25;
/// Occurrences to come that are listed, and drawn.
const NEXT: usize = 8;

pub async fn show(
    visitor: Visitor,
    Path(id): Path<String>,
    Query(asked): Query<Fields>,
) -> Response {
    let (_, name) = crate::model::split_schedule_id(&id);
    let heading = html! { span.soft { (id.strip_suffix(name).unwrap_or_default()) } wbr; (name) };
    let body = body(&visitor, &id, &asked).await;
    titled(&visitor, &id, &heading, body)
}

async fn body(visitor: &Visitor, id: &str, asked: &Fields) -> Asked<Markup> {
    let given = |name: &str| asked.get(name).map_or("", |value| value.trim());
    let path = format!("/v1/schedules/{}", encoded(id));
    let (next, history) = (format!("{path}/next?count=50"), format!("{path}/history"));
    let limit = LISTED.to_string();
    let lines = ["from", "to", "outcome", "before"].map(|name| (name, given(name)));
    let lines = lines.into_iter().chain([("limit", limit.as_str())]);
    let lines = address(&format!("{path}/fires"), lines);
    let client = &visitor.client;
    let (schedule, next, fires, lines, history) = tokio::try_join!(
        client.read(&path),
        client.read(&next),
        ledger(client, &path),
        client.read(&lines),
        client.read(&history),
    )?;
    // The address may have another spelling of the id, which does not show the group.
    let id = schedule["id"].as_str().unwrap_or(id);
    let zone = text(&next, "zone");
    let base = format!("/ui/schedules/{}", encoded(id));
    let drawn = Drawn {
        fires: &fires,
        next: &next,
        kept_from: instant(&lines["kept_from"]),
        wall: &Wall::of(&zone),
        now: client.now(),
        base: &base,
        ahead: false,
    };
    Ok(html! {
        (buttons(visitor, id, &path, &text(&schedule, "state")))
        (standing(&schedule, &zone))
        @if let Some(problem) = schedule["problem"].as_str() { p.problem { "It fires nothing: " (problem) } }
        @for note in each(&schedule, "notes") { p.hint { (note.as_str().unwrap_or_default()) } }
        div.panels data-zone=(zone) {
            (panel("What became of it", None, &html! {
                (scales(&base, given("by")))
                (draw(&drawn, Scale::named(given("by"))))
            }))
            (panel("Next", None, &coming(&next)))
        }
        div data-zone=(zone) {
            div #lines { (panel("Lines of the ledger", None, &html! {
                @if !given("from").is_empty() {
                    p.hint { "Planned from " (plain(&json!(given("from")))) " on. " a href={ (base) "#lines" } { "All lines" } }
                }
                (ledger_lines(&lines))
                @if let Some(before) = lines["next"].as_u64() {
                    @let rest = ["by", "from", "to", "outcome"].map(|name| (name, given(name)));
                    p.actions { a.button href={ (address(&base, rest.into_iter().chain([("before", before.to_string().as_str())]))) "#lines" } { "Older lines" } }
                }
            })) }
            (panel("Versions", None, &versions(visitor, id, &path, &history)))
        }
        details { summary { "Its definition, as the API answers it" } pre { (serde_json::to_string_pretty(&schedule).unwrap_or_default()) } }
    })
}

/// The last lines, the newest first.
async fn ledger(client: &Client, path: &str) -> Asked<Vec<Value>> {
    let (mut lines, mut before) = (Vec::new(), String::new());
    while lines.len() < DRAWN {
        let mut page = client
            .read(&format!("{path}/fires?limit={PAGE}{before}"))
            .await?;
        if let Some(fires) = page["fires"].as_array_mut() {
            lines.append(fires);
        }
        match page["next"].as_u64() {
            Some(next) => before = format!("&before={next}"),
            None => break,
        }
    }
    Ok(lines)
}

fn buttons(visitor: &Visitor, id: &str, path: &str, state: &str) -> Markup {
    if state == "deleted" || !visitor.may(May::Manage, Some(group(id))) {
        return html! {};
    }
    let delete = Button {
        name: "Delete",
        call: format!("DELETE {path}"),
        body: &[],
        sure: Some(format!("{id} will not fire any more")),
        needs: May::Manage,
        app: Some(group(id)),
    };
    html! {
        div.actions {
            (button(visitor, id, "Run now", "run"))
            @if state == "paused" { (button(visitor, id, "Resume", "resume")) } @else {
                form.action.joined method="post" action="/ui/do" {
                    input type="hidden" name="call" value={ "POST " (path) "/pause" };
                    input type="hidden" name="back" value=(visitor.here);
                    input name="text.reason" placeholder="why (optional)" aria-label="Why it is paused" size="16";
                    button { "Pause" }
                }
            }
            (delete.show(visitor))
        }
    }
}

fn standing(schedule: &Value, zone: &str) -> Markup {
    let totals = schedule["totals"].as_object().into_iter().flatten();
    let totals = totals.filter_map(|(name, n)| Some((name, n.as_u64().filter(|n| *n > 0)?)));
    let totals: Vec<String> = totals
        .map(|(name, n)| format!("{} {}", grouped(n), name.replace('_', ": ")))
        .collect();
    let paused = &schedule["paused"];
    let mut known = vec![
        (
            "State",
            html! {
                (state(&text(schedule, "state")))
                @if paused.is_object() {
                    div.soft { "by " (text(paused, "by")) @if let Some(why) = paused["reason"].as_str() { ": " (why) } }
                }
            },
        ),
        ("Fires", html! { code { (fires_when(schedule)) } }),
        (
            "Next",
            html! { span data-zone=(zone) { (time(&schedule["next"])) } },
        ),
        (
            "If one still runs",
            html! { (text(schedule, "overlap").replace('_', " ")) },
        ),
    ];
    if !totals.is_empty() {
        known.push(("So far", html! { (totals.join(", ")) }));
    }
    facts(&known)
}

fn scales(base: &str, chosen: &str) -> Markup {
    let scales = [
        ("", "as it fits"),
        ("day", "days"),
        ("hour", "hours"),
        ("minutes", "five minutes"),
    ];
    html! {
        nav.tabs.small aria-label="Scale" {
            @for (by, name) in scales {
                a href=(address(base, [("by", by)])) aria-current=[(by == chosen).then_some("page")] { (name) }
            }
        }
    }
}

fn coming(next: &Value) -> Markup {
    let rows = each(next, "fires").take(NEXT).map(|fire| {
        let local = text(fire, "local");
        vec![
            time(&fire["fires_at"]),
            html! { (text(fire, "weekday")) " " (local.get(..25).unwrap_or_default().replace('T', " ")) },
        ]
    });
    table(
        &["Fires", "In its time zone"],
        rows.collect(),
        "It does not fire again.",
    )
}

fn ledger_lines(lines: &Value) -> Markup {
    let rows = each(lines, "fires").map(|line| {
        let task = &line["task"];
        vec![
            time(&line["planned"]),
            html! { (state(&text(line, "outcome"))) @if let Some(why) = line["reason"].as_str() { " " span.soft { (why.replace('_', " ")) } } },
            state(&text(line, "stage")),
            html! { @if task.is_object() { (task_link(&text(task, "app"), &text(task, "id"))) } },
            html! { (text(line, "cause")) span.soft { ", version " (text(line, "version")) } },
        ]
    });
    let heads = ["Planned", "Outcome", "Its run", "Task", "Cause"];
    table(&heads, rows.collect(), "It has not fired yet.")
}

fn versions(visitor: &Visitor, id: &str, path: &str, history: &Value) -> Markup {
    let rows = each(history, "versions").enumerate().map(|(n, version)| {
        let number = text(version, "version");
        let revert = Button {
            name: "Go back to this",
            call: format!("POST {path}/revert"),
            body: &[("version", &number)],
            sure: Some(format!("{id} is defined again as in version {number}")),
            needs: May::Manage,
            app: Some(group(id)),
        };
        let changed = version["changed"].as_object();
        vec![
            html! { (number) },
            time(&version["at"]),
            html! { (text(version, "by")) },
            html! { (text(version, "why")) },
            html! {
                @for (name, pair) in changed.into_iter().flatten() {
                    div.change { strong { (name) } " " del { (pair[0]) } " → " ins { (pair[1]) } }
                }
            },
            html! { @if n > 0 { (revert.show(visitor)) } },
        ]
    });
    let heads = ["#Version", "Since", "By", "Why", "What changed", ""];
    table(&heads, rows.collect(), "")
}
