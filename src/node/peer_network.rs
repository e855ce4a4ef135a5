//! Sets up the transport between nodes: TLS if configured, otherwise plain TCP with a warning.

use std::sync::Arc;
use tokio::net::TcpListener;

use super::Config;
use crate::api::is_loopback;
use crate::model::{Clock, Time};
use crate::rpc::{Listener, Network, PeerListener, PeerTls, PeerTlsError, Tcp, TransportAcceptor};

/// The peer network of a node.
pub(super) struct PeerNetwork {
    tls: Option<Arc<PeerTls>>,
}

impl PeerNetwork {
    /// Creates the peer transport from the node's TLS configuration.
    ///
    /// # Errors
    /// Fails if the TLS certificates cannot be loaded.
    pub fn new(config: &Config, clock: Arc<dyn Clock>) -> Result<PeerNetwork, PeerTlsError> {
        let load = |files| PeerTls::load(files, config.id, clock.wall()).map(Arc::new);
        let tls = config.tls.clone().map(load).transpose()?;
        match &tls {
            Some(tls) => tracing::info!(ends_at = %tls.expires_at(), "peer connections use TLS"),
            None if is_loopback(config.peer.ip()) => {}
            None => tracing::warn!(
                peer = %config.peer,
                "NO TLS BETWEEN NODES: anyone who can observe the network between them can read \
                 every task, including its headers; the cluster secret authenticates peers and \
                 their messages, but does not encrypt them. Set cluster.tls.ca, cluster.tls.cert \
                 and cluster.tls.key"
            ),
        }
        Ok(PeerNetwork { tls })
    }

    pub fn network(&self) -> Arc<dyn Network> {
        match &self.tls {
            Some(tls) => tls.clone(),
            None => Arc::new(Tcp),
        }
    }

    /// Returns a function that reports the expiry of the certificate currently in use.
    pub fn certificate_expiry(&self) -> impl Fn() -> Option<Time> + Send + Sync + 'static {
        let tls = self.tls.clone();
        move || tls.as_ref().map(|tls| tls.expires_at())
    }

    /// Wraps a TCP listener so that it accepts peer connections over this transport.
    pub fn listen(&self, listener: TcpListener) -> Box<dyn Listener> {
        let acceptor: Arc<dyn TransportAcceptor> = match &self.tls {
            Some(tls) => tls.clone(),
            None => Arc::new(Tcp),
        };
        Box::new(PeerListener { listener, acceptor })
    }

    pub fn tls(&self) -> Option<Arc<PeerTls>> {
        self.tls.clone()
    }
}
