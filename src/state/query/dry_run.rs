//! Reconstructs what a bulk dry run saw of a task, so that the real request affects no others.
//!
//! A dry run reads each task at some point between two log indexes. If a task did not change
//! between them, its history says what the dry run saw, even if it has made attempts since.

use crate::model::limits::HISTORY_ROWS_MAX;
use crate::model::{Row, RowKind, Seq, Stage, Task, Time, UpsertEffect};
use crate::state::apply::State;
use crate::state::store::StoreResult;

/// The part of the log during which a dry run has read the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DryRunSpan {
    /// The applied index before its first read.
    pub first: u64,
    /// The applied index after its last read.
    pub last: u64,
    /// The backlog watermark at `first`. Tasks join a backlog without an event of their own.
    pub watermark: (Time, Seq),
}

impl State {
    /// Returns the span of a dry run that starts now.
    pub fn begin_dry_run(&self) -> DryRunSpan {
        DryRunSpan {
            first: self.core.applied,
            last: self.core.applied,
            watermark: self.table.flows.watermark,
        }
    }

    /// Returns the stage that `task` had during `span`. Returns `None` if it did not exist, changed
    /// during the span, or has since been edited or run manually.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn stage_during(&self, task: &Task, span: DryRunSpan) -> StoreResult<Option<Stage>> {
        if task.submitted > span.first {
            return Ok(None);
        }
        if task.index <= span.first {
            let stage = self.read_record(task.seq, |record| {
                (record.task.version == task.version).then(|| record.reported_stage(span.watermark))
            });
            if let Some(stage) = stage?.flatten() {
                return Ok(Some(stage));
            }
        }
        let rows = self.table.history(task.seq)?;
        let (before, after) = rows.split_at(rows.partition_point(|row| row.index <= span.first));
        let is_edit = |row: &Row| {
            matches!(
                row.kind,
                RowKind::Changed | RowKind::Run | RowKind::Gathered
            )
        };
        // A full history has lost rows after its first.
        if (rows.len() >= HISTORY_ROWS_MAX && before.len() < 2)
            || after
                .iter()
                .any(|row| row.index <= span.last || is_edit(row))
        {
            return Ok(None);
        }
        let status = before.iter().fold(None, status_after);
        Ok(status.map(|(stage, at)| {
            if stage.is_waiting() && (at, task.seq) <= span.watermark {
                Stage::Triggered
            } else {
                stage
            }
        }))
    }
}

/// Returns a task's stage and the time of its next attempt after the history event `row`.
fn status_after(before: Option<(Stage, Time)>, row: &Row) -> Option<(Stage, Time)> {
    let was_retrying = matches!(before, Some((Stage::Retrying, _)));
    let stage = match row.kind {
        RowKind::Submitted => Stage::Scheduled,
        RowKind::Changed => match UpsertEffect::of(row) {
            Some(UpsertEffect::Successor) => return before,
            None if was_retrying => Stage::Retrying,
            None | Some(UpsertEffect::Replaced) => Stage::Scheduled,
        },
        // Without a node, no attempt was opened and the task waits.
        RowKind::Run | RowKind::Redispatched if row.node == 0 => Stage::Scheduled,
        RowKind::Run | RowKind::Redispatched | RowKind::Triggered => Stage::Triggered,
        RowKind::Started => Stage::Running,
        RowKind::Accepted => Stage::Accepted,
        RowKind::Retry => Stage::Retrying,
        RowKind::Done => Stage::Done,
        RowKind::Dead | RowKind::Expired => Stage::Dead,
        RowKind::Cancelled => Stage::Cancelled,
        RowKind::Stale | RowKind::Followed | RowKind::Gathered | RowKind::Progress => {
            return before;
        }
    };
    Some((stage, row.until))
}
