//! The registry of each peer's latest status report.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::node_report::NodeReport;
use crate::model::{Boot, NodeId};
use crate::state::StateHash;

/// The largest clock offset that a delayed heartbeat can feign.
const OFFSET_ERROR_MAX: Duration = Duration::from_millis(200);

/// A peer's report and the monotonic time at which it arrived.
#[derive(Clone, Debug)]
struct ReceivedReport {
    report: NodeReport,
    at: Duration,
    /// The peer's wall clock minus ours.
    offset_us: i64,
}

/// The latest report of each peer.
#[derive(Default)]
pub(crate) struct PeerRegistry(Mutex<BTreeMap<NodeId, ReceivedReport>>);

impl PeerRegistry {
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeId, ReceivedReport>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a report received at monotonic time `at`.
    pub(super) fn record(&self, report: NodeReport, at: Duration, offset_us: i64) {
        self.lock().insert(
            report.node,
            ReceivedReport {
                report,
                at,
                offset_us,
            },
        );
    }

    /// Returns the estimate of a peer's clock offset after a new measurement. That can be wrong by half its
    /// round trip, so a slow one moves the estimate no further than it proves.
    pub(super) fn revised_offset_us(
        &self,
        node: NodeId,
        measured_us: i64,
        round_trip: Duration,
    ) -> i64 {
        let doubt_us = (round_trip / 2)
            .saturating_sub(OFFSET_ERROR_MAX)
            .as_micros() as i64;
        let previous_us = self
            .lock()
            .get(&node)
            .map_or(0, |received| received.offset_us);
        previous_us.clamp(measured_us - doubt_us, measured_us + doubt_us)
    }

    pub(crate) fn report(&self, node: NodeId) -> Option<(NodeReport, i64)> {
        self.lock()
            .get(&node)
            .map(|received| (received.report.clone(), received.offset_us))
    }

    /// Translates a local monotonic deadline to the clock of `node`, and returns it with that
    /// node's start counter (boot), because a restart invalidates it. The result is early by the
    /// transit time of the node's last report, and never late. Returns `None` if the deadline
    /// precedes that report.
    pub(crate) fn to_peer_clock(
        &self,
        node: NodeId,
        deadline: Duration,
    ) -> Option<(Boot, Duration)> {
        let reports = self.lock();
        let received = reports.get(&node)?;
        let ahead = deadline.checked_sub(received.at)?;
        let then = Duration::from_micros(received.report.monotonic_us);
        Some((received.report.boot, then + ahead))
    }

    /// Returns the peers whose last report said that their disk is nearly full.
    pub(crate) fn low_disk_nodes(&self) -> Vec<NodeId> {
        let reports = self.lock();
        let low = reports
            .iter()
            .filter(|(_, received)| received.report.disk_low);
        low.map(|(id, _)| *id).collect()
    }

    /// Returns the time since the node's last report, or `None` if it has never reported.
    pub(crate) fn time_since_report(&self, node: NodeId, now: Duration) -> Option<Duration> {
        self.lock()
            .get(&node)
            .map(|received| now.saturating_sub(received.at))
    }

    /// Returns our clock's offset from the median of the voters' clocks, including ours. Returns
    /// `None` unless a majority of them was reported within `fresh`.
    ///
    /// If only two clocks are known, it is impossible to tell which is wrong, so their mean is
    /// used. A single voter has no skew.
    pub(super) fn skew_us(
        &self,
        me: NodeId,
        voters: &[NodeId],
        now: Duration,
        fresh: Duration,
    ) -> Option<i64> {
        let reports = self.lock();
        let mut offsets: Vec<i64> = voters
            .iter()
            .filter(|id| **id != me)
            .filter_map(|id| reports.get(id))
            .filter(|h| now.saturating_sub(h.at) <= fresh)
            .map(|h| h.offset_us)
            .collect();
        offsets.push(0);
        if offsets.len() * 2 <= voters.len() {
            return None;
        }
        offsets.sort_unstable();
        if offsets.len() == 2 {
            // Only two clocks are known, ours and a peer's. Use their mean, because both are
            // equally likely to be right.
            return Some(-(offsets[0] + offsets[1]) / 2);
        }
        Some(-offsets[offsets.len() / 2])
    }

