//! Mutual TLS between nodes. Both sides present a certificate from the cluster's CA that names the
//! node.
//!
//! A certificate belongs to node 3 if it has the DNS name `node-3.horolog` and no other name of
//! that form. Other names are ignored, because addresses change and node ids do not. The peer
//! handshake compares the id with the dialled node and with the id that the peer claims.
//!
//! Only TLS 1.3 is supported, because both ends are this program. Session resumption is disabled:
//! connections are long-lived, and each is verified in full. [`PeerTls::reload`] loads new
//! certificates without affecting open connections.
//!
//! If only one side uses TLS, the first byte of the connection reveals that, so both sides can
//! report the misconfiguration.

mod authority;
mod diagnosis;
mod error;
mod files;
#[cfg(test)]
mod tests;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Connecting, Network, PeerConnection, TransportAcceptor};
use crate::model::{NodeId, Span, Time};
use error::NodeNameError;
use files::TlsMaterial;

pub use authority::{CertificateAuthority, IssueError, IssuedCertificate};
pub(crate) use diagnosis::explain_tls_error;
pub use error::{PeerTlsError, TlsFileError};
pub use files::{TlsFiles, add_ca_certificates, certificate_expiry, load_certified_key};
pub(crate) use files::{chain_expiry, check_validity_start};

/// Warn when the certificate expires within this time.
const EXPIRY_WARNING: Span = Span::days(14);
/// The first byte of every TLS connection: the handshake record type. A plain connection starts
/// with the length of its `Hello`, which is never this value.
pub(super) const TLS_HANDSHAKE_RECORD: u8 = 22;
/// After rejecting a connection, this node reads and discards up to this many bytes before closing
/// it. Closing with unread data would send a TCP reset, and the peer might never see the reason.
const LINGER_BYTES: u64 = 64 << 10;
const LINGER: Duration = Duration::from_secs(1);

/// The TLS transport for peer connections.
pub struct PeerTls {
    files: TlsFiles,
    node: NodeId,
    endpoints: RwLock<Arc<TlsEndpoints>>,
}

/// The TLS client and server configurations, built from the certificate files as they were when
/// last loaded.
struct TlsEndpoints {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    expires_at: Time,
}

impl PeerTls {
    /// Loads the CA, certificate and key, and validates them against each other, the node id and
    /// the current time.
    ///
    /// # Errors
    /// The message names the setting, the file and the problem.
    pub fn load(files: TlsFiles, node: NodeId, now: Time) -> Result<PeerTls, PeerTlsError> {
        let endpoints = TlsEndpoints::load(&files, node, now)?;
        Ok(PeerTls {
            files,
            node,
            endpoints: RwLock::new(Arc::new(endpoints)),
        })
    }

    /// Reloads the files for new connections. Returns the new certificate's expiry time.
    ///
    /// # Errors
    /// See [`PeerTls::load`]. The previous certificates stay in use.
    pub fn reload(&self, now: Time) -> Result<Time, PeerTlsError> {
        let endpoints = Arc::new(TlsEndpoints::load(&self.files, self.node, now)?);
        let expires_at = endpoints.expires_at;
        *self
            .endpoints
            .write()
            .unwrap_or_else(PoisonError::into_inner) = endpoints;
        Ok(expires_at)
    }

    /// Returns the expiry time of the current certificate.
    pub fn expires_at(&self) -> Time {
        self.endpoints().expires_at
    }

    fn endpoints(&self) -> Arc<TlsEndpoints> {
        let endpoints = self
            .endpoints
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        endpoints.clone()
    }
}

impl TlsEndpoints {
    fn load(files: &TlsFiles, node: NodeId, now: Time) -> Result<TlsEndpoints, PeerTlsError> {
        let loaded = TlsMaterial::read(files)?;
        let expires_at = loaded.check(files, node, now)?;
        if now.plus(EXPIRY_WARNING) >= expires_at {
            tracing::warn!(
                "{}: expires at {expires_at}; after that, other nodes will reject this one",
                files.cert.display()
            );
        }
        let path = files.key.clone();
        let unusable = |cause| match cause {
            Error::InconsistentKeys(_) => PeerTlsError::KeyMismatch { path },
            cause => PeerTlsError::UnusableKey { path, cause },
        };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let (client, server) = loaded.configs(provider).map_err(unusable)?;
        Ok(TlsEndpoints {
            connector: TlsConnector::from(Arc::new(client)),
            acceptor: TlsAcceptor::from(Arc::new(server)),
            expires_at,
        })
    }
}

