//! Tests for size limits and extreme inputs: the state machine must handle any batch.

use super::*;
use crate::log::sim_disk::SimDisk;
use crate::state::table::timer_queue::TimerQueue;
use crate::state::{RedbStore, StoreFormat};

#[test]
fn truncated_history_keeps_first_and_newest_rows() {
    let mut fx = Fixture::new();
    fx.submit_at("a", 9_000);
    let rows = 2 * limits::HISTORY_ROWS_MAX as u64;
    let changes = (0..rows).map(|n| change_due("a", 10_000 + n).into());
    fx.apply_batch(changes.collect());
    fx.apply(cancel("a"));
    let kept = fx.rows("a");
    assert_eq!(kept.len(), limits::HISTORY_ROWS_MAX);
    assert_eq!(kept[0].kind, RowKind::Submitted);
    assert_eq!(kept.last().unwrap().kind, RowKind::Cancelled);
    assert_eq!(kept[kept.len() - 2].until, Time(10_000 + rows - 1));
}

#[test]
fn truncated_history_survives_checkpoints_and_a_snapshot() {
    for format in StoreFormat::ALL {
        let disk = || {
            let store = RedbStore::with_backend(SimDisk::new()).unwrap();
            Box::new(store.with_first_format(format))
        };
        let mut in_memory = Fixture::new();
        let mut on_disk = Fixture::with_state(State::new(disk()), Level::NEWEST);
        in_memory.submit_at("a", 9_000);
        on_disk.submit_at("a", 9_000);
        for count in [510, 1, 1, 7, 600, 1] {
            for fx in [&mut in_memory, &mut on_disk] {
                let changes = (0..count).map(|n| change_due("a", 10_000 + 2 * n + count).into());
                fx.apply_batch(changes.collect());
            }
            on_disk.state.checkpoint_now(Vec::new()).unwrap();
            assert_eq!(on_disk.rows("a"), in_memory.rows("a"), "{format:?}");
            let snapshot = on_disk.state.snapshot_now(b"");
            on_disk.state = State::restore(&mut &snapshot[..], disk()).unwrap().0;
            assert_eq!(on_disk.rows("a"), in_memory.rows("a"), "{format:?}");
        }
    }
}

#[test]
fn trigger_names_at_most_trigger_max_tasks() {
    let mut fx = Fixture::new();
    let [last, beyond] = ["last", "beyond"].map(|id| fx.submit_at(id, 2_000).seq);
    let mut tasks = vec![(last, FlowAction::Trigger); limits::TRIGGER_MAX as usize];
    tasks.push((beyond, FlowAction::Trigger));

    let event = TriggerFlows {
        until: Time(2_000),
        max_timeouts: 1,
        tasks,
    };
    assert_eq!(fx.at(2_000).apply(event), counted(1, false));
    assert_eq!(fx.row_kinds("beyond"), ["submitted"]);
}

#[test]
fn trigger_is_capped_at_trigger_max() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    let count = limits::TRIGGER_MAX + 1;
    let events = (0..count).map(|n| submit(&format!("t{n}"), When::At(Time(2_000)), &spec()));
    fx.apply_batch(events.map(LogEvent::from).collect());
    fx.state.checkpoint_and_evict(|task| task.seq.0 % 2 == 0);
    assert_eq!(
        fx.trigger_at_most(2_000, u32::MAX),
        counted(limits::TRIGGER_MAX, true)
    );
    assert_eq!(fx.trigger_at_most(2_000, u32::MAX), counted(1, false));
}

#[test]
fn exhausted_prefetch_budget_misses_no_task() {
    const MINUTE: u64 = 60_000;
    let new_fixture = || {
        let mut fx = Fixture::at_level(Level::QUEUES);
        fx.submit_at("soon", 10 * MINUTE);
        fx.submit_at("later", 12 * MINUTE);
        fx.state.checkpoint_and_evict(|_| true);
        fx
    };
    let load = |state: &mut State, budget| {
        let mut tasks = 0;
        loop {
            let loaded = state.load_ahead(Time(13 * MINUTE), budget).unwrap();
            tasks += loaded.tasks;
            if loaded.done {
                return tasks;
            }
        }
    };
    let mut ahead = new_fixture();
    let mut without = new_fixture();
    assert_eq!(load(&mut ahead.state, usize::MAX), 2);
    assert_eq!(load(&mut without.state, 0), 0);
    for fx in [&mut ahead, &mut without] {
        assert_eq!(fx.trigger(12 * MINUTE), counted(2, false));
    }
    assert_eq!(ahead.state.hash(), without.state.hash());
}

