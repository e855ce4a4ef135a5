//! The peer handshake: exchanges cluster id, node id and incarnation, and proves the cluster secret
//! without sending it.
//!
//! The dialer states its identity, the node that it wants to reach, and that it signs frames. An
//! acceptor that also signs responds with a key exchange (`key_exchange.rs`). A protocol 1
//! acceptor ignores the flag and responds in the old way (`legacy.rs`), which is allowed
//! until every member signs.

mod key_exchange;
pub(super) mod legacy;

use bincode::{Decode, Encode};
use std::io;
use tokio::io::AsyncWriteExt;

use super::Duplex;
use super::frame::{Frame, FrameMac};
use super::rejection::{PeerRejection, denied, sanitize};
use super::secret::ClusterSecret;
use crate::model::{NodeId, decode, encode};

/// The version number sent in the handshake. It stays 1 even in version 2 of the peer protocol,
/// because older nodes reject any other number; [`SIGNING_FLAG`] tells the two versions apart.
const VERSION: u16 = 1;
/// Set in the connection-class byte of [`Hello`] if the connecting node signs its frames. Nodes
/// that speak only version 1 of the peer protocol ignore that byte.
const SIGNING_FLAG: u8 = 0x80;
/// Maximum size of a frame from an unauthenticated peer.
const MAX_HANDSHAKE_BYTES: usize = 768;

pub(super) const HELLO: u8 = 250;
pub(super) const REJECTED: u8 = 253;

/// A node's identity. `cluster` is 0 until the cluster has bootstrapped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeIdentity {
    pub(crate) cluster: u128,
    pub(crate) node: NodeId,
    pub(crate) incarnation: u128,
}

/// The first message of the peer handshake, in which the connecting node (the dialer) identifies
/// itself.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Hello {
    pub(super) version: u16,
    pub(crate) cluster: u128,
    pub(crate) from: NodeId,
    /// The id of the node that the sender means to reach, or 0 for any node.
    pub(crate) to: NodeId,
    pub(crate) incarnation: u128,
    class: u8,
    nonce: [u8; 16],
}

impl Hello {
    /// Returns the connection class (the kind of traffic), masking out the signing flag that shares
    /// its byte.
    pub(super) fn class(&self) -> u8 {
        self.class & !SIGNING_FLAG
    }

    #[cfg(test)]
    pub(super) fn for_test(from: NodeId) -> Hello {
        Hello {
            version: VERSION,
            cluster: 1,
            from,
            to: 0,
            incarnation: 1,
            class: 1,
            nonce: [0; 16],
        }
    }

    /// Returns the reason, if any, to reject a dialer that has proved that it knows the cluster
    /// secret.
    pub(super) fn rejection(
        &self,
        me: NodeIdentity,
        certificate_node: Option<NodeId>,
        admit: impl FnOnce(&Hello) -> Result<(), PeerRejection>,
    ) -> Option<PeerRejection> {
        if certificate_node.is_some_and(|certificate_node| certificate_node != self.from) {
            Some(certificate_mismatch(certificate_node, self.from).into())
        } else if self.version != VERSION {
            let version = self.version;
            Some(format!("peer protocol {version} is not supported, only {VERSION}").into())
        } else if self.to != 0 && self.to != me.node {
            Some(format!("this is node {}, not {}", me.node, self.to).into())
        } else {
            admit(self).err()
        }
    }
}

/// The integrity checks for the two directions of a connection.
pub(crate) struct FrameMacs {
    pub(super) outbound: FrameMac,
    pub(super) inbound: FrameMac,
}

/// Who the connecting node expects at the other end: the id of the node that it dialled (0 for
/// any), and the id in the peer's TLS certificate, if there is one.
#[derive(Clone, Copy)]
pub(super) struct ExpectedPeer {
    pub(super) to: NodeId,
    pub(super) certificate_node: Option<NodeId>,
}

impl ExpectedPeer {
    pub(super) fn verify(&self, node: NodeId) -> io::Result<()> {
        if self.to != 0 && node != self.to {
            let to = self.to;
            let reason = format!("expected node {to}, but node {node} responded");
            return Err(io::Error::other(reason));
        }
        if self
            .certificate_node
            .is_some_and(|certificate_node| certificate_node != node)
        {
            Err(denied(certificate_mismatch(self.certificate_node, node)))
        } else {
            Ok(())
        }
    }
}

fn certificate_mismatch(certificate_node: Option<NodeId>, claimed: NodeId) -> String {
    let certificate_node = certificate_node.unwrap_or_default();
    format!(
        "node {claimed} presented the certificate of node {certificate_node}: each node needs \
         its own"
    )
}

