//! Loads and validates PEM certificates and keys, for `cluster.tls.*` and for the API.

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::error::{PemItem, TlsFileError, TlsFileProblem};
use super::node_id_of;
use crate::model::{NodeId, Time, unmarked};

/// Larger files are rejected as not being PEM.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Paths of a node's CA, certificate and key, all in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The trusted CA certificates. While rotating the CA, list both the old and the new one.
    pub ca: PathBuf,
    /// The node's certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// The private key, which must not be readable by other users.
    pub key: PathBuf,
}

/// The parsed content of [`TlsFiles`].
pub(super) struct TlsMaterial {
    pub roots: RootCertStore,
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

impl TlsMaterial {
    pub fn read(files: &TlsFiles) -> Result<TlsMaterial, TlsFileError> {
        let mut roots = RootCertStore::empty();
        add_ca_certificates(&mut roots, "cluster.tls.ca", &files.ca)?;
        let cert = &*files.cert;
        let key = &*files.key;
        let (chain, key) =
            load_certified_key(("cluster.tls.cert", cert), ("cluster.tls.key", key))?;
        Ok(TlsMaterial { roots, chain, key })
    }

    /// Verifies this node's certificate as its peers will, and returns when its chain expires.
    pub fn check(&self, files: &TlsFiles, node: NodeId, now: Time) -> Result<Time, TlsFileError> {
        let bad = |problem| TlsFileError::new("cluster.tls.cert", &files.cert, problem);
        let (first, intermediates) = self
            .chain
            .split_first()
            .ok_or_else(|| bad(TlsFileProblem::Empty))?;
        let named = node_id_of(first).map_err(|e| bad(TlsFileProblem::NodeName(e)))?;
        if named != node {
            return Err(bad(TlsFileProblem::WrongNode { named, node }));
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let parsed =
            ParsedCertificate::try_from(first).map_err(|e| bad(TlsFileProblem::Unparsable(e)))?;
        let roots = Arc::new(self.roots.clone());
        let algorithms = provider.signature_verification_algorithms.all;
        let as_server = |at: UnixTime| {
            rustls::client::verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &roots,
                intermediates,
                at,
                algorithms,
            )
        };
        let as_client =
            WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
                .build()
                .map_err(|e| bad(TlsFileProblem::Verifier(e)))?;
        let at = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
        as_server(at).map_err(|e| bad(TlsFileProblem::InvalidForServer(e)))?;
        let client = as_client.verify_client_cert(first, intermediates, at);
        client.map_err(|e| bad(TlsFileProblem::InvalidForClient(e)))?;
        Ok(chain_expiry(&self.chain, now))
    }
}

/// Returns a certificate's expiry time. To get it, verifies the certificate as of a time far in the
/// future and reads the date from the resulting "expired" error. That works for any issuer, because
/// the dates are checked before the issuer.
///
/// # Errors
/// The certificate cannot be parsed.
pub fn certificate_expiry(certificate: &CertificateDer<'_>) -> Result<Time, Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    match verify_without_roots(&parsed, Time::MAX) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Ok(Time(not_after.as_secs().saturating_mul(1000)))
        }
        _ => Ok(Time::MAX),
    }
}

