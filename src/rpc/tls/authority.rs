//! A minimal certificate authority, for development, tests and clusters without their own PKI.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use super::dns_name;
use crate::model::{NodeId, Span, Time};

/// Certificates are backdated by this much to tolerate clock skew.
const BACKDATE: Span = Span::hours(1);
/// The number of base64 characters per line in a PEM file.
const PEM_COLUMNS: usize = 64;

/// A CA that can issue certificates.
pub struct CertificateAuthority {
    key: KeyPair,
    params: CertificateParams,
}

/// A certificate and its key, as PEM.
pub struct IssuedCertificate {
    pub cert: String,
    pub key: String,
}

/// Why a CA cannot be created or loaded, or cannot issue a certificate.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    #[error("cannot create a certificate: {0}")]
    Create(rcgen::Error),
    #[error("it holds no private key in PEM format")]
    NoKey,
    #[error("{0}")]
    UnsupportedKey(rcgen::Error),
}

type IssueResult<T> = Result<T, IssueError>;

impl CertificateAuthority {
    /// Creates a CA and returns it with its self-signed certificate.
    ///
    /// # Errors
    /// Key generation failed.
    pub fn new(
        now: Time,
        lifetime: Span,
    ) -> IssueResult<(CertificateAuthority, IssuedCertificate)> {
        let key = KeyPair::generate().map_err(IssueError::Create)?;
        let ca = CertificateAuthority {
            params: ca_params(now, lifetime),
            key,
        };
        let cert = ca.params.self_signed(&ca.key).map_err(IssueError::Create)?;
        let issued = IssuedCertificate {
            cert: pem("CERTIFICATE", cert.der()),
            key: pem("PRIVATE KEY", &ca.key.serialize_der()),
        };
        Ok((ca, issued))
    }

    /// Loads an existing CA from its PEM private key.
    ///
    /// # Errors
    /// `text` is not a valid private key.
    pub fn from_key(text: &str) -> IssueResult<CertificateAuthority> {
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| IssueError::NoKey)?;
        Ok(CertificateAuthority {
            key: KeyPair::try_from(&key).map_err(IssueError::UnsupportedKey)?,
            // The CA's validity dates are arbitrary here, because issuing a certificate uses only
            // its name.
            params: ca_params(Time::default(), Span::days(1)),
        })
    }

    /// Issues a node certificate for both server and client authentication.
    ///
    /// # Errors
    /// Key generation failed.
    pub fn issue(&self, node: NodeId, now: Time, lifetime: Span) -> IssueResult<IssuedCertificate> {
        let names = [dns_name(node)];
        let purposes = [
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.sign(&names, purposes.into(), now, lifetime)
    }

    /// Issues a server certificate for the given DNS names and IP addresses.
    ///
    /// # Errors
    /// A name is invalid, or key generation failed.
    pub fn issue_server(
        &self,
        names: &[String],
        now: Time,
        lifetime: Span,
    ) -> IssueResult<IssuedCertificate> {
        self.sign(
            names,
            vec![ExtendedKeyUsagePurpose::ServerAuth],
            now,
            lifetime,
        )
    }

    fn sign(
        &self,
        names: &[String],
        purposes: Vec<ExtendedKeyUsagePurpose>,
        now: Time,
        lifetime: Span,
    ) -> IssueResult<IssuedCertificate> {
        let key = KeyPair::generate().map_err(IssueError::Create)?;
        let mut params = CertificateParams::new(names).map_err(IssueError::Create)?;
        params.distinguished_name = common_name(names.first().map_or("", String::as_str));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes;
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, now, lifetime);
        let issuer = Issuer::from_params(&self.params, &self.key);
        let cert = params
            .signed_by(&key, &issuer)
            .map_err(IssueError::Create)?;
        Ok(IssuedCertificate {
            cert: pem("CERTIFICATE", cert.der()),
            key: pem("PRIVATE KEY", &key.serialize_der()),
        })
    }
}

fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

fn ca_params(now: Time, lifetime: Span) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name("horolog cluster authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, now, lifetime);
    params
}

/// Sets the validity period, from [`BACKDATE`] before `now` until `lifetime` after it.
fn set_validity(params: &mut CertificateParams, now: Time, lifetime: Span) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let from = Time(now.0.saturating_sub(BACKDATE.0));
    params.not_before = epoch + std::time::Duration::from_millis(from.0);
    params.not_after = epoch + std::time::Duration::from_millis(now.plus(lifetime).0);
}

fn pem(label: &str, der: &[u8]) -> String {
    let mut text = format!("-----BEGIN {label}-----\n");
    let encoded = STANDARD.encode(der);
    for line in encoded.as_bytes().chunks(PEM_COLUMNS) {
        text.extend(line.iter().map(|byte| char::from(*byte)));
        text.push('\n');
    }
    text + &format!("-----END {label}-----\n")
}
