//! Consumes a Redis stream and turns its entries into tasks.
//!
//! The position is the one in the Raft log, so any number of sources can read a stream. It is
//! mirrored to a consumer group for monitoring. The group also reveals that the stream was
//! recreated, because it disappears with the stream.

use redis::cmd;
use std::collections::BTreeMap;

use super::connection::RedisConnection;
use super::stream::{Stream, StreamEntry, StreamEntryId, StreamInfo};
use crate::api::bridges::reader::ReaderState;
use crate::bridge::backlog::positions::{Position, PositionRun, waiting_in};
use crate::bridge::claim::{BridgeClaim, StopReason};
use crate::bridge::error::RedisBridgeError;
use crate::bridge::record::id::IdentifiedRecord;
use crate::bridge::record::source::SourceRecord;
use crate::bridge::seek::Seek;
use crate::bridge::settings::{Begin, RedisStream};
use crate::bridge::source::{DeadLetter, Source};
use crate::bridge::source_loop::{FIRST_BATCH, next_batch_size};
use crate::model::Time;

/// Maximum number of entries per batch.
const BATCH_MAX: usize = 1_000;
/// The consumer under which versions below feature level 11 read through the group.
const OLD_CONSUMER: &str = "horolog";
/// The field of a stream entry that holds the record. If an entry has no such field, all its fields
/// together form the record.
const VALUE_FIELD: &str = "value";

/// A source that consumes a Redis stream.
pub struct StreamSource {
    stream: Stream,
    group: String,
    dead_letters: String,
    /// The last entry that was read.
    cursor: StreamEntryId,
    /// The number of entries up to `cursor`, if known.
    read: Option<u64>,
    /// Entries that an older version read but did not acknowledge.
    pending: Vec<StreamEntryId>,
    batch_size: usize,
    lag: Option<u64>,
}

impl StreamSource {
    async fn connect(settings: &RedisStream) -> Result<StreamSource, RedisBridgeError> {
        let key = settings.stream.clone();
        Ok(StreamSource {
            dead_letters: settings
                .dead_letters
                .clone()
                .unwrap_or_else(|| format!("{key}:rejected")),
            stream: Stream {
                connection: RedisConnection::connect(&settings.redis)
                    .await?
                    .for_source(),
                key,
            },
            group: settings.group.clone(),
            cursor: StreamEntryId::default(),
            read: None,
            pending: Vec::new(),
            batch_size: FIRST_BATCH,
            lag: None,
        })
    }

    /// Connects and resumes from the saved position, or from one that an operator requested.
    pub async fn open(
        settings: &RedisStream,
        claim: &mut BridgeClaim,
    ) -> Result<StreamSource, StopReason> {
        let mut source = StreamSource::connect(settings).await?;
        let info = source.stream.info(&source.group).await?;
        if info.group.is_some() {
            source.pending = source
                .stream
                .pending(&source.group, OLD_CONSUMER, BATCH_MAX)
                .await?;
        }
        let saved = claim
            .status
            .places
            .get(&settings.stream)
            .and_then(|id| StreamEntryId::parse(id));
        let inherits = match saved {
            // An older version kept its position in the group.
            Some(_) => claim.status.reader.group.is_none(),
            None => !claim.shares_group(&source.group, &settings.stream).await?,
        };
        let inherited = info.group.filter(|_| inherits).map(|group| {
            source
                .pending
                .first()
                .map_or(group.delivered, |first| first.previous())
        });
        source.cursor = match (
            Seek::pending(&claim.status),
            inherited,
            saved,
            settings.begin,
        ) {
            (Some(Seek::Oldest), ..) | (None, None, None, Begin::Oldest) => {
                StreamEntryId::default()
            }
            (Some(Seek::To(from)), ..) => {
                Time::parse(&from).map_or(info.last, |time| StreamEntryId(time.0, 0).previous())
            }
            (None, Some(inherited), ..) => inherited,
            (None, None, Some(saved), _) => source.resume_from(saved, &info, claim).await?,
            (Some(Seek::Newest), ..) | (None, None, None, Begin::Newest) => info.last,
        };
        if Seek::pending(&claim.status).is_some() {
            claim.status.reader.waiting.clear();
        }
        (claim.status.reader.waiting).retain(|stream, _| *stream == settings.stream);
        source.read = info
            .group
            .filter(|group| group.delivered == source.cursor)
            .and_then(|group| group.read);
        source.report_deleted(&info, &[]);
        if claim.status.reader.generation.is_none() && claim.has_new_ids {
            claim.status.reader.old_ids_until = Some(info.last.to_string());
            claim.next_generation();
        }
        claim.status.from = None;
        source.save_cursor(claim, &info).await?;
        Ok(source)
    }

