//! Accepts connections from peers, on a TCP port or in the simulator.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use tokio::net::TcpListener;

use super::transport::{Connecting, TransportAcceptor};

/// An inbound connection and its source address.
pub struct InboundConnection {
    pub connection: Connecting,
    pub from: String,
}

/// The future returned by [`Listener::accept`].
pub type AcceptFuture<'a> =
    Pin<Box<dyn Future<Output = io::Result<InboundConnection>> + Send + 'a>>;

/// Accepts connections from peers; the counterpart of [`Network`](super::Network).
pub trait Listener: Send + 'static {
    /// Waits for the next inbound connection.
    fn accept(&mut self) -> AcceptFuture<'_>;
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
