//! The old platform and horolog, both alive, over the topics of one application.
//!
//! What stands in for the old services does what they are known to do, and no more: the gate takes submits,
//! the watcher keeps far tasks until they are near, the producer holds near ones until they are due, and the
//! consumer asks Redis whether somebody is at a task before it calls.

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::Message as _;
use redis::Commands as _;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::kafka::{Producer, config, consume, make_topics, produce};
use super::redis::connect;
use super::server::{self, Server};
use super::shown::bridge;
use crate::support::cluster::Cluster;
use crate::support::receiver::Receiver;
use crate::support::{now_ms, pass, wait_for};

const TRIGGER: &str = "course_mooncake_trigger";
const PERSISTENT: &str = "course_mooncake_persistent";
const TRIGGERED: &str = "course_mooncake_triggered_persistent";
const EXECUTOR: &str = "executor";
/// A task is near when it is due within so long.
const NEAR_MS: u64 = 3_000;
const MIN_DELAY_MS: u64 = 2_000;

/// What the old services have in common.
struct Old {
    kafka: rdkafka::ClientConfig,
    redis: String,
    stop: AtomicBool,
    /// The tasks that have reached the consumer.
    consumed: Mutex<BTreeSet<String>>,
}

impl Old {
    /// Hands each record of a topic to a service, and lets it do its rounds.
    fn serve(&self, topic: &str, mut each: impl FnMut(Option<(String, Value)>)) {
        let consumer: BaseConsumer = self
            .kafka
            .clone()
            .set("group.id", format!("old-{topic}"))
            .set("auto.offset.reset", "earliest")
            .create()
            .unwrap();
        consumer.subscribe(&[topic]).unwrap();
        while !self.stop.load(Ordering::Relaxed) {
            let record = consumer.poll(std::time::Duration::from_millis(10));
            let record = record.and_then(Result::ok).map(|record| {
                let key = String::from_utf8_lossy(record.key().unwrap()).into_owned();
                (
                    key,
                    serde_json::from_slice(record.payload().unwrap()).unwrap(),
                )
            });
            each(record);
        }
    }

    fn producer(&self) -> Producer {
        self.kafka.create().unwrap()
    }

    /// Sends each record on when it is due within a time.
    fn hold(&self, from: &str, ahead_ms: u64, send: impl Fn(&Producer, &str, &str)) {
        let (producer, mut held) = (self.producer(), BTreeMap::new());
        self.serve(from, |record| {
            if let Some((key, record)) = record {
                held.insert((record["expireTime"].as_u64().unwrap(), key), record);
            }
            while let Some(first) = held.first_entry() {
                if first.key().0 > now_ms() + ahead_ms {
                    break;
                }
                let ((_, key), record) = first.remove_entry();
                send(&producer, &key, &record.to_string());
            }
        });
    }

    fn gate(producer: &Producer, id: &str, record: &Value) {
        let near = record["expireTime"].as_u64().unwrap() < now_ms() + NEAR_MS;
        let topics = if near {
            &[TRIGGERED, TRIGGER][..]
        } else {
            &[PERSISTENT]
        };
        for topic in topics {
            produce(producer, topic, id, Some(record.to_string().as_bytes()));
        }
    }

    fn consumer(&self) {
        let client = redis::Client::open(self.redis.clone()).unwrap();
        let mut redis = client.get_connection().unwrap();
        self.serve(EXECUTOR, |record| {
            let Some((key, record)) = record else { return };
            let stage = format!("task:{}:{key}", record["appId"].as_str().unwrap());
            // The sink may lag, but the first value that it writes must be a claim.
            let known = wait_for(&stage, || redis.get::<_, Option<i64>>(&stage).unwrap());
            self.consumed.lock().unwrap().insert(key.clone());
            if known > 0 {
                return;
            }
            let _: () = redis.set(&stage, 1).unwrap();
            let url = record["url"].as_str().unwrap();
            let address = url.trim_start_matches("http://").trim_end_matches('/');
            let mut client = crate::support::http::Client::new(address.parse().unwrap());
            client.get(&format!("/by-the-old-one/{key}")).unwrap();
            let _: () = redis.set(&stage, 2).unwrap();
        });
    }
}

#[test]
fn both_worlds_share_the_topics_and_each_task_is_called_once() {
    both_worlds(150);
}

#[test]
#[ignore = "soak"]
fn soak_both_worlds() {
    both_worlds(30_000);
}

