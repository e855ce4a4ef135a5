//! A hierarchical timing wheel that finds the next due entries among millions.
//!
//! The wheel knows nothing about tasks or clocks. A [`Slot`] is a due tick (one millisecond) and an
//! opaque key, and the current tick (the *hand*) only advances in [`Wheel::expire`]. Every replica
//! applies the same triggers, so the output must be deterministic: [`Wheel::expire`] returns
//! entries in (due, key) order, which depends only on the *set* of entries and not on the internal
//! layout.
//!
//! * `levels` holds future entries in buckets that get coarser with distance. An insert is a shift,
//!   a bit operation and a push; nothing is sorted before it is due.
//! * `bucket` is the chunked storage of one bucket.
//! * `due_queue` holds entries that are due but have not been returned yet, in sorted runs.
//!
//! Cancellation is lazy, because the wheel cannot look up an entry. The caller reports cancelled
//! entries with [`Wheel::cancelled`], drops them when they expire, and sweeps when
//! [`Wheel::wants_sweep`] says that they are the majority. Cancelled entries count towards `max`
//! and can hold back the hand. If replicas sweep at different times, the caller must therefore keep
//! calling until it has `max` *live* entries, and must not let [`Wheel::hand`] affect its own
//! state.
//!
//! # Performance
//!
//! Measured with `benches/wheel.rs` on a shared two-core machine. Times are per entry, for entries
//! in random order over one year:
//!
//! | entries | insert | expire in batches of 8,192 | expire tick by tick |
//! |---|---|---|---|
//! | 10^4 | 9 ns | 11 ns | 46 ns |
//! | 10^6 | 9 ns | 24 ns | 50 ns |
//! | 10^7 | 12 ns | 27 ns | 55 ns |
//!
//! An entry takes 16.2 bytes. A million entries at one tick drain in 2.9 ms, with the first batch
//! after 2 ms, if they were inserted in key order; otherwise in 29 ms, with the first batch after 7
//! ms. The longest single call is a cascade with all entries in one coarse bucket: 4.5 ms for a
//! million entries and 41 ms for ten million. To bound pauses, bound the number of entries in the
//! wheel.
mod bucket;
mod due_queue;
mod levels;

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;

use std::fmt;

use bucket::WheelBucket;
use due_queue::DueQueue;
use levels::Levels;

/// Cancelled entries stay in the wheel until a sweep removes them. A sweep is not worthwhile for
/// fewer than this many, which occupy 64 KiB.
const SWEEP_MIN: usize = 4096;

/// A wheel entry: its due tick and the caller's key. Ordered by `(due, key)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    pub due: u64,
    pub key: u64,
}

/// A hierarchical timing wheel. See the module documentation.
pub struct Wheel {
    hand: u64,
    len: usize,
    cancelled_count: usize,
    levels: Levels,
    due_queue: DueQueue,
    /// Scratch space for the entries that became due in one step. Empty between calls, and kept to
    /// reuse its allocation.
    newly_due: WheelBucket,
}

impl Wheel {
    /// Creates an empty wheel whose current tick is `hand`.
    pub fn new(hand: u64) -> Wheel {
        Wheel {
            hand,
            len: 0,
            cancelled_count: 0,
            levels: Levels::new(hand),
            due_queue: DueQueue::new(),
            newly_due: WheelBucket::new(),
        }
    }

    /// Returns the current tick. All entries due by then have been returned, except overdue ones
    /// inserted since. It never decreases.
    pub fn hand(&self) -> u64 {
        self.hand
    }

    /// Inserts an entry. An overdue entry is returned by the next call to [`Wheel::expire`].
    /// Duplicates are not merged.
    pub fn insert(&mut self, due: u64, key: u64) {
        let slot = Slot { due, key };
        self.len += 1;
        if due > self.levels.edge() {
            self.levels.insert(slot);
        } else {
            self.due_queue.insert(slot);
        }
    }

