//! Integration tests of the bridges against real Kafka, Redis, SQL and S3 servers. A test is
//! skipped with a notice if its server is not installed.
#![cfg(any(feature = "kafka", feature = "redis", feature = "s3", feature = "sql"))]
#![allow(dead_code)] // reason: each feature uses only part of the shared test support

#[cfg(all(feature = "kafka", feature = "redis", feature = "sql"))]
mod conformance;
#[cfg(all(feature = "kafka", feature = "redis", feature = "sql"))]
mod doc_examples;
#[cfg(all(feature = "kafka", feature = "redis", feature = "sql"))]
mod feed_sink_outages;
#[cfg(feature = "sql")]
mod job_imports;
#[cfg(feature = "sql")]
mod job_tables;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "kafka")]
mod kafka_faults;
#[cfg(all(feature = "kafka", feature = "redis"))]
mod legacy_coexistence;
mod migration_guide;
#[cfg(feature = "sql")]
mod real_quartz;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "redis")]
mod redis_faults;
#[cfg(feature = "s3")]
mod s3_backups;
#[cfg(feature = "sql")]
mod sql;
#[cfg(feature = "sql")]
mod sql_faults;
mod status_helpers;

use horolog_test_support::{self as support, external_servers};
