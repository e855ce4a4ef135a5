//! The table to which an outbox source moves invalid rows.
//!
//! The row is deleted from the outbox, so its dead letter must keep the whole payload. One that a
//! text column cannot hold is stored in base64, and one that is too long is split over several rows.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::connection::{SqlConnection, SqlParam};
use super::dialect::Dialect;
use crate::bridge::error::SqlError;
use crate::bridge::settings::SqlOutbox;

/// Maximum length of a reason, in characters.
const REASON_MAX: usize = 1_000;

pub struct DeadLetterTable {
    name: String,
    /// The capacity of the `payload` column, if it is limited.
    payload_max: Option<usize>,
}

/// A row of the table.
pub struct DeadLetterRow {
    pub record: String,
    pub payload: Option<Vec<u8>>,
    pub reason: String,
}

impl DeadLetterTable {
    pub fn new(settings: &SqlOutbox) -> DeadLetterTable {
        let name = settings
            .dead_letters
            .clone()
            .unwrap_or_else(|| format!("{}_rejected", settings.table));
        DeadLetterTable {
            name,
            payload_max: None,
        }
    }

    pub fn schema(&self, dialect: Dialect) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {} (record TEXT NOT NULL, payload {}, reason TEXT NOT NULL){}",
            dialect.quote_name(&self.name),
            dialect.long_text(),
            dialect.charset_clause()
        )
    }

    /// Tests that rows may be inserted, without inserting any. `source` is any readable table.
    pub async fn check(&self, database: &mut SqlConnection, source: &str) -> Result<(), SqlError> {
        let table = database.dialect().quote_name(&self.name);
        let insert = format!(
            "INSERT INTO {table} (record, payload, reason) SELECT '', NULL, '' FROM {source} WHERE 1 = 0"
        );
        database
            .run(&insert)
            .await
            .map_err(|error| SqlError::DeadLetter(Box::new(error)))
    }

    /// Creates the table if it is missing and that is permitted. Must not run in a transaction.
    pub async fn prepare(
        &mut self,
        database: &mut SqlConnection,
        source: &str,
    ) -> Result<(), SqlError> {
        if let Err(error) = self.check(database, source).await {
            database
                .run(&self.schema(database.dialect()))
                .await
                .map_err(|_| error)?;
        }
        self.payload_max = database
            .column_type(&self.name, "payload")
            .await?
            .and_then(|(_, max)| max);
        Ok(())
    }

    /// Inserts a letter within the current transaction.
    pub async fn insert(
        &self,
        database: &mut SqlConnection,
        letter: &DeadLetterRow,
    ) -> Result<(), SqlError> {
        let reason: String = letter.reason.chars().take(REASON_MAX).collect();
        let text = letter
            .payload
            .as_deref()
            .map(std::str::from_utf8)
            .transpose();
        if let Ok(text) = text {
            database.run("SAVEPOINT letter").await?;
            match self
                .insert_parts(database, &letter.record, text, &reason)
                .await
            {
                Err(error) if error.is_about_data() => {
                    database.run("ROLLBACK TO SAVEPOINT letter").await?
                }
                Err(error) => return Err(SqlError::DeadLetter(Box::new(error))),
                Ok(()) => return database.run("RELEASE SAVEPOINT letter").await,
            }
        }
        let encoded = letter
            .payload
            .as_ref()
            .map(|payload| STANDARD.encode(payload));
        let reason = format!("{} (the payload is in base64)", reason.escape_default());
        let record = letter.record.escape_default().to_string();
        let inserted = self
            .insert_parts(database, &record, encoded.as_deref(), &reason)
            .await;
        inserted.map_err(|error| SqlError::DeadLetter(Box::new(error)))
    }

    async fn insert_parts(
        &self,
        database: &mut SqlConnection,
        record: &str,
        payload: Option<&str>,
        reason: &str,
    ) -> Result<(), SqlError> {
        let dialect = database.dialect();
        let insert = format!(
            "INSERT INTO {} (record, payload, reason) VALUES ({})",
            dialect.quote_name(&self.name),
            dialect.placeholders(1, 3)
        );
        let parts = match payload
            .zip(self.payload_max)
            .filter(|(payload, max)| payload.len() > *max)
        {
            Some((payload, max)) => split(payload, max).into_iter().map(Some).collect(),
            None => vec![payload],
        };
        for (number, part) in (1..).zip(&parts) {
            let reason = match parts.len() {
                1 => reason.to_owned(),
                total => format!("{reason} (part {number} of {total})"),
            };
            database
                .execute(
                    &insert,
                    &[
                        SqlParam::text(record),
                        SqlParam::Text(part.map(str::to_owned)),
                        SqlParam::text(reason),
                    ],
                )
                .await?;
        }
        Ok(())
    }
}

/// Splits text into parts of at most `max` bytes, and at least one character.
fn split(mut text: &str, max: usize) -> Vec<&str> {
    let mut parts = Vec::new();
    while let Some((part, rest)) = (1..=max.max(4).min(text.len()))
        .rev()
        .find_map(|end| text.split_at_checked(end))
    {
        parts.push(part);
        text = rest;
    }
    parts
}
