//! The memos, with what is derived from them: their hash, the usage of each kind, an
//! index of tokens by name, and the notification rules. A write updates all of these without
//! visiting other memos.

use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Deref};
use std::sync::Arc;

use super::purged_ids::PurgeFloor;
use super::rule_table::RuleTable;
use super::state_hash::StateHash;
use super::{Memo, Memos, revoked_lease};
use crate::model::{MemoKind, MemoUsage, TIMING_MEMO, encode};

/// Dereferences to the entries by name, for reading.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MemoTable {
    entries: Memos,
    /// The sum of the hashes of all entries.
    hash: StateHash,
    usage: [MemoUsage; MemoKind::ALL.len()],
    /// The names of the entries that store the tokens with each name.
    tokens: BTreeMap<String, BTreeSet<Arc<str>>>,
    rules: RuleTable,
    purge_floor: PurgeFloor,
    /// The names that were written or deleted since the latest checkpoint began.
    unsaved: BTreeSet<Arc<str>>,
}

impl MemoTable {
    pub fn new(entries: Memos) -> MemoTable {
        let mut table = MemoTable {
            entries: Memos::new(),
            hash: StateHash::ZERO,
            usage: Default::default(),
            tokens: BTreeMap::new(),
            rules: RuleTable::default(),
            purge_floor: PurgeFloor::default(),
            unsaved: BTreeSet::new(),
        };
        for (name, memo) in entries {
            table.insert(name, memo);
        }
        table.unsaved.clear();
        table
    }

    /// Returns the memos that were written or deleted since the last call.
    pub fn take_changes(&mut self) -> BTreeMap<Arc<str>, Option<Memo>> {
        let names = std::mem::take(&mut self.unsaved).into_iter();
        (names.map(|name| (name.clone(), self.entries.get(&name).cloned()))).collect()
    }

    pub fn insert(&mut self, name: Arc<str>, memo: Memo) {
        self.remove(&name);
        self.hash.add(entry_hash(&name, &memo));
        if let Some(kind) = counted_kind(&name) {
            let usage = &mut self.usage[kind as usize];
            usage.count += 1;
            usage.bytes += name.len() + memo.text.len();
        }
        if let Some(token) = token_name(&name, &memo) {
            self.tokens.entry(token).or_default().insert(name.clone());
        }
        self.rules.update(&name, Some(&memo));
        if &*name == PurgeFloor::MEMO {
            self.purge_floor = PurgeFloor::of(&memo);
        }
        self.unsaved.insert(name.clone());
        self.entries.insert(name, memo);
    }

    pub fn remove(&mut self, name: &str) -> Option<Memo> {
        let (owned, memo) = self.entries.remove_entry(name)?;
        self.unsaved.insert(owned);
        self.rules.update(name, None);
        self.hash.remove(entry_hash(name, &memo));
        if let Some(kind) = counted_kind(name) {
            let usage = &mut self.usage[kind as usize];
            usage.count -= 1;
            usage.bytes -= name.len() + memo.text.len();
        }
        if let Some(token) = token_name(name, &memo)
            && let Some(names) = self.tokens.get_mut(&token)
        {
            names.remove(name);
            if names.is_empty() {
                self.tokens.remove(&token);
            }
        }
        Some(memo)
    }

    /// Returns the entries' contribution to the state hash from feature level 10.
    pub fn hash(&self) -> StateHash {
        self.hash
    }

    pub fn rules(&self) -> &RuleTable {
        &self.rules
    }

    pub fn purge_floor(&self) -> PurgeFloor {
        self.purge_floor
    }

    pub fn usage(&self, kind: MemoKind) -> MemoUsage {
        self.usage[kind as usize]
    }

    /// Returns the entries whose name starts with `prefix`, sorted by name.
    pub fn with_prefix(&self, prefix: &'static str) -> impl Iterator<Item = (&Arc<str>, &Memo)> {
        let range = (Bound::Included(prefix), Bound::Unbounded);
        let entries = self.entries.range::<str, _>(range);
        entries.take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// Returns the entries that store a token called `name`.
    pub fn tokens_named(&self, name: &str) -> impl Iterator<Item = (&Arc<str>, &Memo)> {
        let names = self.tokens.get(name).into_iter().flatten();
        names.filter_map(|name| self.entries.get_key_value(name))
    }
}

impl Deref for MemoTable {
    type Target = Memos;

    fn deref(&self) -> &Memos {
        &self.entries
    }
}

/// Returns the kind whose limits an entry counts towards. Revoked leases are exempt because there
/// are never more of them than there were leases, and the timing and the purge floor because every
/// cluster needs them.
fn counted_kind(name: &str) -> Option<MemoKind> {
    let is_exempt =
        [TIMING_MEMO, PurgeFloor::MEMO].contains(&name) || name.starts_with(revoked_lease::PREFIX);
    (!is_exempt).then(|| MemoKind::of(name))
}

fn entry_hash(name: &str, memo: &Memo) -> StateHash {
    StateHash::of(&encode(&(name, memo)))
}

fn token_name(name: &str, memo: &Memo) -> Option<String> {
    #[derive(Deserialize)]
    struct Token {
        name: String,
    }
    name.strip_prefix(MemoKind::Token.prefix())?;
    let token: Token = serde_json::from_str(&memo.text).ok()?;
    Some(token.name)
}
