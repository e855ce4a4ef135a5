//! Queries on worker queues: ready tasks, leases and queue ownership.

use std::sync::Arc;

use crate::model::{Fence, NodeId, Row, RowKind, Seq, UpsertEffect, queue_hash};
use crate::state::apply::State;
use crate::state::record::Ownership;
use crate::state::record::revoked_lease::{self, RevokedLease};
use crate::state::store::StoreFault;
use crate::state::table::worker_queues::{QueueIndex, QueueLease};

impl State {
    /// Returns the non-empty queues, sorted by name.
    pub fn queues(&self) -> impl Iterator<Item = (&Arc<str>, &QueueIndex)> {
        self.table.queues.all().iter()
    }

    /// Returns the ready and leased tasks of a worker queue, or `None` if the queue is empty.
    pub fn queue(&self, name: &str) -> Option<&QueueIndex> {
        self.table.queues.all().get(name)
    }

    /// Returns the node that owns a queue.
    pub fn queue_owner_node(&self, queue: &str) -> NodeId {
        self.queue_owner(queue).node
    }

    /// Returns the owner and epoch of the shard that a queue belongs to.
    pub fn queue_owner(&self, queue: &str) -> Ownership {
        self.owner_of(queue_hash(queue))
    }

    /// The non-empty queues that a node owns.
    pub fn queues_of(&self, node: NodeId) -> impl Iterator<Item = (&Arc<str>, &QueueIndex)> {
        self.queues()
            .filter(move |(name, _)| self.queue_owner_node(name) == node)
    }

    /// If this attempt has a revoked worker lease, returns the task's application. A lease is
    /// revoked when, for example, its task is cancelled, and keeps counting against the concurrency
    /// limit because the worker may still be running.
    pub fn revoked_lease_app(&self, seq: Seq, fence: Fence) -> Option<Arc<str>> {
        let memo = self.memo(&revoked_lease::memo_name(seq, fence))?;
        RevokedLease::parse(memo).map(|lease| lease.app)
    }

    /// The worker that leased an attempt.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn lease_holder(&self, seq: Seq, fence: Fence) -> Result<Option<Arc<str>>, StoreFault> {
        let mut rows = self.table.history(seq)?.into_iter();
        let leased = rows.rfind(|row| row.kind == RowKind::Started && row.fence == fence);
        Ok(leased.and_then(|row| row.by))
    }

    /// Returns an attempt's lease, if a worker holds it.
    pub fn lease_of(&self, queue: &str, seq: Seq, fence: Fence) -> Option<&QueueLease> {
        let leased = self.queue(queue)?.leased().get(&seq)?;
        (leased.fence == fence).then_some(leased)
    }

    /// Returns the last progress report for a task's current content.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn last_progress(&self, seq: Seq) -> Result<Option<Arc<str>>, StoreFault> {
        let rows = self.table.history(seq)?;
        let is_current = |row: &&Row| UpsertEffect::of(row) != Some(UpsertEffect::Replaced);
        let mut current = rows.iter().rev().take_while(is_current);
        let report = current.find(|row| row.kind == RowKind::Progress);
        Ok(report.and_then(|row| row.error.clone()))
    }
}
