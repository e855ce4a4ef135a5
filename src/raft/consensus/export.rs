//! Renders log entries as JSON, for `horolog log export` and the checkers that read its output.

use serde_json::{Value, json};
use std::error::Error;

use super::member::decode_membership;
use crate::log::{Entry, LogEntryKind};
use crate::model::LogBatch;

/// A log entry that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("entry {index}")]
pub struct EntryExportError {
    index: u64,
    source: Box<dyn Error + Send + Sync>,
}

/// Returns one object per event, including all payloads.
///
/// # Errors
/// The entry cannot be decoded.
pub fn entry_to_json(entry: &Entry) -> Result<Vec<Value>, EntryExportError> {
    let index = entry.at.index;
    render(entry).map_err(|source| EntryExportError { index, source })
}

fn render(entry: &Entry) -> Result<Vec<Value>, Box<dyn Error + Send + Sync>> {
    let at = entry.at;
    let header = |kind: &str| -> Value {
        json!({ "index": at.index, "term": at.term, "leader": at.node, "kind": kind })
    };
    let batch = match entry.kind {
        LogEntryKind::Blank => return Ok(vec![header("blank")]),
        LogEntryKind::Membership => {
            let mut object = header("membership");
            object["members"] = serde_json::to_value(decode_membership(&entry.payload)?)?;
            return Ok(vec![object]);
        }
        LogEntryKind::Batch => LogBatch::decode(&entry.payload)?,
    };
    let objects = batch.events.iter().map(|event| {
        let mut object = header(&event.name().to_ascii_lowercase());
        object["stamp"] = json!(batch.stamp);
        object["now"] = json!(batch.now);
        object["event"] = serde_json::to_value(event)?;
        Ok(object)
    });
    objects.collect()
}
