//! Races between concurrent clients on all nodes: duplicate submits, and cancels at the due time.

use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::redelivery_checks::assert_redeliveries_explained;
use crate::support::task_helpers::{self, APP, event_kinds, task};
use crate::support::{now_ms, sleep_until, wait_for};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Barrier;

#[test]
fn concurrent_duplicate_submits_create_one_task() {
    let receiver = Receiver::start();
    let cluster = Cluster::new(3).start();
    let barrier = Barrier::new(100);
    let body = json!({
        "app": APP, "id": "same", "delay": "1s", "target": { "http": { "url": receiver.url } }
    });
    let statuses: Vec<u16> = std::thread::scope(|scope| {
        let submits = (0..100).map(|n| {
            let mut client = cluster.client(n % 3 + 1);
            let barrier = &barrier;
            let body = &body;
            scope.spawn(move || {
                barrier.wait();
                task_helpers::submit_until_acked(&mut client, body).status
            })
        });
        let submits: Vec<_> = submits.collect();
        submits.into_iter().map(|s| s.join().unwrap()).collect()
    });
    // At most one submit gets 201. There may be none, if an election loses that response.
    let created = statuses.iter().filter(|status| **status == 201).count();
    assert!(created <= 1, "I-3: {statuses:?}");
    let events = event_kinds(&mut cluster.client(1), "same");
    assert_eq!(events.iter().filter(|kind| *kind == "submitted").count(), 1);
    receiver.wait_tasks(1);
    task_helpers::wait_all_done(cluster.clients(), 1);
    assert_redeliveries_explained(&cluster, &receiver).assert_graceful();
    receiver.assert_timely_and_ordered();
}

/// Covers deferred digests and the short replies between nodes: two of the three nodes forward.
#[test]
fn every_node_recognises_a_reworded_repeat_before_and_after_a_change() {
    let receiver = Receiver::start();
    let cluster = Cluster::new(3).start();
    for node in 1..=3 {
        let client = &mut cluster.client(node);
        let id = format!("via-{node}");
        let request = |body: &str| {
            let http = format!(r#"{{"url":"{}","body":{body}}}"#, receiver.url);
            format!(r#"{{"app":"{APP}","id":"{id}","delay":"1h","target":{{"http":{http}}}}}"#)
        };
        let first = serde_json::from_str(&request(r#"{"a":1,"b":2}"#)).unwrap();
        let created = task_helpers::submit_until_acked(client, &first).json();
        assert_eq!(created["target"]["http"]["body"], json!({ "a": 1, "b": 2 }));

        let batch = [r#"{ "b": 2, "a": 1 }"#, r#"{"a":1,"b":3}"#].map(request);
        let batch = batch.join("\n");
        let path = format!("/v1/tasks/{APP}/{id}");
        for patch in [r#"{"delay":"2h"}"#, r#"{"labels":{"changed":"yes"}}"#] {
            wait_for("the change", || {
                let response = client.send("PATCH", &path, "application/json", patch.as_bytes());
                response.ok().filter(|response| response.is_ok())
            });
            let statuses = wait_for("definite results", || {
                let ndjson = "application/x-ndjson";
                let response = client.send("POST", "/v1/tasks/batch", ndjson, batch.as_bytes());
                let lines = response.ok()?.lines();
                let statuses = lines.iter().map(|line| line["status"].as_u64());
                let definite = statuses.map(|status| status.filter(|status| *status < 500));
                definite.collect::<Option<Vec<u64>>>()
            });
            assert_eq!(statuses, [200, 409], "I-3: node {node} after {patch}");
        }
    }
}

/// Submits a task, cancels it `ahead` ms before it is due, and returns the cancel's HTTP status.
/// Adjusts `ahead` for the next call, so that on any machine some cancels succeed and some are too
/// late.
fn race(client: &mut Client, url: &str, id: &str, ahead: &mut u64) -> u16 {
    let due = now_ms() + 100 + *ahead * 2;
    task_helpers::submit_until_acked(client, &task(id, due, url));
    sleep_until(due.saturating_sub(*ahead));
    let status = cancel(client, id);
    *ahead = match status {
        200 => *ahead * 2 / 3,
        _ => *ahead * 3 / 2 + 2,
    };
    status
}

fn cancel(client: &mut Client, id: &str) -> u16 {
    wait_for("the outcome of a cancel", || {
        let response = client.delete(&format!("/v1/tasks/{APP}/{id}")).ok()?;
        response.is_definite().then_some(response.status)
    })
}

#[test]
fn cancel_at_due_time_wins_or_is_rejected() {
    cancel_races(120, 6);
}

#[test]
#[ignore = "soak"]
fn soak_cancel_races() {
    cancel_races(1_000, 24);
}

fn cancel_races(count: u64, threads: u64) {
    let receiver = Receiver::start();
    let cluster = Cluster::new(3).start();
    let id = |n: u64| format!("c-{n:04}");
    let statuses: BTreeMap<u64, u16> = std::thread::scope(|scope| {
        let workers = (0..threads).map(|worker| {
            let mut client = cluster.client(worker % 3 + 1);
            let url = &receiver.url;
            scope.spawn(move || {
                let mut ahead = 16;
                let own = (worker..count).step_by(threads as usize);
                own.map(|n| (n, race(&mut client, url, &id(n), &mut ahead)))
                    .collect::<Vec<_>>()
            })
        });
        let workers: Vec<_> = workers.collect();
        workers
            .into_iter()
            .flat_map(|w| w.join().unwrap())
            .collect()
    });
    let cancelled = statuses.values().filter(|s| **s == 200).count();
    let late = statuses.values().filter(|s| **s == 409).count();
    println!("cancelled {cancelled}, too late {late}");
    assert_eq!(cancelled + late, count as usize, "{statuses:?}");

    let mut client = cluster.client(1);
    // Also test one cancel that must succeed and one that must be too late, in case the races
    // produced only one of these outcomes.
    task_helpers::submit_until_acked(
        &mut client,
        &task("far", now_ms() + 3_600_000, &receiver.url),
    );
    assert_eq!(cancel(&mut client, "far"), 200);
    task_helpers::submit_until_acked(&mut client, &task("due", now_ms(), &receiver.url));
    wait_for("a delivery", || receiver.delivery_counts().remove("due"));
    assert_eq!(cancel(&mut client, "due"), 409);
    wait_for("every task in a final stage", || {
        let stages = task_helpers::stages(&mut client);
        let is_final = |stage: &String| stage == "done" || stage == "cancelled";
        stages.keys().all(is_final).then_some(())
    });
    assert_redeliveries_explained(&cluster, &receiver).assert_graceful();
    let times = receiver.delivery_counts();
    for (n, status) in statuses {
        assert_eq!(
            times.contains_key(&id(n)),
            status == 409,
            "I-18: the cancel of {} returned {status}: {:?}",
            id(n),
            event_kinds(&mut client, &id(n))
        );
    }
    receiver.assert_timely_and_ordered();
}
