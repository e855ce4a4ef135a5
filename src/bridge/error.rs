//! The errors of bridges and task targets.
//!
//! Each message includes the text of its source, because a bridge's status and a dead letter's
//! reason hold a single line. Print an error alone, without its chain of sources.

use std::io;
use std::path::PathBuf;

use crate::api::Problem;
use crate::calendar::PlanError;
use crate::executor::RegisterError;
use crate::feed::FeedPosition;
use crate::model::InvalidTime;
use crate::model::limits::{TASK_BYTES_MAX, TEMPLATES_MAX};
use crate::raft::Busy;

/// An error of a lower layer that a bridge only passes on.
type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a bridge (a Kafka, Redis or SQL connector) failed while running, or failed the check of its
/// settings.
#[derive(Debug, thiserror::Error)]
pub enum BridgeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[cfg(feature = "kafka")]
    #[error(transparent)]
    Kafka(#[from] KafkaBridgeError),
    #[cfg(feature = "redis")]
    #[error(transparent)]
    Redis(#[from] RedisBridgeError),
    #[cfg(feature = "sql")]
    #[error(transparent)]
    Sql(#[from] SqlError),
    #[error(transparent)]
    Api(#[from] BridgeApiError),
    #[error(transparent)]
    Cluster(#[from] Busy),
    /// The offset from which a sink should resume, whether saved or given by an operator, is not a
    /// valid position in the change feed.
    #[error(transparent)]
    InvalidPosition(BoxError),
    #[error(
        "events after {after} were deleted before they were sent; the oldest available follow \
         {oldest}. Choose where to resume with `horolog bridge seek`"
    )]
    EventsDeleted {
        after: FeedPosition,
        oldest: FeedPosition,
    },
}

/// Settings that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A setting named `X_file` gives the path of a file that holds the value of `X`, and that file
    /// cannot be read.
    #[error("{setting}_file: {}: {source}", path.display())]
    ReadFile {
        setting: String,
        path: PathBuf,
        source: io::Error,
    },
    #[error("this build does not support this bridge type")]
    UnsupportedBridge,
    #[error("this build does not support this target type")]
    UnsupportedTarget,
    #[error(
        "the source `{other}` consumes the same list or table, and each record can have only one reader"
    )]
    SharedOrigin { other: String },
    #[cfg(feature = "redis")]
    #[error(
        "redis.servers: expected redis+sentinel://[USER:PASSWORD@]HOST:PORT/MASTER[/DATABASE] for every server"
    )]
    InvalidSentinelUrl,
    #[cfg(feature = "redis")]
    #[error("redis.servers: this server is a Sentinel; write redis+sentinel://HOST:PORT/MASTER")]
    UnexpectedSentinel,
    #[cfg(feature = "redis")]
    #[error("redis.servers: wait_replicas must be a positive number")]
    InvalidWaitReplicas,
    #[error("map.{field}: {source}")]
    Placeholder {
        field: String,
        source: InvalidPlaceholder,
    },
    #[error("map: {0}")]
    UnknownTaskField(serde_json::Error),
    #[error("allow: {0:?} is not a URL prefix, `queue:NAME` or `invoke:HANDLER`")]
    InvalidAllowEntry(String),
    #[error("sinks need the change feed: set feed.keep on every node")]
    FeedDisabled,
    #[error(transparent)]
    InvalidFilter(BoxError),
    #[cfg(feature = "kafka")]
    #[error("`topics` must not be empty")]
    NoTopics,
    #[cfg(feature = "sql")]
    #[error("database: set one of url and url_file")]
    MissingOrAmbiguousUrl,
    #[cfg(feature = "sql")]
    #[error("the URL must start with postgres://, mysql:// or sqlite:")]
    UnknownUrlScheme,
    #[cfg(feature = "sql")]
    #[error("columns.{name}: unknown column; expected one of {}", expected.join(", "))]
    UnknownColumn {
        name: String,
        expected: Vec<&'static str>,
    },
}

