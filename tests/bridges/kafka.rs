//! Tests of the Kafka source and sink against a real broker.

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::{Headers as _, Message as _, OwnedMessage};
use rdkafka::producer::{
    BaseRecord, DefaultProducerContext, FutureProducer, FutureRecord, Producer as _,
    ThreadedProducer,
};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::external_servers::{self, Server};
use super::status_helpers::{bridge, count};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::ports::closed_url;
use crate::support::task_helpers::APP;
use crate::support::{deadline, now_ms, seconds, wait_for, wait_for_count};

/// Number of partitions of each test topic.
const PARTITIONS: i32 = 3;

pub fn config(broker: &Server) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", format!("127.0.0.1:{}", broker.port));
    config
}

pub fn block_on<T>(work: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().unwrap().block_on(work)
}

/// Creates topics and waits until they are usable. The controller acknowledges a topic before the
/// broker's metadata lists it.
pub fn create_topics(broker: &Server, topics: &[&str]) {
    let admin: AdminClient<DefaultClientContext> = config(broker).create().unwrap();
    let requests: Vec<NewTopic> = topics
        .iter()
        .map(|topic| NewTopic::new(topic, PARTITIONS, TopicReplication::Fixed(1)))
        .collect();
    let created = admin.create_topics(&requests, &AdminOptions::new());
    for topic in block_on(created).unwrap() {
        topic.unwrap();
    }
    wait_for("a leader for each new partition", || {
        let metadata = admin.inner().fetch_metadata(None, deadline()).ok()?;
        let led = metadata
            .topics()
            .iter()
            .filter(|topic| topics.contains(&topic.name()))
            .flat_map(|topic| topic.partitions())
            .filter(|partition| partition.leader() >= 0);
        (led.count() == topics.len() * PARTITIONS as usize).then_some(())
    });
}

/// Deletes a topic and creates it again.
pub fn recreate_topic(broker: &Server, topic: &str) {
    let admin: AdminClient<DefaultClientContext> = config(broker).create().unwrap();
    block_on(admin.delete_topics(&[topic], &AdminOptions::new()))
        .unwrap()
        .remove(0)
        .unwrap();
    wait_for("the topic to be gone", || {
        let metadata = admin.inner().fetch_metadata(None, deadline()).ok()?;
        metadata
            .topics()
            .iter()
            .all(|found| found.name() != topic)
            .then_some(())
    });
    create_topics(broker, &[topic]);
}

/// Writes records to one partition with a producer of their own.
pub fn write(config: &ClientConfig, topic: &str, partition: i32, values: &[Vec<u8>]) {
    let producer: FutureProducer = config
        .clone()
        .set("enable.idempotence", "true")
        .create()
        .unwrap();
    let sent = values.iter().map(|value| {
        let record = FutureRecord::<(), _>::to(topic)
            .partition(partition)
            .payload(value);
        producer
            .send_result(record)
            .map_err(|(error, _)| error)
            .unwrap()
    });
    for result in block_on(futures::future::join_all(sent)) {
        result.unwrap().map_err(|(error, _)| error).unwrap();
    }
}

pub type Producer = ThreadedProducer<DefaultProducerContext>;

pub fn produce(producer: &Producer, topic: &str, key: &str, value: Option<&[u8]>) {
    let mut record = BaseRecord::to(topic).key(key);
    record.payload = value;
    producer.send(record).map_err(|(error, _)| error).unwrap();
}

/// Reads all messages currently in a topic.
pub fn consume(broker: &Server, topic: &str) -> Vec<OwnedMessage> {
    let consumer: BaseConsumer = config(broker)
        .set("group.id", "test")
        .set("enable.auto.commit", "false")
        .create()
        .unwrap();
    let mut all = TopicPartitionList::new();
    let mut left = 0;
    for partition in 0..PARTITIONS {
        // A new partition has no leader at first.
        let (low, high) = wait_for("watermarks", || {
            consumer.fetch_watermarks(topic, partition, deadline()).ok()
        });
        left += high - low;
        all.add_partition_offset(topic, partition, Offset::Beginning)
            .unwrap();
    }
    consumer.assign(&all).unwrap();
    let mut messages = Vec::new();
    while left > 0 {
        let message = consumer.poll(deadline()).expect("poll timed out").unwrap();
        messages.push(message.detach());
        left -= 1;
    }
    messages
}

/// Returns the Kafka record that describes one task.
fn order(n: u64, due: u64, url: &str) -> Value {
    json!({ "number": n, "due": due, "hook": url })
}

