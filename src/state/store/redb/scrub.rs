//! An incremental integrity check of the whole store, which runs concurrently with the state
//! machine.
//!
//! The scrub checks each record's checksum, hashes, history and index entries, then the counts and
//! the state hash, and finally every block of the file. It reads from a view that checkpoints do
//! not change.
//!
//! Memory use is constant: each record is looked up in the indexes, and comparing table sizes
//! reveals extra entries. Only then are the indexes scanned, to identify those entries.
//!
//! The view prevents page reuse, so the file grows by whatever checkpoints write during a scrub.

use std::ops::Bound;
use std::sync::Arc;

use super::database_file::{catch_corruption, read_error};
use super::integrity_checks::{IntegrityChecker, VerifyReport};
use super::read_transaction::ReadView;
use crate::log::{BLOCK_BYTES, BlockChecker, GuardedDatabase, LogScrubStep};
use crate::model::Seq;
use crate::state::store::StoreResult;

/// Checking a row's index entries is counted as reading about this many bytes, to pace the
/// integrity check.
const LOOKUP_BYTES: usize = 256;

/// The state of a scrub: an incremental integrity check of the whole store.
pub struct StoreScrub {
    view: ReadView,
    // Keeps the file open even if an incoming snapshot replaces it.
    _db: Arc<GuardedDatabase>,
    blocks: Option<BlockChecker>,
    checker: IntegrityChecker,
    phase: StoreScrubPhase,
}

#[derive(Debug)]
enum StoreScrubPhase {
    /// Checking tasks, from this sequence number.
    Tasks(u64),
    /// Checking the completions that arrived before their task was submitted, after this key.
    Marks(Vec<u8>),
    /// Checking schedules, after this id.
    Schedules(String),
    /// Checking archived tasks, continuing after this (finish time, sequence number).
    Archive(Option<(u64, u64)>),
    Totals,
    /// Checking file blocks, from this block number.
    Blocks(u64),
    Done,
}

impl StoreScrub {
    pub(super) fn new(
        db: Arc<GuardedDatabase>,
        blocks: Option<BlockChecker>,
    ) -> StoreResult<StoreScrub> {
        let view = catch_corruption("reading the store", || ReadView::new(&db))?;
        let mut checker = IntegrityChecker::default();
        let meta = view.checkpoint_meta.get().and_then(Option::as_ref);
        checker.report.index = meta.map(|meta| meta.core.applied);
        Ok(StoreScrub {
            view,
            _db: db,
            blocks,
            checker,
            phase: StoreScrubPhase::Tasks(0),
        })
    }

    /// Returns the results so far.
    pub fn report(&self) -> &VerifyReport {
        &self.checker.report
    }

    pub(super) fn into_report(self) -> VerifyReport {
        self.checker.report
    }

    pub(super) fn add_finding(&mut self, finding: String) {
        self.checker.add_finding(finding);
    }

    /// Describes the scrub's current position for operators.
    pub fn position(&self) -> String {
        match &self.phase {
            StoreScrubPhase::Tasks(next) => format!("store, task {next}"),
            StoreScrubPhase::Marks(_) => "store, marks".to_owned(),
            StoreScrubPhase::Schedules(_) => "store, schedules".to_owned(),
            StoreScrubPhase::Archive(_) => "store, archived history".to_owned(),
            StoreScrubPhase::Totals => "store, counts and hash".to_owned(),
            StoreScrubPhase::Blocks(n) => {
                format!("store, byte {} of its file", n * BLOCK_BYTES as u64)
            }
            StoreScrubPhase::Done => "store, done".to_owned(),
        }
    }

