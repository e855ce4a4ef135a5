//! Kafka source, sink and target, using librdkafka.
//!
//! The source assigns partitions itself instead of joining a consumer group, because the log
//! decides which node reads and from which offset. No rebalance can therefore revoke partitions
//! while the cluster is busy. Offsets are committed to the group only for tools that monitor lag.

mod sink;
mod source;

use rdkafka::ClientConfig;
use rdkafka::consumer::BaseConsumer;

use super::settings::{Client, KafkaTopic, client};

pub use sink::{KafkaSink, KafkaTarget};
pub use source::{KafkaSource, peek};

/// Checks that a topic exists.
pub async fn find_topic(settings: &KafkaTopic) -> Result<(), String> {
    let config = config(&settings.brokers, &PRODUCER_DEFAULTS, &settings.client)?;
    let topic = settings.topic.clone();
    let find = move || {
        let consumer: BaseConsumer = config.create().map_err(|error| error.to_string())?;
        source::partitions(&consumer, &topic).map(drop)
    };
    let found = tokio::task::spawn_blocking(find).await;
    found.map_err(|error| error.to_string())?
}

/// Builds the librdkafka configuration. The user's settings override `defaults`.
fn config(
    brokers: &[String],
    defaults: &[(&str, &str)],
    overrides: &Client,
) -> Result<ClientConfig, String> {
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

/// Producer settings that prevent loss and reordering. An unreachable broker is reported after 30
/// seconds.
const PRODUCER_DEFAULTS: [(&str, &str); 3] = [
    ("enable.idempotence", "true"),
    ("message.timeout.ms", "30000"),
    ("linger.ms", "5"),
];