/// Configures a cluster with `orders` as its source topic and `outcomes` as its sink topic.
fn bridged(broker: &Server, nodes: u64) -> Cluster {
    let brokers = format!("brokers = [\"127.0.0.1:{}\"]", broker.port);
    let orders = format!(
        r#"orders = {{ type = "kafka", {brokers}, topics = ["orders"], begin = "oldest", map = {{
            app = "{APP}", id = "$key", due_at = "$.due", target.http = {{ url = "$.hook" }} }} }}"#
    )
    .replace('\n', " ");
    let outcomes = format!(
        r#"outcomes = {{ type = "kafka", {brokers}, topic = "outcomes", from = {{ kinds = ["submitted", "done"], begin = "oldest" }} }}"#
    );
    Cluster::new(nodes)
        .set("HOROLOG_FEED_KEEP", "1d")
        .set("HOROLOG_SOURCES", orders)
        .set("HOROLOG_SINKS", outcomes)
}

#[test]
fn records_become_tasks_and_outcomes_are_published() {
    const TASKS: u64 = 300;
    let Some(broker) = external_servers::kafka() else {
        return;
    };
    create_topics(&broker, &["orders", "orders.rejected", "outcomes"]);
    let receiver = Receiver::start();
    let cluster = bridged(&broker, 1).start();
    let mut client = cluster.client(1);
    let producer: Producer = config(&broker).create().unwrap();
    for n in 0..TASKS {
        let order = order(n, now_ms() + 1_000, &receiver.url).to_string();
        produce(
            &producer,
            "orders",
            &format!("o-{n}"),
            Some(order.as_bytes()),
        );
    }
    // Invalid records are dead-lettered and do not block the others.
    let bad: [(&str, Option<&[u8]>); 4] = [
        ("deleted", None),
        ("text", Some(b"hello")),
        ("no-hook", Some(b"{\"due\":0}")),
        ("bytes", Some(&[0xff, 0xfe])),
    ];
    for (key, value) in bad {
        produce(&producer, "orders", key, value);
    }
    producer.flush(deadline()).unwrap();
    wait_for("all tasks to be done", || {
        (count(&mut client, "done")? == TASKS).then_some(())
    });
    wait_for("all records to be taken", || {
        let orders = bridge(&mut client, "orders")?;
        (orders["passed"] == TASKS && orders["rejected"] == bad.len()).then_some(())
    });

    let dead_letters = consume(&broker, "orders.rejected");
    assert_eq!(dead_letters.len(), bad.len());
    for letter in dead_letters {
        let sent = bad
            .iter()
            .find(|(key, _)| letter.key() == Some(key.as_bytes()));
        let (key, value) = sent.unwrap();
        assert_eq!(
            letter.payload(),
            Some(value.unwrap_or_default()),
            "{key}: payload is unchanged, and never a tombstone"
        );
        let headers = letter.headers().unwrap();
        let reason = headers.iter().find(|header| header.key == "horolog-reason");
        assert!(!reason.unwrap().value.unwrap().is_empty(), "{key}");
    }
    let expected: BTreeSet<String> = (0..TASKS).map(|n| format!("{APP}/o-{n}")).collect();
    let published = wait_for("all outcomes to be published", || {
        let published = consume(&broker, "outcomes");
        (published.len() as u64 >= 2 * TASKS).then_some(published)
    });
    let mut kinds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for message in published {
        let event: Value = serde_json::from_slice(message.payload().unwrap()).unwrap();
        let subject = event["subject"].as_str().unwrap();
        assert_eq!(message.key(), Some(subject.as_bytes()));
        let kind = event["data"]["kind"].as_str().unwrap().to_owned();
        kinds.entry(subject.to_owned()).or_default().push(kind);
    }
    assert!(kinds.keys().eq(&expected));
    assert!(
        kinds
            .values()
            .all(|kinds| kinds[..] == ["submitted", "done"]),
        "in order"
    );

    // A paused Kafka source keeps its offset, so that it resumes where it stopped.
    let paused = client.post("/v1/bridges/orders/pause", &json!({ "reason": "sale" }));
    assert_eq!(paused.unwrap().status, 200);
    let late = order(7, now_ms(), &receiver.url).to_string();
    produce(&producer, "orders", "late", Some(late.as_bytes()));
    producer.flush(deadline()).unwrap();
    let resumed = client.post("/v1/bridges/orders/resume", &json!({}));
    assert_eq!(resumed.unwrap().status, 200);
    wait_for("the late one", || {
        let response = client.get(&format!("/v1/tasks/{APP}/late")).ok()?;
        response.is_ok().then_some(())
    });
}

