//! Client configuration and topic metadata, shared by the Kafka source, sink and target.

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use std::time::Duration;

use crate::bridge::error::{ConfigError, KafkaBridgeError};
use crate::bridge::settings::{Client, KafkaTopic, client};

/// Timeout for requests to a broker.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Producer settings that prevent loss and reordering. An unreachable broker is reported after 30
/// seconds.
pub const PRODUCER_DEFAULTS: [(&str, &str); 3] = [
    ("enable.idempotence", "true"),
    ("message.timeout.ms", "30000"),
    ("linger.ms", "5"),
];

/// Checks that a topic exists.
pub async fn find_topic(settings: &KafkaTopic) -> Result<(), KafkaBridgeError> {
    let config = config(&settings.brokers, &PRODUCER_DEFAULTS, &settings.client)?;
    let topic = settings.topic.clone();
    let find = move || {
        let consumer: BaseConsumer = config.create()?;
        partitions(&consumer, &topic).map(drop)
    };
    tokio::task::spawn_blocking(find).await?
}

/// Builds the librdkafka configuration. The user's settings override `defaults`.
pub fn config(
    brokers: &[String],
    defaults: &[(&str, &str)],
    overrides: &Client,
) -> Result<ClientConfig, ConfigError> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", brokers.join(","));
    config.set("client.id", "horolog");
    for (name, value) in defaults {
        config.set(*name, *value);
    }
    for (name, value) in client(overrides)? {
        config.set(name, value);
    }
    Ok(config)
}

/// Returns the partitions of a topic. Blocks on a broker request.
pub fn partitions(consumer: &impl Consumer, topic: &str) -> Result<Vec<i32>, KafkaBridgeError> {
    let metadata = consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT);
    let metadata = metadata.map_err(|source| KafkaBridgeError::Topic {
        topic: topic.to_owned(),
        source,
    })?;
    let found = metadata.topics().iter().find(|found| found.name() == topic);
    let found = found.filter(|found| found.error().is_none() && !found.partitions().is_empty());
    let found = found.ok_or_else(|| KafkaBridgeError::UnknownTopic {
        topic: topic.to_owned(),
    })?;
    Ok(found.partitions().iter().map(|one| one.id()).collect())
}
