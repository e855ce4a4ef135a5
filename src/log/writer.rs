//! The log writer, which implements group commit: it drains the queue, writes all requests as one
//! atomic batch, syncs once and runs the callbacks in order.
//!
//! It never waits for more requests. They accumulate while the previous batch is being synced, so
//! batches grow with the load. Simulations call [`LogWriter::step`] directly; in production a
//! dedicated thread calls it in a loop.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use super::disk::HighWaterMark;
use super::engine::{Engine, EngineFrame, RowOp};
use super::error::LogFault;
use super::format::{LogHead, LogPosition};
use super::shared_state::SharedLogState;
use super::state::{LogMutation, LogWriteRequest, WriteCallback};
use super::tail_cache::TAIL_BYTES_MAX;

/// The result of one writer step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterStep {
    /// A batch of requests was written.
    Wrote,
    /// There was nothing to write.
    Idle,
    /// The log is closed or was stopped by a fault. Nothing more will be written.
    Stopped,
}

/// Makes queued changes durable. Each log has exactly one writer.
pub struct LogWriter {
    shared: Arc<SharedLogState>,
    engine: Arc<dyn Engine>,
    /// The files that record the last durable write, so that a later loss of writes is detected.
    /// `None` unless the log was opened in a data directory.
    high_water_mark: Option<HighWaterMark>,
    /// The log's metadata as of the last write.
    head: LogHead,
    /// Stored entries below this index were purged and can be deleted.
    sweep_to: u64,
}

impl LogWriter {
    pub(crate) fn new(
        shared: Arc<SharedLogState>,
        engine: Arc<dyn Engine>,
        high_water_mark: Option<HighWaterMark>,
        head: LogHead,
    ) -> LogWriter {
        let sweep_to = match head.bounds.purged {
            Some(purged) => (purged.index + 1).max(head.swept),
            None => head.swept,
        };
        LogWriter {
            shared,
            engine,
            high_water_mark,
            head,
            sweep_to,
        }
    }

    /// Writes all queued requests as one atomic batch and runs their callbacks. Returns immediately
    /// if there is nothing to do.
    pub fn step(&mut self) -> WriterStep {
        let (requests, committed, closing) = {
            let mut state = self.shared.lock();
            if state.poisoned.is_some() {
                return WriterStep::Stopped;
            }
            (state.take_queue(), state.committed, state.closing)
        };
        // A change to the committed position alone triggers a write only when the log is closing.
        let flush_committed = closing && committed != self.head.committed;
        let sweeping = !closing && self.head.swept < self.sweep_to;
        if requests.is_empty() && !flush_committed && !sweeping {
            return if closing {
                WriterStep::Stopped
            } else {
                WriterStep::Idle
            };
        }
        self.shared.queue_space_available.notify_all();
        self.write(requests, committed)
    }

    fn write(
        &mut self,
        requests: VecDeque<LogWriteRequest>,
        committed: Option<LogPosition>,
    ) -> WriterStep {
        let mut ops = Vec::new();
        let mut callbacks = Vec::with_capacity(requests.len());
        let mut durable = 0;
        let has_vote = requests
            .iter()
            .any(|r| matches!(r.change, LogMutation::Vote(_)));
        for request in requests {
            durable = request.number;
            self.stage_change(request.change, &mut ops);
            callbacks.push(request.done);
        }
        self.head.committed = committed;
        self.head.frame += 1;
        match self.write_frame(ops, has_vote) {
            Ok(()) => {
                {
                    let mut state = self.shared.lock();
                    state.syncs += 1;
                    state.durable_number = state.durable_number.max(durable);
                    state.frame = self.head.frame;
                    state.synced = self.head.bounds;
                    state.tail.trim(durable, TAIL_BYTES_MAX);
                }
                callbacks.into_iter().for_each(|done| done(Ok(())));
                WriterStep::Wrote
            }
            Err(error) => {
                self.fail(error, callbacks);
                WriterStep::Stopped
            }
        }
    }

