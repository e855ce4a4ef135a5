//! The levels of the timing wheel, which hold entries due after the tick `edge` in unsorted
//! buckets.
//!
//! An entry's level is the highest digit (base [`BUCKETS_PER_LEVEL`]) in which its due tick differs
//! from `edge`, and its bucket is its own digit at that level (Varghese and Lauck, "Hashed and
//! Hierarchical Timing Wheels", SOSP 1987, scheme 7). All entries are after `edge`, so lower levels
//! are earlier than higher ones, and within a level lower buckets are earlier. The first set bit of
//! the first occupied level therefore identifies the earliest bucket.
//!
//! `edge` can advance to any tick before the earliest entry without moving entries. A bucket is
//! therefore only cascaded when one of its entries is due, and then directly relative to that
//! entry's tick. A lone entry is moved once, however far away it is, instead of once per level.
use super::Slot;
use super::bucket::{ChunkPool, WheelBucket};
use super::due_queue::SORT_MAX;

/// Each level of the wheel covers this many bits of the due tick, which gives 64 buckets per level,
/// so one `u64` records which are occupied. With 256 buckets, speed was within 10% on average, but
/// an idle wheel used twice the memory.
const BITS_PER_LEVEL: u32 = 6;
const BUCKETS_PER_LEVEL: usize = 1 << BITS_PER_LEVEL;
const LEVELS: usize = u64::BITS.div_ceil(BITS_PER_LEVEL) as usize;

/// A bucket whose entries are all due is sorted in one piece if it has at most this many entries. A
/// larger one is first redistributed to finer levels of the wheel, so that no single step sorts
/// millions of entries.
const MAX_UNCASCADED_LEN: usize = SORT_MAX / 2;

#[derive(Clone, Copy)]
struct BucketId {
    level: usize,
    digit: usize,
}

impl BucketId {
    fn for_tick(due: u64, edge: u64) -> BucketId {
        let level = (63 - (due ^ edge).leading_zeros()) / BITS_PER_LEVEL;
        let digit = (due >> (level * BITS_PER_LEVEL)) as usize & (BUCKETS_PER_LEVEL - 1);
        BucketId {
            level: level as usize,
            digit,
        }
    }

    fn index(self) -> usize {
        self.level * BUCKETS_PER_LEVEL + self.digit
    }

    /// Returns the first and last tick that this bucket covers when the levels have advanced to the
    /// tick `edge`.
    fn tick_range(self, edge: u64) -> (u64, u64) {
        let shift = self.level as u32 * BITS_PER_LEVEL;
        let above = edge.checked_shr(shift + BITS_PER_LEVEL).unwrap_or(0);
        let first =
            above.checked_shl(shift + BITS_PER_LEVEL).unwrap_or(0) | (self.digit as u64) << shift;
        (first, first | ((1 << shift) - 1))
    }
}

/// The wheel's buckets. They hold all entries that are due after `edge`, the tick up to which the
/// levels have advanced.
pub(super) struct Levels {
    edge: u64,
    occupied_levels: u16,
    occupied: [u64; LEVELS],
    /// The buckets of all levels. Allocated on the first insert, so that an empty wheel is cheap to
    /// create and uses almost no memory.
    buckets: Box<[WheelBucket]>,
    pool: ChunkPool,
}

impl Levels {
    pub fn new(edge: u64) -> Levels {
        Levels {
            edge,
            occupied_levels: 0,
            occupied: [0; LEVELS],
            buckets: Box::default(),
            pool: ChunkPool::default(),
        }
    }

    pub fn edge(&self) -> u64 {
        self.edge
    }

    /// Inserts an entry, which must be due after `edge`, the tick up to which the levels have
    /// advanced.
    pub fn insert(&mut self, slot: Slot) {
        debug_assert!(
            slot.due > self.edge,
            "only entries due after the edge belong in a bucket"
        );
        if self.buckets.is_empty() {
            self.buckets = (0..LEVELS * BUCKETS_PER_LEVEL)
                .map(|_| WheelBucket::new())
                .collect();
        }
        let id = BucketId::for_tick(slot.due, self.edge);
        self.set_occupied(id);
        self.buckets[id.index()].push(slot, &mut self.pool);
    }

