//! A Redis list as a source of tasks.
//!
//! The source moves each message to a second Redis list, the processing list, and removes it from
//! there once its task is in the Raft log. A crash therefore loses nothing: the node that takes
//! over reads the processing list first.
//!
//! Equal messages are one task, but two runs of a schedule or two replacements of a task. To tell a
//! second message from one that is read again, each batch is closed by a random marker in the
//! processing list. A message is identified by that marker, its content and the number of equal
//! messages after it in the batch. Equal messages finish and are removed in order, so no removal
//! changes an identity.
//!
//! Below feature level 15, a run request is identified by its distance from the marker instead.
//! No message waits there, so a batch is removed as a whole, starting with the most distant.

use futures::future::try_join_all;
use redis::cmd;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Duration;

use super::connection::{BLOCK_TIMEOUT, RedisConnection};
use crate::bridge::claim::{BridgeClaim, StopReason, poll_delay};
use crate::bridge::error::RedisBridgeError;
use crate::bridge::record::id::{IdentifiedRecord, RecordId};
use crate::bridge::record::mapping::Format;
use crate::bridge::record::source::SourceRecord;
use crate::bridge::settings::RedisList;
use crate::bridge::source::{DeadLetter, Source};
use crate::bridge::source_loop::BATCH_BYTES;
use crate::model::Level;

/// Maximum number of messages per batch.
const BATCH_MAX: usize = 500;
/// Messages that are moved per round trip. Their sizes are unknown until then, so a batch may exceed
/// `BATCH_BYTES` by this many.
const MOVES_IN_FLIGHT: usize = 32;
const MARKER_PREFIX: &[u8] = b"\0horolog-batch:";
/// Ends the marker of a batch whose messages may finish in any order.
const UNORDERED_SUFFIX: &[u8] = b"*";
/// How often an empty list is polled on a full server, where `BLMOVE` is refused.
const FULL_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// `LPUSH` has no invalid form, so another write to the key stands in for it.
pub const PUSH_PROBES: &[&[&str]] = &[&["LINSERT", "KEY", "nowhere", "", ""]];

/// A source that consumes a Redis list.
pub struct ListSource {
    connection: RedisConnection,
    list: String,
    /// The Redis list that holds messages while they are being turned into tasks. It shares a hash
    /// tag with `list`, so that Redis Cluster keeps both on the same node.
    processing: String,
    dead_letters: String,
    has_run_requests: bool,
    /// The number of entries, from the tail of the processing list, that are in `unread` or were
    /// returned by `next`.
    known: usize,
    /// Entries of the processing list that `next` has not returned yet, oldest first.
    unread: VecDeque<Vec<u8>>,
    /// The batches with unfinished messages, by the receipt of their first message.
    batches: BTreeMap<u64, OpenBatch>,
    next_receipt: u64,
    /// Number of messages left in the list.
    lag: u64,
}

struct OpenBatch {
    marker: Option<Vec<u8>>,
    unfinished: usize,
    /// The names of the messages that occur more than once.
    repeated: HashSet<String>,
}

fn is_marker(entry: &[u8]) -> bool {
    entry.starts_with(MARKER_PREFIX)
}

impl ListSource {
    pub async fn open(
        settings: &RedisList,
        format: Format,
    ) -> Result<ListSource, RedisBridgeError> {
        let list = settings.list.clone();
        let sibling_key = |end: &str| {
            if list.contains('{') {
                format!("{list}:{end}")
            } else {
                format!("{{{list}}}:{end}")
            }
        };
        Ok(ListSource {
            connection: RedisConnection::connect(&settings.redis)
                .await?
                .for_source(),
            processing: sibling_key("horolog"),
            dead_letters: settings
                .dead_letters
                .clone()
                .unwrap_or_else(|| sibling_key("rejected")),
            list,
            has_run_requests: format == Format::Cron,
            known: 0,
            unread: VecDeque::new(),
            batches: BTreeMap::new(),
            next_receipt: 0,
            lag: 0,
        })
    }

    /// Tests the commands that the source uses, and returns the next message without consuming it.
    pub async fn check(&self) -> Result<Option<IdentifiedRecord>, RedisBridgeError> {
        let redis = &self.connection;
        let processing = self.processing.as_str();
        redis.probe(&self.list, &[&["LLEN", "KEY"]]).await?;
        redis
            .probe(
                processing,
                &[
                    &["LRANGE", "KEY", "0", "0"],
                    &["LREM", "KEY", "invalid", ""],
                ],
            )
            .await?;
        redis
            .probe(
                &self.list,
                &[
                    &["LMOVE", "KEY", processing, "", ""],
                    &["BLMOVE", "KEY", processing, "", "", "0"],
                ],
            )
            .await?;
        for key in [&self.dead_letters, &self.reasons()] {
            redis.probe(key, &[&["LLEN", "KEY"]]).await?;
            redis.probe(key, PUSH_PROBES).await?;
        }
        let next: Option<Vec<u8>> = redis.query(cmd("LINDEX").arg(&self.list).arg(-1)).await?;
        Ok(next.map(|message| IdentifiedRecord::named(self.record(message))))
    }

