//! Kafka source, sink and target, using librdkafka.
//!
//! The source assigns partitions itself instead of joining a consumer group, because the log
//! decides which node reads and from which offset. No rebalance can therefore revoke partitions
//! while the cluster is busy. Offsets are committed to the group only for tools that monitor lag.

mod client;
mod sink;
mod source;

pub use client::find_topic;
pub use sink::{KafkaSink, KafkaTarget};
pub use source::{KafkaSource, peek};
