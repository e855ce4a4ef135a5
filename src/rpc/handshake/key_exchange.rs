//! Peer protocol 2: a SPAKE2 key exchange based on the cluster secret. The session key signs every
//! frame.
//!
//! During a rotation, a node's secret has several accepted values. A *share* is one side's public
//! SPAKE2 message for one value. The connecting node is the dialer.
//!
//! 1. The dialer sends `Hello` with both node ids and the signing flag.
//! 2. The acceptor sends `Offer` with its node id and one share per value of its secret.
//! 3. The dialer sends `ShareReplies` with a share and a proof for each offered share, all based on
//!    its own first value.
//! 4. The acceptor sends `HandshakeVerdict` with the matching share, an optional rejection and its
//!    own proof.
//!
//! If no value matches and the dialer has another, the acceptor sends a new offer.
//!
//! The shares reveal nothing about the secret. An attacker can test a few guesses per connection
//! that it takes part in, and none offline. The dialer proves its knowledge first. The session key
//! covers the transcript, including the ids of the dialer and the intended acceptor. So a
//! connection relayed to another node is rejected. A relay to the right node can delay or cut the
//! connection, like any router, but cannot inject frames.

use bincode::{Decode, Encode};
use spake2::{Ed25519Group, Identity, Password, Spake2};
use std::io;
use subtle::ConstantTimeEq;

use super::{ExpectedPeer, FrameMacs, Hello, NodeIdentity};
use crate::model::{NodeId, encode};
use crate::rpc::Duplex;
use crate::rpc::frame::{Frame, FrameMac};
use crate::rpc::rejection::{PeerRejection, denied};
use crate::rpc::secret::{ClusterSecret, SECRET_VALUES_MAX, SecretKey};

const OFFER: u8 = 249;
const REPLIES: u8 = 248;
const VERDICT: u8 = 247;

/// One side's SPAKE2 message: a side marker and a curve point.
type Share = [u8; 33];

#[derive(Encode, Decode)]
struct Offer {
    node: NodeId,
    shares: Vec<Share>,
}

#[derive(Encode, Decode)]
struct ShareReply {
    share: Share,
    proof: [u8; 32],
}

#[derive(Encode, Decode)]
struct ShareReplies {
    replies: Vec<ShareReply>,
    /// The dialer has another value of the cluster secret to try if none of these replies matches.
    more: bool,
}

#[derive(Encode, Decode)]
struct HandshakeVerdict {
    index: u8,
    rejection: Option<PeerRejection>,
    proof: [u8; 32],
}

/// One side of a key exchange in progress.
struct KeyExchange(Spake2<Ed25519Group>);

impl KeyExchange {
    fn start(key: SecretKey, is_dialer: bool) -> io::Result<(KeyExchange, Share)> {
        let password = Password::new(key.bytes());
        let dialer = Identity::new(b"dialer");
        let acceptor = Identity::new(b"acceptor");
        let (exchange, share) = if is_dialer {
            Spake2::start_a(&password, &dialer, &acceptor)
        } else {
            Spake2::start_b(&password, &dialer, &acceptor)
        };
        let share = share.try_into();
        let share =
            share.map_err(|_| io::Error::other("the key share has an unexpected length"))?;
        Ok((KeyExchange(exchange), share))
    }

    /// Derives the session key. The peer derives the same key only if it knows the same secret.
    fn finish(self, share: &Share, hello: &Hello, offer: &Offer) -> io::Result<SessionKey> {
        let shared_key = self.0.finish(share);
        let shared_key = shared_key.map_err(|_| io::Error::other("invalid key share"))?;
        let mut hasher = blake3::Hasher::new_derive_key("horolog peer session v2");
        hasher
            .update(&shared_key)
            .update(&encode(hello))
            .update(&encode(offer));
        Ok(SessionKey(*hasher.finalize().as_bytes()))
    }
}

/// The session key of one connection. The string labels that its methods use are inputs to key
/// derivation, so changing them would break compatibility with other releases.
struct SessionKey([u8; 32]);

impl SessionKey {
    fn key(&self, label: &str) -> [u8; 32] {
        *blake3::keyed_hash(&self.0, label.as_bytes()).as_bytes()
    }

    fn dialer_proof(&self) -> [u8; 32] {
        self.key("the dialer knows the secret")
    }

    fn acceptor_proof(&self, rejection: &Option<PeerRejection>) -> [u8; 32] {
        let key = self.key("the acceptor knows the secret, and says");
        *blake3::keyed_hash(&key, &encode(rejection)).as_bytes()
    }