    /// Checks about `bytes` more bytes. Problems accumulate in [`Self::report`].
    ///
    /// # Errors
    /// The rows are unreadable, or a block fails its checksum. The store is then corrupt and the
    /// scrub cannot continue.
    pub fn step(&mut self, bytes: usize) -> StoreResult<LogScrubStep> {
        catch_corruption("reading the store", || {
            let read = match &self.phase {
                StoreScrubPhase::Tasks(next) => self.scrub_tasks(*next, bytes)?,
                StoreScrubPhase::Marks(after) => self.scrub_marks(&after.clone(), bytes)?,
                StoreScrubPhase::Schedules(after) => self.scrub_schedules(&after.clone(), bytes)?,
                StoreScrubPhase::Archive(after) => self.scrub_archive(*after, bytes)?,
                StoreScrubPhase::Totals => {
                    self.checker.finish(&self.view)?;
                    self.phase = match self.blocks {
                        Some(_) => StoreScrubPhase::Blocks(0),
                        None => StoreScrubPhase::Done,
                    };
                    0
                }
                StoreScrubPhase::Blocks(first) => self.scrub_blocks(*first, bytes)?,
                StoreScrubPhase::Done => 0,
            };
            Ok(LogScrubStep {
                bytes: read as u64,
                done: matches!(self.phase, StoreScrubPhase::Done),
            })
        })
    }

    fn scrub_tasks(&mut self, from: u64, bytes: usize) -> StoreResult<usize> {
        let mut read = 0;
        for row in self.view.tasks.range(from..).map_err(read_error)? {
            let (seq, value) = row.map_err(read_error)?;
            read += value.value().len() + LOOKUP_BYTES;
            read += self
                .checker
                .check_task(&self.view, Seq(seq.value()), value.value())?;
            if read >= bytes {
                self.phase = StoreScrubPhase::Tasks(seq.value() + 1);
                return Ok(read);
            }
        }
        self.phase = StoreScrubPhase::Marks(Vec::new());
        Ok(read)
    }

    fn scrub_marks(&mut self, after: &[u8], bytes: usize) -> StoreResult<usize> {
        let from = match after {
            [] => Bound::Unbounded,
            after => Bound::Excluded(after),
        };
        let mut read = 0;
        let rows = self.view.marks.range::<&[u8]>((from, Bound::Unbounded));
        for row in rows.map_err(read_error)? {
            let (key, value) = row.map_err(read_error)?;
            read += value.value().len() + LOOKUP_BYTES;
            self.checker
                .check_mark(&self.view, key.value(), value.value())?;
            if read >= bytes {
                self.phase = StoreScrubPhase::Marks(key.value().to_vec());
                return Ok(read);
            }
        }
        self.phase = StoreScrubPhase::Schedules(String::new());
        Ok(read)
    }

    fn scrub_schedules(&mut self, after: &str, bytes: usize) -> StoreResult<usize> {
        let from = match after {
            "" => Bound::Unbounded,
            after => Bound::Excluded(after),
        };
        let mut read = 0;
        let rows = self.view.schedules.range::<&str>((from, Bound::Unbounded));
        for row in rows.map_err(read_error)? {
            let (id, value) = row.map_err(read_error)?;
            read += value.value().len() + LOOKUP_BYTES;
            self.checker.check_schedule(id.value(), value.value());
            if read >= bytes {
                self.phase = StoreScrubPhase::Schedules(id.value().to_owned());
                return Ok(read);
            }
        }
        self.phase = StoreScrubPhase::Archive(None);
        Ok(read)
    }

    fn scrub_archive(&mut self, after: Option<(u64, u64)>, bytes: usize) -> StoreResult<usize> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut read = 0;
        let rows = self.view.archive.range((from, Bound::Unbounded));
        for row in rows.map_err(read_error)? {
            let (position, value) = row.map_err(read_error)?;
            read += value.value().len() + LOOKUP_BYTES;
            self.checker
                .check_archived(&self.view, position.value(), value.value())?;
            if read >= bytes {
                self.phase = StoreScrubPhase::Archive(Some(position.value()));
                return Ok(read);
            }
        }
        self.phase = StoreScrubPhase::Totals;
        Ok(read)
    }

    fn scrub_blocks(&mut self, first: u64, bytes: usize) -> StoreResult<usize> {
        let count = (bytes / BLOCK_BYTES).max(1);
        let checked = match &self.blocks {
            Some(blocks) => blocks.check(first, count).map_err(read_error)?,
            None => 0,
        };
        self.phase = match checked < count {
            true => StoreScrubPhase::Done,
            false => StoreScrubPhase::Blocks(first + checked as u64),
        };
        Ok(checked * BLOCK_BYTES)
    }
}