/// Why a string in `map` is neither a placeholder nor plain text.
#[derive(Debug, thiserror::Error)]
pub enum InvalidPlaceholder {
    #[error(
        "{0:?} is not a placeholder; expected `$`, `$.field`, `$key` or `$header.name`, or `$$` for a dollar sign"
    )]
    Unknown(String),
    #[error("{0:?}: a placeholder must be the whole string; write `$$` for a dollar sign")]
    Embedded(String),
}

/// Why a section of the settings does not describe a source, sink or target.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSection {
    #[error("{}", .0.message())]
    Toml(#[from] toml::de::Error),
    #[error("type = {name:?} is not supported by this build; rebuild with --features {feature}")]
    MissingFeature { name: String, feature: String },
    #[error("partitioner: expected \"java\" or \"crc32\", not {0}")]
    UnknownPartitioner(toml::Value),
    #[error("set either `partitioner` or `client.partitioner`, not both")]
    TwoPartitioners,
    #[error("map.{field}: {source}")]
    TimeTemplate {
        field: String,
        source: serde_json::Error,
    },
    #[error("map.{field}: {source}")]
    TimeZone {
        field: String,
        source: Box<PlanError>,
    },
    #[error("sources.{name}.due_from: {source}")]
    DueFrom { name: String, source: InvalidTime },
    #[error("sources.{name}.due_from: cannot be combined with format = \"cron\"")]
    DueFromWithCron { name: String },
}

/// Converts the error into its message, because the public settings types return errors as strings.
impl From<InvalidSection> for String {
    fn from(error: InvalidSection) -> String {
        error.to_string()
    }
}

/// Why a task target cannot be registered.
#[derive(Debug, thiserror::Error)]
pub enum BridgeTargetError {
    #[cfg(feature = "kafka")]
    #[error(transparent)]
    Kafka(#[from] KafkaBridgeError),
    #[error("targets.{name}: {source}")]
    Config { name: String, source: ConfigError },
    #[error(
        "targets.{name}: the name must start with a letter and contain only letters, digits and `_`"
    )]
    Register { name: String, source: RegisterError },
}

