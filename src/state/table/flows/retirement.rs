//! Applies changes of policy, and tracks the flows that they retire.
//!
//! A change can affect any number of flows, so it rewrites none. Each flow has the layout of the
//! policies that created it, and is retired while the current ones have another. The leader moves the
//! tasks of the retired scopes, whose flows it finds through their lines.

use std::collections::BTreeSet;

use super::FlowTable;
use super::policies::origin_destination;
use crate::bugs::{self, Bug};
use crate::model::Endpoint;
use crate::state::record::Memo;
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_scope::{FlowGroup, FlowScope};
use crate::state::store::StoreResult;
use crate::state::table::Table;

/// The retired scopes that may still have flows.
#[derive(Default)]
pub(super) struct RetiredScopes {
    /// By destination.
    scopes: BTreeSet<(u64, FlowScope)>,
    /// The ones that may have become empty.
    unchecked: BTreeSet<FlowScope>,
}

fn with_destination(scope: FlowScope) -> (u64, FlowScope) {
    (scope.destination().unwrap_or_default(), scope)
}

impl RetiredScopes {
    pub fn insert(&mut self, scope: FlowScope) {
        self.recheck(scope.clone());
        self.scopes.insert(with_destination(scope));
    }

    pub fn recheck(&mut self, scope: FlowScope) {
        self.unchecked.insert(scope);
    }

    pub fn iter(&self) -> impl Iterator<Item = &FlowScope> {
        self.scopes.iter().map(|(_, scope)| scope)
    }

    pub fn of_destination(&self, destination: u64) -> impl Iterator<Item = &FlowScope> {
        let first = FlowScope::Group(FlowGroup::first(destination));
        let scopes = self.scopes.range((destination, first)..);
        let scopes = scopes.take_while(move |(of, _)| *of == destination);
        scopes.map(|(_, scope)| scope)
    }
}

impl FromIterator<FlowScope> for RetiredScopes {
    fn from_iter<I: IntoIterator<Item = FlowScope>>(scopes: I) -> RetiredScopes {
        let mut retired = RetiredScopes::default();
        scopes.into_iter().for_each(|scope| retired.insert(scope));
        retired
    }
}

impl FlowTable {
    /// Takes note of a written or deleted memo, which may hold a policy.
    pub fn update_policy(&mut self, name: &str, memo: Option<&Memo>) {
        if self.has_rows() {
            self.new_policies.push((name.into(), memo.cloned()));
        } else {
            self.apply_policy(name, memo);
        }
    }

    pub(super) fn apply_policy(&mut self, name: &str, memo: Option<&Memo>) {
        let change = self.policies.update(name, memo);
        if self.has_rows() {
            self.replace_scopes(&change.before, &change.after);
        } else {
            (change.outdated.iter()).for_each(|outdated| self.retire_capped(outdated));
        }
        let Some((app, name)) = Endpoint::parse_memo_name(name) else {
            return;
        };
        let Some(endpoint) = self.policies.endpoint(app, name) else {
            self.drained.remove(&(app.into(), name.into()));
            return;
        };
        // A pause may have ended, or a window grown.
        let flows = self.of_destination(origin_destination(app, &endpoint.prefix));
        let flows =
            flows.filter(|(_, flow)| flow.descriptor.group.endpoint() == Some(&endpoint.name));
        for id in Vec::from_iter(flows.map(|(id, _)| id)) {
            self.wake(id);
        }
        self.lines.rewind(&self.flows);
    }

    fn replace_scopes(&mut self, before: &BTreeSet<FlowScope>, after: &BTreeSet<FlowScope>) {
        if before == after {
            return;
        }
        for scope in before.difference(after) {
            self.retired_scopes.insert(scope.clone());
        }
        for scope in after.difference(before) {
            (self.retired_scopes.scopes).remove(&with_destination(scope.clone()));
        }
        let changed = before.symmetric_difference(after);
        for destination in BTreeSet::from_iter(changed.filter_map(FlowScope::destination)) {
            let flows = self.of_destination(destination);
            let flows = flows.map(|(id, flow)| (id, flow, self.is_retired(&flow.group())));
            let flows = flows.filter(|(_, flow, retired)| flow.descriptor.retired != *retired);
            for (id, retired) in Vec::from_iter(flows.map(|(id, _, retired)| (id, retired))) {
                self.set_retired(id, retired);
            }
        }
        self.lines.rewind(&self.flows);
    }

    pub(super) fn set_retired(&mut self, id: FlowId, retired: bool) {
        if let Some(flow) = self.flows.get_mut(&id) {
            flow.descriptor.retired = retired;
        }
        if retired {
            self.retired.insert(id);
        } else {
            self.retired.remove(&id);
        }
        self.wake(id);
    }

    /// Only meaningful from feature level 15.
    pub fn is_retired(&self, group: &FlowGroup) -> bool {
        self.policies.layout(&group.key, group.destination) != Some(group.layout)
            && !bugs::on(Bug::ReindexSkipped)
    }

    pub fn is_retired_scope(&self, scope: &FlowScope) -> bool {
        match scope {
            FlowScope::Group(group) => self.is_retired(group),
            FlowScope::Queue(name, layout) => self.policies.queue_layout(name) != *layout,
            FlowScope::App(..) | FlowScope::Class(_) => false,
        }
    }
}

impl Table {
    /// Forgets the retired scopes that have no flows left. Called before every log entry, so that
    /// all replicas save the same scopes.
    pub(crate) fn forget_drained_scopes(&mut self) -> StoreResult<()> {
        while let Some(scope) = self.flows.retired_scopes.unchecked.pop_first() {
            if self.flow_totals(&scope)?.flows == 0 {
                (self.flows.retired_scopes.scopes).remove(&with_destination(scope));
            }
        }
        Ok(())
    }

    /// Returns whether a retired flow with this destination is not in memory.
    pub(crate) fn has_stored_retired_flows(&self, destination: u64) -> StoreResult<bool> {
        let flows = &self.flows;
        let mut count = 0;
        for scope in flows.retired_scopes.of_destination(destination) {
            count += self.flow_totals(scope)?.flows as usize;
        }
        let in_memory = flows.retired.iter().filter_map(|id| flows.flows.get(id));
        let in_memory = in_memory.filter(|flow| flow.descriptor.destination == destination);
        Ok(count > 0 && count > in_memory.count())
    }
}
