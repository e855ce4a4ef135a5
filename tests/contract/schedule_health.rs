//! A schedule's health, its pause after failures, and the agreement of all views on its next run.

use serde_json::{Value, json};

use super::cli_helpers::{refuses, schedule, succeeds, warns};
use super::recovery::failure;
use super::web_console_helpers::page;
use crate::support::http_client::send;
use crate::support::libfaketime::{faketime, stopped_clock};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{Node, cli, shared};
use crate::support::{now_ms, wait_for};

fn now() -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(now_ms() as i64).unwrap()
}

/// Runs a schedule now and waits for the result.
pub fn run_to_end(node: &Node, id: &str) {
    let path = format!("/v1/schedules/{id}");
    node.post(&format!("{path}/run"), &json!({})).expect(200);
    wait_for("the run to end", || {
        (node.get(&path).json()["running"] == 0).then_some(())
    });
}

fn put_calendar(node: &Node, name: &str, calendar: &Value) {
    let (path, headers) = (
        format!("/v1/calendars/{name}"),
        [("content-type", "application/json")],
    );
    assert!(
        send(
            node.http,
            "PUT",
            &path,
            &headers,
            calendar.to_string().as_bytes()
        )
        .is_ok()
    );
}

#[test]
fn list_filters_by_health_and_names_the_error() {
    let flaky = receiver().on("/sh-list/flaky", |n| match n {
        0 | 1 => failure("ledger is locked"),
        _ => Reply::Status(200),
    });
    let good = receiver().url("/sh-list/good");
    for (name, url) in [("flaky", &flaky), ("good", &good), ("new", &good)] {
        succeeds(&format!(
            "schedule create sh-list.{name} --cron @yearly --url {url} --attempts 1"
        ));
    }
    for id in ["sh-list.flaky", "sh-list.flaky", "sh-list.good"] {
        run_to_end(shared(), id);
    }
    let list = |query: &str| {
        shared()
            .get(&format!("/v1/schedules?group=sh-list{query}"))
            .json()
    };
    let health = list("&fires=1")["health"].clone();
    let statuses =
        ["flaky", "good", "new"].map(|name| health[format!("sh-list.{name}")]["status"].clone());
    assert_eq!(statuses, ["failing", "healthy", "unknown"]);
    let failing = succeeds("schedule list --group sh-list --state failing").stdout;
    assert!(
        failing.contains("sh-list.flaky") && failing.lines().count() == 2,
        "{failing}"
    );
    let shown = succeeds("schedule get sh-list.flaky").stdout;
    assert!(
        shown.contains(r#"failing, 2 dead runs in a row: HTTP 500 ("ledger is locked")"#),
        "{shown}"
    );

    run_to_end(shared(), "sh-list.flaky");
    assert_eq!(list("&state=failing")["schedules"], json!([]));
}

#[test]
fn schedule_is_not_healthy_while_a_run_is_retried() {
    let url = receiver().on("/sh-retry", |n| {
        if n == 0 {
            Reply::Status(200)
        } else {
            failure("db is down")
        }
    });
    succeeds(&format!(
        "schedule create sh-retry.a --cron @yearly --url {url} --backoff 1h"
    ));
    run_to_end(shared(), "sh-retry.a");
    succeeds("schedule run sh-retry.a");
    wait_for("the failed attempt", || {
        let shown = succeeds("schedule get sh-retry.a").stdout;
        shown
            .contains(r#"retrying: HTTP 500 ("db is down")"#)
            .then_some(())
    });
    for path in ["/ui/schedules?group=sh-retry", "/ui/schedules/sh-retry.a"] {
        let html = page(shared(), path);
        assert!(
            html.contains("db is down") && !html.contains("healthy<"),
            "{path}: {html}"
        );
    }
}

#[test]
fn dry_run_names_a_run_that_the_clocks_skip() {
    let notes = |cron: &str| {
        let definition = json!({ "id": "sh-gap.a", "crons": [cron], "zone": "Europe/Berlin", "target": { "queue": "q" } });
        shared()
            .post("/v1/schedules?dry_run=true", &definition)
            .json()["notes"]
            .to_string()
    };
    assert!(notes("30 2 * * *").contains("T02:30:00 does not run"));
    assert_eq!(notes("30 * * * *"), "[]");
}

#[test]
fn pauses_itself_after_repeated_failures_and_stays_paused_after_a_restart() {
    let mut node = Node::single(&[]);
    let url = receiver().on("/sh-pause", |_| Reply::Status(500));
    let mut definition = json!({ "id": "a.b", "fixed_delay": "1s", "target": { "http": { "url": url } },
        "retry": { "attempts": 1 }, "pause_after_failures": 101 });
    assert!(
        node.post("/v1/schedules", &definition)
            .problem(422)
            .contains("between 1 and 100")
    );
    definition["pause_after_failures"] = json!(2);
    node.post("/v1/schedules", &definition).expect(201);
    let wait_paused = |node: &Node| {
        wait_for("the pause", || {
            Some(node.get("/v1/schedules/a.b").json()["paused"].clone()).filter(Value::is_object)
        })
    };
    assert_eq!(wait_paused(&node)["reason"], "2 runs in a row failed");
    assert_eq!(receiver().seen("/sh-pause").len(), 2);

    node.crash_and_restart();
    let failing = node.get("/v1/schedules?state=failing").json();
    assert_eq!(failing["schedules"][0]["state"], "paused", "{failing}");
    node.post("/v1/schedules/a.b/resume", &json!({}))
        .expect(200);
    wait_paused(&node);
    assert_eq!(
        receiver().seen("/sh-pause").len(),
        4,
        "a resume restarts the count"
    );
}

#[test]
fn excluded_run_moves_to_the_previous_business_day() {
    put_calendar(
        shared(),
        "sh-bank",
        &json!({ "weekdays": ["SAT", "SUN"], "dates": ["2077-07-30"] }),
    );
    let create =
        "schedule create sh-early.a --cron '0 0 9 L * ?' --start 2077-06-01 --zone UTC --url URL";
    succeeds(&format!("{create} --except sh-bank --then previous_day"));
    // 31 July 2077 is a Saturday.
    let next = shared().get("/v1/schedules/sh-early.a/next?count=3").json();
    let days = [0, 1, 2].map(|n| next["fires"][n]["fires_at"].as_str().unwrap()[..10].to_owned());
    assert_eq!(days, ["2077-06-30", "2077-07-29", "2077-08-31"]);
    warns(
        "schedule next sh-early.a",
        "2077-07-29T09:00:00+00:00[UTC] runs early",
    );
    refuses(
        "schedule update sh-early.a --cron '* * * * *'",
        1,
        "calendars.then",
    );
}

#[test]
fn early_run_is_delivered() {
    let node = shared();
    let soon = now() + jiff::SignedDuration::from_secs(4);
    let soon = soon.round(jiff::Unit::Second).unwrap();
    let planned = soon + jiff::SignedDuration::from_hours(24);
    put_calendar(
        node,
        "sh-tomorrow",
        &json!({ "dates": [planned.strftime("%F").to_string()] }),
    );
    let definition = json!({ "id": "sh-today.a", "crons": [planned.strftime("%S %M %H %d %m ?").to_string()],
        "calendars": { "except": ["sh-tomorrow"], "then": "previous_day" },
        "catch_up_from": soon.as_millisecond() - 5_000,
        "target": { "http": { "url": receiver().url("/sh-today") } } });
    node.post("/v1/schedules", &definition).expect(201);
    let run = receiver().wait("/sh-today", 1).remove(0);
    assert_eq!(run.due_ms as i64, soon.as_millisecond());
}

#[test]
fn all_views_agree_on_the_next_run() {
    let node = Node::single(&[]);
    let day = |days: i64| {
        (now() + jiff::SignedDuration::from_hours(24 * days))
            .strftime("%F")
            .to_string()
    };
    put_calendar(
        &node,
        "closed",
        &json!({ "dates": [format!("{}..{}", day(-1), day(2))] }),
    );
    let target = json!({ "queue": "q" });
    for definition in [
        json!({ "id": "a.excluded", "every": "2s", "calendars": { "except": ["closed"] }, "target": target }),
        json!({ "id": "a.paused", "every": "2s", "paused": true, "target": target }),
    ] {
        node.post("/v1/schedules", &definition).expect(201);
    }
    let next = node.get("/v1/schedules/a.excluded").json()["next"].clone();
    assert!(next.as_str().unwrap() > day(2).as_str(), "{next}");
    let list = node.get("/v1/schedules").json();
    assert_eq!(
        [0, 1].map(|n| list["schedules"][n]["next"].clone()),
        [next.clone(), Value::Null]
    );
    let forecast = node.get("/v1/forecast").json();
    let upcoming = forecast["next"].as_array().unwrap();
    assert!(upcoming.iter().all(|run| run["at"] == next), "{upcoming:?}");
    let buckets = forecast["stretches"].as_array().unwrap();
    assert!(
        buckets.iter().all(|bucket| bucket["runs"] == 0),
        "{buckets:?}"
    );
}

#[test]
fn at_sign_that_changes_the_application_is_noted() {
    let created = succeeds("schedule create sh-at.mia@example.com --cron @yearly --url URL");
    assert!(created.stdout.contains("application"), "{created:?}");
    assert!(created.stdout.contains("sh-at.mia"), "{created:?}");
    succeeds("schedule create sh-at.plain --cron @yearly --url URL");
    assert_eq!(schedule("sh-at.plain")["notes"], Value::Null);
}

#[test]
fn bulk_pause_prints_the_command_that_undoes_it() {
    for name in ["a", "retired"] {
        succeeds(&format!(
            "schedule create sh-undo.{name} --cron @yearly --url URL"
        ));
    }
    succeeds("schedule pause sh-undo.retired");
    let note = warns("schedule bulk pause --group sh-undo", "to undo: horolog ").stderr;
    succeeds(note.split("horolog ").last().unwrap());
    let states = ["sh-undo.a", "sh-undo.retired"].map(|id| schedule(id)["state"].clone());
    assert_eq!(states, ["active", "paused"]);
}

#[test]
fn simultaneous_bulk_pauses_are_undone_separately() {
    let Some(library) = faketime() else { return };
    let server = shared().url();
    let [note, _] = ["sh-first", "sh-second"].map(|app| {
        succeeds(&format!("schedule create {app}.a --cron @yearly --url URL"));
        let command = format!("schedule bulk pause --group {app} --server {server}");
        let args: Vec<&str> = command.split(' ').collect();
        cli(&args, &stopped_clock(&library)).stderr
    });
    succeeds(note.split("horolog ").last().unwrap());
    let states = ["sh-first.a", "sh-second.a"].map(|id| schedule(id)["state"].clone());
    assert_eq!(states, ["active", "paused"]);
}

#[test]
fn dry_run_of_a_backfill_counts_and_starts_nothing() {
    succeeds("schedule create sh-count.a --cron @daily --zone UTC --queue sh-count");
    let output =
        succeeds("schedule backfill sh-count.a --from 2024-01-01 --to 2025-01-01 --dry-run");
    assert!(
        output.stdout.starts_with("366 runs would start"),
        "{output:?}"
    );
    assert_eq!(
        shared().get("/v1/schedules/sh-count.a/fires").json()["fires"],
        json!([])
    );
}
