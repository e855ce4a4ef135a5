//! TLS for the HTTP API, with a certificate and key that can be reloaded at run time.

use rustls::pki_types::CertificateDer;
use rustls::{Error, ServerConfig};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::model::{Span, Time};
use crate::rpc::{
    TlsFileError, certificate_expiry, chain_expiry, check_validity_start, load_certified_key,
};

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
    config: RwLock<LoadedConfig>,
}

struct LoadedConfig {
    server: Arc<ServerConfig>,
    certificate: Option<CertificateDer<'static>>,
    expires: Option<Time>,
}

/// Why the API's certificate and key cannot be used. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum ServerTlsError {
    #[error(transparent)]
    File(#[from] TlsFileError),
    #[error("{CERT_SETTING}: {path}: invalid certificate: {cause}")]
    InvalidCertificate { path: PathBuf, cause: Error },
    #[error("{CERT_SETTING}: {path}: expired at {at}: issue a new one")]
    Expired { path: PathBuf, at: Time },
    #[error("{KEY_SETTING}: {path}: does not match the certificate in {CERT_SETTING}")]
    KeyMismatch { path: PathBuf },
    #[error("{KEY_SETTING}: {path}: cannot be used: {cause}")]
    UnusableKey { path: PathBuf, cause: Error },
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
    pub fn load(files: ServerTlsFiles, now: Time) -> Result<ServerTls, ServerTlsError> {
        let config = RwLock::new(load_config(&files, now)?);
        Ok(ServerTls { files, config })
    }

    /// Reloads the files. New connections use the new certificate.
    ///
    /// # Errors
    /// As for [`ServerTls::load`], or the certificate is not valid yet. The previous one stays in use.
    pub fn reload(&self, now: Time) -> Result<(), ServerTlsError> {
        let config = load_config(&self.files, now)?;
        if let Some(certificate) = &config.certificate {
            check_validity_start((CERT_SETTING, &self.files.cert), certificate, now)?;
        }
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
        config.server.clone()
    }

    /// Returns when the certificate in use, or an intermediate one, expires.
    pub(crate) fn expires_at(&self) -> Option<Time> {
        let config = self.config.read().unwrap_or_else(PoisonError::into_inner);
        config.expires
    }
}

fn load_config(files: &ServerTlsFiles, now: Time) -> Result<LoadedConfig, ServerTlsError> {
    let (chain, key) = load_certified_key((CERT_SETTING, &files.cert), (KEY_SETTING, &files.key))?;
    let cert_file = files.cert.display();
    let expires = chain.first().map(certificate_expiry).transpose();
    let expires = expires.map_err(|cause| ServerTlsError::InvalidCertificate {
        path: files.cert.clone(),
        cause,
    })?;
    if let Some(at) = expires.filter(|at| *at <= now) {
        let path = files.cert.clone();
        return Err(ServerTlsError::Expired { path, at });
    }
    let expires = Some(chain_expiry(&chain, now));
    let certificate = chain.first().cloned();
    let unusable = |cause| {
        let path = files.key.clone();
        match cause {
            Error::InconsistentKeys(_) => ServerTlsError::KeyMismatch { path },
            cause => ServerTlsError::UnusableKey { path, cause },
        }
    };
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .map_err(unusable)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if let Some(at) = expires.filter(|at| *at <= now.plus(EXPIRY_WARNING_PERIOD)) {
        tracing::warn!(
            "{cert_file}: certificate expires at {at}; clients will then be unable to connect to \
             this node"
        );
    }
    Ok(LoadedConfig {
        server: Arc::new(config),
        certificate,
        expires,
    })
}