    /// Returns the list that has the reason for each dead letter.
    fn reasons(&self) -> String {
        format!("{}:reasons", self.dead_letters)
    }

    /// Wraps a message. Lists have no offsets, so its name is a hash of its content.
    fn record(&self, message: Vec<u8>) -> SourceRecord {
        SourceRecord {
            name: format!("{}-{}", self.list, &blake3::hash(&message).to_hex()[..32]),
            value: Some(message),
            ..SourceRecord::default()
        }
    }

    /// Moves a batch from the tail of the list to the processing list. Returns whether there was one.
    async fn move_batch(&self) -> Result<bool, RedisBridgeError> {
        let command = |name| {
            let mut command = cmd(name);
            command.arg(&self.list).arg(&self.processing);
            command.arg("RIGHT").arg("LEFT");
            command
        };
        let mut first: Option<Vec<u8>> = self.connection.query(&command("LMOVE")).await?;
        if first.is_none() {
            let mut wait = command("BLMOVE");
            wait.arg(BLOCK_TIMEOUT.as_secs());
            match self.connection.query_as_is(&wait).await {
                Err(error) if error.is_out_of_memory() => poll_delay(FULL_POLL_INTERVAL).await,
                moved => first = moved?,
            }
        }
        let Some(first) = first else {
            return Ok(false);
        };
        // Take only what is there now, so that a steady producer does not hold the batch open.
        let waiting: usize = self.connection.query(cmd("LLEN").arg(&self.list)).await?;
        let mut remaining = waiting.min(BATCH_MAX - 1);
        let mut bytes = first.len();
        let mut largest = first.len().max(1);
        let next = command("LMOVE");
        while remaining > 0 && bytes < BATCH_BYTES {
            let fitting = (BATCH_BYTES - bytes).div_ceil(largest);
            let count = remaining.min(fitting).min(MOVES_IN_FLIGHT);
            let moves = (0..count).map(|_| self.connection.query::<Option<Vec<u8>>>(&next));
            for message in try_join_all(moves).await?.into_iter().flatten() {
                bytes += message.len();
                largest = largest.max(message.len());
            }
            remaining -= count;
        }
        Ok(true)
    }

    /// Fills `unread` with what the processing list has gained: from an earlier owner, or else from
    /// the list.
    async fn fetch(&mut self, claim: &mut BridgeClaim) -> Result<(), StopReason> {
        let redis = self.connection.clone();
        redis.check_master().await?;
        let length: usize = redis.query(cmd("LLEN").arg(&self.processing)).await?;
        if length < self.known {
            return Err(StopReason::Outdated);
        }
        // No message can be read a second time now, so the id scheme may change.
        if length == 0 && claim.status.reader.generation.is_none() && claim.has_new_ids {
            claim.next_generation();
            claim.save_status().await?;
        }
        if length == self.known && !self.move_batch().await? {
            return Ok(());
        }
        let has_markers = claim.status.reader.generation.is_some();
        if has_markers {
            let mut head = cmd("LRANGE");
            let head: Vec<Vec<u8>> = redis
                .query(head.arg(&self.processing).arg(0).arg(0))
                .await?;
            if !head.iter().any(|entry| is_marker(entry)) {
                let random = format!("{:032x}", rand::random::<u128>());
                let mut marker = [MARKER_PREFIX, random.as_bytes()].concat();
                if claim.context.cluster.is_at(Level::WORK_ITEMS) {
                    marker.extend(UNORDERED_SUFFIX);
                }
                (redis.query::<()>(cmd("LPUSH").arg(&self.processing).arg(marker))).await?;
            }
        }
        let mut range = cmd("LRANGE");
        range.arg(&self.processing).arg(0);
        range.arg(-1 - self.known as i64);
        let entries: Vec<Vec<u8>> = redis.query(&range).await?;
        // A new master must have the same batches, or their messages would change identity.
        redis.confirm_writes().await?;
        // A former owner may have moved messages after the marker. They belong to the next batch.
        let closed = (entries.into_iter()).skip_while(|entry| has_markers && !is_marker(entry));
        self.unread = Vec::from_iter(closed).into_iter().rev().collect();
        self.known += self.unread.len();
        Ok(())
    }

