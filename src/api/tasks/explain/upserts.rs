//! Describes what submits with `"replace": "always"` did to a task.

use super::phrases::by_suffix;
use crate::model::{Row, RowKind, Task, UpsertEffect};

/// Describes a history event that records `effect`.
pub(super) fn describe_upsert(row: &Row, effect: UpsertEffect) -> String {
    let at = row.at;
    let by = by_suffix(row);
    let index = row.index;
    let due = row.until;
    let consequence = match effect {
        UpsertEffect::Replaced => "which replaced its content",
        UpsertEffect::Successor => "after its attempt was dispatched, so that became its successor",
    };
    format!("It was submitted again at {at}{by} (log index {index}), {consequence}; due at {due}.")
}

/// Describes the history event in which a successor replaced its task.
pub(super) fn describe_succession(row: &Row) -> String {
    format!(
        "Its successor replaced it at {} (log index {}); due at {}.",
        row.at, row.index, row.until
    )
}

/// Describes the successor that waits for an unfinished task, if there is one.
pub(super) fn describe_pending_successor(task: &Task, rows: &[Row]) -> Option<String> {
    let is_decisive =
        |row: &&Row| row.kind == RowKind::Cancelled || UpsertEffect::of(row).is_some();
    let row = rows.iter().rfind(is_decisive)?;
    let is_pending = UpsertEffect::of(row)? == UpsertEffect::Successor && !task.stage.is_final();
    is_pending.then(|| {
        format!(
            "A successor is pending: it replaces this task once the current work has ended, and runs at \
             {} at the earliest.",
            row.until
        )
    })
}