    /// Returns the earliest due tick.
    pub fn min_due(&self) -> Option<u64> {
        self.earliest().map(|id| self.buckets[id.index()].min_due())
    }

    /// Advances to the next due entries, but not beyond `until`, and moves them into `newly_due`.
    /// They are unsorted, but earlier than all remaining entries. Returns false if nothing is due
    /// by `until`.
    pub fn advance(&mut self, until: u64, newly_due: &mut WheelBucket) -> bool {
        debug_assert!(newly_due.is_empty());
        let Some(id) = self.earliest() else {
            self.edge = self.edge.max(until);
            return false;
        };
        let (first, last) = id.tick_range(self.edge);
        let bucket = &mut self.buckets[id.index()];
        if bucket.min_due() > until {
            self.edge = self.edge.max(until.min(first - 1));
            return false;
        }
        let take_whole = id.level == 0 || (last <= until && bucket.len() <= MAX_UNCASCADED_LEN);
        self.edge = if take_whole { last } else { bucket.min_due() };
        let mut bucket = std::mem::replace(bucket, WheelBucket::new());
        self.clear_occupied(id);
        if take_whole {
            // Swap the due bucket with the empty `newly_due`, so that the latter's allocation is
            // reused.
            self.buckets[id.index()] = std::mem::replace(newly_due, bucket);
            return true;
        }
        self.cascade(&mut bucket, newly_due);
        self.buckets[id.index()] = bucket;
        true
    }

    /// Redistributes a bucket's entries to lower levels. Entries that are due at the current tick
    /// go into `newly_due`.
    fn cascade(&mut self, bucket: &mut WheelBucket, newly_due: &mut WheelBucket) {
        let mut pool = std::mem::take(&mut self.pool);
        bucket.drain(&mut pool, |chunk, pool| {
            for &slot in chunk {
                if slot.due == self.edge {
                    newly_due.push(slot, pool);
                } else {
                    let id = BucketId::for_tick(slot.due, self.edge);
                    self.set_occupied(id);
                    self.buckets[id.index()].push(slot, pool);
                }
            }
        });
        self.pool = pool;
    }

    /// Removes the entries for which `keep` returns false. Returns the number of remaining entries.
    pub fn sweep(&mut self, keep: &mut impl FnMut(Slot) -> bool) -> usize {
        let mut remaining = 0;
        for index in 0..self.buckets.len() {
            let bucket = &mut self.buckets[index];
            if bucket.is_empty() {
                continue;
            }
            remaining += bucket.sweep(&mut self.pool, keep);
            if bucket.is_empty() {
                self.clear_occupied(BucketId {
                    level: index / BUCKETS_PER_LEVEL,
                    digit: index % BUCKETS_PER_LEVEL,
                });
            }
        }
        remaining
    }

    /// Returns the pool of reusable chunks.
    pub fn chunk_pool(&mut self) -> &mut ChunkPool {
        &mut self.pool
    }

    pub fn memory(&self) -> usize {
        let bucket_bytes: usize = self
            .buckets
            .iter()
            .map(|bucket| size_of::<WheelBucket>() + bucket.memory())
            .sum();
        bucket_bytes + self.pool.memory()
    }

    fn earliest(&self) -> Option<BucketId> {
        if self.occupied_levels == 0 {
            return None;
        }
        let level = self.occupied_levels.trailing_zeros() as usize;
        let digit = self.occupied[level].trailing_zeros() as usize;
        Some(BucketId { level, digit })
    }

    fn set_occupied(&mut self, id: BucketId) {
        self.occupied[id.level] |= 1 << id.digit;
        self.occupied_levels |= 1 << id.level;
    }

    fn clear_occupied(&mut self, id: BucketId) {
        self.occupied[id.level] &= !(1 << id.digit);
        if self.occupied[id.level] == 0 {
            self.occupied_levels &= !(1 << id.level);
        }
    }
}