/// Returns the consumer group's committed offset for each partition.
fn committed(broker: &Server) -> BTreeMap<i32, i64> {
    let consumer: BaseConsumer = config(broker).set("group.id", "horolog").create().unwrap();
    let mut all = TopicPartitionList::new();
    all.add_partition_range("orders", 0, PARTITIONS - 1);
    // The broker may be down.
    let Ok(committed) = consumer.committed_offsets(all, seconds(5)) else {
        return BTreeMap::new();
    };
    let elements = committed.elements();
    let offsets = elements.iter().filter_map(|e| match e.offset() {
        Offset::Offset(offset) => Some((e.partition(), offset)),
        _ => None,
    });
    offsets.collect()
}

/// Soak test. Run it with `cargo test --release --features sled,kafka --test bridges -- --ignored
/// hundred`.
#[test]
#[ignore = "soak"]
fn soak_a_hundred_thousand_records_while_nodes_and_broker_are_killed() {
    const RECORDS: u64 = 100_000;
    const BAD_EVERY: u64 = 1_000;
    let Some(mut broker) = external_servers::kafka() else {
        return;
    };
    create_topics(&broker, &["orders", "orders.rejected", "outcomes"]);
    let producer: Producer = config(&broker).create().unwrap();
    let due = now_ms() + 86_400_000;
    for n in 0..RECORDS {
        let order = order(n, due, closed_url()).to_string();
        let value = if n % BAD_EVERY == 0 { "bad" } else { &order };
        while producer.in_flight_count() > 50_000 {
            producer.poll(seconds(1));
        }
        produce(
            &producer,
            "orders",
            &format!("o-{n}"),
            Some(value.as_bytes()),
        );
    }
    producer.flush(deadline()).unwrap();
    let mut keys: BTreeMap<i32, BTreeMap<i64, String>> = BTreeMap::new();
    for message in consume(&broker, "orders") {
        let key = String::from_utf8(message.key().unwrap().to_vec()).unwrap();
        let partition = keys.entry(message.partition()).or_default();
        partition.insert(message.offset(), key);
    }

    let mut cluster = bridged(&broker, 3).start();
    let good = RECORDS - RECORDS / BAD_EVERY;
    let tasks = |cluster: &Cluster| {
        let mut clients = cluster.clients().into_iter();
        clients.find_map(|mut client| count(&mut client, "scheduled"))
    };
    let mut checked = 0;
    for kill in 1..=4 {
        wait_for_count("tasks", good * kill / 5, || tasks(&cluster).unwrap_or(0));
        match kill {
            4 => {}
            2 => {
                broker.kill();
                broker.start();
            }
            _ => {
                let leader = cluster.wait_ready();
                cluster.node(leader).kill();
                cluster.node(leader).start();
            }
        }
        // Every record below a committed offset has become a task or was dead-lettered.
        let committed = committed(&broker);
        cluster.wait_ready();
        let mut client = cluster.client(1);
        for (partition, offset) in committed {
            let below = keys[&partition].range(..offset).rev().take(200);
            for (_, key) in below.filter(|(_, key)| !is_bad(key, BAD_EVERY)) {
                let response = client.get(&format!("/v1/tasks/{APP}/{key}")).unwrap();
                assert_eq!(
                    response.status, 200,
                    "{key}, committed up to {partition}/{offset}"
                );
                checked += 1;
            }
        }
    }
    assert!(
        checked > 500,
        "offsets were committed while it ran: {checked}"
    );
    wait_for_count("tasks", good, || tasks(&cluster).unwrap_or(0));
    let mut client = cluster.client(1);
    let bridge = wait_for("the last batch's offsets to be stored", || {
        let bridge = bridge(&mut client, "orders")?;
        let offsets = bridge["places"].as_object()?.values();
        let offsets = offsets.filter_map(|offset| offset.as_str()?.parse::<u64>().ok());
        (offsets.sum::<u64>() == RECORDS).then_some(bridge)
    });
    eprintln!("{bridge}");
    assert_eq!(tasks(&cluster), Some(good), "each task once");
    let dead_letters: BTreeSet<Vec<u8>> = consume(&broker, "orders.rejected")
        .iter()
        .map(|letter| letter.key().unwrap().to_vec())
        .collect();
    assert_eq!(dead_letters.len() as u64, RECORDS / BAD_EVERY);
}

fn is_bad(key: &str, every: u64) -> bool {
    let number: u64 = key.trim_start_matches("o-").parse().unwrap();
    number.is_multiple_of(every)
}
