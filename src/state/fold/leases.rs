//! What workers fetch. The log says who has a task: whoever hands a queue out only proposes it, and two
//! that do so at once cannot both be believed.

use crate::bugs::{self, Bug};
use crate::model::limits::{FETCH_MAX, OUTCOME_GRACE, PROGRESS_BYTES_MAX};
use crate::model::{
    Fence, Lease, Level, Outcome, Progress, RowKind, Seq, Shard, Stage, Ticket, is_fetched,
};
use crate::state::fold::State;
use crate::state::records::Entry;
use crate::state::records::record::NewRow;
use crate::state::records::revoked::{self, RevokedLease};

impl State {
    /// Gives tasks to a worker: those that are ready still, in queues of this node.
    pub(super) fn lease(&mut self, entry: Entry, event: &Lease) -> Outcome {
        let mut count = 0;
        for (seq, fence) in event.attempts.iter().take(FETCH_MAX) {
            let ready = self.held(*seq, *fence) && self.stage(*seq) == Some(Stage::Triggered);
            if !ready || self.keeper_of(*seq) != Some(event.node) {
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

    /// Keeps the concurrency slot of a leased task whose attempt is about to end without its worker.
    pub(super) fn revoke_lease(&mut self, entry: Entry, seq: Seq) {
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
            let name = revoked::memo_name(seq, task.fence);
            self.memos.insert(name.into(), lease.to_memo(entry.index));
            self.table.queues.insert_revoked(lease);
        }
    }

    /// Frees the slot of this attempt if its lease was revoked.
    pub(super) fn end_revoked_lease(&mut self, seq: Seq, fence: Fence) {
        let memo = self.memos.remove(revoked::memo_name(seq, fence).as_str());
        if let Some(lease) = memo.as_ref().and_then(RevokedLease::parse) {
            self.table.queues.remove_revoked(&lease);
        }
    }

    /// Notes how far a worker has come, if it has the task still.
    pub(super) fn note_progress(&mut self, entry: Entry, event: Progress) -> Outcome {
        let Some(held) = self.table.task(event.seq).map(|task| task.fence) else {
            return Outcome::Stale {
                held: Default::default(),
            };
        };
        let fits = event.progress.len() <= PROGRESS_BYTES_MAX;
        if !fits || !self.held(event.seq, event.fence) {
            return Outcome::Stale { held };
        }
        let row = NewRow {
            error: Some(event.progress),
            ..NewRow::of(RowKind::Progress)
        };
        self.table.note(entry, event.seq, row);
        Outcome::Folded
    }

    /// Whether a worker fetches this task.
    pub(super) fn is_fetched(&self, seq: Seq) -> bool {
        let task = self.table.task(seq);
        task.is_some_and(|task| is_fetched(&task.spec))
    }

    /// The node that hands out the queue in which a task is.
    fn keeper_of(&self, seq: Seq) -> Option<u64> {
        let hash = Ticket::of(&self.table.task(seq)?.spec)?.hash();
        Some(self.ownership(Shard::of(hash, self.shard_total())).node)
    }
}
