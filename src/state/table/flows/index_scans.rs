//! Reads the flow index across the store and the layers: to fill the flows' caches, and to move the
//! watermark.

use std::ops::Bound;

use super::membership::BACKLOG_CACHED_MAX;
use super::read_ahead::ReadAhead;
use crate::capacity::Capacity;
use crate::model::limits::{FLOWS_CACHED, WATERMARK_STEP_MAX};
use crate::model::{Seq, Stage, Time};
use crate::state::record::flow_index::{DueEntry, FlowChange, FlowId, Position, next_position};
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
pub(super) const WATERMARK_STEP: Capacity =
    Capacity::new("watermark step", WATERMARK_STEP_MAX, 1..=16);
/// The step is this many times shorter if each task's flow may have to be read and written.
const STORED_FLOWS_DIVISOR: usize = 8;

/// The next move of the watermark. `prepare` reads it from the index, and `apply` performs it
/// before any event of the entry, so the result does not depend on where the entries are stored.
pub(crate) struct WatermarkStep {
    to: Position,
    passed: Vec<DueEntry>,
    /// Only a lower bound, which steers the leader and may differ between replicas.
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

/// The live entries in one part of a flow. It may be empty although the flow continues.
#[derive(Default)]
struct FlowBatch {
    entries: Vec<(Position, u64)>,
    /// Where the next part starts, or `None` at the end.
    next: Option<Position>,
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
        let mut size = max.max(SCAN_BATCH_MIN);
        while found.len() < max {
            let batch = self.read_flow_batch(flow, from, until, size)?;
            found.extend(batch.entries);
            let Some(next) = batch.next else { break };
            from = next;
            size = (2 * size).min(LOAD_ENTRIES_MAX.max(max));
        }
        found.truncate(max);
        Ok(found)
    }

    /// Returns a lower bound on a flow's first position from `from` on, or `None` if there is
    /// certainly none. It examines only one batch, so it depends on where tombstones are, and the
    /// state machine must not use it.
    pub(crate) fn flow_lower_bound(
        &self,
        flow: FlowId,
        from: Position,
    ) -> StoreResult<Option<Position>> {
        let batch = self.read_flow_batch(flow, from, Time(u64::MAX), SCAN_BATCH_MIN)?;
        let first = batch.entries.first().map(|(position, _)| *position);
        Ok(first.or(batch.next))
    }

