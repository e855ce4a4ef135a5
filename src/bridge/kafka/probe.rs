//! Inspects topics through a consumer of its own, so that its requests do not wait behind the
//! source's long polls. All methods block.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers as _, Message as _};
use rdkafka::{Offset, TopicPartitionList};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::client::{CONSUMER_DEFAULTS, REQUEST_TIMEOUT, config, partitions};
use crate::api::bridges::reader::ReaderAnchor;
use crate::bridge::backlog::positions::{Position, PositionRun, run_of};
use crate::bridge::error::KafkaBridgeError;
use crate::bridge::record::id::fingerprint;
use crate::bridge::record::source::SourceRecord;
use crate::bridge::settings::KafkaTopics;
use crate::model::Time;

/// A longer gap between two runs of records is skipped instead of read.
const SEEK_DISTANCE: i64 = 1_000;

/// The offsets of a partition's first record and of its next one, by partition number.
pub type Watermarks = BTreeMap<i32, (i64, i64)>;

pub struct KafkaProbe(BaseConsumer);

/// Returns the name under which a partition's offset is saved, such as `orders/0`.
pub fn partition_name(topic: &str, partition: i32) -> String {
    format!("{topic}/{partition}")
}

/// Returns the offset of the record at a position.
pub fn offset_of(position: Position) -> i64 {
    i64::try_from(position.1).unwrap_or(i64::MAX) - 1
}

impl KafkaProbe {
    pub fn new(settings: &KafkaTopics) -> Result<KafkaProbe, KafkaBridgeError> {
        let mut config = config(&settings.brokers, &CONSUMER_DEFAULTS, &settings.client)?;
        config
            .set("group.id", &settings.group)
            .set("enable.partition.eof", "true")
            .set("fetch.wait.max.ms", "10")
            .set("fetch.queue.backoff.ms", "10")
            // A broker always returns at least one batch, which is all that a probe needs.
            .set("max.partition.fetch.bytes", "1024")
            .set("queued.min.messages", "1");
        Ok(KafkaProbe(config.create()?))
    }

    /// Reads the records in `runs` that still exist, with a consumer that fetches many at a time.
    pub fn read_runs(
        &self,
        settings: &KafkaTopics,
        (topic, partition): (&str, i32),
        runs: &[PositionRun],
    ) -> Result<Vec<SourceRecord>, KafkaBridgeError> {
        let marks = self.0.fetch_watermarks(topic, partition, REQUEST_TIMEOUT);
        let (low, high) = marks.map_err(|source| topic_error(topic, source))?;
        let consumer: BaseConsumer =
            config(&settings.brokers, &CONSUMER_DEFAULTS, &settings.client)?
                .set("group.id", &settings.group)
                .set("enable.partition.eof", "true")
                .set("fetch.wait.max.ms", "10")
                .create()?;
        let mut records = Vec::new();
        let mut next: Option<i64> = None;
        for run in runs {
            let first = offset_of(run.first).max(low);
            let last = offset_of(run.last).min(high - 1);
            if first > last {
                continue;
            }
            if next.is_none_or(|next| first - next > SEEK_DISTANCE) {
                let mut assignment = TopicPartitionList::new();
                assignment.add_partition_offset(topic, partition, Offset::Offset(first))?;
                consumer.assign(&assignment)?;
            }
            while next.is_none_or(|next| next <= last) {
                let message = match consumer.poll(REQUEST_TIMEOUT) {
                    Some(Ok(message)) => message,
                    Some(Err(KafkaError::PartitionEOF(_))) => return Ok(records),
                    Some(Err(source)) => return Err(topic_error(topic, source)),
                    None => {
                        let topic = topic.to_owned();
                        return Err(KafkaBridgeError::ReadTimeout { topic });
                    }
                };
                let after = message.offset() + 1;
                next = Some(after);
                if run_of(runs, Position(0, after as u64)).is_some() {
                    records.push(to_source_record(&message));
                }
            }
        }
        Ok(records)
    }

    pub fn partitions(&self, topic: &str) -> Result<Vec<i32>, KafkaBridgeError> {
        partitions(&self.0, topic)
    }

    pub fn watermarks(&self, topic: &str) -> Result<Watermarks, KafkaBridgeError> {
        let fetch = |partition| {
            let marks = self.0.fetch_watermarks(topic, partition, REQUEST_TIMEOUT);
            Ok((
                partition,
                marks.map_err(|source| topic_error(topic, source))?,
            ))
        };
        self.partitions(topic)?.into_iter().map(fetch).collect()
    }

    /// Returns the offsets that the consumer group has committed.
    pub fn committed(
        &self,
        topic: &str,
        marks: &Watermarks,
    ) -> Result<BTreeMap<i32, i64>, KafkaBridgeError> {
        let found = self
            .0
            .committed_offsets(list(topic, marks, Offset::Invalid)?, REQUEST_TIMEOUT);
        Ok(offsets(&found?))
    }

    /// Returns the offset of each partition's first record at or after `time`, if it has one.
    pub fn offsets_at(
        &self,
        topic: &str,
        marks: &Watermarks,
        time: Time,
    ) -> Result<BTreeMap<i32, i64>, KafkaBridgeError> {
        let time = Offset::Offset(i64::try_from(time.0).unwrap_or(i64::MAX));
        let found = self
            .0
            .offsets_for_times(list(topic, marks, time)?, REQUEST_TIMEOUT);
        Ok(offsets(&found?))
    }

