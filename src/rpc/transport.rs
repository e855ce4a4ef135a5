//! The interface to the transport that carries peer connections: TCP, TLS or the simulator.

use std::io;
use std::pin::Pin;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::model::NodeId;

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

    /// Returns whether this process has a file descriptor left for another connection.
    fn has_free_descriptors(&self) -> bool {
        crate::exhaustion::has_free_descriptors()
    }
}

/// Performs the server side of the transport setup, such as TLS, on an accepted socket.
pub trait TransportAcceptor: Send + Sync + 'static {
    fn accept_stream(&self, stream: TcpStream) -> Connecting;
}

/// Peeks at the first byte. Returns `None` if the peer closes the connection first.
pub(super) async fn first_byte(stream: &TcpStream) -> io::Result<Option<u8>> {
    let mut first = [0];
    let read = stream.peek(&mut first).await?;
    Ok((read > 0).then_some(first[0]))
}
