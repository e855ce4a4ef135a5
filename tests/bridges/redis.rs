//! Tests of the Redis sources and sinks against a real server.

use redis::{Commands as _, Connection};
use serde_json::{Value, json};

use super::external_servers::{self, Server};
use super::status_helpers::{bridge, count, wait_healthy};
use crate::support::cluster::Cluster;
use crate::support::future_year;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::task_helpers::{APP, task};
use crate::support::{deadline, now_ms, wait_for};

pub fn connect(server: &Server) -> Connection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}", server.port)).unwrap();
    // A server that has just started listening may still be loading its data.
    wait_for("Redis to answer", || {
        let mut redis = client.get_connection().ok()?;
        redis::cmd("PING").exec(&mut redis).ok().map(|()| redis)
    })
}

fn cluster(server: &Server) -> Cluster {
    let redis = format!("redis.servers = ['redis://127.0.0.1:{}']", server.port);
    Cluster::new(1)
        .set("HOROLOG_FEED_KEEP", "1d")
        .set(
            "HOROLOG_SOURCES",
            format!(
                r#"list = {{ type = "redis-list", {redis}, list = "orders" }}
                stream = {{ type = "redis-stream", {redis}, stream = "more", begin = "oldest" }}"#
            ),
        )
        .set(
            "HOROLOG_SINKS",
            format!(
                r#"stages = {{ type = "redis-stages", {redis}, prefix = "task" }}
                events = {{ type = "redis-stream", {redis}, stream = "events", from = {{ kinds = ["done"], begin = "oldest" }} }}"#
            ),
        )
}

/// Reads a task's stage from Redis, where it is stored as the number that the legacy scheduling
/// platform uses.
fn stage(redis: &mut Connection, id: &str) -> Option<i64> {
    redis.get(format!("task:{APP}:{id}")).unwrap()
}

