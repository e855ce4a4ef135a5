//! One node's part in the cluster, as the floors above use it.

use openraft::async_runtime::WatchReceiver;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::base::own::{Own, Stall};
use super::base::rim::Errand;
use super::consensus::chronicle::Happened;
use super::consensus::replica::Replica;
use super::disk::Disk;
use super::entry::proposer::Proposer;
use super::entry::result::{Busy, Decided};
use super::entry::waiting::Class;
use super::forward::Forward;
use super::forward::desk::Desk;
use super::forward::errand::Returned;
use super::leader::Leader;
use super::leader::check::Report;
use super::members::Roster;
use super::nodes::Nodes;
use super::nodes::picture::Picture;
use crate::feed::{Feed, Gone, Position, Told};
use crate::model::{Event, Key, Level, NodeId, Seq, Task, Time};
use crate::state::{
    Around, Filter, History, Load, Page, Shared, State, StoreFault, Timeline, TimelyPage,
};

/// One of each part that it needs.
pub(super) struct Rooms {
    pub(super) own: Arc<Own>,
    pub(super) replica: Arc<Replica>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) nodes: Arc<Nodes>,
    pub(super) disk: Arc<Disk>,
    pub(super) forward: Arc<Forward>,
    pub(super) leader: Arc<Leader>,
    pub(super) members: Arc<Roster>,
    /// A node that was not heard for so long is listed as dead.
    pub(super) node_timeout: Duration,
}

/// See the module.
#[derive(Clone)]
pub struct Cluster(pub(super) Arc<Rooms>);

/// A [`Cluster`] for what the cluster itself holds: it does not keep this node's part of it alive.
#[derive(Clone)]
pub struct WeakCluster(Weak<Rooms>);

impl WeakCluster {
    /// `None`: this node's part has ended.
    pub fn upgrade(&self) -> Option<Cluster> {
        self.0.upgrade().map(Cluster)
    }
}

impl Cluster {
    /// See [`WeakCluster`].
    pub fn downgrade(&self) -> WeakCluster {
        WeakCluster(Arc::downgrade(&self.0))
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.0.replica.here.node
    }

    /// Puts other values of the cluster secret, separated by white space, in place of those in use:
    /// two nodes meet that have one in common. Connections that are open stay. A text without a value
    /// changes nothing.
    pub fn renew_secret(&self, text: &str) {
        self.0.replica.peers.renew_secret(text);
    }

    /// Whether every member knows what belongs to a feature level.
    pub fn is_at(&self, level: Level) -> bool {
        self.0.replica.folded.levels.allows(level)
    }

    /// What happened, for those who follow it; `None`: this node keeps no feed.
    pub fn feed(&self) -> Option<&Feed> {
        self.0.replica.folded.feed.as_ref()
    }

    /// What happened behind a position, from here or from a member that still has it.
    ///
    /// # Errors
    /// Nobody has it.
    pub async fn follow(&self, after: Position) -> Result<Told, Gone> {
        self.0.forward.follow(after).await
    }

    /// What tells this cluster from any other.
    pub fn id(&self) -> u128 {
        self.0.replica.peers.me().cluster
    }

    /// The state as this node has it.
    pub fn state(&self) -> &Shared {
        &self.0.replica.state
    }

    /// Reads the state; a store that cannot be read ends this node.
    ///
    /// # Errors
    /// [`Busy::Fault`]: the process is about to end.
    pub fn read<T>(&self, f: impl FnOnce(&State) -> Result<T, StoreFault>) -> Result<T, Busy> {
        self.whole(self.state().read(f))
    }

    /// What was read; or the end of this node.
    fn whole<T>(&self, read: Result<T, StoreFault>) -> Result<T, Busy> {
        self.0.replica.here.whole(read).ok_or(Busy::Fault)
    }

    /// One page of a list, behind a key.
    ///
    /// # Errors
    /// As of [`Cluster::read`].
    pub fn list(&self, filter: &Filter, after: Option<&Key>, limit: usize) -> Result<Page, Busy> {
        self.whole(self.state().list(filter, after, limit))
    }

    /// The same in the order of instants.
    ///
    /// # Errors
    /// As of [`Cluster::read`].
    pub fn timeline(&self, mut page: Timeline<'_>) -> Result<TimelyPage, Busy> {
        let slices = |state: &mut State| state.timeline_slice(&mut page);
        self.whole(self.state().in_slices(slices))?;
        Ok(page.into_page())
    }

    /// Counts what waits by when it falls due.
    ///
    /// # Errors
    /// As of [`Cluster::read`].
    pub fn load(&self, load: &mut Load) -> Result<(), Busy> {
        let slices = |state: &mut State| state.load_counted(load);
        self.whole(self.state().in_slices(slices))
    }

    /// Hands out tasks to which something happened within a window, as far as a walk finds them.
    ///
    /// # Errors
    /// As of [`Cluster::read`].
    pub fn around(&self, walk: &mut Around, each: &mut dyn FnMut(&History)) -> Result<(), Busy> {
        let slices = |state: &mut State| state.around_slice(walk, each);
        self.whole(self.state().in_slices(slices))
    }

    /// What befell the cluster between two instants, and since when this node knows all of that; `None`:
    /// it has folded nothing yet.
    pub fn happened(&self, from: Time, to: Time) -> (Option<Time>, Vec<(Time, Happened)>) {
        self.0.replica.folded.chronicle.between(from, to)
    }

    /// Proposes events; one answer each, in order. Goes to the leader, wherever that is; has
    /// owners withdraw attempts where a cancel, a change or a completion needs it.
    pub async fn decide(&self, class: Class, events: Vec<Event>) -> Vec<Result<Decided, Busy>> {
        self.0.forward.decide(class, events).await
    }

