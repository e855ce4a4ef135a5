//! Finds overdue attempts that no executor holds, and redispatches them.
//!
//! The state records which attempts are open on which node, and that node's executor knows which
//! are queued or running. An attempt that is overdue and unknown to the executor was lost, either
//! in an undetected restart or because its outcome never reached the log.
//!
//! The leader asks every node to scan its own attempts. An attempt that is queued, running or
//! awaiting the commit of its outcome is known, and so is never dispatched twice. Lost attempts are
//! redispatched by an `Again` event; a scan that finds none writes nothing.

use std::time::Duration;

use crate::model::limits::ASSIGN_MAX;
use crate::model::{Again, NodeId, Outcome, Seq, Time};
use crate::raft::{
    Busy, MaintenanceCounts, MaintenanceJob, ProposalClass, SchedulerContext, Watch,
    run_periodically,
};
use crate::state::OpenAttempt;

/// The reason stored in the event that dispatches a lost attempt again, when it was this watchdog
/// that found the attempt.
pub const CAUSE: &str = "watchdog";
/// How many unfinished attempts the scan reads each time it takes the state lock.
const CHUNK_SIZE: usize = 4_096;
/// Timeout for a peer's scan.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// The maintenance job that recovers lost attempts.
pub(crate) struct Watchdog {
    ctx: SchedulerContext,
    settings: Watch,
}

impl Watchdog {
    pub(crate) fn new(ctx: SchedulerContext, settings: Watch) -> Watchdog {
        Watchdog { ctx, settings }
    }

    /// Scans periodically, forever.
    pub(crate) async fn run(&self) {
        run_periodically(MaintenanceJob::Watchdog, self.settings.period.std(), || {
            self.scan()
        })
        .await;
    }

    /// Asks every member to look for lost attempts among those assigned to it, and to dispatch them
    /// again.
    ///
    /// # Errors
    /// No node could scan, or a redispatch could not be committed.
    pub(crate) async fn scan(&self) -> Result<MaintenanceCounts, Busy> {
        self.ctx
            .run_job(MaintenanceJob::Watchdog, self.scan_all_nodes())
            .await
    }

    async fn scan_all_nodes(&self) -> Result<MaintenanceCounts, Busy> {
        let members = self.ctx.members();
        let scans = members.iter().map(|id| self.scan_node(*id));
        let results = futures::future::join_all(scans).await;
        let mut sum = MaintenanceCounts::default();
        let mut failed = None;
        for counts in results {
            match counts {
                Ok(counts) => {
                    sum.examined += counts.examined;
                    sum.processed += counts.processed;
                }
                // One failed node does not fail the scan. A node that is down runs no attempts, and
                // the next scan asks the new owners of its shards.
                Err(busy) => failed = Some(busy),
            }
        }
        match failed {
            Some(busy) if members.len() < 2 || matches!(busy, Busy::Unknown) => Err(busy),
            _ => Ok(sum),
        }
    }

    async fn scan_node(&self, node: NodeId) -> Result<MaintenanceCounts, Busy> {
        if node == self.ctx.node() {
            return self.scan_local().await;
        }
        self.ctx.request_scan(node, SCAN_TIMEOUT).await
    }

    /// Scans this node's open attempts and redispatches the lost ones.
    ///
    /// # Errors
    /// The redispatch could not be committed.
    pub(crate) async fn scan_local(&self) -> Result<MaintenanceCounts, Busy> {
        let until = self.ctx.wall().since(Time(self.settings.after.0));
        let mut counts = MaintenanceCounts::default();
        let mut lost = Vec::new();
        let mut after = None;
        loop {
            let chunk = self.overdue(after, Time(until.0)).await?;
            counts.examined += chunk.len() as u64;
            after = chunk.last().map(|open| (open.at, open.seq));
            lost.extend(self.find_lost(&chunk));
            if chunk.len() < CHUNK_SIZE || lost.len() >= ASSIGN_MAX {
                break;
            }
        }
        lost.truncate(ASSIGN_MAX);
        if !lost.is_empty() {
            counts.processed = self.redispatch(&lost).await?;
        }
        Ok(counts)
    }

    /// Returns the next batch of overdue attempts assigned to this node. Returns only once the
    /// executor has been told of all of them, so that a newly dispatched attempt is not mistaken
    /// for a lost one.
    async fn overdue(
        &self,
        after: Option<(Time, Seq)>,
        until: Time,
    ) -> Result<Vec<OpenAttempt>, Busy> {
        let (chunk, index) = self.ctx.state().read(|state| {
            let chunk = state.overdue(self.ctx.node(), after, until, CHUNK_SIZE);
            (chunk, state.applied())
        });
        if !self.ctx.wait_applied(index).await {
            return Err(Busy::NoLeader);
        }
        Ok(chunk)
    }

    /// Returns the attempts that are still open but unknown to the executor.
    fn find_lost(&self, chunk: &[OpenAttempt]) -> Vec<OpenAttempt> {
        let known = self.ctx.executor.tracks(chunk);
        let unknown = chunk.iter().zip(known).filter(|(_, known)| !known);
        let unknown: Vec<OpenAttempt> = unknown.map(|(open, _)| *open).collect();
        let me = (self.ctx.node(), self.ctx.boot());
        self.ctx.state().read(|state| {
            // An attempt unknown to the executor may simply have just finished, so check that the
            // state still shows it as open. This is reliable because the state is updated before
            // the executor forgets an attempt.
            //
            // Also skip attempts dispatched before this node restarted: the leader redispatches
            // those once it notices the restart.
            let lost = |open: &OpenAttempt| {
                let ownership = state.owner_of(open.hash);
                state.is_unstarted(open) && (ownership.node != me.0 || ownership.boot == me.1)
            };
            unknown.into_iter().filter(lost).collect()
        })
    }

    async fn redispatch(&self, lost: &[OpenAttempt]) -> Result<u64, Busy> {
        let first = lost.first().map(|open| open.seq.0);
        tracing::warn!(
            count = lost.len(),
            first,
            "redispatching overdue attempts that no executor holds"
        );
        let event = Again {
            attempts: lost.iter().map(|open| (open.seq, open.fence)).collect(),
            cause: CAUSE.into(),
        };
        match self
            .ctx
            .commit(ProposalClass::Trigger, event.into())
            .await?
            .outcome
        {
            Outcome::Counted { count, .. } => Ok(u64::from(count)),
            _ => Ok(0),
        }
    }
}
