//! The projected size of the store: in the status, the metrics, the command line and the console.

use serde_json::{Value, json};

use crate::support::libfaketime::{faketime, set_fake_clock};
use crate::support::node_process::Node;
use crate::support::ports::closed_url;
use crate::support::task_helpers::{metric, submit_all, task};
use crate::support::{now_ms, wait_for};

const WARNING: &str = "projected to outgrow";

/// Waits until the node has measured the submit rate, and returns the size of its store.
fn store_size(node: &Node) -> Value {
    wait_for("the submit rate to be measured", || {
        let store = node.get("/v1/cluster").expect(200).json()["store"].clone();
        store["submits_per_second"].is_number().then_some(store)
    })
}

#[test]
fn restarted_node_projects_its_size_and_warns_if_the_disk_is_too_small() {
    let Some(library) = faketime() else { return };
    // A young cluster's window is an hour in five parts. Submit in the last three of them.
    let mut node = Node::single(&[]);
    let due = now_ms() + 24 * 3_600_000;
    for (minute, tasks) in [(0, 72), (12, 72), (24, 144), (30, 0)] {
        let offset = format!("+{minute}m");
        set_fake_clock(&mut node, &library, &[("FAKETIME", &offset)]);
        node.crash_and_restart();
        if minute == 12 {
            let store = store_size(&node);
            assert_eq!(store["projected_bytes"], store["bytes"], "a burst: {store}");
        }
        let new = |n| task(&format!("t-{minute}-{n}"), due, closed_url());
        if tasks > 0 {
            submit_all(&mut node.client(), &Vec::from_iter((0..tasks).map(new)));
        }
        node.post("/v1/lifecycle/checkpoint", &json!({}))
            .expect(200);
    }
    let store = store_size(&node);
    assert_eq!(store["submits_per_second"], 0.1, "{store}");
    assert!(store["projected_bytes"].as_u64() > store["bytes"].as_u64());
    assert_eq!(store["outgrows_disk"], false, "{store}");
    let status = node.cli(&["cluster", "status"]).stdout;
    assert!(status.contains("store on node 1: "), "{status}");
    assert!(!status.contains(WARNING) && !node.logs().contains(WARNING));

    node.env
        .push(("HOROLOG_DISK_REFUSE_BELOW".into(), "100%".into()));
    node.crash_and_restart();
    wait_for("the warning", || {
        node.logs().contains(WARNING).then_some(())
    });
    assert_eq!(store_size(&node)["outgrows_disk"], true);
    let status = node.cli(&["cluster", "status"]).stdout;
    assert!(status.contains(WARNING), "{status}");
    assert!(node.get("/ui/cluster").text().contains(WARNING));
    let bytes = |name| metric(&mut node.client(), name);
    assert!(bytes("horolog_store_projected_bytes") > bytes("horolog_store_capacity_bytes"));
    assert_eq!(node.logs().matches(WARNING).count(), 1);
}
