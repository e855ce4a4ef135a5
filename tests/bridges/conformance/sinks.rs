//! Every task reaches a sink's system, whatever it contains and whatever happens to the server. Two
//! sinks can share a topic, a prefix or a table.

use serde_json::json;
use std::collections::BTreeSet;

use super::systems::Destination;
use crate::status_helpers::{bridge_command, future_task, wait_error, wait_healthy, with_settings};
use crate::support::http_client::Client;
use crate::support::wait_for;

/// Submits tasks to two applications, and returns their names.
fn submit(client: &mut Client, ids: std::ops::Range<u32>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (app, id) in ids.flat_map(|id| [("shop", id), ("bank", id)]) {
        let mut task = future_task(id);
        (task["app"], task["id"], task["labels"]) = (
            app.into(),
            id.to_string().into(),
            json!({ "名": "O'Neill 😀" }),
        );
        client.post("/v1/tasks", &task).unwrap().expect(201);
        names.insert(format!("{app}/{id}"));
    }
    names
}

#[track_caller]
fn wait_equal(destination: &mut dyn Destination, expected: &BTreeSet<String>) {
    wait_for("the sinks to catch up", || {
        (destination.tasks()? == *expected).then_some(())
    });
}

pub fn check(destination: &mut dyn Destination) {
    let sink = |app: &str| {
        format!(
            "[sinks.{app}]\n{}\nfrom.app = '{app}'\n",
            destination.sink_settings()
        )
    };
    let first = sink("shop");
    let both = sink("shop") + &sink("bank");
    for verb in ["create", "check"] {
        let output = bridge_command(verb, &both);
        assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    }
    assert_eq!(
        destination.tasks(),
        Some(BTreeSet::new()),
        "the check writes nothing"
    );
    let mut cluster = with_settings(&first).start();
    let mut client = cluster.client(1);

    let failing = json!({ "app": "shop", "id": "nul", "target": { "queue": "now" }, "retry": { "attempts": 1 } });
    client.post("/v1/tasks", &failing).unwrap().expect(201);
    let leased = client
        .post(
            "/v1/leases",
            &json!({ "worker": "w", "queues": ["now"], "wait": "20s" }),
        )
        .unwrap()
        .expect(200)
        .json();
    let report =
        json!({ "leases": [{ "lease": leased["tasks"][0]["lease"], "error": "a\u{0}b" }] });
    assert_eq!(
        client.post("/v1/leases/settle", &report).unwrap().json()["leases"][0]["stage"],
        "dead"
    );
    let mut all = submit(&mut client, 0..10);
    all.insert("shop/nul".to_owned());
    wait_equal(
        destination,
        &all.iter()
            .filter(|name| name.starts_with("shop"))
            .cloned()
            .collect(),
    );

    std::fs::write(cluster.root().join("horolog.toml"), both).unwrap();
    cluster.node(1).crash_and_restart();
    let mut client = cluster.client(1);
    wait_equal(destination, &all);
    assert!(
        !cluster.nodes[0].logs().contains("being rebuilt"),
        "the second sink deleted nothing"
    );

    let reports_outage = destination.is_mirror();
    if let Some(server) = destination.server() {
        server.kill();
        all.extend(submit(&mut client, 10..15));
        if reports_outage {
            wait_error(&mut client, "shop");
        }
        server.start();
        wait_equal(destination, &all);
    }

    destination.recreate();
    if !destination.is_mirror() {
        // An event that was sent but not yet confirmed may be sent again.
        let later = submit(&mut client, 15..20);
        wait_for("the later events", || {
            destination.tasks()?.is_superset(&later).then_some(())
        });
    } else {
        wait_equal(destination, &all);
    }
    wait_healthy(&mut client, "shop");
    wait_healthy(&mut client, "bank");
}
