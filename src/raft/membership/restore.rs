//! Restores a backup into the data directory of the first node of a new cluster.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use super::recovery::force_term;
use super::replay::check_level;
use openraft::{Membership, StoredMembership};

use super::replay::BoxError;
use crate::calendar::Plan;
use crate::log::{EngineKind, Identity, LogPosition, LogStore};
use crate::model::{By, NodeId, Schedule, Time, encode};
use crate::raft::common::store_dir::{FsStoreDir, StoreDir as _};
use crate::raft::consensus::checkpoint_metadata::CheckpointMetadata;
use crate::raft::consensus::member::Member;
use crate::raft::consensus::snapshot::store::STORE_FILE;
use crate::raft::consensus::types::log_id;
use crate::state::{BackupHeader, BackupReader, Overdue, State};

/// The new cluster's first term. Any value works, because nodes of the old cluster cannot connect.
const TERM: u64 = 1;

/// A summary of the restored backup and of the work that is pending in it.
pub struct RestoreSummary {
    pub contents: BackupHeader,
    /// The overdue tasks of each application.
    pub overdue: BTreeMap<Arc<str>, Overdue>,
    /// The number of occurrences that each schedule has missed since the backup.
    pub missed: BTreeMap<Arc<str>, u64>,
    /// For each application, the number of tasks that a receiver had accepted or a worker had
    /// leased, but not finished, when the backup was taken.
    pub in_flight: BTreeMap<Arc<str>, u64>,
    /// The text of each memo, by name.
    pub memos: BTreeMap<Arc<str>, Arc<str>>,
}

/// Restores a backup into an empty directory, as a single-node cluster. `cluster` and `incarnation`
/// must be random.
///
/// # Errors
/// The backup is corrupt or the directory cannot be written. The directory's content is then
/// unusable.
pub fn restore(
    dir: &Path,
    node: NodeId,
    backup: BackupReader<impl Read>,
    (by, now): (&By, Time),
    [cluster, incarnation]: [u128; 2],
) -> Result<RestoreSummary, BoxError> {
    let mut backup = backup;
    let contents = backup.contents.clone();
    check_level(contents.level)?;
    let store_dir = FsStoreDir::open(dir.join("state"))?;
    let store = Box::new(store_dir.open_store(STORE_FILE)?);
    let (mut state, _) = State::restore(&mut backup, store)?;
    if state.hash().to_string() != contents.state_hash {
        return Err("the backup is corrupt: its rows do not match its state hash".into());
    }
    // Shard assignments record how many times their owner had started (its boot number). Give this
    // node a higher number than any in the backup, so that it counts as a new owner of the shards.
    let boots = state.shards().map(|(_, ownership)| ownership.boot);
    let boot = boots.max().unwrap_or_default();
    let reason = format!("restored from the backup of {}", contents.at);
    let paused = state.restore_as_new_cluster((node, boot), by, &reason.into(), now)?;
    let mut missed = Vec::new();
    for id in paused.schedules {
        let count = state
            .schedule(&id)?
            .map_or(0, |s| missed_occurrences(&s, now));
        missed.extend((count > 0).then_some((id, count)));
    }
    let restored = RestoreSummary {
        contents,
        overdue: paused.apps,
        missed: missed.into_iter().collect(),
        in_flight: paused.in_flight,
        memos: state
            .memos()
            .map(|(name, memo)| (name.clone(), memo.text.clone()))
            .collect(),
    };
    let at = LogPosition {
        term: TERM,
        node,
        index: state.applied(),
    };
    let member = Member {
        incarnation,
        // Leave the addresses empty: the node announces them when it starts.
        ..Member::default()
    };
    let membership = Membership::new(vec![[node].into()], BTreeMap::from([(node, member)]))?;
    let membership = StoredMembership::new(Some(log_id(at)), membership);
    let metadata = CheckpointMetadata::new(Some(&log_id(at)), &membership);
    state.checkpoint_now(encode(&metadata))?;
    drop(state);
    store_dir.sync()?;
    // Create an empty Raft log that starts right after the restored checkpoint.
    let log = LogStore::open(dir, EngineKind::Auto)?;
    force_term(&log, at)?;
    log.close();
    let identity = Identity {
        cluster: cluster.max(1),
        node,
        incarnation,
        boot,
    };
    identity.store(dir)?;
    Ok(restored)
}

/// Counts the occurrences that a schedule has missed up to `now`.
fn missed_occurrences(schedule: &Schedule, now: Time) -> u64 {
    let Some((version, after)) = schedule.due_version() else {
        return 0;
    };
    let Ok(plan) = Plan::from_text(&schedule.id, &version.definition.plan) else {
        return 0;
    };
    if let Some(delay) = schedule.fixed_delay() {
        let earliest = schedule.delayed_until(version, delay);
        let next = plan.first_allowed_after(Time(earliest.0 - 1));
        return u64::from(schedule.is_idle() && next.is_some_and(|next| next < now));
    }
    plan.count_between(Time(after.0 + 1), now).n
}
