//! A queue of tasks ordered by time: a timing wheel, plus a sorted set (the *front*) of the
//! earliest entries, which have been validated.
//!
//! Wheel entries are deleted lazily: an entry is valid only while it matches the task's record.
//! Checking that needs the record in memory. So before a log entry is applied, `prepare` loads
//! records and moves entries to the front until it holds enough valid ones. No wheel entry precedes
//! a front entry, so the prepared entries come first.
//!
//! The result is deterministic: it depends only on which entries are valid, not on how far the
//! wheel has advanced or where the records were stored.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::model::{Seq, Time};
use crate::wheel::{Slot, Wheel};

/// Whether a timer entry still matches its task's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimerLiveness {
    Valid,
    Stale,
    /// The record is not in memory.
    Unknown,
}

/// Tasks ordered by (time, sequence number), with lazy deletion.
pub(crate) struct TimerQueue {
    wheel: Wheel,
    front: BTreeSet<(Time, Seq)>,
    /// Number of entries that `take` has returned but that the caller has not yet passed to
    /// `invalidate`. They are no longer in the timing wheel, so `invalidate` must not count them as
    /// stale wheel entries.
    taken: usize,
}

impl TimerQueue {
    pub(crate) fn new() -> TimerQueue {
        TimerQueue {
            wheel: Wheel::new(0),
            front: BTreeSet::new(),
            taken: 0,
        }
    }

    pub(crate) fn insert(&mut self, at: Time, seq: Seq) {
        match self.front.last() {
            Some(last) if (at, seq) < *last => drop(self.front.insert((at, seq))),
            _ => self.wheel.insert(at.0, seq.0),
        }
    }

    /// Cancels the timer for task `seq` at `at`. If its entry is still in the timing wheel, it is
    /// only counted as stale, and is removed later.
    pub(crate) fn invalidate(&mut self, at: Time, seq: Seq) {
        if self.front.remove(&(at, seq)) {
            return;
        }
        match self.taken.checked_sub(1) {
            Some(rest) => self.taken = rest,
            None => self.wheel.cancelled(1),
        }
    }

    /// Returns a lower bound on the next due time, or `None` if the queue is empty. The next timer
    /// may be due later, because the earliest entry may belong to a cancelled timer.
    pub(crate) fn next(&self) -> Option<Time> {
        let front = self.front.first().map(|(at, _)| *at);
        let wheel = self.wheel.next_due().map(Time);
        front.into_iter().chain(wheel).min()
    }

    /// Returns the approximate memory usage in bytes.
    pub(crate) fn memory(&self) -> usize {
        /// Estimated memory per entry of `front`, assuming that its B-tree nodes are two thirds
        /// full.
        const FRONT_BYTES: usize = 32;
        self.wheel.memory() + self.front.len() * FRONT_BYTES
    }

    /// Removes stale entries from the wheel when they are the majority.
    pub(crate) fn sweep(&mut self, liveness: impl Fn(Time, Seq) -> TimerLiveness) {
        if self.wheel.wants_sweep() {
            self.wheel
                .sweep(|slot| liveness(Time(slot.due), Seq(slot.key)) != TimerLiveness::Stale);
        }
    }

    /// Removes and returns up to `max` wheel entries that are due by `until`, in order.
    pub(crate) fn pull(&mut self, until: Time, max: usize) -> Vec<(Time, Seq)> {
        let mut slots = Vec::new();
        self.wheel.expire(until.0, max, &mut slots);
        let (due, early): (Vec<Slot>, Vec<Slot>) =
            slots.into_iter().partition(|slot| slot.due <= until.0);
        // Put back the entries that are not due by `until`. The timing wheel can return such
        // entries if an earlier call advanced it further.
        early
            .into_iter()
            .for_each(|slot| self.wheel.insert(slot.due, slot.key));
        due.into_iter()
            .map(|slot| (Time(slot.due), Seq(slot.key)))
            .collect()
    }

    /// Adds a timer to the sorted set of earliest timers. The caller must have checked it against
    /// the task's record. Returns `false` for a duplicate, which arises when a task is rescheduled
    /// and then moved back to its original time.
    pub(crate) fn push_front(&mut self, at: Time, seq: Seq) -> bool {
        self.front.insert((at, seq))
    }

    /// Returns the first entry of `front` after `last`, if it is due by `until`. Entries in `front`
    /// have already been checked against their task's record.
    pub(crate) fn front_after(
        &self,
        last: Option<(Time, Seq)>,
        until: Time,
    ) -> Option<(Time, Seq)> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let to = Bound::Included((until, Seq(u64::MAX)));
        // `BTreeSet::range` panics if the start is after the end.
        let within = last.is_none_or(|(at, _)| at <= until);
        within.then(|| self.front.range((from, to)).next().copied())?
    }

    /// Removes a timer entry that no longer matches its task from the sorted set of earliest
    /// entries.
    pub(crate) fn drop_front(&mut self, at: Time, seq: Seq) {
        self.front.remove(&(at, seq));
    }

    /// Removes and returns up to `max` tasks that are due by `until`, in order, and whether more
    /// remain. Skips timer entries that no longer match their task's record.
    ///
    /// The result includes timers that were added after `State::prepare` loaded the due tasks.
    /// Stops at the first entry whose record is not in memory. That misses no loaded task, because
    /// such entries sort after all the loaded ones.
    pub(crate) fn take(
        &mut self,
        until: Time,
        max: usize,
        liveness: impl Fn(Time, Seq) -> TimerLiveness,
    ) -> (Vec<Seq>, bool) {
        let unknown = self.pull_cached(until, &liveness);
        let mut taken = Vec::new();
        let mut more = unknown;
        while let Some((at, seq)) = self.front.first().copied().filter(|(at, _)| *at <= until) {
            let liveness = liveness(at, seq);
            if liveness == TimerLiveness::Unknown
                || (liveness == TimerLiveness::Valid && taken.len() == max)
            {
                more = true;
                break;
            }
            self.front.remove(&(at, seq));
            if liveness == TimerLiveness::Valid {
                taken.push(seq);
            }
        }
        self.taken += taken.len();
        (taken, more)
    }

    /// Moves the entries due by `until` that still match their task's record from the timing wheel
    /// to the sorted set of earliest entries. Returns `true` if it had to stop at an entry whose
    /// record is not in memory.
    fn pull_cached(&mut self, until: Time, liveness: &impl Fn(Time, Seq) -> TimerLiveness) -> bool {
        const PULL_BATCH: usize = 256;
        loop {
            let due = self.pull(until, PULL_BATCH);
            if due.is_empty() {
                return false;
            }
            let mut due = due.into_iter();
            let unknown = due.find(|(at, seq)| match liveness(*at, *seq) {
                TimerLiveness::Unknown => true,
                TimerLiveness::Valid => {
                    self.front.insert((*at, *seq));
                    false
                }
                TimerLiveness::Stale => false,
            });
            if let Some(first) = unknown {
                for (at, seq) in std::iter::once(first).chain(due) {
                    self.wheel.insert(at.0, seq.0);
                }
                return true;
            }
        }
    }
}
