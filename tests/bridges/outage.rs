//! The servers behind three sinks freeze and die, one after the other, while tasks are called.

use rdkafka::Message as _;
use redis::Commands as _;
use serde_json::Value;
use std::collections::BTreeMap;

use super::kafka::{consume, make_topics};
use super::server::{self, Server};
use super::shown::bridge;
use super::sql::{Database, digits};
use crate::support::cluster::Cluster;
use crate::support::node::binary;
use crate::support::receiver::Receiver;
use crate::support::work::{APP, list, submit_all, task};
use crate::support::{now_ms, wait_for};

/// Each of so many tasks is due long after the test.
const LATER_EACH: u64 = 50;

/// `just bridges "-- --ignored --nocapture outage"`: 50,000 outcomes.
#[test]
#[ignore = "takes minutes"]
fn fifty_thousand_outcomes_reach_three_servers_that_die() {
    outage(50_000, 90);
}

#[test]
fn outcomes_reach_three_servers_that_die() {
    outage(1_500, 15);
}

/// `tasks`, which fall due within so many seconds.
fn outage(tasks: u64, within: u64) {
    let servers = server::kafka().zip(server::redis()).zip(server::postgres());
    let Some(((mut kafka, mut redis), mut postgres)) = servers else {
        return;
    };
    make_topics(&kafka, &["outcomes"]);
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", postgres.port);
    let mut cluster = Cluster::new(3).fast().set("HOROLOG_FEED_KEEP", "1d");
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
    let made = binary().args(["bridge", "create"]).arg(&file).output();
    assert!(made.unwrap().status.success());

    let receiver = Receiver::start();
    let cluster = cluster.start();
    let mut client = cluster.client(1);
    let begin = now_ms() + 1_000 * (5 + tasks / 2_000);
    let all: Vec<Value> = (0..tasks)
        .map(|n| match n % LATER_EACH {
            0 => task(&format!("t-{n}"), begin + 86_400_000, &receiver.url),
            _ => task(
                &format!("t-{n}"),
                begin + n * 1_000 * within / tasks,
                &receiver.url,
            ),
        })
        .collect();
    for tasks in all.chunks(1_000) {
        submit_all(&mut client, tasks);
    }
    for n in (0..tasks).step_by(2 * LATER_EACH as usize) {
        let cancelled = client.delete(&format!("/v1/tasks/{APP}/t-{n}"));
        assert_eq!(cancelled.unwrap().status, 200);
    }

    // The first seventh of the calls has all servers, and so has the last.
    let called = |sevenths: u64| {
        let calls = usize::try_from(sevenths * (tasks - tasks / LATER_EACH) / 7).unwrap();
        wait_for("calls", || (receiver.count() >= calls).then_some(()));
    };
    let mut away = Vec::new();
    for (n, server) in [&mut kafka, &mut redis, &mut postgres]
        .into_iter()
        .enumerate()
    {
        let server: &mut Server = server;
        let n = 2 * n as u64;
        called(n + 1);
        let from = now_ms();
        server.freeze();
        called(n + 2);
        server.kill();
        // The others hear of what happens now.
        called(n + 2);
        server.start();
        away.push((from, now_ms()));
    }
    receiver.wait_tasks((tasks - tasks / LATER_EACH) as usize);
    let late = |is_away: bool| {
        let is_due = |due| away.iter().any(|(from, to)| (*from..*to).contains(&due));
        let arrivals = receiver.arrivals().into_iter();
        let mut late: Vec<u64> = arrivals
            .filter(|arrival| arrival.attempt == 1 && is_due(arrival.due_ms) == is_away)
            .map(|arrival| (arrival.at_us / 1_000).saturating_sub(arrival.due_ms))
            .collect();
        late.sort_unstable();
        [50, 99, 100].map(|percent| late[(late.len() - 1) * percent / 100])
    };
    eprintln!(
        "late by, ms at p50, p99 and most: {:?}, with a server away {:?}",
        late(false),
        late(true)
    );
    receiver.assert_sound();

    let expected = wait_for("the end of all tasks", || {
        let tasks = list(&mut client, "");
        let is_over = |task: &Value| task["stage"] == "done" || task["attempt"] == 0;
        tasks.values().all(is_over).then_some(tasks)
    });
    assert_eq!(expected.len() as u64, tasks);

    let mut database = Database::connect(&url);
    wait_for("the table to be equal", || {
        let rows = database.ask(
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
        let old = |task: &Value| if task["stage"] == "scheduled" { 0 } else { 2 };
        let same = expected
            .values()
            .zip(stages)
            .all(|(task, stage)| stage == Some(old(task)));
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
        let mut told: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for message in consume(&kafka, "outcomes") {
            let event: Value = serde_json::from_slice(message.payload().unwrap()).unwrap();
            let id = event["subject"]
                .as_str()?
                .split('/')
                .next_back()?
                .to_owned();
            let kinds = told.entry(id).or_default();
            let kind = event["data"]["kind"].as_str()?.to_owned();
            // What may come again comes again in the same order.
            if !kinds.contains(&kind) {
                kinds.push(kind);
            }
        }
        (told == expected).then_some(())
    });
    for name in ["topic", "stages", "table"] {
        let shown = bridge(&mut client, name).unwrap();
        assert_eq!(shown.get("error"), None, "{shown}");
        eprintln!("{shown}");
    }
}
