//! Memos: small replicated metadata entries, such as a bridge's offset.
//!
//! Writes are compare-and-swap on the memo's version, which is the log index of its last change.
//! The handler treats the text as opaque.

use std::sync::Arc;

use crate::model::limits::{MEMO_BYTES_MAX, MEMOS_MAX};
use crate::model::{KeepMemo, Outcome, Refusal};
use crate::state::apply::State;
use crate::state::records::{EntryContext, Memo, revoked_leases};

impl State {
    /// Writes or deletes a memo if `if_version` matches (0 if it must not exist). The new version
    /// is the entry's log index.
    pub(super) fn write_memo(&mut self, entry: EntryContext, event: KeepMemo) -> Outcome {
        let existing = self.memos.get(&event.name);
        if existing.map_or(0, |memo| memo.version) != event.if_version {
            return Outcome::Refused(Refusal::MemoChanged);
        }
        let Some(text) = event.text else {
            self.memos.remove(&event.name);
            return Outcome::Folded;
        };
        // Revoked leases are bounded by the number of leases, and must not crowd out tokens or settings.
        let count = || self.memos.len() - revoked_leases::entries(&self.memos).count();
        if text.len() > MEMO_BYTES_MAX || existing.is_none() && count() >= MEMOS_MAX {
            return Outcome::Refused(Refusal::MemosFull);
        }
        let version = entry.index;
        self.memos.insert(event.name, Memo { version, text });
        Outcome::Folded
    }

    /// Returns all memos, sorted by name.
    pub fn memos(&self) -> impl Iterator<Item = (&Arc<str>, &Memo)> {
        self.memos.iter()
    }

    pub fn memo(&self, name: &str) -> Option<&Memo> {
        self.memos.get(name)
    }
}
