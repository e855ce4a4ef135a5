//! `horolog log export`: prints the log or the task histories as JSON lines.

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::redact::redact_payloads;
use super::{StoppedNode, for_each_entry};
use crate::api::event_views;
use crate::cli::output::{print_note, try_print_data};
use crate::log::{Entry, LogEntryKind, LogStore};
use crate::model::{LogBatch, json_line};
use crate::raft::decode_membership;
use crate::state::{RedbStore, Store, TaskHistory, for_each_history};

/// Prints the entries `from..end`.
pub(super) fn export_log(log: &LogStore, from: u64, end: u64, with_payloads: bool) -> Result<()> {
    for_each_entry(log, from, end, &mut |entry| {
        for mut event in entry_to_json(&entry)? {
            if !with_payloads {
                redact_payloads(&mut event);
            }
            try_print_data(&json_line(&event.to_string()))?;
        }
        Ok(())
    })
}

/// Formats an entry as JSON lines, one per event, including all payloads.
///
/// # Errors
/// Fails if the entry cannot be decoded.
pub fn lines(entry: &Entry) -> Result<Vec<String>> {
    Ok(entry_to_json(entry)?.iter().map(Value::to_string).collect())
}

fn entry_to_json(entry: &Entry) -> Result<Vec<Value>> {
    let at = entry.at;
    let header = |kind: &str| -> Value {
        json!({ "index": at.index, "term": at.term, "leader": at.node, "kind": kind })
    };
    let context = || format!("entry {}", at.index);
    let batch = match entry.kind {
        LogEntryKind::Blank => return Ok(vec![header("blank")]),
        LogEntryKind::Membership => {
            let mut object = header("membership");
            let members = decode_membership(&entry.payload).with_context(context)?;
            object["members"] = serde_json::to_value(members)?;
            return Ok(vec![object]);
        }
        LogEntryKind::Batch => LogBatch::decode(&entry.payload),
    };
    let batch = batch.with_context(context)?;
    let event = |event: &crate::model::LogEvent| {
        let mut object = header(&event.name().to_ascii_lowercase());
        object["stamp"] = json!(batch.stamp);
        object["now"] = json!(batch.now);
        object["event"] = serde_json::to_value(event)?;
        Ok(object)
    };
    batch.events.iter().map(event).collect()
}

/// Prints the histories in the store, one event per line, including purged tasks.
pub(super) fn export_history(node: &StoppedNode) -> Result<()> {
    let path = node.store_path();
    if !path.exists() {
        bail!(
            "{} has no checkpoint yet: leave out --history to print the log",
            node.dir.display()
        );
    }
    let image = RedbStore::open(&path)?.image()?;
    let last_index = for_each_history(&*image, |history: TaskHistory| {
        let task = &history.task;
        for event in event_views(&history.rows) {
            let mut object = json!({
                "app": task.key.app, "id": task.key.id, "task": task.seq.0,
                "stage": task.stage.name(), "retired": history.purged,
            });
            object["event"] = serde_json::to_value(event)?;
            try_print_data(&json_line(&object.to_string()))?;
        }
        Ok::<(), anyhow::Error>(())
    })?;
    match last_index {
        Some(index) => print_note(&format!(
            "printed up to log index {index}; later events are in the log"
        )),
        None => print_note("there is no checkpoint yet: all events are in the log"),
    }
    Ok(())
}
