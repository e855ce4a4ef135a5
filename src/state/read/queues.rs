//! What a queue's keeper reads: what is there to be handed out, and who has what.

use std::sync::Arc;

use crate::model::{Fence, NodeId, RowKind, Seq, queue_hash};
use crate::state::fold::State;
use crate::state::records::Ownership;
use crate::state::records::revoked::{self, RevokedLease};
use crate::state::store::StoreFault;
use crate::state::table::queues::{InQueue, Leased};

impl State {
    /// Every queue in which something is ready or leased, by name.
    pub fn queues(&self) -> impl Iterator<Item = (&Arc<str>, &InQueue)> {
        self.table.queues.all().iter()
    }

    /// What there is in a queue; `None`: nothing is.
    pub fn queue(&self, name: &str) -> Option<&InQueue> {
        self.table.queues.all().get(name)
    }

    /// The node that hands a queue out.
    pub fn keeper(&self, queue: &str) -> NodeId {
        self.queue_owner(queue).node
    }

    /// The ownership of a queue's shard.
    pub fn queue_owner(&self, queue: &str) -> Ownership {
        self.owner_of(queue_hash(queue))
    }

    /// The non-empty queues that a node owns.
    pub fn queues_of(&self, node: NodeId) -> impl Iterator<Item = (&Arc<str>, &InQueue)> {
        self.queues()
            .filter(move |(name, _)| self.keeper(name) == node)
    }

    /// The application of a revoked lease that still holds its slot.
    pub fn revoked_lease_app(&self, seq: Seq, fence: Fence) -> Option<Arc<str>> {
        let memo = self.memo(&revoked::memo_name(seq, fence))?;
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

    /// The lease of an attempt, if a worker has it.
    pub fn lease_of(&self, queue: &str, seq: Seq, fence: Fence) -> Option<&Leased> {
        let leased = self.queue(queue)?.leased().get(&seq)?;
        (leased.fence == fence).then_some(leased)
    }

    /// How far a worker has come with a task, as it last said.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn reported(&self, seq: Seq) -> Result<Option<Arc<str>>, StoreFault> {
        let rows = self.table.history(seq)?;
        let told = rows.iter().rev().find(|row| row.kind == RowKind::Progress);
        Ok(told.and_then(|row| row.error.clone()))
    }
}
