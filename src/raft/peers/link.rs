//! Judges the link to one peer by the probes that cross it.
//!
//! A heartbeat is small, and proves only that one of two nodes can dial the other. A *link* works if
//! each node can dial the other and send it more than one full packet. It is *broken* if that fails
//! while reports still arrive; a silent peer is merely down. It is *poor* if most probes are late or lost.

use bincode::{Decode, Encode};

/// A link is broken after this many intervals without a probe in one of its directions.
const MISSED_PROBES_MAX: u32 = 6;
/// A link is poor once the intervals without a timely probe outnumber the others by this many.
const POOR_DEBT: u32 = 6;
/// Bounds how long a link that has recovered still counts as poor.
const DEBT_MAX: u32 = 10;
/// A peer that is silent for this many intervals is down, and its link starts afresh.
const SILENT_INTERVALS_MAX: u32 = 6;

/// What a node reports about its link to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum LinkState {
    Good,
    Doubtful,
    /// The link is broken, or the peer is silent.
    Down,
}

#[derive(Default)]
pub(super) struct Link {
    missed_inbound: u32,
    missed_outbound: u32,
    /// Rises with each interval. A timely probe pays for its own interval and an earlier one.
    debt: u32,
    silent_intervals: u32,
}

impl Link {
    /// Begins an interval, in which a peer that `is_heard` should exchange probes.
    pub fn begin_interval(&mut self, is_heard: bool) {
        if is_heard {
            self.missed_inbound = self.missed_inbound.saturating_add(1);
            self.missed_outbound = self.missed_outbound.saturating_add(1);
            self.debt = DEBT_MAX.min(self.debt + 1);
            self.silent_intervals = 0;
            return;
        }
        self.missed_inbound = 0;
        self.missed_outbound = 0;
        self.silent_intervals = self.silent_intervals.saturating_add(1);
        if self.silent_intervals >= SILENT_INTERVALS_MAX {
            self.debt = 0;
        }
    }

    pub fn record_inbound(&mut self) {
        self.missed_inbound = 0;
    }

    pub fn record_outbound(&mut self, is_timely: bool) {
        self.missed_outbound = 0;
        if is_timely {
            self.debt = self.debt.saturating_sub(2);
        }
    }

    pub fn is_broken(&self) -> bool {
        self.missed_inbound.max(self.missed_outbound) >= MISSED_PROBES_MAX
    }

    pub fn is_poor(&self) -> bool {
        self.debt >= POOR_DEBT
    }

    pub fn state(&self) -> LinkState {
        if self.is_broken() || self.silent_intervals >= SILENT_INTERVALS_MAX {
            LinkState::Down
        } else if self.silent_intervals == 0 && self.debt <= 1 {
            LinkState::Good
        } else {
            LinkState::Doubtful
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one interval per character: `+` has a timely probe, `-` a late one, and `.` a silent peer.
    fn after(intervals: &str) -> Link {
        let mut link = Link::default();
        for interval in intervals.chars() {
            link.begin_interval(interval != '.');
            link.record_inbound();
            link.record_outbound(interval == '+');
        }
        link
    }

    #[test]
    fn link_is_poor_while_most_probes_are_late() {
        assert!(!after(&"-+".repeat(50)).is_poor());
        assert!(after(&"--+".repeat(6)).is_poor());
        assert!(after("---..---").is_poor());
        assert!(!after("------......").is_poor());
        let congested = "-".repeat(100);
        assert!(after(&format!("{congested}++")).is_poor());
        assert!(!after(&format!("{congested}++++")).is_poor());
    }
}
