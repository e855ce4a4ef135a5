//! [`Cluster`], the interface through which higher layers read state, commit events and manage the
//! cluster.

use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use super::common::control_loop::ControlLoops;
use super::common::local_status::LocalStatus;
use super::common::remote_attempt::RemoteAttempt;
use super::common::target_health::DeliveryHold;
use super::consensus::history::ClusterEvent;
use super::consensus::published_memos::PublishedMemos;
use super::consensus::replica::Replica;
use super::disk::DiskManager;
use super::forward::Forwarder;
use super::forward::delivery_problems::{DeliveryProblems, ProblemQuery};
use super::forward::query::QueryHandler;
use super::forward::remote_attempt::RemoteResult;
use super::leader::Leader;
use super::leader::check_report::CheckReport;
use super::leader::scheduler_hooks::SchedulerHooks;
use super::membership::MembershipManager;
use super::peers::Peers;
use super::peers::live_nodes::LiveNodes;
use super::proposal::busy::Busy;
use super::proposal::proposer::Proposer;
use super::proposal::queue::ProposalClass;
use super::proposal::result::CommittedEvent;
use crate::feed::{Feed, FeedChunk, FeedGone, FeedPosition};
use crate::model::{Key, Level, LogEvent, NodeId, Seq, Task, Time};
use crate::state::{
    ForecastScan, SharedState, State, StoreFault, TaskFilter, TaskHistory, TaskListPage,
    TimeWindowScan, TimelinePage, TimelineScan,
};

/// The components of the replication layer on one node.
pub(super) struct ClusterComponents {
    pub(super) local: Arc<LocalStatus>,
    pub(super) replica: Arc<Replica>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) peers: Arc<Peers>,
    pub(super) disk: Arc<DiskManager>,
    pub(super) forward: Arc<Forwarder>,
    pub(super) leader: Arc<Leader>,
    pub(super) scheduler: Arc<dyn SchedulerHooks>,
    pub(super) members: Arc<MembershipManager>,
    /// A node that has missed heartbeats for this long is reported as dead.
    pub(super) node_timeout: Duration,
    /// A cache of the number of shards, which never changes.
    pub(super) shard_total: OnceLock<u16>,
}

/// A cloneable handle to this node's replica and its view of the cluster.
#[derive(Clone)]
pub struct Cluster(pub(super) Arc<ClusterComponents>);

/// A non-owning [`Cluster`] handle. Avoids a reference cycle in objects that the cluster owns.
#[derive(Clone)]
pub struct WeakCluster(Weak<ClusterComponents>);

impl WeakCluster {
    /// Returns `None` if the node has shut down.
    pub fn upgrade(&self) -> Option<Cluster> {
        self.0.upgrade().map(Cluster)
    }
}

impl Cluster {
    pub fn downgrade(&self) -> WeakCluster {
        WeakCluster(Arc::downgrade(&self.0))
    }

    /// Returns this node's id.
    pub fn node(&self) -> NodeId {
        self.0.replica.ctx.node
    }

    /// Replaces the secrets that nodes authenticate each other with by the whitespace-separated
    /// values in `text`. Two nodes can connect if they have any secret in common. Open connections
    /// are unaffected, and an empty `text` is ignored.
    pub fn renew_secret(&self, text: &str) {
        self.0.replica.client.reload_secret(text);
    }

    /// Opens a new connection to every other member, and returns the failures.
    pub(crate) async fn failed_handshakes(&self) -> Vec<(NodeId, std::io::Error)> {
        let replica = &self.0.replica;
        let mut others = replica.members();
        others.remove(&self.node());
        let handshakes = others.into_iter().map(|(id, member)| async move {
            let result = replica.client.test_handshake(id, &member.peer).await;
            result.err().map(|error| (id, error))
        });
        let failures = futures::future::join_all(handshakes).await;
        failures.into_iter().flatten().collect()
    }

    /// Returns whether the cluster's feature level is at least `level`, which means that every
    /// member supports the features of `level`.
    pub fn is_at(&self, level: Level) -> bool {
        self.0.replica.apply_ctx.levels.allows(level)
    }

