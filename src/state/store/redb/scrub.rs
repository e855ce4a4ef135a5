//! An incremental integrity check of the whole store, which runs concurrently with the state
//! machine.
//!
//! Two passes verify checksums, and are limited only by the disk. The first finds what has changed
//! in the file since it was opened. The second, in format 3, finds older damage to any block. Only
//! then is each record checked against its hashes, history and index entries, which reads at random
//! and takes far longer. Memory use is constant.

use std::sync::Arc;

use super::database::{DatabaseView, StoreDatabase};
use super::errors::{READING, catch_corruption, read_error};
use super::format2::Format2Scrub;
use super::format3::{Format3Scrub, Format3View};
use super::integrity::{IntegrityChecker, IntegrityReport};
use super::lsm::ChecksumScan;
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
    /// Checking file blocks, from this block number.
    File(u64),
    Checksums(ChecksumScan),
    BTrees(Box<Format2Scrub>),
    SortedRuns(Format3Scrub),
    Done,
}

impl StoreScrub {
    pub(super) fn new(database: Arc<StoreDatabase>) -> StoreResult<StoreScrub> {
        let view = database.view()?;
        Ok(StoreScrub {
            checker: IntegrityChecker::new(view.header()),
            phase: Phase::File(0),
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

    /// Returns whether the passes over the checksums have ended.
    pub(super) fn has_checked_checksums(&self) -> bool {
        !matches!(self.phase, Phase::File(_) | Phase::Checksums(_))
    }

    /// Describes the scrub's current position for operators.
    pub fn position(&self) -> String {
        let position = match &self.phase {
            Phase::File(n) => format!("byte {} of its file", n * BLOCK_BYTES as u64),
            Phase::Checksums(scan) => format!("checksums of segment {}", scan.segment()),
            Phase::BTrees(scrub) => scrub.position(),
            Phase::SortedRuns(scrub) => scrub.position(),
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
            let checker = &mut self.checker;
            let step = match &mut self.phase {
                Phase::File(next) => check_blocks(&self.database, next, bytes)?,
                Phase::Checksums(scan) => {
                    format3_view(&self.database)?.check_checksums(scan, checker, bytes)?
                }
                Phase::BTrees(scrub) => scrub.step(checker, bytes)?,
                Phase::SortedRuns(scrub) => {
                    scrub.step(&*format3_view(&self.database)?, checker, bytes)?
                }
                Phase::Done => LogScrubStep::default(),
            };
            if step.done {
                self.phase = self.next_phase()?;
            }
            Ok(LogScrubStep {
                bytes: step.bytes,
                done: matches!(self.phase, Phase::Done),
            })
        })
    }

    fn next_phase(&mut self) -> StoreResult<Phase> {
        if self.has_checked_checksums() {
            return Ok(Phase::Done);
        }
        let view = self.database.view()?;
        if let (Phase::File(_), DatabaseView::SortedRuns(view)) = (&self.phase, &view) {
            return Ok(Phase::Checksums(view.checksum_scan()));
        }
        // The rows are checked against the checkpoint that is the newest now.
        let earlier = std::mem::replace(&mut self.checker, IntegrityChecker::new(view.header()));
        self.checker.report.findings = earlier.report.findings;
        Ok(match view {
            DatabaseView::BTrees(view) => Phase::BTrees(Box::new(Format2Scrub::new(view))),
            DatabaseView::SortedRuns(view) => Phase::SortedRuns(Format3Scrub::new(&view)),
        })
    }
}

fn format3_view(database: &StoreDatabase) -> StoreResult<Box<Format3View>> {
    match database.view()? {
        DatabaseView::SortedRuns(view) => Ok(view),
        DatabaseView::BTrees(_) => Err(read_error("the format number has disappeared")),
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

#[cfg(test)]
mod tests {
    use redb::ReadableTable;

    use super::super::lsm::BLOCKS;
    use super::*;
    use crate::state::tests::store_fixture::{store, tamper};
    use crate::state::{RedbStore, Store, StoreFormat};

    /// Runs the scrub until its first finding, and returns that. Asserts that it has checked no task
    /// by then.
    fn finding_before_any_task(store: &RedbStore) -> String {
        let mut scrub = store.scrub().unwrap().unwrap();
        loop {
            let step = scrub.step(BLOCK_BYTES);
            assert_eq!(scrub.report().tasks, 0, "{}", scrub.position());
            match (step, scrub.report().findings.first()) {
                (Err(fault), _) => return fault.0,
                (_, Some(finding)) => return finding.clone(),
                (Ok(step), None) => assert!(!step.done),
            }
        }
    }

    #[test]
    fn finds_a_flipped_bit_in_the_file_before_it_checks_tasks() {
        for format in StoreFormat::ALL {
            let (_dir, path) = store(format);
            let store = RedbStore::open(&path).unwrap();
            assert_eq!(store.verify().findings, [""; 0]);
            let mut bytes = std::fs::read(&path).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            std::fs::write(&path, bytes).unwrap();
            let finding = finding_before_any_task(&store);
            assert!(finding.contains("do not match what was"), "{finding}");
        }
    }

    /// The file's checksums in memory cannot show damage from before it was opened.
    #[test]
    fn finds_older_damage_to_a_block_before_it_checks_tasks() {
        let (_dir, path) = store(StoreFormat::SortedRuns);
        tamper(&path, |txn| {
            let mut table = txn.open_table(BLOCKS).unwrap();
            let (key, value) = table.last().unwrap().unwrap();
            let mut row = (key.value().to_vec(), value.value().to_vec());
            drop((key, value));
            row.1[0] ^= 1;
            table.insert(&*row.0, &*row.1).unwrap();
        });
        let finding = finding_before_any_task(&RedbStore::open(&path).unwrap());
        assert!(finding.contains("checksum mismatch"), "{finding}");

        let mut early = Vec::new();
        let report = super::super::verify_store_in_stages(&path, |found| early = found.to_vec());
        assert_eq!(early, [finding]);
        assert_eq!(report.unwrap().tasks, 300);
    }
}
