//! Schedules on real nodes: firing on time, run history, leader failover, and catch-up after a full
//! outage.
//!
//! Each test prints its measurements: `tests/all --test nodes schedules:: -- --nocapture`.

use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::{ANY_TASK, Receiver, Reply};
use crate::support::node_process::binary;
use crate::support::ports::closed_url;
use crate::support::schedule_helpers::planned_runs;
use crate::support::schedule_helpers::{
    RunEntry, assert_repeats_explained, counts, create, definition, ok, wait_clean_audit,
};
use crate::support::{now_ms, seconds, sleep_for, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Runs `horolog schedule ARGS` and returns its JSON output.
#[track_caller]
fn schedule_cli(server: SocketAddr, args: &[&str]) -> Value {
    let mut command = binary();
    command.arg("schedule").args(args);
    command.args(["--json", "--server", &format!("http://{server}")]);
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {stderr}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn schedule_lifecycle() {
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
    let created = create(client, &tick);
    let created_ms = now_ms();
    assert_eq!(
        (&created["version"], &created["state"]),
        (&json!(1), &json!("active"))
    );
    assert_eq!(
        ok(client.post("/v1/schedules", &tick))["version"],
        1,
        "a repeated create is idempotent"
    );
    let other = definition("shop.tick", "2s", &receiver.url, json!({}));
    assert_eq!(client.post("/v1/schedules", &other).unwrap().status, 409);
    let wrong = json!({ "id": "shop.wrong", "crons": ["0 25 * * *"], "target": { "http": { "url": "http://a/" } } });
    let rejected = client.post("/v1/schedules", &wrong).unwrap();
    assert_eq!(
        (
            rejected.status,
            rejected.text().contains("crons[0], hour field")
        ),
        (422, true)
    );
    assert_eq!(client.get("/v1/schedules/shop.wrong").unwrap().status, 404);

    receiver.wait_tasks(3);
    receiver.assert_timely_and_ordered();
    let lines = planned_runs(client, "shop.tick");
    assert!(
        lines
            .iter()
            .all(|line| line.outcome == "fired" || line.outcome == "late"),
        "{lines:?}"
    );
    // The newest runs may have been planned ahead and not delivered yet.
    wait_for("a run with a response", || {
        let runs = ok(client.get("/v1/runs?schedule=shop.tick&limit=10"));
        let mut runs = runs["runs"].as_array().unwrap().iter();
        runs.any(|run| run["attempts"][0]["status"] == 200)
            .then_some(())
    });

    // Update the schedule, which requires giving its current version number, and then revert the
    // update.
    let on = |version: u32, every: &str| {
        let extra = json!({ "version": version, "overlap": "skip" });
        definition("shop.tick", every, &receiver.url, extra).to_string()
    };
    let put = |client: &mut Client, query: &str, body: String| {
        let path = format!("/v1/schedules/shop.tick{query}");
        client
            .send("PUT", &path, "application/json", body.as_bytes())
            .unwrap()
    };
    assert_eq!(put(client, "", on(7, "2s")).status, 412);
    let from = now_ms() - 60_000;
    let to = now_ms() + 60_000;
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

    // A paused schedule skips its occurrences but can still be run manually.
    let reason = json!({ "reason": "holidays" });
    let paused = ok(client.post("/v1/schedules/shop.tick/pause", &reason));
    assert_eq!(
        (&paused["state"], &paused["paused"]["reason"]),
        (&json!("paused"), &json!("holidays"))
    );
    wait_for("a skipped occurrence", || {
        planned_runs(client, "shop.tick")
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
        let arrived = receiver.delivery_counts();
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
    let args = [
        "create",
        "shop.nightly",
        "--cron",
        "@daily",
        "--zone",
        "Europe/Berlin",
        "--url",
        closed_url(),
    ];
    assert_eq!(schedule_cli(server, &args)["state"], "active");
    assert_eq!(
        schedule_cli(server, &["update", "shop.nightly", "--overlap", "skip"])["version"],
        2
    );
    let kept = schedule_cli(server, &["get", "shop.nightly"]);
    assert_eq!(
        (&kept["zone"], &kept["crons"]),
        (&json!("Europe/Berlin"), &json!(["@daily"]))
    );
    assert_eq!(
        schedule_cli(server, &["fires", "shop.nightly"])["fires"],
        json!([])
    );
    assert_eq!(
        schedule_cli(server, &["list", "--group", "shop"])["schedules"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(
        schedule_cli(server, &["delete", "shop.nightly"])["state"],
        "deleted"
    );
    let audit = wait_clean_audit(server, created_ms + 5_000);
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
fn skips_overlapping_runs_and_supports_invoke() {
    let receiver = Receiver::start();
    let cluster = Cluster::new(1).start();
    let client = &mut cluster.client(1);
    let slow = Reply::Status(200).after(seconds(2));
    receiver.script(ANY_TASK, vec![slow]);
    create(
        client,
        &definition("a.slow", "1s", &receiver.url, json!({ "overlap": "skip" })),
    );
    receiver.wait_tasks(3);
    let arrivals = receiver.arrivals();
    for two in arrivals.windows(2) {
        assert!(
            two[1].at_us - two[0].at_us >= 2_000_000,
            "runs overlap: {two:?}"
        );
    }
    wait_for("skipped occurrences", || {
        (counts(&planned_runs(client, "a.slow")).get("skipped: overlap") >= Some(&2)).then_some(())
    });
    let invoke = json!({ "invoke": "demoTask.run('a', 2L)", "url": receiver.url });
    create(
        client,
        &json!({ "id": "a.call", "crons": ["@every 1s"], "target": invoke }),
    );
    wait_for("the invocation", || {
        receiver
            .delivery_counts()
            .keys()
            .any(|id| id.starts_with("call:"))
            .then_some(())
    });
    let bad = json!({ "id": "a.bad", "every": "1s", "target": { "invoke": "run(1)", "url": receiver.url } });
    let rejected = client.post("/v1/schedules", &bad).unwrap();
    assert!(
        rejected.status == 422 && rejected.text().contains("bean.method"),
        "{}",
        rejected.text()
    );
}

#[test]
fn no_occurrence_lost_or_duplicated_across_outages() {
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
        let extra = json!({ "catch_up": catch_up, "misfire": "2s" });
        create(
            client,
            &definition(&format!("down.{id}"), "1s", &receiver.url, extra),
        );
    }
    receiver.wait_tasks(16);
    let old = cluster.wait_ready();
    let killed = now_ms();
    cluster.node(old).kill();
    cluster.wait_ready();
    cluster.node(old).start();
    cluster.wait_ready();
    let audit = wait_clean_audit(cluster.nodes[0].http, killed + 4_000);
    println!(
        "after the kill of the leader: {} expected, none missing",
        audit["expected"]
    );

    for node in &mut cluster.nodes {
        node.kill();
    }
    let down = now_ms();
    sleep_for(seconds(7));
    let back = now_ms();
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.wait_ready();
    let audit = wait_clean_audit(cluster.nodes[1].http, back + 2_000);
    println!(
        "after all were down: {} expected: {}",
        audit["expected"], audit["outcomes"]
    );
    let client = &mut cluster.client(2);
    // Select the occurrences that count as missed in the outage. Leave out those whose task was
    // created before the outage began, and those recent enough to run late under the schedule's
    // `misfire` threshold.
    let within = |line: &RunEntry| {
        let within = (down + 1_500..back - 2_000).contains(&line.planned_ms);
        within.then(|| line.outcome.clone())
    };
    let mut by_policy = BTreeMap::new();
    for policy in ["skip", "once", "all"] {
        let lines = planned_runs(client, &format!("down.{policy}"));
        let missed: Vec<String> = lines.iter().filter_map(within).collect();
        assert!(missed.len() >= 3, "{missed:?}");
        let late: Vec<_> = lines.iter().filter(|line| line.outcome == "late").collect();
        println!("{policy}: {missed:?}");
        by_policy.insert(policy, (missed, late.len()));
    }
    assert!(
        by_policy["skip"]
            .0
            .iter()
            .all(|outcome| outcome == "skipped: catch_up"),
        "{by_policy:?}"
    );
    // The `once` catch-up policy runs only the newest missed occurrence (`late`) and merges the
    // others into it (`coalesced`). There may be no `late` here, because the newest one can fall
    // between the restart and the first election, outside the examined range.
    assert!(
        by_policy["once"]
            .0
            .iter()
            .all(|o| o == "coalesced" || o == "late"),
        "{by_policy:?}"
    );
    assert!(
        by_policy["once"].0.iter().filter(|o| *o == "late").count() <= 1,
        "{by_policy:?}"
    );
    assert!(
        by_policy["all"]
            .0
            .iter()
            .all(|o| o == "skipped: catch_up" || o == "late"),
        "{by_policy:?}"
    );
    assert!(
        by_policy["all"].0.iter().filter(|o| *o == "late").count() <= 3,
        "{by_policy:?}"
    );
    assert_eq!(by_policy["all"].0.len(), by_policy["once"].0.len());
    // Delete the schedules, because the nodes' states can be compared only once the Raft log stops
    // growing.
    for schedule in client.query("/v1/schedules").json()["schedules"]
        .as_array()
        .unwrap()
    {
        let path = format!("/v1/schedules/{}", schedule["id"].as_str().unwrap());
        wait_for(&path, || {
            client.delete(&path).ok().filter(|a| a.is_definite())
        });
    }
    // Each occurrence creates exactly one task. If a task was delivered twice, the second delivery
    // must have a higher fencing token, and the log must show why it was repeated.
    receiver.assert_timely_and_ordered();
    assert_repeats_explained(client, &receiver);
    crate::support::replica_consistency::assert_same_state(&cluster);
}
