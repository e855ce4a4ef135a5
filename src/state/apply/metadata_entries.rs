//! Small replicated metadata entries (`Memo`), such as a bridge's offset.
//!
//! Writes are compare-and-swap on the entry's version, which is the log index of its last change.
//! The text is opaque, except for the policies that decide the flows of tasks.

use std::sync::Arc;

use crate::model::limits::{MEMO_BYTES_MAX, MEMOS_MAX};
use crate::model::{Endpoint, KeepMemo, Outcome, Refusal, TIMING_MEMO};
use crate::state::apply::State;
use crate::state::records::{EntryContext, Memo, revoked_leases};

/// An application's signing keys are stored under this prefix followed by its name.
pub const SIGNING_KEYS_MEMO_PREFIX: &str = "keys.";

impl State {
    /// Writes or deletes a metadata entry if its version equals `if_version` (0 if it must not
    /// exist yet). The new version is the current log index.
    pub(super) fn write_memo(&mut self, entry: EntryContext, event: KeepMemo) -> Outcome {
        let existing = self.memos.get(&event.name);
        if existing.map_or(0, |memo| memo.version) != event.if_version {
            return Outcome::Refused(Refusal::MemoChanged);
        }
        let Some(text) = event.text else {
            self.memos.remove(&event.name);
            self.on_memo_changed(&event.name);
            return Outcome::Folded;
        };
        // Count the metadata entries towards their limit, except those that record revoked worker
        // leases. Those could otherwise crowd out tokens or settings, and there are never more of
        // them than there were leases. The timing is exempt too, because every cluster needs it.
        let count = || {
            let timing = usize::from(self.memos.contains_key(TIMING_MEMO));
            self.memos.len() - timing - revoked_leases::entries(&self.memos).count()
        };
        let is_counted = existing.is_none() && &*event.name != TIMING_MEMO;
        if text.len() > MEMO_BYTES_MAX || is_counted && count() >= MEMOS_MAX {
            return Outcome::Refused(Refusal::MemosFull);
        }
        let version = entry.index;
        self.memos
            .insert(event.name.clone(), Memo { version, text });
        self.on_memo_changed(&event.name);
        Outcome::Folded
    }

    fn on_memo_changed(&mut self, name: &str) {
        self.table.flows.update_policy(name, self.memos.get(name));
        let endpoint = Endpoint::parse_memo_name(name).map(|(app, _)| app);
        let app = endpoint.or_else(|| name.strip_prefix(SIGNING_KEYS_MEMO_PREFIX));
        self.reconfigured_apps.extend(app.map(Arc::from));
    }

    /// Returns all metadata entries, sorted by name.
    pub fn memos(&self) -> impl Iterator<Item = (&Arc<str>, &Memo)> {
        self.memos.iter()
    }

    pub fn memo(&self, name: &str) -> Option<&Memo> {
        self.memos.get(name)
    }
}
