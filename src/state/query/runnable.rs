//! Finds tasks that wait only for the leader.

use crate::model::Time;
use crate::state::apply::State;
use crate::state::record::flow_descriptor::FlowGroupKind;
use crate::state::record::flow_scope::FlowScope;
use crate::state::store::StoreResult;
use crate::state::table::flows::room::RoomTier;

impl State {
    /// Returns the due time of the oldest task that the leader should have triggered by `now`.
    ///
    /// That is a task that no trigger has reached, or the first of a backlog in which no attempt is
    /// waiting. Flows that are paused, ordered, deferred or without room are left out, because they
    /// wait by design.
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
                && !flow.is_deferred(now)
                && flows
                    .room
                    .free(&FlowScope::Group(flow.group()), RoomTier::Immediate)
                    > 0
        });
        let oldest = self.oldest_in(starved.map(|(id, _)| *id).collect(), unreached)?;
        Ok(oldest.filter(|at| *at < now))
    }
}
