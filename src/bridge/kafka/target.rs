//! A target that publishes a task to a Kafka topic when it is due.

use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::util::Timeout;

use super::client::{PRODUCER_DEFAULTS, config};
use crate::bridge::error::KafkaBridgeError;
use crate::bridge::settings::KafkaTopic;

/// A Kafka topic that due tasks are published to.
pub struct KafkaTarget {
    producer: FutureProducer,
    topic: String,
}

impl KafkaTarget {
    pub fn open(settings: &KafkaTopic) -> Result<KafkaTarget, KafkaBridgeError> {
        let config = config(&settings.brokers, &PRODUCER_DEFAULTS, &settings.client)?;
        Ok(KafkaTarget {
            producer: config.create()?,
            topic: settings.topic.clone(),
        })
    }

    /// Publishes a record and waits for the broker's acknowledgement.
    pub async fn send(&self, key: &str, value: &str) -> Result<(), KafkaBridgeError> {
        let record = FutureRecord::to(&self.topic).key(key).payload(value);
        let sent = self.producer.send(record, Timeout::Never).await;
        sent.map(drop)
            .map_err(|(source, _)| KafkaBridgeError::Topic {
                topic: self.topic.clone(),
                source,
            })
    }
}
