//! Settings of Redis sources, sinks and targets.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

use super::begin::{Begin, group};
use super::value::Value;
use crate::model::Span;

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

/// A Redis list that due tasks are pushed to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisTarget {
    pub redis: RedisServers,
    pub list: String,
}
