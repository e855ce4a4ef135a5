//! A copy of the few parts of the state that heartbeats need, so that they never wait for the state
//! lock.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::model::{Boot, NodeId, TIMING_MEMO};
use crate::raft::common::timing::TimingProfile;
use crate::state::{State, StateHash};

/// Updated by the state machine after each entry and snapshot.
#[derive(Default)]
pub(crate) struct StateSummary(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    hashes: Vec<(u64, StateHash)>,
    /// The process that owns each shard.
    owners: Vec<(NodeId, Boot)>,
    timing: Option<TimingProfile>,
}

impl StateSummary {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn update(&self, state: &State) {
        // A profile that a later release adds would come with a new feature level.
        let parse = |name: &str| TimingProfile::parse(name).unwrap_or(TimingProfile::SLOWEST);
        let owners = state.shards().map(|(_, owner)| (owner.node, owner.boot));
        let mut inner = self.lock();
        inner.timing = state.memo(TIMING_MEMO).map(|memo| parse(&memo.text));
        inner.hashes.clear();
        inner.hashes.extend(state.hashes());
        inner.owners.clear();
        inner.owners.extend(owners);
    }

    /// Returns the newest `count` state hashes with their log indexes, oldest first.
    pub(crate) fn recent_hashes(&self, count: usize) -> Vec<(u64, StateHash)> {
        let hashes = &self.lock().hashes;
        hashes[hashes.len().saturating_sub(count)..].to_vec()
    }

    /// Returns the highest boot count with which `node` owns a shard.
    pub(crate) fn owner_boot(&self, node: NodeId) -> Option<Boot> {
        let inner = self.lock();
        let owned = inner.owners.iter().filter(|(owner, _)| *owner == node);
        owned.map(|(_, boot)| *boot).max()
    }

    /// Returns the cluster's replicated timing, or `None` if it has none yet.
    pub(crate) fn timing(&self) -> Option<TimingProfile> {
        self.lock().timing
    }
}
