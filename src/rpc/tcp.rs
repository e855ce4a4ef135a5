//! The transport without TLS.

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::transport::{Connecting, Network, PeerConnection, TransportAcceptor, first_byte};
use super::{rejection, tls};

/// Plain TCP.
pub struct Tcp;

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

/// A fatal `protocol_version` TLS alert, which a node without TLS sends to a peer that uses TLS.
const NO_TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 70];

fn plain(stream: TcpStream) -> PeerConnection {
    PeerConnection {
        stream: Box::new(stream),
        certificate_node: None,
    }
}
