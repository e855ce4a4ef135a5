//! Cluster membership: bootstrap, changes, addresses and disaster recovery.

pub(crate) mod address_change;
pub(crate) mod bootstrap;
pub(crate) mod change;
pub(crate) mod command;
pub(crate) mod discovery;
pub(crate) mod drain;
pub(crate) mod error;
pub(crate) mod offline_backup;
pub(crate) mod origin;
pub(crate) mod promotion;
pub(crate) mod recovery;
pub(crate) mod replay;
pub(crate) mod restore;

use std::sync::{Arc, Mutex, PoisonError};

use super::common::context::NodeContext;
use super::common::local_status::LocalStatus;
use super::consensus::replica::Replica;
use super::leader::transfer::LeadershipTransfer;
use super::peers::Peers;
use crate::log::{Identity, LogFault};
use crate::rpc::NodeIdentity;
use promotion::PendingPromotions;

/// Manages this node's membership and serves membership changes.
pub(crate) struct MembershipManager {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    peers: Arc<Peers>,
    transfer: Arc<LeadershipTransfer>,
    /// The identity that this node presents to peers.
    me: Mutex<NodeIdentity>,
    promotions: PendingPromotions,
}

impl MembershipManager {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        replica: Arc<Replica>,
        peers: Arc<Peers>,
        transfer: Arc<LeadershipTransfer>,
        me: NodeIdentity,
    ) -> MembershipManager {
        MembershipManager {
            ctx: replica.ctx.clone(),
            local,
            replica,
            peers,
            transfer,
            me: Mutex::new(me),
            promotions: PendingPromotions::default(),
        }
    }

    /// Returns the identity that this node presents to peers.
    pub(crate) fn me(&self) -> NodeIdentity {
        *self.me.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Persists the id of the cluster that this node has joined. Called before Raft starts. If the
    /// node crashes between this call and starting Raft, it repeats the bootstrap and arrives at
    /// the same id.
    ///
    /// # Errors
    /// The identity file cannot be written.
    pub(crate) fn set_cluster_id(&self, cluster: u128) -> Result<(), LogFault> {
        let identity = Identity {
            cluster,
            node: self.ctx.node,
            incarnation: self.me().incarnation,
            boot: self.ctx.boot,
        };
        identity.store(&self.ctx.dir)?;
        self.me
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .cluster = cluster;
        self.replica.client.set_cluster_id(cluster);
        Ok(())
    }
}
