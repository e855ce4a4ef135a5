//! Runs horolog alongside the legacy platform on the same Kafka topics, and checks that each task
//! is delivered once.
//!
//! The fake legacy services do only what the real ones are known to do:
//!
//! * The gateway accepts submits.
//! * The watcher holds far-future tasks until they are nearly due.
//! * The producer holds nearly due tasks until they are due.
//! * The consumer delivers a task, unless a stage code in Redis shows that horolog has claimed it.

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::Message as _;
use redis::Commands as _;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use super::external_servers::{self, Server};
use super::kafka::{Producer, config, consume, create_topics, produce};
use super::migration_guide::{blocks, run};
use super::redis::connect;
use super::status_helpers::{bridge, with_settings};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::{now_ms, sleep_for, wait_for};

const TRIGGER: &str = "course_mooncake_trigger";
const PERSISTENT: &str = "course_mooncake_persistent";
const TRIGGERED: &str = "course_mooncake_triggered_persistent";
const EXECUTOR: &str = "executor";
/// A task counts as nearly due within this many milliseconds.
const NEAR_MS: u64 = 3_000;
const MIN_DELAY_MS: u64 = 2_000;

/// State shared by the fake legacy services.
struct LegacyPlatform {
    kafka: rdkafka::ClientConfig,
    redis: String,
    stop: AtomicBool,
    /// Whether the consumer waits for a task's stage to appear, instead of delivering a task that has none.
    waits_for_stage: bool,
    /// The tasks that have reached the consumer.
    consumed: Mutex<BTreeSet<String>>,
}

impl LegacyPlatform {
    /// Consumes a Kafka topic. Calls `each` with every message, and with `None` whenever a poll
    /// returns no message.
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

    /// Reads task messages from the Kafka topic `from`, and passes each to `send` once the task is
    /// due within `ahead_ms`.
    fn hold(&self, from: &str, ahead_ms: u64, send: impl Fn(&Producer, &str, &str)) {
        let producer = self.producer();
        let mut held = BTreeMap::new();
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

    fn gateway(producer: &Producer, id: &str, record: &Value) {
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
            // horolog writes each task's stage to Redis as a number, possibly with a delay, so wait
            // for it. A positive number means that horolog has claimed the task and this legacy
            // consumer must not deliver it.
            let known = wait_for(&stage, || {
                redis
                    .get::<_, Option<i64>>(&stage)
                    .unwrap()
                    .or((!self.waits_for_stage).then_some(0))
            });
            self.consumed.lock().unwrap().insert(key.clone());
            if known > 0 {
                return;
            }
            let _: () = redis.set(&stage, 1).unwrap();
            let url = record["url"].as_str().unwrap();
            let address = url.trim_start_matches("http://").trim_end_matches('/');
            let mut client = crate::support::http_client::Client::new(address.parse().unwrap());
            client.get(&format!("/by-the-old-one/{key}")).unwrap();
            let _: () = redis.set(&stage, 2).unwrap();
        });
    }
}

#[test]
fn shared_topics_deliver_each_task_once() {
    run_side_by_side(150);
}

#[test]
#[ignore = "soak"]
fn soak_legacy_coexistence() {
    run_side_by_side(30_000);
}

fn start_legacy_platform(
    kafka: &Server,
    redis: &Server,
    waits_for_stage: bool,
) -> (Arc<LegacyPlatform>, [JoinHandle<()>; 3]) {
    create_topics(
        kafka,
        &[TRIGGER, PERSISTENT, TRIGGERED, EXECUTOR, "old.rejected"],
    );
    let legacy = Arc::new(LegacyPlatform {
        kafka: config(kafka),
        redis: format!("redis://127.0.0.1:{}", redis.port),
        stop: AtomicBool::new(false),
        waits_for_stage,
        consumed: Mutex::default(),
    });
    let services: [fn(&LegacyPlatform); 3] = [
        |legacy| {
            legacy.hold(PERSISTENT, NEAR_MS, |kafka, key, record| {
                produce(kafka, TRIGGER, key, Some(record.as_bytes()))
            })
        },
        |legacy| {
            legacy.hold(TRIGGER, 0, |kafka, key, record| {
                produce(kafka, EXECUTOR, key, Some(record.as_bytes()))
            })
        },
        LegacyPlatform::consumer,
    ];
    let services = services.map(|service| {
        let legacy = legacy.clone();
        std::thread::spawn(move || service(&legacy))
    });
    (legacy, services)
}

fn run_side_by_side(tasks: u64) {
    let Some((kafka, redis)) = external_servers::kafka().zip(external_servers::redis()) else {
        return;
    };
    let (legacy, services) = start_legacy_platform(&kafka, &redis, true);
    let cluster = bridged_cluster(&kafka, &redis);
    let mut client = cluster.client(1);
    let receiver = Receiver::start();
    wait_for("the bridge to read", || {
        (bridge(&mut client, "old")?["places"].as_object()?.len() == 9).then_some(())
    });
    // Wait until horolog marks its tasks as claimed in Redis. Before that, the legacy consumer
    // would deliver them too.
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

    let producer = legacy.producer();
    let mut sent = BTreeSet::new();
    for n in 0..tasks {
        let id = format!("o-{n}");
        let due = now_ms() + MIN_DELAY_MS + n * 37 % 4_000;
        let record = json!({ "appId": "shop", "uuid": id, "expireTime": due, "url": receiver.url });
        match n % 3 {
            0 => assert!(client.post("/submit", &record).unwrap().is_ok()),
            _ => LegacyPlatform::gateway(&producer, &id, &record),
        }
        sent.insert(id);
        sleep_for(std::time::Duration::from_millis(10));
    }
    let done = wait_for("all tasks to be called", || {
        let stats = client.get("/v1/stats").ok()?.json();
        (stats["tasks"]["done"].as_u64()? >= sent.len() as u64).then_some(stats)
    });
    // Wait for the legacy consumer to process the tasks, because it could still deliver a
    // duplicate.
    wait_for("the old consumer", || {
        legacy
            .consumed
            .lock()
            .unwrap()
            .is_superset(&sent)
            .then_some(())
    });
    legacy.stop.store(true, Ordering::Relaxed);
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
    assert_eq!(
        calls.len(),
        sent.len(),
        "each task is delivered by only one system"
    );
    // The two systems must not keep republishing each other's Kafka messages. Each task is written
    // to Kafka once by the system that it was submitted to, and once more by the system that stores
    // it.
    for topic in [PERSISTENT, TRIGGER, TRIGGERED] {
        let records = consume(&kafka, topic).len();
        assert!(
            records <= sent.len() + 10,
            "{topic}: {records} of {}",
            sent.len()
        );
    }
}

