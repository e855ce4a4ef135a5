//! Webhook signatures, following Standard Webhooks 1.0.0 (`v1`).
//!
//! An application has up to four signing keys, so that keys can be rotated without interruption:
//! every unexpired key signs each request. An application's keys are stored in one replicated
//! memo.
//!
//! * `secret.rs`: HMAC signing and verification.
//! * `master_keys.rs`: encryption of secrets with the master keys.
//! * `key.rs`: the stored format of the keys.
//! * `keyring.rs`: the cache of decrypted keys used by deliveries.

mod key;
mod keyring;
mod master_keys;
mod secret;

pub use key::{KEYS_MAX, Key, memo_of, parse_keys, serialize_keys};
pub use keyring::Keyring;
pub(crate) use keyring::KeyringError;
pub use master_keys::{MASTER_CHARS_MIN, MasterKeys};
pub use secret::{InvalidSecret, Secret};