/// Many tasks that are only on disk become due within one minute, most at the same time. Memory use
/// must stay bounded, and each task must be triggered once and in order.
#[test]
fn burst_triggers_in_order_with_bounded_memory() {
    const BURST: u64 = 5_000;
    const PER_TRIGGER: u32 = 10;
    let due = |n: u64| 600_000 + if n.is_multiple_of(3) { n } else { 20_000 };
    let mut fx = Fixture::at_level(Level::QUEUES);
    let submits = (0..BURST).map(|n| submit(&format!("t{n}"), When::At(Time(due(n))), &spec()));
    fx.apply_batch(submits.map(LogEvent::from).collect());
    fx.state.checkpoint_and_evict(|_| true);
    // Set the memory budget to slightly more than a timer queue with one entry needs.
    let mut baseline = TimerQueue::new();
    baseline.insert(Time(1), Seq(1));
    let baseline = baseline.memory();
    let budget = baseline + 16 * 100;
    while !fx.state.load_ahead(Time(660_000), budget).unwrap().done {}
    let queue_bytes = |fx: &Fixture| fx.state.table.waiting.memory();
    let max_bytes = budget + 16 * 1_024;
    assert!(queue_bytes(&fx) > baseline);
    let mut taken = Vec::new();
    let mut all = false;
    while !all {
        let size = queue_bytes(&fx);
        assert!(size < max_bytes, "{size} B, after {}", taken.len());
        // Apply the events directly to the state. Going through the fixture would check all
        // invariants after each entry, which reads every task.
        let stamp = Time(660_000);
        let now = Time(660_000);
        let events = vec![trigger(660_000, PER_TRIGGER).into()];
        let batch = LogBatch { stamp, now, events };
        fx.index += 1;
        fx.state.prepare(&batch).unwrap();
        let mut changes = Vec::new();
        let outcomes = fx.state.apply(fx.index, batch, &mut changes);
        taken.extend(changes.iter().filter_map(|change| match change {
            Change::Triggered { seq, at, .. } => Some((*at, *seq)),
            _ => None,
        }));
        all = taken.len() as u64 == BURST;
        assert_eq!(outcomes, [counted(PER_TRIGGER, !all)]);
    }
    fx.state.audit();
    assert!(taken.is_sorted());
    taken.dedup();
    assert_eq!(taken.len() as u64, BURST);
}

#[test]
fn empty_entry_only_advances_index() {
    let mut fx = Fixture::new();
    let before = fx.state.hash();
    assert_eq!(fx.apply_batch(vec![]), []);
    assert_eq!(fx.state.applied(), 2);
    assert_ne!(fx.state.hash(), before, "the hash covers the log index");
}

#[test]
fn log_timestamp_is_monotonic() {
    let mut fx = Fixture::new();
    fx.at(5_000).submit_at("a", 9_000);
    let task = fx.at(3_000).submit_at("b", 9_000);
    assert_eq!(task.created, Time(3_000));
    assert_eq!(fx.rows("b")[0].at, Time(5_000), "I-10");
    assert_eq!(fx.state.stamp(), Time(5_000));
}

#[test]
fn hashes_are_recorded_at_fixed_intervals() {
    let mut fx = Fixture::new();
    for _ in 0..limits::HASH_EVERY * (limits::HASHES_KEPT as u64 + 2) {
        fx.index += 1;
        fx.state.advance(fx.index);
    }
    let hashes: Vec<u64> = fx.state.hashes().map(|(index, _)| index).collect();
    assert_eq!(hashes.len(), limits::HASHES_KEPT);
    assert!(hashes.iter().all(|i| i.is_multiple_of(limits::HASH_EVERY)));
    assert!(hashes.is_sorted());
}

#[test]
fn extreme_times_and_numbers_do_not_panic() {
    let max = u64::MAX;
    let mut fx = Fixture::new();
    fx.submit_at("never", max);
    fx.create_in_stage("running", Stage::Running);
    fx.create_in_stage("accepted", Stage::Accepted);
    fx.create_in_stage("triggered", Stage::Triggered);
    fx.at(max);
    let not_before = Span(max);
    let task = fx.task("triggered");
    fx.apply(failed_with(&task, Verdict::Retry { not_before }));
    fx.trigger_at_most(max, u32::MAX);
    fx.submit_at("late", 5);
    fx.apply(complete("late"));
    fx.apply(retire(max, max, u32::MAX));
    fx.at(0).apply(run("never"));
    fx.apply(submit("b", When::After(Span(max)), &spec()));
    fx.apply(Assign {
        shards: vec![Shard(u16::MAX)],
        ..assign_all(9, max)
    });
}