    /// After this returns, [`Cluster::state`] shows every write acknowledged before the call.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] when no leader with a quorum can be asked in time.
    pub async fn barrier(&self) -> Result<(), Busy> {
        self.0.forward.barrier().await
    }

    /// Who is there.
    pub fn picture(&self) -> Picture {
        self.0.nodes.picture()
    }

    /// Has another node carry an attempt out that this one has begun.
    pub async fn errand(&self, node: NodeId, errand: Errand) -> Returned {
        self.0.forward.errand(node, errand).await
    }

    /// Who answers the questions of other nodes, and of this one, from now on.
    pub fn open_desk(&self, desk: Arc<dyn Desk>) {
        self.0.forward.open_desk(desk);
    }

    /// Asks what a node has in memory; the error says why there is no answer.
    pub async fn ask(
        &self,
        node: NodeId,
        question: Vec<u8>,
        within: Duration,
    ) -> Result<Vec<u8>, String> {
        self.0.forward.ask_desk(node, question, within).await
    }

    /// Returns when workers may find something to fetch that was not there when this returned last.
    pub async fn fetchable(&self) {
        self.0.replica.folded.fetchable.notified().await;
    }

    /// Notifies all waiters after a memo may have been removed from this node's state.
    pub(crate) fn memo_removals(&self) -> &tokio::sync::Notify {
        &self.0.replica.folded.memo_removals
    }

    /// Returns when this node has folded a log index.
    pub async fn folded(&self, index: u64) {
        let mut applied = self.0.replica.folded.applied.subscribe();
        // It can only fail when the node ends.
        let _ = applied.wait_for(|at| *at >= index).await;
    }

    /// Whether this node's log or state machine is stuck, so that its state may be arbitrarily stale.
    pub(crate) fn is_blocked(&self) -> bool {
        self.0.own.is_blocked()
    }

    /// Runs `work`, which depends on this node applying the log. `None` if the node is or gets blocked.
    pub(crate) async fn unless_blocked<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.0.own.blocked() => None,
            done = work => Some(done),
        }
    }

    /// Looks at this node's state, and has the log mend what it can. What is wrong with one
    /// schedule or task holds up nothing else.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] when none is known; [`Busy::Fault`] when the store cannot be read.
    pub async fn check(&self) -> Result<Report, Busy> {
        self.0.leader.check().await
    }

    /// Takes in the node that waits at a peer address, as a learner or as a voter.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub async fn add(&self, id: NodeId, peer: String, voter: bool) -> Result<(), String> {
        self.0.members.add(id, peer, voter).await
    }

    /// Removes a node for good; its shards go to the others.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub async fn remove(&self, id: NodeId) -> Result<(), String> {
        self.0.members.remove(id).await
    }

    /// Takes in the node that waits at a peer address, and when it has caught up removes another,
    /// in one step: at no time are there fewer voters.
    ///
    /// # Errors
    /// Says why not, and what to do. The new node may be a learner by then.
    pub async fn replace(&self, old: NodeId, id: NodeId, peer: String) -> Result<(), String> {
        self.0.members.replace(old, id, peer).await
    }

    /// Moves the lead to a voter, or to whichever is fittest. Returns who leads then.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub async fn move_lead(&self, to: Option<NodeId>) -> Result<NodeId, String> {
        self.0.members.move_lead(to).await
    }

    /// Has a node give its shards away and take no more, or lets it take some again. Returns when
    /// it owns none, or at once. What it has begun it ends. It is forgotten when the node starts
    /// again.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub async fn drain(&self, node: NodeId, drain: bool) -> Result<(), String> {
        self.0.members.drain(node, drain).await
    }

    /// Waits until a task is in a final stage; `None` if it is not by then.
    pub async fn finished(&self, seq: Seq, within: Duration) -> Option<Task> {
        let mut finished = self.0.replica.folded.finished.subscribe();
        let look = || self.read(|state| state.task_by_seq(seq)).ok().flatten();
        let wait = async {
            loop {
                match look() {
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
        tokio::time::timeout(within, wait).await.ok().flatten()
    }

    /// Who leads, if anybody does and this node hears of it.
    pub fn leader(&self) -> Option<NodeId> {
        self.0.nodes.led_by().ok()
    }

    /// Ok when a leader is heard and this node has caught up; else the reason.
    pub fn ready(&self) -> Result<(), String> {
        let Some(raft) = self.0.replica.raft() else {
            return Err("the cluster is being formed".into());
        };
        let (runs, applied) = {
            // Not held while others are asked, who look here as well: a writer between two readers
            // would wait for the first one, and the second for the writer.
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let applied = metrics.last_applied.map_or(0, |id| id.index());
            (metrics.running_state.is_ok(), applied)
        };
        // A core that has panicked leaves its last metrics behind.
        if !runs || self.0.replica.here.stop.is_cancelled() {
            return Err("Raft has stopped".into());
        }
        let stall = self.0.own.stall();
        // A missing leader or a snapshot explains unapplied entries; a disk problem explains those.
        if matches!(stall, None | Some(Stall::Apply)) {
            self.0.nodes.led_by()?;
            self.0.nodes.caught_up(applied)?;
        }
        if let Some(stall) = stall {
            return Err(format!("this node is stalled: {stall}"));
        }
        if self.0.replica.folded.levels.reached() == Level::default() {
            return Err("the cluster is being formed: it has no feature level yet".into());
        }
        let unowned = |state: &State| state.shards().any(|(_, held)| held.node == 0);
        if self.0.replica.state.read(unowned) {
            return Err("the cluster is being formed: its shards have no owner yet".into());
        }
        Ok(())
    }
}
