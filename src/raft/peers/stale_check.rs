//! Detects a stale data directory: one restored from an older copy or a machine snapshot.
//!
//! Like a wiped directory, a stale one has forgotten votes and acknowledged entries, which breaks
//! Raft's safety. But it has the right incarnation, so only its peers can notice. Each peer keeps a
//! high-water mark of the node's boot counter and durable log index. A node that starts with
//! existing data takes part in Raft with a peer only after that peer has reported its mark, and
//! stops if
//!
//! ```text
//! mark.boot > own boot   or   mark.index > own durable index
//! ```
//!
//! A crash cannot cause this: the boot counter is fsynced before it is announced, and nodes report
//! only fsynced log indexes. Marks are kept in memory, but the boot counter is also in the log, as
//! part of each shard assignment.
//!
//! Heartbeats lag behind replication, so a leader also reports what the node has acknowledged to
//! it.

use bincode::{Decode, Encode};
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Peers;
use super::heartbeat::CONTROL_TIMEOUT;
use super::node_report::NodeReport;
use crate::log::Identity;
use crate::model::{Boot, Level, NodeId};
use crate::raft::consensus::member::Member;
use crate::raft::consensus::replica::acknowledged;
use crate::rpc::{CallError, kind};

/// How far a node's data directory is known to have progressed, in process starts and log entries.
/// A directory that is later found behind this point has been rolled back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct StaleCheckMark {
    /// The directory's boot counter: how many times a process has started on it.
    pub(crate) boot: Boot,
    /// The last log index that was durable in the directory.
    pub(crate) index: u64,
}

impl StaleCheckMark {
    fn merge(self, other: StaleCheckMark) -> StaleCheckMark {
        StaleCheckMark {
            boot: self.boot.max(other.boot),
            index: self.index.max(other.index),
        }
    }

    /// Returns whether this high-water mark is ahead of the directory's `actual` position, which
    /// proves that the directory is stale.
    fn is_ahead_of(self, actual: StaleCheckMark) -> bool {
        self.boot > actual.boot || self.index > actual.index
    }
}

/// The highest boot and log index that this node has seen for one peer's data directory. A lower
/// value later reveals that the directory was rolled back.
struct PeerMark {
    /// The random id of the peer's data directory. If it changes, the peer has a new directory, and
    /// the progress recorded for the old one is discarded.
    incarnation: u128,
    mark: StaleCheckMark,
    sent: Option<SentMark>,
}

/// Records that a peer has been sent its high-water mark (the furthest progress seen of its data
/// directory). `boot` identifies the peer process that received it.
struct SentMark {
    boot: Boot,
    /// The peer's applied log index when the high-water mark was sent, or at a later heartbeat.
    /// Used to detect that the peer is making no progress.
    applied: u64,
    /// The count of process starts (boot counter) in the high-water mark that was sent to the peer.
    mark_boot: Boot,
}

