//! Checks a bridge's settings without running it: tests permissions and objects, previews a record,
//! and creates tables and topics.

use super::error::{BridgeError, ConfigError};
use super::record::id::IdentifiedRecord;
use super::record::mapping::RecordAction;
use super::record::source::SourceRecord;
use super::settings::{Destination, Origin, SinkSettings, SourceSettings, TargetSettings};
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
        let record = self.preview("").await.map_err(|error| error.to_string())?;
        Ok(record.map(|IdentifiedRecord { data, .. }| RecordPreview {
            action: self.records.read(&data, compat),
            record: data,
        }))
    }

    /// Tests the permissions and objects that the source `name` needs, and returns one of its records.
    pub async fn preview(&self, name: &str) -> Result<Option<IdentifiedRecord>, BridgeError> {
        peek(self, name).await
    }

    /// Returns the SQL statements that create this source's tables, if it has any.
    ///
    /// # Errors
    /// The settings contain no valid database URL.
    pub fn schema(&self) -> Result<Vec<String>, String> {
        match &self.origin {
            #[cfg(feature = "sql")]
            Origin::SqlOutbox(outbox) => {
                let dialect = outbox
                    .database
                    .dialect()
                    .map_err(|error| error.to_string())?;
                Ok(sql::OutboxSource::schema(outbox, dialect))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Creates this source's tables or its dead-letter topic, if it has any.
    ///
    /// # Errors
    /// The database rejects a statement.
    pub async fn create(&self) -> Result<(), String> {
        match &self.origin {
            #[cfg(feature = "kafka")]
            Origin::Kafka(topics) => kafka::create_dead_letter_topic(topics)
                .await
                .map_err(|error| error.to_string()),
            #[cfg(feature = "sql")]
            Origin::SqlOutbox(outbox) => {
                let created = sql::run_all(&outbox.database, &self.schema()?).await;
                created.map_err(|error| error.to_string())
            }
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
        check_destination(&self.target)
            .await
            .map_err(|error| error.to_string())
    }

    /// Returns the SQL statements that create this sink's table, if it has one.
    ///
    /// # Errors
    /// The settings contain no valid database URL.
    pub fn schema(&self) -> Result<Vec<String>, String> {
        match &self.target {
            #[cfg(feature = "sql")]
            Destination::SqlTable(table) => {
                let dialect = table
                    .database
                    .dialect()
                    .map_err(|error| error.to_string())?;
                Ok(table.schema(dialect))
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
            Destination::SqlTable(table) => {
                let created = sql::run_all(&table.database, &self.schema()?).await;
                created.map_err(|error| error.to_string())
            }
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
        check_target(self).await.map_err(|error| error.to_string())
    }
}

async fn peek(
    source: &SourceSettings,
    name: &str,
) -> Result<Option<IdentifiedRecord>, BridgeError> {
    source.records.check_strictly()?;
    match &source.origin {
        #[cfg(feature = "kafka")]
        Origin::Kafka(topics) => Ok(kafka::check_source(topics, name).await?),
        #[cfg(feature = "redis")]
        Origin::RedisList(list) => Ok(redis::ListSource::open(list, source.records.format)
            .await?
            .check()
            .await?),
        #[cfg(feature = "redis")]
        Origin::RedisStream(stream) => Ok(redis::StreamSource::check(stream, name).await?),
        #[cfg(feature = "sql")]
        Origin::SqlOutbox(outbox) => Ok(sql::OutboxSource::open(outbox).await?.check(name).await?),
        #[allow(unreachable_patterns)] // reason: unreachable if all bridge features are enabled
        _ => Err(ConfigError::UnsupportedBridge.into()),
    }
}

async fn check_destination(destination: &Destination) -> Result<(), BridgeError> {
    match destination {
        #[cfg(feature = "kafka")]
        Destination::Kafka(topic) => Ok(kafka::check_destination(topic).await?),
        #[cfg(feature = "redis")]
        Destination::RedisStages(stages) => Ok(redis::StageMirror::check(stages).await?),
        #[cfg(feature = "redis")]
        Destination::RedisStream(stream) => Ok(redis::StreamSink::check(stream).await?),
        #[cfg(feature = "sql")]
        Destination::SqlTable(table) => Ok(sql::TableMirror::open(table).await?.check().await?),
        #[allow(unreachable_patterns)]
        _ => Err(ConfigError::UnsupportedBridge.into()),
    }
}

async fn check_target(target: &TargetSettings) -> Result<(), BridgeError> {
    match target {
        #[cfg(feature = "kafka")]
        TargetSettings::Kafka(topic) => Ok(kafka::check_destination(topic).await?),
        #[cfg(feature = "redis")]
        TargetSettings::RedisList(list) => Ok(redis::ListTarget::check(list).await?),
        #[allow(unreachable_patterns)]
        _ => Err(ConfigError::UnsupportedTarget.into()),
    }
}
