//! The transactional outbox source: applications insert tasks into a table in the same transaction
//! as their own data.
//!
//! A row is deleted once its task is in the Raft log. Remembering the highest id read would not
//! work: ids are assigned before commit, so a row with a lower id may become visible later.
//!
//! A table may reuse the ids of deleted rows, so task ids include a generation. It advances only when
//! every row that was visible has been deleted or has certainly not been submitted, because a
//! submitted row that is read again needs its old id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

use super::connection::{SqlConnection, SqlParam, text_at};
use super::dead_letters::{DeadLetterRow, DeadLetterTable};
use super::dialect::Dialect;
use super::outbox_table::{KeyedRow, OutboxRow, OutboxTable};
use crate::bridge::claim::{BridgeClaim, StopReason, poll_delay};
use crate::bridge::error::SqlError;
use crate::bridge::record::id::{IdentifiedRecord, RecordId};
use crate::bridge::record::source::SourceRecord;
use crate::bridge::settings::SqlOutbox;
use crate::bridge::source::{DeadLetter, Source};
use crate::bridge::source_loop::{FIRST_BATCH, next_batch_size};

/// Maximum number of rows per batch.
const BATCH_MAX: usize = 500;
/// Minimum interval between queries that count the rows waiting in the outbox table.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);

/// A source that polls an outbox table.
pub struct OutboxSource {
    database: SqlConnection,
    settings: SqlOutbox,
    table: OutboxTable,
    dead_letters: DeadLetterTable,
    batch_size: usize,
    /// The rows that were read but not deleted, by receipt.
    rows: BTreeMap<u64, OutboxRow>,
    last_receipt: u64,
    letters: Vec<DeadLetterRow>,
    /// Whether the last read reached the end of the table.
    is_drained: bool,
    /// Whether the last read found nothing.
    is_idle: bool,
    /// Whether rows may have been deleted in this generation, so that their ids may come again.
    has_deleted: bool,
    /// The number of unread rows when they were last counted.
    lag: u64,
    counted_at: Option<Instant>,
}

impl OutboxSource {
    pub async fn open(settings: &SqlOutbox) -> Result<OutboxSource, SqlError> {
        let mut database = SqlConnection::connect(&settings.database).await?;
        Ok(OutboxSource {
            table: OutboxTable::describe(&mut database, settings).await?,
            database,
            dead_letters: DeadLetterTable::new(settings),
            settings: settings.clone(),
            batch_size: FIRST_BATCH,
            rows: BTreeMap::new(),
            last_receipt: 0,
            letters: Vec::new(),
            is_drained: false,
            is_idle: false,
            // A crash may have come between the last deletion and the end of its generation.
            has_deleted: true,
            lag: 0,
            counted_at: None,
        })
    }

    /// Returns the statements that create the outbox and its dead-letter table.
    pub fn schema(settings: &SqlOutbox, dialect: Dialect) -> Vec<String> {
        let name = |name: &str| dialect.quote_name(name);
        // PostgreSQL's `JSONB` and MySQL's `JSON` would rewrite the payload.
        let (number, text) = match dialect {
            Dialect::Postgres => ("BIGSERIAL PRIMARY KEY", "JSON"),
            Dialect::Mysql => ("BIGINT AUTO_INCREMENT PRIMARY KEY", dialect.long_text()),
            Dialect::Sqlite => ("INTEGER PRIMARY KEY AUTOINCREMENT", "TEXT"),
        };
        let key = settings
            .key
            .as_deref()
            .filter(|key| ![&*settings.id, &settings.payload].contains(key));
        let key = key
            .map(|key| format!(", {} TEXT", name(key)))
            .unwrap_or_default();
        let outbox = format!(
            "CREATE TABLE IF NOT EXISTS {} ({} {number}, {} {text} NOT NULL{key}){}",
            name(&settings.table),
            name(&settings.id),
            name(&settings.payload),
            dialect.charset_clause()
        );
        vec![outbox, DeadLetterTable::new(settings).schema(dialect)]
    }

    /// Tests the statements that the source uses, and returns the next row without deleting it.
    pub(crate) async fn check(
        &mut self,
        bridge: &str,
    ) -> Result<Option<IdentifiedRecord>, SqlError> {
        let next = self.table.read(&mut self.database, 1).await?.pop();
        self.database
            .run(&format!("DELETE FROM {} WHERE 1 = 0", self.table.quoted))
            .await?;
        self.dead_letters
            .check(&mut self.database, &self.table.quoted)
            .await?;
        Ok(next.map(|(row, key)| self.record(&row, key, bridge, Some(0))))
    }

    fn name_of(&self, row: &OutboxRow) -> String {
        format!("{}-{}", self.settings.table, row.id_text())
    }

    fn record(
        &self,
        row: &OutboxRow,
        key: Option<Vec<u8>>,
        bridge: &str,
        generation: Option<u64>,
    ) -> IdentifiedRecord {
        let data = SourceRecord {
            offset: (self.settings.table.clone(), row.id_text()),
            name: self.name_of(row),
            key,
            value: row.payload.clone(),
            ..SourceRecord::default()
        };
        IdentifiedRecord::at(data, bridge, &row.id_text(), generation)
    }

