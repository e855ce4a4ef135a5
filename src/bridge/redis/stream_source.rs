//! Consumes a Redis stream and turns its entries into tasks. The whole cluster acts as one member
//! of a consumer group.

use redis::cmd;
use redis::streams::{StreamId, StreamInfoGroupsReply, StreamRangeReply, StreamReadReply};

use super::connection::{BLOCK_TIMEOUT, RedisConnection};
use crate::bridge::error::RedisBridgeError;
use crate::bridge::ownership_and_offsets::{BridgeClaim, StopReason};
use crate::bridge::record_to_task::SourceRecord;
use crate::bridge::settings::{Begin, RedisStream};
use crate::bridge::source_loop;
use crate::model::Time;

/// Maximum number of entries per batch.
const BATCH_MAX: usize = 1_000;
/// The name under which every node reads from the Redis consumer group. Because it is shared, a
/// node that takes over inherits the unacknowledged stream entries.
const CONSUMER: &str = "horolog";
/// The field of a stream entry that holds the record. If an entry has no such field, all its fields
/// together form the record.
const VALUE_FIELD: &str = "value";

/// A source that consumes a Redis stream.
pub struct StreamSource {
    connection: RedisConnection,
    stream: String,
    group: String,
    dead_letters: String,
    /// Whether this source has finished recovery: handling the stream entries that its previous
    /// node read but did not acknowledge.
    recovered: bool,
    /// Number of unread entries, if the server is new enough to report it.
    lag: Option<u64>,
}

/// Converts a requested position (`oldest`, `newest` or a time) into the stream id to read after.
fn id_before(from: &str) -> String {
    match (from, Time::parse(from)) {
        ("oldest", _) => "0".to_owned(),
        (_, Ok(at)) => at.0.saturating_sub(1).to_string(),
        _ => "$".to_owned(),
    }
}

impl StreamSource {
    /// Connects and resumes reading from the Redis consumer group's position, or from the position
    /// that an operator requested.
    pub async fn open(
        settings: &RedisStream,
        claim: &mut BridgeClaim,
    ) -> Result<StreamSource, StopReason> {
        let (stream, group) = (settings.stream.clone(), settings.group.clone());
        let connection = RedisConnection::connect(&settings.redis).await?;
        let begin = match settings.begin {
            Begin::Oldest => "0",
            Begin::Newest => "$",
        };
        let mut create_group = cmd("XGROUP");
        create_group
            .arg("CREATE")
            .arg(&stream)
            .arg(&group)
            .arg(begin)
            .arg("MKSTREAM");
        match connection.query::<()>(&create_group).await {
            // BUSYGROUP means that the group already exists.
            Err(error) if !error.to_string().contains("BUSYGROUP") => return Err(error.into()),
            _ => {}
        }
        if let Some(from) = claim.status.from.take() {
            let mut set_id = cmd("XGROUP");
            set_id.arg("SETID").arg(&stream).arg(&group);
            connection.query::<()>(set_id.arg(id_before(&from))).await?;
            claim.save_status().await?;
        }
        let dead_letters = settings.dead_letters.clone();
        Ok(StreamSource {
            connection,
            dead_letters: dead_letters.unwrap_or_else(|| format!("{stream}:rejected")),
            stream,
            group,
            recovered: false,
            lag: None,
        })
    }

    async fn fetch_lag(&self) -> Option<u64> {
        let groups = cmd("XINFO").arg("GROUPS").arg(&self.stream).clone();
        let groups: StreamInfoGroupsReply = self.connection.query(&groups).await.ok()?;
        let mut groups = groups.groups.into_iter();
        let lag = groups.find(|group| group.name == self.group)?.lag?;
        u64::try_from(lag).ok()
    }

    /// Returns the last entry without consuming it.
    pub async fn peek(settings: &RedisStream) -> Result<Option<SourceRecord>, RedisBridgeError> {
        let connection = RedisConnection::connect(&settings.redis).await?;
        let mut last = cmd("XREVRANGE");
        last.arg(&settings.stream)
            .arg("+")
            .arg("-")
            .arg("COUNT")
            .arg(1);
        let last: StreamRangeReply = connection.query(&last).await?;
        let entry = last.ids.into_iter().next();
        Ok(entry.map(|entry| record(&settings.stream, entry)))
    }

    /// Reads stream entries: those delivered earlier but not acknowledged if `after` is `0`, or new
    /// ones if it is `>`.
    async fn read(&self, after: &str) -> Result<Vec<StreamId>, RedisBridgeError> {
        let mut read = cmd("XREADGROUP");
        read.arg("GROUP").arg(&self.group).arg(CONSUMER);
        read.arg("COUNT")
            .arg(BATCH_MAX)
            .arg("BLOCK")
            .arg(BLOCK_TIMEOUT.as_millis() as u64);
        read.arg("STREAMS").arg(&self.stream).arg(after);
        let read: Option<StreamReadReply> = self.connection.query(&read).await?;
        let streams = read.into_iter().flat_map(|read| read.keys);
        Ok(streams.flat_map(|stream| stream.ids).collect())
    }
}

fn record(stream: &str, entry: StreamId) -> SourceRecord {
    let text = |value: &redis::Value| match value {
        redis::Value::BulkString(bytes) => bytes.clone(),
        other => format!("{other:?}").into_bytes(),
    };
    let mut fields: Vec<(String, Vec<u8>)> = entry
        .map
        .iter()
        .map(|(name, value)| (name.clone(), text(value)))
        .collect();
    fields.sort();
    let value = fields.iter().find(|(name, _)| name == VALUE_FIELD);
    let value = value.map(|(_, value)| value.clone()).unwrap_or_else(|| {
        let fields = fields.iter().map(|(name, value)| {
            let value = String::from_utf8_lossy(value).into_owned();
            (name.clone(), serde_json::Value::from(value))
        });
        let fields: serde_json::Map<_, _> = fields.collect();
        serde_json::Value::from(fields).to_string().into_bytes()
    });
    let ms = entry.id.split('-').next().and_then(|ms| ms.parse().ok());
    SourceRecord {
        offset: (stream.to_owned(), entry.id.clone()),
        name: format!("{}-{}", stream, entry.id),
        value: Some(value),
        headers: fields,
        at: ms.map(Time),
        ..SourceRecord::default()
    }
}

impl source_loop::Source for StreamSource {
    type Error = RedisBridgeError;

    async fn next(&mut self) -> Result<Vec<SourceRecord>, RedisBridgeError> {
        loop {
            let entries = self.read(if self.recovered { ">" } else { "0" }).await?;
            self.recovered |= entries.is_empty();
            if !entries.is_empty() {
                self.lag = self.fetch_lag().await;
                return Ok(entries
                    .into_iter()
                    .map(|entry| record(&self.stream, entry))
                    .collect());
            }
        }
    }

    async fn reject(
        &mut self,
        record: &SourceRecord,
        reason: &str,
    ) -> Result<(), RedisBridgeError> {
        let mut add = cmd("XADD");
        add.arg(&self.dead_letters).arg("*");
        for (name, value) in &record.headers {
            add.arg(name).arg(value);
        }
        add.arg("horolog-reason")
            .arg(reason)
            .arg("horolog-record")
            .arg(&record.name);
        self.connection.query(&add).await
    }

    async fn commit(&mut self, records: &[SourceRecord]) -> Result<(), RedisBridgeError> {
        let mut ack = cmd("XACK");
        ack.arg(&self.stream).arg(&self.group);
        for record in records {
            ack.arg(&record.offset.1);
        }
        self.connection.query(&ack).await
    }

    fn lag(&self) -> Option<u64> {
        self.lag
    }
}
