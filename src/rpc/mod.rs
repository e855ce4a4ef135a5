//! RPC between nodes: framed requests over TCP or TLS, with one connection per peer and connection
//! class.
//!
//! ```text
//! admission       limiter.rs     bounds unauthenticated connections
//! authentication  handshake/     a key exchange, or the legacy proof for protocol 1
//! framing         frame.rs       length u32 | signature | id u64 | kind u8 | body
//! requests        connection.rs  matches responses to requests by id
//! ```
//!
//! With `cluster.tls.*` set, all traffic goes through TLS (`tls/mod.rs`), and each certificate must
//! name the same node as the handshake.
//!
//! Connection classes keep votes and heartbeats from queueing behind bulk transfers. Every request
//! has a deadline. A request that was certainly not sent fails with `CallError::Unsent`, and one
//! that the peer declined to start with `CallError::Failed`. `CallError::Lost` means that the
//! outcome is unknown.

mod call_error;
mod client;
mod connection;
mod connection_class;
mod frame;
mod handshake;
pub(crate) mod kind;
mod limiter;
mod listener;
mod rejection;
mod secret;
mod server;
mod tcp;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

pub(crate) use call_error::{CallError, UNKNOWN_KIND};
pub(crate) use client::PeerClient;
pub(crate) use connection_class::ConnectionClass;
pub(crate) use handshake::{Hello, NodeIdentity};
pub use listener::{AcceptFuture, InboundConnection, Listener, PeerListener};
pub(crate) use rejection::PeerRejection;
pub(crate) use secret::ClusterSecret;
pub(crate) use server::{ResponseFuture, RpcHandler, serve};
pub use tcp::Tcp;
pub use tls::{
    CertificateAuthority, IssueError, IssuedCertificate, PeerTls, PeerTlsError, TlsFileError,
    TlsFiles, add_ca_certificates, certificate_expiry, load_certified_key,
};
pub(crate) use tls::{chain_expiry, check_validity_start};
pub use transport::{Connecting, Duplex, Network, PeerConnection, TransportAcceptor};
