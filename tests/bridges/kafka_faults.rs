//! What can happen only to Kafka bridges. The tests share a broker where they can, because starting
//! one takes seconds.

use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::message::{Headers as _, Message as _};
use rdkafka::producer::Producer as _;
use serde_json::json;
use std::collections::BTreeMap;

use super::external_servers::{self, Server};
use super::kafka::{Producer, block_on, config, consume, create_topics, produce, write};
use super::status_helpers::{
    bridge, bridge_command, future_task, wait_error, wait_healthy, wait_tasks, with_settings,
};
use crate::support::{deadline, wait_for};

fn source(broker: &Server, name: &str, topic: &str, more: &str) -> String {
    format!(
        "[sources.{name}]\ntype = 'kafka'\nbrokers = ['127.0.0.1:{}']\ntopics = ['{topic}']\n{more}\n",
        broker.port
    )
}

fn records(app: &str, count: usize) -> Vec<Vec<u8>> {
    let mut task = future_task(0);
    task["app"] = app.into();
    vec![task.to_string().into_bytes(); count]
}

fn admin(broker: &Server) -> AdminClient<DefaultClientContext> {
    config(broker).create().unwrap()
}

#[test]
fn sources_miss_no_records() {
    let Some(broker) = external_servers::kafka() else {
        return;
    };
    reads_a_partition_added_during_a_pause(&broker);
    second_source_starts_where_it_is_told(&broker);
    reads_a_topic_that_is_created_later(&broker);
    reads_a_transactional_topic(&broker);
}

#[test]
fn dead_letters_and_targets() {
    let Some(broker) = external_servers::kafka() else {
        return;
    };
    large_records_are_dead_lettered(&broker);
    error_stays_until_the_source_progresses(&broker);
    partitions_like_java(&broker);
}

fn reads_a_partition_added_during_a_pause(broker: &Server) {
    create_topics(broker, &["grown"]);
    let cluster = with_settings(&source(broker, "in", "grown", "")).start();
    let mut client = cluster.client(1);
    wait_for("the first start", || {
        (bridge(&mut client, "in")?["lag"] == 0).then_some(())
    });
    client
        .post("/v1/bridges/in/pause", &json!({}))
        .unwrap()
        .expect(200);
    block_on(
        admin(broker).create_partitions([&NewPartitions::new("grown", 4)], &AdminOptions::new()),
    )
    .unwrap()
    .remove(0)
    .unwrap();
    wait_for("the new partition", || {
        admin(broker)
            .inner()
            .fetch_watermarks("grown", 3, deadline())
            .ok()
    });
    write(&config(broker), "grown", 3, &records("shop", 5));
    client
        .post("/v1/bridges/in/resume", &json!({}))
        .unwrap()
        .expect(200);
    wait_tasks(&mut client, 5);
}

fn second_source_starts_where_it_is_told(broker: &Server) {
    create_topics(broker, &["shared"]);
    write(
        &config(broker),
        "shared",
        0,
        &[records("a", 3), records("b", 5)].concat(),
    );
    let of = |app: &str| {
        source(
            broker,
            app,
            "shared",
            &format!("apps = ['{app}']\nbegin = 'oldest'"),
        )
    };
    let mut cluster = with_settings(&of("a")).start();
    wait_tasks(&mut cluster.client(1), 3);
    let consumer: rdkafka::consumer::BaseConsumer =
        config(broker).set("group.id", "horolog").create().unwrap();
    wait_for("the group's offset", || {
        let mut list = rdkafka::TopicPartitionList::new();
        list.add_partition("shared", 0);
        let committed =
            rdkafka::consumer::Consumer::committed_offsets(&consumer, list, deadline()).ok()?;
        (committed.elements()[0].offset() == rdkafka::Offset::Offset(8)).then_some(())
    });
    std::fs::write(cluster.root().join("horolog.toml"), of("a") + &of("b")).unwrap();
    cluster.node(1).crash_and_restart();
    wait_tasks(&mut cluster.client(1), 8);
}

fn reads_a_topic_that_is_created_later(broker: &Server) {
    let cluster = with_settings(&source(broker, "in", "late", "")).start();
    let mut client = cluster.client(1);
    assert!(wait_error(&mut client, "in").contains("does not exist"));
    client
        .post("/v1/bridges/in/pause", &json!({}))
        .unwrap()
        .expect(200);
    create_topics(broker, &["late"]);
    write(&config(broker), "late", 2, &records("shop", 4));
    client
        .post("/v1/bridges/in/resume", &json!({}))
        .unwrap()
        .expect(200);
    wait_tasks(&mut client, 4);
    wait_healthy(&mut client, "in");
}

