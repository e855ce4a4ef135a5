//! Serde helpers that render events as JSON with secrets masked. The output is for display only and
//! is never parsed back.

use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::Spec;

/// Serialises an encoded spec in decoded form, or as hex if it cannot be decoded.
pub(crate) fn spec<S: Serializer>(bytes: &Arc<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    match Spec::decode(bytes) {
        Ok(spec) => spec.serialize(serializer),
        Err(_) => hex(bytes, serializer),
    }
}

pub(crate) fn spec_or_none<S: Serializer>(
    bytes: &Option<Arc<[u8]>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match bytes {
        Some(bytes) => spec(bytes, serializer),
        None => serializer.serialize_none(),
    }
}

pub(crate) fn hex<S: Serializer>(
    bytes: &impl AsRef<[u8]>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let digits = bytes.as_ref().iter().map(|byte| format!("{byte:02x}"));
    serializer.serialize_str(&digits.collect::<String>())
}

/// Some of the headers whose values are always masked. See [`is_secret`] for the full rule.
pub const HEADERS_MASKED: [&str; 3] = ["authorization", "cookie", "x-api-key"];
/// The placeholder for a masked value.
pub const MASK: &str = "***";

/// Substrings that mark a header name as carrying a credential.
const CREDENTIAL_SUBSTRINGS: [&str; 9] = [
    "authorization",
    "cookie",
    "credential",
    "key",
    "passwd",
    "password",
    "secret",
    "signature",
    "token",
];
/// This header's value is shown unmasked. Its name contains "key", which normally marks a
/// credential, but it only identifies a request.
const IDEMPOTENCY_HEADER: &str = "idempotency-key";

/// Returns whether the header name suggests a credential. Such values are masked in output and are
/// never sent to a host other than the original one.
pub fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_known_secret = HEADERS_MASKED.contains(&name.as_str()) || name.ends_with("auth");
    let has_credential_substring = || CREDENTIAL_SUBSTRINGS.iter().any(|part| name.contains(part));
    is_known_secret || (has_credential_substring() && !name.ends_with(IDEMPOTENCY_HEADER))
}

/// The prefix of webhook signing secrets. Lets secret scanners detect a leaked one.
pub const SIGNING_SECRET: &str = "whsec_";

/// Returns the text of a memo with signing secrets masked.
pub(crate) fn mask_signing_secrets(text: &str) -> String {
    let mut parts = text.split(SIGNING_SECRET);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |output, part| {
        let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
        output + SIGNING_SECRET + MASK + part.trim_start_matches(is_base64)
    })
}

/// Returns the JSON text of an endpoint with its credentials masked.
pub(crate) fn mask_credentials(text: &str) -> String {
    let Ok(serde_json::Value::Object(mut fields)) = serde_json::from_str(text) else {
        return MASK.to_owned();
    };
    if let Some(credentials) = fields.get_mut("credentials") {
        *credentials = MASK.into();
    }
    serde_json::Value::Object(fields).to_string()
}

/// Serialises headers with credential values masked.
pub(crate) fn headers<S: Serializer>(
    headers: &BTreeMap<String, String>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let masked = headers.iter().map(|(name, value)| {
        let output = if is_secret(name) { MASK } else { value };
        (name, output)
    });
    serializer.collect_map(masked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_signing_secrets_in_memos() {
        let keys = r#"[{"kept":"whsec_ab+/c="},{"kept":"whsec_d","by":"x"}]"#;
        let masked = r#"[{"kept":"whsec_***"},{"kept":"whsec_***","by":"x"}]"#;
        assert_eq!(mask_signing_secrets(keys), masked);
        assert_eq!(mask_signing_secrets("{}"), "{}");
    }

    #[test]
    fn detects_credential_headers_by_name() {
        for secret in [
            "Authorization",
            "proxy-authorization",
            "Cookie",
            "X-API-Key",
            "apikey",
            "x-amz-security-token",
            "X-Gitlab-Token",
            "x-hub-signature-256",
            "client-secret",
            "X-Auth",
        ] {
            assert!(is_secret(secret), "{secret}");
        }
        for public in [
            "content-type",
            "accept",
            "x-shop",
            "x-author",
            "Idempotency-Key",
        ] {
            assert!(!is_secret(public), "{public}");
        }
    }
}
