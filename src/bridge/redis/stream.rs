//! The commands that read a Redis stream, and their responses.

use redis::{FromRedisValue, Value, cmd};
use std::collections::HashMap;
use std::fmt;

use super::connection::{BLOCK_TIMEOUT, RedisConnection};
use crate::bridge::error::RedisBridgeError;

/// Ids from this number on are taken to be timestamps: September 2001 in epoch milliseconds.
const TIMESTAMP_MIN: u64 = 1_000_000_000_000;

/// The id of a stream entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamEntryId(pub u64, pub u64);

impl StreamEntryId {
    pub fn parse(text: &str) -> Option<StreamEntryId> {
        let (time, sequence) = text.split_once('-')?;
        Some(StreamEntryId(time.parse().ok()?, sequence.parse().ok()?))
    }

    /// Returns the greatest id below this one.
    pub fn previous(self) -> StreamEntryId {
        match self {
            StreamEntryId(0, 0) => self,
            StreamEntryId(time, 0) => StreamEntryId(time - 1, u64::MAX),
            StreamEntryId(time, sequence) => StreamEntryId(time, sequence - 1),
        }
    }

    /// Returns whether Redis generated the id from its clock. Such ids are not reused when a stream
    /// is recreated, unlike a producer's own counter.
    pub fn is_timestamp(self) -> bool {
        self.0 >= TIMESTAMP_MIN
    }
}

impl fmt::Display for StreamEntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// A stream entry. Its field names and values are arbitrary bytes.
pub struct StreamEntry {
    pub id: StreamEntryId,
    pub fields: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The state of a stream and of one of its consumer groups.
#[derive(Default)]
pub struct StreamInfo {
    pub length: u64,
    pub first: Option<StreamEntryId>,
    /// The greatest id that the stream has ever had.
    pub last: StreamEntryId,
    /// The number of entries ever added. Reported from Redis 7 on.
    pub added: Option<u64>,
    pub group: Option<StreamGroupInfo>,
}

#[derive(Clone, Copy)]
pub struct StreamGroupInfo {
    pub delivered: StreamEntryId,
    /// The number of entries up to `delivered`, if known.
    pub read: Option<u64>,
}

/// A stream on a Redis server.
pub struct Stream {
    pub connection: RedisConnection,
    pub key: String,
}

type Info = HashMap<String, Value>;

fn get<T: FromRedisValue>(info: &Info, name: &str) -> Option<T> {
    T::from_redis_value_ref(info.get(name)?).ok()
}

fn get_id(info: &Info, name: &str) -> Option<StreamEntryId> {
    StreamEntryId::parse(&get::<String>(info, name)?)
}

fn parse_entry(entry: &Value) -> Option<StreamEntry> {
    let [id, fields] = entry.as_sequence()? else {
        return None;
    };
    let fields = Vec::<Vec<u8>>::from_redis_value_ref(fields).ok()?;
    let mut parts = fields.into_iter();
    Some(StreamEntry {
        id: StreamEntryId::parse(&String::from_redis_value_ref(id).ok()?)?,
        fields: std::iter::from_fn(|| parts.next().zip(parts.next())).collect(),
    })
}

fn parse_entries(
    entries: &Value,
    command: &'static str,
) -> Result<Vec<StreamEntry>, RedisBridgeError> {
    let entries = entries
        .as_sequence()
        .and_then(|entries| entries.iter().map(parse_entry).collect());
    entries.ok_or(RedisBridgeError::UnexpectedResponse(command))
}

impl Stream {
    /// Describes the stream. One that does not exist is empty and has no group.
    pub async fn info(&self, group: &str) -> Result<StreamInfo, RedisBridgeError> {
        let describe = async {
            let stream: Info = self
                .connection
                .query(cmd("XINFO").arg("STREAM").arg(&self.key))
                .await?;
            let groups: Vec<Info> = self
                .connection
                .query(cmd("XINFO").arg("GROUPS").arg(&self.key))
                .await?;
            Ok((stream, groups))
        };
        let (stream, groups) = match describe.await {
            Err(RedisBridgeError::Client(error)) if error.detail() == Some("no such key") => {
                return Ok(StreamInfo::default());
            }
            described => described?,
        };
        let group = groups
            .iter()
            .find(|info| get::<String>(info, "name").as_deref() == Some(group));
        Ok(StreamInfo {
            length: get(&stream, "length").unwrap_or_default(),
            first: stream
                .get("first-entry")
                .and_then(parse_entry)
                .map(|entry| entry.id),
            last: get_id(&stream, "last-generated-id")
                .ok_or(RedisBridgeError::UnexpectedResponse("XINFO"))?,
            added: get(&stream, "entries-added"),
            group: group.map(|group| StreamGroupInfo {
                delivered: get_id(group, "last-delivered-id").unwrap_or_default(),
                read: get(group, "entries-read"),
            }),
        })
    }

    /// Waits briefly for up to `count` entries after `after`.
    pub async fn read(
        &self,
        after: StreamEntryId,
        count: usize,
    ) -> Result<Vec<StreamEntry>, RedisBridgeError> {
        let mut read = cmd("XREAD");
        read.arg("COUNT")
            .arg(count)
            .arg("BLOCK")
            .arg(BLOCK_TIMEOUT.as_millis() as u64);
        read.arg("STREAMS").arg(&self.key).arg(after.to_string());
        let response: Value = self.connection.query(&read).await?;
        let entries = match &response {
            Value::Nil => return Ok(Vec::new()),
            Value::Map(streams) => streams.first().map(|(_, entries)| entries),
            streams => streams
                .as_sequence()
                .and_then(|streams| streams.first()?.as_sequence()?.get(1)),
        };
        parse_entries(entries.unwrap_or(&Value::Okay), "XREAD")
    }

    /// Returns the entries from `first` to `last`, including both.
    pub async fn between(
        &self,
        first: StreamEntryId,
        last: StreamEntryId,
    ) -> Result<Vec<StreamEntry>, RedisBridgeError> {
        // `XRANGE` would need another permission.
        let mut range = cmd("XREVRANGE");
        range
            .arg(&self.key)
            .arg(last.to_string())
            .arg(first.to_string());
        let mut entries = parse_entries(&self.connection.query(&range).await?, "XREVRANGE")?;
        entries.reverse();
        Ok(entries)
    }

    /// Returns the last entry whose id is at most `id`.
    pub async fn at_or_before(
        &self,
        id: StreamEntryId,
    ) -> Result<Option<StreamEntry>, RedisBridgeError> {
        let mut range = cmd("XREVRANGE");
        range
            .arg(&self.key)
            .arg(id.to_string())
            .arg("-")
            .arg("COUNT")
            .arg(1);
        Ok(parse_entries(&self.connection.query(&range).await?, "XREVRANGE")?.pop())
    }

    /// Returns the ids that `consumer` has read through the group but not acknowledged.
    pub async fn pending(
        &self,
        group: &str,
        consumer: &str,
        count: usize,
    ) -> Result<Vec<StreamEntryId>, RedisBridgeError> {
        let mut pending = cmd("XPENDING");
        pending
            .arg(&self.key)
            .arg(group)
            .arg("-")
            .arg("+")
            .arg(count)
            .arg(consumer);
        let pending: Vec<Vec<String>> = self.connection.query(&pending).await?;
        Ok(pending
            .iter()
            .filter_map(|entry| StreamEntryId::parse(entry.first()?))
            .collect())
    }
}
