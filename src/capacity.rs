//! Internal capacities that tests can shrink, so that a small workload reaches every one of them.
//!
//! Only builds with debug assertions can shrink a capacity. Elsewhere it is a constant.

use std::cell::Cell;
use std::ops::RangeInclusive;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The size of a cache, window, batch or block.
pub(crate) struct Capacity {
    name: &'static str,
    normal: usize,
    shrunk: RangeInclusive<usize>,
}

/// How the capacities are sized on one thread. The nodes of a simulated cluster share a thread, so
/// they agree on the capacities that affect the state machine's results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sizing {
    Normal,
    Smallest,
    /// The seed shrinks three in four capacities, each to a size of its own.
    Random(u64),
}

/// Restores the previous sizing when dropped.
#[must_use]
pub struct SizingGuard(Sizing);

thread_local! {
    static SIZING: Cell<Sizing> = const { Cell::new(Sizing::Normal) };
}

impl Sizing {
    /// Applies to the current thread, until the guard is dropped.
    pub fn enter(self) -> SizingGuard {
        SizingGuard(SIZING.replace(self))
    }
}

impl Drop for SizingGuard {
    fn drop(&mut self) {
        SIZING.set(self.0);
    }
}

impl Capacity {
    pub const fn new(name: &'static str, normal: usize, shrunk: RangeInclusive<usize>) -> Capacity {
        Capacity {
            name,
            normal,
            shrunk,
        }
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    #[inline]
    pub fn get(&self) -> usize {
        if !cfg!(debug_assertions) {
            return self.normal;
        }
        match SIZING.get() {
            Sizing::Normal => self.normal,
            Sizing::Smallest => *self.shrunk.start(),
            Sizing::Random(seed) => self.random(seed),
        }
    }

    fn random(&self, seed: u64) -> usize {
        let random = xxh3_64_with_seed(self.name.as_bytes(), seed) as usize;
        if random.is_multiple_of(4) {
            return self.normal;
        }
        let sizes = self.shrunk.end() - self.shrunk.start() + 1;
        self.shrunk.start() + random / 4 % sizes
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_reach_every_size_and_the_guard_restores_the_normal_one() {
        let capacity = Capacity::new("test", 100, 2..=4);
        let size = |seed| {
            let _sizing = Sizing::Random(seed).enter();
            capacity.get()
        };
        assert_eq!(
            BTreeSet::from_iter((0..50).map(size)),
            [2, 3, 4, 100].into()
        );
        assert_eq!(capacity.get(), 100);
    }
}
