//! A Redis list as a source of tasks.
//!
//! The source moves each message to a second Redis list, the processing list, and removes it from
//! there once its task is in the Raft log. A crash therefore loses nothing: the node that takes
//! over reads the processing list first.
//!
//! Equal messages are one task, but two runs of a schedule. To tell a second message from one that
//! is read again, a batch of run requests is closed by a random marker in the processing list. A
//! message is identified by that marker and its distance from it. Messages are removed starting
//! with the most distant, so an interrupted removal changes no identity.

use redis::cmd;

use super::connection::{BLOCK_TIMEOUT, RedisConnection};
use crate::bridge::claim::{BridgeClaim, StopReason};
use crate::bridge::error::RedisBridgeError;
use crate::bridge::record::id::{IdentifiedRecord, RecordId};
use crate::bridge::record::mapping::Format;
use crate::bridge::record::source::SourceRecord;
use crate::bridge::settings::RedisList;
use crate::bridge::source::{DeadLetter, Source};
use crate::bridge::source_loop::BATCH_BYTES;

/// Maximum number of messages per batch.
const BATCH_MAX: usize = 500;
const MARKER_PREFIX: &[u8] = b"\0horolog-batch:";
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
    /// The entries of the processing list that belong to the current batch, oldest first.
    held: Vec<Vec<u8>>,
    /// Number of messages left in the list.
    lag: u64,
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
            connection: RedisConnection::connect(&settings.redis).await?,
            processing: sibling_key("horolog"),
            dead_letters: settings
                .dead_letters
                .clone()
                .unwrap_or_else(|| sibling_key("rejected")),
            list,
            has_run_requests: format == Format::Cron,
            held: Vec::new(),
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

    /// Returns the processing list up to its first marker, oldest first.
    async fn read_held(&self) -> Result<Vec<Vec<u8>>, RedisBridgeError> {
        let mut held: Vec<Vec<u8>> = self
            .connection
            .query(cmd("LRANGE").arg(&self.processing).arg(0).arg(-1))
            .await?;
        held.reverse();
        if let Some(marker) = held.iter().position(|entry| is_marker(entry)) {
            held.truncate(marker + 1);
        }
        Ok(held)
    }

    /// Moves a batch from the tail of the list to the processing list, and returns it.
    async fn move_batch(&self) -> Result<Vec<Vec<u8>>, RedisBridgeError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_MAX && bytes < BATCH_BYTES {
            let mut command = cmd(if batch.is_empty() { "BLMOVE" } else { "LMOVE" });
            command
                .arg(&self.list)
                .arg(&self.processing)
                .arg("RIGHT")
                .arg("LEFT");
            command.arg(batch.is_empty().then_some(BLOCK_TIMEOUT.as_secs()));
            let Some(message) = self.connection.query::<Option<Vec<u8>>>(&command).await? else {
                break;
            };
            bytes += message.len();
            batch.push(message);
        }
        Ok(batch)
    }
}

impl Source for ListSource {
    const DELETES_RECORDS: bool = true;

    async fn next(&mut self, claim: &mut BridgeClaim) -> Result<Vec<IdentifiedRecord>, StopReason> {
        self.held = self.read_held().await?;
        if self.held.is_empty() {
            // No message can be read a second time now, so the id scheme may change.
            if claim.status.reader.generation.is_none() && claim.has_new_ids {
                claim.next_generation();
                claim.save_status().await?;
            }
            self.held = self.move_batch().await?;
        }
        let is_old = claim.status.reader.generation.is_none();
        if self.has_run_requests && !is_old && self.held.last().is_some_and(|last| !is_marker(last))
        {
            let marker = [
                MARKER_PREFIX,
                format!("{:032x}", rand::random::<u128>()).as_bytes(),
            ]
            .concat();
            self.connection
                .query::<()>(cmd("LPUSH").arg(&self.processing).arg(marker))
                .await?;
            self.held = self.read_held().await?;
        }
        self.lag = self.connection.query(cmd("LLEN").arg(&self.list)).await?;
        let marker = self
            .held
            .last()
            .and_then(|last| last.strip_prefix(MARKER_PREFIX));
        let messages = &self.held[..self.held.len() - usize::from(marker.is_some())];
        let record = |(n, message): (usize, &Vec<u8>)| {
            let data = self.record(message.clone());
            let id = match marker.filter(|_| self.has_run_requests) {
                Some(marker) => {
                    RecordId::Derived(format!("{}-{}", marker.escape_ascii(), messages.len() - n))
                }
                None if is_old => RecordId::Old,
                None => RecordId::Derived(data.name.clone()),
            };
            IdentifiedRecord { data, id }
        };
        let batch: Vec<IdentifiedRecord> = messages.iter().enumerate().map(record).collect();
        if batch.is_empty() && marker.is_some() {
            self.commit(claim).await?;
        }
        Ok(batch)
    }

    async fn reject(&mut self, letters: &[DeadLetter<'_>]) -> Result<(), StopReason> {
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
        Ok(())
    }

    async fn commit(&mut self, _: &mut BridgeClaim) -> Result<(), StopReason> {
        let mut remove = redis::pipe();
        for entry in std::mem::take(&mut self.held) {
            remove
                .cmd("LREM")
                .arg(&self.processing)
                .arg(-1)
                .arg(entry)
                .ignore();
        }
        Ok(self.connection.run_pipeline(&remove).await?)
    }

    fn lag(&self) -> Option<u64> {
        Some(self.lag)
    }
}
