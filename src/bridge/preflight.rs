//! Checks a bridge's settings without running it: tests the connection, previews the last record,
//! and creates SQL tables.

use super::settings::{Destination, Origin, SinkSettings, SourceSettings, TargetSettings};
use super::template::{RecordAction, SourceRecord};
use crate::api::Compat;

#[cfg(feature = "kafka")]
use super::kafka;
#[cfg(feature = "redis")]
use super::redis;
#[cfg(feature = "sql")]
use super::sql;

/// A record that was read without being consumed, and the action that it would cause.
pub struct RecordPreview {
    pub record: SourceRecord,
    pub action: Result<RecordAction, String>,
}

impl SourceSettings {
    /// Previews one record without consuming it. Returns `None` if the source is empty.
    ///
    /// # Errors
    /// The external system is unreachable, or the topic, key or table does not exist.
    pub async fn check(&self, compat: &Compat) -> Result<Option<RecordPreview>, String> {
        let record: Option<SourceRecord> = match &self.origin {
            #[cfg(feature = "kafka")]
            Origin::Kafka(topics) => kafka::peek(topics).await?,
            #[cfg(feature = "redis")]
            Origin::RedisList(list) => redis::ListSource::open(list).await?.peek().await?,
            #[cfg(feature = "redis")]
            Origin::RedisStream(stream) => redis::StreamSource::peek(stream).await?,
            #[cfg(feature = "sql")]
            Origin::SqlOutbox(outbox) => sql::OutboxSource::open(outbox).await?.peek().await?,
            #[allow(unreachable_patterns)] // reason: with all features there is nothing left
            _ => return Err("this build does not support this bridge type".to_owned()),
        };
        Ok(record.map(|record| RecordPreview {
            action: self.records.read(&record, compat),
            record,
        }))
    }

    /// Returns the SQL statements that create this source's tables, if it has any.
    ///
    /// # Errors
    /// The settings contain no valid database URL.
    pub fn schema(&self) -> Result<Vec<String>, String> {
        match &self.origin {
            #[cfg(feature = "sql")]
            Origin::SqlOutbox(outbox) => {
                let dialect = sql::Dialect::of(&outbox.database.url()?)?;
                Ok(sql::OutboxSource::schema(outbox, dialect))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Creates this source's tables, if it has any.
    ///
    /// # Errors
    /// The database rejects a statement.
    pub async fn create(&self) -> Result<(), String> {
        match &self.origin {
            #[cfg(feature = "sql")]
            Origin::SqlOutbox(outbox) => sql::run_all(&outbox.database, &self.schema()?).await,
            _ => Ok(()),
        }
    }
}

impl SinkSettings {
    /// Checks that the external system is reachable and has the topic or table that this sink
    /// needs.
    ///
    /// # Errors
    /// The system is unreachable, or the topic or table does not exist.
    pub async fn check(&self) -> Result<(), String> {
        match &self.target {
            #[cfg(feature = "kafka")]
            Destination::Kafka(topic) => kafka::find_topic(topic).await,
            #[cfg(feature = "redis")]
            Destination::RedisStages(stages) => redis::ping(&stages.redis).await,
            #[cfg(feature = "redis")]
            Destination::RedisStream(stream) => redis::ping(&stream.redis).await,
            #[cfg(feature = "sql")]
            Destination::SqlTable(table) => sql::TableMirror::open(table).await?.check().await,
            #[allow(unreachable_patterns)]
            _ => Err("this build does not support this bridge type".to_owned()),
        }
    }

    /// Returns the SQL statements that create this sink's table, if it has one.
    ///
    /// # Errors
    /// The settings contain no valid database URL.
    pub fn schema(&self) -> Result<Vec<String>, String> {
        match &self.target {
            #[cfg(feature = "sql")]
            Destination::SqlTable(table) => {
                let dialect = sql::Dialect::of(&table.database.url()?)?;
                Ok(sql::TableMirror::schema(table, dialect))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Creates this sink's table, if it has one.
    ///
    /// # Errors
    /// The database rejects a statement.
    pub async fn create(&self) -> Result<(), String> {
        match &self.target {
            #[cfg(feature = "sql")]
            Destination::SqlTable(table) => sql::run_all(&table.database, &self.schema()?).await,
            _ => Ok(()),
        }
    }
}

impl TargetSettings {
    /// Checks that the external system is reachable and has this target's topic.
    ///
    /// # Errors
    /// The system is unreachable, or the topic does not exist.
    pub async fn check(&self) -> Result<(), String> {
        match self {
            #[cfg(feature = "kafka")]
            TargetSettings::Kafka(topic) => kafka::find_topic(topic).await,
            #[cfg(feature = "redis")]
            TargetSettings::RedisList(list) => redis::ping(&list.redis).await,
            #[allow(unreachable_patterns)]
            _ => Err("this build does not support this target type".to_owned()),
        }
    }
}
