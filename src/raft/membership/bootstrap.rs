//! Bootstraps a new cluster or joins an existing one, for a node with an empty data directory.
//!
//! A cluster bootstraps once all listed nodes have reported their incarnations (the random ids of
//! their data directories). The node with the lowest id writes the first membership, which contains
//! all of them, and the others wait until they appear in it. A node that the cluster knows under
//! another incarnation is never admitted.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::time::Duration;

use super::MembershipManager;
use super::error::{BootstrapError, WipedNode};
use super::origin::Origin;
use crate::model::NodeId;
use crate::raft::consensus::member::Member;
use crate::rpc::{CallError, PeerClient, kind};

/// Timeout for one status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay between rounds of status requests.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// While a node waits to form or join a cluster, it logs its progress once per this many rounds of
/// status requests.
const ROUNDS_PER_LOG: u32 = 50;

/// A node's identity and known membership, available even before the cluster exists.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct BootstrapStatus {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u128,
    /// The cluster id, or 0 before bootstrap.
    pub(crate) cluster: u128,
    pub(crate) http: String,
    /// The node id and incarnation (data directory id) of each member that the node knows.
    pub(crate) members: Vec<(NodeId, u128)>,
}

/// Asks the leader to add a node.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct JoinRequest {
    pub(crate) id: NodeId,
    pub(crate) peer: String,
    pub(crate) http: String,
    pub(crate) incarnation: u128,
    pub(crate) voter: bool,
}

/// The id of the joined cluster, or the reason for the rejection.
pub(crate) type JoinResponse = Result<u128, String>;

/// The result of bootstrapping or joining.
pub(crate) enum BootstrapResult {
    /// This node was chosen to initialise the new cluster by writing its first Raft membership.
    Initialize {
        cluster: u128,
        members: BTreeMap<NodeId, Member>,
    },
    /// The cluster has added this node, or is about to.
    Joined { cluster: u128 },
}

/// The node that is bootstrapping or joining.
struct LocalNode {
    node: NodeId,
    member: Member,
}

/// Derives the cluster id by hashing the initial members, so that all of them compute the same id.
fn cluster_id(members: &BTreeMap<NodeId, Member>) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for (id, member) in members {
        hasher
            .update(&id.to_le_bytes())
            .update(&member.incarnation.to_le_bytes());
    }
    let mut half = [0; 16];
    half.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    u128::from_le_bytes(half).max(1)
}

impl MembershipManager {
    /// Bootstraps or joins a cluster, as `origin` specifies.
    ///
    /// # Errors
    /// This node cannot become a member. The message says what to do.
    pub(crate) async fn bootstrap(
        &self,
        origin: &Origin,
    ) -> Result<BootstrapResult, BootstrapError> {
        let member = Member {
            peer: self.ctx.peer.clone(),
            http: self.ctx.http.clone(),
            incarnation: self.me().incarnation,
        };
        let node = self.ctx.node;
        self.replica.client.set_cluster_id(0);
        bootstrap(&self.replica.client, origin, &LocalNode { node, member }).await
    }

    /// Returns this node's response to a status request.
    pub(crate) fn bootstrap_status(&self) -> BootstrapStatus {
        let me = self.me();
        let members = self.replica.members();
        BootstrapStatus {
            node: me.node,
            incarnation: me.incarnation,
            cluster: if members.is_empty() { 0 } else { me.cluster },
            http: self.ctx.http.clone(),
            members: members
                .into_iter()
                .map(|(id, m)| (id, m.incarnation))
                .collect(),
        }
    }
}

async fn bootstrap(
    peers: &PeerClient,
    origin: &Origin,
    me: &LocalNode,
) -> Result<BootstrapResult, BootstrapError> {
    match origin {
        Origin::Alone => {
            tracing::warn!(
                "A NEW CLUSTER is being created with node {} as its only member, because the \
                 data directory is empty. If this is unexpected, stop the node and check that \
                 its volume is mounted",
                me.node
            );
            Ok(initial_membership([(me.node, me.member.clone())].into()))
        }
        Origin::Listed(list) => {
            if !list.contains_key(&me.node) {
                return Err(BootstrapError::NotListed(me.node));
            }
            bootstrap_listed(peers, list, me).await
        }
        Origin::Join(address) => join(peers, address, me).await,
    }
}

