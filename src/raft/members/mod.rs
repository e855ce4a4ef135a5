//! Who belongs to the cluster, and where each of them is.
//!
//! ```text
//! form.rs      a new cluster, or a node that joins one    catch_up.rs  a learner becomes a voter
//! change.rs    nodes added, replaced, removed; the lead moved
//! drain.rs     a node without work                        recover.rs   one survivor goes on alone
//! moved.rs     a node that came back elsewhere            seek.rs      looks for those that did
//! restore.rs   the first node of a cluster that begins with a backup
//! offline.rs   a backup from a stopped node's files
//! ```

pub(crate) mod catch_up;
pub(crate) mod change;
pub(crate) mod drain;
pub(crate) mod form;
pub(crate) mod moved;
pub(crate) mod offline;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod seek;

use std::sync::{Arc, Mutex, PoisonError};

use super::base::here::Here;
use super::base::own::Own;
use super::consensus::replica::Replica;
use super::leader::handover::Handover;
use super::nodes::Nodes;
use super::peer::Self_;
use crate::log::{Identity, LogFault};
use catch_up::Wishes;

/// See the module.
pub(crate) struct Roster {
    here: Arc<Here>,
    own: Arc<Own>,
    replica: Arc<Replica>,
    nodes: Arc<Nodes>,
    handover: Arc<Handover>,
    /// Who this node is to those who call it.
    me: Mutex<Self_>,
    wishes: Wishes,
}

impl Roster {
    pub(crate) fn new(
        own: Arc<Own>,
        replica: Arc<Replica>,
        nodes: Arc<Nodes>,
        handover: Arc<Handover>,
        me: Self_,
    ) -> Roster {
        Roster {
            here: replica.here.clone(),
            own,
            replica,
            nodes,
            handover,
            me: Mutex::new(me),
            wishes: Wishes::default(),
        }
    }

    /// Who this node is to those who call it.
    pub(crate) fn me(&self) -> Self_ {
        *self.me.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This node belongs to a cluster from now on. That is noted in the directory before Raft begins: a
    /// node that stops in between forms again, and finds the same.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn belongs_to(&self, cluster: u128) -> Result<(), LogFault> {
        let identity = Identity {
            cluster,
            node: self.here.node,
            incarnation: self.me().incarnation,
            boot: self.here.boot,
        };
        identity.store(&self.here.dir)?;
        self.me
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .cluster = cluster;
        self.replica.peers.joined(cluster);
        Ok(())
    }
}

/// What a node is told whose directory is not the one the cluster knows.
pub(crate) fn wiped(node: u64) -> String {
    format!(
        "node {node} is known with another data directory: a disk that was wiped must not vote \
         under its old id. Give back the old directory, or start with a new --id and --join; \
         then remove the old node from the cluster"
    )
}
