//! Memos: short texts that the cluster keeps for whoever wrote them, such as how far a bridge has come.
//!
//! The fold does not read them. It sees to it that nobody writes over what he has not read: each has a
//! version, the log index of its last change.

use std::sync::Arc;

use crate::model::limits::{MEMO_BYTES_MAX, MEMOS_MAX};
use crate::model::{KeepMemo, Outcome, Refusal};
use crate::state::fold::State;
use crate::state::records::{Entry, Memo, revoked};

impl State {
    /// The version is then that of this entry.
    pub(super) fn keep_memo(&mut self, entry: Entry, event: KeepMemo) -> Outcome {
        let held = self.memos.get(&event.name);
        if held.map_or(0, |memo| memo.version) != event.if_version {
            return Outcome::Refused(Refusal::MemoChanged);
        }
        let Some(text) = event.text else {
            self.memos.remove(&event.name);
            return Outcome::Folded;
        };
        // Revoked leases are bounded by the number of leases, and must not crowd out tokens or settings.
        let count = || self.memos.len() - revoked::entries(&self.memos).count();
        if text.len() > MEMO_BYTES_MAX || held.is_none() && count() >= MEMOS_MAX {
            return Outcome::Refused(Refusal::MemosFull);
        }
        let version = entry.index;
        self.memos.insert(event.name, Memo { version, text });
        Outcome::Folded
    }

    /// Every memo by name.
    pub fn memos(&self) -> impl Iterator<Item = (&Arc<str>, &Memo)> {
        self.memos.iter()
    }

    /// A memo by its name.
    pub fn memo(&self, name: &str) -> Option<&Memo> {
        self.memos.get(name)
    }
}
