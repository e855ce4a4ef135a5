//! Configuration of sources, sinks and targets in the settings file.

mod begin;
mod kafka;
mod redis;
mod sql;
mod value;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::error::{ConfigError, InvalidSection};
use super::record::mapping::Records;
use crate::api::FeedFilter;

pub use self::redis::{
    RedisEvents, RedisList, RedisServers, RedisStages, RedisStream, RedisTarget,
};
pub use begin::Begin;
pub use kafka::{KafkaTopic, KafkaTopics};
pub use sql::{Database, SqlOutbox, SqlTable};
pub use value::{Client, Value, client};

/// A source bridge: where it reads records, and how it turns them into tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "toml::Table", into = "toml::Table")]
pub struct SourceSettings {
    pub origin: Origin,
    pub records: Records,
}

/// Replaces the `partitioner` of a Kafka sink or target with the client setting that selects it.
fn lower_partitioner(table: &mut toml::Table) -> Result<(), InvalidSection> {
    if table.get("type").and_then(toml::Value::as_str) != Some("kafka") {
        return Ok(());
    }
    let Some(partitioner) = table.remove("partitioner") else {
        return Ok(());
    };
    let name = match partitioner.as_str() {
        Some("java") => "murmur2_random",
        Some("crc32") => "consistent_random",
        _ => return Err(InvalidSection::UnknownPartitioner(partitioner)),
    };
    let client = table
        .entry("client")
        .or_insert(toml::Table::new().into())
        .as_table_mut();
    match client.and_then(|client| client.insert("partitioner".to_owned(), name.into())) {
        Some(_) => Err(InvalidSection::TwoPartitioners),
        None => Ok(()),
    }
}

/// The external system that a source reads from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Origin {
    Kafka(KafkaTopics),
    RedisList(RedisList),
    RedisStream(RedisStream),
    SqlOutbox(SqlOutbox),
}

impl Origin {
    /// Returns the value of the `type` setting.
    pub fn name(&self) -> &'static str {
        match self {
            Origin::Kafka(_) => "kafka",
            Origin::RedisList(_) => "redis-list",
            Origin::RedisStream(_) => "redis-stream",
            Origin::SqlOutbox(_) => "sql-outbox",
        }
    }
}

/// A sink bridge: which events it publishes, and where.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "toml::Table", into = "toml::Table")]
pub struct SinkSettings {
    pub target: Destination,
    pub events: Events,
}

/// The external system that a sink writes to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Destination {
    Kafka(KafkaTopic),
    RedisStages(RedisStages),
    RedisStream(RedisEvents),
    SqlTable(SqlTable),
}

impl Destination {
    /// Returns the value of the `type` setting.
    pub fn name(&self) -> &'static str {
        match self {
            Destination::Kafka(_) => "kafka",
            Destination::RedisStages(_) => "redis-stages",
            Destination::RedisStream(_) => "redis-stream",
            Destination::SqlTable(_) => "sql-table",
        }
    }

    /// Returns whether the destination keeps the current state of every task, instead of receiving
    /// a stream of events.
    fn mirrors_tasks(&self) -> bool {
        matches!(self, Destination::RedisStages(_) | Destination::SqlTable(_))
    }
}

/// The name of each Cargo feature that adds a type of bridge, and whether this build includes it.
const FEATURES: &[(&str, bool)] = &[
    ("kafka", cfg!(feature = "kafka")),
    ("redis", cfg!(feature = "redis")),
    ("sql", cfg!(feature = "sql")),
];

/// Checks that this build supports a bridge type.
fn require_feature(name: &str) -> Result<(), InvalidSection> {
    let feature = name.split('-').next().unwrap_or(name);
    match FEATURES.iter().find(|(built, _)| *built == feature) {
        Some((_, true)) => Ok(()),
        _ => Err(InvalidSection::MissingFeature {
            name: name.to_owned(),
            feature: feature.to_owned(),
        }),
    }
}

/// An external system that receives a task's parameters when the task is due.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "toml::Table", tag = "type", rename_all = "kebab-case")]
pub enum TargetSettings {
    Kafka(KafkaTopic),
    RedisList(RedisTarget),
}

