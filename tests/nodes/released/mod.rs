//! Backward compatibility of stored data. The binary under test opens a data directory that a
//! released version wrote, returns the same API responses, and resumes the unfinished work.
//! `tests/nodes/released/README.md` describes how to regenerate the data.

mod compare_api_responses;
mod generate_fixture_data;

use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::binary;
use crate::support::schedule_helpers::ok;
use crate::support::wait_for;
use compare_api_responses::{ApiSnapshot, differences, read_snapshot};
use serde_json::{Value, json};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The receiver address in the stored tasks' URLs. A dedicated loopback address avoids port
/// conflicts.
const RECEIVER: &str = "127.74.0.1:7474";
/// Retention settings that keep finished tasks from being purged, however old the data is.
const FOREVER: [(&str, &str); 3] = [
    ("HOROLOG_RETENTION_DONE", "36525d"),
    ("HOROLOG_RETENTION_DEAD", "36525d"),
    ("HOROLOG_HISTORY_RETENTION", "36525d"),
];

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/nodes/released")
}

/// Configures a single node that purges nothing, without starting it.
fn cluster_without_purge() -> Cluster {
    let set = |cluster: Cluster, (name, value): (&str, &str)| cluster.set(name, value);
    FOREVER.into_iter().fold(Cluster::new(1), set)
}

/// Runs `log verify` on a stopped node's directory, asserts that it finds nothing, and returns its
/// report.
#[track_caller]
fn verify_log(dir: &Path) -> String {
    let output = binary().args(["log", "verify"]).arg(dir).output().unwrap();
    let report = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{output:?}");
    report
}

/// Extracts the state hash and its index from a `log verify` report.
fn state_hash(report: &str) -> &str {
    let after = report.split("state hash ").nth(1);
    let hash = after.and_then(|rest| rest.split(';').next());
    hash.unwrap_or_else(|| panic!("no state hash in {report}"))
}

#[test]
fn opens_and_resumes_data_of_released_version() {
    let mut cluster = cluster_without_purge();
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(folder().join("data.tar.gz"))
        .arg("-C")
        .arg(cluster.root())
        .status();
    assert!(unpacked.unwrap().success());
    let file = File::open(folder().join("answers.json")).unwrap();
    let mut before: ApiSnapshot = serde_json::from_reader(file).unwrap();
    let verify = before.remove("log verify").unwrap();
    assert_eq!(
        state_hash(&verify_log(&cluster.nodes[0].dir)),
        state_hash(verify.as_str().unwrap()),
        "this version applies the log to a different state"
    );

    let receiver = Receiver::at(RECEIVER);
    cluster = cluster.start();
    let client = &mut cluster.client(1);
    let found = differences(&before, &read_snapshot(client));
    assert!(found.is_empty(), "{}", found.join("\n"));
    crate::store_rewrite::wait_migrated(&cluster.nodes[0]);
    let found = differences(&before, &read_snapshot(client));
    assert!(found.is_empty(), "after migration: {}", found.join("\n"));
    assert_resubmit_is_idempotent(client);
    assert_work_resumes(client, &receiver);

    let status = cluster.node(1).terminate();
    assert!(status.success());
    verify_log(&cluster.nodes[0].dir);
}

/// Asserts that resubmitting a stored task is idempotent, both in its original form and with the
/// defaults spelled out.
fn assert_resubmit_is_idempotent(client: &mut Client) {
    wait_for("the newest feature level", || {
        let cluster = ok(client.get("/v1/cluster"));
        (cluster["feature_level"].as_u64()? >= 4).then_some(())
    });
    let list = json!({ "list": ["1s", "1m", "1h"] });
    let url = format!("http://{RECEIVER}/");
    let http = json!({ "method": "POST", "url": url, "timeout": "10s" });
    for (target, retry) in [
        (json!({ "url": url }), json!({ "backoff": list })),
        (
            http,
            json!({ "attempts": 3, "backoff": list, "jitter": 0.1 }),
        ),
    ] {
        let again = json!({ "app": "shop", "id": "list", "due_at": "2090-01-01T00:00:00Z",
            "target": { "http": target }, "retry": retry });
        let response = client.post("/v1/tasks", &again).unwrap();
        assert_eq!(response.status, 200, "{again}: {}", response.text());
        let attempts = &response.json()["retry"]["attempts"];
        assert_eq!(*attempts, 3, "the stored task is unchanged");
    }
}

/// Asserts that the in-flight, overdue and waiting tasks in the data run to completion.
fn assert_work_resumes(client: &mut Client, receiver: &Receiver) {
    let wait_delivered = |id: &str| {
        wait_for(&format!("a delivery of {id}"), || {
            receiver.arrivals().into_iter().find(|a| a.id == id)
        })
    };
    // Raising the feature level recalls the second attempt if that has not started yet.
    let attempt = wait_delivered("running").attempt;
    assert!(
        (2..=3).contains(&attempt),
        "attempt {attempt} follows the interrupted one"
    );
    (0..5).for_each(|n| drop(wait_delivered(&format!("overdue-{n}"))));

    let mut post = |path: &str, body: Value| ok(client.post(path, &body));
    post("/v1/apps/held/resume", json!({}));
    wait_delivered("held");
    for id in ["far", "retrying", "dead"] {
        post(
            &format!("/v1/tasks/shop/{id}/run"),
            json!({ "again": true }),
        );
        wait_delivered(id);
    }
    post("/v1/tasks/shop/accepted/done", json!({}));
    // Run the last unfinished member of the task group, which releases the task that waits for the
    // group.
    post("/v1/tasks/group/half-1/run", json!({}));
    wait_delivered("half");
    post("/v1/schedules/jobs.tick/run", json!({}));
    let popped = post("/v1/shards/consumers/pop", json!({}));
    assert_eq!(
        popped["shard"], 3,
        "three shards were popped before: {popped}"
    );
    let task = ok(client.get("/v1/tasks/shop/accepted"));
    assert_eq!(task["stage"], "done");
}
