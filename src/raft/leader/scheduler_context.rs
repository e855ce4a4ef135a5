//! [`SchedulerContext`], the scheduler's view of the replication layer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::model::{Boot, Fence, Level, LogEvent, NodeId, Time};
use crate::raft::common::control_loop::{ControlLoop, LoopMonitor};
use crate::raft::common::executor_hooks::ExecutorHooks;
use crate::raft::common::local_status::LocalStatus;
use crate::raft::common::maintenance::{MaintenanceCounts, MaintenanceJob};
use crate::raft::common::runner::{WorkAborted, blocking};
use crate::raft::consensus::replica::Replica;
use crate::raft::forward::Forwarder;
use crate::raft::proposal::busy::{Busy, from_wire};
use crate::raft::proposal::proposer::Proposer;
use crate::raft::proposal::queue::ProposalClass;
use crate::raft::proposal::result::{CommittedEvent, ProposalResult};
use crate::rpc::kind;
use crate::state::{SharedState, StoreFault};

/// Lets the scheduler read the state, propose events and wait for backpressure.
#[derive(Clone)]
pub(crate) struct SchedulerContext {
    pub(in crate::raft) local: Arc<LocalStatus>,
    pub(in crate::raft) replica: Arc<Replica>,
    pub(in crate::raft) proposer: Arc<Proposer>,
    pub(in crate::raft) forward: Arc<Forwarder>,
    pub(crate) executor: Arc<dyn ExecutorHooks>,
}

/// This node.
impl SchedulerContext {
    pub(crate) fn node(&self) -> NodeId {
        self.replica.ctx.node
    }

    pub(crate) fn boot(&self) -> Boot {
        self.replica.ctx.boot
    }

    pub(crate) fn wall(&self) -> Time {
        self.replica.ctx.clock.wall()
    }

    pub(crate) fn steady(&self) -> Duration {
        self.replica.ctx.now()
    }

    pub(crate) fn is_clock_skewed(&self) -> bool {
        self.local.is_clock_skewed()
    }

    /// Returns whether this node leads and accepts proposals.
    pub(crate) fn is_leader(&self) -> bool {
        self.proposer.is_open()
    }

    /// Registers a loop with the health monitor.
    pub(crate) fn watch_loop(&self, which: ControlLoop) -> LoopMonitor {
        self.replica.ctx.loops.watch(which)
    }

    /// Runs `work` under the job's lock and records its statistics.
    pub(crate) async fn run_job(
        &self,
        job: MaintenanceJob,
        work: impl Future<Output = Result<MaintenanceCounts, Busy>>,
    ) -> Result<MaintenanceCounts, Busy> {
        self.replica.apply_ctx.jobs.run(job, work).await
    }

    /// Runs `work` on a thread that may block.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, WorkAborted> {
        blocking(&*self.replica.ctx.runner, name, work).await
    }
}

/// Reading the state.
impl SchedulerContext {
    pub(crate) fn state(&self) -> &SharedState {
        &self.replica.state
    }

    /// Returns the value, or stops the node if the store has failed.
    pub(crate) fn ok_or_fail<T>(&self, read: Result<T, StoreFault>) -> Option<T> {
        self.replica.ctx.ok_or_fail(read)
    }

    /// Like [`SchedulerContext::ok_or_fail`], with a default in place of `None`.
    pub(crate) fn value_or_fail<T: Default>(&self, read: Result<T, StoreFault>) -> T {
        self.replica.ctx.value_or_fail(read)
    }

    pub(crate) fn is_at(&self, level: Level) -> bool {
        self.replica.apply_ctx.levels.allows(level)
    }

    pub(crate) fn applied(&self) -> u64 {
        self.replica.applied()
    }

    /// Returns the log index of the latest checkpoint.
    pub(crate) fn checkpoint(&self) -> u64 {
        self.replica.checkpoint()
    }

    /// Returns whether the attempt was triggered since this process started.
    pub(crate) fn is_from_this_boot(&self, fence: Fence) -> bool {
        self.replica.apply_ctx.is_from_this_boot(fence)
    }

    /// Waits until the log is applied up to `index` and the executor has been told. Returns `false`
    /// at shutdown.
    pub(crate) async fn wait_applied(&self, index: u64) -> bool {
        let mut applied = self.replica.apply_ctx.applied.subscribe();
        applied.wait_for(|at| *at >= index).await.is_ok()
    }

    /// Reads the records that `events` need, so that later entries do not wait for that once they
    /// are proposed.
    pub(crate) async fn preload(&self, events: &[LogEvent]) {
        self.value_or_fail(self.replica.preloader().load_for(events).await);
    }

    /// Waits until the state includes every write acknowledged before this call.
    pub(crate) async fn barrier(&self) -> Result<(), Busy> {
        self.forward.read_barrier().await
    }
}

/// Proposing events.
impl SchedulerContext {
    /// Proposes events on this node, which fails unless it leads.
    pub(crate) async fn propose(
        &self,
        class: ProposalClass,
        events: Vec<LogEvent>,
    ) -> Vec<ProposalResult> {
        self.proposer.propose(class, events).await
    }

    /// Commits an event through whichever node leads.
    pub(crate) async fn commit(
        &self,
        class: ProposalClass,
        event: LogEvent,
    ) -> Result<CommittedEvent, Busy> {
        let mut results = self.forward.commit(class, vec![event]).await;
        results.pop().unwrap_or(Err(Busy::Unknown))
    }

    /// Returns how many tasks one event may change.
    pub(crate) fn max_batch_size(&self) -> usize {
        self.replica.apply_ctx.dirty.max_batch_size()
    }

    /// Returns whether this node's checkpoints lag so far that backlogs must wait.
    pub(crate) fn is_throttled(&self) -> bool {
        self.replica.apply_ctx.dirty.throttles_triggers()
    }

    /// Returns whether proposals wait for a follower's checkpoint.
    pub(crate) fn waits_for_follower(&self) -> bool {
        self.proposer.waits_for_follower()
    }

    /// Waits until [`SchedulerContext::is_throttled`] is false.
    pub(crate) async fn wait_for_capacity(&self) {
        self.replica.apply_ctx.dirty.wait_to_trigger().await;
    }
}

/// Waiting for work.
impl SchedulerContext {
    /// Tells the state machine when the trigger loop will next look for due tasks.
    pub(crate) fn set_trigger_wakeup(&self, at: Time) {
        self.replica
            .apply_ctx
            .trigger_wakeup
            .store(at.0, Ordering::SeqCst);
    }

    /// Waits until a task may need a trigger before the time of the next wake-up.
    pub(crate) async fn task_due_earlier(&self) {
        self.replica.apply_ctx.due.notified().await;
    }

    /// Waits until a schedule must be planned again.
    pub(crate) async fn schedule_changed(&self) {
        self.replica.apply_ctx.plan.notified().await;
    }

    /// Waits until attempts may have to be recalled.
    pub(crate) async fn may_need_recall(&self) {
        self.replica.apply_ctx.may_need_recall.notified().await;
    }
}

/// The other nodes.
impl SchedulerContext {
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.replica.members().into_keys().collect()
    }

    /// Asks `node` to look for attempts that it has lost.
    pub(crate) async fn request_scan(
        &self,
        node: NodeId,
        timeout: Duration,
    ) -> Result<MaintenanceCounts, Busy> {
        let response = self
            .replica
            .request(node, kind::WATCHDOG_SCAN, &(), timeout);
        let (examined, processed) = from_wire(response.await)?;
        Ok(MaintenanceCounts {
            examined,
            processed,
        })
    }
}