/// `TargetSettings` as deserialised, before checking that this build has the Cargo feature for the
/// target's type.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
enum RawTargetSettings {
    Kafka(KafkaTopic),
    RedisList(RedisTarget),
}

impl TryFrom<toml::Table> for TargetSettings {
    type Error = String;

    fn try_from(mut table: toml::Table) -> Result<TargetSettings, String> {
        lower_partitioner(&mut table)?;
        let (name, target) = match parse_table(table)? {
            RawTargetSettings::Kafka(topic) => ("kafka", TargetSettings::Kafka(topic)),
            RawTargetSettings::RedisList(list) => ("redis", TargetSettings::RedisList(list)),
        };
        require_feature(name)?;
        Ok(target)
    }
}

/// Selects the events that a sink publishes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Events {
    pub app: Option<String>,
    pub kinds: Option<Vec<String>>,
    pub labels: BTreeMap<String, String>,
    /// Whether events include the full task.
    pub payload: bool,
    pub begin: Option<Begin>,
}

impl Events {
    /// Builds the change-feed filter.
    ///
    /// # Errors
    /// An event kind is unknown.
    pub fn filter(&self) -> Result<FeedFilter, String> {
        self.feed_filter().map_err(|error| error.to_string())
    }

    pub(super) fn feed_filter(&self) -> Result<FeedFilter, ConfigError> {
        let labels = self.labels.clone().into_iter().collect();
        FeedFilter::new(self.app.clone(), self.kinds.as_ref(), labels)
            .map_err(|error| ConfigError::InvalidFilter(error.into()))
    }
}

/// Removes the named fields from `table` and deserialises them.
fn take_fields<T: serde::de::DeserializeOwned>(
    table: &mut toml::Table,
    names: &[&str],
) -> Result<T, InvalidSection> {
    let fields = names
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), table.remove(*name)?)));
    let fields: toml::Table = fields.collect();
    Ok(fields.try_into()?)
}

fn parse_table<T: serde::de::DeserializeOwned>(table: toml::Table) -> Result<T, InvalidSection> {
    Ok(table.try_into()?)
}

impl TryFrom<toml::Table> for SourceSettings {
    type Error = String;

    fn try_from(mut table: toml::Table) -> Result<SourceSettings, String> {
        let records: Records = take_fields(&mut table, &["format", "map", "allow", "apps"])?;
        records.check()?;
        let origin: Origin = parse_table(table)?;
        require_feature(origin.name())?;
        Ok(SourceSettings { records, origin })
    }
}

impl TryFrom<toml::Table> for SinkSettings {
    type Error = String;

    fn try_from(mut table: toml::Table) -> Result<SinkSettings, String> {
        let mut events: Events = match table.remove("from") {
            Some(from) => from.try_into().map_err(|error| format!("from: {error}"))?,
            None => Events::default(),
        };
        events.filter()?;
        lower_partitioner(&mut table)?;
        let target: Destination = parse_table(table)?;
        require_feature(target.name())?;
        match (target.mirrors_tasks(), &events) {
            (true, events) if events.kinds.is_some() || events.begin.is_some() => {
                return Err(
                    "from: `kinds` and `begin` cannot be used with a sink that mirrors all tasks"
                        .to_owned(),
                );
            }
            (true, _) => {}
            (false, _) => drop(events.begin.get_or_insert_default()),
        }
        Ok(SinkSettings { events, target })
    }
}

/// Merges serialised settings into one table for display. Secrets are already redacted.
fn merge_tables(parts: [Result<toml::Table, toml::ser::Error>; 2]) -> toml::Table {
    parts.into_iter().flatten().flatten().collect()
}

impl From<SourceSettings> for toml::Table {
    fn from(settings: SourceSettings) -> toml::Table {
        merge_tables([
            toml::Table::try_from(settings.origin),
            toml::Table::try_from(settings.records),
        ])
    }
}

impl From<SinkSettings> for toml::Table {
    fn from(settings: SinkSettings) -> toml::Table {
        let from = toml::Table::try_from(settings.events);
        let from = from.map(|from| toml::Table::from_iter([("from".to_owned(), from.into())]));
        merge_tables([toml::Table::try_from(settings.target), from])
    }
}
