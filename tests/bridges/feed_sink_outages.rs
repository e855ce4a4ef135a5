//! Tests that three sinks, which export task events to external servers, catch up after outages.
//! Each server in turn is frozen and killed while tasks are being delivered.

use rdkafka::Message as _;
use redis::Commands as _;
use serde_json::Value;
use std::collections::BTreeMap;

use super::external_servers::{self};
use super::kafka::{consume, create_topics};
use super::sql::{Database, digits};
use super::status_helpers::wait_healthy;
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::binary;
use crate::support::task_helpers::{APP, list, submit_all, task};
use crate::support::{now_ms, wait_for};

/// One task in this many is given a due time long after the end of the test.
const FAR_FUTURE_EVERY: u64 = 50;

/// Soak test with 50,000 task outcomes. Run it with `just bridges "-- --ignored --nocapture
/// outage"`.
#[test]
#[ignore = "soak"]
fn soak_sinks_catch_up_after_outages() {
    outage(50_000, 90);
}

#[test]
fn sinks_catch_up_after_outages() {
    outage(350, 7);
}

/// Runs the outage test with `tasks` tasks, split into seven phases. Their due times span `within`
/// seconds in total.
fn outage(tasks: u64, within: u64) {
    let servers = external_servers::kafka()
        .zip(external_servers::redis())
        .zip(external_servers::postgres());
    let Some(((mut kafka, mut redis), mut postgres)) = servers else {
        return;
    };
    create_topics(&kafka, &["outcomes"]);
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", postgres.port);
    let mut cluster = Cluster::new(3).set("HOROLOG_FEED_KEEP", "1d");
    let settings = format!(
        r#"
        [sinks.topic]
        type = "kafka"
        brokers = ["127.0.0.1:{}"]
        topic = "outcomes"
        from = {{ kinds = ["submitted", "done", "cancelled"], begin = "oldest" }}
        [sinks.stages]
        type = "redis-stages"
        redis.servers = ["redis://127.0.0.1:{}"]
        prefix = "task"
        [sinks.table]
        type = "sql-table"
        database.url = "{url}"
        "#,
        kafka.port, redis.port
    );
    let file = cluster.root().join("bridges.toml");
    std::fs::write(&file, settings).unwrap();
    for node in &mut cluster.nodes {
        let config = ["--config".into(), file.display().to_string()];
        node.args.extend(config);
    }
    drop(Database::connect(&url));
    let output = binary().args(["bridge", "create"]).arg(&file).output();
    assert!(output.unwrap().status.success());

    let receiver = Receiver::start();
    let cluster = cluster.start();
    let mut client = cluster.client(1);
    let per_phase = tasks.div_ceil(7);
    let mut numbers = 0..tasks;
    let mut calls = 0;
    let mut run_phase = || {
        let start = now_ms();
        let phase: Vec<u64> = numbers.by_ref().take(per_phase as usize).collect();
        let numbered = |n: &u64| {
            let delay = match n % FAR_FUTURE_EVERY {
                0 => 86_400_000,
                _ => n % per_phase * 1_000 * within / tasks,
            };
            task(&format!("t-{n}"), start + delay, &receiver.url)
        };
        let mut client = cluster.client(1);
        for batch in phase.chunks(1_000) {
            submit_all(&mut client, &batch.iter().map(numbered).collect::<Vec<_>>());
        }
        for n in phase
            .iter()
            .filter(|n| n.is_multiple_of(2 * FAR_FUTURE_EVERY))
        {
            client
                .delete(&format!("/v1/tasks/{APP}/t-{n}"))
                .unwrap()
                .expect(200);
        }
        calls += phase
            .iter()
            .filter(|n| !n.is_multiple_of(FAR_FUTURE_EVERY))
            .count();
        receiver.wait_tasks(calls);
    };
    run_phase();
    for server in [&mut kafka, &mut redis, &mut postgres] {
        // Deliveries continue while a sink is stuck.
        server.freeze();
        run_phase();
        server.kill();
        server.start();
        run_phase();
    }
    eprintln!("lateness p50, p99, max: {:?} ms", receiver.lateness_ms());
    receiver.assert_timely_and_ordered();

    let expected = wait_for("the end of all tasks", || {
        let tasks = list(&mut client, "");
        let is_settled = |task: &Value| task["stage"] == "done" || task["attempt"] == 0;
        tasks.values().all(is_settled).then_some(tasks)
    });
    assert_eq!(expected.len() as u64, tasks);

    let mut database = Database::connect(&url);
    wait_for("the table to be equal", || {
        let rows = database.query(
            "SELECT task_id, stage, CAST(due_at AS TEXT), CAST(attempt AS TEXT), \
             CAST(finished_at AS TEXT) FROM horolog_tasks"
                .into(),
        );
        let text = |value: &Value| value.as_str().map(digits);
        let same = |row: &Vec<Option<String>>| {
            let task = &expected[row[0].as_ref().unwrap()];
            row[1].as_deref() == task["stage"].as_str()
                && row[2].as_deref().map(digits) == text(&task["due_at"])
                && row[3] == Some(task["attempt"].to_string())
                && row[4].as_deref().map(digits) == text(&task["finished_at"])
        };
        (rows.len() == expected.len() && rows.iter().all(same)).then_some(())
    });

    let mut redis = super::redis::connect(&redis);
    wait_for("the stages to be equal", || {
        let keys: Vec<String> = expected
            .keys()
            .map(|id| format!("task:{APP}:{id}"))
            .collect();
        let stages: Vec<Option<u8>> = redis.mget(keys).ok()?;
        let legacy_stage = |task: &Value| if task["stage"] == "scheduled" { 0 } else { 2 };
        let same = expected
            .values()
            .zip(stages)
            .all(|(task, stage)| stage == Some(legacy_stage(task)));
        let size: usize = redis::cmd("DBSIZE").query(&mut redis).ok()?;
        (same && size == expected.len()).then_some(())
    });

    let kinds = |task: &Value| match task["stage"].as_str().unwrap() {
        "scheduled" => vec!["submitted".to_owned()],
        end => vec!["submitted".to_owned(), end.to_owned()],
    };
    let expected: BTreeMap<String, Vec<String>> = expected
        .iter()
        .map(|(id, task)| (id.clone(), kinds(task)))
        .collect();
    wait_for("every outcome in the topic", || {
        let mut published: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for message in consume(&kafka, "outcomes") {
            let event: Value = serde_json::from_slice(message.payload().unwrap()).unwrap();
            let id = event["subject"]
                .as_str()?
                .split('/')
                .next_back()?
                .to_owned();
            let kinds = published.entry(id).or_default();
            let kind = event["data"]["kind"].as_str()?.to_owned();
            // The sink may publish an event twice, so compare only the order of first appearances.
            if !kinds.contains(&kind) {
                kinds.push(kind);
            }
        }
        (published == expected).then_some(())
    });
    for name in ["topic", "stages", "table"] {
        wait_healthy(&mut client, name);
    }
}
