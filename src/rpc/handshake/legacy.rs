//! The handshake of version 1 of the peer protocol, kept for rolling upgrades. The accepting node
//! proves the cluster secret first, and frames carry only a checksum. It is disabled once every
//! member signs its frames and the cluster reaches the feature level `Level::GUARDED`.

use bincode::{Decode, Encode};
use std::io;
use subtle::ConstantTimeEq;

use super::{ExpectedPeer, FrameMacs, Hello, NodeIdentity, REJECTED};
use crate::model::{NodeId, encode};
use crate::rpc::Duplex;
use crate::rpc::frame::{Frame, FrameMac};
use crate::rpc::rejection::{PeerRejection, denied, sanitize};
use crate::rpc::secret::{ClusterSecret, SecretKey};

pub(super) const WELCOME: u8 = 251;
const PROOF: u8 = 252;

pub(super) const TOO_OLD: &str = "nodes of this cluster sign their messages (feature level 3), but one side of this \
     connection does not: it needs a newer version";

const UNSIGNED: FrameMacs = FrameMacs {
    outbound: FrameMac::Checksum,
    inbound: FrameMac::Checksum,
};

#[derive(Encode, Decode)]
struct Welcome {
    node: NodeId,
    nonce: [u8; 16],
    proof: [u8; 32],
}

/// Runs the dialer's side, starting with the acceptor's response to [`Hello`].
pub(in crate::rpc) async fn dial(
    stream: &mut dyn Duplex,
    hello: &Hello,
    response: &Frame,
    expected: ExpectedPeer,
    secret: &ClusterSecret,
) -> io::Result<FrameMacs> {
    let welcome: Welcome = super::decode_frame(response, WELCOME)?;
    expected.verify(welcome.node)?;
    let transcript = encode(hello);
    let Some(key) = secret.find_key(&welcome.proof, &[b"acceptor", &transcript, &welcome.nonce])
    else {
        return Err(denied("the other node has another cluster secret"));
    };
    let proof = key.proof(&[b"dialer", &transcript, &welcome.nonce]);
    super::send(stream, PROOF, &proof).await?;
    Ok(UNSIGNED)
}

/// Runs the acceptor's side, after receiving [`Hello`].
pub(in crate::rpc) async fn accept(
    stream: &mut dyn Duplex,
    me: NodeIdentity,
    hello: &Hello,
    secret: &ClusterSecret,
    rejection: impl FnOnce(&Hello) -> Option<PeerRejection>,
) -> io::Result<FrameMacs> {
    let proven = prove(stream, me, hello, secret.legacy_key(hello.from)).await;
    if !matches!(proven, Ok(true)) {
        secret.advance_legacy_key(hello.from);
    }
    let rejection = if proven? {
        rejection(hello)
    } else {
        Some("the cluster secrets differ".to_owned().into())
    };
    let Some(rejection) = rejection else {
        return Ok(UNSIGNED);
    };
    super::reject(stream, &rejection.reason).await?;
    Err(rejection.into())
}

/// Sends a proof that this node knows one value of the cluster secret. Returns whether the dialer
/// proves the same value.
async fn prove(
    stream: &mut dyn Duplex,
    me: NodeIdentity,
    hello: &Hello,
    key: SecretKey,
) -> io::Result<bool> {
    let transcript = encode(hello);
    let nonce = super::nonce()?;
    let welcome = Welcome {
        node: me.node,
        nonce,
        proof: key.proof(&[b"acceptor", &transcript, &nonce]),
    };
    super::send(stream, WELCOME, &welcome).await?;
    let proof: [u8; 32] = super::receive(stream, PROOF).await?;
    let expected = key.proof(&[b"dialer", &transcript, &nonce]);
    Ok(expected.ct_eq(&proof).into())
}

/// Parses a frame as the acceptor's rejection. In this protocol, a rejection may arrive after the
/// dialer considers the handshake complete.
pub(in crate::rpc) fn parse_rejection(frame: &Frame) -> Option<PeerRejection> {
    let is_rejection = frame.kind == REJECTED;
    is_rejection.then(|| {
        let reason = sanitize(&frame.body);
        // This protocol version has no flag for "your data directory was wiped", so recognise that
        // case by a phrase in the rejection's text.
        let wiped = reason.contains("a disk that was wiped must not vote");
        PeerRejection { reason, wiped }
    })
}