/// State for detecting data directories that were rolled back: the furthest progress seen of each
/// peer's directory, and which peers have confirmed this node's own.
#[derive(Default)]
pub(crate) struct StaleCheck {
    peers: Mutex<BTreeMap<NodeId, PeerMark>>,
    /// This node started with existing data, so its peers must confirm that the data was not rolled
    /// back.
    required: AtomicBool,
    /// Peers whose record of this node's progress shows that its data directory was not rolled
    /// back.
    confirmed_by: Mutex<BTreeSet<NodeId>>,
    /// Set when a peer has proved that this node's data directory was rolled back to an older copy.
    /// The node is then stopping.
    is_stale: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl StaleCheck {
    /// From now on, this node neither votes for a peer nor accepts its entries until that peer has
    /// confirmed that this node's data directory was not rolled back.
    fn require(&self) {
        self.required.store(true, Ordering::SeqCst);
    }

    /// Updates a peer's high-water mark: the furthest progress that its data directory is known to
    /// have reached. Returns the mark if it still has to be sent to the peer.
    ///
    /// `logged_boot` is the peer's count of process starts as recorded in the Raft log.
    fn observe(
        &self,
        incarnation: u128,
        report: &NodeReport,
        logged_boot: Boot,
    ) -> Option<StaleCheckMark> {
        // Ignore the log index reported by older releases, because they may report entries that are
        // not fsynced yet.
        let index = if report.level >= Level::GUARDED {
            report.applied
        } else {
            0
        };
        let now = StaleCheckMark {
            boot: report.boot.max(logged_boot),
            index,
        };
        let new = || PeerMark {
            incarnation,
            mark: StaleCheckMark::default(),
            sent: None,
        };
        let mut peers = lock(&self.peers);
        let peer = peers.entry(report.node).or_insert_with(new);
        if peer.incarnation != incarnation {
            *peer = new();
        }
        peer.mark = peer.mark.merge(now);
        let is_current = |sent: &&mut SentMark| {
            let same = sent.boot == report.boot && sent.applied <= report.applied;
            same && sent.mark_boot >= peer.mark.boot
        };
        match peer.sent.as_mut().filter(is_current) {
            Some(sent) => sent.applied = report.applied,
            None => return Some(peer.mark),
        }
        None
    }

    fn record_sent(&self, report: &NodeReport, mark: StaleCheckMark) {
        if let Some(peer) = lock(&self.peers).get_mut(&report.node) {
            peer.sent = Some(SentMark {
                boot: report.boot,
                applied: report.applied,
                mark_boot: mark.boot,
            });
        }
    }

    /// If a lagging peer has applied nothing since its last heartbeat, arranges to resend its
    /// high-water mark (the furthest progress that its data directory is known to have reached).
    ///
    /// The peer may have restarted from an older copy of its data directory between two heartbeats.
    /// Its start counter would then be unchanged, so the restart would go unnoticed and the peer
    /// would wait for the mark forever.
    fn repeat_if_stuck(&self, report: &NodeReport, local_applied: u64) {
        if report.applied < local_applied
            && report.level >= Level::SAFETY
            && let Some(peer) = lock(&self.peers).get_mut(&report.node)
        {
            peer.sent.take_if(|sent| sent.applied == report.applied);
        }
    }

    /// Forgets that this peer was sent its high-water mark (the highest boot and log index seen for
    /// its data directory), so that it is sent again. An unreachable peer may be restarting, and
    /// then needs the mark again.
    pub(super) fn mark_unreachable(&self, node: NodeId) {
        if let Some(peer) = lock(&self.peers).get_mut(&node) {
            peer.sent = None;
        }
    }

    /// Allows this node to vote for `node` and accept its entries. Called once that peer has
    /// confirmed that this node's data directory was not rolled back, or if the peer's release
    /// cannot check that.
    pub(super) fn confirm(&self, node: NodeId) {
        lock(&self.confirmed_by).insert(node);
    }

    /// Returns whether this node may vote for `node` and accept its entries.
    fn trusts(&self, node: NodeId) -> bool {
        let checked =
            !self.required.load(Ordering::SeqCst) || lock(&self.confirmed_by).contains(&node);
        checked && !self.is_stale.load(Ordering::SeqCst)
    }
}

impl Peers {
    /// Called when a node starts with existing data. Requires peers to confirm that the data was
    /// not rolled back to an older copy, and withholds votes until any lease from before the
    /// restart has expired.
    pub(crate) fn require_stale_check(&self) {
        self.hold_votes();
        self.stale_check.require();
    }

    /// Returns whether this node may vote for `node` and accept its entries.
    pub(crate) fn trusts(&self, node: NodeId) -> bool {
        self.stale_check.trusts(node)
    }

    /// Tells a peer the furthest progress that this node has seen of its data directory (its
    /// high-water mark), so that the peer can detect a rollback. Sent once after each start of the
    /// peer.
    pub(super) async fn send_high_water_mark(&self, member: &Member, report: &NodeReport) {
        // Neither node has applied anything, so the cluster is bootstrapping. Trust the peer
        // without its confirmation of this node's data directory. A peer that does not know the
        // membership yet sends no heartbeats, so a restarted first node would wait forever and
        // never be elected.
        if report.applied == 0 && self.replica.applied() == 0 {
            self.stale_check.confirm(report.node);
        }
        let owned = self.replica.apply_ctx.summary.owner_boot(report.node);
        let logged_boot = owned.unwrap_or_default();
        self.stale_check
            .repeat_if_stuck(report, self.replica.applied());
        let Some(mut mark) = self
            .stale_check
            .observe(member.incarnation, report, logged_boot)
        else {
            return;
        };
        if report.level >= Level::GUARDED {
            mark.index = mark.index.max(self.committed_on(report.node).unwrap_or(0));
        }
        let to = (report.node, member.peer.as_str());
        let client = &self.replica.client;
        let result = client
            .request(to, kind::HIGH_WATER_MARK, &mark, CONTROL_TIMEOUT)
            .await;
        // An error response counts as delivered, because it comes from an older release that does
        // not implement this request.
        if matches!(result, Ok(()) | Err(CallError::Failed { .. })) {
            self.stale_check.record_sent(report, mark);
        }
    }

    /// The highest committed index that a follower has acknowledged, if this node leads.
    /// Uncommitted entries do not count, because a later leader may have truncated them.
    fn committed_on(&self, follower: NodeId) -> Option<u64> {
        let metrics = self.replica.raft()?.metrics();
        let metrics = metrics.borrow_watched();
        Some(acknowledged(&metrics, follower)?.min(metrics.last_applied?.index()))
    }

