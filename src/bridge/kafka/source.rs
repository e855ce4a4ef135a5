//! Consumes Kafka topics and turns their records into tasks.

use futures::FutureExt as _;
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::message::{BorrowedMessage, Message as _};
use rdkafka::{Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

use super::client::{CONSUMER_DEFAULTS, DetachedClient, config};
use super::dead_letters::DeadLetterTopic;
use super::probe::{KafkaProbe, offset_of, partition_name, to_source_record};
use super::start_offsets::{StartPosition, TopicPosition, locate};
use crate::api::bridges::reader::ReaderState;
use crate::bridge::backlog::positions::{PositionRun, waiting_in};
use crate::bridge::claim::{BridgeClaim, StopReason};
use crate::bridge::error::KafkaBridgeError;
use crate::bridge::record::id::IdentifiedRecord;
use crate::bridge::record::source::SourceRecord;
use crate::bridge::seek::Seek;
use crate::bridge::settings::KafkaTopics;
use crate::bridge::source::{DeadLetter, Source};
use crate::bridge::source_loop::BATCH_BYTES;

/// Maximum number of records per batch.
const BATCH_MAX: usize = 1_000;
/// How often to refresh the end offsets, and to look for new partitions and recreated topics.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait for the first record of a batch.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// A source that reads every partition of the configured topics.
pub struct KafkaSource {
    settings: KafkaTopics,
    consumer: DetachedClient<StreamConsumer>,
    probe: DetachedClient<KafkaProbe>,
    dead_letters: DeadLetterTopic,
    /// By topic, the next offsets to read, and the end offsets at the last refresh.
    topics: BTreeMap<String, TopicPosition>,
    refresh_at: Instant,
}

/// Wraps a record that `bridge` has read.
pub fn to_record(data: SourceRecord, bridge: &str, is_old: bool) -> IdentifiedRecord {
    // The record's timestamp tells it from an earlier one at its offset, so the id needs no generation.
    let position = data.name.clone();
    IdentifiedRecord::at(data, bridge, &position, (!is_old).then_some(0))
}

impl KafkaSource {
    /// Connects and resumes from the saved offsets, or from the position that an operator
    /// requested.
    pub async fn open(
        settings: &KafkaTopics,
        claim: &mut BridgeClaim,
    ) -> Result<KafkaSource, StopReason> {
        let dead_letters = DeadLetterTopic::new(settings)?;
        let mut consumer = config(&settings.brokers, &CONSUMER_DEFAULTS, &settings.client)?;
        let consumer = consumer.set("group.id", &settings.group).create();
        let mut source = KafkaSource {
            settings: settings.clone(),
            consumer: DetachedClient::new(consumer.map_err(KafkaBridgeError::Client)?),
            probe: DetachedClient::new(KafkaProbe::new(settings)?),
            dead_letters,
            topics: BTreeMap::new(),
            refresh_at: Instant::now(),
        };
        source.refresh(claim).await?;
        Ok(source)
    }

    async fn start_of(
        &self,
        topic: &str,
        claim: &BridgeClaim,
    ) -> Result<StartPosition, StopReason> {
        if let Some(seek) = Seek::pending(&claim.status) {
            return Ok(StartPosition::Requested(seek));
        }
        let saved = claim.status.places.iter().filter_map(|(name, offset)| {
            let partition = name.strip_prefix(topic)?.strip_prefix('/')?;
            Some((partition.parse().ok()?, offset.parse().ok()?))
        });
        let saved: BTreeMap<i32, i64> = saved.collect();
        if !saved.is_empty() {
            return Ok(StartPosition::Saved(saved));
        }
        let is_shared = claim
            .shares_group(&self.settings.group, &partition_name(topic, 0))
            .await?;
        Ok(StartPosition::First {
            begin: self.settings.begin,
            inherit: !is_shared,
        })
    }

    /// Brings the offsets in line with the topics as they are now. Every record that was read must
    /// have its offset in the status.
    async fn refresh(&mut self, claim: &mut BridgeClaim) -> Result<(), StopReason> {
        let mut status = claim.status.clone();
        let switches_ids = status.reader.generation.is_none() && claim.has_new_ids;
        let mut topics = BTreeMap::new();
        let mut failure = None;
        for topic in &self.settings.topics {
            let start = self.start_of(topic, claim).await?;
            let is_first = matches!(start, StartPosition::First { .. });
            let saved = match &start {
                StartPosition::Saved(saved) => saved.clone(),
                _ => BTreeMap::new(),
            };
            let name = topic.clone();
            let known = status.reader.anchors.get(topic).copied();
            let position = match self
                .probe
                .blocking(move |probe| locate(probe, &name, &start, known))
                .await
            {
                Ok(position) => position,
                Err(error @ KafkaBridgeError::UnknownTopic { .. }) => {
                    if is_first {
                        // All records of a topic that is created later are new.
                        claim
                            .status
                            .places
                            .insert(partition_name(topic, 0), "0".to_owned());
                    }
                    failure = Some(error);
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            let reader = &mut status.reader;
            for (partition, offset) in &position.offsets {
                let continues = saved.get(partition).is_some_and(|saved| saved <= offset);
                if position.is_recreated || !continues {
                    reader.waiting.remove(&partition_name(topic, *partition));
                }
            }
            if position.is_recreated {
                tracing::warn!(bridge = claim.name, "topic {topic} was recreated");
                reader.old_ids_below.remove(topic);
            } else if switches_ids && !is_first {
                let ends = position.marks.values().map(|(_, high)| *high);
                reader.old_ids_below.insert(topic.clone(), ends.collect());
            }
            reader.anchors.remove(topic);
            reader
                .anchors
                .extend(position.anchor.map(|anchor| (topic.clone(), anchor)));
            topics.insert(topic.clone(), position);
        }
        if let Some(error) = failure {
            return Err(error.into());
        }
        let places = topics.iter().flat_map(|(topic, position)| {
            let offsets = position.offsets.iter();
            offsets
                .map(|(partition, offset)| (partition_name(topic, *partition), offset.to_string()))
        });
        status.places = places.collect();
        (status.reader.waiting).retain(|partition, _| status.places.contains_key(partition));
        status.from = None;
        status.reader.group = Some(self.settings.group.clone());
        let is_recreated = topics.values().any(|position| position.is_recreated);
        let has_moved =
            self.topics.is_empty() || is_recreated || status.places != claim.status.places;
        if status != claim.status || switches_ids {
            claim.status = status;
            if switches_ids {
                claim.next_generation();
            }
            claim.save_status().await?;
        }
        self.topics = topics;
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;
        if has_moved {
            self.consumer
                .assign(&self.offsets(&ReaderState::default())?)
                .map_err(KafkaBridgeError::Client)?;
        }
        Ok(())
    }

    /// Returns each partition's first offset that is unread, or that waits according to `reader`.
    fn offsets(&self, reader: &ReaderState) -> Result<TopicPartitionList, KafkaBridgeError> {
        let mut all = TopicPartitionList::new();
        for (topic, position) in &self.topics {
            for (partition, unread) in &position.offsets {
                let waiting = waiting_in(reader, &partition_name(topic, *partition)).next();
                let offset = waiting.map_or(*unread, |run| offset_of(run.first));
                all.add_partition_offset(topic, *partition, Offset::Offset(offset))?;
            }
        }
        Ok(all)
    }
}

/// Returns whether a record may have been read below feature level 11.
fn has_old_id(reader: &ReaderState, (topic, partition): (&str, i32), offset: i64) -> bool {
    let ends = reader.old_ids_below.get(topic);
    let end = ends.and_then(|ends| ends.get(usize::try_from(partition).ok()?));
    reader.generation.is_none() || end.is_some_and(|end| offset < *end)
}

/// Converts a message and advances its partition's offset.
fn accept(
    message: &BorrowedMessage<'_>,
    topics: &mut BTreeMap<String, TopicPosition>,
    claim: &BridgeClaim,
) -> IdentifiedRecord {
    let partition = (message.topic(), message.partition());
    let is_old = has_old_id(&claim.status.reader, partition, message.offset());
    if let Some(position) = topics.get_mut(message.topic()) {
        position
            .offsets
            .insert(message.partition(), message.offset() + 1);
    }
    to_record(to_source_record(message), &claim.name, is_old)
}

impl Source for KafkaSource {
    const DELETES_RECORDS: bool = false;

    async fn reread(
        &mut self,
        claim: &BridgeClaim,
        partition: &str,
        runs: &[PositionRun],
    ) -> Result<Vec<IdentifiedRecord>, StopReason> {
        let Some((topic, Ok(number))) =
            (partition.rsplit_once('/')).map(|(topic, number)| (topic, number.parse()))
        else {
            return Ok(Vec::new());
        };
        let settings = self.settings.clone();
        let name = topic.to_owned();
        let runs = runs.to_vec();
        let read = move |probe: &KafkaProbe| probe.read_runs(&settings, (&name, number), &runs);
        let records = self.probe.blocking(read).await?.into_iter().map(|data| {
            let offset = data.offset.1.parse::<i64>().unwrap_or_default() - 1;
            let is_old = has_old_id(&claim.status.reader, (topic, number), offset);
            to_record(data, &claim.name, is_old)
        });
        Ok(records.collect())
    }

    async fn next(&mut self, claim: &mut BridgeClaim) -> Result<Vec<IdentifiedRecord>, StopReason> {
        self.measure_lag(claim).await?;
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut unanchored = BTreeSet::new();
        let mut next = tokio::time::timeout(POLL_TIMEOUT, self.consumer.recv())
            .await
            .ok();
        while let Some(message) = next.take() {
            let message = match message {
                Ok(message) => message,
                // Report an error only if the batch is empty. librdkafka reconnects by itself.
                Err(error) if batch.is_empty() => {
                    return Err(KafkaBridgeError::Client(error).into());
                }
                Err(_) => break,
            };
            batch.push(accept(&message, &mut self.topics, claim));
            if !claim.status.reader.anchors.contains_key(message.topic()) {
                unanchored.insert(message.topic().to_owned());
            }
            bytes += message.payload_len();
            if batch.len() < BATCH_MAX && bytes < BATCH_BYTES {
                next = self.consumer.recv().now_or_never();
            }
        }
        drop(next);
        // These are a topic's first records. Its anchor must be saved with their offsets.
        for topic in unanchored {
            let name = topic.clone();
            let find =
                move |probe: &KafkaProbe| probe.anchor(&name, &probe.watermarks(&name)?, None);
            let (anchor, _) = self.probe.blocking(find).await?;
            claim
                .status
                .reader
                .anchors
                .extend(anchor.map(|anchor| (topic, anchor)));
        }
        Ok(batch)
    }

    async fn reject(&mut self, letters: &[DeadLetter<'_>]) -> Result<(), StopReason> {
        Ok(self.dead_letters.send(letters, &self.probe).await?)
    }

    async fn commit(
        &mut self,
        claim: &mut BridgeClaim,
        _: &[&IdentifiedRecord],
    ) -> Result<(), StopReason> {
        // The group's offsets are for monitoring tools. Those that count are in the Raft log.
        let offsets = self.offsets(&claim.status.reader)?;
        if let Err(error) = self.consumer.commit(&offsets, CommitMode::Async) {
            tracing::debug!("cannot commit offsets to the consumer group: {error}");
        }
        Ok(())
    }

    async fn measure_lag(&mut self, claim: &mut BridgeClaim) -> Result<(), StopReason> {
        if Instant::now() >= self.refresh_at {
            self.refresh(claim).await?;
        }
        Ok(())
    }

    fn lag(&self) -> Option<u64> {
        // The consumer's position also counts the markers that end transactions.
        let consumed = self.consumer.position().unwrap_or_default();
        let mut lag = 0;
        for (topic, position) in &self.topics {
            for (partition, offset) in &position.offsets {
                let consumed = consumed
                    .find_partition(topic, *partition)
                    .and_then(|found| found.offset().to_raw());
                let (_, end) = position.marks.get(partition)?;
                lag += u64::try_from(end - consumed.unwrap_or(0).max(*offset)).unwrap_or(0);
            }
        }
        Some(lag)
    }
}
