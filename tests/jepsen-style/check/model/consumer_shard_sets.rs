//! Reference model of consumer shard sets, which split tasks into partitions for external
//! consumers.
//!
//! A *fill* starts a new round, in which each partition of the upcoming tasks is handed to one
//! consumer. A *pop* hands out the next partition.

use serde_json::Value;
use std::collections::BTreeMap;

/// Name of the built-in shard set. Its partitions are the cluster's shards, so they determine which
/// node runs each task.
const DEFAULT: &str = "default";

/// The result of a consumer's request for the next partition of a shard set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Popped {
    pub set: String,
    /// The number of partitions that the tasks are currently split into.
    pub total: u64,
    /// The partition that the consumer got; `None` if all had already been handed out.
    pub shard: Option<u64>,
}

#[derive(Default)]
struct ShardSet {
    total: u64,
    /// Progress in handing out partitions to consumers: the total number of partitions, and the
    /// next one to hand out.
    fill: Option<(u64, u64)>,
}

#[derive(Default)]
pub struct ShardSets {
    sets: BTreeMap<String, ShardSet>,
    /// The results of consumers' requests for a partition, by log index. One log entry may contain
    /// several.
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
