//! The cluster secret. It may have several values, so that it can be rotated node by node: all are
//! accepted, and they are tried in order.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use subtle::ConstantTimeEq;

use crate::model::NodeId;

/// Maximum number of values in the cluster secret. Each enlarges the handshake, and a rotation
/// needs only two.
pub(super) const SECRET_VALUES_MAX: usize = 4;
/// Maximum number of peers for which this node remembers which cluster secret to try next. When it
/// is exceeded, all guesses restart at the first value.
///
/// During a rotation the secret has several values, and with version 1 of the peer protocol this
/// node must guess which one a connecting peer knows.
const MAX_LEGACY_DIALERS: usize = 256;

/// The key derived from one value of the secret, or `None` if no secret is configured.
#[derive(Clone, Copy)]
pub(super) struct SecretKey(Option<[u8; 32]>);

impl SecretKey {
    /// Computes the MAC that proves knowledge of the secret to a peer. It covers `parts`, the
    /// handshake's messages, so it cannot be reused in another handshake.
    pub(super) fn proof(&self, parts: &[&[u8]]) -> [u8; 32] {
        let Some(key) = &self.0 else { return [0; 32] };
        let mut hasher = blake3::Hasher::new_keyed(key);
        for part in parts {
            hasher.update(part);
        }
        *hasher.finalize().as_bytes()
    }

    /// Returns the password for the key exchange: all zeros if no secret is configured.
    pub(super) fn bytes(&self) -> [u8; 32] {
        self.0.unwrap_or_default()
    }
}

/// The shared secret with which nodes authenticate each other. During a rotation it has several
/// values, and a key is derived from each. Clones share the keys.
#[derive(Clone)]
pub(crate) struct ClusterSecret(Arc<Inner>);

struct Inner {
    /// One key per value of the secret. Never empty.
    keys: RwLock<Arc<[SecretKey]>>,
    /// The number of failed handshakes of each peer that connects with version 1 of the peer
    /// protocol. It selects which of the secret's keys to try with that peer next.
    legacy_failures: Mutex<BTreeMap<NodeId, usize>>,
    require_signing: Arc<AtomicBool>,
}

impl Default for ClusterSecret {
    fn default() -> ClusterSecret {
        ClusterSecret::new(None)
    }
}

impl ClusterSecret {
    /// Creates the secret from `text`, which lists its accepted values separated by whitespace.
    pub(crate) fn new(text: Option<&str>) -> ClusterSecret {
        ClusterSecret::require_signing(text, Arc::default())
    }

    /// Like [`ClusterSecret::new`], but once `required` is set, the handshake rejects peers that do
    /// not sign their messages.
    pub(crate) fn require_signing(text: Option<&str>, required: Arc<AtomicBool>) -> ClusterSecret {
        let keys = text.and_then(derive_keys);
        ClusterSecret(Arc::new(Inner {
            keys: RwLock::new(keys.unwrap_or_else(|| Arc::new([SecretKey(None)]))),
            legacy_failures: Mutex::default(),
            require_signing: required,
        }))
    }

    /// Replaces the secret's accepted values for future handshakes. Empty text is ignored, so a
    /// reload cannot disable authentication.
    pub(super) fn reload(&self, text: &str) {
        let Some(keys) = derive_keys(text) else {
            return;
        };
        *self.0.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
    }

    pub(super) fn requires_signing(&self) -> bool {
        self.0.require_signing.load(Ordering::SeqCst)
    }

    pub(super) fn keys(&self) -> Arc<[SecretKey]> {
        let keys = self.0.keys.read().unwrap_or_else(PoisonError::into_inner);
        keys.clone()
    }

    /// Returns the key, among those of the cluster secret, with which a peer computed `proof` over
    /// the handshake messages `parts`, or `None` if no key matches.
    pub(super) fn find_key(&self, proof: &[u8; 32], parts: &[&[u8]]) -> Option<SecretKey> {
        let keys = self.keys();
        let matches_proof = |key: &&SecretKey| bool::from(key.proof(parts).ct_eq(proof));
        keys.iter().find(matches_proof).copied()
    }

    /// Returns the key to try with a peer that connects using version 1 of the peer protocol. In
    /// that version the accepting node proves the secret first, so it has to guess which of the
    /// secret's values the peer knows.
    pub(super) fn legacy_key(&self, dialer: NodeId) -> SecretKey {
        let keys = self.keys();
        let legacy_failures = self
            .0
            .legacy_failures
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        keys[legacy_failures.get(&dialer).unwrap_or(&0) % keys.len()]
    }

    /// Switches to the next value of the secret for a peer that uses version 1 of the peer
    /// protocol. Called when the last guess failed: the peer disconnected or proved a different
    /// value.
    pub(super) fn advance_legacy_key(&self, dialer: NodeId) {
        let mut legacy_failures = self
            .0
            .legacy_failures
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if legacy_failures.len() >= MAX_LEGACY_DIALERS {
            legacy_failures.clear();
        }
        let failures = legacy_failures.entry(dialer).or_default();
        *failures = failures.wrapping_add(1);
    }
}

fn derive_keys(text: &str) -> Option<Arc<[SecretKey]>> {
    let key = |value: &str| {
        let key = blake3::derive_key("horolog peer handshake v1", value.as_bytes());
        SecretKey(Some(key))
    };
    let values = text.split_ascii_whitespace();
    let keys: Arc<[SecretKey]> = values.clone().take(SECRET_VALUES_MAX).map(key).collect();
    if values.count() > SECRET_VALUES_MAX {
        tracing::warn!("only the first {SECRET_VALUES_MAX} values of the cluster secret are used");
    }
    (!keys.is_empty()).then_some(keys)
}
