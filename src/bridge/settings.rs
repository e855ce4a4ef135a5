//! Configuration of sources, sinks and targets in the settings file.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use super::error::{ConfigError, InvalidSection};
use super::record::mapping::{Format, Records};
use crate::api::FeedFilter;
use crate::model::Span;

/// Settings that are passed through to a client library.
pub type Client = BTreeMap<String, Value>;

/// A setting that may be a secret. It is redacted when logged or serialised.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Text(String),
    Number(i64),
    Flag(bool),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) => text.fmt(f),
            Value::Number(number) => number.fmt(f),
            Value::Flag(flag) => flag.fmt(f),
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl Serialize for Value {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("***")
    }
}

/// Suffix of a setting whose value is read from a file.
const FILE_SUFFIX: &str = "_file";

/// Returns the settings for a client library as name-value pairs. A setting named `X_file` becomes
/// `X`, with that file's contents as its value.
///
/// # Errors
/// A file cannot be read.
pub fn client(settings: &Client) -> Result<Vec<(String, String)>, ConfigError> {
    let one = |(name, value): (&String, &Value)| match name.strip_suffix(FILE_SUFFIX) {
        None => Ok((name.clone(), value.to_string())),
        Some(name) => {
            let path = PathBuf::from(value.to_string());
            let text = std::fs::read_to_string(&path).map_err(|source| ConfigError::ReadFile {
                setting: name.to_owned(),
                path,
                source,
            })?;
            Ok((name.to_owned(), text.trim_end().to_owned()))
        }
    };
    settings.iter().map(one).collect()
}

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

/// A Redis list that due tasks are pushed to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisTarget {
    pub redis: RedisServers,
    pub list: String,
}

/// The initial position of a bridge that has no saved offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Begin {
    Oldest,
    #[default]
    Newest,
}

/// Kafka topics whose records become tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KafkaTopics {
    pub brokers: Vec<String>,
    pub topics: Vec<String>,
    /// The consumer group under which offsets are committed, for monitoring tools.
    #[serde(default = "group")]
    pub group: String,
    #[serde(default)]
    pub begin: Begin,
    /// The topic for rejected records. Defaults to the first topic plus `.rejected`.
    pub dead_letters: Option<String>,
    #[serde(default)]
    pub client: Client,
}

fn group() -> String {
    "horolog".to_owned()
}

/// A Kafka topic that a sink or target writes to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KafkaTopic {
    pub brokers: Vec<String>,
    pub topic: String,
    /// The format of the records written: CloudEvents, or the legacy scheduler's task messages.
    #[serde(default)]
    pub format: Format,
    #[serde(default)]
    pub client: Client,
}

/// One Redis server, or several nodes of a cluster, as `redis://` or `rediss://` URLs that may
/// contain a password; or the Sentinels of a master, as `redis+sentinel://` URLs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisServers {
    pub servers: Vec<Value>,
    /// A file with the password, if the URLs have none.
    pub password_file: Option<PathBuf>,
}

/// A Redis list whose messages become tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisList {
    pub redis: RedisServers,
    pub list: String,
    /// The list for rejected messages. Defaults to the list's name plus `:rejected`.
    pub dead_letters: Option<String>,
}

/// A stream whose entries become tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisStream {
    pub redis: RedisServers,
    pub stream: String,
    #[serde(default = "group")]
    pub group: String,
    #[serde(default)]
    pub begin: Begin,
    /// The stream for rejected entries. Defaults to the stream's name plus `:rejected`.
    pub dead_letters: Option<String>,
}

/// Settings of a sink that keeps one Redis key per task, holding the task's state as the number
/// that the legacy scheduler uses for it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisStages {
    pub redis: RedisServers,
    /// The prefix of the Redis keys, which have the form `PREFIX:APP:ID`.
    pub prefix: String,
    /// If true, tasks that are still waiting are written to Redis as already triggered. This stops
    /// a legacy scheduler that reads the same keys from running them too.
    #[serde(default)]
    pub claim: bool,
    /// How long a task's Redis key is kept after the task's due time or its last change, whichever
    /// is later.
    #[serde(default = "week")]
    pub ttl: Span,
}

fn week() -> Span {
    Span::days(7)
}

/// A Redis stream that receives change-feed events.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisEvents {
    pub redis: RedisServers,
    pub stream: String,
    /// Approximate maximum length of the stream.
    #[serde(default = "kept")]
    pub max_entries: u64,
}

fn kept() -> u64 {
    1_000_000
}

/// A database: `postgres://`, `mysql://` (MariaDB as well) or `sqlite:`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Database {
    pub url: Option<Value>,
    /// A file with the URL, including its password.
    pub url_file: Option<PathBuf>,
}

/// An outbox table. Applications insert tasks in the same transaction as their own data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SqlOutbox {
    pub database: Database,
    pub table: String,
    /// The column that identifies and orders the rows.
    #[serde(default = "id")]
    pub id: String,
    /// The column with the record, as JSON.
    #[serde(default = "payload")]
    pub payload: String,
    /// The column whose value replaces the `$key` placeholder in the template that maps rows to
    /// tasks.
    pub key: Option<String>,
    /// The table for rejected rows. Defaults to the table's name plus `_rejected`.
    pub dead_letters: Option<String>,
    /// The polling interval while the table is empty.
    #[serde(default = "second")]
    pub every: Span,
}

fn id() -> String {
    "id".to_owned()
}

fn payload() -> String {
    "payload".to_owned()
}

fn second() -> Span {
    Span::seconds(1)
}

/// A table that mirrors every task as a row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SqlTable {
    pub database: Database,
    #[serde(default = "tasks")]
    pub table: String,
    /// Column name overrides, such as `app_id = "app"`.
    #[serde(default)]
    pub columns: BTreeMap<String, String>,
}

fn tasks() -> String {
    "horolog_tasks".to_owned()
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
