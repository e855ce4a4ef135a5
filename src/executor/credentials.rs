//! The stored form of an endpoint's credentials, and the encryption of their secrets.
//!
//! Each secret is encrypted separately, so that an update can keep some and replace others.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};

use super::signing::MasterKeys;
use crate::model::Endpoint;

/// Precedes every secret, so that an unencrypted one cannot be mistaken for ciphertext.
const PLAINTEXT_PREFIX: &str = "text:";

/// An endpoint's credentials. Unknown fields are an error, so that a node never delivers with only
/// a part of them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Credentials {
    /// By lower-case name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, StoredSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oauth2: Option<OAuth2Client>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<ClientCertificate>,
}

/// A secret that is encrypted if a master key was configured when it was written.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredSecret(String);

/// A client for the OAuth2 client credentials grant (RFC 6749, 4.4).
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OAuth2Client {
    pub token_url: String,
    pub client_id: String,
    pub client_secret: StoredSecret,
    pub client_auth: ClientAuth,
    pub scopes: Vec<String>,
    pub params: BTreeMap<String, String>,
}

/// How an OAuth2 client sends its id and secret to the token URL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuth {
    /// With HTTP Basic authentication (`client_secret_basic`).
    #[default]
    Basic,
    /// As form parameters (`client_secret_post`).
    Body,
}

/// A TLS client certificate chain and its private key, in PEM.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientCertificate {
    pub certificate: String,
    pub key: StoredSecret,
}

/// Why stored credentials cannot be used. The messages contain no secrets.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("this version cannot read the stored credentials")]
    Format,
    #[error(
        "the credentials are encrypted with a key that is not in callbacks.master_key; add that \
         key on all nodes, or set the secrets again"
    )]
    MasterKey,
    #[error("`certificate` must contain PEM certificates and nothing else")]
    Certificate,
    #[error(
        "`certificate` is damaged or not X.509 version 3; OpenSSL 3.0 issues version 1 unless it is \
         given an extension, such as with -extfile"
    )]
    CertificateVersion,
    #[error("`key` is not an unencrypted RSA, ECDSA or Ed25519 private key in PEM")]
    Key,
    #[error("`key` does not belong to the first certificate in `certificate`")]
    KeyMismatch,
}

impl Credentials {
    /// Returns an endpoint's credentials, which are empty if it has none.
    pub fn of(endpoint: &Endpoint) -> Result<Credentials, CredentialsError> {
        let parsed = endpoint.credentials.as_ref().map(Credentials::deserialize);
        let parsed = parsed.transpose().map_err(|_| CredentialsError::Format)?;
        Ok(parsed.unwrap_or_default())
    }

    /// Returns the value for [`Endpoint::credentials`].
    pub fn to_stored(&self) -> Option<serde_json::Value> {
        self.secrets().next().map(|_| serde_json::json!(self))
    }

    pub fn secrets(&self) -> impl Iterator<Item = &StoredSecret> {
        (self.headers.values())
            .chain(self.oauth2.iter().map(|client| &client.client_secret))
            .chain(self.client_certificate.iter().map(|client| &client.key))
    }
}

/// Encrypts and decrypts the secrets of one endpoint. Ciphertext is valid for no other endpoint.
pub struct SecretCipher {
    master_keys: Arc<MasterKeys>,
    scope: String,
}

impl SecretCipher {
    pub fn new(master_keys: Arc<MasterKeys>, app: &str, endpoint: &str) -> SecretCipher {
        let scope = format!("{app}/{endpoint}");
        SecretCipher { master_keys, scope }
    }

    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn encrypt(&self, secret: &str) -> Result<StoredSecret, getrandom::Error> {
        let plaintext = format!("{PLAINTEXT_PREFIX}{secret}");
        (self.master_keys.encrypt(&self.scope, &plaintext)).map(StoredSecret)
    }

    pub fn decrypt(&self, stored: &StoredSecret) -> Result<String, CredentialsError> {
        let plaintext = self.master_keys.decrypt(&self.scope, &stored.0);
        let plaintext = plaintext.ok_or(CredentialsError::MasterKey)?;
        let secret = plaintext.strip_prefix(PLAINTEXT_PREFIX);
        secret.map(str::to_owned).ok_or(CredentialsError::Format)
    }

    /// Returns whether the secret is encrypted with the current master key.
    pub fn is_current(&self, stored: &StoredSecret) -> bool {
        (self.master_keys).is_encrypted_with_current(&self.scope, &stored.0)
    }

    /// Encrypts a secret with the current master key. Returns it unchanged if it already is, or if
    /// this node cannot decrypt it.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn reencrypt(&self, stored: &StoredSecret) -> Result<StoredSecret, getrandom::Error> {
        match self.decrypt(stored) {
            Ok(secret) if !self.is_current(stored) => self.encrypt(&secret),
            _ => Ok(stored.clone()),
        }
    }
}

impl StoredSecret {
    pub fn is_encrypted(&self) -> bool {
        !self.0.starts_with(PLAINTEXT_PREFIX)
    }
}

/// Parses a PEM certificate chain and its private key.
pub fn parse_client_certificate(chain: &str, key: &str) -> Result<CertifiedKey, CredentialsError> {
    let certificates = CertificateDer::pem_slice_iter(chain.as_bytes());
    let certificates: Result<Vec<_>, _> = certificates.collect();
    let certificates = certificates.map_err(|_| CredentialsError::Certificate)?;
    // The chain is stored and shown unencrypted, so a combined file must not bring a key with it.
    if certificates.is_empty() || chain.matches("-----BEGIN").count() != certificates.len() {
        return Err(CredentialsError::Certificate);
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| CredentialsError::Key)?;
    let provider = rustls::crypto::ring::default_provider();
    CertifiedKey::from_der(certificates, key, &provider).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => CredentialsError::KeyMismatch,
        rustls::Error::InvalidCertificate(_) => CredentialsError::CertificateVersion,
        _ => CredentialsError::Key,
    })
}
