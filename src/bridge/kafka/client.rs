//! Client configuration and topic metadata, shared by the Kafka source, sink and target.

use rdkafka::ClientConfig;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use std::ops::Deref;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use crate::bridge::error::{ConfigError, KafkaBridgeError};
use crate::bridge::settings::{Client, client};

/// Timeout for requests to a broker.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Producer settings that prevent loss and reordering. An unreachable broker is reported after 30
/// seconds. The size of a record is left for its topic to limit.
pub const PRODUCER_DEFAULTS: [(&str, &str); 4] = [
    ("message.max.bytes", "1000000000"),
    ("enable.idempotence", "true"),
    ("message.timeout.ms", "30000"),
    ("linger.ms", "5"),
];

/// Consumer settings: manual commits, no automatic offset reset, and at most 16 MiB of read-ahead.
pub const CONSUMER_DEFAULTS: [(&str, &str); 4] = [
    ("enable.auto.commit", "false"),
    ("auto.offset.reset", "error"),
    ("queued.max.messages.kbytes", "16384"),
    ("enable.partition.eof", "false"),
];

/// A client that is dropped on a thread of its own, because closing it can block for as long as its
/// broker is unreachable.
pub struct DetachedClient<T: Send + Sync + 'static> {
    client: Arc<T>,
    /// Dropping this lets the thread release its reference.
    _closed: mpsc::Sender<()>,
}

impl<T: Send + Sync + 'static> DetachedClient<T> {
    pub fn new(client: T) -> DetachedClient<T> {
        let client = Arc::new(client);
        let (_closed, wait) = mpsc::channel();
        let last = client.clone();
        // If no thread can be spawned, the client is closed in place.
        let _ = std::thread::Builder::new()
            .name("kafka-close".into())
            .spawn(move || {
                let _ = wait.recv();
                drop(last);
            });
        DetachedClient { client, _closed }
    }

    /// Runs blocking broker requests.
    pub async fn blocking<R: Send + 'static>(
        &self,
        requests: impl FnOnce(&T) -> Result<R, KafkaBridgeError> + Send + 'static,
    ) -> Result<R, KafkaBridgeError> {
        let client = self.client.clone();
        tokio::task::spawn_blocking(move || requests(&client)).await?
    }
}

impl<T: Send + Sync + 'static> Deref for DetachedClient<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.client
    }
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
    // An OpenSSL that is built from source does not know where the system keeps its CA certificates.
    let has_ca_variable = ["SSL_CERT_FILE", "SSL_CERT_DIR"]
        .into_iter()
        .any(|name| std::env::var_os(name).is_some());
    if cfg!(feature = "kafka-tls") && !has_ca_variable {
        config.set("ssl.ca.location", "probe");
    }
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
    let error = found
        .and_then(|found| found.error())
        .map(RDKafkaErrorCode::from);
    if let Some(code) = error.filter(|code| *code != RDKafkaErrorCode::UnknownTopicOrPartition) {
        let topic = topic.to_owned();
        let source = KafkaError::MetadataFetch(code);
        return Err(KafkaBridgeError::Topic { topic, source });
    }
    let found = found.filter(|found| !found.partitions().is_empty());
    let found = found.ok_or_else(|| KafkaBridgeError::UnknownTopic {
        topic: topic.to_owned(),
    })?;
    Ok(found.partitions().iter().map(|one| one.id()).collect())
}

/// Returns whether the broker will never accept this record, although it may accept others.
pub fn is_unacceptable(error: &KafkaError) -> bool {
    use RDKafkaErrorCode::{InvalidRecord, MessageBatchTooLarge, MessageSizeTooLarge};
    matches!(
        error.rdkafka_error_code(),
        Some(MessageSizeTooLarge | MessageBatchTooLarge | InvalidRecord)
    )
}
