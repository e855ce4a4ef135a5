//! An incremental integrity check of the whole store, which runs concurrently with the state
//! machine.
//!
//! The scrub checks each record's checksum, hashes, history and index entries, and then every block
//! of the file. Its memory use is constant.

use std::sync::Arc;

use super::database::{DatabaseView, StoreDatabase};
use super::errors::{READING, catch_corruption, read_error};
use super::format2::Format2Scrub;
use super::format3::Format3Scrub;
use super::integrity::{IntegrityChecker, IntegrityReport};
use crate::log::{BLOCK_BYTES, LogScrubStep};
use crate::state::store::StoreResult;

/// The state of a scrub.
pub struct StoreScrub {
    phase: Phase,
    checker: IntegrityChecker,
    /// Keeps the file open even if the node replaces its store.
    database: Arc<StoreDatabase>,
}

enum Phase {
    BTrees(Box<Format2Scrub>),
    SortedRuns(Format3Scrub),
    /// Checking file blocks, from this block number.
    Blocks(u64),
    Done,
}

impl StoreScrub {
    pub(super) fn new(database: Arc<StoreDatabase>) -> StoreResult<StoreScrub> {
        let view = database.view()?;
        Ok(StoreScrub {
            checker: IntegrityChecker::new(view.header()),
            phase: match view {
                DatabaseView::BTrees(view) => Phase::BTrees(Box::new(Format2Scrub::new(view))),
                DatabaseView::SortedRuns(view) => Phase::SortedRuns(Format3Scrub::new(&view)),
            },
            database,
        })
    }

    /// Returns the results so far.
    pub fn report(&self) -> &IntegrityReport {
        &self.checker.report
    }

    pub(super) fn into_report(self) -> IntegrityReport {
        self.checker.report
    }

    pub(super) fn add_finding(&mut self, finding: String) {
        self.checker.add_finding(finding);
    }

    /// Returns whether the scrub keeps a read transaction open between steps, so that the file
    /// grows by whatever checkpoints write. Only the scrub of format 2 does.
    pub fn pins_pages(&self) -> bool {
        matches!(self.phase, Phase::BTrees(_))
    }

    /// Describes the scrub's current position for operators.
    pub fn position(&self) -> String {
        let position = match &self.phase {
            Phase::BTrees(scrub) => scrub.position(),
            Phase::SortedRuns(scrub) => scrub.position(),
            Phase::Blocks(n) => format!("byte {} of its file", n * BLOCK_BYTES as u64),
            Phase::Done => "done".to_owned(),
        };
        format!("store, {position}")
    }

    /// Checks about `bytes` more bytes. Problems accumulate in [`Self::report`].
    ///
    /// # Errors
    /// The rows are unreadable, or a block fails its checksum. The store is then corrupt and the
    /// scrub cannot continue.
    pub fn step(&mut self, bytes: usize) -> StoreResult<LogScrubStep> {
        catch_corruption(READING, || {
            let (step, next) = match &mut self.phase {
                Phase::BTrees(scrub) => (scrub.step(&mut self.checker, bytes)?, Phase::Blocks(0)),
                Phase::SortedRuns(scrub) => {
                    let DatabaseView::SortedRuns(view) = self.database.view()? else {
                        return Err(read_error("the format number has disappeared"));
                    };
                    let step = scrub.step(&view, &mut self.checker, bytes)?;
                    (step, Phase::Blocks(0))
                }
                Phase::Blocks(next) => (check_blocks(&self.database, next, bytes)?, Phase::Done),
                Phase::Done => (LogScrubStep::default(), Phase::Done),
            };
            if step.done {
                self.phase = next;
            }
            Ok(LogScrubStep {
                bytes: step.bytes,
                done: matches!(self.phase, Phase::Done),
            })
        })
    }
}

/// Checks about `bytes` of the file from block `next`, and advances `next`.
fn check_blocks(
    database: &StoreDatabase,
    next: &mut u64,
    bytes: usize,
) -> StoreResult<LogScrubStep> {
    let count = (bytes / BLOCK_BYTES).max(1);
    let checked = match &database.blocks {
        Some(blocks) => blocks.check(*next, count).map_err(read_error)?,
        None => 0,
    };
    *next += checked as u64;
    Ok(LogScrubStep {
        bytes: (checked * BLOCK_BYTES) as u64,
        done: checked < count,
    })
}
