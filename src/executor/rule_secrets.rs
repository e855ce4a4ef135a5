//! The secrets of a notification rule: its secret headers, and the key of a chat bot's signature.
//!
//! They are encrypted like an endpoint's. Each notification carries them in a reserved header that
//! is never sent, so it can still be delivered after its rule has changed or was deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::credentials::{CredentialsError, SecretCipher, StoredSecret};
use super::signing::MasterKeys;
use crate::model::{Body, Http, Time};

/// Unknown fields are an error, so that a node never delivers with only a part of them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RuleSecrets {
    pub headers: BTreeMap<String, StoredSecret>,
    pub signature: Option<(SignatureScheme, StoredSecret)>,
}

/// How a chat bot expects its requests to be signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignatureScheme {
    /// `timestamp` and `sign` in the query.
    Dingtalk,
    /// `timestamp` and `sign` in the body. Also for Lark.
    Feishu,
}

impl RuleSecrets {
    /// Returns the cipher for the rule that `marker` names, whose notifications belong to `app`.
    pub fn cipher(master_keys: Arc<MasterKeys>, app: &str, marker: &str) -> SecretCipher {
        let name = marker.split('/').next().unwrap_or_default();
        SecretCipher::new(master_keys, app, &format!("rule/{name}"))
    }

    /// The inverse of [`RuleSecrets::encode`].
    pub fn decode(text: Option<&str>) -> Result<RuleSecrets, CredentialsError> {
        let Some(text) = text else {
            return Ok(RuleSecrets::default());
        };
        let json = STANDARD
            .decode(text)
            .map_err(|_| CredentialsError::Format)?;
        serde_json::from_slice(&json).map_err(|_| CredentialsError::Format)
    }

    /// Returns a valid header value, or `None` if there are no secrets.
    pub fn encode(&self) -> Option<String> {
        self.all().next()?;
        Some(STANDARD.encode(serde_json::json!(self).to_string()))
    }

    pub fn all(&self) -> impl Iterator<Item = &StoredSecret> {
        let key = self.signature.iter().map(|(_, secret)| secret);
        self.headers.values().chain(key)
    }
}

impl SignatureScheme {
    /// Signs a request that is sent at `now`. Both bots accept a signature for an hour.
    pub fn sign(self, http: &mut Http, secret: &str, now: Time) {
        let digest = |key: &str, message: &str| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
            STANDARD.encode(hmac::sign(&key, message.as_bytes()))
        };
        match (self, &mut http.body) {
            (SignatureScheme::Dingtalk, _) => {
                let sign = digest(secret, &format!("{}\n{secret}", now.0));
                let sign = utf8_percent_encode(&sign, NON_ALPHANUMERIC);
                let url = http.url.split('#').next().unwrap_or_default();
                let separator = if url.contains('?') { '&' } else { '?' };
                http.url = format!("{url}{separator}timestamp={}&sign={sign}", now.0);
            }
            (SignatureScheme::Feishu, Body::Json(body)) if body.starts_with('{') => {
                let seconds = now.0 / 1_000;
                let sign = digest(&format!("{seconds}\n{secret}"), "");
                let is_empty = body[1..].trim_start().starts_with('}');
                let comma = if is_empty { "" } else { "," };
                body.insert_str(
                    1,
                    &format!(r#""timestamp":"{seconds}","sign":"{sign}"{comma}"#),
                );
            }
            (SignatureScheme::Feishu, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values were computed with Python's `hmac`.
    #[test]
    fn signs_as_the_bots_expect() {
        let signed = |scheme: SignatureScheme| {
            let mut http = Http {
                url: "https://bot.example/send?access_token=t".into(),
                body: Body::Json(r#"{"a":1}"#.into()),
                ..Http::default()
            };
            scheme.sign(&mut http, "SECabc", Time(1_790_000_000_123));
            http
        };
        assert_eq!(
            signed(SignatureScheme::Dingtalk).url,
            "https://bot.example/send?access_token=t&timestamp=1790000000123&sign=Vl5ykPuFzLPaEQGkK9OJZwZfd1DuCLpmzj%2BwMJF6B8Q%3D"
        );
        let body = r#"{"timestamp":"1790000000","sign":"ndujpZkyNsbwTdRqfTMHGIkyKDvd7TVbeYYnrTsmW4k=","a":1}"#;
        assert_eq!(
            signed(SignatureScheme::Feishu).body,
            Body::Json(body.into())
        );
    }
}