impl TlsMaterial {
    fn configs(self, provider: Arc<CryptoProvider>) -> Result<(ClientConfig, ServerConfig), Error> {
        let versions = &[&rustls::version::TLS13];
        let roots = Arc::new(self.roots);
        let verifier = ClusterCaVerifier {
            roots: roots.clone(),
            provider: provider.clone(),
        };
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())?;
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        let client_verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|e| Error::General(e.to_string()))?;
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)?
            .with_client_cert_verifier(client_verifier)
            .with_single_cert(self.chain, self.key)?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok((client, server))
    }
}

impl Network for PeerTls {
    fn dial(&self, address: String) -> Connecting {
        let connector = self.endpoints().connector.clone();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            // The server name is only a placeholder: the peer is identified by the node id in its
            // certificate.
            let name = ServerName::try_from("node.horolog").map_err(io::Error::other)?;
            let stream = connector.connect(name, stream).await?;
            let node = peer_node(stream.get_ref().1.peer_certificates())?;
            Ok(PeerConnection {
                stream: Box::new(stream),
                certificate_node: Some(node),
            })
        })
    }
}

impl TransportAcceptor for PeerTls {
    fn accept_stream(&self, stream: TcpStream) -> Connecting {
        let acceptor = self.endpoints().acceptor.clone();
        Box::pin(async move {
            let mut stream = stream;
            if super::transport::first_byte(&stream).await? != Some(TLS_HANDSHAKE_RECORD) {
                let reason = "this node speaks TLS with its peers (cluster.tls.*), and this peer does \
                     not: give every node its certificate";
                super::handshake::reject(&mut stream, reason).await?;
                linger(stream).await;
                return Err(super::rejection::denied(reason));
            }
            match acceptor.accept(stream).into_fallible().await {
                Ok(stream) => {
                    let node = peer_node(stream.get_ref().1.peer_certificates())?;
                    Ok(PeerConnection {
                        stream: Box::new(stream),
                        certificate_node: Some(node),
                    })
                }
                Err((e, stream)) => {
                    linger(stream).await;
                    Err(e)
                }
            }
        })
    }
}

/// Closes the socket gracefully. Closing with unread data would send a reset, which can discard the
/// rejection.
pub(super) async fn linger(mut stream: TcpStream) {
    // Errors are irrelevant, because the connection is closing anyway.
    let _ = stream.shutdown().await;
    let mut rest = stream.take(LINGER_BYTES);
    let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
}

fn peer_node(chain: Option<&[CertificateDer<'_>]>) -> io::Result<NodeId> {
    let none = || super::rejection::denied("the peer presented no certificate");
    let first = chain.and_then(<[_]>::first).ok_or_else(none)?;
    node_id_of(first)
        .map_err(|reason| super::rejection::denied(format!("the peer's certificate {reason}")))
}

/// Returns the DNS name that identifies `node` in its certificate.
pub(super) fn dns_name(node: NodeId) -> String {
    format!("node-{node}.horolog")
}

/// Returns the node that a certificate names.
fn node_id_of(certificate: &CertificateDer<'_>) -> Result<NodeId, NodeNameError> {
    let parsed = webpki::EndEntityCert::try_from(certificate);
    let parsed = parsed.map_err(NodeNameError::Unreadable)?;
    let parse_node_id = |name: &str| -> Option<NodeId> {
        let number = name.strip_prefix("node-")?.strip_suffix(".horolog")?;
        let id = number.parse().ok().filter(|id| *id != 0)?;
        (dns_name(id) == name).then_some(id)
    };
    let mut nodes = parsed.valid_dns_names().filter_map(parse_node_id);
    match (nodes.next(), nodes.next()) {
        (Some(node), None) => Ok(node),
        (None, _) => Err(NodeNameError::Missing),
        (Some(a), Some(b)) => Err(NodeNameError::Ambiguous(a, b)),
    }
}

/// Accepts any server certificate issued by the cluster's CA. The handshake checks the node id.
#[derive(Debug)]
struct ClusterCaVerifier {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ClusterCaVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let all = self.provider.signature_verification_algorithms.all;
        let roots = &self.roots;
        verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, now, all)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
