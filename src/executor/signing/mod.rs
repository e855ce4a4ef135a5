//! Webhook signatures, following Standard Webhooks 1.0.0 (`v1`).
//!
//! An application has up to four signing keys, so that keys can be rotated without interruption:
//! every unexpired key signs each request. An application's keys are stored in one replicated
//! memo.
//!
//! * `hmac_secret.rs`: HMAC signing and verification.
//! * `encryption_at_rest.rs`: encryption of secrets with the master keys.
//! * `stored_keys.rs`: the stored format of the keys.
//! * `key_cache.rs`: the cache of decrypted keys used by deliveries.

mod encryption_at_rest;
mod hmac_secret;
mod key_cache;
mod stored_keys;

pub use encryption_at_rest::{MASTER_CHARS_MIN, MasterKeys};
pub use hmac_secret::{InvalidSecret, Secret};
pub(crate) use key_cache::KeyError;
pub use key_cache::Keyring;
pub use stored_keys::{KEYS_MAX, Key, memo_of, parse_keys, serialize_keys};