    /// Merges up to `size` entries, live or deleted, from each layer and from the store. A long run
    /// of deleted entries is remembered as a gap, so that it is passed only once per checkpoint.
    fn read_flow_batch(
        &self,
        flow: FlowId,
        from: Position,
        until: Time,
        size: usize,
    ) -> StoreResult<FlowBatch> {
        let (_, from) = self.dirty.flow_index.gaps().skip((flow, from));
        if from.0 > until {
            return Ok(FlowBatch::default());
        }
        let changes = |layer: &Layer| -> Vec<_> {
            let changes = layer.flow_index.range(flow, from, until);
            changes.take(size).collect()
        };
        let sources = [
            changes(&self.dirty),
            self.frozen.as_deref().map_or_else(Vec::new, changes),
            (self.store).flow_entries_with_tombstones(flow, from, until, size)?,
        ];
        let end = complete_until(&sources, size).map(|(position, _)| *position);
        let mut merged = sources.concat();
        #[cfg(test)]
        tests::EXAMINED.set(tests::EXAMINED.get() + merged.len());
        merged.retain(|(position, _)| end.is_none_or(|end| *position <= end));
        // The sort is stable, so the newest source comes first among equal positions.
        merged.sort_by_key(|(position, _)| *position);
        merged.dedup_by_key(|(position, _)| *position);
        let deleted = merged.iter().take_while(|(_, value)| value.is_none());
        let deleted = deleted.count();
        if deleted >= SCAN_BATCH_MIN {
            let after = next_position(merged[deleted - 1].0);
            (self.dirty.flow_index.gaps()).add((flow, from)..(flow, after));
        }
        let live = |(position, value): FlowChange| Some((position, value?));
        Ok(FlowBatch {
            entries: merged.into_iter().filter_map(live).collect(),
            next: end.map(next_position),
        })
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
        let rest = if entries.len() > max {
            entries.pop().map(|(position, _)| position)
        } else if until.0 == u64::MAX {
            None
        } else {
            self.flow_lower_bound(id, next_position((until, Seq(u64::MAX))))?
        };
        if let Some(flow) = self.flows.flows.get_mut(&id) {
            let positions = entries.iter().map(|(position, _)| *position);
            flow.ahead.extend(positions, rest);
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
        if self.flows.has_rows() && self.flows.count > FLOWS_CACHED as u64 {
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

    /// Returns a lower bound on the due time of the first waiting task after `position`. See
    /// [`Table::flow_lower_bound`].
    pub(crate) fn first_due_after(&self, position: Position) -> StoreResult<Option<Time>> {
        let bound = self.flow_lower_bound(FlowId::BY_TIME, next_position(position))?;
        Ok(bound.map(|(at, _)| at))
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::model::{Cancel, Key, LogBatch, LogEvent};
    use crate::state::record::flow_index::FIRST_POSITION;
    use crate::state::tests::flows::{next_leader_event, raise};
    use crate::state::tests::store_fixture::submit;
    use crate::state::{MemoryStore, RedbStore, State, Store, StoreFormat};

    thread_local! {
        /// The index entries that this thread has read, live or deleted.
        pub(super) static EXAMINED: Cell<usize> = const { Cell::new(0) };
    }

    /// Task `n` of [`submit`] is due `n` milliseconds after this.
    const DUE: u64 = 10_000_000;
    /// The tasks that are cancelled. Task 0 and the last few remain.
    const CANCELLED: std::ops::Range<u64> = 10_000..10_300;
    const TASKS_END: u64 = CANCELLED.end + 5;

    fn apply(state: &mut State, events: Vec<LogEvent>) {
        let stamp = Time(1_000);
        let now = Time(1_000);
        let batch = LogBatch { stamp, now, events };
        state.prepare(&batch).unwrap();
        state.apply(state.applied() + 1, batch, &mut Vec::new());
    }

    fn cancel(n: u64) -> LogEvent {
        LogEvent::from(Cancel {
            key: Key::new("shop", &format!("order-{n}")).unwrap(),
            if_match: None,
            withdrawn: None,
            by: "test".into(),
        })
    }

    /// Returns a state whose stored tasks were cancelled after the last checkpoint.
    fn after_cancels(store: impl Store + 'static) -> State {
        let mut state = State::new(Box::new(store));
        apply(&mut state, vec![raise().into(), submit(0)]);
        apply(
            &mut state,
            (CANCELLED.start..TASKS_END).map(submit).collect(),
        );
        state.checkpoint_now(Vec::new()).unwrap();
        apply(&mut state, CANCELLED.map(cancel).collect());
        state
    }

    fn examined_by<T>(scan: impl FnOnce() -> StoreResult<T>) -> (T, usize) {
        EXAMINED.set(0);
        let result = scan().unwrap();
        (result, EXAMINED.get())
    }

    fn due_times(state: &State, max: usize) -> StoreResult<Vec<u64>> {
        let entries = (state.table).scan_flow(FlowId::BY_TIME, FIRST_POSITION, Time::MAX, max)?;
        Ok(entries.iter().map(|((at, _), _)| at.0 - DUE).collect())
    }

    #[test]
    fn lower_bounds_examine_one_batch() {
        let mut state = after_cancels(MemoryStore::default());
        let table = &mut state.table;
        let first = (Time(DUE), Seq(u64::MAX));
        let (bound, examined) = examined_by(|| table.first_due_after(first));
        assert!(examined <= 3 * SCAN_BATCH_MIN, "{examined}");
        assert!((DUE + CANCELLED.start..=DUE + CANCELLED.end).contains(&bound.unwrap().0));

        let (due, examined) = examined_by(|| table.peek_flow(FlowId::FIRST, first.0, 9));
        assert!(examined <= 1 + 3 * SCAN_BATCH_MIN, "{examined}");
        assert_eq!(due.len(), 1);
        state.audit();
    }

    #[test]
    fn repeated_scan_jumps_over_tombstones_in_memory() {
        let mut state = after_cancels(MemoryStore::default());
        for is_frozen in [false, true] {
            let _checkpoint = is_frozen.then(|| state.begin_checkpoint(Vec::new()));
            due_times(&state, 2).unwrap();
            let (found, examined) = examined_by(|| due_times(&state, 2));
            assert_eq!(found, [0, CANCELLED.end]);
            assert!(examined <= 20, "{examined}");
        }
    }

    #[test]
    fn new_task_in_a_known_gap_is_found() {
        let mut state = after_cancels(MemoryStore::default());
        due_times(&state, 2).unwrap();
        let due = CANCELLED.start + 100;
        let LogEvent::Submit(event) = submit(due) else {
            unreachable!("the fixture submits a task");
        };
        let key = Key::new("shop", "new").unwrap();
        apply(
            &mut state,
            vec![crate::model::Submit { key, ..event }.into()],
        );
        assert_eq!(due_times(&state, 3).unwrap(), [0, due, CANCELLED.end]);
    }

    /// The replicas hold the same tombstones in memory, in a frozen layer, or not at all.
    #[test]
    fn watermark_does_not_depend_on_where_tombstones_are() {
        let dir = tempfile::tempdir().unwrap();
        let store = RedbStore::open(&dir.path().join("state.redb")).unwrap();
        let mut leader = after_cancels(MemoryStore::default());
        let mut frozen = after_cancels(MemoryStore::default());
        let mut stored = after_cancels(store.with_first_format(StoreFormat::SortedRuns));
        let _checkpoint = frozen.begin_checkpoint(Vec::new());
        stored.checkpoint_now(Vec::new()).unwrap();
        for now in (DUE..DUE + TASKS_END + 100).step_by(100) {
            while let Some(event) = next_leader_event(&mut leader, now, 1_024) {
                let replicas = [&mut leader, &mut frozen, &mut stored].map(|state| {
                    apply(state, vec![event.clone()]);
                    (state.table.flows.watermark, state.total_stats())
                });
                assert_eq!(replicas, [replicas[0]; 3]);
            }
        }
        assert_eq!(leader.total_stats()[Stage::Scheduled as usize], 0);
    }
}