/// Returns when the next certificate of a chain expires. One that has expired already is a leftover,
/// such as an old cross-signature, that clients do without.
pub(crate) fn chain_expiry(chain: &[CertificateDer<'_>], now: Time) -> Time {
    let expiries = chain
        .iter()
        .filter_map(|certificate| certificate_expiry(certificate).ok());
    expiries.filter(|at| *at >= now).min().unwrap_or(now)
}

/// Checks that the validity of a certificate, which was read from `path`, has begun.
pub(crate) fn check_validity_start(
    (setting, path): (&str, &Path),
    certificate: &CertificateDer<'_>,
    now: Time,
) -> Result<(), TlsFileError> {
    match ParsedCertificate::try_from(certificate)
        .and_then(|parsed| verify_without_roots(&parsed, now))
    {
        Err(error @ Error::InvalidCertificate(CertificateError::NotValidYetContext { .. })) => Err(
            TlsFileError::new(setting, path, TlsFileProblem::InvalidForServer(error)),
        ),
        _ => Ok(()),
    }
}

/// Always fails. The error says whether the certificate's dates cover `at`.
fn verify_without_roots(certificate: &ParsedCertificate<'_>, at: Time) -> Result<(), Error> {
    let at = UnixTime::since_unix_epoch(Duration::from_millis(at.0));
    let algorithms = rustls::crypto::ring::default_provider()
        .signature_verification_algorithms
        .all;
    rustls::client::verify_server_cert_signed_by_trust_anchor(
        certificate,
        &RootCertStore::empty(),
        &[],
        at,
        algorithms,
    )
}

/// Reads a PEM file, trimming the whitespace that copy and paste leaves around lines.
fn read_pem(key: &str, path: &Path) -> Result<Vec<u8>, TlsFileError> {
    let unreadable = |e| TlsFileError::new(key, path, TlsFileProblem::Unreadable(e));
    if std::fs::metadata(path).map_err(unreadable)?.len() > FILE_BYTES_MAX {
        return Err(TlsFileError::new(key, path, TlsFileProblem::TooLarge));
    }
    let bytes = std::fs::read(path).map_err(unreadable)?;
    let text = unmarked(&bytes)
        .map_err(|reason| TlsFileError::new(key, path, TlsFileProblem::Encoding(reason)))?;
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    Ok(lines.collect::<Vec<_>>().join(&b'\n'))
}

/// Reads the certificates in a PEM file. `key` is the setting to name in errors.
fn read_certificates(key: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let pem = read_pem(key, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(TlsFileError::new(
            key,
            path,
            diagnose_content(&pem, PemItem::Certificate),
        )),
        Err(pem::Error::MissingSectionEnd { .. }) => {
            Err(TlsFileError::new(key, path, TlsFileProblem::Truncated))
        }
        Err(e) => Err(TlsFileError::new(key, path, TlsFileProblem::Malformed(e))),
    }
}

/// Adds the CA certificates in a PEM file to `roots`. `key` is the setting to name in errors.
///
/// # Errors
/// The message names the setting, the file and the problem.
pub fn add_ca_certificates(
    roots: &mut RootCertStore,
    key: &str,
    path: &Path,
) -> Result<(), TlsFileError> {
    for root in read_certificates(key, path)? {
        let unusable = |e: Error| TlsFileError::new(key, path, TlsFileProblem::InvalidCa(e));
        roots.add(root).map_err(unusable)?;
    }
    Ok(())
}

/// Loads a certificate chain and its private key, each given as a setting name and a path. Moves
/// the certificate that matches the key to the front, as TLS requires.
///
/// # Errors
/// The message names the setting, the file and the problem. A key that other users can read is an
/// error.
pub fn load_certified_key(
    (cert, cert_file): (&str, &Path),
    (key, key_file): (&str, &Path),
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsFileError> {
    let mut chain = read_certificates(cert, cert_file)?;
    let pem = read_pem(key, key_file)?;
    let private = PrivateKeyDer::from_pem_slice(&pem);
    let private = private.map_err(|_| {
        TlsFileError::new(key, key_file, diagnose_content(&pem, PemItem::PrivateKey))
    })?;
    check_key_permissions(key, key_file)?;
    if let Ok(signing_key) = rustls::crypto::ring::sign::any_supported_type(&private) {
        let alone = |der: &CertificateDer<'static>| vec![der.clone()];
        let matches_key = |der| {
            CertifiedKey::new(alone(der), signing_key.clone())
                .keys_match()
                .is_ok()
        };
        let position = chain.iter().position(matches_key);
        chain.swap(0, position.unwrap_or(0));
    }
    Ok((chain, private))
}

/// Determines what a file contains instead of the `wanted` item.
fn diagnose_content(pem: &[u8], wanted: PemItem) -> TlsFileProblem {
    let text = String::from_utf8_lossy(pem);
    let labels = text
        .lines()
        .filter_map(|line| line.strip_prefix("-----BEGIN "));
    let labels: Vec<String> = labels
        .map(|label| label.trim_end_matches('-').to_owned())
        .collect();
    if wanted == PemItem::PrivateKey && text.contains("ENCRYPTED") {
        return TlsFileProblem::Encrypted;
    }
    match pem {
        [] => TlsFileProblem::Empty,
        // An ASN.1 SEQUENCE, with which DER and PKCS #12 files start.
        [0x30, 0x80..=0xff, ..] => TlsFileProblem::Binary(wanted),
        _ if labels.is_empty() => TlsFileProblem::NotPem(wanted),
        _ => TlsFileProblem::OtherItems { wanted, labels },
    }
}

/// Checks that only the owner can access a key file. Group read is allowed if root owns the file,
/// as with mounted secrets.
fn check_key_permissions(key: &str, path: &Path) -> Result<(), TlsFileError> {
    let unreadable = |e| TlsFileError::new(key, path, TlsFileProblem::Unreadable(e));
    let meta = std::fs::metadata(path).map_err(unreadable)?;
    let mode = meta.mode() & 0o777;
    let excess = match meta.uid() {
        0 => mode & 0o037,
        _ => mode & 0o077,
    };
    if excess == 0 {
        return Ok(());
    }
    Err(TlsFileError::new(
        key,
        path,
        TlsFileProblem::Permissions { mode },
    ))
}
