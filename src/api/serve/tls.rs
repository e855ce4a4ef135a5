//! TLS for the HTTP API, with a certificate and key that can be reloaded at run time.

use rustls::{Error, ServerConfig};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::model::{Span, Time};
use crate::raft::{certificate_expiry, load_certified_key};

/// Setting names, for error messages.
const CERT_SETTING: &str = "api.tls.cert";
const KEY_SETTING: &str = "api.tls.key";
/// A warning is logged if the certificate expires within this period.
const EXPIRY_WARNING_PERIOD: Span = Span::days(14);
/// The TLS record type for a handshake, which is the first byte of every TLS connection. No HTTP
/// request starts with it.
const TLS_HANDSHAKE_BYTE: u8 = 22;

/// Paths of the PEM certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerTlsFiles {
    /// The certificate, followed by any intermediate CA certificates.
    pub cert: PathBuf,
    /// The private key. The file must not be readable by other users.
    pub key: PathBuf,
}

/// The server's current TLS configuration.
pub struct ServerTls {
    files: ServerTlsFiles,
    config: RwLock<Arc<ServerConfig>>,
}

/// A connection accepted on a TLS port.
pub enum AcceptedStream {
    Tls(Box<TlsStream<TcpStream>>),
    /// The client sent plain HTTP.
    Plain(TcpStream),
}

impl ServerTls {
    /// Loads the certificate and key, and checks that they match and have not expired.
    ///
    /// # Errors
    /// The message names the setting, the file and the problem.
    pub fn load(files: ServerTlsFiles, now: Time) -> Result<ServerTls, String> {
        let config = RwLock::new(Arc::new(load_config(&files, now)?));
        Ok(ServerTls { files, config })
    }

    /// Reloads the files. New connections use the new certificate.
    ///
    /// # Errors
    /// As for [`ServerTls::load`]. The previous certificate stays in use.
    pub fn reload(&self, now: Time) -> Result<(), String> {
        let config = Arc::new(load_config(&self.files, now)?);
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = config;
        Ok(())
    }

    /// Performs the TLS handshake, unless the client speaks plain HTTP.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<AcceptedStream> {
        let mut first = [0];
        if stream.peek(&mut first).await? > 0 && first[0] != TLS_HANDSHAKE_BYTE {
            return Ok(AcceptedStream::Plain(stream));
        }
        let stream = TlsAcceptor::from(self.config()).accept(stream).await?;
        Ok(AcceptedStream::Tls(Box::new(stream)))
    }

    fn config(&self) -> Arc<ServerConfig> {
        let config = self.config.read().unwrap_or_else(PoisonError::into_inner);
        config.clone()
    }
}

fn load_config(files: &ServerTlsFiles, now: Time) -> Result<ServerConfig, String> {
    let (chain, key) = load_certified_key((CERT_SETTING, &files.cert), (KEY_SETTING, &files.key))?;
    let (cert_file, key_file) = (files.cert.display(), files.key.display());
    let expires = chain.first().map(certificate_expiry).transpose();
    let expires =
        expires.map_err(|e| format!("{CERT_SETTING}: {cert_file}: invalid certificate: {e}"))?;
    match expires {
        Some(at) if at <= now => {
            return Err(format!(
                "{CERT_SETTING}: {cert_file}: expired at {at}: issue a new one"
            ));
        }
        Some(at) if at <= now.plus(EXPIRY_WARNING_PERIOD) => {
            tracing::warn!(
                "{cert_file}: certificate expires at {at}; clients will then be unable to \
                 connect to this node"
            );
        }
        _ => {}
    }
    let unusable = |e: Error| match e {
        Error::InconsistentKeys(_) => {
            format!("{KEY_SETTING}: {key_file}: does not match the certificate in {CERT_SETTING}")
        }
        e => format!("{KEY_SETTING}: {key_file}: cannot be used: {e}"),
    };
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .map_err(unusable)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}