/// A failed call to the node's own API.
#[derive(Debug, thiserror::Error)]
pub enum BridgeApiError {
    #[error(transparent)]
    Request(#[from] axum::http::Error),
    #[error(transparent)]
    ResponseBody(#[from] axum::Error),
    #[error("{}", .0.detail)]
    SaveStatus(Box<Problem>),
}

/// Why a record from an external system could not become a task and is dead-lettered.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("the record has no value (a tombstone in a compacted topic)")]
    Tombstone,
    #[error("the record is not valid JSON: {0}")]
    InvalidJson(#[source] serde_json::Error),
    #[error("the record is not a JSON object")]
    NotAnObject,
    #[error("the record has no {placeholder}")]
    MissingValue { placeholder: String },
    #[error(transparent)]
    InvalidLegacyTask(BoxError),
    #[error("`id` must be a string or a number, not {0}")]
    InvalidId(String),
    #[error("`{field}`: {reason}")]
    InvalidTime { field: String, reason: BoxError },
    #[error("the task has more than {TEMPLATES_MAX} follow-up tasks")]
    ChainTooLong,
    #[error("the task is larger than {TASK_BYTES_MAX} bytes")]
    TooLarge,
    /// The record is for another bridge, but reading it has removed it from its list or table.
    #[error("{0}")]
    Skipped(String),
    #[error("{job:?} matches several schedules: {}", ids.join(", "))]
    AmbiguousJob { job: String, ids: Vec<String> },
    #[error("`delay`: {0}")]
    InvalidDelay(#[source] serde_json::Error),
    #[error("the URL {url:?} is not permitted by `allow`")]
    UrlNotAllowed { url: String },
    #[error("the target is not permitted, because `allow` does not list {entry:?}")]
    TargetNotAllowed { entry: String },
    #[error(transparent)]
    Placeholder(#[from] InvalidPlaceholder),
    #[error("{excerpt:?} names no schedule: expected a message with `taskId`, or `group.name`")]
    NoSchedule { excerpt: String },
    /// The API rejected the request that was built from the record.
    #[error("{title}: {detail}")]
    Rejected { title: String, detail: String },
}

/// A failure of a Kafka source, sink or target.
#[cfg(feature = "kafka")]
#[derive(Debug, thiserror::Error)]
pub enum KafkaBridgeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Client(#[from] rdkafka::error::KafkaError),
    #[error("{topic}: {source}")]
    Topic {
        topic: String,
        source: rdkafka::error::KafkaError,
    },
    #[error("topic {topic} does not exist")]
    UnknownTopic { topic: String },
    #[error("dead_letters: {topic}: {source}")]
    DeadLetter {
        topic: String,
        source: rdkafka::error::KafkaError,
    },
    #[error("dead_letters: topic {topic} does not exist and cannot be created: {reason}")]
    NoDeadLetterTopic {
        topic: String,
        reason: rdkafka::error::RDKafkaErrorCode,
    },
    #[error("{topic}: the broker sent no records in time")]
    ReadTimeout { topic: String },
    #[error("the producer has shut down")]
    ProducerClosed,
    /// A blocking broker request panicked or was cancelled.
    #[error(transparent)]
    Join(#[from] tokio::task::JoinError),
}

/// A failure of a Redis source, sink or target.
#[cfg(feature = "redis")]
#[derive(Debug, thiserror::Error)]
pub enum RedisBridgeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Client(#[from] redis::RedisError),
    #[error("{command} {key}: {source}")]
    Probe {
        command: String,
        key: String,
        source: redis::RedisError,
    },
    #[error("no Sentinel responded in time")]
    SentinelTimeout,
    #[error("Sentinel is replacing the master, or has replaced it")]
    MasterSwitched,
    #[error("only {confirmed} of the {required} replicas in wait_replicas have confirmed")]
    NotReplicated { confirmed: u32, required: u32 },
    #[error("unexpected response to {0}")]
    UnexpectedResponse(&'static str),
}

/// A failure of an SQL source, sink or query.
#[cfg(feature = "sql")]
#[derive(Debug, thiserror::Error)]
pub enum SqlError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    // The driver's own text ends with a line number in PostgreSQL's source code.
    #[error("{}", .0.as_database_error().map_or_else(|| .0.to_string(), |error| error.message().to_owned()))]
    Database(sqlx::Error),
    #[error("the database did not answer within {0:?}")]
    Timeout(std::time::Duration),
    #[error(
        "MySQL wants the password encrypted: enable TLS on the server, and add `?ssl-mode=required` to the URL"
    )]
    MysqlNeedsTls,
    #[error(
        "{table}: {count} rows that were read could not be deleted; the table was emptied meanwhile, or a policy, a trigger or the type of its id column prevents the deletion"
    )]
    NotDeleted { table: String, count: usize },
    #[error(
        "{table} treats ids that differ only in case as equal; give its key columns a binary collation"
    )]
    CaseInsensitiveKey { table: String },
    #[error("dead_letters: {0}; if the table is missing, run `horolog bridge create`")]
    DeadLetter(#[source] Box<SqlError>),
    #[error("{0}; if the table is missing, run `horolog bridge create`")]
    TableCheck(#[source] Box<SqlError>),
    /// The callback that receives a query's rows returned an error.
    #[error(transparent)]
    Output(io::Error),
}

#[cfg(feature = "sql")]
impl From<sqlx::Error> for SqlError {
    fn from(error: sqlx::Error) -> SqlError {
        // The driver advises a Cargo feature that this crate leaves out on purpose.
        if error.to_string().contains("mysql-rsa") {
            SqlError::MysqlNeedsTls
        } else {
            SqlError::Database(error)
        }
    }
}
