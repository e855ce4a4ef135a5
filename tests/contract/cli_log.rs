//! `horolog log`: showing, exporting, verifying and converting the data directory of a killed node.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::node_process::{Node, cli};
use crate::support::ports::closed_url;

#[test]
fn exports_and_verifies_log_of_killed_node() {
    let mut node = Node::single(&[]);
    let mut sent = task("o-log", "a", closed_url());
    sent["target"]["http"]["headers"] = json!({ "authorization": "Bearer s3cret", "x-shop": "h" });
    sent["target"]["http"]["body"] = json!("what the task carries");
    node.submit(&with(sent, json!({ "delay": "1h" })));
    let output = node.post("/v1/lifecycle/checkpoint", &json!({}));
    let checkpointed = output.expect(200).json()["index"].as_u64();
    node.delete("/v1/tasks/o-log/a").expect(200);
    let index = node.task("o-log", "a")["index"].clone();
    let dir = node.crash();
    let dir = dir.to_str().unwrap();

    let summary = cli(&["log", "show", dir], &[]).json();
    assert_eq!(
        (&summary["node"], &summary["engine"]),
        (&json!(1), &json!("append"))
    );
    assert!(summary["last"].as_u64() >= index.as_u64(), "{summary}");
    let checkpoint = &summary["checkpoint"];
    assert!(checkpoint["index"].as_u64() >= checkpointed, "{summary}");
    let shards = checkpoint["shards"].as_array().unwrap();
    let open = shards.iter().map(|shard| shard["open"].as_u64().unwrap());
    assert_eq!(open.sum::<u64>(), 1, "{summary}");
    let is_checkpointed =
        |shard: &Value| shard["committed"].as_u64() <= checkpoint["index"].as_u64();
    assert!(shards.iter().all(is_checkpointed), "{summary}");

    let output = cli(&["log", "export", dir], &[]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(!output.stdout.contains("s3cret"), "secrets are masked");
    let lines: Vec<Value> = output
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let find = |kind: &str| lines.iter().find(|line| line["kind"] == kind).unwrap();
    let submit = find("submit");
    assert_eq!(submit["event"]["key"], json!({ "app": "o-log", "id": "a" }));
    assert_eq!(submit["event"]["when"], json!({ "after": "1h" }));
    let http = &submit["event"]["spec"]["target"]["http"];
    assert_eq!(http["url"], closed_url());
    assert_eq!(http["body"], json!({ "text": "*** (21 bytes)" }));
    assert_eq!(http["headers"]["x-shop"], "***");
    let with_payloads = cli(&["log", "export", dir, "--with-payloads"], &[]);
    let payload =
        r#""body":{"text":"what the task carries"},"headers":{"authorization":"***","x-shop":"h"}"#;
    assert!(with_payloads.stdout.contains(payload), "{with_payloads:?}");
    let cancel = find("cancel");
    assert_eq!((&cancel["index"], &cancel["leader"]), (&index, &json!(1)));
    assert!(cancel["stamp"].is_string() && cancel["now"].is_string() && cancel["term"].is_u64());

    let at = index.to_string();
    let output = cli(&["log", "export", dir, "--from", &at, "--to", &at], &[]);
    assert!(
        output
            .stdout
            .lines()
            .all(|line| line.contains(&format!("\"index\":{at},")))
    );
    assert!(output.stdout.contains("\"cancel\""), "{output:?}");

    let output = cli(&["log", "verify", dir], &[]);
    assert_eq!((output.code, &*output.stdout), (Some(0), ""), "{output:?}");

    // The checksum detects a bit flip in the submitted URL.
    let path = format!("{dir}/log.append");
    let mut bytes = std::fs::read(&path).unwrap();
    let url = closed_url().as_bytes();
    let offsets: Vec<usize> = (0..bytes.len() - url.len())
        .filter(|at| bytes[*at..].starts_with(url))
        .collect();
    assert!(!offsets.is_empty());
    offsets.iter().for_each(|at| bytes[*at] ^= 1);
    std::fs::write(&path, bytes).unwrap();
    let output = cli(&["log", "verify", dir], &[]);
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(output.stdout.starts_with("log: "), "{output:?}");
}

#[test]
fn converts_log_between_engines() {
    let mut node = Node::single(&[]);
    node.submit(&task("o-move", "a", closed_url()));
    let dir = node.crash();
    for (engine, file) in [("redb", "log.redb"), ("append", "log.append")] {
        let before = cli(&["log", "export", dir.to_str().unwrap()], &[]).stdout;
        let path = dir.to_str().unwrap();
        let output = cli(&["log", "convert", path, "--engine", engine], &[]);
        assert_eq!(output.code, Some(0), "{output:?}");
        let again = cli(&["log", "convert", path, "--engine", engine], &[]);
        assert_eq!(again.code, Some(1), "{again:?}");
        assert_eq!(cli(&["log", "export", path], &[]).stdout, before);
        let files = std::fs::read_dir(&dir)
            .unwrap()
            .map(|file| file.unwrap().file_name());
        let logs: Vec<_> = files
            .filter(|name| name.to_str().unwrap().starts_with("log."))
            .collect();
        assert!(
            logs.iter()
                .all(|name| name == file || name == "log.witness"),
            "{logs:?}"
        );
        node.start();
        node.wait_ready();
        assert_eq!(node.task("o-move", "a")["app"], "o-move");
        node.crash();
    }
}

#[test]
fn rejects_non_data_directory_without_writing() {
    let dir = tempfile::tempdir().unwrap();
    for verb in ["show", "export", "verify"] {
        let output = cli(&["log", verb, dir.path().to_str().unwrap()], &[]);
        assert_eq!(output.code, Some(1));
        assert!(
            output.stderr.contains("not a node's data directory"),
            "{output:?}"
        );
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}
