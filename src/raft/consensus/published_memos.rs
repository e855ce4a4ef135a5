//! A copy of the tokens and queue settings, so that a submit neither takes the state lock nor parses
//! JSON to check them.
//!
//! The state machine updates the copy before it releases the state lock. Whoever has seen the result
//! of an entry therefore also sees the copy as of that entry.

use parking_lot::RwLock;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use crate::model::{LogEvent, MemoKind};
use crate::state::{Memo, State};

const PUBLISHED_KINDS: [MemoKind; 2] = [MemoKind::Token, MemoKind::Queue];

/// The published memos as of the last applied entry.
#[derive(Default)]
pub(crate) struct PublishedMemos(RwLock<MemoIndex>);

#[derive(Default)]
struct MemoIndex {
    memos: BTreeMap<Arc<str>, Arc<PublishedMemo>>,
    /// The tokens with each name, by version and memo name.
    tokens: BTreeMap<String, TokenVersions>,
}

type TokenVersions = BTreeMap<(u64, Arc<str>), Arc<PublishedMemo>>;

/// One version of a memo. It never changes.
struct PublishedMemo {
    memo: Memo,
    /// Set by the first reader, because the types of the values belong to higher layers.
    value: OnceLock<Option<Arc<dyn Any + Send + Sync>>>,
}

impl PublishedMemo {
    /// Returns `None` if the text is not a `T`. All readers of a kind must ask for the same type.
    fn value<T: DeserializeOwned + Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        let value = self.value.get_or_init(|| {
            let value: T = serde_json::from_str(&self.memo.text).ok()?;
            Some(Arc::new(value))
        });
        value.clone()?.downcast().ok()
    }
}

impl PublishedMemos {
    /// Returns the names of the published memos that `events` may change.
    pub(super) fn changed_by(events: &[LogEvent]) -> Vec<Arc<str>> {
        let written = events.iter().filter_map(|event| match event {
            LogEvent::KeepMemo(write) => Some(&write.name),
            _ => None,
        });
        let published = written.filter(|name| PUBLISHED_KINDS.contains(&MemoKind::of(name)));
        published.cloned().collect()
    }

    /// Publishes what `state` holds under `names`, in one step.
    pub(super) fn update(&self, state: &State, names: &[Arc<str>]) {
        if names.is_empty() {
            return;
        }
        let mut index = self.0.write();
        for name in names {
            index.remove(name);
            if let Some(memo) = state.memo(name) {
                index.insert(name, memo);
            }
        }
    }

    /// Publishes the memos of a state that was opened or installed.
    pub(super) fn replace(&self, state: &State) {
        let mut index = MemoIndex::default();
        for kind in PUBLISHED_KINDS {
            for (name, memo) in state.memos_of(kind) {
                index.insert(name, memo);
            }
        }
        *self.0.write() = index;
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.read().memos.contains_key(name)
    }

    /// Returns the parsed value of a token's or a queue's memo.
    pub(crate) fn get<T: DeserializeOwned + Send + Sync + 'static>(
        &self,
        name: &str,
    ) -> Option<Arc<T>> {
        self.0.read().memos.get(name)?.value()
    }

    /// Returns the oldest token called `name`.
    pub(crate) fn token_named<T: DeserializeOwned + Send + Sync + 'static>(
        &self,
        name: &str,
    ) -> Option<Arc<T>> {
        let index = self.0.read();
        let mut tokens = index.tokens.get(name)?.values();
        tokens.find_map(|token| token.value())
    }
}

impl MemoIndex {
    fn insert(&mut self, name: &Arc<str>, memo: &Memo) {
        let published = Arc::new(PublishedMemo {
            memo: memo.clone(),
            value: OnceLock::new(),
        });
        if let Some(token) = token_name(name, memo) {
            let named = self.tokens.entry(token).or_default();
            named.insert((memo.version, name.clone()), published.clone());
        }
        self.memos.insert(name.clone(), published);
    }

    fn remove(&mut self, name: &Arc<str>) {
        if let Some(old) = self.memos.remove(name)
            && let Some(token) = token_name(name, &old.memo)
            && let Some(named) = self.tokens.get_mut(&token)
        {
            named.remove(&(old.memo.version, name.clone()));
            if named.is_empty() {
                self.tokens.remove(&token);
            }
        }
    }
}

#[derive(Deserialize)]
struct NamedToken {
    name: String,
}

fn token_name(name: &str, memo: &Memo) -> Option<String> {
    name.strip_prefix(MemoKind::Token.prefix())?;
    let token: NamedToken = serde_json::from_str(&memo.text).ok()?;
    Some(token.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{KeepMemo, LogBatch, Time};
    use crate::state::MemoryStore;
    use serde_json::Value;

    fn write(state: &mut State, published: &PublishedMemos, name: &str, text: Option<&str>) {
        let event = KeepMemo {
            name: name.into(),
            if_version: state.memo(name).map_or(0, |memo| memo.version),
            text: text.map(Into::into),
        };
        let batch = LogBatch {
            stamp: Time(1),
            now: Time(1),
            events: vec![event.into()],
        };
        let names = PublishedMemos::changed_by(&batch.events);
        state.prepare(&batch).unwrap();
        state.apply(state.applied() + 1, batch, &mut Vec::new());
        published.update(state, &names);
    }

    #[test]
    fn each_version_is_parsed_once() {
        let mut state = State::new(Box::new(MemoryStore::default()));
        let published = PublishedMemos::default();
        let get = || published.get::<Value>("queue.mail");
        write(&mut state, &published, "queue.mail", Some("1"));
        write(&mut state, &published, "bridge.orders", Some("1"));
        assert!(Arc::ptr_eq(&get().unwrap(), &get().unwrap()));
        assert!(!published.contains("bridge.orders"));
        write(&mut state, &published, "queue.mail", Some("2"));
        assert_eq!(*get().unwrap(), 2);
        write(&mut state, &published, "queue.mail", Some("{"));
        assert_eq!(get(), None);
    }

    #[test]
    fn oldest_token_with_a_name_wins_until_it_is_removed() {
        let mut state = State::new(Box::new(MemoryStore::default()));
        let published = PublishedMemos::default();
        let number = || Some(published.token_named::<Value>("ci")?["n"].clone());
        write(
            &mut state,
            &published,
            "token.b",
            Some(r#"{"name":"ci","n":1}"#),
        );
        write(
            &mut state,
            &published,
            "token.a",
            Some(r#"{"name":"ci","n":2}"#),
        );
        assert_eq!(number().unwrap(), 1);
        write(&mut state, &published, "token.b", None);
        assert!(!published.contains("token.b"));
        assert_eq!(number().unwrap(), 2);

        published.replace(&State::new(Box::new(MemoryStore::default())));
        assert!(number().is_none() && !published.contains("token.a"));
        published.replace(&state);
        assert_eq!(number().unwrap(), 2);
        write(&mut state, &published, "token.a", None);
        assert!(published.0.read().tokens.is_empty());
    }
}
