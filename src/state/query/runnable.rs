//! Finds tasks that wait only for the leader.

use crate::model::Time;
use crate::state::apply::State;
use crate::state::record::flow_descriptor::FlowGroupKind;
use crate::state::store::StoreResult;

impl State {
    /// Returns the due time of the oldest task that the leader should have triggered by `now`.
    ///
    /// That is a task that no trigger has reached, or the first of a backlog in which no attempt is
    /// waiting. Paused and ordered flows are left out, because they wait by design.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub(crate) fn oldest_untriggered(&self, now: Time) -> StoreResult<Option<Time>> {
        let flows = &self.table.flows;
        let unreached = if self.has_flows() {
            self.table.first_uncounted(now)?
        } else {
            self.next_due_and_deadline()?.0
        };
        let starved = flows.flows.iter().filter(|(_, flow)| {
            let group = &flow.descriptor.group;
            flow.descriptor.backlog > 0
                && flow.triggered.is_empty()
                && group.kind != FlowGroupKind::Expiry
                && !group.is_ordered()
                && !self.is_group_paused(group)
        });
        let oldest = self.oldest_in(starved.map(|(id, _)| *id).collect(), unreached)?;
        Ok(oldest.filter(|at| *at < now))
    }
}
