//! The JSON form of an endpoint's credentials, and how a request changes the stored ones.
//!
//! Secrets are write-only. A request may keep one without knowing it, so it must not be able to
//! redirect it: after a change of `url` or the token URL, every secret has to be given again.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

use super::url::check_url_syntax;
use crate::api::types::body::optional_object;
use crate::api::types::problem::{Kind, Problem};
use crate::executor::credentials::{
    ClientAuth, ClientCertificate, Credentials, OAuth2Client, SecretCipher, StoredSecret,
    parse_client_certificate,
};
use crate::model::limits::HEADERS_MAX;
use crate::model::{MASK, Time, check_header};
use crate::rpc::certificate_expiry;

/// The parameters of a token request that have fields of their own.
const RESERVED_PARAMS: [&str; 4] = ["grant_type", "client_id", "client_secret", "scope"];

/// A field that keeps the stored value if omitted (`None`), and removes it if null (`Some(None)`).
pub type Update<T> = Option<Option<T>>;

/// Credentials that are added to each request. An omitted part is kept, and `null` removes it.
/// Secrets are shown as `***`, which keeps the stored value when it is sent back.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CredentialSettings {
    /// Secret headers. They replace a task's headers of the same name.
    #[serde(deserialize_with = "update", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BTreeMap<String, String>>)]
    pub headers: Update<BTreeMap<String, String>>,
    #[serde(deserialize_with = "update", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<OAuth2Settings>)]
    pub oauth2: Update<OAuth2Settings>,
    #[serde(deserialize_with = "update", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<ClientCertificateSettings>)]
    pub client_certificate: Update<ClientCertificateSettings>,
}

/// A client for the OAuth2 client credentials grant. Its access token is sent as a bearer token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OAuth2Settings {
    pub token_url: String,
    pub client_id: String,
    /// Write-only. If omitted, the stored secret is kept.
    pub client_secret: Option<String>,
    #[serde(default)]
    pub client_auth: ClientAuth,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// Further parameters of the token request, such as `audience`. They are not secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, String>,
    /// Whether one node makes all deliveries, so that the cluster uses one token. If omitted, a
    /// stored client keeps its value, and a new one gets true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub single_token: Option<bool>,
}

/// A TLS client certificate.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClientCertificateSettings {
    /// The certificate in PEM, followed by any intermediate certificates.
    pub certificate: String,
    /// The unencrypted private key in PEM. Write-only. If omitted, the stored key is kept.
    pub key: Option<String>,
}

fn update<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Update<T>, D::Error> {
    optional_object(from).map(Some)
}

/// Deserializes an [`Update`]. Unlike serde's, its errors do not quote a misplaced value.
pub(super) fn without_values_in_errors<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    from: D,
) -> Result<Update<T>, D::Error> {
    let mut track = serde_path_to_error::Track::new();
    let tracked = serde_path_to_error::Deserializer::new(Value::deserialize(from)?, &mut track);
    update(tracked).map_err(|error| {
        let message = error.to_string();
        let names_field = ["unknown field", "missing field"].map(|s| message.starts_with(s));
        let reason = match message.rsplit_once(", expected ") {
            Some((_, expected)) if !names_field.contains(&true) => format!("expected {expected}"),
            _ => message,
        };
        match track.path().to_string().as_str() {
            "." => D::Error::custom(reason),
            path => D::Error::custom(format!("`{path}`: {reason}")),
        }
    })
}

impl CredentialSettings {
    /// Returns stored credentials with their secrets masked, or `None` if there are none.
    pub(super) fn masked(stored: &Credentials, single_token: bool) -> Option<CredentialSettings> {
        stored.secrets().next()?;
        let headers = stored
            .headers
            .keys()
            .map(|name| (name.clone(), MASK.into()));
        let oauth2 = stored.oauth2.clone().map(|client| OAuth2Settings {
            token_url: client.token_url,
            client_id: client.client_id,
            client_secret: Some(MASK.into()),
            client_auth: client.client_auth,
            scopes: client.scopes,
            params: client.params,
            single_token: single_token.then_some(true),
        });
        let certificate = stored.client_certificate.clone();
        let certificate = certificate.map(|client| ClientCertificateSettings {
            certificate: client.certificate,
            key: Some(MASK.into()),
        });
        Some(CredentialSettings {
            headers: (!stored.headers.is_empty()).then(|| Some(headers.collect())),
            oauth2: oauth2.map(Some),
            client_certificate: certificate.map(Some),
        })
    }
}

/// Applies a request to an endpoint's stored credentials.
pub(super) struct CredentialWriter {
    cipher: SecretCipher,
    stored: Credentials,
    /// The URL that has changed, if any. No stored secret may then be kept.
    changed_url: Option<&'static str>,
    now: Time,
}

impl CredentialWriter {
    pub fn new(
        cipher: SecretCipher,
        stored: Credentials,
        is_new_url: bool,
        now: Time,
    ) -> CredentialWriter {
        CredentialWriter {
            cipher,
            stored,
            changed_url: is_new_url.then_some("url"),
            now,
        }
    }

