//! Tests of the peer handshake: secrets, protocol versions and man-in-the-middle attacks.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

use super::PeerRejection;
use super::frame::{BODY_BYTES_MAX, Frame, FrameMac};
use super::handshake::{self, ExpectedPeer, FrameMacs, Hello, NodeIdentity, accept, dial, legacy};
use super::secret::ClusterSecret;

const CLUSTER: u128 = 9;

fn node(node: u64) -> NodeIdentity {
    NodeIdentity {
        cluster: CLUSTER,
        node,
        incarnation: u128::from(node) * 11,
    }
}

fn secret(text: &str) -> ClusterSecret {
    ClusterSecret::new(Some(text).filter(|text| !text.is_empty()))
}

/// Returns a cluster secret that rejects peers that do not sign their frames, as in a cluster at
/// feature level 3 or above.
fn signing_only(text: &str) -> ClusterSecret {
    ClusterSecret::require_signing(Some(text), Arc::new(AtomicBool::new(true)))
}

type HandshakeResults = (io::Result<FrameMacs>, io::Result<(Hello, FrameMacs)>);

/// Runs a handshake in which node 1 connects to node 2, each with its own secret, and returns both
/// sides' results.
async fn connect(dialer: &ClusterSecret, acceptor: &ClusterSecret) -> HandshakeResults {
    let (mut a, mut b) = duplex(4096);
    tokio::join!(
        async move { dial(&mut a, node(1), (2, None), 1, dialer).await },
        async move { accept(&mut b, node(2), None, acceptor, |_| Ok(())).await }
    )
}

/// Runs a handshake in which node 1, which speaks the old peer protocol (version 1), connects to
/// node 2.
async fn connect_from_legacy(dialer: &ClusterSecret, acceptor: &ClusterSecret) -> HandshakeResults {
    let (mut a, mut b) = duplex(4096);
    let old = async move {
        let hello = Hello::for_test(1);
        handshake::send(&mut a, handshake::HELLO, &hello).await?;
        let response = handshake::read_response(&mut a).await?;
        let expected = ExpectedPeer {
            to: 2,
            certificate_node: None,
        };
        legacy::dial(&mut a, &hello, &response, expected, dialer).await
    };
    tokio::join!(old, async move {
        accept(&mut b, node(2), None, acceptor, |_| Ok(())).await
    })
}

/// Runs a handshake in which node 1 connects to node 2, which speaks the old peer protocol (version
/// 1).
async fn connect_to_legacy(dialer: &ClusterSecret, acceptor: &ClusterSecret) -> HandshakeResults {
    let (mut a, mut b) = duplex(4096);
    let old = async move {
        let hello: Hello = handshake::receive(&mut b, handshake::HELLO).await?;
        let macs = legacy::accept(&mut b, node(2), &hello, acceptor, |_| None).await?;
        Ok((hello, macs))
    };
    tokio::join!(
        async move { dial(&mut a, node(1), (2, None), 1, dialer).await },
        old
    )
}

fn is_signed(macs: &FrameMacs) -> bool {
    matches!(macs.outbound, FrameMac::Signed { .. })
        && matches!(macs.inbound, FrameMac::Signed { .. })
}

fn error_text<T>(result: io::Result<T>) -> String {
    result.err().map(|e| e.to_string()).unwrap_or_default()
}

#[tokio::test]
async fn equal_or_absent_secrets_connect_with_signing() {
    for text in ["", "s"] {
        let (dialled, accepted) = connect(&secret(text), &secret(text)).await;
        let (hello, acceptor) = accepted.unwrap();
        assert_eq!((hello.from, hello.class()), (1, 1));
        let mut dialer = dialled.unwrap();
        assert!(is_signed(&dialer) && is_signed(&acceptor));
        // Each direction has its own key, so a frame cannot be reflected to its sender.
        let frame = sample_frame();
        let mut bytes = Vec::new();
        frame.write(&mut bytes, &mut dialer.outbound).await.unwrap();
        let mut inbound = acceptor.inbound;
        let read = Frame::read(&mut &*bytes, &mut inbound, BODY_BYTES_MAX).await;
        assert_eq!(read.unwrap(), frame);
        let back = Frame::read(&mut &*bytes, &mut dialer.inbound, BODY_BYTES_MAX).await;
        assert!(back.is_err());
    }
}