    /// Stops this node if its data directory was rolled back, that is, if it is behind `mark`. The
    /// mark is the furthest progress that peer `by` has seen this node make.
    ///
    /// Before stopping, undoes this start's increment of the boot counter. Otherwise repeated
    /// restarts would raise the counter until the check passes.
    pub(crate) fn check_high_water_mark(&self, by: NodeId, mark: StaleCheckMark) {
        let actual = StaleCheckMark {
            boot: self.ctx.boot,
            index: (self.replica.durable()).max(self.replica.applied()),
        };
        // If this peer has already confirmed our data directory, compare only the boot counter. A
        // repeated `mark` may cover log entries that this process has written since it started.
        let repeated =
            lock(&self.stale_check.confirmed_by).contains(&by) && mark.boot <= actual.boot;
        if repeated || !mark.is_ahead_of(actual) {
            self.stale_check.confirm(by);
            return;
        }
        if self.stale_check.is_stale.swap(true, Ordering::SeqCst) {
            return;
        }
        let me = self.replica.client.me();
        let before = Identity {
            cluster: me.cluster,
            node: me.node,
            incarnation: me.incarnation,
            boot: self.ctx.boot.saturating_sub(1),
        };
        if let Err(error) = before.store(&self.ctx.dir) {
            tracing::warn!(
                "cannot roll back the boot counter of the stale data directory: {error}"
            );
        }
        self.ctx.fail(format!(
            "the data directory of node {node} is an older copy: node {by} has seen it at boot \
             {} and log index {}, but it is now at boot {} and log index {}. It has lost votes \
             and acknowledged entries, so it must not rejoin. Restore the newest directory; if \
             there is none, start with a new --id, an empty directory and --join, then remove \
             node {node} from the cluster",
            mark.boot,
            mark.index,
            actual.boot,
            actual.index,
            node = self.ctx.node,
        ));
    }

    /// Returns whether a majority of the voters has confirmed that this node's data directory was
    /// not rolled back. Only then may it stand for election.
    pub(super) fn is_confirmed_by_majority(&self) -> bool {
        let voters = self.replica.voters();
        if voters.is_empty() {
            return true;
        }
        let trusted = |id: &&NodeId| **id == self.ctx.node || self.stale_check.trusts(**id);
        voters.iter().filter(trusted).count() * 2 > voters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(boot: Boot, applied: u64) -> NodeReport {
        NodeReport {
            node: 3,
            boot,
            applied,
            level: Level::NEWEST,
            ..NodeReport::default()
        }
    }

    fn at(boot: Boot, index: u64) -> StaleCheckMark {
        StaleCheckMark { boot, index }
    }

    #[test]
    fn distinguishes_restart_from_stale_copy() {
        let check = StaleCheck::default();
        assert_eq!(check.observe(7, &report(4, 100), 0), Some(at(4, 100)));
        check.record_sent(&report(4, 100), at(4, 100));
        assert_eq!(
            check.observe(7, &report(4, 180), 4),
            None,
            "the mark was already sent"
        );
        // After a restart, the peer replays its log from the checkpoint.
        let mark = check.observe(7, &report(5, 60), 4).unwrap();
        assert_eq!(mark, at(5, 180));
        assert!(!mark.is_ahead_of(at(5, 180)), "the log was kept");
        assert!(mark.is_ahead_of(at(5, 179)), "the log was rolled back");
        assert!(
            mark.is_ahead_of(at(4, 500)),
            "the boot counter was rolled back"
        );
    }

    #[test]
    fn mark_is_resent_after_possible_restart() {
        let check = StaleCheck::default();
        let mark = check.observe(7, &report(4, 100), 0).unwrap();
        check.record_sent(&report(4, 100), mark);
        assert!(
            check.observe(7, &report(4, 90), 0).is_some(),
            "the applied index decreased"
        );
        check.record_sent(&report(4, 100), mark);
        check.mark_unreachable(3);
        assert!(check.observe(7, &report(4, 100), 0).is_some());
        check.record_sent(&report(4, 100), mark);
        // A new high-water mark must be sent when the Raft log shows a higher boot counter for the
        // peer (9) than the peer itself reports (4).
        assert_eq!(check.observe(7, &report(4, 100), 9), Some(at(9, 100)));
        // The peer was removed and added again with an empty directory.
        assert_eq!(check.observe(8, &report(1, 5), 0), Some(at(1, 5)));
    }

    #[test]
    fn mark_is_resent_to_peer_that_lags_without_progress() {
        let check = StaleCheck::default();
        let mark = check.observe(7, &report(2, 0), 0).unwrap();
        check.record_sent(&report(2, 0), mark);
        for (applied, local_applied, repeated) in [(0, 0, false), (5, 60, false), (5, 60, true)] {
            check.repeat_if_stuck(&report(2, applied), local_applied);
            assert_eq!(check.observe(7, &report(2, applied), 0).is_some(), repeated);
        }
    }

    #[test]
    fn ignores_index_reported_by_older_release() {
        let check = StaleCheck::default();
        let old = NodeReport {
            level: Level::SCHEDULES,
            ..report(4, 100)
        };
        assert_eq!(check.observe(7, &old, 0), Some(at(4, 0)));
    }

    #[test]
    fn restarted_node_trusts_peer_after_its_mark() {
        let check = StaleCheck::default();
        assert!(check.trusts(2), "a new directory needs no check");
        check.require();
        assert!(!check.trusts(2));
        check.confirm(2);
        assert!(check.trusts(2) && !check.trusts(1));
        check.is_stale.store(true, Ordering::SeqCst);
        assert!(!check.trusts(2), "another peer has proved it stale");
    }
}
