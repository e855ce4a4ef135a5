//! Data that a released version wrote: opened with the binary under test, it says what it said, and
//! what was under way goes on. How the data was made, and is made again: `tests/nodes/released/README.md`.

mod answers;
mod make;

use crate::support::cluster::Cluster;
use crate::support::http::Client;
use crate::support::ledger::ok;
use crate::support::node::binary;
use crate::support::receiver::Receiver;
use crate::support::wait_for;
use answers::{Answers, differences, told};
use serde_json::{Value, json};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where the receiver of the tasks in the data listens: their URLs name it. A loopback address of its
/// own, on which nothing else is expected.
const RECEIVER: &str = "127.74.0.1:7474";
/// So that nothing that is finished retires while it is looked at, however old it is.
const FOREVER: [(&str, &str); 3] = [
    ("HOROLOG_RETENTION_DONE", "36525d"),
    ("HOROLOG_RETENTION_DEAD", "36525d"),
    ("HOROLOG_HISTORY_RETENTION", "36525d"),
];

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/nodes/released")
}

/// One node that is not started yet, with settings under which what it has stays.
fn keeps_all() -> Cluster {
    let set = |cluster: Cluster, (name, value): (&str, &str)| cluster.set(name, value);
    FOREVER.into_iter().fold(Cluster::new(1), set)
}

/// What `log verify` says of a stopped node's directory; it must find nothing wrong.
#[track_caller]
fn verified(dir: &Path) -> String {
    let ran = binary().args(["log", "verify"]).arg(dir).output().unwrap();
    let said = String::from_utf8_lossy(&ran.stderr).into_owned();
    assert!(ran.status.success(), "{ran:?}");
    said
}

/// The hash of the whole state and its index, as `log verify` tells them.
fn state_hash(said: &str) -> &str {
    let after = said.split("state hash ").nth(1);
    let hash = after.and_then(|rest| rest.split(';').next());
    hash.unwrap_or_else(|| panic!("no state hash in {said}"))
}

#[test]
fn what_a_released_version_wrote_opens_whole_and_goes_on() {
    let mut cluster = keeps_all();
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(folder().join("data.tar.gz"))
        .arg("-C")
        .arg(cluster.root())
        .status();
    assert!(unpacked.unwrap().success());
    let file = File::open(folder().join("answers.json")).unwrap();
    let mut before: Answers = serde_json::from_reader(file).unwrap();
    let verify = before.remove("log verify").unwrap();
    assert_eq!(
        state_hash(&verified(&cluster.nodes[0].dir)),
        state_hash(verify.as_str().unwrap()),
        "folded by this version, the log comes to another state"
    );

    let receiver = Receiver::at(RECEIVER);
    cluster = cluster.start();
    let client = &mut cluster.client(1);
    let found = differences(&before, &told(client));
    assert!(found.is_empty(), "{}", found.join("\n"));
    repeats(client);
    goes_on(client, &receiver);

    let status = cluster.node(1).terminate();
    assert!(status.success());
    verified(&cluster.nodes[0].dir);
}

/// What it stored is known again when it is sent again: as it was then, and as a client of today may say it.
fn repeats(client: &mut Client) {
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
        let answer = client.post("/v1/tasks", &again).unwrap();
        assert_eq!(answer.status, 200, "{again}: {}", answer.text());
        let attempts = &answer.json()["retry"]["attempts"];
        assert_eq!(*attempts, 3, "it keeps what it had");
    }
}

/// What was open, overdue or waiting in the data takes its course.
fn goes_on(client: &mut Client, receiver: &Receiver) {
    let came = |id: &str| {
        wait_for(&format!("a call of {id}"), || {
            receiver.arrivals().into_iter().find(|a| a.id == id)
        })
    };
    assert_eq!(came("running").attempt, 2, "its first call was cut off");
    (0..5).for_each(|n| drop(came(&format!("overdue-{n}"))));

    let mut post = |path: &str, body: Value| ok(client.post(path, &body));
    post("/v1/apps/held/resume", json!({}));
    came("held");
    for id in ["far", "retrying", "dead"] {
        post(
            &format!("/v1/tasks/shop/{id}/run"),
            json!({ "again": true }),
        );
        came(id);
    }
    post("/v1/tasks/shop/accepted/done", json!({}));
    // The last one that the group waits for.
    post("/v1/tasks/group/half-1/run", json!({}));
    came("half");
    post("/v1/schedules/jobs.tick/run", json!({}));
    let popped = post("/v1/shards/consumers/pop", json!({}));
    assert_eq!(popped["shard"], 3, "three were taken before: {popped}");
    let task = ok(client.get("/v1/tasks/shop/accepted"));
    assert_eq!(task["stage"], "done");
}
