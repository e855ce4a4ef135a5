//! Small replicated values (`Memo`), such as a bridge's offset.
//!
//! Writes are compare-and-swap on the memo's version, which is the log index of its last change.
//! The text is opaque, except for notification rules and the policies that decide the flows of tasks.

use std::sync::Arc;

use crate::model::limits::{MEMO_BYTES_MAX, MEMOS_MAX};
use crate::model::{
    Endpoint, KeepMemo, Level, MemoKind, Outcome, Refusal, RuleId, ScheduleLimits, TIMING_MEMO,
};
use crate::state::apply::State;
use crate::state::record::{EntryContext, Memo};

/// An application's signing keys are stored under this prefix followed by its name.
pub const SIGNING_KEYS_MEMO_PREFIX: &str = MemoKind::SigningKeys.prefix();
/// An application that takes a 202 for a success has a memo under this prefix followed by its name.
pub(crate) const DONE_ON_202_MEMO_PREFIX: &str = "done-on-202.";

impl State {
    /// Writes or deletes a memo if its version equals `if_version` (0 if it must not
    /// exist yet). The new version is the current log index.
    pub(super) fn write_memo(&mut self, entry: EntryContext, event: KeepMemo) -> Outcome {
        let existing = self.memos.get(&event.name);
        if existing.map_or(0, |memo| memo.version) != event.if_version {
            return Outcome::Refused(Refusal::MemoChanged);
        }
        let rule = RuleId::of_memo(&event.name, RuleId::RULE_PREFIX).map(|(id, _)| id);
        let old_rule = rule
            .as_ref()
            .and_then(|id| Some(self.memos.rules().get(id)?.rule.clone()));
        let version = entry.index;
        match event.text {
            None => drop(self.memos.remove(&event.name)),
            Some(text) if self.memo_fits(&event.name, &text) => {
                self.memos
                    .insert(event.name.clone(), Memo { version, text });
            }
            Some(_) => return Outcome::Refused(Refusal::MemosFull),
        }
        self.on_memo_changed(&event.name);
        if let Some(id) = rule {
            self.on_rule_changed(entry, &id, old_rule);
        }
        Outcome::Folded
    }

    /// Returns whether writing `text` keeps the memos within their limits. A memo that
    /// does not grow always fits, even if its kind was over the limit when the feature level rose.
    pub(super) fn memo_fits(&self, name: &str, text: &str) -> bool {
        if text.len() > MEMO_BYTES_MAX {
            return false;
        }
        if name == TIMING_MEMO {
            return true;
        }
        let existing = self.memos.get(name);
        if self.core.level < Level::FLOWS {
            let counts = MemoKind::ALL.map(|kind| self.memos.usage(kind).count);
            return existing.is_some() || counts.iter().sum::<usize>() < MEMOS_MAX;
        }
        let kind = MemoKind::of(name);
        let usage = self.memos.usage(kind);
        let limit = kind.limit();
        let growth = match existing {
            Some(memo) => text.len().saturating_sub(memo.text.len()),
            None if usage.count >= limit.count => return false,
            None => name.len() + text.len(),
        };
        growth == 0 || usage.bytes + growth <= limit.bytes
    }

    fn on_memo_changed(&mut self, name: &str) {
        self.table.flows.update_policy(name, self.memos.get(name));
        if name == ScheduleLimits::MEMO {
            self.load_schedule_limits();
        }
        let endpoint = Endpoint::parse_memo_name(name).map(|(app, _)| app);
        let app = endpoint
            .or_else(|| name.strip_prefix(SIGNING_KEYS_MEMO_PREFIX))
            .or_else(|| name.strip_prefix(DONE_ON_202_MEMO_PREFIX));
        self.reconfigured_apps.extend(app.map(Arc::from));
    }

    /// Returns all memos, sorted by name.
    pub fn memos(&self) -> impl Iterator<Item = (&Arc<str>, &Memo)> {
        self.memos.iter()
    }

    /// Returns the memos of one kind, sorted by name.
    pub(crate) fn memos_of(&self, kind: MemoKind) -> impl Iterator<Item = (&Arc<str>, &Memo)> {
        self.memos.with_prefix(kind.prefix())
    }

    pub(crate) fn memo_count(&self, kind: MemoKind) -> usize {
        self.memos.usage(kind).count
    }

    /// Returns the memos that store an API token called `name`.
    pub(crate) fn token_memos(&self, name: &str) -> impl Iterator<Item = (&Arc<str>, &Memo)> {
        self.memos.tokens_named(name)
    }

    pub fn memo(&self, name: &str) -> Option<&Memo> {
        self.memos.get(name)
    }
}