    /// Returns where to continue, given that `cursor` was read last and the stream is now as `info`
    /// describes it.
    async fn resume_from(
        &self,
        cursor: StreamEntryId,
        info: &StreamInfo,
        claim: &mut BridgeClaim,
    ) -> Result<StreamEntryId, StopReason> {
        // A position from `bridge seek` may lie in the future.
        let has_shrunk = info.last < cursor && cursor.1 != u64::MAX;
        match (info.group.is_some(), cursor.is_timestamp()) {
            (true, _) if !has_shrunk => return Ok(cursor),
            // A failover or a restart has lost the newest entries.
            (true, true) => return Ok(info.last),
            // If the entry that was read last still exists, only the group is gone.
            (false, true)
                if self
                    .stream
                    .at_or_before(cursor)
                    .await?
                    .is_some_and(|entry| entry.id == cursor) =>
            {
                return Ok(cursor);
            }
            (false, true) => {}
            (_, false) if claim.status.reader.generation.is_some() => {
                claim.status.reader.old_ids_until = None;
                claim.next_generation();
            }
            (_, false) => {}
        }
        tracing::warn!(
            bridge = claim.name,
            "stream {} was recreated",
            self.stream.key
        );
        claim.status.reader.waiting.clear();
        Ok(StreamEntryId::default())
    }

    /// Saves the cursor, and then creates the group if it is missing.
    async fn save_cursor(
        &mut self,
        claim: &mut BridgeClaim,
        info: &StreamInfo,
    ) -> Result<(), StopReason> {
        claim.status.places = [(self.stream.key.clone(), self.cursor.to_string())].into();
        claim.status.reader.group = Some(self.group.clone());
        claim.save_status().await?;
        self.update_lag(info);
        if info.group.is_none() {
            let mut create = cmd("XGROUP");
            create
                .arg("CREATE")
                .arg(&self.stream.key)
                .arg(&self.group)
                .arg(self.cursor.to_string())
                .arg("MKSTREAM");
            match self.stream.connection.query::<()>(&create).await {
                Err(RedisBridgeError::Client(error)) if error.code() == Some("BUSYGROUP") => {}
                created => created?,
            }
        }
        self.mirror_cursor(&claim.status.reader).await
    }

    /// Moves the group to the cursor, but not past an entry that waits.
    async fn mirror_cursor(&self, reader: &ReaderState) -> Result<(), StopReason> {
        let waiting = waiting_in(reader, &self.stream.key).next();
        let delivered = waiting.map_or(self.cursor, |run| entry_id(run.first).previous());
        let read = self.read.filter(|_| waiting.is_none());
        let mut set = cmd("XGROUP");
        set.arg("SETID")
            .arg(&self.stream.key)
            .arg(&self.group)
            .arg(delivered.to_string());
        set.arg(read.map(|read| ("ENTRIESREAD", read)));
        Ok(self.stream.connection.query(&set).await?)
    }

    /// Logs how many entries after the cursor were trimmed unread. `batch` was read before `info`.
    fn report_deleted(&mut self, info: &StreamInfo, batch: &[StreamEntry]) {
        let is_gone = |id: StreamEntryId| info.first.is_none_or(|first| id < first);
        let Some((added, read)) = info.added.zip(self.read).filter(|_| is_gone(self.cursor)) else {
            return;
        };
        let just_read = batch.iter().filter(|entry| is_gone(entry.id)).count() as u64;
        let lost = added.saturating_sub(info.length + read + just_read);
        if lost > 0 {
            tracing::error!(
                "{}: {lost} entries were deleted before they were read",
                self.stream.key
            );
            self.read = Some(read + lost);
        }
    }

    fn update_lag(&mut self, info: &StreamInfo) {
        let unread = match info.first {
            _ if self.cursor >= info.last => Some(0),
            Some(first) if self.cursor < first => Some(info.length),
            None => Some(0),
            Some(_) => info
                .added
                .zip(self.read)
                .map(|(added, read)| added.saturating_sub(read)),
        };
        self.read = info
            .added
            .zip(unread)
            .map(|(added, unread)| added.saturating_sub(unread));
        self.lag = unread;
    }

    /// Tests the commands that the source uses, and returns the last entry.
    pub async fn check(
        settings: &RedisStream,
        bridge: &str,
    ) -> Result<Option<IdentifiedRecord>, RedisBridgeError> {
        let source = StreamSource::connect(settings).await?;
        let redis = &source.stream.connection;
        let group = settings.group.as_str();
        let commands: &[&[&str]] = &[
            &["XREAD", "STREAMS", "KEY", "invalid"],
            &["XGROUP", "CREATE", "KEY", group, "invalid"],
            &["XGROUP", "SETID", "KEY", group, "invalid"],
            &["XPENDING", "KEY", group],
        ];
        redis.probe(&settings.stream, commands).await?;
        redis.probe(&source.dead_letters, ADD_PROBES).await?;
        source.stream.info(group).await?;
        let last = source
            .stream
            .at_or_before(StreamEntryId(u64::MAX, u64::MAX))
            .await?;
        let reader = ReaderState {
            generation: Some(0),
            ..ReaderState::default()
        };
        Ok(last.map(|entry| source.record(entry, bridge, &reader)))
    }

