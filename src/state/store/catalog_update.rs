//! Turns a checkpoint's changes into rows of the catalog. This reads the previous checkpoint, so it
//! runs on the checkpoint's thread, without the state lock.
//!
//! Every row is a function of the state alone. Replicas therefore have the same catalog at the same
//! log index, whenever they wrote their checkpoints.

use bincode::Encode;
use std::collections::BTreeMap;

use super::catalog::Catalog;
use super::fault::{StoreFault, StoreResult};
use super::image::StoreImage;
use crate::bugs::{self, Bug};
use crate::model::Time;
use crate::state::record::catalog_changes::ChangedFlow;
use crate::state::record::catalog_key::*;
use crate::state::record::flow_index::{FlowId, Position};
use crate::state::record::flow_row::{FlowHead, FlowRow, LineKind, NEVER};
use crate::state::record::flow_scope::{FlowScope, RETIRED_LAYOUT};
use crate::state::record::layer::Layer;

/// Returns the rows that `layer` changes in the checkpoint `previous`.
pub(crate) fn catalog_writes(
    layer: &Layer,
    previous: &dyn StoreImage,
) -> StoreResult<CatalogWrites> {
    let mut update = CatalogUpdate {
        layer,
        previous,
        writes: CatalogWrites::new(),
        scopes: (layer.catalog.totals.keys())
            .map(|scope| (scope.clone(), [false; 2]))
            .collect(),
    };
    for (id, flow) in &layer.catalog.flows {
        update.write_flow(*id, flow.as_ref())?;
    }
    // A scope sorts before its parents, so each is written once, after all of its children.
    while let Some((scope, changed_lines)) = update.scopes.pop_first() {
        update.write_scope(&scope, changed_lines)?;
    }
    update.write_counts()?;
    for (name, memo) in &layer.catalog.memos {
        update.set(CatalogSection::Memos.key(&**name), memo.as_ref());
    }
    Ok(update.writes)
}

struct CatalogUpdate<'a> {
    layer: &'a Layer,
    previous: &'a dyn StoreImage,
    writes: CatalogWrites,
    /// The scopes that are yet to be written, and which of their lines have changed.
    scopes: BTreeMap<FlowScope, [bool; 2]>,
}