#[test]
fn messages_become_tasks_and_stages_are_published() {
    const EACH: u64 = 300;
    let Some(mut server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let receiver = Receiver::start();
    let sent = |n: u64, kind: &str| task(&format!("{kind}-{n}"), now_ms(), &receiver.url);
    for n in 0..EACH {
        let _: () = redis.lpush("orders", sent(n, "list").to_string()).unwrap();
        let entry = [("value", sent(n, "stream").to_string())];
        let _: String = redis.xadd("more", "*", &entry).unwrap();
    }
    let _: () = redis.lpush("orders", "hello").unwrap();
    let cluster = cluster(&server).start();
    let mut client = cluster.client(1);
    wait_for("all tasks to be done", || {
        (count(&mut client, "done")? == 2 * EACH).then_some(())
    });
    wait_for("the rejected message", || {
        let rejected: Vec<String> = redis.lrange("{orders}:rejected", 0, -1).unwrap();
        (rejected == ["hello"]).then_some(())
    });
    wait_for("nothing to be left", || {
        let [left, taken]: [u64; 2] =
            ["orders", "{orders}:horolog"].map(|l| redis.llen(l).unwrap());
        (left + taken == 0).then_some(())
    });
    wait_for("the stages", || {
        let done = |n| stage(&mut redis, &format!("list-{n}")) == Some(2);
        (0..EACH).all(done).then_some(())
    });
    wait_for("the events", || {
        let events: u64 = redis.xlen("events").unwrap();
        (events >= 2 * EACH).then_some(())
    });

    // Reading a Redis stream again from an earlier position creates no duplicate tasks. A Redis
    // list cannot be read again.
    let mut from = |name: &str, from: &str| {
        let path = format!("/v1/bridges/{name}/from");
        client.post(&path, &json!({ "from": from })).unwrap().status
    };
    let invalid = [("stream", "yesterday"), ("list", "oldest"), ("stages", "x")];
    assert_eq!(
        invalid.map(|(name, position)| from(name, position)),
        [422; 3]
    );
    assert_eq!(from("stream", "oldest"), 200);
    wait_for("the stream to be read again", || {
        let stream = bridge(&mut client, "stream")?;
        (stream["passed"] == 2 * EACH && stream["lag"] == 0).then_some(())
    });
    assert_eq!(count(&mut client, "done"), Some(2 * EACH));

    // The server dies and restarts with its data.
    server.kill();
    let mut far = task("far", now_ms() + 86_400_000, &receiver.url);
    far["labels"] = json!({ "order": "17" });
    assert_eq!(client.post("/v1/tasks", &far).unwrap().status, 201);
    wait_for("the bridge to report an error", || {
        bridge(&mut client, "stages")?["error"]
            .as_str()
            .map(str::to_owned)
    });
    server.start();
    let mut redis = connect(&server);
    wait_for("the stage of the new one", || {
        (stage(&mut redis, "far") == Some(0)).then_some(())
    });
    client.delete(&format!("/v1/tasks/{APP}/far")).unwrap();
    wait_for("its end", || {
        (stage(&mut redis, "far") == Some(2)).then_some(())
    });
    let ttl: i64 = redis.pttl(format!("task:{APP}:far")).unwrap();
    assert!(ttl > 86_400_000, "{ttl}");
    wait_healthy(&mut client, "stages");
}

#[test]
fn exchanges_messages_with_legacy_cron_nodes() {
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let servers = format!("redis.servers = [\"redis://127.0.0.1:{}\"]", server.port);
    let receiver = Receiver::start();
    let cluster = Cluster::new(1)
        .set(
            "HOROLOG_SOURCES",
            format!(
                r#"node-1 = {{ type = "redis-list", {servers}, list = "node-1", format = "cron" }}"#
            ),
        )
        .set(
            "HOROLOG_TARGETS",
            format!(r#"node_2 = {{ type = "redis-list", {servers}, list = "node-2" }}"#),
        )
        .start();
    let mut client = cluster.client(1);
    let schedule = json!({
        "id": "shop.report", "at": format!("{}-01-01T00:00:00Z", future_year()),
        "target": { "http": { "url": receiver.url } },
    });
    assert_eq!(client.post("/v1/schedules", &schedule).unwrap().status, 201);
    let messages = [
        r#"{"@type":"com.shop.TaskMessage","taskId":"shop.report","targetNode":"node-1","order":12L}"#,
        "shop.report",
        "shop.unknown",
        "nonsense",
    ];
    let _: () = redis.lpush("node-1", &messages).unwrap();
    wait_for("two runs", || (receiver.count() == 2).then_some(()));
    wait_for("the other messages to be dead-lettered", || {
        let rejected: Vec<String> = redis.lrange("{node-1}:rejected", 0, -1).unwrap();
        (rejected == ["nonsense", "shop.unknown"]).then_some(())
    });

    // A task can also have Redis as its target. When this one is due, horolog pushes a message onto
    // the Redis list that a node of the legacy platform reads.
    let mut task = task("handed", now_ms() + 500, "");
    let message = json!({ "taskId": "shop.report", "targetNode": "node-2" });
    task["target"] = json!({ "invoke": "node_2.send", "params": message });
    assert_eq!(client.post("/v1/tasks", &task).unwrap().status, 201);
    let sent: Vec<String> = wait_for("the message", || {
        let sent: Vec<String> = redis.lrange("node-2", 0, -1).unwrap();
        (!sent.is_empty()).then_some(sent)
    });
    assert!(now_ms() >= task["due_at"].as_u64().unwrap(), "never early");
    assert_eq!(serde_json::from_str::<Value>(&sent[0]).unwrap(), message);
}

/// Bridges (connectors to external systems such as Redis) must not start until the cluster's
/// feature level supports them, because older nodes could not read the events that they write to
/// the Raft log.
#[test]
fn bridges_wait_for_feature_level() {
    const LEVEL: &str = "HOROLOG_CLUSTER_FEATURE_LEVEL";
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let receiver = Receiver::start();
    let order = task("early", now_ms(), &receiver.url).to_string();
    let _: () = redis.lpush("orders", order).unwrap();
    let mut cluster = cluster(&server).set(LEVEL, 4).start();
    let mut client = cluster.client(1);
    client
        .post("/v1/tasks", &task("a", now_ms(), &receiver.url))
        .unwrap();
    wait_for("a normal task to finish", || {
        (count(&mut client, "done")? == 1).then_some(())
    });
    wait_for("the reason", || {
        let log = cluster.nodes[0].logs();
        let log = log
            .lines()
            .filter(|line| line.contains("bridge failed and will be restarted"));
        (log.filter(|line| line.contains("level")).count() >= 4).then_some(())
    });
    let waiting: u64 = redis.llen("orders").unwrap();
    assert_eq!(
        waiting, 1,
        "no message is consumed while its offset cannot be stored"
    );

    cluster.node(1).terminate();
    cluster.node(1).env.retain(|(name, _)| name != LEVEL);
    cluster.node(1).start();
    wait_for("the message to become a task", || {
        (count(&mut client, "done")? == 2).then_some(())
    });
}

/// Tests reading tasks from Redis lists and streams, and writing task stages to Redis, on Redis
/// Cluster, where the Redis keys are spread over several servers.
#[test]
fn works_with_redis_cluster() {
    const EACH: u64 = 50;
    let Some(servers) = external_servers::redis_cluster() else {
        return;
    };
    for server in &servers {
        wait_for("all slots to be served", || {
            let info: String = redis::cmd("CLUSTER")
                .arg("INFO")
                .query(&mut connect(server))
                .ok()?;
            info.contains("cluster_state:ok").then_some(())
        });
    }
    let urls = servers
        .iter()
        .map(|s| format!("redis://127.0.0.1:{}", s.port));
    let client = redis::cluster::ClusterClient::new(urls).unwrap();
    let mut redis = wait_for("the cluster", || client.get_connection().ok());
    let receiver = Receiver::start();
    for n in 0..EACH {
        let order = |kind: &str| task(&format!("{kind}-{n}"), now_ms(), &receiver.url).to_string();
        let _: () = redis.lpush("orders", order("list")).unwrap();
        let _: String = redis
            .xadd("more", "*", &[("value", order("stream"))])
            .unwrap();
    }
    // The bridges must discover the other servers.
    let cluster = cluster(&servers[0]).start();
    let mut client = cluster.client(1);
    wait_for("all tasks to be done", || {
        (count(&mut client, "done")? == 2 * EACH).then_some(())
    });
    wait_for("their stages and events", || {
        let stage = |n| {
            redis
                .get::<_, Option<u8>>(format!("task:{APP}:stream-{n}"))
                .unwrap()
        };
        let all = (0..EACH).map(stage).all(|stage| stage == Some(2));
        let events: u64 = redis.xlen("events").unwrap();
        (all && events == 2 * EACH).then_some(())
    });
}

/// Pushes the messages, starts a node that consumes them, and waits until all are tasks.
fn consume_list(server: &Server, messages: &[String]) {
    let _: () = connect(server).lpush("orders", messages).unwrap();
    let url = format!("redis://127.0.0.1:{}", server.port);
    let source = format!("type = 'redis-list', redis.servers = ['{url}'], list = 'orders'");
    let cluster = Cluster::new(1)
        .set("HOROLOG_SOURCES", format!("list = {{ {source} }}"))
        .start();
    let mut client = cluster.client(1);
    wait_for("all messages to become tasks", || {
        (count(&mut client, "scheduled")? == messages.len() as u64).then_some(())
    });
}

/// Returns a task for tomorrow whose body has this many bytes.
fn list_message(number: u64, body_bytes: usize) -> String {
    let tomorrow = now_ms() + 86_400_000;
    let mut task = task(&format!("m-{number}"), tomorrow, "http://127.0.0.1:1/");
    task["target"]["http"]["body"] = json!("x".repeat(body_bytes));
    task.to_string()
}

/// The source learns the size of a message only by moving it, so a small first one misleads it.
#[test]
fn list_batch_ends_within_32_messages_of_its_size_limit() {
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut monitor = connect(&server);
    monitor.set_read_timeout(Some(deadline())).unwrap();
    redis::cmd("MONITOR").exec(&mut monitor).unwrap();
    let large = (1..=60).map(|number| list_message(number, 400 << 10));
    let messages: Vec<String> = [list_message(0, 1)].into_iter().chain(large).collect();
    consume_list(&server, &messages);

    // The source reads each batch back once it has moved it.
    let next = || redis::from_redis_value::<String>(monitor.recv_response().unwrap()).unwrap();
    let is_move = |line: &String| line.contains(r#""LMOVE" "orders""#);
    let mut commands = std::iter::repeat_with(next);
    let mut next_batch = || {
        let batch = commands.by_ref().skip_while(|line| !is_move(line));
        let batch = batch.take_while(|line| !line.contains(r#""LRANGE""#));
        batch.filter(is_move).count()
    };
    assert_eq!(next_batch(), 1 + 32);
    assert_eq!(next_batch(), 21, "21 large messages reach 8 MiB");
}

/// With one round trip per message, a distant server limits a source to a few hundred a second.
#[test]
fn list_source_moves_many_messages_per_round_trip() {
    const MESSAGES: u64 = 2_000;
    let Some(server) = external_servers::redis() else {
        return;
    };
    let messages: Vec<String> = (0..MESSAGES).map(|n| list_message(n, 1)).collect();
    consume_list(&server, &messages);
    let mut redis = connect(&server);
    let stats: redis::InfoDict = redis::cmd("INFO").query(&mut redis).unwrap();
    let reads: u64 = stats.get("total_reads_processed").unwrap();
    assert!(reads < MESSAGES, "the server read {reads} times");
}