    /// Returns the credentials to store, all encrypted with the current master key if possible.
    pub fn apply(mut self, request: &Update<CredentialSettings>) -> Result<Credentials, Problem> {
        let request = match request {
            Some(None) => return Ok(Credentials::default()),
            request => request.clone().flatten().unwrap_or_default(),
        };
        // Omitting a part is the same as sending back its masked form.
        let kept = CredentialSettings::masked(&self.stored, false).unwrap_or_default();
        let headers = request.headers.or(kept.headers).flatten();
        let oauth2 = request.oauth2.or(kept.oauth2).flatten();
        let certificate = (request.client_certificate.or(kept.client_certificate)).flatten();
        let clients = oauth2.as_ref().zip(self.stored.oauth2.as_ref());
        if clients.is_some_and(|(new, old)| new.token_url != old.token_url) {
            self.changed_url.get_or_insert("token_url");
        }
        let credentials = Credentials {
            headers: self.headers(headers.unwrap_or_default())?,
            oauth2: oauth2.map(|client| self.oauth2(client)).transpose()?,
            client_certificate: certificate.map(|c| self.certificate(c)).transpose()?,
        };
        if credentials.oauth2.is_some() && credentials.headers.contains_key("authorization") {
            let reason = "`authorization` conflicts with `oauth2`, which sets that header";
            return Err(Problem::invalid_field("credentials.headers", reason));
        }
        Ok(credentials)
    }

    fn headers(
        &self,
        given: BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, StoredSecret>, Problem> {
        let error = |reason| Problem::invalid_field("credentials.headers", reason);
        if given.len() > HEADERS_MAX {
            return Err(error(format!("at most {HEADERS_MAX} are allowed")));
        }
        let mut headers = BTreeMap::new();
        for (name, value) in given {
            check_header(&name, &value).map_err(|reason| error(reason.to_string()))?;
            let name = name.to_ascii_lowercase();
            let field = format!("credentials.headers.{name}");
            let secret = self.secret(&field, Some(value.trim()), self.stored.headers.get(&name))?;
            if headers.insert(name.clone(), secret).is_some() {
                return Err(error(format!("{name:?} is given twice")));
            }
        }
        Ok(headers)
    }

    fn oauth2(&self, given: OAuth2Settings) -> Result<OAuth2Client, Problem> {
        let field = |name: &str| format!("credentials.oauth2.{name}");
        check_url_syntax(&field("token_url"), &given.token_url)?;
        if given.client_id.is_empty() {
            return Err(Problem::invalid_field(
                &field("client_id"),
                "must not be empty",
            ));
        }
        // RFC 6749, 3.3.
        let is_scope_byte = |byte: u8| byte.is_ascii_graphic() && !b"\"\\".contains(&byte);
        let is_invalid = |scope: &&String| scope.is_empty() || !scope.bytes().all(is_scope_byte);
        if let Some(scope) = given.scopes.iter().find(is_invalid) {
            let reason = format!("{scope:?} is not a scope; list each separately, without spaces");
            return Err(Problem::invalid_field(&field("scopes"), reason));
        }
        let is_reserved = |name: &&String| name.is_empty() || RESERVED_PARAMS.contains(&&***name);
        if let Some(name) = given.params.keys().find(is_reserved) {
            let reason = format!("{name:?} is empty or set from the other fields");
            return Err(Problem::invalid_field(&field("params"), reason));
        }
        let stored = self.stored.oauth2.as_ref().map(|old| &old.client_secret);
        let secret = given.client_secret.as_deref();
        Ok(OAuth2Client {
            client_secret: self.secret(&field("client_secret"), secret, stored)?,
            token_url: given.token_url,
            client_id: given.client_id,
            client_auth: given.client_auth,
            scopes: given.scopes,
            params: given.params,
        })
    }

    fn certificate(&self, given: ClientCertificateSettings) -> Result<ClientCertificate, Problem> {
        let field = "credentials.client_certificate";
        let stored = self.stored.client_certificate.as_ref();
        let stored_key = stored.map(|old| &old.key);
        let client = ClientCertificate {
            key: self.secret(&format!("{field}.key"), given.key.as_deref(), stored_key)?,
            certificate: given.certificate,
        };
        if Some(&client) != stored {
            let key = self.cipher.decrypt(&client.key);
            let parsed = key.and_then(|key| parse_client_certificate(&client.certificate, &key));
            let parsed = parsed.map_err(|error| Problem::invalid_field(field, error))?;
            let expiry = parsed
                .cert
                .first()
                .and_then(|first| certificate_expiry(first).ok());
            if let Some(expiry) = expiry.filter(|expiry| *expiry < self.now) {
                return Err(Problem::invalid_field(
                    field,
                    format!("`certificate` expired at {expiry}"),
                ));
            }
        }
        Ok(client)
    }

    /// Returns the stored form of a secret: of `given`, or of `stored` if that is omitted or
    /// masked.
    fn secret(
        &self,
        field: &str,
        given: Option<&str>,
        stored: Option<&StoredSecret>,
    ) -> Result<StoredSecret, Problem> {
        let encrypted = match (given.filter(|text| *text != MASK), stored, self.changed_url) {
            (Some(""), ..) => return Err(Problem::invalid_field(field, "must not be empty")),
            (Some(secret), ..) => self.cipher.encrypt(secret),
            (None, Some(stored), None) => self.cipher.reencrypt(stored),
            (None, Some(_), Some(url)) => {
                let reason = format!("must be given again or removed, because `{url}` has changed");
                return Err(Problem::invalid_field(field, reason));
            }
            (None, None, _) => {
                return Err(Problem::invalid_field(
                    field,
                    "is required; no value is stored",
                ));
            }
        };
        encrypted.map_err(|error| {
            Problem::new(
                Kind::Fault,
                format!("cannot generate random numbers: {error}"),
            )
        })
    }
}
