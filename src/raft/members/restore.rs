//! A new cluster from a backup: a data directory for its first node.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use super::offline::check_level;
use super::recover::{Failed, begin_term};
use openraft::{Membership, StoredMembership};

use crate::calendar::Plan;
use crate::log::{EngineKind, Identity, LogStore, Position};
use crate::model::{By, NodeId, Schedule, Time, encode};
use crate::raft::base::folder::{Directory, Folder as _};
use crate::raft::consensus::snapshots::STORE;
use crate::raft::consensus::types::{Attachment, Member, log_id};
use crate::state::{Contents, Overdue, State, Unpacked};

/// The first term of the new cluster. Nobody of the old one can speak to it, so any would do.
const TERM: u64 = 1;

/// What a restored cluster has not done yet.
pub struct Restored {
    pub contents: Contents,
    /// What is due in each application.
    pub overdue: BTreeMap<Arc<str>, Overdue>,
    /// How often each schedule would have fired since the backup.
    pub missed: BTreeMap<Arc<str>, u64>,
    /// Accepted and leased tasks by application.
    pub in_flight: BTreeMap<Arc<str>, u64>,
    /// The text of every memo by name.
    pub memos: BTreeMap<Arc<str>, Arc<str>>,
}

/// Writes a backup into an empty directory, as that of a node which is alone in a cluster of its own.
/// `chance`: two random numbers, for the cluster and for the directory.
///
/// # Errors
/// The backup is not whole, or the directory cannot be written. What is there then is of no use.
pub fn restore(
    dir: &Path,
    node: NodeId,
    backup: Unpacked<impl Read>,
    (by, now): (&By, Time),
    [cluster, incarnation]: [u128; 2],
) -> Result<Restored, Failed> {
    let mut backup = backup;
    let contents = backup.contents.clone();
    check_level(contents.level)?;
    let folder = Directory::open(dir.join("state"))?;
    let store = Box::new(folder.store(STORE)?);
    let (mut state, _) = State::restore(&mut backup, store)?;
    if state.hash().to_string() != contents.state_hash {
        return Err("the backup is damaged: its rows are not those of its state hash".into());
    }
    // A start of a node is another owner than the ones before it, whoever they were.
    let boots = state.shards().map(|(_, held)| held.boot);
    let boot = boots.max().unwrap_or_default();
    let reason = format!("restored from the backup of {}", contents.at);
    let silenced = state.begin_anew((node, boot), by, &reason.into(), now)?;
    let missed = silenced.schedules.iter().filter_map(|s| {
        let missed = missed(s, now);
        (missed > 0).then(|| (s.id.clone(), missed))
    });
    let restored = Restored {
        contents,
        overdue: silenced.apps,
        missed: missed.collect(),
        in_flight: silenced.in_flight,
        memos: state
            .memos()
            .map(|(name, memo)| (name.clone(), memo.text.clone()))
            .collect(),
    };
    let at = Position {
        term: TERM,
        node,
        index: state.applied(),
    };
    let member = Member {
        incarnation,
        // Where it is, it says when it starts.
        ..Member::default()
    };
    let alone = Membership::new(vec![[node].into()], BTreeMap::from([(node, member)]))?;
    let alone = StoredMembership::new(Some(log_id(at)), alone);
    let attachment = Attachment::new(Some(&log_id(at)), &alone);
    state.checkpoint_now(encode(&attachment))?;
    drop(state);
    folder.sync()?;
    // The log goes on where the store ends.
    begin_term(&LogStore::open(dir, EngineKind::Auto)?, at, Vec::new())?;
    let identity = Identity {
        cluster: cluster.max(1),
        node,
        incarnation,
        boot,
    };
    identity.store(dir)?;
    Ok(restored)
}

/// How often a schedule would have fired until now.
fn missed(schedule: &Schedule, now: Time) -> u64 {
    let Some((version, after)) = schedule.due_version() else {
        return 0;
    };
    let plan = Plan::from_text(&schedule.id, &version.definition.plan);
    plan.map_or(0, |plan| plan.count_between(Time(after.0 + 1), now).n)
}
