//! `bridge check` and `bridge create` for Kafka.

use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::BaseConsumer;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::util::Timeout;

use super::client::{
    DetachedClient, PRODUCER_DEFAULTS, REQUEST_TIMEOUT, config, is_unacceptable, partitions,
};
use super::dead_letters::DeadLetterTopic;
use super::probe::KafkaProbe;
use super::source::to_record;
use crate::bridge::error::KafkaBridgeError;
use crate::bridge::record::id::IdentifiedRecord;
use crate::bridge::settings::{Client, KafkaTopic, KafkaTopics};

/// How far from a partition's end to look for a record. The last offsets may be transaction markers.
const PREVIEW_WINDOW: usize = 50;
/// The permission to write is not tested on a topic that accepts larger records than this.
const WRITE_TEST_BYTES_MAX: usize = 64 << 20;

/// Tests reading every topic and writing dead letters. Returns a recent record, if there is one.
pub async fn check_source(
    settings: &KafkaTopics,
    bridge: &str,
) -> Result<Option<IdentifiedRecord>, KafkaBridgeError> {
    let dead_letters = DeadLetterTopic::new(settings)?;
    let probe = DetachedClient::new(KafkaProbe::new(settings)?);
    let topics = settings.topics.clone();
    let read = move |probe: &KafkaProbe| {
        let mut found = None;
        for topic in &topics {
            let marks = probe.watermarks(topic)?;
            probe.committed(topic, &marks)?;
            for (partition, (low, high)) in marks {
                let last = probe.read(
                    topic,
                    partition,
                    low.max(high - PREVIEW_WINDOW as i64),
                    PREVIEW_WINDOW,
                )?;
                if last.is_some() {
                    found = found.or(last);
                    break;
                }
            }
        }
        Ok(found)
    };
    let found = probe.blocking(read).await?;
    if dead_letters.ensure_exists(&probe, true).await? {
        check_write(&settings.brokers, &settings.client, &dead_letters.name).await?;
    }
    Ok(found.map(|(_, record)| to_record(record, bridge, false)))
}

pub async fn create_dead_letter_topic(settings: &KafkaTopics) -> Result<(), KafkaBridgeError> {
    let probe = DetachedClient::new(KafkaProbe::new(settings)?);
    DeadLetterTopic::new(settings)?
        .ensure_exists(&probe, false)
        .await
        .map(drop)
}

/// Checks that the topic of a sink or target exists and may be written.
pub async fn check_destination(settings: &KafkaTopic) -> Result<(), KafkaBridgeError> {
    let config = config(&settings.brokers, &[], &settings.client)?;
    let consumer = DetachedClient::new(config.create::<BaseConsumer>()?);
    let topic = settings.topic.clone();
    consumer
        .blocking(move |consumer| partitions(consumer, &topic))
        .await?;
    check_write(&settings.brokers, &settings.client, &settings.topic).await
}

/// Tests the permission to write without writing: it sends a record that is too large for the topic,
/// which a broker checks only after the permission. Passes if the topic's limit cannot be read.
async fn check_write(
    brokers: &[String],
    client: &Client,
    topic: &str,
) -> Result<(), KafkaBridgeError> {
    let mut config = config(brokers, &PRODUCER_DEFAULTS, client)?;
    let admin = DetachedClient::new(config.create::<AdminClient<DefaultClientContext>>()?);
    let options = AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT));
    let resource = ResourceSpecifier::Topic(topic);
    let described = admin.describe_configs([&resource], &options);
    let described = described.await.ok().and_then(|mut all| all.pop()?.ok());
    let limit = described.and_then(|found| {
        found
            .get("max.message.bytes")?
            .value
            .as_ref()?
            .parse::<usize>()
            .ok()
    });
    let Some(limit) = limit.filter(|limit| *limit <= WRITE_TEST_BYTES_MAX) else {
        return Ok(());
    };
    config
        .set("compression.type", "none")
        .set("compression.codec", "none")
        .set("enable.idempotence", "false");
    let producer: FutureProducer = config.create()?;
    let value = vec![0; limit + 1];
    let record = FutureRecord::<(), _>::to(topic).payload(&value);
    match producer.send(record, Timeout::Never).await {
        Err((source, _)) if !is_unacceptable(&source) => Err(KafkaBridgeError::Topic {
            topic: topic.to_owned(),
            source,
        }),
        _ => Ok(()),
    }
}