    fn write_frame(&mut self, mut ops: Vec<RowOp>, has_vote: bool) -> io::Result<()> {
        self.stage_sweep(&mut ops)?;
        self.engine.write(&EngineFrame {
            ops,
            head: self.head.encode(),
        })?;
        if let Some(high_water_mark) = &self.high_water_mark {
            high_water_mark.record(&self.head)?;
            // After a vote, also fsync the high-water mark, the file that reveals lost writes at
            // startup. Peers can detect that this node lost entries, but not that it lost a vote.
            if has_vote {
                high_water_mark.sync()?;
            }
        }
        Ok(())
    }

    /// Converts a request into storage operations and updates the log's metadata.
    fn stage_change(&mut self, change: LogMutation, ops: &mut Vec<RowOp>) {
        match change {
            LogMutation::Append(entries) => {
                if let Some(last) = entries.last() {
                    if self.head.bounds.last.is_none() {
                        self.head.swept = entries[0].at.index;
                        self.sweep_to = self.head.swept;
                    }
                    self.head.bounds.append(last.at);
                }
                ops.extend(entries.into_iter().map(RowOp::Put));
            }
            LogMutation::Truncate(last) => {
                let end = self.head.bounds.next_index();
                self.head.bounds.truncate(last);
                let from = self.head.bounds.next_index().unwrap_or(0);
                if let Some(end) = end.filter(|end| from < *end) {
                    ops.push(RowOp::Remove(from..end));
                }
            }
            LogMutation::Purge(upto) => {
                self.head.bounds.purge(upto);
                let purged = self.head.bounds.purged_index().map_or(0, |index| index + 1);
                self.sweep_to = self.sweep_to.max(purged);
            }
            LogMutation::Vote(vote) | LogMutation::VoteStatus(vote) => self.head.vote = Some(vote),
        }
    }

    /// Adds an operation that deletes the next batch of purged entries from disk. Purged entries
    /// are invisible to readers immediately; deletion is incremental and resumes after a restart.
    fn stage_sweep(&mut self, ops: &mut Vec<RowOp>) -> io::Result<()> {
        if self.head.swept >= self.sweep_to {
            return Ok(());
        }
        // Start deleting at the first entry that actually exists. After a snapshot is installed,
        // the purged range may extend far beyond the stored entries.
        let stored = self.engine.index_range()?.map(|(first, _)| first);
        let pending_indexes = ops.iter().filter_map(|op| match op {
            RowOp::Put(entry) => Some(entry.at.index),
            RowOp::Remove(_) => None,
        });
        let first_row = stored
            .into_iter()
            .chain(pending_indexes)
            .min()
            .unwrap_or(self.sweep_to);
        let from = first_row.clamp(self.head.swept, self.sweep_to);
        let to = from
            .saturating_add(self.engine.sweep_batch_size())
            .min(self.sweep_to);
        ops.push(RowOp::Remove(from..to));
        self.head.swept = to;
        Ok(())
    }

    /// Marks the log as failed so that it rejects further requests, calls the fault hook, and fails
    /// all pending requests.
    fn fail(&self, error: io::Error, callbacks: Vec<WriteCallback>) {
        let reason = error.to_string();
        let (hook, queued) = {
            let mut state = self.shared.lock();
            state.poisoned = Some(reason.clone());
            (state.hook.take(), state.take_queue())
        };
        self.shared.queue_space_available.notify_all();
        let fault = LogFault::io("writing the log", error);
        if let Some(hook) = hook {
            hook(&fault);
        }
        let queued = queued.into_iter().map(|request| request.done);
        for done in callbacks.into_iter().chain(queued) {
            done(Err(LogFault::Poisoned {
                reason: reason.clone(),
            }
            .into()));
        }
    }

    /// Runs the writer thread's loop until the log closes or fails.
    pub(crate) fn run(mut self) {
        loop {
            match self.step() {
                WriterStep::Wrote => {}
                WriterStep::Idle => self.shared.wait_for_work(),
                WriterStep::Stopped => return,
            }
        }
    }
}
