//! `horolog log export`: prints the log or the task histories as JSON lines.

use anyhow::{Result, bail};
use serde_json::json;

use super::redact::redact_payloads;
use super::{StoppedNode, for_each_entry};
use crate::cli::output::{print_note, try_print_data};
use horolog::api::event_views;
use horolog::log::LogStore;
use horolog::model::json_line;
use horolog::raft::entry_to_json;
use horolog::state::{RedbStore, Store, TaskHistory, for_each_history};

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
