//! A Redis list as a source of tasks, or as a target that due tasks are pushed to.
//!
//! The source moves each message to a second Redis list, the processing list, and removes it from
//! there once its task is in the Raft log. A crash therefore loses nothing: the node that takes
//! over reads the processing list first.

use redis::cmd;
use tokio::sync::Mutex;

use super::connection::{BLOCK_TIMEOUT, RedisConnection};
use crate::bridge::error::RedisBridgeError;
use crate::bridge::record_to_task::SourceRecord;
use crate::bridge::settings::{RedisList, RedisTarget};
use crate::bridge::source_loop;

/// Maximum number of messages per batch.
const BATCH_MAX: usize = 500;

/// A source that consumes a Redis list.
pub struct ListSource {
    connection: RedisConnection,
    list: String,
    /// The Redis list that holds messages while they are being turned into tasks. It shares a hash
    /// tag with `list`, so that Redis Cluster keeps both on the same node.
    processing: String,
    dead_letters: String,
    /// Whether crash recovery is complete: the messages that the bridge's previous owner left in
    /// the processing list have been handled.
    recovered: bool,
    /// Number of messages left in the list.
    lag: u64,
}

impl ListSource {
    pub async fn open(settings: &RedisList) -> Result<ListSource, RedisBridgeError> {
        let list = settings.list.clone();
        let sibling_key = |end: &str| match list.contains('{') {
            true => format!("{list}:{end}"),
            false => format!("{{{list}}}:{end}"),
        };
        Ok(ListSource {
            connection: RedisConnection::connect(&settings.redis).await?,
            processing: sibling_key("horolog"),
            dead_letters: settings
                .dead_letters
                .clone()
                .unwrap_or_else(|| sibling_key("rejected")),
            list,
            recovered: false,
            lag: 0,
        })
    }

    /// Returns the next message without consuming it.
    pub async fn peek(&self) -> Result<Option<SourceRecord>, RedisBridgeError> {
        let next = cmd("LINDEX").arg(&self.list).arg(-1).clone();
        let next: Option<Vec<u8>> = self.connection.query(&next).await?;
        Ok(next.map(|message| self.record(message)))
    }

    /// Wraps a message in a record. Redis lists have no offsets, so the record's name is derived
    /// from a hash of the message. That name is the default task id, so identical messages map to
    /// the same task.
    fn record(&self, message: Vec<u8>) -> SourceRecord {
        SourceRecord {
            name: format!("{}-{}", self.list, &blake3::hash(&message).to_hex()[..32]),
            value: Some(message),
            ..SourceRecord::default()
        }
    }

    /// Moves the next message from the tail of the list to the processing list.
    async fn move_next(&self, wait: bool) -> Result<Option<Vec<u8>>, RedisBridgeError> {
        let mut command = cmd(if wait { "BLMOVE" } else { "LMOVE" });
        command
            .arg(&self.list)
            .arg(&self.processing)
            .arg("RIGHT")
            .arg("LEFT");
        if wait {
            command.arg(BLOCK_TIMEOUT.as_secs());
        }
        self.connection.query(&command).await
    }
}

impl source_loop::Source for ListSource {
    type Error = RedisBridgeError;

    async fn next(&mut self) -> Result<Vec<SourceRecord>, RedisBridgeError> {
        let mut messages: Vec<Vec<u8>> = Vec::new();
        if !self.recovered {
            let left = cmd("LRANGE")
                .arg(&self.processing)
                .arg(-(BATCH_MAX as i64))
                .arg(-1)
                .clone();
            messages = self.connection.query(&left).await?;
            self.recovered = messages.is_empty();
        }
        while messages.is_empty() {
            messages.extend(self.move_next(true).await?);
        }
        while self.recovered && messages.len() < BATCH_MAX {
            match self.move_next(false).await? {
                Some(message) => messages.push(message),
                None => break,
            }
        }
        self.lag = self
            .connection
            .query(&cmd("LLEN").arg(&self.list).clone())
            .await?;
        Ok(messages
            .into_iter()
            .map(|message| self.record(message))
            .collect())
    }

    async fn reject(&mut self, record: &SourceRecord, _: &str) -> Result<(), RedisBridgeError> {
        let value = record.value.as_deref().unwrap_or_default();
        let push = cmd("LPUSH").arg(&self.dead_letters).arg(value).clone();
        self.connection.query(&push).await
    }

    async fn commit(&mut self, records: &[SourceRecord]) -> Result<(), RedisBridgeError> {
        let values = records.iter().filter_map(|record| record.value.as_deref());
        let remove =
            values.map(|value| cmd("LREM").arg(&self.processing).arg(-1).arg(value).clone());
        self.connection
            .run_concurrently(&remove.collect::<Vec<_>>())
            .await
    }

    fn lag(&self) -> Option<u64> {
        Some(self.lag)
    }
}

/// A Redis list that due tasks are pushed to.
pub struct ListTarget {
    settings: RedisTarget,
    /// The cached connection, dropped after an error.
    connection: Mutex<Option<RedisConnection>>,
}

impl ListTarget {
    pub fn new(settings: &RedisTarget) -> ListTarget {
        ListTarget {
            settings: settings.clone(),
            connection: Mutex::new(None),
        }
    }

    /// Pushes a message and waits for the server's reply.
    pub async fn send(&self, value: &str) -> Result<(), RedisBridgeError> {
        let mut cached = self.connection.lock().await;
        let connection = match cached.take() {
            Some(connection) => connection,
            None => RedisConnection::connect(&self.settings.redis).await?,
        };
        let push = cmd("LPUSH").arg(&self.settings.list).arg(value).clone();
        connection.query::<u64>(&push).await?;
        *cached = Some(connection);
        Ok(())
    }
}
