//! Consumes Kafka topics and turns their records into tasks.

use futures::FutureExt as _;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, StreamConsumer};
use rdkafka::message::{BorrowedMessage, Header, Headers as _, Message as _, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::util::Timeout;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::client_config_and_metadata::{PRODUCER_DEFAULTS, REQUEST_TIMEOUT, config, partitions};
use crate::bridge::error::{ConfigError, KafkaBridgeError};
use crate::bridge::ownership_and_offsets::{BridgeClaim, StopReason};
use crate::bridge::record_to_task::SourceRecord;
use crate::bridge::settings::{Begin, KafkaTopics};
use crate::bridge::source_loop;
use crate::model::Time;

/// Maximum number of records per batch.
const BATCH_MAX: usize = 1_000;
/// How often to refresh the partitions' end offsets and look for new partitions.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Consumer settings: manual commits, no automatic offset reset, and at most 16 MiB of read-ahead.
const CONSUMER_DEFAULTS: [(&str, &str); 4] = [
    ("enable.auto.commit", "false"),
    ("auto.offset.reset", "error"),
    ("queued.max.messages.kbytes", "16384"),
    ("enable.partition.eof", "false"),
];

/// Offsets by partition name, such as `orders/0`.
type PartitionOffsets = BTreeMap<String, i64>;

/// A source that reads every partition of the configured topics.
pub struct KafkaSource {
    consumer: Arc<StreamConsumer>,
    dead_letter_producer: FutureProducer,
    dead_letters: String,
    topics: Vec<String>,
    /// The next offset to read in each partition.
    offsets: PartitionOffsets,
    refreshed_at: Instant,
    /// Each partition's end offset at the last refresh.
    end_offsets: PartitionOffsets,
}

fn partition_name(topic: &str, partition: i32) -> String {
    format!("{topic}/{partition}")
}

impl KafkaSource {
    /// Connects and resumes from the saved offsets, or from the position that an operator
    /// requested.
    pub async fn open(
        settings: &KafkaTopics,
        claim: &mut BridgeClaim,
    ) -> Result<KafkaSource, StopReason> {
        let mut consumer = config(&settings.brokers, &CONSUMER_DEFAULTS, &settings.client)?;
        consumer.set("group.id", &settings.group);
        let consumer: StreamConsumer = consumer.create().map_err(KafkaBridgeError::Client)?;
        let dead_letter_producer = config(&settings.brokers, &PRODUCER_DEFAULTS, &settings.client)?;
        let first = settings.topics.first().ok_or(ConfigError::NoTopics)?;
        let mut source = KafkaSource {
            consumer: Arc::new(consumer),
            dead_letter_producer: dead_letter_producer
                .create()
                .map_err(KafkaBridgeError::Client)?,
            dead_letters: match &settings.dead_letters {
                Some(topic) => topic.clone(),
                None => format!("{first}.rejected"),
            },
            topics: settings.topics.clone(),
            offsets: PartitionOffsets::new(),
            refreshed_at: Instant::now(),
            end_offsets: PartitionOffsets::new(),
        };
        let status = &mut claim.status;
        let saved = status.places.iter();
        let saved = saved.filter_map(|(name, offset)| Some((name.clone(), offset.parse().ok()?)));
        let start = match status.from.take() {
            Some(from) => StartPosition::Requested(from),
            None => StartPosition::Saved(saved.collect()),
        };
        source.offsets = source.start_offsets(start, settings.begin).await?;
        source.assign()?;
        let offsets = source.offsets.iter();
        status.places = offsets
            .map(|(name, at)| (name.clone(), at.to_string()))
            .collect();
        status.error = None;
        claim.save_status().await?;
        Ok(source)
    }

    /// Discovers all partitions and determines the start offset of each.
    async fn start_offsets(
        &self,
        start: StartPosition,
        begin: Begin,
    ) -> Result<PartitionOffsets, KafkaBridgeError> {
        let (consumer, topics) = (self.consumer.clone(), self.topics.clone());
        let find = move || find_start_offsets(&consumer, &topics, &start, begin);
        tokio::task::spawn_blocking(find).await?
    }

    fn assign(&self) -> Result<(), KafkaBridgeError> {
        let mut all = TopicPartitionList::new();
        for (name, offset) in &self.offsets {
            if let Some((topic, partition)) = name.rsplit_once('/') {
                let partition = partition.parse().unwrap_or_default();
                all.add_partition_offset(topic, partition, Offset::Offset(*offset))?;
            }
        }
        Ok(self.consumer.assign(&all)?)
    }

    /// Periodically refreshes the end offsets. New partitions are read from their beginning.
    async fn refresh(&mut self) -> Result<(), KafkaBridgeError> {
        if self.refreshed_at.elapsed() < REFRESH_INTERVAL {
            return Ok(());
        }
        self.refreshed_at = Instant::now();
        let (consumer, offsets) = (self.consumer.clone(), self.offsets.clone());
        let fetch = move || fetch_end_offsets(&consumer, &offsets);
        self.end_offsets = tokio::task::spawn_blocking(fetch).await.unwrap_or_default();
        let start = StartPosition::Saved(self.offsets.clone());
        let found = self.start_offsets(start, Begin::Oldest).await?;
        if found.len() > self.offsets.len() {
            self.offsets = found;
            self.assign()?;
        }
        Ok(())
    }
}

/// Where a source starts reading.
enum StartPosition {
    /// The offsets that this source last saved in the Raft log.
    Saved(PartitionOffsets),
    /// A position requested by an operator: `oldest`, `newest` or a time.
    Requested(String),
}

/// Returns the last record of the first non-empty partition, without committing.
pub async fn peek(settings: &KafkaTopics) -> Result<Option<SourceRecord>, KafkaBridgeError> {
    let mut config = config(&settings.brokers, &CONSUMER_DEFAULTS, &settings.client)?;
    config.set("group.id", &settings.group);
    let topics = settings.topics.clone();
    let read_last = move || {
        let consumer: BaseConsumer = config.create()?;
        for topic in &topics {
            for partition in partitions(&consumer, topic)? {
                let (low, high) = consumer.fetch_watermarks(topic, partition, REQUEST_TIMEOUT)?;
                if high > low {
                    let mut last = TopicPartitionList::new();
                    let offset = Offset::Offset(high - 1);
                    last.add_partition_offset(topic, partition, offset)?;
                    consumer.assign(&last)?;
                    let read = consumer.poll(REQUEST_TIMEOUT).transpose()?;
                    return Ok(read.map(|message| to_source_record(&message)));
                }
            }
        }
        Ok(None)
    };
    tokio::task::spawn_blocking(read_last).await?
}

/// Determines the start offset of every partition. Blocks on broker requests.
fn find_start_offsets(
    consumer: &StreamConsumer,
    topics: &[String],
    start: &StartPosition,
    begin: Begin,
) -> Result<PartitionOffsets, KafkaBridgeError> {
    let mut partitions = TopicPartitionList::new();
    for topic in topics {
        for partition in self::partitions(consumer, topic)? {
            partitions.add_partition(topic, partition);
        }
    }
    let committed = match start {
        StartPosition::Saved(_) => {
            consumer.committed_offsets(partitions.clone(), REQUEST_TIMEOUT)?
        }
        StartPosition::Requested(from) => match Time::parse(from) {
            Ok(at) if from != "oldest" && from != "newest" => {
                let at = Offset::Offset(i64::try_from(at.0).unwrap_or(i64::MAX));
                partitions.set_all_offsets(at)?;
                consumer.offsets_for_times(partitions.clone(), REQUEST_TIMEOUT)?
            }
            _ => partitions.clone(),
        },
    };
    let begin = match start {
        StartPosition::Requested(from) if from == "oldest" => Begin::Oldest,
        StartPosition::Requested(_) => Begin::Newest,
        StartPosition::Saved(_) => begin,
    };
    let mut offsets = PartitionOffsets::new();
    for element in committed.elements() {
        let (topic, partition) = (element.topic(), element.partition());
        let (low, high) = consumer.fetch_watermarks(topic, partition, REQUEST_TIMEOUT)?;
        let name = partition_name(topic, partition);
        let saved = match start {
            StartPosition::Saved(offsets) => offsets.get(&name).copied(),
            StartPosition::Requested(_) => None,
        };
        let offset = match (saved, element.offset(), begin) {
            (Some(saved), ..) => saved,
            (None, Offset::Offset(committed), _) => committed,
            (None, _, Begin::Oldest) => low,
            (None, _, Begin::Newest) => high,
        };
        if offset < low {
            tracing::error!("{name}: records {offset} to {low} were deleted before they were read");
        }
        // An offset beyond the partition's end means that the topic was recreated, so read the
        // partition from its start.
        offsets.insert(name, if offset > high { low } else { offset.max(low) });
    }
    Ok(offsets)
}

/// Returns the end offsets of the given partitions, omitting any whose request fails.
fn fetch_end_offsets(consumer: &StreamConsumer, offsets: &PartitionOffsets) -> PartitionOffsets {
    let end = |name: &String| {
        let (topic, partition) = name.rsplit_once('/')?;
        let partition = partition.parse().ok()?;
        let watermarks = consumer.fetch_watermarks(topic, partition, REQUEST_TIMEOUT);
        Some((name.clone(), watermarks.ok()?.1))
    };
    offsets.keys().filter_map(end).collect()
}

fn to_source_record(message: &BorrowedMessage<'_>) -> SourceRecord {
    let (topic, partition, offset) = (message.topic(), message.partition(), message.offset());
    let headers = message.headers().into_iter().flat_map(|all| all.iter());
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

impl source_loop::Source for KafkaSource {
    type Error = KafkaBridgeError;

    async fn next(&mut self) -> Result<Vec<SourceRecord>, KafkaBridgeError> {
        let mut batch = Vec::new();
        while batch.is_empty() {
            self.refresh().await?;
            let first = tokio::time::timeout(REFRESH_INTERVAL, self.consumer.recv()).await;
            let Ok(first) = first else { continue };
            let mut next = Some(first);
            while let Some(message) = next {
                match message {
                    Ok(message) => batch.push(to_source_record(&message)),
                    // Report an error only if the batch is empty; otherwise return the records
                    // received so far. librdkafka reconnects by itself.
                    Err(error) if batch.is_empty() => return Err(error.into()),
                    Err(_) => break,
                }
                next = match batch.len() < BATCH_MAX {
                    true => self.consumer.recv().now_or_never(),
                    false => None,
                };
            }
        }
        for record in &batch {
            let (name, offset) = &record.offset;
            self.offsets
                .insert(name.clone(), offset.parse().unwrap_or_default());
        }
        Ok(batch)
    }

    async fn reject(
        &mut self,
        record: &SourceRecord,
        reason: &str,
    ) -> Result<(), KafkaBridgeError> {
        let extra = [("horolog-reason", reason), ("horolog-record", &record.name)];
        let extra = extra.map(|(name, text)| (name.to_owned(), text.as_bytes().to_vec()));
        let mut headers = OwnedHeaders::new();
        for (key, value) in record.headers.iter().chain(&extra) {
            let value = Some(value);
            headers = headers.insert(Header { key, value });
        }
        let mut dead_letter = FutureRecord::to(&self.dead_letters).headers(headers);
        dead_letter.key = record.key.as_ref();
        dead_letter.payload = record.value.as_ref();
        let sent = self
            .dead_letter_producer
            .send(dead_letter, Timeout::Never)
            .await;
        sent.map(drop)
            .map_err(|(source, _)| KafkaBridgeError::DeadLetter {
                topic: self.dead_letters.clone(),
                source,
            })
    }

    async fn commit(&mut self, _: &[SourceRecord]) -> Result<(), KafkaBridgeError> {
        let mut all = TopicPartitionList::new();
        for (name, offset) in &self.offsets {
            if let Some((topic, partition)) = name.rsplit_once('/') {
                let partition = partition.parse().unwrap_or_default();
                // Adding an offset to the list cannot fail.
                let _ = all.add_partition_offset(topic, partition, Offset::Offset(*offset));
            }
        }
        // Commit to the Kafka consumer group only so that monitoring tools can show the lag. The
        // offsets that count are those saved in the Raft log.
        if let Err(error) = self.consumer.commit(&all, CommitMode::Async) {
            tracing::debug!("cannot commit offsets to the consumer group: {error}");
        }
        Ok(())
    }

    fn lag(&self) -> Option<u64> {
        let partition_lag = |(name, end): (&String, &i64)| {
            let offset = self.offsets.get(name)?;
            Some(u64::try_from(end - offset).unwrap_or(0))
        };
        self.end_offsets.iter().map(partition_lag).sum()
    }
}
