//! Configured tokens and secrets, with constant-time comparison and rotation.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};
use subtle::ConstantTimeEq;
use tokio::sync::Notify;

/// A token or secret, stored as a hash so that it cannot be leaked by accident.
///
/// Several values can be valid at the same time, which allows rotation without downtime: add the
/// new value on every node, switch the clients, then remove the old one. Clones share the values.
#[derive(Clone)]
pub struct Credential(Arc<Shared>);

struct Shared {
    values: RwLock<Vec<blake3::Hash>>,
    shortest_chars: AtomicUsize,
    renewals: Notify,
}

impl Credential {
    /// Creates a credential from whitespace-separated values.
    pub fn new(text: &str) -> Credential {
        Credential(Arc::new(Shared {
            values: RwLock::new(hashes(text)),
            shortest_chars: shortest_chars(text).into(),
            renewals: Notify::new(),
        }))
    }

    /// Replaces the valid values. Blank text is ignored, so that a reload cannot disable
    /// authentication.
    pub fn renew(&self, text: &str) {
        let hashes = hashes(text);
        if !hashes.is_empty() {
            *self
                .0
                .values
                .write()
                .unwrap_or_else(PoisonError::into_inner) = hashes;
            self.0.shortest_chars.store(shortest_chars(text), Relaxed);
            self.0.renewals.notify_waiters();
        }
    }

    /// Returns whether `offered` is a valid value, in constant time.
    pub fn matches(&self, offered: &str) -> bool {
        self.contains(&blake3::hash(offered.as_bytes()))
    }

    /// Returns the length of the shortest valid value.
    pub(crate) fn shortest_chars(&self) -> usize {
        self.0.shortest_chars.load(Relaxed)
    }

    /// Notified whenever the values are replaced.
    pub(crate) fn renewals(&self) -> &Notify {
        &self.0.renewals
    }

    /// Whether a hash is that of a current value, in constant time.
    pub(crate) fn contains(&self, offered: &blake3::Hash) -> bool {
        let values = self.0.values.read().unwrap_or_else(PoisonError::into_inner);
        let found = values.iter().fold(subtle::Choice::from(0), |found, value| {
            found | value.as_bytes().ct_eq(offered.as_bytes())
        });
        found.into()
    }
}

fn shortest_chars(text: &str) -> usize {
    text.split_ascii_whitespace()
        .map(str::len)
        .min()
        .unwrap_or(0)
}

fn hashes(text: &str) -> Vec<blake3::Hash> {
    text.split_ascii_whitespace()
        .map(|value| blake3::hash(value.as_bytes()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_each_value_until_removed() {
        let token = Credential::new("old\n");
        let in_use = token.clone();
        for (text, old, new) in [
            ("old\nnew\n", true, true),
            ("new", false, true),
            (" \n", false, true),
        ] {
            token.renew(text);
            let accepted = (in_use.matches("old"), in_use.matches("new"));
            assert_eq!(accepted, (old, new), "{text:?}");
            assert!(!in_use.matches("") && !in_use.matches("old new"));
        }
    }
}