fn initial_membership(members: BTreeMap<NodeId, Member>) -> BootstrapResult {
    BootstrapResult::Initialize {
        cluster: cluster_id(&members),
        members,
    }
}

async fn bootstrap_listed(
    peers: &PeerClient,
    list: &BTreeMap<NodeId, String>,
    me: &LocalNode,
) -> Result<BootstrapResult, BootstrapError> {
    for round in 0u32.. {
        let mut members = BTreeMap::from([(me.node, me.member.clone())]);
        let mut missing = Vec::new();
        for (id, address) in list.iter().filter(|(id, _)| **id != me.node) {
            match fetch_status(peers, *id, address).await {
                Ok(status) if status.cluster != 0 => {
                    if check_membership(&status, me)? {
                        return Ok(BootstrapResult::Joined {
                            cluster: status.cluster,
                        });
                    } else {
                        missing.push(format!(
                        "node {id} is in a cluster that does not include node {me}. If this node \
                         is new, run `horolog cluster add {me} {address}`; if it was removed or \
                         lost its disk, start it with a new --id and --join",
                        me = me.node,
                        address = me.member.peer,
                    ))
                    }
                }
                Ok(status) => {
                    let member = Member {
                        peer: address.clone(),
                        http: status.http,
                        incarnation: status.incarnation,
                    };
                    members.insert(*id, member);
                }
                Err(CallError::Rejected {
                    reason,
                    wiped: true,
                    ..
                }) => return Err(BootstrapError::Rejected(reason)),
                Err(e) => missing.push(e.to_string()),
            }
        }
        if missing.is_empty() && members.keys().next() == Some(&me.node) {
            return Ok(initial_membership(members));
        }
        if round % ROUNDS_PER_LOG == ROUNDS_PER_LOG - 1 {
            let waiting_for = if missing.is_empty() {
                "the node with the lowest id, which writes the first membership".into()
            } else {
                missing.join("; ")
            };
            tracing::info!("bootstrapping the cluster, still waiting for: {waiting_for}");
        }
        #[allow(clippy::disallowed_methods)] // Delay between rounds.
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Err(BootstrapError::BootstrapTimeout)
}

/// Returns whether a running cluster includes this node. Fails if the cluster knows the node id
/// with a different data directory (incarnation).
fn check_membership(status: &BootstrapStatus, me: &LocalNode) -> Result<bool, WipedNode> {
    match status.members.iter().find(|(id, _)| *id == me.node) {
        Some((_, incarnation)) if *incarnation == me.member.incarnation => Ok(true),
        Some(_) => Err(WipedNode(me.node)),
        None => Ok(false),
    }
}

/// Requests the status of the node at `address`. An `id` of 0 accepts any node.
pub(super) async fn fetch_status(
    peers: &PeerClient,
    id: NodeId,
    address: &str,
) -> Result<BootstrapStatus, CallError> {
    let to = (id, address);
    peers.request(to, kind::STATUS, &(), STATUS_TIMEOUT).await
}

async fn join(
    peers: &PeerClient,
    address: &str,
    me: &LocalNode,
) -> Result<BootstrapResult, BootstrapError> {
    let request = JoinRequest {
        id: me.node,
        peer: me.member.peer.clone(),
        http: me.member.http.clone(),
        incarnation: me.member.incarnation,
        voter: true,
    };
    for round in 0u32.. {
        let timeout = Duration::from_secs(10);
        let response = peers.request::<JoinResponse>((0, address), kind::JOIN, &request, timeout);
        let reason = match response.await {
            Ok(Ok(cluster)) => return Ok(BootstrapResult::Joined { cluster }),
            Ok(Err(reason)) => {
                // Retrying is futile if the cluster knows this node id with a different data
                // directory (incarnation).
                if let Ok(status) = fetch_status(peers, 0, address).await {
                    check_membership(&status, me)?;
                }
                reason
            }
            Err(CallError::Rejected { reason, .. }) => {
                return Err(BootstrapError::Rejected(reason));
            }
            Err(e) => e.to_string(),
        };
        if round % ROUNDS_PER_LOG == 0 {
            tracing::info!("joining through {address}: {reason}");
        }
        #[allow(clippy::disallowed_methods)] // Delay between rounds.
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Err(BootstrapError::JoinTimeout)
}
