//! The RPC client: a pool of peer connections, opened on demand and reopened after a failure.

use bincode::{Decode, Encode};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Mutex as AsyncMutex;

use super::call_error::CallError;
use super::connection::{PendingCall, RpcConnection};
use super::handshake::{self, FrameMacs, NodeIdentity};
use super::limiter::HANDSHAKE_TIMEOUT;
use super::rejection::{PeerRejection, RejectionLog};
use super::secret::ClusterSecret;
use super::tls::explain_tls_error;
use super::{ConnectionClass, Duplex, Network, kind};
use crate::model::{NodeId, decode, encode};

/// Timeout for opening a connection, which takes up to four round trips.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

type ConnectionSlot = Arc<AsyncMutex<Option<Arc<RpcConnection>>>>;

/// The pool of outbound connections, one per node, address and connection class. Only the handshake
/// verifies the node, so a connection must not be reused for another node that once had its address.
pub(crate) struct PeerClient {
    me: Mutex<NodeIdentity>,
    secret: ClusterSecret,
    network: Arc<dyn Network>,
    connections: Mutex<BTreeMap<(NodeId, String, ConnectionClass), ConnectionSlot>>,
    rejections: RejectionLog,
    addresses: Mutex<BTreeMap<NodeId, PeerAddress>>,
}

/// The address of a member.
struct PeerAddress {
    /// The address in the membership.
    recorded: String,
    /// The address at which probing found the member, used instead of the one in the membership.
    /// Needed when all nodes change address at once, because there is then no leader to update the
    /// membership.
    discovered: Option<String>,
}

impl PeerClient {
    pub(crate) fn new(
        me: NodeIdentity,
        secret: ClusterSecret,
        network: Arc<dyn Network>,
    ) -> PeerClient {
        PeerClient {
            me: Mutex::new(me),
            secret,
            network,
            connections: Mutex::default(),
            rejections: RejectionLog::default(),
            addresses: Mutex::default(),
        }
    }

    /// Sets the cluster id that this node presents, and closes the connections that were opened
    /// with the previous one.
    pub(crate) fn set_cluster_id(&self, cluster: u128) {
        self.me
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .cluster = cluster;
        self.connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
    }

    /// Replaces the secret for new connections in both directions.
    pub(crate) fn reload_secret(&self, text: &str) {
        self.secret.reload(text);
    }

