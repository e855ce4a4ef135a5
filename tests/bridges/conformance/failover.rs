//! Every Redis source, sink and target follows a Sentinel failover, and loses nothing in it.
//!
//! `SENTINEL_FAILOVERS` sets the number of planned failovers, and of forced ones.

use redis::streams::StreamRangeReply;
use redis::{Commands as _, Connection, cmd};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use crate::external_servers::{self, Server, redis_sentinel, start_redis};
use crate::redis::connect;
use crate::status_helpers::{bridge_command, count, future_task, wait_healthy, with_settings};
use crate::support::http_client::Client;
use crate::support::{number_from_env, wait_for, wait_for_count};

/// Redis servers that replicate each other, and their Sentinels.
struct Deployment {
    servers: Vec<Server>,
    sentinels: Vec<Server>,
}

fn replication_info(server: &Server) -> String {
    let info = cmd("INFO").arg("replication").query(&mut connect(server));
    info.unwrap_or_default()
}

impl Deployment {
    fn start(replicas: usize, sentinels: usize) -> Option<Deployment> {
        drop(external_servers::redis()?);
        let args = ["--repl-diskless-sync-delay", "0", "--appendfsync", "no"];
        let start = |_| start_redis(args.map(str::to_owned).to_vec());
        let mut deployment = Deployment {
            servers: (0..=replicas).map(start).collect(),
            sentinels: Vec::new(),
        };
        wait_for("the replicas", || deployment.replicate(0));
        let watch = |_| redis_sentinel(&deployment.servers[0], sentinels / 2 + 1);
        deployment.sentinels = (0..sentinels).map(watch).collect();
        wait_for("the Sentinels", || deployment.ready_master());
        Some(deployment)
    }

    /// Makes the other servers replicas of `master`, and returns `Some` once they are. Sentinel
    /// would do the same, but later.
    fn replicate(&self, master: usize) -> Option<()> {
        let port = self.servers[master].port;
        let replicas = self.servers.iter().filter(|server| server.port != port);
        let linked = replicas.filter(|replica| {
            let mut follow = cmd("REPLICAOF");
            let _ = (follow.arg("127.0.0.1").arg(port)).exec(&mut connect(replica));
            replication_info(replica).contains("master_link_status:up")
        });
        (linked.count() + 1 == self.servers.len()).then_some(())
    }

    /// Returns the master, if all Sentinels agree on it and no failover is under way.
    fn master(&self) -> Option<usize> {
        let mut ports = BTreeSet::new();
        for sentinel in &self.sentinels {
            let mut ask = cmd("SENTINEL");
            ask.arg("MASTER").arg("main");
            let view: HashMap<String, String> = ask.query(&mut connect(sentinel)).ok()?;
            let is_settled = view["flags"] == "master"
                && view["num-slaves"] == (self.servers.len() - 1).to_string()
                && view["num-other-sentinels"] == (self.sentinels.len() - 1).to_string();
            ports.insert(is_settled.then(|| view["port"].clone())?);
        }
        let is_named = |server: &Server| ports == BTreeSet::from([server.port.to_string()]);
        self.servers.iter().position(is_named)
    }

    /// Returns the master once all other servers are its replicas.
    fn ready_master(&self) -> Option<usize> {
        let master = self.master()?;
        let info = replication_info(&self.servers[master]);
        (info.matches("state=online").count() + 1 == self.servers.len()).then_some(master)
    }

    fn settings(&self, section: &str, kind: &str, query: &str, rest: &str) -> String {
        let url = |it: &Server| format!("redis+sentinel://127.0.0.1:{}/main{query}", it.port);
        let urls: Vec<String> = self.sentinels.iter().map(url).collect();
        format!("[{section}]\ntype = 'redis-{kind}'\nredis.servers = {urls:?}\n{rest}\n")
    }
}

/// Keeps every bridge busy.
struct Load {
    client: Client,
    /// The number of tasks that are delivered to the list.
    deliveries: u64,
    records: u64,
    /// The ids of the records that every Redis server has.
    replicated: Vec<String>,
}

