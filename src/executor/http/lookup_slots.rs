//! Limits concurrent DNS lookups so that names which hang cannot take every slot.
//!
//! Names that resolved last time, names that did not, and new names have separate slots. One zone
//! gets at most half of each kind, because its names stop resolving together.

use std::hash::BuildHasher;
use std::sync::{Arc, Weak};

use foldhash::HashMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The most concurrent lookups of one kind of name, each on its own thread.
pub(super) const SLOTS_PER_KIND: usize = 256;
pub(super) const SLOTS_PER_ZONE: usize = SLOTS_PER_KIND / 2;
/// When the results of this many names are known, they are all forgotten.
const NAMES_MAX: usize = 65_536;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum NameKind {
    New,
    Resolved,
    Failed,
}

pub(super) struct LookupSlots {
    by_kind: [Arc<Semaphore>; 3],
    by_zone: Mutex<HashMap<(NameKind, String), Weak<Semaphore>>>,
    /// By the hash of the name.
    results: Mutex<HashMap<u64, NameKind>>,
}

impl LookupSlots {
    pub fn new() -> LookupSlots {
        LookupSlots {
            by_kind: std::array::from_fn(|_| Arc::new(Semaphore::new(SLOTS_PER_KIND))),
            by_zone: Mutex::default(),
            results: Mutex::default(),
        }
    }

    /// Waits for a slot, which lasts until the permits are dropped.
    pub async fn acquire(&self, host: &str) -> Option<[OwnedSemaphorePermit; 2]> {
        let kind = self.kind_of(host);
        let of_zone = self.zone_slots(kind, host).acquire_owned().await.ok()?;
        let of_kind = self.by_kind[kind as usize]
            .clone()
            .acquire_owned()
            .await
            .ok()?;
        Some([of_zone, of_kind])
    }

    pub fn record(&self, host: &str, has_resolved: bool) {
        let mut results = self.results.lock();
        if results.len() >= NAMES_MAX {
            results.clear();
        }
        let name = results.hasher().hash_one(host);
        results.insert(
            name,
            if has_resolved {
                NameKind::Resolved
            } else {
                NameKind::Failed
            },
        );
    }

    fn kind_of(&self, host: &str) -> NameKind {
        let results = self.results.lock();
        let known = results.get(&results.hasher().hash_one(host));
        known.copied().unwrap_or(NameKind::New)
    }

    fn zone_slots(&self, kind: NameKind, host: &str) -> Arc<Semaphore> {
        let zone = host.split_once('.').map_or("", |(_, parent)| parent);
        let mut by_zone = self.by_zone.lock();
        if by_zone.len() == by_zone.capacity() {
            by_zone.retain(|_, slots| slots.strong_count() > 0);
        }

        let known = by_zone.entry((kind, zone.to_owned())).or_default();
        let slots = known
            .upgrade()
            .unwrap_or_else(|| Arc::new(Semaphore::new(SLOTS_PER_ZONE)));
        *known = Arc::downgrade(&slots);
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_count_as_new_again_beyond_the_limit() {
        let slots = LookupSlots::new();
        (0..NAMES_MAX).for_each(|host| slots.record(&format!("host{host}.example"), false));
        assert!(slots.kind_of("host0.example") == NameKind::Failed);

        slots.record("shop.example", true);
        assert!(slots.kind_of("host0.example") == NameKind::New);
        assert!(slots.kind_of("shop.example") == NameKind::Resolved);
    }
}