    /// Returns whether this node has learned the feature level, which a cluster's first leader sets.
    pub(crate) fn has_level(&self) -> bool {
        self.0.replica.apply_ctx.levels.current() != Level::default()
    }

    /// Waits for a leader as any write does, and then for the feature level that it commits first.
    pub(crate) async fn wait_for_level(&self) -> Result<(), Busy> {
        self.barrier().await?;

        let mut applied = self.0.replica.apply_ctx.applied.subscribe();
        let learned = applied.wait_for(|_| self.has_level());
        match tokio::time::timeout(self.0.replica.leader_timeout(), learned).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Busy::NoLeader),
        }
    }

    /// Returns the number of shards. Takes the state lock only the first time.
    pub fn shard_total(&self) -> u16 {
        let read = || self.state().read(State::shard_total);
        *self.0.shard_total.get_or_init(read)
    }

    /// Returns this node's change feed, or `None` if the feed is disabled.
    pub fn feed(&self) -> Option<&Feed> {
        self.0.replica.apply_ctx.feed.as_ref()
    }

    /// Reads the change-feed events that follow `after`, locally or from a member that still has
    /// them.
    ///
    /// # Errors
    /// No reachable member has the events.
    pub async fn follow(&self, after: FeedPosition) -> Result<FeedChunk, FeedGone> {
        self.0.forward.read_feed(after).await
    }

    /// Returns the unique cluster id.
    pub fn id(&self) -> u128 {
        self.0.replica.client.me().cluster
    }

    /// Returns the local state, which may be stale. Call [`Cluster::barrier`] first for a
    /// linearizable read.
    pub fn state(&self) -> &SharedState {
        &self.0.replica.state
    }

    /// Reads the local state. A store error is fatal to the node.
    ///
    /// # Errors
    /// [`Busy::Fault`] if the store is unreadable; the node is then shutting down.
    pub fn read<T>(&self, f: impl FnOnce(&State) -> Result<T, StoreFault>) -> Result<T, Busy> {
        self.or_fail(self.state().read(f))
    }

    /// Like [`Cluster::read`], but first reads the tasks `seqs` without the state lock.
    pub(crate) fn read_records<T>(
        &self,
        seqs: impl Iterator<Item = Seq> + Clone,
        f: impl Fn(&State) -> Result<T, StoreFault>,
    ) -> Result<T, Busy> {
        self.or_fail(self.state().read_records(seqs, f).flatten())
    }

    /// Converts the result of a store read for the caller. A store error is fatal and stops this
    /// node.
    fn or_fail<T>(&self, read: Result<T, StoreFault>) -> Result<T, Busy> {
        self.0.replica.ctx.ok_or_fail(read).ok_or(Busy::Fault)
    }

    /// Returns one page of tasks, starting after the key `after`.
    ///
    /// # Errors
    /// See [`Cluster::read`].
    pub fn list(
        &self,
        filter: &TaskFilter,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<TaskListPage, Busy> {
        self.or_fail(self.state().list(filter, after, limit))
    }

    /// Returns one page of tasks in time order.
    ///
    /// # Errors
    /// See [`Cluster::read`].
    pub fn timeline(&self, mut page: TimelineScan<'_>) -> Result<TimelinePage, Busy> {
        let slices = |state: &mut State| state.timeline_step(&mut page);
        self.or_fail(self.state().run_in_steps(slices))?;
        Ok(page.into_page())
    }

    /// Counts waiting tasks by due time.
    ///
    /// # Errors
    /// See [`Cluster::read`].
    pub fn load(&self, load: &mut ForecastScan) -> Result<(), Busy> {
        let slices = |state: &mut State| state.forecast_step(load);
        self.or_fail(self.state().run_in_steps(slices))
    }

    /// Calls `each` with the history of every task that was active during the time range given in
    /// `scan`.
    ///
    /// # Errors
    /// See [`Cluster::read`].
    pub fn scan_time_window(
        &self,
        scan: &mut TimeWindowScan,
        each: &mut dyn FnMut(&TaskHistory),
    ) -> Result<(), Busy> {
        let slices = |state: &mut State| state.time_window_step(scan, each);
        self.or_fail(self.state().run_in_steps(slices))
    }

    /// Returns this node's record of cluster events, such as leader changes and shard moves, as a
    /// pair: the time since which the record is complete (`None` if no log entry has been applied
    /// yet), and the events between `from` and `to`.
    pub fn events_between(
        &self,
        from: Time,
        to: Time,
    ) -> (Option<Time>, Vec<(Time, ClusterEvent)>) {
        self.0.replica.apply_ctx.history.between(from, to)
    }

    /// Proposes events through the leader and returns one result per event, in order. If an event
    /// cancels, changes or completes a task that is already dispatched, the shard's owner is first
    /// asked to withdraw the attempt, so that it cannot start.
    pub async fn propose(
        &self,
        class: ProposalClass,
        events: Vec<LogEvent>,
    ) -> Vec<Result<CommittedEvent, Busy>> {
        self.0.forward.commit(class, events).await
    }

    /// Proposes submits. Instead of a task, each successful result holds `Outcome::Counted`: 1 if
    /// the submit created the task, 0 if it already existed.
    pub async fn submit_all(&self, events: Vec<LogEvent>) -> Vec<Result<CommittedEvent, Busy>> {
        self.0.forward.commit_submits(events).await
    }

    /// Read barrier: waits until [`Cluster::state`] includes every write acknowledged before this
    /// call, which makes the next read linearizable.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] if no leader with a quorum responds in time.
    pub async fn barrier(&self) -> Result<(), Busy> {
        self.0.forward.read_barrier().await
    }

    /// Returns the current leader and the nodes that are available to deliver task attempts on
    /// behalf of other nodes.
    pub fn live_nodes(&self) -> LiveNodes {
        self.0.peers.live_nodes()
    }

    /// Returns whether the cluster has other members.
    pub(crate) fn has_peers(&self) -> bool {
        self.0.peers.has_peers()
    }

    /// Passes a message to the executors of the other nodes.
    pub(crate) async fn announce(&self, message: Vec<u8>) {
        self.0.forward.announce(message).await;
    }

    /// Asks `node` to deliver a task attempt on behalf of this node, which owns the task's shard
    /// and has already started the attempt.
    pub async fn remote_attempt(&self, node: NodeId, attempt: RemoteAttempt) -> RemoteResult {
        self.0.forward.remote_attempt(node, attempt).await
    }

    /// Registers the handler for [`Cluster::query`] queries from any node, including this one.
    pub fn set_query_handler(&self, handler: Arc<dyn QueryHandler>) {
        self.0.forward.set_query_handler(handler);
    }

    /// Sends an opaque query to the [`QueryHandler`] of `node` and returns its response.
    pub async fn query(
        &self,
        node: NodeId,
        request: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, String> {
        let result = self.0.forward.query(node, request, timeout).await;
        result.map_err(|e| e.to_string())
    }

    /// Asks every live node what holds its deliveries back.
    pub(crate) async fn delivery_problems(
        &self,
        query: &ProblemQuery,
    ) -> BTreeMap<NodeId, DeliveryProblems> {
        self.0
            .forward
            .delivery_problems(self.delivering_nodes(), query)
            .await
    }

    /// Asks the live nodes which deliveries they hold back, or why they hold back those of `task`.
    pub(crate) async fn delivery_holds(
        &self,
        task: Option<crate::model::Key>,
    ) -> BTreeMap<NodeId, Vec<DeliveryHold>> {
        self.0
            .forward
            .delivery_holds(self.delivering_nodes(), &task)
            .await
    }

    fn delivering_nodes(&self) -> btree_set::IntoIter<NodeId> {
        let live = self.live_nodes().live.into_iter().map(|node| node.node);
        // A node that is draining or cut off is not live, but may still deliver.
        BTreeSet::from_iter(live.chain([self.node()])).into_iter()
    }

    /// Waits until new queue tasks may be available for workers to fetch.
    pub async fn fetchable(&self) {
        self.0.replica.apply_ctx.fetchable.notified().await;
    }

    /// Returns the tokens and queue settings of the local state, which need no state lock.
    pub(crate) fn published_memos(&self) -> &PublishedMemos {
        &self.0.replica.apply_ctx.memos
    }

    /// Returns a notifier that fires when a replicated memo, such as an API token, may
    /// have been deleted from this node's state.
    pub(crate) fn memo_removals(&self) -> &tokio::sync::Notify {
        &self.0.replica.apply_ctx.memo_removals
    }

    /// Waits until this node has applied the log up to `index`.
    pub async fn wait_applied(&self, index: u64) {
        let mut applied = self.0.replica.apply_ctx.applied.subscribe();
        // The wait fails only at shutdown, so the error is ignored.
        let _ = applied.wait_for(|at| *at >= index).await;
    }

    /// Whether this node's log or state machine is stuck, so that its state may be arbitrarily
    /// stale.
    pub(crate) fn is_blocked(&self) -> bool {
        self.0.local.is_blocked()
    }

    /// Runs `work`, which can finish only while this node keeps applying the log. Returns `None`
    /// instead of hanging if the log or state machine is stuck, or gets stuck meanwhile.
    pub(crate) async fn unless_blocked<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.0.local.blocked() => None,
            done = work => Some(done),
        }
    }

    /// Checks schedules, runs and waiting tasks for consistency, and commits repairs where
    /// possible. A problem with one schedule or task does not block the others.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] if no leader is known; [`Busy::Fault`] if the store is unreadable.
    pub async fn check(&self) -> Result<CheckReport, Busy> {
        self.0.scheduler.check().await
    }

    /// Adds the node listening at `peer` to the cluster, as a voter or a learner.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub async fn add(&self, id: NodeId, peer: String, voter: bool) -> Result<(), String> {
        let result = self.0.members.add(id, peer, voter).await;
        result.map_err(|e| e.to_string())
    }

    /// Removes a node permanently and reassigns its shards.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub async fn remove(&self, id: NodeId) -> Result<(), String> {
        let result = self.0.members.remove(id).await;
        result.map_err(|e| e.to_string())
    }

    /// Adds the node listening at `peer` and, once it has caught up, swaps it for `old` in one
    /// membership change, so the number of voters never drops.
    ///
    /// # Errors
    /// Returns a message for the operator. The new node may already have been added as a learner.
    pub async fn replace(&self, old: NodeId, id: NodeId, peer: String) -> Result<(), String> {
        let result = self.0.members.replace(old, id, peer).await;
        result.map_err(|e| e.to_string())
    }

    /// Transfers leadership to `to`, or to the healthiest voter, and returns the new leader.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<NodeId, String> {
        let result = self.0.members.transfer_leadership(to).await;
        result.map_err(|e| e.to_string())
    }

    /// With `drain` set, moves all shards off `node` and waits until it owns none; it still
    /// finishes its running attempts. Otherwise lets the node own shards again and returns
    /// immediately. Restarting a node also ends its drain.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub async fn drain(&self, node: NodeId, drain: bool) -> Result<(), String> {
        let result = self.0.members.drain(node, drain).await;
        result.map_err(|e| e.to_string())
    }

    /// Waits until a task reaches a final stage. Returns `None` on timeout or if the task does not
    /// exist.
    pub async fn finished(&self, seq: Seq, timeout: Duration) -> Option<Task> {
        let mut finished = self.0.replica.apply_ctx.finished.subscribe();
        let read_task = || self.read(|state| state.task_by_seq(seq)).ok().flatten();
        let wait = async {
            loop {
                match read_task() {
                    Some(task) if task.stage.is_final() => return Some(task),
                    None => return None,
                    Some(_) => {}
                }
                loop {
                    use tokio::sync::broadcast::error::RecvError;
                    match finished.recv().await {
                        Ok(done) if done == seq => break,
                        Ok(_) => {}
                        Err(RecvError::Lagged(_)) => break,
                        Err(RecvError::Closed) => return None,
                    }
                }
            }
        };
        tokio::time::timeout(timeout, wait).await.ok().flatten()
    }

    /// Returns the leader, if this node has recently heard from one that has a quorum.
    pub fn leader(&self) -> Option<NodeId> {
        self.0.peers.live_leader().ok()
    }

    /// Returns the round counters of this node's control loops.
    #[doc(hidden)]
    pub fn loops(&self) -> &ControlLoops {
        &self.0.replica.ctx.loops
    }
}
