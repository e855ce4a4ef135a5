//! Replays a stopped node's log, for offline backups and disaster recovery.

use crate::log::{Entry, LogEntryKind};
use crate::model::{Level, LogBatch};
use crate::state::State;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(super) fn replay(state: &mut State, entry: &Entry) -> Result<(), BoxError> {
    match entry.kind {
        LogEntryKind::Batch => {
            let batch = LogBatch::decode(&entry.payload)?;
            state.prepare(&batch)?;
            state.apply(entry.at.index, batch, &mut Vec::new());
        }
        LogEntryKind::Blank | LogEntryKind::Membership => state.advance(entry.at.index),
    }
    Ok(())
}

/// Fails if the state's feature level is higher than this release supports.
pub(super) fn check_level(level: Level) -> Result<(), BoxError> {
    if level > Level::NEWEST {
        return Err(format!("the data is at feature level {level}: use a newer horolog").into());
    }
    Ok(())
}
