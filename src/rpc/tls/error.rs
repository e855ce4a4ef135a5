//! Errors from loading certificates and keys.
//!
//! Each message includes its cause. Causes are therefore not exposed as `source`, which would make
//! error reports print them twice.

use rustls::Error;
use rustls::pki_types::pem;
use rustls::server::VerifierBuilderError;
use std::io;
use std::path::{Path, PathBuf};

use super::diagnosis::describe_certificate_error;
use super::dns_name;
use crate::model::NodeId;

/// Why the TLS configuration for peer connections cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum PeerTlsError {
    #[error(transparent)]
    File(#[from] TlsFileError),
    #[error(
        "{path}: is not the key of the certificate in cluster.tls.cert; use the key that was \
         created with it"
    )]
    KeyMismatch { path: PathBuf },
    #[error("{path}: cannot be used: {cause}")]
    UnusableKey { path: PathBuf, cause: Error },
}

/// A certificate or key file is unusable. Names the setting, the file and the problem.
#[derive(Debug, thiserror::Error)]
#[error("{setting}: {path}: {problem}")]
pub struct TlsFileError {
    setting: String,
    path: PathBuf,
    problem: Box<TlsFileProblem>,
}

impl TlsFileError {
    pub(super) fn new(setting: &str, path: &Path, problem: TlsFileProblem) -> TlsFileError {
        TlsFileError {
            setting: setting.to_owned(),
            path: path.to_owned(),
            problem: Box::new(problem),
        }
    }
}

/// Converts the error to its message, because the crate's public API reports errors as text.
impl From<TlsFileError> for String {
    fn from(error: TlsFileError) -> String {
        error.to_string()
    }
}

/// What is wrong with a certificate or key file. Each message is worded to follow the file's name,
/// as in "is empty".
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsFileProblem {
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("is accessible to other users (mode {mode:03o}): run chmod 600 on it")]
    Permissions { mode: u32 },
    #[error("is too large to be PEM")]
    TooLarge,
    /// The file is not UTF-8 text but, for example, UTF-16 or compressed. Holds the error message
    /// from [`crate::model::unmarked`], which names the format.
    #[error("{0}")]
    Encoding(String),
    #[error("is empty")]
    Empty,
    #[error("is malformed: {0}")]
    Malformed(pem::Error),
    #[error("is malformed: an END line is missing, so the file may be incomplete")]
    Truncated,
    #[error("is encrypted: `openssl pkey -in FILE` writes the key without its password")]
    Encrypted,
    #[error(
        "holds no {} in PEM format: it is binary; convert it with `openssl {} -inform der -in \
         FILE` or, for a .pfx or .p12 file, `openssl pkcs12 -nodes -in FILE`",
        .0.name(),
        .0.openssl_command()
    )]
    Binary(PemItem),
    #[error("holds no {} in PEM format", .0.name())]
    NotPem(PemItem),
    #[error("holds no {} in PEM format, only: {}", .wanted.name(), .labels.join(", "))]
    OtherItems {
        wanted: PemItem,
        labels: Vec<String>,
    },
    #[error("is not a valid CA certificate: {0}")]
    InvalidCa(Error),
    #[error(transparent)]
    Unparsable(Error),
    #[error(transparent)]
    Verifier(VerifierBuilderError),
    #[error(transparent)]
    NodeName(NodeNameError),
    #[error(
        "belongs to node {named}, but this is node {node}: it needs a certificate for {}",
        dns_name(*.node)
    )]
    WrongNode { named: NodeId, node: NodeId },
    #[error("{}", describe_verification_error(.0))]
    InvalidForServer(Error),
    #[error(
        "{} (it must be valid for both server and client authentication)",
        describe_verification_error(.0)
    )]
    InvalidForClient(Error),
}

fn describe_verification_error(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(reason) => describe_certificate_error(reason),
        error => format!("is invalid: {error}"),
    }
}

/// The content expected in a PEM file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PemItem {
    Certificate,
    PrivateKey,
}

impl PemItem {
    fn name(self) -> &'static str {
        match self {
            PemItem::Certificate => "certificate",
            PemItem::PrivateKey => "private key",
        }
    }

    fn openssl_command(self) -> &'static str {
        match self {
            PemItem::Certificate => "x509",
            PemItem::PrivateKey => "pkey",
        }
    }
}

/// Why a certificate does not identify a node. Each message is worded to follow a mention of the
/// certificate, as in "names no node".
#[derive(Debug, thiserror::Error)]
pub(super) enum NodeNameError {
    #[error("cannot be read: {0}")]
    Unreadable(webpki::Error),
    #[error(
        "names no node: its subject alternative names need the DNS name node-N.horolog, with the \
         node's number"
    )]
    Missing,
    #[error("names two nodes, {0} and {1}: each has its own")]
    Ambiguous(NodeId, NodeId),
}