/// Starts a cluster that reads tasks from the legacy platform's Kafka topics, writes task stages to
/// Redis in that platform's format, and publishes the tasks submitted to it to Kafka.
fn bridged_cluster(kafka: &Server, redis: &Server) -> Cluster {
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

#[test]
fn application_moves_and_rolls_back_by_the_guide() {
    let Some((kafka, redis)) = external_servers::kafka().zip(external_servers::redis()) else {
        return;
    };
    let (legacy, services) = start_legacy_platform(&kafka, &redis, false);
    let producer = legacy.producer();
    let receiver = Receiver::start();
    let mut stages = connect(&redis);
    let record = |id: &str, due: u64| json!({ "appId": "shop", "uuid": id, "expireTime": due, "url": receiver.url });
    let by_old = |id: &str| receiver.seen(&format!("/by-the-old-one/{id}")).len();
    let by_new = |id: &str| receiver.delivery_counts().get(id).copied().unwrap_or(0);

    // The topics hold a task that is long done, and tasks that still wait.
    LegacyPlatform::gateway(
        &producer,
        "done",
        &record("done", now_ms() - 5 * 86_400_000),
    );
    wait_for("the old platform to work", || {
        (by_old("done") == 1).then_some(())
    });
    let cut_over = now_ms();
    for id in ["waiting", "rolled-back"] {
        LegacyPlatform::gateway(&producer, id, &record(id, cut_over + 86_400_000));
    }

    let settings = blocks("Cut-over from the Kafka platform", "toml")
        .concat()
        .replace("127.0.0.1:9092", &format!("127.0.0.1:{}", kafka.port))
        .replace("127.0.0.1:6379", &format!("127.0.0.1:{}", redis.port))
        .replace(
            "2027-03-01T02:00:00Z",
            &horolog::model::Time(cut_over).to_string(),
        );
    let cluster = with_settings(&settings).start();
    let node = &cluster.nodes[0];
    let mut client = cluster.client(1);
    let port = redis.port.to_string();
    let step = |block: &String| {
        run(
            &block.replace("redis-cli", &format!("redis-cli -p {port}")),
            node,
            &[],
        )
        .unwrap()
    };
    let steps = blocks("Cut-over from the Kafka platform", "sh");
    step(&steps[0]);
    let mut wait_claimed = |id: &str| {
        wait_for("a claim", || {
            (stages.get(format!("task:shop:{id}")) == Ok(1)).then_some(())
        })
    };
    wait_claimed("waiting");
    wait_claimed("rolled-back");
    assert!(step(steps.last().unwrap()).contains("old-stages"));
    client
        .post("/submit", &record("submitted", cut_over + 86_400_000))
        .unwrap()
        .expect(200);
    wait_claimed("submitted");

    // Both systems find that the first task is due.
    let is_due_in_old = |id: &str| {
        legacy.consumed.lock().unwrap().remove(id);
        produce(
            &producer,
            EXECUTOR,
            id,
            Some(record(id, cut_over + 86_400_000).to_string().as_bytes()),
        );
        wait_for("the old consumer", || {
            legacy.consumed.lock().unwrap().contains(id).then_some(())
        });
    };
    is_due_in_old("waiting");
    client
        .post("/v1/tasks/shop/waiting/run?wait=20s", &json!({}))
        .unwrap()
        .expect(200);
    let has_submitted = || {
        consume(&kafka, PERSISTENT)
            .iter()
            .any(|record| record.key() == Some(b"submitted"))
    };
    wait_for("the old platform to know the new task", || {
        has_submitted().then_some(())
    });
    wait_for("its stage", || {
        (stages.get("task:shop:waiting") == Ok(2)).then_some(())
    });

    blocks("Rollback to the Kafka platform", "sh")
        .iter()
        .for_each(|block| drop(step(block)));
    for id in ["waiting", "rolled-back", "submitted"] {
        is_due_in_old(id);
    }
    wait_for("the deliveries", || {
        (by_old("submitted") == 1).then_some(())
    });
    let calls = ["done", "waiting", "rolled-back", "submitted"].map(|id| (by_old(id), by_new(id)));
    assert_eq!(calls, [(1, 0), (0, 1), (1, 0), (1, 0)]);
    assert_eq!(
        super::status_helpers::count(&mut client, "scheduled"),
        Some(0)
    );
    legacy.stop.store(true, Ordering::Relaxed);
    services
        .into_iter()
        .for_each(|service| service.join().unwrap());
}
