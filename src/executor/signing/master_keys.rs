//! Encrypts signing secrets at rest (log, store, snapshots and backups) if a master key is
//! configured.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// Minimum length of a master key. No slow key derivation is applied to it, so it must itself be
/// long enough to resist guessing.
pub const MASTER_CHARS_MIN: usize = 32;
/// Prefix of an encrypted secret.
const ENCRYPTED_PREFIX: &str = "sealed_";
/// Context string for deriving the encryption key from a master key.
const KDF_CONTEXT: &str = "horolog 2026 secrets of signing keys at rest";

/// The master keys that encrypt signing secrets at rest. The first one is used to encrypt and any
/// of them can decrypt, which allows key rotation.
#[derive(Default)]
pub struct MasterKeys(Vec<LessSafeKey>);

impl MasterKeys {
    /// Derives the keys from a whitespace-separated list of master keys.
    pub fn new(masters: &str) -> MasterKeys {
        let derived = |master: &str| {
            let key = blake3::derive_key(KDF_CONTEXT, master.as_bytes());
            // Cannot fail: the derived key has the required length.
            UnboundKey::new(&CHACHA20_POLY1305, &key).map(LessSafeKey::new)
        };
        let masters = masters.split_ascii_whitespace();
        MasterKeys(masters.flat_map(derived).collect())
    }

    /// Returns the stored form of an application's secret: encrypted, or unchanged if there is no
    /// master key.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn encrypt(&self, app: &str, secret: &str) -> Result<String, getrandom::Error> {
        let Some(key) = self.0.first() else {
            return Ok(secret.to_owned());
        };
        let mut nonce = [0; NONCE_LEN];
        getrandom::fill(&mut nonce)?;
        let mut bytes = secret.as_bytes().to_vec();
        let aad = Aad::from(app.as_bytes());
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut bytes)
            .map_err(|_| getrandom::Error::UNEXPECTED)?;
        let ciphertext = [&nonce[..], &bytes].concat();
        Ok(format!("{ENCRYPTED_PREFIX}{}", STANDARD.encode(ciphertext)))
    }

    /// Returns the secret from its stored form, or `None` if this node lacks the master key that
    /// encrypted it.
    pub fn decrypt(&self, app: &str, stored: &str) -> Option<String> {
        match stored.strip_prefix(ENCRYPTED_PREFIX) {
            None => Some(stored.to_owned()),
            Some(_) => self.0.iter().find_map(|key| decrypt_with(key, app, stored)),
        }
    }

    /// Returns whether the stored secret is encrypted with the current master key.
    pub fn is_encrypted_with_current(&self, app: &str, stored: &str) -> bool {
        self.0
            .first()
            .is_some_and(|key| decrypt_with(key, app, stored).is_some())
    }
}

fn decrypt_with(key: &LessSafeKey, app: &str, stored: &str) -> Option<String> {
    let mut bytes = STANDARD
        .decode(stored.strip_prefix(ENCRYPTED_PREFIX)?)
        .ok()?;
    let (nonce, ciphertext) = bytes.split_at_mut_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let plaintext = key.open_in_place(nonce, Aad::from(app.as_bytes()), ciphertext);
    String::from_utf8(plaintext.ok()?.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decrypts_only_with_right_key_and_application() {
        let old = MasterKeys::new("old");
        let both = MasterKeys::new("new old");
        let encrypted = old.encrypt("shop", "whsec_abc").unwrap();
        assert!(!encrypted.contains("whsec_abc"), "{encrypted}");
        assert_ne!(old.encrypt("shop", "whsec_abc").unwrap(), encrypted);
        for (keys, app, plaintext) in [
            (&old, "shop", Some("whsec_abc")),
            (&both, "shop", Some("whsec_abc")),
            (&old, "bank", None),
            (&MasterKeys::new("new"), "shop", None),
            (&MasterKeys::default(), "shop", None),
        ] {
            assert_eq!(keys.decrypt(app, &encrypted).as_deref(), plaintext);
        }
        assert!(
            old.is_encrypted_with_current("shop", &encrypted)
                && !both.is_encrypted_with_current("shop", &encrypted)
        );
        assert_eq!(old.decrypt("shop", "sealed_AAAA"), None);
    }

    #[test]
    fn stores_plaintext_without_master_key() {
        let none = MasterKeys::default();
        let stored = none.encrypt("shop", "whsec_abc").unwrap();
        assert_eq!(none.decrypt("shop", &stored).as_deref(), Some("whsec_abc"));
        assert_eq!(
            MasterKeys::new("new").decrypt("shop", &stored),
            Some(stored.clone())
        );
        assert!(!MasterKeys::new("new").is_encrypted_with_current("shop", &stored));
    }
}