    fn frame_macs(&self, is_dialer: bool) -> FrameMacs {
        let signed = |label| FrameMac::Signed {
            key: self.key(label),
            count: 0,
        };
        let dialer = signed("the dialer sends");
        let acceptor = signed("the acceptor sends");
        let (outbound, inbound) = if is_dialer {
            (dialer, acceptor)
        } else {
            (acceptor, dialer)
        };
        FrameMacs { outbound, inbound }
    }
}

/// Runs the dialer's side, starting with the acceptor's response to [`Hello`].
pub(super) async fn dial(
    stream: &mut dyn Duplex,
    hello: &Hello,
    mut response: Frame,
    expected: ExpectedPeer,
    secret: &ClusterSecret,
) -> io::Result<FrameMacs> {
    let keys = secret.keys();
    for (more, key) in (0..keys.len()).rev().zip(keys.iter()) {
        let offer: Offer = super::decode_frame(&response, OFFER)?;
        expected.verify(offer.node)?;
        let (replies, sessions) = reply_with(*key, more > 0, hello, &offer)?;
        super::send(stream, REPLIES, &replies).await?;
        response = super::read_response(stream).await?;
        if response.kind == OFFER && more > 0 {
            continue;
        }
        let HandshakeVerdict {
            index,
            rejection,
            proof,
        } = super::decode_frame(&response, VERDICT)?;
        let session = sessions.get(usize::from(index));
        let proven = |s: &&SessionKey| bool::from(s.acceptor_proof(&rejection).ct_eq(&proof));
        return match (session.filter(proven), rejection) {
            (Some(session), None) => Ok(session.frame_macs(true)),
            (Some(_), Some(rejection)) => Err(rejection.into()),
            (None, _) => break,
        };
    }
    Err(denied("the other node has another cluster secret"))
}

/// Replies to each SPAKE2 message in the accepting node's offer. All replies use the same `key`
/// (one value of the cluster secret). Security cost: each reply lets a malicious acceptor test one
/// guess of that key.
fn reply_with(
    key: SecretKey,
    more: bool,
    hello: &Hello,
    offer: &Offer,
) -> io::Result<(ShareReplies, Vec<SessionKey>)> {
    let mut replies = Vec::new();
    let mut sessions = Vec::new();
    for offered in offer.shares.iter().take(SECRET_VALUES_MAX) {
        let (exchange, share) = KeyExchange::start(key, true)?;
        let session = exchange.finish(offered, hello, offer)?;
        let proof = session.dialer_proof();
        replies.push(ShareReply { share, proof });
        sessions.push(session);
    }
    Ok((ShareReplies { replies, more }, sessions))
}

/// Runs the acceptor's side, after receiving [`Hello`].
pub(super) async fn accept(
    stream: &mut dyn Duplex,
    me: NodeIdentity,
    hello: &Hello,
    secret: &ClusterSecret,
    rejection: impl FnOnce(&Hello) -> Option<PeerRejection>,
) -> io::Result<FrameMacs> {
    let mut proven = None;
    for _ in 0..SECRET_VALUES_MAX {
        let (found, more) = offer_round(stream, me, hello, secret).await?;
        proven = found;
        if proven.is_some() || !more {
            break;
        }
    }
    let Some((index, session)) = proven else {
        let reason = "the cluster secrets differ";
        super::reject(stream, reason).await?;
        return Err(denied(reason));
    };
    let rejection = rejection(hello);
    let proof = session.acceptor_proof(&rejection);
    let verdict = HandshakeVerdict {
        index,
        rejection,
        proof,
    };
    super::send(stream, VERDICT, &verdict).await?;
    match verdict.rejection {
        Some(rejection) => Err(rejection.into()),
        None => Ok(session.frame_macs(false)),
    }
}

/// Runs one key-exchange round, offering one SPAKE2 message per value of the cluster secret.
/// Returns the session key that the dialer proved, if any, and whether the dialer has another value
/// to try.
async fn offer_round(
    stream: &mut dyn Duplex,
    me: NodeIdentity,
    hello: &Hello,
    secret: &ClusterSecret,
) -> io::Result<(Option<(u8, SessionKey)>, bool)> {
    let mut exchanges = Vec::new();
    let mut shares = Vec::new();
    for key in secret.keys().iter() {
        let (exchange, share) = KeyExchange::start(*key, false)?;
        exchanges.push(exchange);
        shares.push(share);
    }
    let node = me.node;
    let offer = Offer { node, shares };
    super::send(stream, OFFER, &offer).await?;
    let ShareReplies { replies, more } = super::receive(stream, REPLIES).await?;
    for (index, (exchange, reply)) in (0..).zip(exchanges.into_iter().zip(replies)) {
        let session = exchange.finish(&reply.share, hello, &offer)?;
        if bool::from(session.dialer_proof().ct_eq(&reply.proof)) {
            return Ok((Some((index, session)), more));
        }
    }
    Ok((None, more))
}