#[tokio::test]
async fn rejects_different_secrets() {
    for (dialer, acceptor) in [("s", "t"), ("", "t"), ("s", ""), ("s t", "u v")] {
        let dialer = secret(dialer);
        let acceptor = secret(acceptor);
        let (dialled, accepted) = connect(&dialer, &acceptor).await;
        assert!(error_text(dialled).contains("secrets differ"));
        assert!(error_text(accepted).contains("secrets differ"));
    }
}

#[tokio::test]
async fn one_shared_secret_value_suffices() {
    for (dialer, acceptor) in [
        ("s", "t s"),
        ("s t", "s"),
        ("t s", " s\nt\n"),
        ("s", "t u s"),
        ("t s", "s"),
        ("u v w s", "x y z s"),
    ] {
        let (dialled, accepted) = connect(&secret(dialer), &secret(acceptor)).await;
        assert!(dialled.is_ok() && accepted.is_ok(), "{dialer} {acceptor}");
    }
}

#[tokio::test]
async fn secret_can_be_reloaded() {
    let dialer = secret("s");
    let acceptor = secret("s");
    let in_use = acceptor.clone();
    acceptor.reload("t");
    assert!(connect(&dialer, &in_use).await.1.is_err());
    dialer.reload("t");
    assert!(connect(&dialer, &in_use).await.1.is_ok());
    acceptor.reload(" \n");
    assert!(
        connect(&dialer, &in_use).await.1.is_ok(),
        "an empty secret is ignored"
    );
}

/// A node that speaks version 1 of the peer protocol knows only one value of the cluster secret.
/// When it connects to a node that has several values, that node finds the shared one within a few
/// tries.
#[tokio::test]
async fn legacy_peer_connects_with_any_shared_value() {
    for (old, new) in [("s", "s"), ("s", "t s"), ("s", "t u s")] {
        let (dialled, accepted) = connect_to_legacy(&secret(new), &secret(old)).await;
        assert!(!is_signed(&dialled.unwrap()) && accepted.is_ok());
        let old = secret(old);
        let new = secret(new);
        let mut tries = 0;
        while connect_from_legacy(&old, &new).await.1.is_err() {
            tries += 1;
            assert!(tries < 3);
        }
        let (dialled, accepted) = connect_from_legacy(&old, &new).await;
        assert!(dialled.is_ok() && !is_signed(&accepted.unwrap().1));
    }
    assert!(
        connect_to_legacy(&secret("s"), &secret("t"))
            .await
            .0
            .is_err()
    );
}

#[tokio::test]
async fn rejects_legacy_peer_once_signing_is_required() {
    assert!(
        connect(&signing_only("s"), &signing_only("s"))
            .await
            .1
            .is_ok()
    );
    assert!(
        connect(&secret("s"), &signing_only("s")).await.1.is_ok(),
        "a node that missed the feature level change still connects"
    );
    let (dialled, accepted) = connect_from_legacy(&secret("s"), &signing_only("s")).await;
    assert!(
        error_text(dialled).contains("newer version")
            && error_text(accepted).contains("newer version")
    );
    let (dialled, accepted) = connect_to_legacy(&signing_only("s"), &secret("s")).await;
    assert!(error_text(dialled).contains("newer version") && accepted.is_err());
}

/// When a node that has proved the cluster secret rejects a connection, the connecting node
/// receives both the reason and the `wiped` flag, which says that its data directory was replaced.
/// An unauthenticated node cannot set that flag.
#[tokio::test]
async fn only_authenticated_rejection_carries_wiped_flag() {
    let (mut a, mut b) = duplex(4096);
    let wiped = |_: &Hello| {
        Err(PeerRejection {
            reason: "its disk".into(),
            wiped: true,
        })
    };
    let s = secret("s");
    let (dialled, _) = tokio::join!(
        async { dial(&mut a, node(1), (2, None), 1, &s).await },
        async { accept(&mut b, node(2), None, &s, wiped).await }
    );
    let rejection = PeerRejection::from_io_error(&dialled.err().unwrap()).unwrap();
    assert!(rejection.wiped && rejection.reason == "its disk");

    // A rejection from an unauthenticated acceptor is untrusted. Its text is sanitised, and it
    // cannot claim that the dialer's data directory was wiped, which would make retrying seem
    // futile.
    let (mut a, mut b) = duplex(4096);
    let (dialled, _) = tokio::join!(
        async { dial(&mut a, node(1), (2, None), 1, &s).await },
        handshake::reject(
            &mut b,
            "a disk that was wiped must not vote\nERROR all is lost"
        )
    );
    let rejection = PeerRejection::from_io_error(&dialled.err().unwrap()).unwrap();
    assert!(
        !rejection.wiped && !rejection.reason.contains('\n'),
        "{rejection}"
    );
}