fn both_worlds(tasks: u64) {
    let Some((kafka, redis)) = server::kafka().zip(server::redis()) else {
        return;
    };
    make_topics(
        &kafka,
        &[TRIGGER, PERSISTENT, TRIGGERED, EXECUTOR, "old.rejected"],
    );
    let old = Arc::new(Old {
        kafka: config(&kafka),
        redis: format!("redis://127.0.0.1:{}", redis.port),
        stop: AtomicBool::new(false),
        consumed: Mutex::default(),
    });
    let services: [fn(&Old); 3] = [
        |old| {
            old.hold(PERSISTENT, NEAR_MS, |kafka, key, record| {
                produce(kafka, TRIGGER, key, Some(record.as_bytes()))
            })
        },
        |old| {
            old.hold(TRIGGER, 0, |kafka, key, record| {
                produce(kafka, EXECUTOR, key, Some(record.as_bytes()))
            })
        },
        Old::consumer,
    ];
    let services = services.map(|service| {
        let old = old.clone();
        std::thread::spawn(move || service(&old))
    });
    let cluster = beside(&kafka, &redis);
    let mut client = cluster.client(1);
    let receiver = Receiver::start();
    wait_for("the bridge to read", || {
        (bridge(&mut client, "old")?["places"].as_object()?.len() == 9).then_some(())
    });
    // Until horolog can say what is its own, the old ones call as well.
    let first = json!({
        "appId": "shop", "uuid": "first", "expireTime": now_ms() + 3_600_000, "url": receiver.url,
    });
    assert!(client.post("/submit", &first).unwrap().is_ok());
    let mut claims = connect(&redis);
    wait_for("a claim", || {
        claims
            .get::<_, Option<i64>>("task:shop:first")
            .unwrap()
            .map(|_| ())
    });

    let (producer, mut sent) = (old.producer(), BTreeSet::new());
    for n in 0..tasks {
        let id = format!("o-{n}");
        let due = now_ms() + MIN_DELAY_MS + n * 37 % 4_000;
        let record = json!({ "appId": "shop", "uuid": id, "expireTime": due, "url": receiver.url });
        match n % 3 {
            0 => assert!(client.post("/submit", &record).unwrap().is_ok()),
            _ => Old::gate(&producer, &id, &record),
        }
        sent.insert(id);
        pass(std::time::Duration::from_millis(10));
    }
    let done = wait_for("all tasks to be called", || {
        let stats = client.get("/v1/stats").ok()?.json();
        (stats["tasks"]["done"].as_u64()? >= sent.len() as u64).then_some(stats)
    });
    // The old ones may still be about to call.
    wait_for("the old consumer", || {
        old.consumed
            .lock()
            .unwrap()
            .is_superset(&sent)
            .then_some(())
    });
    old.stop.store(true, Ordering::Relaxed);
    services
        .into_iter()
        .for_each(|service| service.join().unwrap());
    let calls: Vec<String> = receiver
        .arrivals()
        .into_iter()
        .map(|call| call.id)
        .collect();
    let each: BTreeSet<String> = calls.iter().cloned().collect();
    let missed = sent.difference(&each).count();
    assert_eq!(missed, 0, "{done}");
    assert_eq!(calls.len(), sent.len(), "by one of them only");
    // Nothing goes round: a task is written where it was submitted, and once more by who stores it.
    for topic in [PERSISTENT, TRIGGER, TRIGGERED] {
        let records = consume(&kafka, topic).len();
        assert!(
            records <= sent.len() + 10,
            "{topic}: {records} of {}",
            sent.len()
        );
    }
}

/// A cluster that takes what the old gate writes, shows the old stages, and writes what it is sent itself.
fn beside(kafka: &Server, redis: &Server) -> Cluster {
    let brokers = format!("brokers = [\"127.0.0.1:{}\"]", kafka.port);
    let source = format!(
        r#"old = {{ type = "kafka", {brokers}, format = "old", apps = ["shop"],
        topics = ["{PERSISTENT}", "{TRIGGERED}", "{TRIGGER}"], dead_letters = "old.rejected" }}"#
    );
    let sinks = format!(
        r#"persistent = {{ type = "kafka", {brokers}, topic = "{PERSISTENT}", format = "old",
        from = {{ app = "shop", kinds = ["submitted"] }} }}
        stages = {{ type = "redis-stages", redis.servers = ["redis://127.0.0.1:{}"], prefix = "task",
        claim = true }}"#,
        redis.port
    );
    Cluster::new(1)
        .set("HOROLOG_FEED_KEEP", "1d")
        .set("HOROLOG_SOURCES", source.replace('\n', " "))
        .set("HOROLOG_SINKS", sinks.replace(",\n", ", "))
        .start()
}
