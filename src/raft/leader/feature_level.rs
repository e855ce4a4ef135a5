//! Raises the cluster's feature level once every member supports a higher one.

use super::Leader;
use crate::model::{KeepMemo, Level, LogEvent, Raise, TIMING_MEMO};
use crate::raft::common::node_timing::NodeTiming;
use crate::raft::common::timing::TimingProfile;
use crate::raft::proposal::leader_term::LeaderTerm;

impl Leader {
    /// Sets a new cluster's feature level and timing to those of its first leader.
    pub(super) async fn init_feature_level(&self, term: &LeaderTerm) {
        let levels = &self.replica.apply_ctx.levels;
        if levels.current() == Level::default() {
            let timing = NodeTiming::of_new_cluster(self.ctx.timing.setting);
            raise(term, levels.supported(), timing).await;
        }
    }

    /// Raises the feature level to the lowest level that the members support. A member that has not
    /// reported its level blocks the raise.
    pub(super) async fn raise_feature_level(&self, term: &LeaderTerm) {
        let levels = &self.replica.apply_ctx.levels;
        let supported = |node| {
            if node == self.ctx.node {
                levels.supported()
            } else {
                let report = self.peers.registry.report(node);
                report.map_or(Level::default(), |(report, _)| report.level)
            }
        };
        let lowest = self.replica.members().into_keys().map(supported).min();
        if let Some(level) = lowest.filter(|lowest| *lowest > levels.current()) {
            // An existing cluster keeps the timing that it has had.
            let timing = self.ctx.timing.setting.unwrap_or(TimingProfile::Steady);
            raise(term, level, timing).await;
        }
    }
}

/// Commits `level`. If that level replicates the timing and the cluster has none yet, the same log
/// entry sets it to `timing`.
async fn raise(term: &LeaderTerm, level: Level, timing: TimingProfile) {
    let mut events = vec![LogEvent::from(Raise { level })];
    if level >= Level::SCALE && term.replica.apply_ctx.summary.timing().is_none() {
        events.push(LogEvent::from(KeepMemo {
            name: TIMING_MEMO.into(),
            if_version: 0,
            text: Some(timing.name().into()),
        }));
    }
    if term.commit_all(events).await {
        tracing::info!(%level, "raised the cluster's feature level");
    }
}
