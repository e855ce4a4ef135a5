//! What callers prove themselves with.

use std::sync::{Arc, PoisonError, RwLock};
use subtle::ConstantTimeEq;
use tokio::sync::Notify;

/// A token or secret, as a hash; it cannot be shown by accident.
///
/// It may have several values side by side, so that it can be changed without a gap: the new one is
/// added on every node, callers switch, the old one is taken out. Clones share the values.
#[derive(Clone)]
pub struct Credential(Arc<Shared>);

struct Shared {
    values: RwLock<Vec<blake3::Hash>>,
    renewals: Notify,
}

impl Credential {
    /// Values are separated by white space.
    pub fn new(text: &str) -> Credential {
        Credential(Arc::new(Shared {
            values: RwLock::new(hashes(text)),
            renewals: Notify::new(),
        }))
    }

    /// Puts other values in place of these. A text without any changes nothing: what was closed
    /// does not open by itself.
    pub fn renew(&self, text: &str) {
        let hashes = hashes(text);
        if !hashes.is_empty() {
            *self
                .0
                .values
                .write()
                .unwrap_or_else(PoisonError::into_inner) = hashes;
            self.0.renewals.notify_waiters();
        }
    }

    /// Takes the same time whatever is offered.
    pub fn matches(&self, offered: &str) -> bool {
        self.contains(&blake3::hash(offered.as_bytes()))
    }

    /// Notified whenever the values are replaced.
    pub(super) fn renewals(&self) -> &Notify {
        &self.0.renewals
    }

    /// Whether a hash is that of a current value, in constant time.
    pub(super) fn contains(&self, offered: &blake3::Hash) -> bool {
        let values = self.0.values.read().unwrap_or_else(PoisonError::into_inner);
        let fits = values.iter().fold(subtle::Choice::from(0), |fits, value| {
            fits | value.as_bytes().ct_eq(offered.as_bytes())
        });
        fits.into()
    }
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
    fn each_value_is_accepted_until_it_is_taken_out() {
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
