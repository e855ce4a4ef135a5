//! Reads the flow index across the store and the layers: to fill the flows' caches, and to move the
//! watermark.

use std::ops::Bound;

use super::membership::BACKLOG_CACHED_MAX;
use super::read_ahead::ReadAhead;
use crate::capacity::Capacity;
use crate::model::limits::WATERMARK_STEP_MAX;
use crate::model::{Seq, Stage, Time};
use crate::state::record::flow_index::{DueEntry, FlowId, Position, next_position};
use crate::state::record::layer::Layer;
use crate::state::store::StoreResult;
use crate::state::table::cache::PrefetchProgress;
use crate::state::table::merge::complete_until;
use crate::state::table::timer_queue::{TimerLiveness, TimerQueue};
use crate::state::table::{Table, TableLookup};

/// Estimated memory per cached position, in B-tree nodes that are half full.
const CACHED_ENTRY_BYTES: usize = 32;
/// Maximum number of flows that one step of loading visits, while the state is locked.
const LOAD_FLOWS_MAX: usize = 128;
/// One step of loading ends after this many positions.
const LOAD_ENTRIES_MAX: usize = 4_096;
/// Minimum number of entries read from each source at a time. Small in tests, to exercise batch
/// boundaries.
const SCAN_BATCH_MIN: usize = if cfg!(test) { 2 } else { 64 };

/// Maximum number of tasks that one move of the watermark counts.
const WATERMARK_STEP: Capacity = Capacity::new("watermark step", WATERMARK_STEP_MAX, 1..=16);
/// The step is this many times shorter if each task's flow may have to be read and written.
const STORED_FLOWS_DIVISOR: usize = 8;

/// The next move of the watermark. `prepare` reads it from the index, and `apply` performs it
/// before any event of the entry, so the result does not depend on where the entries are stored.
pub(crate) struct WatermarkStep {
    to: Position,
    passed: Vec<DueEntry>,
    next_uncounted: Option<Time>,
}

impl WatermarkStep {
    /// Returns the flows whose backlogs grow, possibly repeated.
    pub fn flows(&self) -> impl Iterator<Item = FlowId> {
        self.passed
            .chunk_by(|a, b| a.flow == b.flow)
            .map(|run| run[0].flow)
    }
}

impl Table {
    /// Returns up to `max` entries of a flow, from the position `from` up to the time `until`.
    pub(crate) fn scan_flow(
        &self,
        flow: FlowId,
        mut from: Position,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Position, u64)>> {
        let mut found = Vec::new();
        let mut batch = max.max(SCAN_BATCH_MIN);
        while found.len() < max {
            let changes = |layer: &Layer| -> Vec<_> {
                let changes = layer.flow_index.range(flow, from, until);
                changes.take(batch).collect()
            };
            let stored = self.store.flow_entries(flow, from, until, batch)?;
            let sources = [
                changes(&self.dirty),
                self.frozen.as_deref().map_or_else(Vec::new, changes),
                stored.into_iter().map(|(at, v)| (at, Some(v))).collect(),
            ];
            let end = complete_until(&sources, batch).map(|(position, _)| *position);
            // The sort is stable, so the newest source comes first among equal positions.
            let mut merged = sources.concat();
            merged.sort_by_key(|(position, _)| *position);
            merged.dedup_by_key(|(position, _)| *position);
            let complete = merged.into_iter();
            let complete = complete.take_while(|(at, _)| end.is_none_or(|end| *at <= end));
            found.extend(complete.filter_map(|(position, value)| Some((position, value?))));
            let Some(end) = end else { break };
            from = next_position(end);
            batch = (2 * batch).min(LOAD_ENTRIES_MAX.max(max));
        }
        found.truncate(max);
        Ok(found)
    }

