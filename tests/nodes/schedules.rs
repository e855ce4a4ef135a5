//! Schedules as their users see them: real processes that fire on time, keep a ledger, lose their
//! leader, and come back after everybody was down.
//!
//! Each test prints its figures: `cargo test --test nodes schedules:: -- --nocapture`.

use crate::support::cluster::Cluster;
use crate::support::http::Client;
use crate::support::ledger::lines as ledger;
use crate::support::ledger::{
    Line, assert_repeats_explained, counts, create, definition, ok, proven,
};
use crate::support::node::binary;
use crate::support::ports::closed_url;
use crate::support::receiver::{OTHERWISE, Receiver, Reply};
use crate::support::{now_ms, pass, seconds, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Runs `horolog schedule …` and returns what it printed, as JSON.
#[track_caller]
fn said(server: SocketAddr, words: &[&str]) -> Value {
    let mut command = binary();
    command.arg("schedule").args(words);
    command.args(["--json", "--server", &format!("http://{server}")]);
    let ran = command.output().unwrap();
    let told = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{words:?}: {told}");
    serde_json::from_slice(&ran.stdout).unwrap()
}

#[test]
fn a_schedule_from_its_creation_to_its_end() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1).start();
    let server = cluster.node(1).http;
    let client = &mut cluster.client(1);
    let tick = definition(
        "shop.tick",
        "1s",
        &receiver.url,
        json!({ "params": { "a": 1 } }),
    );
    let made = create(client, &tick);
    let born = now_ms();
    assert_eq!(
        (&made["version"], &made["state"]),
        (&json!(1), &json!("active"))
    );
    assert_eq!(
        ok(client.post("/v1/schedules", &tick))["version"],
        1,
        "the same again"
    );
    let other = definition("shop.tick", "2s", &receiver.url, json!({}));
    assert_eq!(client.post("/v1/schedules", &other).unwrap().status, 409);
    let wrong = json!({ "id": "shop.wrong", "crons": ["0 25 * * *"], "target": { "http": { "url": "http://a/" } } });
    let refused = client.post("/v1/schedules", &wrong).unwrap();
    assert_eq!(
        (
            refused.status,
            refused.text().contains("crons[0], hour field")
        ),
        (422, true)
    );
    assert_eq!(client.get("/v1/schedules/shop.wrong").unwrap().status, 404);

    receiver.wait_tasks(3);
    receiver.assert_sound();
    let lines = ledger(client, "shop.tick");
    assert!(
        lines
            .iter()
            .all(|line| line.outcome == "fired" || line.outcome == "late"),
        "{lines:?}"
    );
    // The newest ones may have been decided ahead of their time.
    wait_for("a run with its answer", || {
        let runs = ok(client.get("/v1/runs?schedule=shop.tick&limit=10"));
        let mut runs = runs["runs"].as_array().unwrap().iter();
        runs.any(|run| run["attempts"][0]["status"] == 200)
            .then_some(())
    });

    // Changed, on the version that was read only; and back again.
    let on = |version: u32, every: &str| {
        let more = json!({ "version": version, "overlap": "skip" });
        definition("shop.tick", every, &receiver.url, more).to_string()
    };
    let put = |client: &mut Client, query: &str, body: String| {
        let path = format!("/v1/schedules/shop.tick{query}");
        client
            .send("PUT", &path, "application/json", body.as_bytes())
            .unwrap()
    };
    assert_eq!(put(client, "", on(7, "2s")).status, 412);
    let (from, to) = (now_ms() - 60_000, now_ms() + 60_000);
    let dry = put(
        client,
        &format!("?dry_run=true&from={from}&to={to}"),
        on(1, "2s"),
    )
    .json();
    let at_least = to.saturating_sub(now_ms()) / 2_000;
    assert!(
        (at_least..=31).contains(&dry["future"]["only_old_count"].as_u64().unwrap()),
        "{dry:#}"
    );
    assert_eq!(put(client, "", on(1, "2s")).json()["version"], 2);
    let history = ok(client.get("/v1/schedules/shop.tick/history"));
    assert_eq!(
        history["versions"][0]["changed"]["every"],
        json!(["1s", "2s"])
    );
    let back = client.post("/v1/schedules/shop.tick/revert", &json!({ "version": 1 }));
    assert_eq!(ok(back)["version"], 3);

    // Paused, its occurrences are skipped; it can be run by hand all the same.
    let reason = json!({ "reason": "holidays" });
    let paused = ok(client.post("/v1/schedules/shop.tick/pause", &reason));
    assert_eq!(
        (&paused["state"], &paused["paused"]["reason"]),
        (&json!("paused"), &json!("holidays"))
    );
    wait_for("a skipped one", || {
        ledger(client, "shop.tick")
            .iter()
            .any(|line| line.outcome == "skipped: paused")
            .then_some(())
    });
    let run = ok(client.send("POST", "/v1/schedules/shop.tick/run", "", b""));
    assert_eq!(
        (&run["fires"][0]["cause"], &run["fires"][0]["outcome"]),
        (&json!("manual"), &json!("fired"))
    );
    let past = now_ms() - 100_000;
    let backfill = json!({ "from": past, "to": past + 5_000, "pace": "1ms" });
    let filled = ok(client.post("/v1/schedules/shop.tick/backfill", &backfill));
    assert_eq!(filled["fires"].as_array().unwrap().len(), 5);
    wait_for("the backfilled runs", || {
        let arrived = receiver.times();
        (arrived
            .keys()
            .filter(|id| id.split(':').nth(1).is_some_and(|tag| tag.len() == 16))
            .count()
            >= 5)
            .then_some(())
    });
    ok(client.send("POST", "/v1/schedules/shop.tick/resume", "", b""));

    let next = ok(client.get("/v1/schedules/shop.tick/next?count=3"));
    assert_eq!(next["fires"].as_array().unwrap().len(), 3);
    let seen = ok(client.get("/v1/schedules/forecast?span=1m"));
    assert!(
        (59..=61).contains(&seen["occurrences"].as_u64().unwrap()),
        "{seen:#}"
    );
    assert_eq!(
        ok(client.get("/v1/schedules?group=shop"))["schedules"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    let words = [
        "create",
        "shop.nightly",
        "--cron",
        "@daily",
        "--zone",
        "Europe/Berlin",
        "--url",
        closed_url(),
    ];
    assert_eq!(said(server, &words)["state"], "active");
    assert_eq!(
        said(server, &["update", "shop.nightly", "--overlap", "skip"])["version"],
        2
    );
    let kept = said(server, &["get", "shop.nightly"]);
    assert_eq!(
        (&kept["zone"], &kept["crons"]),
        (&json!("Europe/Berlin"), &json!(["@daily"]))
    );
    assert_eq!(said(server, &["fires", "shop.nightly"])["fires"], json!([]));
    assert_eq!(
        said(server, &["list", "--group", "shop"])["schedules"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(
        said(server, &["delete", "shop.nightly"])["state"],
        "deleted"
    );
    let audit = proven(server, born + 5_000);
    assert!(audit["expected"].as_u64().unwrap() >= 4, "{audit:#}");
    assert_eq!(
        ok(client.delete("/v1/schedules/shop.tick"))["state"],
        "deleted"
    );
    assert_eq!(
        client
            .post("/v1/schedules/shop.tick/pause", &json!({}))
            .unwrap()
            .status,
        404
    );
}

#[test]
fn runs_of_a_slow_receiver_never_overlap_and_targets_may_be_invoked() {
    let receiver = Receiver::start();
    let cluster = Cluster::new(1).start();
    let client = &mut cluster.client(1);
    let slow = Reply::Status(200).after(seconds(2));
    receiver.script(OTHERWISE, vec![slow]);
    create(
        client,
        &definition("a.slow", "1s", &receiver.url, json!({ "overlap": "skip" })),
    );
    receiver.wait_tasks(3);
    let arrivals = receiver.arrivals();
    for two in arrivals.windows(2) {
        assert!(
            two[1].at_us - two[0].at_us >= 2_000_000,
            "two at once: {two:?}"
        );
    }
    wait_for("skipped occurrences", || {
        (counts(&ledger(client, "a.slow")).get("skipped: overlap") >= Some(&2)).then_some(())
    });
    let invoke = json!({ "invoke": "demoTask.run('a', 2L)", "url": receiver.url });
    create(
        client,
        &json!({ "id": "a.call", "crons": ["@every 1s"], "target": invoke }),
    );
    wait_for("the invocation", || {
        receiver
            .times()
            .keys()
            .any(|id| id.starts_with("call:"))
            .then_some(())
    });
    let bad = json!({ "id": "a.bad", "every": "1s", "target": { "invoke": "run(1)", "url": receiver.url } });
    let refused = client.post("/v1/schedules", &bad).unwrap();
    assert!(
        refused.status == 422 && refused.text().contains("bean.method"),
        "{}",
        refused.text()
    );
}

#[test]
fn no_occurrence_is_missed_or_doubled_when_the_leader_dies_or_all_are_down() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let client = &mut cluster.client(1);
    for n in 0..5 {
        let id = format!("every.s{n:02}");
        create(client, &definition(&id, "1s", &receiver.url, json!({})));
    }
    let all = json!({ "all": { "window": "1h", "max": 3, "pace": "1ms" } });
    for (id, catch_up) in [
        ("skip", json!("skip")),
        ("once", json!("once")),
        ("all", all),
    ] {
        let more = json!({ "catch_up": catch_up, "misfire": "2s" });
        create(
            client,
            &definition(&format!("down.{id}"), "1s", &receiver.url, more),
        );
    }
    receiver.wait_tasks(16);
    let old = cluster.wait_ready();
    let killed = now_ms();
    cluster.node(old).kill();
    cluster.wait_ready();
    cluster.node(old).start();
    cluster.wait_ready();
    let audit = proven(cluster.nodes[0].http, killed + 4_000);
    println!(
        "after the kill of the leader: {} expected, none missing",
        audit["expected"]
    );

    for node in &mut cluster.nodes {
        node.kill();
    }
    let down = now_ms();
    pass(seconds(7));
    let back = now_ms();
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.wait_ready();
    let audit = proven(cluster.nodes[1].http, back + 2_000);
    println!(
        "after all were down: {} expected: {}",
        audit["expected"], audit["outcomes"]
    );
    let client = &mut cluster.client(2);
    // What was planned while all were down, but for what was decided ahead of it
    // or is still within the misfire threshold.
    let within = |line: &Line| {
        let within = (down + 1_500..back - 2_000).contains(&line.planned_ms);
        within.then(|| line.outcome.clone())
    };
    let mut ran = BTreeMap::new();
    for policy in ["skip", "once", "all"] {
        let lines = ledger(client, &format!("down.{policy}"));
        let missed: Vec<String> = lines.iter().filter_map(within).collect();
        assert!(missed.len() >= 3, "{missed:?}");
        let late: Vec<_> = lines.iter().filter(|line| line.outcome == "late").collect();
        println!("{policy}: {missed:?}");
        ran.insert(policy, (missed, late.len()));
    }
    assert!(
        ran["skip"]
            .0
            .iter()
            .all(|outcome| outcome == "skipped: catch_up"),
        "{ran:?}"
    );
    // The newest ones that were missed run; those may lie between the start and the first leader.
    assert!(
        ran["once"]
            .0
            .iter()
            .all(|o| o == "coalesced" || o == "late"),
        "{ran:?}"
    );
    assert!(
        ran["once"].0.iter().filter(|o| *o == "late").count() <= 1,
        "{ran:?}"
    );
    assert!(
        ran["all"]
            .0
            .iter()
            .all(|o| o == "skipped: catch_up" || o == "late"),
        "{ran:?}"
    );
    assert!(
        ran["all"].0.iter().filter(|o| *o == "late").count() <= 3,
        "{ran:?}"
    );
    assert_eq!(ran["all"].0.len(), ran["once"].0.len());
    // The states can be compared only once the log stops growing.
    for schedule in client.query("/v1/schedules").json()["schedules"]
        .as_array()
        .unwrap()
    {
        let path = format!("/v1/schedules/{}", schedule["id"].as_str().unwrap());
        wait_for(&path, || {
            client.delete(&path).ok().filter(|a| a.is_definite())
        });
    }
    // Each occurrence is one task: a second arrival has a higher fence and its reason.
    receiver.assert_sound();
    assert_repeats_explained(client, &receiver);
    crate::support::agree::assert_same_state(&cluster);
}
