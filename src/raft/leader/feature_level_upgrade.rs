//! Raises the cluster's feature level once every member supports a higher one.

use super::Leader;
use crate::model::{Level, Raise};
use crate::raft::proposal::term_scoped_proposer::LeaderTerm;

impl Leader {
    /// Sets a new cluster's feature level to that of its first leader.
    pub(super) async fn init_feature_level(&self, term: &LeaderTerm) {
        let levels = &self.replica.apply_ctx.levels;
        if levels.current() == Level::default() {
            raise(term, levels.supported()).await;
        }
    }

    /// Raises the feature level to the lowest level that the members support. A member that has not
    /// reported its level blocks the raise.
    pub(super) async fn raise_feature_level(&self, term: &LeaderTerm) {
        let levels = &self.replica.apply_ctx.levels;
        let supported = |node| match node == self.ctx.node {
            true => levels.supported(),
            false => {
                let report = self.nodes.registry.report(node);
                report.map_or(Level::default(), |(report, _)| report.level)
            }
        };
        let lowest = self.replica.members().into_keys().map(supported).min();
        if let Some(level) = lowest.filter(|lowest| *lowest > levels.current()) {
            raise(term, level).await;
        }
    }
}

async fn raise(term: &LeaderTerm, level: Level) {
    if term.commit(Raise { level }.into()).await {
        tracing::info!(%level, "raised the cluster's feature level");
    }
}