fn reads_a_transactional_topic(broker: &Server) {
    create_topics(broker, &["paid"]);
    let producer: Producer = config(broker)
        .set("transactional.id", "shop")
        .create()
        .unwrap();
    producer.init_transactions(deadline()).unwrap();
    for commits in [false, true] {
        producer.begin_transaction().unwrap();
        produce(&producer, "paid", "key", Some(&records("shop", 1)[0]));
        producer.flush(deadline()).unwrap();
        if commits {
            producer.commit_transaction(deadline()).unwrap()
        } else {
            producer.abort_transaction(deadline()).unwrap()
        }
    }
    let settings = source(broker, "in", "paid", "begin = 'oldest'");
    wait_for("the check to find the record", || {
        bridge_command("check", &settings)
            .stdout
            .contains("would be submitted")
            .then_some(())
    });
    let cluster = with_settings(&settings).start();
    let mut client = cluster.client(1);
    wait_tasks(&mut client, 1);
    wait_for("no lag", || {
        (bridge(&mut client, "in")?["lag"] == 0).then_some(())
    });
}

fn large_records_are_dead_lettered(broker: &Server) {
    let topic = |name, limit| {
        NewTopic::new(name, 3, TopicReplication::Fixed(1)).set("max.message.bytes", limit)
    };
    let topics = [
        topic("large", "5000000"),
        topic("large.rejected", "2000000"),
    ];
    block_on(admin(broker).create_topics(&topics, &AdminOptions::new())).unwrap();
    wait_for("the topic", || {
        admin(broker)
            .inner()
            .fetch_watermarks("large", 0, deadline())
            .ok()
    });
    let values = [
        vec![vec![b'x'; 1_020_000], vec![b'y'; 3_000_000]],
        records("shop", 2),
    ]
    .concat();
    write(
        config(broker).set("message.max.bytes", "5000000"),
        "large",
        0,
        &values,
    );
    let cluster = with_settings(&source(broker, "in", "large", "begin = 'oldest'")).start();
    let mut client = cluster.client(1);
    wait_tasks(&mut client, 2);
    wait_for("both dead letters", || {
        (bridge(&mut client, "in")?["rejected"] == 2).then_some(())
    });
    let letters = consume(broker, "large.rejected");
    let sizes = letters.iter().map(|letter| {
        let record = letter
            .headers()
            .unwrap()
            .iter()
            .find(|header| header.key == "horolog-record")
            .unwrap();
        (
            std::str::from_utf8(record.value.unwrap()).unwrap(),
            letter.payload().unwrap().len(),
        )
    });
    assert_eq!(
        BTreeMap::from_iter(sizes),
        BTreeMap::from([("large-0-0", 1_020_000), ("large-0-1", 0)])
    );
}

fn error_stays_until_the_source_progresses(broker: &Server) {
    // Kafka refuses to create a topic whose name differs from another only in `.` and `_`.
    create_topics(broker, &["stuck", "stuck_rejected"]);
    write(&config(broker), "stuck", 0, &[b"invalid".to_vec()]);
    let settings = source(broker, "in", "stuck", "begin = 'oldest'");
    let checked = bridge_command("check", &settings);
    assert!(
        checked.code == Some(1) && checked.stdout.contains("stuck.rejected"),
        "{}",
        checked.stdout
    );
    let cluster = with_settings(&settings).start();
    let mut client = cluster.client(1);
    let error = wait_error(&mut client, "in");
    // The source restarts after 1 s and again after 3 s.
    let until = crate::support::now_ms() + 5_000;
    wait_for("two more attempts", || {
        assert_eq!(bridge(&mut client, "in")?["error"], error);
        (crate::support::now_ms() > until).then_some(())
    });
    block_on(admin(broker).delete_topics(&["stuck_rejected"], &AdminOptions::new())).unwrap();
    wait_healthy(&mut client, "in");
    assert_eq!(bridge(&mut client, "in").unwrap()["rejected"], 1);
}

fn partitions_like_java(broker: &Server) {
    /// The partition that Java's producer chooses among three, for the keys `order-0` to `order-11`.
    const JAVA: [i32; 12] = [1, 1, 0, 0, 2, 2, 0, 1, 2, 1, 0, 0];
    create_topics(broker, &["keyed"]);
    let settings = format!(
        "[targets.out]\ntype = 'kafka'\nbrokers = ['127.0.0.1:{}']\ntopic = 'keyed'\npartitioner = 'java'",
        broker.port
    );
    assert_eq!(bridge_command("check", &settings).code, Some(0));
    let cluster = with_settings(&settings).start();
    for n in 0..JAVA.len() {
        let task = json!({ "app": "shop", "id": format!("order-{n}"), "target": { "invoke": "out.send" } });
        cluster
            .client(1)
            .post("/v1/tasks", &task)
            .unwrap()
            .expect(201);
    }
    let sent = wait_for("all records", || {
        Some(consume(broker, "keyed")).filter(|sent| sent.len() >= JAVA.len())
    });
    assert_eq!(sent.len(), JAVA.len(), "the check wrote nothing");
    for record in sent {
        let n: usize = std::str::from_utf8(&record.key().unwrap()["order-".len()..])
            .unwrap()
            .parse()
            .unwrap();
        assert_eq!(record.partition(), JAVA[n], "order-{n}");
    }
}
