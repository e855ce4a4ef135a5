//! Runs the configuration examples in `docs/guides/bridges.md` against real servers.

use std::collections::BTreeSet;

use super::external_servers;
use super::kafka::create_topics;
use super::sql::Database;
use crate::support::node_process::binary;
use crate::support::wait_for;

#[test]
fn documented_examples_work() {
    let servers = external_servers::kafka()
        .zip(external_servers::redis())
        .zip(external_servers::postgres());
    let Some(((kafka, redis), postgres)) = servers else {
        return;
    };
    // PostgreSQL opens its port before it accepts sessions, so connect once to wait until it is
    // ready.
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", postgres.port);
    drop(Database::connect(&url));
    let page = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/docs/guides/bridges.md"
    ));
    let page = page.unwrap();
    let examples: Vec<&str> = page
        .split("```toml\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .collect();
    assert!(examples.len() >= 5, "the examples were found");
    let dir = tempfile::tempdir().unwrap();
    let mut topics = BTreeSet::new();
    for (n, example) in examples.iter().enumerate() {
        let example = example
            .replace("127.0.0.1:9092", &format!("127.0.0.1:{}", kafka.port))
            .replace("127.0.0.1:6379", &format!("127.0.0.1:{}", redis.port))
            .replace("127.0.0.1:5432", &format!("127.0.0.1:{}", postgres.port));
        let settings: toml::Table = example.parse().unwrap();
        let bridges = settings.values().filter_map(toml::Value::as_table);
        for bridge in bridges.flat_map(toml::Table::values) {
            let several = bridge.get("topics").and_then(toml::Value::as_array);
            let named = several.into_iter().flatten().chain(bridge.get("topic"));
            for topic in named.filter_map(toml::Value::as_str) {
                if topics.insert(topic.to_owned()) {
                    create_topics(&kafka, &[topic]);
                }
            }
        }
        let file = dir.path().join(format!("{n}.toml"));
        std::fs::write(&file, example).unwrap();
        for verb in ["create", "check"] {
            // A new broker loads the coordinator of a consumer group only once it is asked for.
            let output = wait_for("Kafka's group coordinator", || {
                let output = binary().args(["bridge", verb]).arg(&file).output().unwrap();
                let is_loading = String::from_utf8_lossy(&output.stdout).contains("Coordinator");
                (!is_loading).then_some(output)
            });

            let stdout = String::from_utf8_lossy(&output.stdout);
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{verb} {n}: {stdout}{stderr}");
        }
    }
}
