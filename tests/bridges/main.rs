//! Integration tests of the bridges against real Kafka, Redis, SQL and S3 servers. A test is
//! skipped with a notice if its server is not installed.
#![cfg(any(feature = "kafka", feature = "redis", feature = "s3", feature = "sql"))]
#![allow(dead_code)] // reason: each feature uses only part of the shared test support

#[cfg(all(feature = "kafka", feature = "redis", feature = "sql"))]
mod doc_examples;
mod external_servers;
#[cfg(all(feature = "kafka", feature = "redis", feature = "sql"))]
mod feed_sink_outages;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(all(feature = "kafka", feature = "redis"))]
mod legacy_coexistence;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "s3")]
mod s3_backups;
#[cfg(feature = "sql")]
mod sql;
mod status_helpers;
#[path = "../support/mod.rs"]
mod support;
