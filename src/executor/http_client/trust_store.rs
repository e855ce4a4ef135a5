//! TLS root certificates for https receivers: the bundled public CAs, the system store and the
//! operator's CA file.
//!
//! All three are combined. A standalone binary can therefore reach public receivers, and a company
//! CA works wherever the system already trusts it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{CertificateError, ClientConfig, Error, OtherError, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::model::Time;
use crate::raft::add_ca_certificates;

/// Locations of the system CA bundle on Debian, Red Hat, SUSE and Alpine.
const BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The trusted CA certificates, loaded on first use.
pub(crate) struct TrustStore {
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
    pub fn reload(&self) -> Result<(), String> {
        self.load_config().map(drop)
    }

    fn load_config(&self) -> Result<Arc<ClientConfig>, String> {
        let mut roots = RootCertStore::from_iter(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        roots.add_parsable_certificates(first_bundle(&BUNDLES));
        if let Some(file) = &self.file {
            add_ca_certificates(&mut roots, self.setting, file)?;
        }
        let ring = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(ring)
            .with_safe_default_protocol_versions()
            .map_err(|e| e.to_string())?;
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let config = Arc::new(config);
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = Some(config.clone());
        Ok(config)
    }

    /// Returns a TLS connector with the current certificates, loading them if necessary.
    pub(super) fn connector(&self) -> Result<TlsConnector, String> {
        let cached = {
            let config = self.config.read().unwrap_or_else(PoisonError::into_inner);
            config.clone()
        };
        cached
            .map_or_else(|| self.load_config(), Ok)
            .map(Into::into)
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

/// Returns the certificates in the first readable file, skipping malformed ones.
fn first_bundle(paths: &[impl AsRef<Path>]) -> Vec<CertificateDer<'static>> {
    let found = paths.iter().find_map(|path| std::fs::read(path).ok());
    let found = found.unwrap_or_default();
    CertificateDer::pem_slice_iter(&found).flatten().collect()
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
        // Includes host name mismatches, for which the message lists the names.
        other => format!("is not good: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_first_existing_system_bundle() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["none", "bundle", "other"].map(|name| dir.path().join(name));
        assert!(first_bundle(&paths).is_empty(), "a machine without one");
        let ca = include_str!("../tests/tls/ca.pem");
        let malformed = "-----BEGIN CERTIFICATE-----\n?\n-----END CERTIFICATE-----\n";
        std::fs::write(&paths[1], format!("# Own\n{malformed}{ca}")).unwrap();
        std::fs::write(&paths[2], [ca, ca].concat()).unwrap();
        assert_eq!(first_bundle(&paths).len(), 1);
    }
}
