//! Settings of Kafka sources, sinks and targets.

use serde::{Deserialize, Serialize};

use super::begin::{Begin, group};
use super::value::Client;
use crate::bridge::record::mapping::Format;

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
