//! Settings of SQL sources and sinks.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

use super::value::Value;
use crate::model::Span;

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