    pub(crate) fn me(&self) -> NodeIdentity {
        *self.me.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_free_descriptors(&self) -> bool {
        self.network.has_free_descriptors()
    }

    /// Records a member's address from the membership.
    pub(crate) fn set_recorded_address(&self, node: NodeId, address: &str) {
        let mut addresses = self
            .addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if addresses
            .get(&node)
            .is_none_or(|entry| entry.recorded != address)
        {
            let recorded = address.to_owned();
            let discovered = None;
            addresses.insert(
                node,
                PeerAddress {
                    recorded,
                    discovered,
                },
            );
        }
    }

    /// Overrides a member's recorded address with the one at which it responds. Returns whether
    /// that is a change.
    pub(crate) fn set_discovered_address(&self, node: NodeId, address: &str) -> bool {
        let mut addresses = self
            .addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = addresses.get_mut(&node) else {
            return false;
        };
        let discovered = (address != entry.recorded).then(|| address.to_owned());
        let changed = entry.discovered != discovered;
        entry.discovered = discovered;
        changed
    }

    /// Returns the address to dial for a member whose recorded address is `address`.
    pub(crate) fn resolve(&self, node: NodeId, address: &str) -> String {
        let addresses = self
            .addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let entry = addresses
            .get(&node)
            .filter(|entry| entry.recorded == address);
        let discovered = entry.and_then(|entry| entry.discovered.clone());
        discovered.unwrap_or_else(|| address.to_owned())
    }

    /// Sends a raw request to a peer and waits for the response. `to` holds the expected node id,
    /// or 0 to accept any node.
    pub(crate) async fn call(
        &self,
        to: (NodeId, &str),
        class: ConnectionClass,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let start = tokio::time::Instant::now();
        let call = self.send(to, class, kind, body, timeout).await?;
        call.response(timeout.saturating_sub(start.elapsed())).await
    }

    /// Connects if necessary and queues a raw request, without waiting for the response.
    pub(crate) async fn send(
        &self,
        (to, address): (NodeId, &str),
        class: ConnectionClass,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> Result<PendingCall, CallError> {
        let address = &*self.resolve(to, address);
        let unsent = |reason: String| CallError::Unsent {
            address: address.into(),
            reason,
        };
        let start = tokio::time::Instant::now();
        let conn = tokio::time::timeout(timeout, self.connect(to, address, class))
            .await
            .map_err(|_| unsent("connecting took too long".into()))??;
        conn.send(kind, body, timeout.saturating_sub(start.elapsed()))
            .await
    }

    /// Sends a typed request to a peer. A response that cannot be decoded counts as lost.
    pub(crate) async fn request<A: Decode<()>>(
        &self,
        to: (NodeId, &str),
        kind: u8,
        message: &impl Encode,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let class = kind::connection_class(kind);
        let body = encode(message).into();
        let response = self.call(to, class, kind, body, timeout).await?;
        decode(&response).map_err(|e| CallError::Lost {
            address: to.1.into(),
            reason: e.to_string(),
        })
    }

    /// Queues a typed request, and discards its response.
    pub(crate) async fn notify(
        &self,
        to: (NodeId, &str),
        kind: u8,
        message: &impl Encode,
        timeout: Duration,
    ) -> Result<(), CallError> {
        let class = kind::connection_class(kind);
        let body = encode(message).into();
        self.send(to, class, kind, body, timeout).await.map(drop)
    }

    /// Tests whether a member accepts a new connection. A rejection is `PermissionDenied`.
    pub(crate) async fn test_handshake(&self, to: NodeId, address: &str) -> io::Result<()> {
        let address = self.resolve(to, address);
        let dial = self.dial(to, &address, ConnectionClass::Snapshot);
        tokio::time::timeout(HANDSHAKE_TIMEOUT, dial)
            .await?
            .map(drop)
    }

    fn dial(
        &self,
        to: NodeId,
        address: &str,
        class: ConnectionClass,
    ) -> impl Future<Output = io::Result<(Box<dyn Duplex>, FrameMacs)>> + use<> {
        let connecting = self.network.dial(address.to_owned());
        let secret = self.secret.clone();
        let me = self.me();
        let handshaken = async move {
            let mut connection = connecting.await?;
            let expected = (to, connection.certificate_node);
            let stream = &mut *connection.stream;
            let macs = handshake::dial(stream, me, expected, class as u8, &secret).await?;
            Ok((connection.stream, macs))
        };
        async { handshaken.await.map_err(explain_tls_error) }
    }

    async fn connect(
        &self,
        to: NodeId,
        address: &str,
        class: ConnectionClass,
    ) -> Result<Arc<RpcConnection>, CallError> {
        let shared = {
            let mut connections = self
                .connections
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            connections
                .entry((to, address.to_owned(), class))
                .or_default()
                .clone()
        };
        let mut slot = shared.lock_owned().await;
        if let Some(conn) = slot.as_ref().filter(|conn| conn.is_open()) {
            return Ok(conn.clone());
        }
        let failed = |e: io::Error| match PeerRejection::from_io_error(&e) {
            Some(rejection) => {
                self.rejections
                    .warn(address, &format!("cannot connect to {address}: {e}"));
                CallError::rejected(address, rejection)
            }
            None => CallError::Unsent {
                address: address.into(),
                reason: e.to_string(),
            },
        };
        let dial = self.dial(to, address, class);
        let target = address.to_owned();
        let open = async move {
            let (stream, macs) = dial.await?;
            let conn = Arc::new(RpcConnection::new(target, stream, macs));
            *slot = Some(conn.clone());
            Ok(conn)
        };
        // Continue if the caller gives up. Otherwise, requests whose timeout allows for one round trip
        // would never get a connection to a distant peer.
        let opening = tokio::spawn(tokio::time::timeout(CONNECT_TIMEOUT, open));
        let opened = async { opening.await?? }.await;
        opened.map_err(failed)
    }
}