    fn record(&self, entry: StreamEntry, bridge: &str, reader: &ReaderState) -> IdentifiedRecord {
        let old_until = reader
            .old_ids_until
            .as_deref()
            .and_then(StreamEntryId::parse);
        let generation = reader
            .generation
            .filter(|_| old_until.is_none_or(|until| entry.id > until));
        let generation = generation.map(|generation| {
            if entry.id.is_timestamp() {
                0
            } else {
                generation
            }
        });
        let fields = entry
            .fields
            .into_iter()
            .map(|(name, value)| (String::from_utf8_lossy(&name).into_owned(), value));
        let fields: Vec<(String, Vec<u8>)> = fields.collect();
        let data = SourceRecord {
            offset: (self.stream.key.clone(), entry.id.to_string()),
            name: format!("{}-{}", self.stream.key, entry.id),
            value: Some(value_of(&fields)),
            headers: fields,
            at: Some(Time(entry.id.0)).filter(|_| entry.id.is_timestamp() || generation.is_none()),
            key: None,
        };
        IdentifiedRecord::at(data, bridge, &entry.id.to_string(), generation)
    }
}

fn entry_id(position: Position) -> StreamEntryId {
    StreamEntryId(position.0, position.1)
}

/// Tests that a key is a stream, or absent, and that entries may be added to it.
pub const ADD_PROBES: &[&[&str]] = &[&["XADD", "KEY", "0-0", "field", "value"], &["XLEN", "KEY"]];

/// Returns an entry's `value` field, or else all its fields as a JSON object of strings.
fn value_of(fields: &[(String, Vec<u8>)]) -> Vec<u8> {
    if let Some((_, value)) = fields.iter().rfind(|(name, _)| name == VALUE_FIELD) {
        return value.clone();
    }
    let texts = fields
        .iter()
        .map(|(name, value)| Ok((name, std::str::from_utf8(value).map_err(|_| value)?)));
    match texts.collect::<Result<BTreeMap<_, _>, &Vec<u8>>>() {
        Ok(texts) => serde_json::to_vec(&texts).unwrap_or_default(),
        // No JSON string can hold these bytes. Returning them gets the entry dead-lettered.
        Err(binary) => binary.clone(),
    }
}

impl Source for StreamSource {
    const DELETES_RECORDS: bool = false;

    async fn reread(
        &mut self,
        claim: &BridgeClaim,
        _: &str,
        runs: &[PositionRun],
    ) -> Result<Vec<IdentifiedRecord>, StopReason> {
        let mut records = Vec::new();
        for run in runs {
            let entries = (self.stream).between(entry_id(run.first), entry_id(run.last));
            for entry in entries.await? {
                records.push(self.record(entry, &claim.name, &claim.status.reader));
            }
        }
        Ok(records)
    }

    async fn next(&mut self, claim: &mut BridgeClaim) -> Result<Vec<IdentifiedRecord>, StopReason> {
        self.stream.connection.check_master().await?;
        let entries = self.stream.read(self.cursor, self.batch_size).await?;
        // Check afterwards that the entries came from the stream that the cursor belongs to.
        let info = self.stream.info(&self.group).await?;
        let cursor = self.resume_from(self.cursor, &info, claim).await?;
        if cursor != self.cursor || info.group.is_none() {
            self.cursor = cursor;
            self.read = None;
            self.save_cursor(claim, &info).await?;
            return Ok(Vec::new());
        }
        self.report_deleted(&info, &entries);
        self.cursor = entries.last().map_or(cursor, |last| last.id);
        self.read = self.read.map(|read| read + entries.len() as u64);
        self.update_lag(&info);
        let batch = entries
            .into_iter()
            .map(|entry| self.record(entry, &claim.name, &claim.status.reader));
        let batch: Vec<IdentifiedRecord> = batch.collect();
        self.batch_size = next_batch_size(self.batch_size, &batch, BATCH_MAX);
        Ok(batch)
    }

    async fn reject(&mut self, letters: &[DeadLetter<'_>]) -> Result<(), StopReason> {
        for (record, reason) in letters {
            let mut add = cmd("XADD");
            add.arg(&self.dead_letters).arg("*");
            for (name, value) in &record.headers {
                add.arg(name).arg(value);
            }
            add.arg("horolog-reason")
                .arg(reason)
                .arg("horolog-record")
                .arg(&record.name);
            self.stream.connection.query::<()>(&add).await?;
        }
        Ok(self.stream.connection.confirm_writes().await?)
    }

    async fn commit(
        &mut self,
        claim: &mut BridgeClaim,
        _: &[&IdentifiedRecord],
    ) -> Result<(), StopReason> {
        let done = self.pending.extract_if(.., |id| *id <= self.cursor);
        let done: Vec<String> = done.map(|id| id.to_string()).collect();
        if !done.is_empty() {
            self.stream
                .connection
                .query::<()>(cmd("XACK").arg(&self.stream.key).arg(&self.group).arg(done))
                .await?;
        }
        self.mirror_cursor(&claim.status.reader).await
    }

    async fn measure_lag(&mut self, _: &mut BridgeClaim) -> Result<(), StopReason> {
        self.stream.connection.check_master().await?;
        let info = self.stream.info(&self.group).await?;
        self.report_deleted(&info, &[]);
        self.update_lag(&info);
        Ok(())
    }

    fn lag(&self) -> Option<u64> {
        self.lag
    }
}
