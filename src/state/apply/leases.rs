//! Worker leases on queued tasks.
//!
//! The queue owner only proposes a lease; the log decides. A lease takes effect only if the attempt
//! is still ready, its fencing token matches and the proposer still owns the queue. Two nodes
//! therefore cannot lease the same attempt.

use crate::bugs::{self, Bug};
use crate::model::limits::{FETCH_MAX, OUTCOME_GRACE, PROGRESS_BYTES_MAX};
use crate::model::{
    Fence, Lease, Level, Outcome, Progress, RowKind, Seq, Shard, Stage, Ticket, is_fetched,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::revoked_lease::{self, RevokedLease};
use crate::state::record::task::NewRow;

impl State {
    /// Leases the attempts in `event` to a worker. Skips an attempt if it is no longer waiting for
    /// a worker, or if the node that proposed the event no longer owns its queue.
    pub(super) fn lease(&mut self, entry: EntryContext, event: &Lease) -> Outcome {
        let mut count = 0;
        for (seq, fence) in event.attempts.iter().take(FETCH_MAX) {
            let ready =
                self.is_current_attempt(*seq, *fence) && self.stage(*seq) == Some(Stage::Triggered);
            if !ready || self.queue_owner_of(*seq) != Some(event.node) {
                continue;
            }
            let Some(spec) = self.spec(*seq) else {
                continue;
            };
            let until = entry.now.plus(spec.timeout()).plus(OUTCOME_GRACE);
            let row = NewRow {
                node: event.node,
                until,
                by: Some(event.worker.clone()),
                ..NewRow::of(RowKind::Started)
            };
            self.table.edit(entry, *seq, row, |task| {
                task.stage = Stage::Running;
                task.at = until;
                task.owner = event.node;
            });
            count += 1;
        }
        Outcome::Counted { count, more: false }
    }

    /// Called when something other than the worker, such as a cancel, ends a leased attempt. The
    /// worker may still be running it, so record a revoked lease that continues to count against
    /// the concurrency limit.
    pub(super) fn revoke_lease(&mut self, entry: EntryContext, seq: Seq) {
        if self.core.level < Level::SAFETY || bugs::on(Bug::CancelFreesKey) {
            return;
        }
        if let Some(task) = self.table.task(seq)
            && task.stage == Stage::Running
            && let Some(ticket) = Ticket::of(&task.spec)
        {
            let lease = RevokedLease {
                seq: seq.0,
                fence: task.fence.number(),
                queue: ticket.queue.into(),
                app: task.key.app.clone(),
                key: ticket.key.map(Into::into),
            };
            let name = revoked_lease::memo_name(seq, task.fence);
            self.memos.insert(name.into(), lease.to_memo(entry.index));
            self.table.queues.insert_revoked(lease);
        }
    }

    /// Forgets the revoked worker lease of this attempt, if any, which frees its concurrency slot.
    /// A lease revoked by a cancel, for example, keeps its slot until this call, because its worker
    /// may still be running.
    pub(super) fn end_revoked_lease(&mut self, seq: Seq, fence: Fence) {
        let memo = self
            .memos
            .remove(revoked_lease::memo_name(seq, fence).as_str());
        if let Some(lease) = memo.as_ref().and_then(RevokedLease::parse) {
            self.table.queues.remove_revoked(&lease);
        }
    }

    /// Records a worker's progress report if its fencing token is current.
    pub(super) fn record_progress(&mut self, entry: EntryContext, event: Progress) -> Outcome {
        let Some(current) = self.table.task(event.seq).map(|task| task.fence) else {
            return Outcome::Stale {
                held: Default::default(),
            };
        };
        let fits = event.progress.len() <= PROGRESS_BYTES_MAX;
        if !fits || !self.is_current_attempt(event.seq, event.fence) {
            return Outcome::Stale { held: current };
        }
        let row = NewRow {
            error: Some(event.progress),
            ..NewRow::of(RowKind::Progress)
        };
        self.table.append_history(entry, event.seq, row);
        Outcome::Folded
    }

    /// Returns whether the task's target is a worker queue.
    pub(super) fn targets_queue(&self, seq: Seq) -> bool {
        let task = self.table.task(seq);
        task.is_some_and(|task| is_fetched(&task.spec))
    }

    /// Returns the node that owns the task's queue.
    fn queue_owner_of(&self, seq: Seq) -> Option<u64> {
        let hash = Ticket::of(&self.table.task(seq)?.spec)?.hash();
        Some(self.ownership(Shard::of(hash, self.shard_total())).node)
    }
}
