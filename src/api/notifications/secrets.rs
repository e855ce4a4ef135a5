//! Converts between a rule's secrets in a request and their stored, encrypted form.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

use crate::api::types::problem::{Kind, Problem};
use crate::executor::credentials::{SecretCipher, StoredSecret};
use crate::executor::rule_secrets::{RuleSecrets, SignatureScheme};
use crate::model::{MASK, NotificationRule, is_secret};

/// The signature that a chat bot requires.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = BotSignature)]
pub struct SignatureSettings {
    pub scheme: SignatureScheme,
    /// Shown as `***`. Sending that back keeps it.
    pub secret: String,
}

/// A rule's headers and signature, with the secrets in plain text.
#[derive(Clone, Default, PartialEq)]
pub(super) struct RevealedSecrets {
    pub headers: BTreeMap<String, String>,
    pub signature: Option<SignatureSettings>,
}

impl RevealedSecrets {
    /// Converts each stored secret with `reveal`, and leaves out those for which that fails.
    pub fn of(
        rule: &NotificationRule,
        reveal: impl Fn(&StoredSecret) -> Option<String>,
    ) -> RevealedSecrets {
        let secrets = RuleSecrets::decode(rule.secrets.as_deref()).unwrap_or_default();
        let mut headers = rule.headers.clone();
        for (name, secret) in secrets.headers {
            headers.extend(reveal(&secret).map(|value| (name, value)));
        }
        let signature = secrets.signature.and_then(|(scheme, secret)| {
            let secret = reveal(&secret)?;
            Some(SignatureSettings { scheme, secret })
        });
        RevealedSecrets { headers, signature }
    }

    /// Replaces each `***` with the value in `stored`.
    pub fn unmask(&mut self, stored: &RevealedSecrets) -> Result<(), Problem> {
        let missing = |field: &str, name: &str| {
            let reason =
                format!("{name} has no stored value for this host and master key; give it again");
            Problem::invalid_field(field, reason)
        };
        for (name, value) in &mut self.headers {
            if value == MASK && is_secret(name) {
                let kept = stored.headers.get(name);
                value.clone_from(kept.ok_or_else(|| missing("headers", &format!("{name:?}")))?);
            }
        }
        if let Some(signature) = self.signature.as_mut().filter(|given| given.secret == MASK) {
            let kept = stored.signature.as_ref().map(|kept| &kept.secret);
            (signature.secret).clone_from(kept.ok_or_else(|| missing("signature", "the secret"))?);
        }
        Ok(())
    }

    /// Stores the headers and the signature in `rule`, with the secrets encrypted.
    pub fn encrypt_into(
        self,
        rule: &mut NotificationRule,
        cipher: &SecretCipher,
    ) -> Result<(), Problem> {
        let encrypt = |secret: &str| {
            let fault = |error| format!("cannot generate random numbers: {error}");
            (cipher.encrypt(secret)).map_err(|error| Problem::new(Kind::Fault, fault(error)))
        };
        let mut secrets = RuleSecrets::default();
        rule.headers.clear();
        for (name, value) in self.headers {
            if is_secret(&name) {
                secrets.headers.insert(name, encrypt(&value)?);
            } else {
                rule.headers.insert(name, value);
            }
        }
        if let Some(signature) = self.signature {
            secrets.signature = Some((signature.scheme, encrypt(&signature.secret)?));
        }
        rule.secrets = secrets.encode();
        Ok(())
    }
}

/// Returns whether all of a rule's secrets are encrypted with the current master key, or `None` if
/// it has none.
pub(super) fn is_encrypted(rule: &NotificationRule, cipher: &SecretCipher) -> Option<bool> {
    if rule.headers.keys().any(|name| is_secret(name)) {
        return Some(false);
    }
    let secrets = RuleSecrets::decode(Some(rule.secrets.as_deref()?)).ok()?;
    let is_current = |secret: &StoredSecret| secret.is_encrypted() && cipher.is_current(secret);
    Some(secrets.all().all(is_current))
}
