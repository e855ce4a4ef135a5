//! A bounded map of scopes, which forgets those that have not been used for longest.

use foldhash::HashMap;

use crate::executor::flow::key::ScopeId;

/// The map holds two generations of up to this many entries.
pub(super) const GENERATION_MAX: usize = 8_192;

#[derive(Default)]
pub(super) struct RecentlyUsed<V> {
    newer: HashMap<ScopeId, V>,
    older: HashMap<ScopeId, V>,
}

impl<V: Default> RecentlyUsed<V> {
    pub fn get(&self, id: ScopeId) -> Option<&V> {
        self.newer.get(&id).or_else(|| self.older.get(&id))
    }

    /// Returns an entry, and creates it if necessary. If that ends a generation, up to half a generation of
    /// the entries that satisfy `is_kept` survive.
    pub fn entry(&mut self, id: ScopeId, is_kept: impl Fn(&V) -> bool) -> &mut V {
        if self.newer.len() >= GENERATION_MAX && !self.newer.contains_key(&id) {
            let mut room = GENERATION_MAX / 2;
            self.older.retain(|other, value| {
                let survives = *other == id || (room > 0 && is_kept(value));
                room = room.saturating_sub(survives.into());
                survives
            });
            std::mem::swap(&mut self.newer, &mut self.older);
        }

        self.newer
            .entry(id)
            .or_insert_with(|| self.older.remove(&id).unwrap_or_default())
    }
}
