//! The transactional outbox source: applications insert tasks into a table in the same transaction
//! as their own data.
//!
//! A row is deleted once its task is in the Raft log. Remembering the highest id read would not
//! work: ids are assigned before commit, so a row with a lower id may become visible later.
//!
//! A table may reuse the ids of deleted rows, so task ids include a generation. It advances only when
//! every row that was visible has been deleted, because a row that is read again needs its old id.

use std::time::Duration;
use tokio::time::Instant;

use super::connection::{SqlConnection, text_at};
use super::dead_letters::{DeadLetterRow, DeadLetterTable};
use super::dialect::Dialect;
use super::outbox_table::{OutboxRow, OutboxTable};
use crate::bridge::claim::{BridgeClaim, StopReason, poll_delay};
use crate::bridge::error::SqlError;
use crate::bridge::record::id::IdentifiedRecord;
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
    /// The rows of the current batch, and its dead letters.
    rows: Vec<OutboxRow>,
    letters: Vec<DeadLetterRow>,
    /// Whether the last read returned every visible row. `None` before the first.
    is_drained: Option<bool>,
    /// The number of rows that were waiting in the outbox table when they were last counted.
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
            rows: Vec::new(),
            letters: Vec::new(),
            is_drained: None,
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

    async fn update_lag(&mut self) -> Result<(), SqlError> {
        if self.is_drained == Some(true) {
            self.lag = 0;
        } else if self
            .counted_at
            .is_none_or(|at| at.elapsed() >= COUNT_INTERVAL)
        {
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

impl Source for OutboxSource {
    const DELETES_RECORDS: bool = true;

    async fn next(&mut self, claim: &mut BridgeClaim) -> Result<Vec<IdentifiedRecord>, StopReason> {
        if self.rows.is_empty() && self.is_drained.is_some() {
            poll_delay(self.settings.every.std()).await;
        }
        let rows = self.table.read(&mut self.database, self.batch_size).await?;
        // A crash may have come between the last deletion and the end of its generation.
        if rows.is_empty() && self.is_drained != Some(true) {
            claim.next_generation();
            claim.save_status().await?;
        } else if !rows.is_empty() {
            // A node that has lost the bridge must not submit new rows under an old generation.
            claim.confirm().await?;
        }
        self.is_drained = Some(rows.len() < self.batch_size);
        let generation = claim.status.reader.generation;
        let (batch, rows): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .map(|(row, key)| (self.record(&row, key, &claim.name, generation), row))
            .unzip();
        self.rows = rows;
        self.batch_size = next_batch_size(self.batch_size, &batch, BATCH_MAX);
        self.update_lag().await?;
        Ok(batch)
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

    /// Deletes the batch and inserts its dead letters in one transaction.
    async fn commit(&mut self, claim: &mut BridgeClaim) -> Result<(), StopReason> {
        self.database.begin().await?;
        let deleted = self.table.delete(&mut self.database, &self.rows).await?;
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
        self.database.run("COMMIT").await?;
        // If these rows are still there, reading on would submit them forever without an error.
        let missed = self
            .rows
            .iter()
            .filter(|row| !deleted.contains(row))
            .count();
        if missed > 0 {
            return Err(self.table.not_deleted(missed).into());
        }
        if self.is_drained == Some(true) {
            claim.next_generation();
        }
        Ok(())
    }

    fn lag(&self) -> Option<u64> {
        Some(self.lag)
    }
}