impl Load {
    fn deliver(&mut self) {
        let id = self.deliveries.to_string();
        let task = json!({
            "app": "out", "id": id, "target": { "invoke": "list.send", "params": { "id": id } },
            "retry": { "attempts": 1_000, "backoff": { "fixed": "300ms" } },
        });
        self.client.post("/v1/tasks", &task).unwrap().expect(201);
        self.deliveries += 1;
    }

    /// Writes a record for each source.
    fn produce(&mut self, redis: &mut Connection, replicas: usize) {
        self.records += 1;
        let ids = ["list", "stream"].map(|kind| format!("{kind}-{}", self.records));
        let [message, entry] = ids.each_ref().map(|id| {
            let mut task = future_task(0);
            task["id"] = id.as_str().into();
            task.to_string()
        });
        let mut write = redis::pipe();
        write.lpush("messages", message).ignore();
        write.xadd("entries", "*", &[("value", entry)]).ignore();
        if write.cmd("WAIT").arg(replicas).arg(100).query(redis) == Ok((replicas,)) {
            self.replicated.extend(ids);
        }
    }

    /// Waits for a condition while submitting tasks.
    #[track_caller]
    fn until<T>(&mut self, description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
        wait_for(description, || {
            self.deliver();
            crate::support::sleep_for(Duration::from_millis(80));
            poll()
        })
    }
}

/// Returns the ids of the tasks whose events are in a stream.
fn subjects(redis: &mut Connection, stream: &str) -> BTreeSet<String> {
    let entries: StreamRangeReply = redis.xrange_all(stream).unwrap();
    let subject = |entry: &redis::streams::StreamId| {
        let event: Value = serde_json::from_str(&entry.get::<String>("event").unwrap()).unwrap();
        event["subject"].as_str().unwrap().replace("out/", "")
    };
    entries.ids.iter().map(subject).collect()
}

