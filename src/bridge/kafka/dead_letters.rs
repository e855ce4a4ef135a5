//! The topic to which a Kafka source copies invalid records.

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::util::Timeout;

use super::client::{DetachedClient, PRODUCER_DEFAULTS, REQUEST_TIMEOUT, config, is_unacceptable};
use super::probe::KafkaProbe;
use crate::bridge::error::{ConfigError, KafkaBridgeError};
use crate::bridge::record::source::SourceRecord;
use crate::bridge::settings::KafkaTopics;
use crate::bridge::source::DeadLetter;

/// Maximum length of the reason in a dead letter's header, in characters.
const REASON_MAX: usize = 1_000;
/// Asks the broker for its default number of partitions or replicas.
const BROKER_DEFAULT: i32 = -1;

pub struct DeadLetterTopic {
    pub name: String,
    config: ClientConfig,
    producer: FutureProducer,
}

impl DeadLetterTopic {
    pub fn new(settings: &KafkaTopics) -> Result<DeadLetterTopic, KafkaBridgeError> {
        let first = settings.topics.first().ok_or(ConfigError::NoTopics)?;
        let config = config(&settings.brokers, &PRODUCER_DEFAULTS, &settings.client)?;
        Ok(DeadLetterTopic {
            name: settings
                .dead_letters
                .clone()
                .unwrap_or_else(|| format!("{first}.rejected")),
            producer: config.create()?,
            config,
        })
    }

    /// Creates the topic unless it exists, or with `validate_only` checks that this is permitted.
    /// Returns whether it existed.
    pub async fn ensure_exists(
        &self,
        probe: &DetachedClient<KafkaProbe>,
        validate_only: bool,
    ) -> Result<bool, KafkaBridgeError> {
        let name = self.name.clone();
        match probe.blocking(move |probe| probe.partitions(&name)).await {
            Err(KafkaBridgeError::UnknownTopic { .. }) => {}
            found => return found.map(|_| true),
        }
        let admin = DetachedClient::new(self.config.create::<AdminClient<DefaultClientContext>>()?);
        let topic = NewTopic::new(
            &self.name,
            BROKER_DEFAULT,
            TopicReplication::Fixed(BROKER_DEFAULT),
        );
        let options = AdminOptions::new()
            .validate_only(validate_only)
            .request_timeout(Some(REQUEST_TIMEOUT));
        let created = admin.create_topics([&topic], &options);
        match created.await?.pop() {
            Some(Err((topic, reason))) if reason != RDKafkaErrorCode::TopicAlreadyExists => {
                Err(KafkaBridgeError::NoDeadLetterTopic { topic, reason })
            }
            _ => Ok(false),
        }
    }

    pub async fn send(
        &self,
        letters: &[DeadLetter<'_>],
        probe: &DetachedClient<KafkaProbe>,
    ) -> Result<(), KafkaBridgeError> {
        self.ensure_exists(probe, false).await?;
        let copies = letters
            .iter()
            .map(|(record, reason)| self.copy(record, reason));
        let results = futures::future::join_all(copies).await;
        for ((record, reason), result) in letters.iter().zip(results) {
            let result = match result {
                Err(error) if is_unacceptable(&error) => self.copy_alone(record, reason).await,
                result => result,
            };
            result.map_err(|source| KafkaBridgeError::DeadLetter {
                topic: self.name.clone(),
                source,
            })?;
        }
        Ok(())
    }

    /// Retries a record that may have been rejected for another in its batch. If the topic does not
    /// accept it, writes a letter that only refers to it.
    async fn copy_alone(&self, record: &SourceRecord, reason: &str) -> Result<(), KafkaError> {
        match self.copy(record, reason).await {
            Err(error) if is_unacceptable(&error) => {
                let reference = SourceRecord {
                    name: record.name.clone(),
                    key: Some(record.name.clone().into()),
                    value: Some(Vec::new()),
                    headers: vec![("horolog-omitted".to_owned(), error.to_string().into())],
                    ..SourceRecord::default()
                };
                self.copy(&reference, reason).await
            }
            result => result,
        }
    }

    async fn copy(&self, record: &SourceRecord, reason: &str) -> Result<(), KafkaError> {
        let reason: String = reason.chars().take(REASON_MAX).collect();
        let own = record
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_slice()));
        let added = [
            ("horolog-reason", reason.as_bytes()),
            ("horolog-record", record.name.as_bytes()),
        ];
        // A null value would delete earlier letters with this key from a compacted topic.
        let tombstone = record
            .value
            .is_none()
            .then_some(("horolog-tombstone", &b"true"[..]));
        let headers = own.chain(added).chain(tombstone);
        let headers = headers.fold(OwnedHeaders::new(), |all, (key, value)| {
            all.insert(Header {
                key,
                value: Some(value),
            })
        });
        let mut letter = FutureRecord::to(&self.name)
            .headers(headers)
            .payload(record.value.as_deref().unwrap_or_default());
        letter.key = record.key.as_deref();
        let sent = self.producer.send(letter, Timeout::Never).await;
        sent.map(drop).map_err(|(error, _)| error)
    }
}
