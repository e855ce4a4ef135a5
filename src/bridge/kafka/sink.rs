//! A sink that publishes change-feed events to a Kafka topic, keyed by task.

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};

use super::client::{PRODUCER_DEFAULTS, config, is_unacceptable};
use crate::api::{Compat, to_legacy_record};
use crate::bridge::context::BRIDGE_ACTOR;
use crate::bridge::error::KafkaBridgeError;
use crate::bridge::record::mapping::Format;
use crate::bridge::settings::KafkaTopic;
use crate::bridge::sink::{Sink, SinkEvent};
use crate::bridge::source_loop::CLUSTER_ID_HEADER;
use crate::model::{News, RowKind, Spec};

/// A sink that writes one Kafka record per change-feed event.
pub struct KafkaSink {
    producer: FutureProducer,
    topic: String,
    /// The legacy field names, if records are written in the legacy format.
    compat: Option<Compat>,
}

/// Encodes the task in a change-feed event as a message of the legacy scheduler, if possible.
/// Returns `None` if the event is the submit of a task by a bridge, because the system that the
/// task came from already has it.
fn legacy_record(compat: &Compat, news: &News) -> Option<String> {
    let task = news.task()?;
    if let News::Task(change) = news
        && change.1.kind == RowKind::Submitted
        && change.1.by.as_deref() == Some(BRIDGE_ACTOR)
    {
        return None;
    }
    let spec = Spec::decode(&task.spec).ok()?;
    to_legacy_record(compat, &task.key, Some(task.due), &spec)
}

impl KafkaSink {
    pub fn open(settings: &KafkaTopic, compat: &Compat) -> Result<KafkaSink, KafkaBridgeError> {
        let config = config(&settings.brokers, &PRODUCER_DEFAULTS, &settings.client)?;
        Ok(KafkaSink {
            producer: config.create()?,
            topic: settings.topic.clone(),
            compat: (settings.format == Format::Old).then(|| compat.clone()),
        })
    }
}

impl Sink for KafkaSink {
    type Error = KafkaBridgeError;

    async fn send(&mut self, events: &[SinkEvent]) -> Result<u64, KafkaBridgeError> {
        let mut sent = Vec::with_capacity(events.len());
        for event in events {
            let task = event.news.task();
            let key = match (task, &self.compat) {
                (Some(task), None) => task.key.to_string(),
                (Some(task), Some(_)) => task.key.id.to_string(),
                (None, _) => event.news.app().to_owned(),
            };
            let (value, media_type) = match &self.compat {
                // Send the whole event as the record's value, which CloudEvents calls "structured
                // content mode".
                None => (event.json.clone(), "application/cloudevents+json"),
                Some(compat) => match legacy_record(compat, &event.news) {
                    Some(record) => (record, "application/json"),
                    None => continue,
                },
            };
            let cluster_id = event.id.split('/').next().unwrap_or_default();
            let headers = [
                ("content-type", media_type),
                ("ce_id", &event.id),
                (CLUSTER_ID_HEADER, cluster_id),
            ];
            let headers = headers
                .into_iter()
                .fold(OwnedHeaders::new(), |all, (key, value)| {
                    let value = Some(value);
                    all.insert(Header { key, value })
                });
            let record = FutureRecord::to(&self.topic)
                .key(&key)
                .payload(&value)
                .headers(headers);
            let queued = self.producer.send_result(record);
            sent.push((event, queued.map_err(|(error, _)| error)));
        }
        let mut skipped = 0;
        for (event, queued) in sent {
            let result = match queued {
                Ok(delivery) => delivery
                    .await
                    .map_err(|_| KafkaBridgeError::ProducerClosed)?
                    .map_err(|(error, _)| error),
                Err(error) => Err(error),
            };
            match result {
                Ok(_) => {}
                Err(error) if is_unacceptable(&error) => {
                    tracing::error!(
                        event = event.id,
                        "skipping an event that topic {} rejects: {error}",
                        self.topic
                    );
                    skipped += 1;
                }
                Err(source) => {
                    return Err(KafkaBridgeError::Topic {
                        topic: self.topic.clone(),
                        source,
                    });
                }
            }
        }
        Ok(skipped)
    }
}
