//! Reference model of shard sets: views that partition the tasks, and are filled and then popped
//! shard by shard.

use serde_json::Value;
use std::collections::BTreeMap;

/// The built-in set, whose shards determine task ownership.
const DEFAULT: &str = "default";

/// The result of a pop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Popped {
    pub set: String,
    /// Number of shards in the fill.
    pub total: u64,
    /// `None` if all shards had already been popped.
    pub shard: Option<u64>,
}

#[derive(Default)]
struct ShardSet {
    total: u64,
    /// The latest fill: its number of shards, and the next shard to pop.
    fill: Option<(u64, u64)>,
}

#[derive(Default)]
pub struct ShardSets {
    sets: BTreeMap<String, ShardSet>,
    /// Pop results by log index. One entry may contain several pops.
    pub popped: BTreeMap<u64, Vec<Popped>>,
}

impl ShardSets {
    pub fn apply(&mut self, kind: &str, index: u64, event: &Value) {
        let name = event["name"].as_str();
        match (kind, name) {
            ("makeset", Some(DEFAULT)) => {}
            ("makeset", Some(name)) => match event["total"].as_u64() {
                Some(total) => self.sets.entry(name.to_owned()).or_default().total = total,
                None => drop(self.sets.remove(name)),
            },
            ("fillsets", _) => {
                if name.is_none_or(|name| name == DEFAULT) {
                    let default = self.sets.entry(DEFAULT.to_owned()).or_default();
                    default.total = super::SHARDS;
                }
                let named = self.sets.iter_mut();
                let named = named.filter(|(set, _)| name.is_none_or(|name| name == *set));
                named.for_each(|(_, set)| set.fill = Some((set.total, 0)));
            }
            ("popshard", Some(name)) => {
                let set = self.sets.get_mut(name);
                if let Some((total, next)) = set.and_then(|set| set.fill.as_mut()) {
                    let shard = (*next < *total).then_some(*next);
                    *next += u64::from(shard.is_some());
                    self.popped.entry(index).or_default().push(Popped {
                        set: name.to_owned(),
                        total: *total,
                        shard,
                    });
                }
            }
            _ => {}
        }
    }
}