impl CatalogUpdate<'_> {
    fn catalog(&self) -> Catalog<'_> {
        Catalog(self.previous)
    }

    fn set(&mut self, key: Vec<u8>, value: Option<&impl Encode>) {
        self.writes.insert(key, value.map(encode_value));
    }

    fn is_new(&self, id: FlowId) -> bool {
        let first_new = self.layer.catalog.first_new_flow;
        first_new.is_some_and(|first| id >= first)
    }

    /// Must be called in the order of the ids, because a new flow may take a deleted one's lane.
    fn write_flow(&mut self, id: FlowId, flow: Option<&ChangedFlow>) -> StoreResult<()> {
        let old = if self.is_new(id) {
            None
        } else {
            self.catalog().flow(id)?
        };
        let new = flow.map(|flow| self.with_head(id, flow, old.as_ref()));
        let new = new.transpose()?;
        let Some(row) = new.as_ref().or(old.as_ref()).filter(|_| new != old) else {
            return Ok(());
        };
        self.set(flow_key(id), new.as_ref());
        if old.is_some() != new.is_some() && row.group.layout != RETIRED_LAYOUT {
            self.set(lane_key(&row.group, row.lane), new.as_ref().map(|_| &id));
        }
        let group = FlowScope::Group(row.group.clone());
        for kind in LineKind::ALL {
            let [from, to] = [&old, &new].map(|row| {
                let at = row.as_ref()?.listed_at(kind)?;
                Some(LinePosition::of_flow(at, id))
            });
            self.move_entry((&group, kind), from, to);
        }
        Ok(())
    }

    fn with_head(
        &self,
        id: FlowId,
        flow: &ChangedFlow,
        old: Option<&FlowRow>,
    ) -> StoreResult<FlowRow> {
        let mut row = flow.row.clone();
        if row.has_attempts || row.waiting == 0 {
            return Ok(row);
        }
        let mut changes = self.layer.flow_index.range(id, Position::default(), NEVER);
        row.head = match old.and_then(|old| old.head) {
            Some(head) if changes.next().is_none() || bugs::on(Bug::FlowHeadStale) => Some(head),
            _ => self.read_head(id, flow)?,
        };
        Ok(row)
    }

    fn read_head(&self, id: FlowId, flow: &ChangedFlow) -> StoreResult<Option<FlowHead>> {
        let Some((sorted_at, seq)) = self.first_position(id, flow.first)? else {
            return Ok(None);
        };
        let mut head = FlowHead {
            sorted_at,
            due: sorted_at,
            at: sorted_at,
        };
        if flow.row.group.key.is_ordered() {
            let times = match self.layer.deltas.get(&seq) {
                Some(delta) => (delta.record.as_ref()).map(|r| (r.task.due, r.task.at)),
                None => self.previous.record(seq)?.map(|r| (r.task.due, r.task.at)),
            };
            let missing = || StoreFault(format!("waiting task {} is not in the store", seq.0));
            let (due, at) = times.ok_or_else(missing)?;
            head.due = due.min(at);
            head.at = at;
        }
        Ok(Some(head))
    }

    fn first_position(&self, id: FlowId, from: Position) -> StoreResult<Option<Position>> {
        let mut removed = Vec::new();
        let mut added = None;
        for (position, value) in self.layer.flow_index.range(id, from, NEVER) {
            if value.is_some() {
                added = Some(position);
                break;
            }
            removed.push(position);
        }
        if self.is_new(id) {
            return Ok(added);
        }
        let until = added.map_or(NEVER, |(at, _)| at);
        let stored = (self.previous).flow_entries(id, from, until, removed.len() + 1)?;
        let mut stored = stored.into_iter().map(|(position, _)| position);
        let kept = stored.find(|position| removed.binary_search(position).is_err());
        Ok(kept.into_iter().chain(added).min())
    }

    fn move_entry(
        &mut self,
        (scope, kind): (&FlowScope, LineKind),
        from: Option<LinePosition>,
        to: Option<LinePosition>,
    ) {
        if from == to {
            return;
        }
        let prefix = line_prefix(scope, kind);
        (self.writes).extend(from.map(|from| (from.key(&prefix), None)));
        (self.writes).extend(to.map(|to| (to.key(&prefix), Some(Vec::new()))));
        self.scopes.entry(scope.clone()).or_default()[kind as usize] = true;
    }

    fn write_scope(&mut self, scope: &FlowScope, changed_lines: [bool; 2]) -> StoreResult<()> {
        let old = self.catalog().scope(scope)?;
        let mut new = old;
        let change = self.layer.catalog.totals.get(scope);
        new.totals = old.totals + change.copied().unwrap_or_default();
        for kind in LineKind::ALL {
            if !changed_lines[kind as usize] {
                continue;
            }
            let old_first = old.first[kind as usize];
            let new_first = self.first_time((scope, kind), old_first)?;
            new.first[kind as usize] = new_first;
            for parent in scope.parents() {
                let entry = |at| LinePosition::of_scope(at, scope);
                self.move_entry((&parent, kind), old_first.map(entry), new_first.map(entry));
            }
        }
        if new != old {
            self.set(scope_key(scope), (new.totals.flows != 0).then_some(&new));
        }
        Ok(())
    }

    /// Returns the first time in a line after its changes.
    fn first_time(
        &self,
        (scope, kind): (&FlowScope, LineKind),
        old_first: Option<Time>,
    ) -> StoreResult<Option<Time>> {
        let prefix = line_prefix(scope, kind);
        let mut removed = Vec::new();
        let mut added = None;
        for (key, value) in self.writes.range(prefix.clone()..line_end(&prefix, NEVER)) {
            let position = LinePosition::decode(&key[prefix.len()..]);
            if value.is_some() {
                added = position.map(|position| position.at);
                break;
            }
            removed.extend(position);
        }
        let Some(from) = old_first.map(LinePosition::before) else {
            return Ok(added);
        };
        let until = added.unwrap_or(NEVER);
        let stored = (self.catalog()).line((scope, kind), &from, until, removed.len() + 1)?;
        let kept = (stored.iter()).find(|position| removed.binary_search(position).is_err());
        Ok(kept.map(|position| position.at).or(added))
    }

    fn write_counts(&mut self) -> StoreResult<()> {
        let changes = &self.layer.catalog;
        for (app, change) in &changes.task_counts {
            let old = self.catalog().task_counts(app)?;
            let new: [u64; 8] = std::array::from_fn(|n| old[n].saturating_add_signed(change[n]));
            let key = CatalogSection::TaskCounts.key(&**app);
            self.set(key, (new != [0; 8]).then_some(&new));
        }
        for (app, count) in &changes.schedule_counts {
            let key = CatalogSection::ScheduleCounts.key(&**app);
            self.set(key, (*count > 0).then_some(count));
        }
        Ok(())
    }
}
