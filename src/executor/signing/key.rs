//! The format in which an application's webhook signing keys are stored in the replicated state.

use serde::{Deserialize, Serialize};

use super::master_keys::MasterKeys;
use super::secret::Secret;
use crate::model::Time;
use crate::state::SIGNING_KEYS_MEMO_PREFIX;

/// Maximum number of signing keys per application. Each adds a signature to every request's
/// `webhook-signature` header.
pub const KEYS_MAX: usize = 4;
/// A stored signing key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Key {
    /// The key's id; see [`Secret::fingerprint`].
    pub id: String,
    /// The secret as stored: encrypted if a master key is configured.
    kept: String,
    /// Creation time.
    pub made: Time,
    /// Who created the key.
    pub by: String,
    /// Expiry time, from which the key no longer signs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends: Option<Time>,
}

impl Key {
    /// Creates a key, encrypting its secret if there is a master key.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn new(
        secret: &Secret,
        (app, master_keys): (&str, &MasterKeys),
        (made, by): (Time, String),
    ) -> Result<Key, getrandom::Error> {
        Ok(Key {
            id: secret.fingerprint(),
            kept: master_keys.encrypt(app, secret.text())?,
            made,
            by,
            ends: None,
        })
    }

    /// Returns whether the key has not expired at `now`.
    pub fn is_active(&self, now: Time) -> bool {
        self.ends.is_none_or(|end| end > now)
    }

    /// Decrypts the secret. Returns `None` if this node lacks the master key.
    pub fn secret(&self, app: &str, master_keys: &MasterKeys) -> Option<Secret> {
        Secret::parse(&master_keys.decrypt(app, &self.kept)?).ok()
    }

    pub fn is_encrypted(&self, app: &str, master_keys: &MasterKeys) -> bool {
        master_keys.is_encrypted_with_current(app, &self.kept)
    }

    /// Re-encrypts the key with the current master key. Returns it unchanged if this node cannot
    /// decrypt it.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn reencrypt(self, app: &str, master_keys: &MasterKeys) -> Result<Key, getrandom::Error> {
        let Some(secret) = master_keys.decrypt(app, &self.kept) else {
            return Ok(self);
        };
        let kept = master_keys.encrypt(app, &secret)?;
        Ok(Key { kept, ..self })
    }
}

/// Returns the name under which an application's signing keys are stored in the replicated state.
pub fn memo_of(app: &str) -> String {
    format!("{SIGNING_KEYS_MEMO_PREFIX}{app}")
}

/// Parses an application's signing keys from their stored JSON text.
pub fn parse_keys(text: &str) -> Result<Vec<Key>, serde_json::Error> {
    serde_json::from_str(text)
}

/// Serialises an application's signing keys for the replicated state. Returns `None` if there are
/// no keys, in which case nothing needs to be stored.
pub fn serialize_keys(keys: &[Key]) -> Option<String> {
    let text = (!keys.is_empty()).then(|| serde_json::to_string(keys));
    text.and_then(Result::ok)
}
