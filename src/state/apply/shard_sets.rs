//! Shard sets: named partitionings that let external consumers divide the due tasks among
//! themselves.
//!
//! A *fill* starts a new round, in which each partition of the upcoming tasks is handed to one
//! consumer. A *pop* hands out the next partition. A set is only a view: it never changes or moves
//! a task.

use crate::model::limits::SHARD_SETS_MAX;
use crate::model::{Fill, FillSets, MakeSet, Outcome, PopShard, Refusal, ShardSet};
use crate::state::apply::State;
use crate::state::record::EntryContext;

impl State {
    /// Creates, resizes or deletes a shard set (a named partitioning of tasks for external
    /// consumers).
    pub(super) fn put_set(&mut self, event: MakeSet) -> Outcome {
        let name = &*event.name;
        if name == ShardSet::DEFAULT {
            return if event.total == Some(self.shard_total()) {
                set_outcome(self.default_set())
            } else {
                Outcome::Refused(Refusal::DefaultSet {
                    held: self.shard_total(),
                })
            };
        }
        let Some(total) = event.total else {
            return match self.core.sets.remove(name) {
                Some(set) => set_outcome(set),
                None => Outcome::Refused(Refusal::NoSet),
            };
        };
        let exists = self.core.sets.contains_key(name);
        if ShardSet::check(name, total).is_err()
            || !exists && self.core.sets.len() >= SHARD_SETS_MAX
        {
            return Outcome::Refused(Refusal::TooManySets);
        }
        let new = || ShardSet::new(event.name.clone(), total);
        let set = self.core.sets.entry(event.name.clone()).or_insert_with(new);
        set.total = total;
        set_outcome(set.clone())
    }

    /// Makes all partitions of a shard set available to consumers again. They then cover the tasks
    /// due within `event.window`. If the event names no set, it applies to all sets.
    ///
    /// A shard set is a partitioning of tasks for external consumers.
    pub(super) fn fill_sets(&mut self, entry: EntryContext, event: &FillSets) -> Outcome {
        let until = entry.now.plus(event.window);
        let default = self.default_set();
        let all = event.name.is_none();
        if all || event.name.as_deref() == Some(ShardSet::DEFAULT) {
            self.core.sets.insert(default.name.clone(), default);
        }
        let named = |set: &&mut ShardSet| all || event.name.as_ref() == Some(&set.name);
        let mut count = 0;
        for set in self.core.sets.values_mut().filter(named) {
            set.fill = Some(Fill {
                index: entry.index,
                total: set.total,
                until,
                next: 0,
            });
            count += 1;
        }
        match count {
            0 => Outcome::Refused(Refusal::NoSet),
            count => Outcome::Counted { count, more: false },
        }
    }

    /// Gives an external consumer the next available task partition of a shard set. Each partition
    /// is given out only once until a `FillSets` event makes all of them available again.
    pub(super) fn pop_shard(&mut self, event: &PopShard) -> Outcome {
        if self.set(&event.name).is_none() {
            return Outcome::Refused(Refusal::NoSet);
        }
        let set = self.core.sets.get_mut(&event.name);
        let filled = set.and_then(|set| Some((set.fill?, set)));
        let Some((mut fill, set)) = filled else {
            return Outcome::Refused(Refusal::NotFilled);
        };
        let popped = (fill.next < fill.total).then_some(fill.next);
        fill.next = fill.total.min(fill.next.saturating_add(1));
        set.fill = Some(fill);
        Outcome::Set {
            set: Box::new(set.clone()),
            popped,
        }
    }

    fn default_set(&self) -> ShardSet {
        let stored = self.core.sets.get(ShardSet::DEFAULT).cloned();
        stored.unwrap_or_else(|| ShardSet::new(ShardSet::DEFAULT.into(), self.shard_total()))
    }

    /// Returns the shard set (task partitioning for external consumers) called `name`.
    pub fn set(&self, name: &str) -> Option<ShardSet> {
        if name == ShardSet::DEFAULT {
            Some(self.default_set())
        } else {
            self.core.sets.get(name).cloned()
        }
    }

    /// Returns all shard sets (task partitionings for external consumers), the default set first.
    pub fn sets(&self) -> Vec<ShardSet> {
        let others = self.core.sets.values();
        let others = others.filter(|set| &*set.name != ShardSet::DEFAULT);
        std::iter::once(self.default_set())
            .chain(others.cloned())
            .collect()
    }
}

fn set_outcome(set: ShardSet) -> Outcome {
    Outcome::Set {
        set: Box::new(set),
        popped: None,
    }
}