    /// Reads up to `max` records of a partition from `offset` on, and returns the last with its
    /// offset.
    pub fn read(
        &self,
        topic: &str,
        partition: i32,
        offset: i64,
        max: usize,
    ) -> Result<Option<(i64, SourceRecord)>, KafkaBridgeError> {
        // Discard connection errors that have accumulated since the last read.
        while self.0.poll(Duration::ZERO).is_some() {}
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(topic, partition, Offset::Offset(offset))?;
        self.0.assign(&assignment)?;
        let mut last = Ok(None);
        for _ in 0..max {
            last = match self.0.poll(REQUEST_TIMEOUT) {
                Some(Ok(message)) => Ok(Some((message.offset(), to_source_record(&message)))),
                Some(Err(KafkaError::PartitionEOF(_))) => break,
                Some(Err(source)) => Err(topic_error(topic, source)),
                None => Err(KafkaBridgeError::ReadTimeout {
                    topic: topic.to_owned(),
                }),
            };
            if last.is_err() {
                break;
            }
        }
        self.0.unassign()?;
        last
    }

    /// Returns a topic's current anchor, and whether the topic was recreated since `known` was its
    /// anchor.
    ///
    /// The client library does not expose topic ids. But within one topic, the beginning of a
    /// partition only moves forward and its first record never changes.
    pub fn anchor(
        &self,
        topic: &str,
        marks: &Watermarks,
        known: Option<ReaderAnchor>,
    ) -> Result<(Option<ReaderAnchor>, bool), KafkaBridgeError> {
        if let Some(known) = known
            && let Some(marks) = marks.get(&known.partition).filter(|(_, high)| *high > 0)
        {
            let current = self
                .beginning(topic, known.partition, marks.0)?
                .unwrap_or(known);
            return Ok((Some(current), is_recreated(known, current)));
        }
        for (partition, (low, _)) in marks.iter().filter(|(_, (_, high))| *high > 0) {
            if let Some(anchor) = self.beginning(topic, *partition, *low)? {
                return Ok((Some(anchor), known.is_some()));
            }
        }
        Ok((None, known.is_some()))
    }

    fn beginning(
        &self,
        topic: &str,
        partition: i32,
        low: i64,
    ) -> Result<Option<ReaderAnchor>, KafkaBridgeError> {
        if low > 0 {
            return Ok(Some(ReaderAnchor {
                partition,
                offset: low,
                fingerprint: None,
            }));
        }
        let first = self.read(topic, partition, 0, 1)?;
        Ok(first.map(|(offset, record)| ReaderAnchor {
            partition,
            offset,
            fingerprint: Some(fingerprint(&record, 0) as u32),
        }))
    }
}

fn is_recreated(known: ReaderAnchor, current: ReaderAnchor) -> bool {
    match (known.fingerprint, current.fingerprint) {
        // Retention has deleted records. Replicas may disagree slightly about how many.
        (_, None) => false,
        (None, Some(_)) => true,
        // Compaction may have removed the known record.
        (Some(before), Some(now)) => match current.offset.cmp(&known.offset) {
            Ordering::Less => true,
            Ordering::Equal => before != now,
            Ordering::Greater => false,
        },
    }
}

fn topic_error(topic: &str, source: KafkaError) -> KafkaBridgeError {
    KafkaBridgeError::Topic {
        topic: topic.to_owned(),
        source,
    }
}

fn list(topic: &str, marks: &Watermarks, offset: Offset) -> Result<TopicPartitionList, KafkaError> {
    let mut list = TopicPartitionList::new();
    marks
        .keys()
        .try_for_each(|partition| list.add_partition_offset(topic, *partition, offset))?;
    Ok(list)
}

fn offsets(list: &TopicPartitionList) -> BTreeMap<i32, i64> {
    let elements = list.elements();
    let known = elements
        .iter()
        .filter_map(|element| match element.offset() {
            Offset::Offset(offset) => Some((element.partition(), offset)),
            _ => None,
        });
    known.collect()
}

pub fn to_source_record(message: &BorrowedMessage<'_>) -> SourceRecord {
    let topic = message.topic();
    let partition = message.partition();
    let offset = message.offset();
    let headers = message.headers().into_iter().flat_map(|all| {
        // The library panics on a name that is not UTF-8. No template could refer to that header.
        (0..all.count())
            .filter_map(move |n| catch_unwind(AssertUnwindSafe(|| all.try_get(n))).ok()?)
    });
    let at = message.timestamp().to_millis();
    SourceRecord {
        offset: (partition_name(topic, partition), (offset + 1).to_string()),
        name: format!("{topic}-{partition}-{offset}"),
        key: message.key().map(Into::into),
        value: message.payload().map(Into::into),
        headers: headers
            .map(|header| {
                (
                    header.key.to_owned(),
                    header.value.unwrap_or_default().into(),
                )
            })
            .collect(),
        at: at.and_then(|at| Some(Time(u64::try_from(at).ok()?))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_and_compaction_are_not_recreation() {
        let anchor = |(offset, fingerprint)| ReaderAnchor {
            partition: 0,
            offset,
            fingerprint,
        };
        for (known, current, expected) in [
            ((0, Some(1)), (0, Some(1)), false),
            ((0, Some(1)), (500, None), false),
            ((500, None), (480, None), false),
            ((0, Some(1)), (7, Some(2)), false),
            ((0, Some(1)), (0, Some(2)), true),
            ((7, Some(2)), (0, Some(3)), true),
            ((500, None), (0, Some(1)), true),
        ] {
            assert_eq!(
                is_recreated(anchor(known), anchor(current)),
                expected,
                "{known:?} {current:?}"
            );
        }
    }
}