#[test]
fn nothing_is_lost_with_wait() {
    const REPLICAS: usize = 2;
    const WAIT: &str = "?wait_replicas=1";
    let Some(mut redis) = Deployment::start(REPLICAS, 3) else {
        return;
    };
    let done = "stream = 'events'\nfrom = { app = 'out', kinds = ['done'], begin = 'oldest' }";
    let oldest = "stream = 'entries'\nbegin = 'oldest'";
    let settings = [
        redis.settings("targets.list", "list", WAIT, "list = 'delivered'"),
        redis.settings("sinks.events", "stream", WAIT, done),
        redis.settings("sinks.stages", "stages", WAIT, "prefix = 'task'"),
        redis.settings("sources.messages", "list", WAIT, "list = 'messages'"),
        redis.settings("sources.entries", "stream", WAIT, oldest),
    ];
    let cluster = with_settings(&settings.concat()).start();
    let mut load = Load {
        client: cluster.client(1),
        deliveries: 0,
        records: 0,
        replicated: Vec::new(),
    };
    for round in 0..2 * number_from_env("SENTINEL_FAILOVERS", 1) {
        let old = load.until("a master with replicas", || redis.ready_master());
        let mut master = connect(&redis.servers[old]);
        let before: u64 = master.llen("delivered").unwrap();
        load.until("deliveries to the master", || {
            (master.llen::<_, u64>("delivered").ok()? > before + 5).then_some(())
        });
        for _ in 0..10 {
            load.produce(&mut master, REPLICAS);
        }
        let is_planned = round % 2 == 0;
        if is_planned {
            let leader = &redis.sentinels[(round / 2) as usize % redis.sentinels.len()];
            load.until("the failover to start", || {
                let mut failover = cmd("SENTINEL");
                (failover
                    .arg("FAILOVER")
                    .arg("main")
                    .exec(&mut connect(leader)))
                .ok()
            });
        } else {
            redis.servers[old].kill();
        }
        let new = load.until("a new master", || redis.master().filter(|new| *new != old));
        if !is_planned {
            redis.servers[old].start();
        }
        load.until("the old master to follow", || redis.replicate(new));
    }

    let mut client = load.client;
    wait_for_count("all tasks to be done", load.deliveries, || {
        count(&mut client, "done").unwrap_or(0)
    });
    let all: BTreeSet<String> = (0..load.deliveries).map(|id| id.to_string()).collect();
    let mut master = connect(&redis.servers[wait_for("the master", || redis.ready_master())]);
    let messages: Vec<String> = master.lrange("delivered", 0, -1).unwrap();
    let id = |json: &String| {
        json.parse::<Value>().unwrap()["id"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let delivered: BTreeSet<String> = messages.iter().map(id).collect();
    assert_eq!(all.difference(&delivered).count(), 0, "tasks are missing");
    wait_for("every event", || {
        (subjects(&mut master, "events") == all).then_some(())
    });
    let keys: Vec<String> = all.iter().map(|id| format!("task:out:{id}")).collect();
    wait_for("every stage to be the same", || {
        let stages: Vec<Option<i64>> = master.mget(&keys).unwrap();
        (stages.iter().all(|it| it.is_some() && *it == stages[0])).then_some(())
    });
    assert!(!load.replicated.is_empty());
    for id in &load.replicated {
        wait_for("the record's task", || {
            let response = client.get(&format!("/v1/tasks/shop/{id}")).ok()?;
            response.is_ok().then_some(())
        });
    }
    eprintln!(
        "{} tasks done, {} messages in the list, {} records read",
        all.len(),
        messages.len(),
        load.replicated.len()
    );
}

#[test]
fn sinks_repeat_what_the_new_master_lacks() {
    let Some(mut redis) = Deployment::start(1, 1) else {
        return;
    };
    let events = "stream = 'events'\nfrom.begin = 'oldest'";
    let settings = redis.settings("sinks.events", "stream", "", events)
        + &redis.settings("sinks.stages", "stages", "", "prefix = 'task'");
    let cluster = with_settings(&settings).start();
    let mut client = cluster.client(1);
    wait_for("the mirror's first copy", || {
        crate::status_helpers::bridge(&mut client, "stages")?["lag"].as_u64()
    });
    let mut task = future_task(0);
    (task["app"], task["id"]) = ("out".into(), "lost".into());
    let index = client.post("/v1/tasks", &task).unwrap().expect(201).index();
    for name in ["events", "stages"] {
        wait_for("the offset to be saved", || {
            let status = crate::status_helpers::bridge(&mut client, name)?;
            let (saved, _) = status["places"]["feed"].as_str()?.split_once('-')?;
            (saved.parse::<u64>().ok()? > index).then_some(())
        });
    }

    // Undo the writes on the replica, as if they had not reached it.
    let mut replica = connect(&redis.servers[1]);
    let stage: String = wait_for("the replica to have the writes", || {
        (replica.xlen("events") == Ok(1)).then(|| replica.get("task:out:lost").ok())?
    });
    let mut undo = redis::pipe();
    undo.cmd("CONFIG").arg(&["SET", "replica-read-only", "no"]);
    undo.del("events").set("task:out:lost", "stale");
    undo.exec(&mut replica).unwrap();
    redis.servers[0].kill();
    wait_for("the writes to be repeated", || {
        let mut master = connect(&redis.servers[1]);
        let has_event = subjects(&mut master, "events").contains("lost");
        (has_event && master.get("task:out:lost") == Ok(stage.clone())).then_some(())
    });
    wait_healthy(&mut client, "events");

    // The new master has no replica.
    for (query, expected) in [
        ("?wait_replicas=1", "only 0 of the 1 replicas"),
        ("?wait_replicas=all", "must be a positive number"),
    ] {
        let target = redis.settings("targets.list", "list", query, "list = 'delivered'");
        let plain = format!(
            "[targets.plain]\ntype = 'redis-list'\nlist = 'delivered'\n\
             redis.servers = ['redis://127.0.0.1:{}{query}']",
            redis.servers[1].port
        );
        let checked = bridge_command("check", &(target + &plain));
        let output = checked.stdout;
        assert!(
            checked.code == Some(1) && output.matches(expected).count() == 2,
            "{output}"
        );
    }
}
