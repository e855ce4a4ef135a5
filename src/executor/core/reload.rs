//! Reloads the attempts that did not fit in memory from the replicated state.

use std::time::Duration;

use super::Core;
use crate::model::{Seq, Time};
use crate::state::OpenAttempt;

impl Core {
    /// Records that the unfinished attempt at this (due time, task sequence number) is not in
    /// memory, and must be reloaded from the replicated state.
    pub fn mark_missing(&mut self, position: (Time, Seq)) {
        self.first_missing = Some(
            self.first_missing
                .map_or(position, |first| first.min(position)),
        );
    }

    /// Returns whether there is room to reload the attempts that did not fit in memory. The timer
    /// heap may use the capacity that the delivery queues leave free; reloading starts once it uses
    /// at most half of that.
    pub fn needs_reload(&self) -> bool {
        let left = self.held_max.saturating_sub(self.flows.queued());
        self.first_missing.is_some() && self.held() <= left / 2
    }

    /// Starts reloading attempts that were left out of memory. Returns the position after which to
    /// read them from the replicated state, and how many to read.
    ///
    /// The caller can read without holding the lock: any attempt that is dropped from memory in the
    /// meantime is recorded for the next reload.
    pub fn start_reload(&mut self, max: usize) -> Option<((Time, Seq), usize)> {
        let limit = max
            .min(self.held_max - self.waiting().min(self.held_max))
            .max(1);
        self.reloading_from = self.first_missing.take();
        self.reloading_from
            .map(|position| (predecessor(position), limit))
    }

    /// Adds the attempts that were reloaded from the replicated state to the timer heap. If the
    /// batch has `limit` attempts, there may be more, so another reload is scheduled.
    pub fn finish_reload(&mut self, batch: &[OpenAttempt], limit: usize) {
        if batch.len() >= limit
            && let Some(last) = batch.last()
        {
            self.mark_missing((last.at, Seq(last.seq.0.saturating_add(1))));
        }
        // Skip attempts that were dispatched before this process received its first shard
        // assignment. They date from before the restart, and may already have been started then.
        let since = self.first_epoch;
        let own = |open: &&OpenAttempt| since.is_some_and(|since| open.fence.epoch >= since);
        for open in batch.iter().filter(own) {
            let id = (open.seq, open.fence);
            if self.attempts.get(id).is_none() {
                self.hold(*open);
                self.attempts.mark_reloaded(id);
            }
        }
        self.reloading_from = None;
    }

    /// Returns whether the executor is still handling the attempt. If not, the watchdog (the job
    /// that finds lost attempts) dispatches it again. The caller must check separately for attempts
    /// that a full queue dropped from memory.
    pub fn is_tracked(&self, open: &OpenAttempt, monotonic: Duration) -> bool {
        let id = (open.seq, open.fence);
        let position = (open.at, open.seq);
        self.attempts.is_tracked(id, monotonic)
            // This node is handing off the attempt's shard, so the attempt is accounted for. Either
            // the new owner takes it over, or this node reloads it in the next Raft term.
            || self.released.contains(id, open.hash)
            || self.first_missing.iter().chain(&self.reloading_from).any(|first| *first <= position)
    }
}

/// Returns the (due time, sequence number) position just before the given one. Reloading attempts
/// from the state starts *after* a position, so this makes it include the given one.
pub(super) fn predecessor((at, seq): (Time, Seq)) -> (Time, Seq) {
    match seq.0.checked_sub(1) {
        Some(previous) => (at, Seq(previous)),
        None => (Time(at.0.saturating_sub(1)), Seq(u64::MAX)),
    }
}
