//! RPC between nodes: framed requests over TCP or TLS, with one connection per peer and connection
//! class.
//!
//! ```text
//! admission       limiter.rs     bounds unauthenticated connections
//! authentication  handshake.rs   key_exchange.rs; legacy_handshake.rs for protocol 1
//! framing         frame.rs       length u32 | signature | id u64 | kind u8 | body
//! requests        connection.rs  matches responses to requests by id
//! ```
//!
//! With `cluster.tls.*` set, all traffic goes through TLS (`tls/mod.rs`), and each certificate must
//! name the same node as the handshake.
//!
//! Connection classes keep votes and heartbeats from queueing behind bulk transfers. Every request
//! has a deadline. A request that was certainly not sent fails with [`CallError::Unsent`], and one
//! that the peer declined to start with [`CallError::Failed`]. [`CallError::Lost`] means that the
//! outcome is unknown.

mod client;
mod connection;
mod frame;
mod handshake;
mod key_exchange;
pub(crate) mod kind;
mod legacy_handshake;
mod limiter;
mod rejection;
mod secret;
mod server;
#[cfg(test)]
mod tests;
mod tls;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::model::NodeId;

pub(crate) use client::PeerClient;
pub(crate) use connection::{CallError, UNKNOWN_KIND};
pub(crate) use handshake::{Hello, NodeIdentity};
pub(crate) use rejection::PeerRejection;
pub(crate) use secret::ClusterSecret;
pub(crate) use server::{ResponseFuture, RpcHandler, serve};
pub use tls::{
    CertificateAuthority, IssueError, IssuedCertificate, PeerTls, PeerTlsError, TlsFileError,
    TlsFiles, add_ca_certificates, certificate_expiry, load_certified_key,
};
pub(crate) use tls::{chain_expiry, check_validity_start};

/// The kind of traffic on a connection. Separate connections avoid head-of-line blocking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ConnectionClass {
    /// Log entries.
    Append = 1,
    /// Small, latency-sensitive requests: votes, heartbeats, and requests that a node give up
    /// shards.
    Urgent = 2,
    /// Snapshots.
    Snapshot = 3,
    /// Proposals and reads forwarded to the leader.
    Forward = 4,
    /// Long-running requests, such as asking another node to deliver a task attempt.
    Work = 5,
    /// Large probes, which jam their connection if the link drops large packets.
    Probe = 6,
}

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A peer connection before the handshake.
pub struct PeerConnection {
    pub stream: Box<dyn Duplex>,
    /// The node id in the peer's certificate; `None` without TLS.
    pub certificate_node: Option<NodeId>,
}

/// A connection that is being established.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<PeerConnection>> + Send>>;

/// Opens connections to peers. Implemented for TCP, TLS and the simulator.
pub trait Network: Send + Sync + 'static {
    /// Connects to a peer address.
    fn dial(&self, address: String) -> Connecting;
}

/// An inbound connection and its source address.
pub struct InboundConnection {
    pub connection: Connecting,
    pub from: String,
}

/// The future returned by [`Listener::accept`].
pub type AcceptFuture<'a> =
    Pin<Box<dyn Future<Output = io::Result<InboundConnection>> + Send + 'a>>;

/// Accepts connections from peers; the counterpart of [`Network`].
pub trait Listener: Send + 'static {
    /// Waits for the next inbound connection.
    fn accept(&mut self) -> AcceptFuture<'_>;
}

/// Performs the server side of the transport setup, such as TLS, on an accepted socket.
pub trait TransportAcceptor: Send + Sync + 'static {
    fn accept_stream(&self, stream: TcpStream) -> Connecting;
}

/// A [`Listener`] on a TCP port.
pub struct PeerListener {
    pub listener: TcpListener,
    pub acceptor: Arc<dyn TransportAcceptor>,
}

impl Listener for PeerListener {
    fn accept(&mut self) -> AcceptFuture<'_> {
        Box::pin(async move {
            let (stream, from) = self.listener.accept().await?;
            // Failing to disable Nagle's algorithm only costs latency.
            let _ = stream.set_nodelay(true);
            Ok(InboundConnection {
                connection: self.acceptor.accept_stream(stream),
                from: from.ip().to_string(),
            })
        })
    }
}

/// Plain TCP.
pub struct Tcp;

/// A fatal `protocol_version` TLS alert, which a node without TLS sends to a peer that uses TLS.
const NO_TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 70];

impl Network for Tcp {
    fn dial(&self, address: String) -> Connecting {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(plain(stream))
        })
    }
}

impl TransportAcceptor for Tcp {
    fn accept_stream(&self, stream: TcpStream) -> Connecting {
        Box::pin(async move {
            let mut stream = stream;
            if first_byte(&stream).await? == Some(tls::TLS_HANDSHAKE_RECORD) {
                stream.write_all(&NO_TLS_ALERT).await?;
                tls::linger(stream).await;
                return Err(rejection::denied(
                    "the peer speaks TLS, but this node does not: set cluster.tls.* on every \
                     node or on none",
                ));
            }
            Ok(plain(stream))
        })
    }
}

fn plain(stream: TcpStream) -> PeerConnection {
    PeerConnection {
        stream: Box::new(stream),
        certificate_node: None,
    }
}

/// Peeks at the first byte. Returns `None` if the peer closes the connection first.
async fn first_byte(stream: &TcpStream) -> io::Result<Option<u8>> {
    let mut first = [0];
    let read = stream.peek(&mut first).await?;
    Ok((read > 0).then_some(first[0]))
}