    /// Records that the caller has cancelled `n` entries. This only counts them: [`Wheel::expire`]
    /// still returns them, and the caller must ignore them.
    pub fn cancelled(&mut self, n: usize) {
        self.cancelled_count = self.cancelled_count.saturating_add(n).min(self.len);
    }

    /// Returns whether the caller should call [`Wheel::sweep`] to remove cancelled entries: more
    /// than half of all entries were reported as cancelled, and at least a minimum number.
    /// Cancelled entries that have since expired still count, so a sweep may come early. The
    /// amortised cost of sweeping is constant per cancelled entry.
    pub fn wants_sweep(&self) -> bool {
        self.cancelled_count > SWEEP_MIN && self.cancelled_count > self.len / 2
    }

    /// Removes every entry for which `keep` returns false. Entries are visited in no particular
    /// order.
    pub fn sweep(&mut self, mut keep: impl FnMut(Slot) -> bool) {
        self.len = self.levels.sweep(&mut keep) + self.due_queue.sweep(&mut keep);
        self.cancelled_count = 0;
    }

    /// Returns the exact earliest due tick, which is before the current tick if that entry was
    /// inserted overdue. Cheap regardless of the number of entries.
    pub fn next_due(&self) -> Option<u64> {
        // Check the queue of due entries first: all of them are earlier than every entry still in
        // the wheel's buckets.
        self.due_queue.min_due().or_else(|| self.levels.min_due())
    }

    /// Advances the current tick towards `until`, and appends up to `max` entries that are due by
    /// then to `out`, in `(due, key)` order.
    ///
    /// Returns whether more entries are due. If so, the current tick stops just before the next
    /// one, and the caller should call again with the same `until`. An `until` in the past is
    /// treated as the current tick.
    pub fn expire(&mut self, until: u64, max: usize, out: &mut Vec<Slot>) -> bool {
        let until = until.max(self.hand);
        let before = out.len();
        self.due_queue.sort_overdue();
        loop {
            let remaining = max - (out.len() - before);
            self.due_queue
                .pop_due(until, remaining, out, self.levels.chunk_pool());
            let remaining = max - (out.len() - before);
            if remaining == 0 || !self.levels.advance(until, &mut self.newly_due) {
                break;
            }
            self.emit_newly_due(remaining, out);
        }
        self.len -= out.len() - before;
        self.cancelled_count = self.cancelled_count.min(self.len);
        let next = self.next_due().filter(|&due| due <= until);
        self.hand = next.map_or(until, |due| self.hand.max(due.saturating_sub(1)));
        next.is_some()
    }

    /// Returns the number of entries, including cancelled ones.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the memory use in bytes, based on vector capacities. Excludes allocator overhead.
    pub fn memory(&self) -> usize {
        size_of::<Wheel>()
            + self.levels.memory()
            + self.due_queue.memory()
            + self.newly_due.memory()
    }

    /// Appends the entries that just became due to `out`, sorted. If there are more than
    /// `remaining`, moves them to the due queue instead.
    ///
    /// Bypassing the due queue preserves the order. The queue holds nothing due at this point, and
    /// these entries sort after everything already returned and before everything still in the
    /// wheel.
    fn emit_newly_due(&mut self, remaining: usize, out: &mut Vec<Slot>) {
        if self.newly_due.len() > remaining {
            return self.due_queue.push_burst(&mut self.newly_due);
        }
        let from = out.len();
        self.newly_due.drain(self.levels.chunk_pool(), |chunk, _| {
            out.extend_from_slice(chunk)
        });
        out[from..].sort_unstable();
    }
}

impl fmt::Debug for Wheel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Wheel {
            hand,
            len,
            cancelled_count,
            ..
        } = self;
        write!(
            f,
            "Wheel {{ hand: {hand}, len: {len}, dead: {cancelled_count} }}"
        )
    }
}
