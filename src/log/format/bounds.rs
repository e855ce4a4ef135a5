//! The first and last positions of a log.

use super::entry::LogPosition;

/// Where a log starts and ends. Its first entry is the one after `purged`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBounds {
    /// The position of the last purged entry.
    pub purged: Option<LogPosition>,
    /// The position of the last entry. Equals `purged` if every entry has been purged.
    pub last: Option<LogPosition>,
}

impl LogBounds {
    /// Returns whether the log has no entries, not counting purged ones.
    pub fn is_empty(&self) -> bool {
        self.last.is_none() || self.last == self.purged
    }

    /// Returns the index of the next entry, or `None` for a new log, which may start at any index.
    pub fn next_index(&self) -> Option<u64> {
        self.last.map(|last| last.index + 1)
    }

    pub(crate) fn purged_index(&self) -> Option<u64> {
        self.purged.map(|at| at.index)
    }

    pub(crate) fn append(&mut self, last: LogPosition) {
        debug_assert!(self.next_index().is_none_or(|next| last.index >= next));
        self.last = Some(last);
    }

    /// Sets the end of the log to `last`, but never before the purge point.
    pub(crate) fn truncate(&mut self, last: Option<LogPosition>) {
        self.last = max_by_index(last, self.purged);
    }

    pub(crate) fn purge(&mut self, upto: LogPosition) {
        self.purged = max_by_index(Some(upto), self.purged);
        self.last = max_by_index(self.last, self.purged);
    }
}

/// Returns the position with the higher index, or `left` if the indexes are equal.
fn max_by_index(left: Option<LogPosition>, right: Option<LogPosition>) -> Option<LogPosition> {
    match (left, right) {
        (Some(a), Some(b)) => Some(if b.index > a.index { b } else { a }),
        (one, None) | (None, one) => one,
    }
}

/// Clamps the saved committed position to the log's last entry, so that it never refers to a
/// missing entry.
pub(crate) fn clamp_committed(
    saved: Option<LogPosition>,
    last: Option<LogPosition>,
) -> Option<LogPosition> {
    match (saved?, last?) {
        (saved, last) if saved.index > last.index => Some(last),
        (saved, _) => Some(saved),
    }
}
