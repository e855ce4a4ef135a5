//! Runs `examples/embedded.rs` in a cluster with two plain nodes. Its handlers run only on the
//! embedded node, whichever node owns the task, and their tasks wait while that node is down.
//!
//! The host program is this test binary, restarted with an environment variable set.

#[allow(dead_code)] // The example's `main` is unused, because the test calls `run`.
#[path = "../../examples/embedded.rs"]
mod program;
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::node_process::{Node, without_settings};
use crate::support::task_helpers::submit_until_acked;
use crate::support::wait_for;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::process::Command;

const PROGRAM: &str = "EMBEDDED_PROGRAM";
/// Id of the embedded node, which is the only one with task handlers.
const EMBEDDED: u64 = 3;

/// Not a real test: other tests rerun this binary to execute it as an application with an embedded
/// node. Does nothing unless the environment variable named by `PROGRAM` is set.
#[test]
#[ignore = "entry point of a subprocess"]
#[allow(clippy::disallowed_methods)] // The parent passes its settings through the environment.
fn host_program() {
    if std::env::var(PROGRAM).is_ok() {
        program::run(None).unwrap();
    }
}

fn embedded(node: &Node) -> Command {
    let mut command = without_settings(Command::new(std::env::current_exe().unwrap()));
    command
        .args([
            "embedded::host_program",
            "--exact",
            "--ignored",
            "--nocapture",
        ])
        .env(PROGRAM, "yes")
        .env("HOROLOG_NODE_ID", node.id.to_string())
        .env("HOROLOG_NODE_DIR", &node.dir)
        .env("HOROLOG_HTTP", node.http.to_string())
        .env("HOROLOG_PEER", node.peer.to_string())
        .env("HOROLOG_CLUSTER_NODES", &node.args[1]);
    command
}

fn get(client: &mut Client, id: &str, suffix: &str) -> Value {
    let path = format!("/v1/tasks/shop/{id}{suffix}");
    client.query(&path).json()
}

#[track_caller]
fn submit(client: &mut Client, id: &str, invoke: &str) {
    let retry = json!({ "attempts": 3, "backoff": { "fixed": "50ms" } });
    let task = json!({ "app": "shop", "id": id, "target": { "invoke": invoke }, "retry": retry });
    let response = submit_until_acked(client, &task);
    assert_eq!(response.json()["target"]["invoke"], invoke);
}

/// Waits until a task is in `stage` and returns its attempts.
#[track_caller]
fn attempts(client: &mut Client, id: &str, stage: &str) -> Vec<Value> {
    wait_for(&format!("{id} to be {stage}"), || {
        (get(client, id, "")["stage"] == stage).then_some(())
    });
    let attempts = get(client, id, "/attempts");
    attempts["attempts"].as_array().unwrap().clone()
}

fn explain(client: &mut Client, id: &str) -> String {
    get(client, id, "/explain")["sentences"].to_string()
}

#[test]
fn handlers_run_on_embedded_node_or_wait_for_it() {
    let mut cluster = Cluster::new(3);
    cluster.node(EMBEDDED).embedded = Some(embedded);
    let mut cluster = cluster.start();
    let client = &mut cluster.client(1);

    wait_for("the handlers to be advertised", || {
        let view = cluster.view(1);
        let nodes = view["nodes"].as_array().unwrap();
        let find_node = |id: u64| nodes.iter().find(|node| node["id"] == id);
        let plain = &find_node(1)?["handlers"];
        let embedded = &find_node(EMBEDDED)?["handlers"];
        assert_eq!(plain, &json!([]));
        let names = json!(["clock.tick", "demoTask.demoMethod", "stock.take"]);
        (*embedded == names).then_some(())
    });

    // Submit enough tasks that every node owns some of them.
    let typed = r#"demoTask.demoMethod("a", 'b', true, 2L, 3D, 4)"#;
    let ids: Vec<String> = (0..12).map(|n| format!("typed-{n}")).collect();
    ids.iter().for_each(|id| submit(client, id, typed));
    for id in &ids {
        let last = attempts(client, id, "done").pop().unwrap();
        assert_eq!(last["node"], EMBEDDED, "{last}");
        assert_eq!(last["answer"], "a b true 2 3.0 4");
    }

    submit(client, "again", "stock.take('nails', 3)");
    let tries = attempts(client, "again", "done");
    assert_eq!(tries[0]["error"], "the warehouse does not answer");
    assert_eq!(tries[1]["answer"], "3 nails, at attempt 2");
    submit(client, "never", "stock.take('nails', 0)");
    let tries = attempts(client, "never", "dead");
    assert_eq!(tries.len(), 1, "{tries:?}");
    assert_eq!(tries[0]["error"], "0 nails are none");
    let explanation = explain(client, "never");
    assert!(
        explanation.contains("reported the failure as final"),
        "{explanation}"
    );

    let tick = json!({ "id": "shop.tick", "every": "1s", "target": { "invoke": "clock.tick" } });
    let created = client.post("/v1/schedules", &tick).unwrap();
    assert_eq!(created.status, 201, "{}", created.text());
    let run = wait_for("a run of the schedule", || {
        let fires = client.get("/v1/schedules/shop.tick/fires").unwrap().json();
        let fires = fires["fires"].as_array().unwrap().clone();
        fires.into_iter().find(|fire| fire["stage"] == "done")
    });
    let task = run["task"]["id"].as_str().unwrap();
    let planned = &run["planned"];
    let last = attempts(client, task, "done").pop().unwrap();
    let expected = format!("shop.tick at {}", planned.as_str().unwrap());
    assert_eq!(last["answer"], expected);
    let path = "/v1/schedules/shop.tick/pause";
    assert!(client.post(path, &json!({})).unwrap().is_ok());

    // Kill the only node that has the task's handler. The task must then wait, and the `explain`
    // route must say why.
    cluster.node(EMBEDDED).kill();
    for id in [1, 2] {
        cluster.wait_seen_down(id, EMBEDDED);
    }
    submit(client, "waits", typed);
    let explanation = wait_for("the reason", || {
        Some(explain(client, "waits"))
            .filter(|explanation| explanation.contains("No live node has the handler"))
    });
    assert!(
        explanation.contains("`demoTask.demoMethod`"),
        "{explanation}"
    );
    assert_eq!(get(client, "waits", "")["stage"], "triggered");
    cluster.node(EMBEDDED).start();
    let last = attempts(client, "waits", "done").pop().unwrap();
    assert_eq!(last["node"], EMBEDDED, "{last}");
    let explanation = explain(client, "waits");
    assert!(
        explanation.contains("until an eligible node was available"),
        "{explanation}"
    );

    // A graceful shutdown ends the host program.
    cluster.node(EMBEDDED).signal(Signal::INT);
    let status = cluster.node(EMBEDDED).wait_exit();
    assert!(status.success(), "{status}");
}