    /// Returns the first rows that have not been read yet, and whether there are no others.
    ///
    /// Each read starts at the lowest id, so it passes the rows that wait. It reads only their ids.
    async fn read_new(&mut self) -> Result<(Vec<KeyedRow>, bool), StopReason> {
        if self.rows.is_empty() {
            let rows = self.table.read(&mut self.database, self.batch_size).await?;
            let is_drained = rows.len() < self.batch_size;
            return Ok((rows, is_drained));
        }
        let limit = self.rows.len() + self.batch_size;
        let ids = self.table.read_ids(&mut self.database, limit).await?;
        let mut known_ids = Multiset::of(self.rows.values().map(|row| &row.id));
        let new_ids: Vec<&SqlParam> = ids.iter().filter(|id| !known_ids.remove(id)).collect();
        let is_drained = ids.len() < limit;
        if is_drained && ids.len() - new_ids.len() < self.rows.len() {
            // Somebody has deleted waiting rows, which must then not become tasks.
            return Err(StopReason::Outdated);
        }
        let new_ids: BTreeSet<&SqlParam> = new_ids.into_iter().take(self.batch_size).collect();
        // Ids need not be unique.
        let mut known = Multiset::of(self.rows.values().filter(|row| new_ids.contains(&row.id)));
        let mut rows = self.table.read_by_ids(&mut self.database, new_ids).await?;
        rows.retain(|(row, _)| !known.remove(row));
        Ok((rows, is_drained))
    }

    async fn count_unread(&mut self) -> Result<(), SqlError> {
        if (self.counted_at).is_none_or(|at| at.elapsed() >= COUNT_INTERVAL) {
            let count = self.database.dialect().cast_to_text("COUNT(*)");
            let rows = self
                .database
                .query(&format!("SELECT {count} FROM {}", self.table.quoted), &[])
                .await?;
            let all: u64 = rows
                .first()
                .and_then(|row| text_at(row, 0).parse().ok())
                .unwrap_or_default();
            self.lag = all.saturating_sub(self.rows.len() as u64);
            self.counted_at = Some(Instant::now());
        }
        Ok(())
    }
}

struct Multiset<'a, T>(BTreeMap<&'a T, usize>);

impl<'a, T: Ord> Multiset<'a, T> {
    fn of(items: impl Iterator<Item = &'a T>) -> Multiset<'a, T> {
        let mut counts = BTreeMap::new();
        for item in items {
            *counts.entry(item).or_default() += 1;
        }
        Multiset(counts)
    }

    /// Removes one occurrence, and returns whether there was one.
    fn remove(&mut self, item: &T) -> bool {
        let count = self.0.get_mut(item).filter(|count| **count > 0);
        count.map(|count| *count -= 1).is_some()
    }
}

impl Source for OutboxSource {
    const DELETES_RECORDS: bool = true;

    async fn next(&mut self, claim: &mut BridgeClaim) -> Result<Vec<IdentifiedRecord>, StopReason> {
        if self.is_idle {
            poll_delay(self.settings.every.std()).await;
        }
        let (rows, is_drained) = self.read_new().await?;
        self.is_drained = is_drained;
        self.is_idle = rows.is_empty();
        let mut batch = Vec::new();
        for (row, key) in rows {
            self.last_receipt += 1;
            batch.push(IdentifiedRecord {
                receipt: self.last_receipt,
                ..self.record(&row, key, &claim.name, claim.status.reader.generation)
            });
            self.rows.insert(self.last_receipt, row);
        }
        self.batch_size = next_batch_size(self.batch_size, &batch, BATCH_MAX);
        if is_drained {
            self.lag = 0;
        } else {
            self.count_unread().await?;
            // The count may be old, and zero would mean that every row has been read.
            self.lag = self.lag.max(1);
        }
        Ok(batch)
    }

    fn renew_id(&self, claim: &BridgeClaim, record: &mut IdentifiedRecord) -> bool {
        let generation = claim.status.reader.generation;
        let id = RecordId::at(&record.data, &claim.name, &record.data.offset.1, generation);
        std::mem::replace(&mut record.id, id) != record.id
    }

    async fn reject(&mut self, letters: &[DeadLetter<'_>]) -> Result<(), StopReason> {
        self.dead_letters
            .prepare(&mut self.database, &self.table.quoted)
            .await?;
        let letters = letters.iter().map(|(record, reason)| DeadLetterRow {
            record: record.name.clone(),
            payload: record.value.clone(),
            reason: reason.clone(),
        });
        self.letters = letters.collect();
        Ok(())
    }

    /// Deletes the rows and inserts their dead letters in one transaction.
    async fn commit(
        &mut self,
        _: &mut BridgeClaim,
        finished: &[&IdentifiedRecord],
    ) -> Result<(), StopReason> {
        let rows = finished.iter().map(|record| record.receipt);
        let rows: Vec<OutboxRow> = rows.filter_map(|row| self.rows.remove(&row)).collect();
        self.database.begin().await?;
        let mut deleted = BTreeSet::new();
        for rows in rows.chunks(BATCH_MAX) {
            deleted.extend(self.table.delete(&mut self.database, rows).await?);
        }
        for letter in std::mem::take(&mut self.letters) {
            if deleted
                .iter()
                .any(|row| row.payload == letter.payload && self.name_of(row) == letter.record)
            {
                self.dead_letters
                    .insert(&mut self.database, &letter)
                    .await?;
            }
        }
        self.database.commit().await?;
        self.has_deleted = true;
        // If these rows are still there, reading on would submit them forever without an error.
        match rows.iter().filter(|row| !deleted.contains(row)).count() {
            0 => Ok(()),
            missed => Err(self.table.not_deleted(missed).into()),
        }
    }

    fn end_generation(&mut self, claim: &mut BridgeClaim) {
        if self.is_drained && std::mem::take(&mut self.has_deleted) {
            claim.next_generation();
        }
    }

    async fn measure_lag(&mut self, _: &mut BridgeClaim) -> Result<(), StopReason> {
        Ok(self.count_unread().await?)
    }

    fn lag(&self) -> Option<u64> {
        Some(self.lag)
    }
}