pub(super) fn nonce() -> io::Result<[u8; 16]> {
    let mut nonce = [0; 16];
    getrandom::fill(&mut nonce).map_err(|e| io::Error::other(e.to_string()))?;
    Ok(nonce)
}

pub(super) async fn send<T: Encode>(
    stream: &mut dyn Duplex,
    kind: u8,
    value: &T,
) -> io::Result<()> {
    write_frame(stream, kind, encode(value)).await
}

async fn write_frame(mut stream: &mut dyn Duplex, kind: u8, body: Vec<u8>) -> io::Result<()> {
    let id = 0;
    let body = body.into();
    let frame = Frame { id, kind, body };
    frame.write(&mut stream, &mut FrameMac::Checksum).await?;
    stream.flush().await
}

/// Reads the next handshake frame, of any kind.
async fn read_frame(mut stream: &mut dyn Duplex) -> io::Result<Frame> {
    Frame::read(&mut stream, &mut FrameMac::Checksum, MAX_HANDSHAKE_BYTES).await
}

pub(super) fn decode_frame<T: Decode<()>>(frame: &Frame, kind: u8) -> io::Result<T> {
    if frame.kind != kind {
        let reason = "the other side does not speak this protocol";
        return Err(io::Error::other(reason));
    }
    decode(&frame.body).map_err(io::Error::other)
}

/// Reads and decodes the next handshake frame, which must be of this kind.
pub(super) async fn receive<T: Decode<()>>(stream: &mut dyn Duplex, kind: u8) -> io::Result<T> {
    decode_frame(&read_frame(stream).await?, kind)
}

/// Reads the acceptor's next frame, turning a rejection into an error.
pub(super) async fn read_response(stream: &mut dyn Duplex) -> io::Result<Frame> {
    let frame = read_frame(stream).await?;
    match frame.kind {
        REJECTED => Err(denied(sanitize(&frame.body))),
        _ => Ok(frame),
    }
}

/// Runs the dialer's side of the handshake.
pub(crate) async fn dial(
    stream: &mut dyn Duplex,
    me: NodeIdentity,
    (to, certificate_node): (NodeId, Option<NodeId>),
    class: u8,
    secret: &ClusterSecret,
) -> io::Result<FrameMacs> {
    if let Some(certificate_node) =
        certificate_node.filter(|certificate_node| to != 0 && *certificate_node != to)
    {
        return Err(denied(format!(
            "expected node {to}, but the peer presented the certificate of node {certificate_node}"
        )));
    }
    let hello = Hello {
        version: VERSION,
        cluster: me.cluster,
        from: me.node,
        to,
        incarnation: me.incarnation,
        class: class | SIGNING_FLAG,
        nonce: nonce()?,
    };
    send(stream, HELLO, &hello).await?;
    let response = read_response(stream).await?;
    let expected = ExpectedPeer {
        to,
        certificate_node,
    };
    match response.kind {
        legacy::WELCOME => {
            if secret.requires_signing() {
                return Err(denied(legacy::TOO_OLD));
            }
            legacy::dial(stream, &hello, &response, expected, secret).await
        }
        _ => key_exchange::dial(stream, &hello, response, expected, secret).await,
    }
}

/// Runs the acceptor's side of the handshake. `admit` may reject an authenticated dialer.
pub(crate) async fn accept(
    stream: &mut dyn Duplex,
    me: NodeIdentity,
    certificate_node: Option<NodeId>,
    secret: &ClusterSecret,
    admit: impl FnOnce(&Hello) -> Result<(), PeerRejection>,
) -> io::Result<(Hello, FrameMacs)> {
    let hello: Hello = receive(stream, HELLO).await?;
    let rejection = |hello: &Hello| hello.rejection(me, certificate_node, admit);
    let macs = if hello.class & SIGNING_FLAG != 0 {
        key_exchange::accept(stream, me, &hello, secret, rejection).await?
    } else if secret.requires_signing() {
        reject(stream, legacy::TOO_OLD).await?;
        return Err(denied(legacy::TOO_OLD));
    } else {
        legacy::accept(stream, me, &hello, secret, rejection).await?
    };
    Ok((hello, macs))
}

/// Tells the connecting peer that it is rejected, as plain text, which both versions of the peer
/// protocol understand.
pub(super) async fn reject(stream: &mut dyn Duplex, reason: &str) -> io::Result<()> {
    write_frame(stream, REJECTED, reason.into()).await
}
