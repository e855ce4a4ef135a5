//! The transactional outbox source: applications insert tasks into a table in the same transaction
//! as their own data.
//!
//! A row is deleted once its task is in the Raft log. Remembering the highest id read would not
//! work: ids are assigned before commit, so a row with a lower id may become visible later.

use sqlx::Row as _;
use std::time::Duration;
use tokio::time::Instant;

use super::connection::{SqlConnection, statement, with_timeout};
use super::dialect::Dialect;
use crate::bridge::error::SqlError;
use crate::bridge::ownership_and_offsets::poll_delay;
use crate::bridge::record_to_task::SourceRecord;
use crate::bridge::settings::SqlOutbox;
use crate::bridge::source_loop;

/// Maximum number of rows per batch.
const BATCH_MAX: usize = 500;
/// Minimum interval between queries that count the rows waiting in the outbox table.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);

/// A source that polls an outbox table.
pub struct OutboxSource {
    database: SqlConnection,
    settings: SqlOutbox,
    dead_letters: String,
    /// The SQL type of the id column, which PostgreSQL needs for casts.
    id_type: Option<String>,
    /// The number of rows that were waiting in the outbox table when they were last counted.
    lag: u64,
    counted_at: Option<Instant>,
}

impl OutboxSource {
    pub async fn open(settings: &SqlOutbox) -> Result<OutboxSource, SqlError> {
        let dead_letters = settings.dead_letters.clone();
        Ok(OutboxSource {
            database: SqlConnection::connect(&settings.database).await?,
            dead_letters: dead_letters.unwrap_or_else(|| format!("{}_rejected", settings.table)),
            settings: settings.clone(),
            id_type: None,
            lag: 0,
            counted_at: None,
        })
    }

    /// Returns the statements that create the outbox and its dead-letter table.
    pub fn schema(settings: &SqlOutbox, dialect: Dialect) -> Vec<String> {
        let name = |name: &str| dialect.quote_name(name);
        let (number, text) = match dialect {
            Dialect::Postgres => ("BIGSERIAL PRIMARY KEY", "JSONB"),
            Dialect::Mysql => ("BIGINT AUTO_INCREMENT PRIMARY KEY", "JSON"),
            Dialect::Sqlite => ("INTEGER PRIMARY KEY AUTOINCREMENT", "TEXT"),
        };
        let table = &settings.table;
        let rejected = settings.dead_letters.clone();
        let rejected = rejected.unwrap_or_else(|| format!("{table}_rejected"));
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {} ({} {number}, {} {text} NOT NULL){}",
                name(table),
                name(&settings.id),
                name(&settings.payload),
                dialect.charset_clause()
            ),
            format!(
                "CREATE TABLE IF NOT EXISTS {} (record TEXT NOT NULL, payload TEXT, reason TEXT NOT NULL){}",
                name(&rejected),
                dialect.charset_clause()
            ),
        ]
    }

    /// Returns the next row without deleting it.
    pub async fn peek(&mut self) -> Result<Option<SourceRecord>, SqlError> {
        Ok(self.read().await?.into_iter().next())
    }

    /// Updates the number of rows waiting in the outbox table, after a read that returned `batch`
    /// rows.
    async fn update_lag(&mut self, batch: usize) -> Result<(), SqlError> {
        if batch < BATCH_MAX {
            self.lag = 0;
        } else if self
            .counted_at
            .is_none_or(|at| at.elapsed() >= COUNT_INTERVAL)
        {
            let table = self.database.dialect.quote_name(&self.settings.table);
            let count = statement(format!("SELECT COUNT(*) FROM {table}"));
            let count = with_timeout(count.fetch_one(&mut self.database.connection)).await?;
            let all: i64 = count.try_get(0)?;
            self.lag = u64::try_from(all).unwrap_or(0).saturating_sub(batch as u64);
            self.counted_at = Some(Instant::now());
        }
        Ok(())
    }

    async fn read(&mut self) -> Result<Vec<SourceRecord>, SqlError> {
        let (settings, dialect) = (&self.settings, self.database.dialect);
        let id = dialect.quote_name(&settings.id);
        let text = |column: &str| dialect.cast_to_text(&dialect.quote_name(column));
        let id_type = match dialect {
            Dialect::Postgres => format!("CAST(pg_typeof({id}) AS TEXT)"),
            _ => "NULL".to_owned(),
        };
        let key = settings.key.as_deref().map_or("NULL".to_owned(), text);
        let select = format!(
            "SELECT {}, {}, {key}, {id_type} FROM {} ORDER BY {id} LIMIT {BATCH_MAX}",
            text(&settings.id),
            text(&settings.payload),
            dialect.quote_name(&settings.table)
        );
        let select = statement(select).fetch_all(&mut self.database.connection);
        let rows = with_timeout(select).await?;
        let mut records = Vec::with_capacity(rows.len());
        for row in rows {
            let text = |column: usize| row.try_get::<Option<String>, _>(column);
            let (id, payload, key, id_type) = (text(0)?, text(1)?, text(2)?, text(3)?);
            let id = id.ok_or_else(|| SqlError::NullId {
                column: settings.id.clone(),
            })?;
            self.id_type = id_type;
            records.push(SourceRecord {
                offset: (settings.table.clone(), id.clone()),
                name: format!("{}-{id}", settings.table),
                key: key.map(String::into_bytes),
                value: payload.map(String::into_bytes),
                ..SourceRecord::default()
            });
        }
        Ok(records)
    }
}

impl source_loop::Source for OutboxSource {
    type Error = SqlError;

    async fn next(&mut self) -> Result<Vec<SourceRecord>, SqlError> {
        loop {
            let records = self.read().await?;
            if !records.is_empty() {
                self.update_lag(records.len()).await?;
                return Ok(records);
            }
            poll_delay(self.settings.every.std()).await;
        }
    }

    async fn reject(&mut self, record: &SourceRecord, reason: &str) -> Result<(), SqlError> {
        let dialect = self.database.dialect;
        let values = [1, 2, 3]
            .map(|number| dialect.placeholder(number))
            .join(", ");
        let table = dialect.quote_name(&self.dead_letters);
        let payload = record.value.as_deref().map(String::from_utf8_lossy);
        let insert = format!("INSERT INTO {table} (record, payload, reason) VALUES ({values})");
        let insert = statement(insert)
            .bind(record.name.clone())
            .bind(payload.map(|payload| payload.into_owned()))
            .bind(reason.to_owned());
        let result = self.database.execute(insert).await;
        result
            .map(drop)
            .map_err(|error| SqlError::DeadLetter(Box::new(error)))
    }

    async fn commit(&mut self, records: &[SourceRecord]) -> Result<(), SqlError> {
        let dialect = self.database.dialect;
        let value = |number: usize| match &self.id_type {
            Some(id_type) => format!("CAST({} AS {id_type})", dialect.placeholder(number)),
            None => dialect.placeholder(number),
        };
        let values: Vec<String> = (1..=records.len()).map(value).collect();
        let delete = format!(
            "DELETE FROM {} WHERE {} IN ({})",
            dialect.quote_name(&self.settings.table),
            dialect.quote_name(&self.settings.id),
            values.join(", ")
        );
        let delete = records.iter().fold(statement(delete), |delete, record| {
            delete.bind(record.offset.1.clone())
        });
        self.database.execute(delete).await.map(drop)
    }

    fn lag(&self) -> Option<u64> {
        Some(self.lag)
    }
}