    /// Returns up to `max` of a flow's first positions up to `until`, and caches them. If there are
    /// fewer, the flow's lower bound is then exact or later than `until`.
    pub(crate) fn peek_flow(
        &mut self,
        id: FlowId,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<Position>> {
        let cached = self.flows.flows.get(&id).map_or(max, |f| f.ahead.len());
        if cached < max {
            self.load_flow(id, until, (max - cached).max(BACKLOG_CACHED_MAX))?;
        }
        let flow = self.flows.flows.get(&id).into_iter();
        Ok(flow.flat_map(|f| f.ahead.until(until)).take(max).collect())
    }

    /// Caches up to `max` more positions of a flow, up to `until`. Returns how many.
    fn load_flow(&mut self, id: FlowId, until: Time, max: usize) -> StoreResult<usize> {
        let flow = self.flows.flows.get(&id);
        let Some(from) = flow.and_then(|flow| flow.ahead.missing_from(until)) else {
            return Ok(0);
        };
        let mut entries = self.scan_flow(id, from, until, max + 1)?;
        let rest = match entries.len() > max {
            true => entries.pop(),
            false if until.0 == u64::MAX => None,
            false => {
                let later = next_position((until, Seq(u64::MAX)));
                self.scan_flow(id, later, Time(u64::MAX), 1)?.pop()
            }
        };
        if let Some(flow) = self.flows.flows.get_mut(&id) {
            let positions = entries.iter().map(|(position, _)| *position);
            flow.ahead.extend(positions, rest.map(|(rest, _)| rest));
            self.flows.cache.entries += entries.len();
        }
        Ok(entries.len())
    }

    /// Runs one step of a pass over all flows that caches their positions up to `until`, in at most
    /// `budget` bytes.
    pub(crate) fn load_flows_ahead(
        &mut self,
        until: Time,
        budget: usize,
    ) -> StoreResult<PrefetchProgress> {
        let cache = &mut self.flows.cache;
        cache.until = until;
        cache.entries_max = budget / CACHED_ENTRY_BYTES;
        let mut tasks = 0;
        for _ in 0..LOAD_FLOWS_MAX {
            let from = self
                .flows
                .cache
                .cursor
                .map_or(Bound::Unbounded, Bound::Excluded);
            let next = self.flows.flows.range((from, Bound::Unbounded)).next();
            self.flows.cache.cursor = next.map(|(id, _)| *id);
            let Some((id, flow)) = next else {
                return Ok(PrefetchProgress { tasks, done: true });
            };
            let capacity = self.flows.cache.capacity(flow);
            if flow.ahead.len() < capacity / 2 {
                tasks += self.load_flow(*id, until, capacity - flow.ahead.len())?;
            }
            if tasks >= LOAD_ENTRIES_MAX {
                break;
            }
        }
        Ok(PrefetchProgress { tasks, done: false })
    }

    /// Returns up to `max` of the first waiting tasks that have no flow.
    pub(crate) fn peek_unassigned(&mut self, max: usize) -> StoreResult<Vec<Position>> {
        let end = Time(u64::MAX);
        while self.flows.unassigned.ahead.len() < max
            && let Some(from) = self.flows.unassigned.ahead.missing_from(end)
        {
            // Sequence numbers start at 1.
            let after = from.1.0.checked_sub(1).map(|seq| (from.0, Seq(seq)));
            let recent = self.flows.unassigned.recent.range(from..);
            let sources = [
                self.store.waiting_after(after, end, max)?,
                recent.take(max).copied().collect(),
            ];
            let last = complete_until(&sources, max).copied();
            let is_unassigned = |(at, seq): &Position| {
                let liveness = self.liveness(*seq, |record| {
                    record.is_unassigned() && record.task.at == *at
                });
                liveness != TimerLiveness::Stale && last.is_none_or(|last| (*at, *seq) <= last)
            };
            let found: Vec<Position> = sources.concat().into_iter().filter(is_unassigned).collect();
            let ahead = &mut self.flows.unassigned.ahead;
            ahead.extend(found.into_iter(), last.map(next_position));
        }
        Ok(self.flows.unassigned.ahead.until(end).take(max).collect())
    }

    /// Starts assigning tasks to flows. All tasks due by `triggered_until` are already triggered.
    pub(crate) fn enable_flows(&mut self, triggered_until: Time) {
        let layers = [Some(&self.dirty), self.frozen.as_deref()];
        let seqs = layers.into_iter().flatten().flat_map(|l| l.deltas.keys());
        let recent = seqs.filter_map(|seq| match self.lookup_record(*seq) {
            TableLookup::Found(record) if record.is_unassigned() => Some((record.task.at, *seq)),
            _ => None,
        });
        self.flows.unassigned.recent = recent.collect();
        self.flows.unassigned.ahead = ReadAhead::unloaded();
        self.flows.watermark = (triggered_until, Seq(u64::MAX));
        self.flows.enabled = true;
        self.waiting = TimerQueue::new();
        self.dirty.beyond_horizon.clear();
    }

    /// Finds the tasks that moving the watermark towards `until` would count.
    pub(crate) fn plan_watermark_step(&self, until: Time) -> StoreResult<Option<WatermarkStep>> {
        let mut to = (until, Seq(u64::MAX));
        if to <= self.flows.watermark {
            return Ok(None);
        }
        let from = next_position(self.flows.watermark);
        let mut step = WatermarkStep {
            to,
            passed: Vec::new(),
            next_uncounted: self.flows.next_uncounted,
        };
        let mut max = WATERMARK_STEP.get();
        if self.flows.exceeds_cache() {
            max = max.div_ceil(STORED_FLOWS_DIVISOR);
        }
        let entries = self.scan_flow(FlowId::BY_TIME, from, until, max)?;
        if let Some((last, _)) = entries.get(max - 1) {
            to = *last;
            step.to = to;
            step.next_uncounted = Some(to.0);
        } else if step.next_uncounted.is_some_and(|at| at <= until) {
            step.next_uncounted = self.first_due_after(to)?;
        }
        let entries = entries
            .into_iter()
            .map(|(_, value)| DueEntry::unpack(value));
        step.passed = entries.filter(|entry| !entry.overdue).collect();
        Ok(Some(step))
    }

    /// Returns the due time of the first waiting task after `position`.
    pub(crate) fn first_due_after(&self, position: Position) -> StoreResult<Option<Time>> {
        let first = self.scan_flow(FlowId::BY_TIME, next_position(position), Time(u64::MAX), 1)?;
        Ok(first.first().map(|((at, _), _)| *at))
    }

    /// Returns the due time of the first task up to `until` that is in no backlog yet. Tasks that were
    /// overdue on arrival are in one, even beyond the watermark.
    pub(crate) fn first_uncounted(&self, until: Time) -> StoreResult<Option<Time>> {
        /// Bounds the time under the state lock.
        const ENTRIES_MAX: usize = 256;
        let Some(bound) = self.flows.next_uncounted.filter(|at| *at <= until) else {
            return Ok(None);
        };
        let from = next_position(self.flows.watermark).max((bound, Seq(0)));
        if from.0 > until {
            return Ok(None);
        }
        let entries = self.scan_flow(FlowId::BY_TIME, from, until, ENTRIES_MAX)?;
        let first = entries
            .into_iter()
            .find(|(_, value)| !DueEntry::unpack(*value).overdue);
        Ok(first.map(|((at, _), _)| at))
    }

    pub(crate) fn move_watermark(&mut self, step: WatermarkStep) {
        for run in step.passed.chunk_by(|a, b| a == b) {
            let DueEntry { flow, retrying, .. } = run[0];
            self.flows.adjust_backlog(flow, run.len() as i64);
            if let Some(flow) = self.flows.flows.get(&flow) {
                let stage = if retrying {
                    Stage::Retrying
                } else {
                    Stage::Scheduled
                };
                let app = &flow.descriptor.group.app;
                (self.counts).change(app, Some(stage), Some(Stage::Triggered), run.len());
            }
        }
        self.flows.watermark = step.to;
        self.flows.next_uncounted = step.next_uncounted;
    }

    /// Returns up to `max` of the store's waiting tasks after `after` that are due by `until`, with
    /// or without a flow. `skip_backlog` leaves out those that the watermark has passed.
    pub(crate) fn stored_waiting_after(
        &self,
        after: Option<Position>,
        until: Time,
        max: usize,
        skip_backlog: bool,
    ) -> StoreResult<Vec<Position>> {
        let mut positions = self.store.waiting_after(after, until, max)?;
        if self.flows.enabled {
            let after = after.max(skip_backlog.then_some(self.flows.watermark));
            let from = after.map_or((Time(0), Seq(0)), next_position);
            let assigned = self.store.flow_entries(FlowId::BY_TIME, from, until, max)?;
            positions.extend(assigned.into_iter().map(|(position, _)| position));
            positions.sort_unstable();
            positions.truncate(max);
        }
        Ok(positions)
    }
}