fn sample_frame() -> Frame {
    Frame {
        id: 1,
        kind: 2,
        body: bytes::Bytes::from_static(b"entries"),
    }
}

/// Relays bytes in both directions until one side closes, like a man in the middle.
async fn relay(mut one: DuplexStream, mut other: DuplexStream) {
    // The copy ends when either connection closes; its result does not matter.
    let _ = tokio::io::copy_bidirectional(&mut one, &mut other).await;
}

/// An attacker who is dialled as node 7 gains nothing by relaying the connection to another real
/// node.
#[tokio::test]
async fn rejects_connection_relayed_to_another_node() {
    let (mut a, host) = duplex(4096);
    let (on, mut b) = duplex(4096);
    let relayed = tokio::spawn(relay(host, on));
    let s = secret("s");
    let (dialled, accepted) = tokio::join!(
        async {
            let dialled = dial(&mut a, node(1), (7, None), 1, &s).await;
            a.shutdown().await.unwrap();
            dialled
        },
        async {
            let accepted = accept(&mut b, node(2), None, &s, |_| Ok(())).await;
            b.shutdown().await.unwrap();
            accepted
        }
    );
    assert!(dialled.is_err() && accepted.is_err());
    relayed.await.unwrap();
}

/// An attacker who relays a connection to the intended node cannot inject frames.
#[tokio::test]
async fn relay_cannot_inject_frames() {
    let (mut a, mut host) = duplex(4096);
    let (mut on, mut b) = duplex(4096);
    let s = secret("s");
    let result = async {
        tokio::join!(
            dial(&mut a, node(1), (0, None), 1, &s),
            accept(&mut b, node(2), None, &s, |_| Ok(()))
        )
    };
    let (dialled, accepted) = tokio::select! {
        result = result => result,
        _ = tokio::io::copy_bidirectional(&mut host, &mut on) => unreachable!("both are open"),
    };
    let mut dialer = dialled.unwrap();
    let acceptor = accepted.unwrap().1;
    let mut sent = Vec::new();
    sample_frame()
        .write(&mut sent, &mut dialer.outbound)
        .await
        .unwrap();
    let mut forged = Vec::new();
    sample_frame()
        .write(&mut forged, &mut FrameMac::Checksum)
        .await
        .unwrap();
    forged.resize(sent.len(), 0);
    let mut inbound = acceptor.inbound;
    for bytes in [forged, [vec![0; 8], sent.clone()].concat()] {
        let read = Frame::read(&mut &*bytes, &mut inbound, BODY_BYTES_MAX).await;
        assert!(read.is_err());
    }
}

/// A dialer without the secret gets no material for offline guessing, because the acceptor sends no
/// proof until the dialer has sent a valid one.
#[tokio::test]
async fn the_dialer_proves_first() {
    let (mut a, mut b) = duplex(4096);
    let s = secret("s");
    let stranger = secret("guess");
    let remaining = async {
        let rejected = dial(&mut a, node(1), (2, None), 1, &stranger).await;
        assert!(error_text(rejected).contains("secrets differ"));
        // The accepting node must send nothing after the rejection, in particular no proof of the
        // secret.
        let mut rest = Vec::new();
        tokio::io::AsyncReadExt::read_to_end(&mut a, &mut rest)
            .await
            .unwrap();
        rest.len()
    };
    let (rest, accepted) = tokio::join!(remaining, async move {
        accept(&mut b, node(2), None, &s, |_| Ok(())).await
    });
    assert!(accepted.is_err() && rest == 0);
}

#[tokio::test]
async fn rejects_oversized_hello() {
    let (mut a, mut b) = duplex(4096);
    let mut long = Vec::new();
    let frame = Frame {
        id: 0,
        kind: handshake::HELLO,
        body: vec![0; 100_000].into(),
    };
    frame
        .write(&mut long, &mut FrameMac::Checksum)
        .await
        .unwrap();
    a.write_all(&long[..100]).await.unwrap();
    let accepted = accept(&mut b, node(2), None, &secret("s"), |_| Ok(())).await;
    assert!(error_text(accepted).contains("larger"));
}