    /// Looks for a log index at which a majority of the voters agrees on a state hash that differs
    /// from ours. Returns the index, our hash and theirs.
    pub(super) fn find_divergence(
        &self,
        voters: &[NodeId],
        ours: &[(u64, StateHash)],
    ) -> Option<(u64, StateHash, StateHash)> {
        let reports = self.lock();
        for (index, hash) in ours {
            let mut others: BTreeMap<String, (StateHash, usize)> = BTreeMap::new();
            for report in voters
                .iter()
                .filter_map(|id| reports.get(id))
                .map(|h| &h.report)
            {
                if let Some((_, theirs)) = report.hashes.iter().find(|(at, _)| at == index) {
                    others.entry(theirs.to_string()).or_insert((*theirs, 0)).1 += 1;
                }
            }
            let majority = others.values().find(|(_, count)| count * 2 > voters.len());
            if let Some((theirs, _)) = majority.filter(|(theirs, _)| theirs != hash) {
                return Some((*index, *hash, *theirs));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);
    const FRESH: Duration = Duration::from_secs(1);

    fn registry(offsets: &[(NodeId, i64)]) -> PeerRegistry {
        let registry = PeerRegistry::default();
        for (node, offset) in offsets {
            registry.record(
                NodeReport {
                    node: *node,
                    ..NodeReport::default()
                },
                NOW,
                *offset,
            );
        }
        registry
    }

    #[test]
    fn delayed_heartbeat_neither_feigns_nor_hides_skew() {
        let registry = registry(&[(2, 0), (3, 900_000)]);
        let slow = Duration::from_secs(2);
        assert_eq!(registry.revised_offset_us(2, 1_000_000, slow), 200_000);
        assert_eq!(registry.revised_offset_us(3, -100_000, slow), 700_000);
        assert_eq!(
            registry.revised_offset_us(2, 600_000, Duration::from_millis(400)),
            600_000
        );
    }

    #[test]
    fn translated_deadline_is_never_late() {
        let registry = PeerRegistry::default();
        let report = NodeReport {
            node: 2,
            boot: 3,
            monotonic_us: 7_000_000,
            ..NodeReport::default()
        };
        // The report was built at 7 s on the peer's clock and received, later, at 100 s on ours.
        registry.record(report, NOW, 0);
        let second = Duration::from_secs(1);
        let there = registry.to_peer_clock(2, NOW + second);
        assert_eq!(there, Some((3, 8 * second)));
        assert_eq!(registry.to_peer_clock(2, NOW - second), None);
        assert_eq!(registry.to_peer_clock(3, NOW + second), None);
    }

    #[test]
    fn only_the_outlier_clock_is_skewed() {
        let ours_ahead = registry(&[(2, -3_600_000_000), (3, -3_600_000_010)]);
        let skew = ours_ahead.skew_us(1, &[1, 2, 3], NOW, FRESH).unwrap();
        assert!(skew >= 3_600_000_000);
        let other_ahead = registry(&[(2, 3_600_000_000), (3, 10)]);
        assert!(
            other_ahead
                .skew_us(1, &[1, 2, 3], NOW, FRESH)
                .unwrap()
                .abs()
                <= 10
        );
    }

    #[test]
    fn skew_is_unknown_without_majority() {
        assert_eq!(registry(&[]).skew_us(1, &[1, 2, 3], NOW, FRESH), None);
        let late = NOW + Duration::from_secs(5);
        assert_eq!(
            registry(&[(2, 0)]).skew_us(1, &[1, 2, 3], late, FRESH),
            None
        );
        assert_eq!(registry(&[]).skew_us(1, &[1], NOW, FRESH), Some(0));
    }

    #[test]
    fn detects_hash_that_differs_from_majority() {
        let a = StateHash::ZERO;
        let b = {
            let mut hash = StateHash::ZERO;
            hash.add(StateHash::of(b"other"));
            hash
        };
        let registry = PeerRegistry::default();
        for (node, hash) in [(2, b), (3, b)] {
            let report = NodeReport {
                node,
                hashes: vec![(256, hash)],
                ..NodeReport::default()
            };
            registry.record(report, NOW, 0);
        }
        assert!(registry.find_divergence(&[1, 2, 3], &[(256, a)]).is_some());
        assert!(registry.find_divergence(&[1, 2, 3], &[(256, b)]).is_none());
        assert!(registry.find_divergence(&[1, 2, 3], &[(512, a)]).is_none());
    }
}
