//! Kafka source, sink and task target, using librdkafka.
//!
//! The source assigns partitions to itself instead of joining a consumer group, because the Raft
//! log already determines which node reads and from which offset. A group rebalance therefore
//! cannot revoke partitions while the cluster is busy. Offsets are committed to the group only for
//! tools that monitor lag.

mod check;
mod client;
mod dead_letters;
mod probe;
mod sink;
mod source;
mod start_offsets;
mod target;

pub use check::{check_destination, check_source, create_dead_letter_topic};
pub use sink::KafkaSink;
pub use source::KafkaSource;
pub use target::KafkaTarget;