    /// Identifies the messages of one batch, which are given oldest first.
    fn identify(&self, messages: Vec<Vec<u8>>, marker: Option<&[u8]>) -> Vec<IdentifiedRecord> {
        let marker = marker.and_then(|marker| marker.strip_prefix(MARKER_PREFIX));
        let end = self.next_receipt + messages.len() as u64;
        let mut later: HashMap<String, usize> = HashMap::new();
        let record = |(distance, message): (u64, Vec<u8>)| {
            let data = self.record(message);
            let equal = later.entry(data.name.clone()).or_default();
            *equal += 1;
            let occurrence = match marker {
                Some(marker) if self.has_run_requests && !marker.ends_with(UNORDERED_SUFFIX) => {
                    format!("{}-{distance}", marker.escape_ascii())
                }
                Some(marker) => format!("{}-{}-{equal}", marker.escape_ascii(), data.name),
                // Below feature level 11, nothing tells equal messages apart.
                None => format!("{:x}", rand::random::<u128>()),
            };
            let id = marker.map_or(RecordId::Old, |_| RecordId::Derived(data.name.clone()));
            IdentifiedRecord {
                occurrence: Some(occurrence),
                receipt: end - distance,
                ..IdentifiedRecord::new(data, id)
            }
        };
        let mut records: Vec<_> = (1..).zip(messages.into_iter().rev()).map(record).collect();
        records.reverse();
        records
    }
}

impl Source for ListSource {
    const DELETES_RECORDS: bool = true;

    async fn next(&mut self, claim: &mut BridgeClaim) -> Result<Vec<IdentifiedRecord>, StopReason> {
        if self.unread.is_empty() {
            self.fetch(claim).await?;
        }
        let end = self.unread.iter().position(|entry| is_marker(entry));
        let messages = Vec::from_iter(self.unread.drain(..end.unwrap_or(self.unread.len())));
        let marker = self.unread.pop_front();
        let batch = self.identify(messages, marker.as_deref());
        let mut seen = HashSet::new();
        let names = batch.iter().map(|record| &record.data.name);
        let open = OpenBatch {
            marker,
            unfinished: batch.len(),
            repeated: names.filter(|name| !seen.insert(*name)).cloned().collect(),
        };
        self.batches.insert(self.next_receipt, open);
        self.next_receipt += batch.len() as u64;
        if batch.is_empty() {
            self.commit(claim, &[]).await?;
        }
        self.lag = self.connection.query(cmd("LLEN").arg(&self.list)).await?;
        Ok(batch)
    }

    async fn reject(&mut self, letters: &[DeadLetter<'_>]) -> Result<(), StopReason> {
        for letters in letters.chunks(BATCH_MAX) {
            let mut messages = cmd("LPUSH");
            let mut reasons = cmd("LPUSH");
            messages.arg(&self.dead_letters);
            reasons.arg(self.reasons());
            for (record, reason) in letters {
                messages.arg(record.value.as_deref().unwrap_or_default());
                reasons.arg(reason);
            }
            self.connection.query::<()>(&messages).await?;
            // An ACL may not cover this key. The reasons are in the node's log too.
            if let Err(error) = self.connection.query::<()>(&reasons).await {
                tracing::warn!("cannot write to {}: {error}", self.reasons());
            }
        }
        Ok(self.connection.confirm_writes().await?)
    }

    async fn commit(
        &mut self,
        _: &mut BridgeClaim,
        finished: &[&IdentifiedRecord],
    ) -> Result<(), StopReason> {
        let mut remove = redis::pipe();
        let mut add = |entry: &[u8], from_head: bool| {
            let direction = if from_head { 1 } else { -1 };
            remove
                .cmd("LREM")
                .arg(&self.processing)
                .arg(direction)
                .arg(entry);
        };
        let newest = (self.batches.keys().next_back().copied()).filter(|_| self.unread.is_empty());
        let mut finished = finished.to_vec();
        finished.sort_by_key(|record| record.receipt);
        for record in finished {
            let Some((first, batch)) = self.batches.range_mut(..=record.receipt).next_back() else {
                continue;
            };
            batch.unfinished -= 1;
            // A search from the tail finds the oldest equal message, but passes all that wait.
            let is_newest = Some(*first) == newest && !batch.repeated.contains(&record.data.name);
            add(record.data.value.as_deref().unwrap_or_default(), is_newest);
        }
        let finished = self.batches.values().filter(|batch| batch.unfinished == 0);
        for marker in finished.filter_map(|batch| batch.marker.as_ref()) {
            add(marker, true);
        }
        self.batches.retain(|_, batch| batch.unfinished > 0);
        if remove.is_empty() {
            return Ok(());
        }
        let removed: Vec<usize> = self.connection.run_pipeline(&remove).await?;
        self.known -= removed.len();
        if removed.contains(&0) {
            return Err(StopReason::Outdated);
        }
        // A task remembers few keys, so a new master must not bring back many finished messages.
        Ok(self.connection.confirm_writes().await?)
    }

    async fn measure_lag(&mut self, _: &mut BridgeClaim) -> Result<(), StopReason> {
        self.connection.check_master().await?;
        self.lag = self.connection.query(cmd("LLEN").arg(&self.list)).await?;
        Ok(())
    }

    fn lag(&self) -> Option<u64> {
        let unread = self.unread.iter().filter(|entry| !is_marker(entry));
        Some(self.lag + unread.count() as u64)
    }
}
