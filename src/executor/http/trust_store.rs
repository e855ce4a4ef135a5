//! TLS root certificates for https receivers: the bundled public CAs, the system store and the
//! operator's CA file.
//!
//! All three are combined. A standalone binary can therefore reach public receivers, and a company
//! CA works wherever the system already trusts it. `SSL_CERT_FILE` and `SSL_CERT_DIR` add to the
//! system store.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, Error, OtherError, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::model::Time;
use crate::rpc::{TlsFileError, add_ca_certificates};

/// Directories of the system CA store on the common Linux distributions.
const SYSTEM_CA_DIRS: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// A failure to load the trusted certificates.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The CA file is unusable. The message names the setting, the file and the problem.
    #[error(transparent)]
    CaFile(#[from] TlsFileError),
    #[error(transparent)]
    Tls(#[from] Error),
}

/// The trusted CA certificates, loaded on first use.
pub struct TrustStore {
    /// Name of the setting that configures `file`, for error messages.
    setting: &'static str,
    file: Option<PathBuf>,
    config: RwLock<Option<Arc<ClientConfig>>>,
}

impl TrustStore {
    /// Creates a store that trusts the CAs in `file` in addition to the bundled and system roots.
    pub fn new(setting: &'static str, file: Option<PathBuf>) -> TrustStore {
        TrustStore {
            setting,
            file,
            config: RwLock::default(),
        }
    }

    /// Loads or reloads all certificates. Only new connections are affected.
    ///
    /// # Errors
    /// The error names the setting, the file and the problem. The previous certificates stay in
    /// use.
    pub fn reload(&self) -> Result<(), TrustError> {
        self.load_config().map(drop)
    }

    fn load_config(&self) -> Result<Arc<ClientConfig>, TrustError> {
        let mut roots = RootCertStore::from_iter(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        // Errors are ignored: the system store is optional, and may be missing or partly malformed.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        // If `SSL_CERT_FILE` or `SSL_CERT_DIR` is set, `load_native_certs` skips the system's CA
        // store, so load that separately. The variables may have been set for another program, and
        // must not remove trusted CAs.
        #[allow(clippy::disallowed_methods)] // These variables are not horolog settings.
        let is_set = |name| std::env::var_os(name).is_some();
        if is_set("SSL_CERT_FILE") || is_set("SSL_CERT_DIR") {
            for dir in SYSTEM_CA_DIRS.map(Path::new) {
                let system = rustls_native_certs::load_certs_from_paths(None, Some(dir));
                roots.add_parsable_certificates(system.certs);
            }
        }
        if let Some(file) = &self.file {
            add_ca_certificates(&mut roots, self.setting, file)?;
        }
        let ring = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            ClientConfig::builder_with_provider(ring).with_safe_default_protocol_versions()?;
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let config = Arc::new(config);
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = Some(config.clone());
        Ok(config)
    }

    /// Returns a TLS connector with the current certificates, loading them if necessary.
    pub(super) fn connector(
        &self,
        client_certificate: Option<Arc<SingleCertAndKey>>,
    ) -> Result<TlsConnector, TrustError> {
        let cached = {
            let config = self.config.read().unwrap_or_else(PoisonError::into_inner);
            config.clone()
        };
        let mut config = cached.map_or_else(|| self.load_config(), Ok)?;
        if let Some(client_certificate) = client_certificate {
            let config = Arc::make_mut(&mut config);
            config.client_auth_cert_resolver = client_certificate;
            // A resumed session keeps its client identity, so stay out of the shared session cache.
            config.resumption = Resumption::disabled();
        }
        Ok(config.into())
    }

    /// Describes a TLS handshake failure and how to fix it.
    pub(super) fn describe_tls_error(&self, host: &str, error: &io::Error) -> String {
        let inner = error.get_ref().and_then(|e| e.downcast_ref::<Error>());
        let reason = match inner {
            Some(Error::InvalidCertificate(reason)) => {
                format!(
                    "its certificate {}",
                    describe_certificate_error(reason, self.setting)
                )
            }
            Some(Error::InvalidMessage(_)) => {
                "what it answers is no TLS; should its URL begin with http://?".into()
            }
            _ => error.to_string(),
        };
        format!("TLS with {host} failed: {reason}")
    }
}

/// Describes a certificate error, as the continuation of "its certificate ...".
fn describe_certificate_error(reason: &CertificateError, setting: &str) -> String {
    let at = |time: &rustls::pki_types::UnixTime| Time(time.as_secs().saturating_mul(1000));
    match reason {
        CertificateError::UnknownIssuer => format!(
            "comes from an authority that is not trusted here: name a file with that authority in \
             {setting}; or the server does not send the certificates between them"
        ),
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}", at(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "is not valid before {}; or this node's clock is wrong",
            at(not_before)
        ),
        CertificateError::Other(OtherError(other))
            if matches!(other.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
        {
            "is that of an authority itself, which no server may show: make one for the server \
             (basicConstraints=CA:FALSE)"
                .into()
        }
        // Use rustls's own message for other errors. For a host name mismatch, it lists the
        // certificate's names.
        other => format!("is not good: {other}"),
    }
}
