//! Tests of reading records without the lock: the races, and what is read ahead.

use super::flows::next_leader_event;
use super::*;
use crate::state::SharedState;
use crate::state::preload::upcoming::{
    DRAINING_TASKS_MIN, DUE_SOON_MAX, FEW_FLOWS_MAX, JOINT_SCAN_TASKS, READ_AHEAD_FACTOR,
    UNSCANNED_TASKS_MAX,
};
use crate::state::preload::{IndexScan, PreloadResult, RecordName, Upcoming};
use crate::state::table::preloaded::PRELOADED_BYTES_MAX;

/// Returns a state with flows, whose tasks are only in the store.
fn with_stored(submits: impl IntoIterator<Item = Submit>) -> Fixture {
    let mut fx = Fixture::new();
    store(&mut fx, submits.into_iter().map(Into::into).collect());
    fx
}

/// Applies `events` without the audit, and evicts all tasks.
fn store(fx: &mut Fixture, events: Vec<LogEvent>) {
    apply_noted(fx, &mut Upcoming::default(), events);
    fx.state.checkpoint_and_evict_tasks(|_| true);
}

fn apply_noted(fx: &mut Fixture, upcoming: &mut Upcoming, events: Vec<LogEvent>) {
    fx.index += 1;
    let batch = LogBatch {
        stamp: Time(fx.now),
        now: Time(fx.now),
        events,
    };
    fx.state.prepare(&batch).unwrap();
    upcoming.note(&fx.state, &batch.events);
    fx.state.apply(fx.index, batch, &mut Vec::new());
}

fn task_of(app: &str, n: usize, due: u64) -> Submit {
    Submit {
        key: Key::new(app, &format!("t{n}")).unwrap(),
        ..submit("any", When::At(Time(due)), &spec())
    }
}

fn read(state: &State, names: Vec<RecordName>) -> PreloadResult {
    state.begin_preload(names).read(|_| true).unwrap()
}

/// Preloads the tasks that `scan` finds, and returns their number.
fn preload(state: &mut State, scan: Option<IndexScan>) -> usize {
    let names = state.missing_of(scan.map_or_else(Vec::new, |scan| scan.read().unwrap()));
    let count = names.len();
    state.finish_preload(read(state, names));
    count
}

#[test]
fn preload_does_not_undo_a_change() {
    for finishes_before_the_checkpoint in [true, false] {
        let mut fx = with_stored([task_of("shop", 0, 9_000)]);
        let mut outdated = Some(read(&fx.state, vec![RecordName::Key(key("t0"))]));
        fx.apply(cancel("t0"));
        if let Some(outdated) = outdated.take_if(|_| finishes_before_the_checkpoint) {
            fx.state.finish_preload(outdated);
        }
        fx.state.checkpoint_and_evict(|_| true);
        let unread = outdated.map(|outdated| fx.state.finish_preload(outdated));
        assert_eq!(fx.stage("t0"), Stage::Cancelled);
        assert!(unread.is_none_or(|names| names.len() == 1));
    }
}

#[test]
fn preload_does_not_reach_the_state_of_a_snapshot() {
    let replaced = with_stored([task_of("shop", 0, 9_000)]);
    let mut installed = with_stored([task_of("shop", 0, 5_000)]);
    let outdated = read(&replaced.state, vec![RecordName::Key(key("t0"))]);
    installed.state.finish_preload(outdated);
    assert_eq!(installed.task("t0").due, Time(5_000));
}

#[test]
fn unused_records_expire() {
    let mut fx = with_stored([task_of("shop", 0, 9_000)]);
    let name = RecordName::Seq(fx.task("t0").seq);
    fx.state.finish_preload(read(&fx.state, vec![name.clone()]));
    fx.state.expire_preloaded();
    assert!(!fx.state.is_missing(&name));
    fx.state.expire_preloaded();
    assert!(fx.state.is_missing(&name));
    assert_eq!(fx.state.preload_room(), PRELOADED_BYTES_MAX);
}

#[test]
fn tasks_due_soon_are_read_unless_their_flow_is_behind() {
    let soon = (0..DUE_SOON_MAX).map(|n| task_of("shop", n, 61_000));
    let blocked = [2_000, 60_000].map(|due| task_of("blocked", due as usize, due));
    let mut fx = with_stored(soon.chain(blocked));
    assert!(fx.state.due_soon_scan(Time(1_999)).is_none());
    fx.now = 59_000;
    apply_noted(
        &mut fx,
        &mut Upcoming::default(),
        vec![pause("blocked").into()],
    );
    let event = next_leader_event(&mut fx.state, 59_000, 1_024).unwrap();
    store(&mut fx, vec![event]);

    let scan = fx.state.due_soon_scan(Time(62_000));
    assert_eq!(preload(&mut fx.state, scan), DUE_SOON_MAX - 1);
    let event = next_leader_event(&mut fx.state, 61_000, 1_024).unwrap();
    assert_eq!(fx.state.missing_records(&[event]), []);
}

#[test]
fn backlog_is_read_ahead_of_its_triggers() {
    const TRIGGER: usize = 4 * DRAINING_TASKS_MIN;
    let scattered = (0..10 * TRIGGER).map(|n| task_of("shop", n, 2_000 + (n as u64 * 7_919) % 997));
    let mut fx = with_stored(scattered);
    let mut upcoming = Upcoming::default();
    fx.now = 5_000;
    let mut preloaded = Vec::new();
    while let Some(event) = next_leader_event(&mut fx.state, 5_000, TRIGGER) {
        let misses = fx.state.table.preloaded.misses;
        apply_noted(&mut fx, &mut upcoming, vec![event]);
        // The first trigger does not know yet that it leaves a backlog.
        assert!(preloaded.len() < 2 || fx.state.table.preloaded.misses == misses);
        let scan = upcoming.take_scan(&fx.state);
        preloaded.push(preload(&mut fx.state, scan));
    }
    assert_eq!(preloaded[..3], [0, READ_AHEAD_FACTOR * TRIGGER, TRIGGER]);
    assert_eq!(fx.state.preload_room(), PRELOADED_BYTES_MAX);
}

/// Stores `depth` tasks for each of `flows` applications, which take turns to submit.
fn with_interleaved_backlogs(flows: usize, depth: usize) -> Fixture {
    let task = |n| task_of(&format!("a{}", n % flows), n / flows, 2_000);
    with_stored((0..flows * depth).map(task))
}

fn trigger_backlog(fx: &mut Fixture, upcoming: &mut Upcoming, seqs: impl Iterator<Item = usize>) {
    let tasks = seqs.map(|seq| (Seq(seq as u64), FlowAction::TriggerAfterBacklog));
    let trigger = TriggerFlows {
        until: Time(2_000),
        max_timeouts: 0,
        tasks: tasks.collect(),
    };
    apply_noted(fx, upcoming, vec![trigger.into()]);
}

/// Triggers these tasks of the backlogs, and returns the tasks that would then be read ahead.
fn scan_after_trigger(
    fx: &mut Fixture,
    upcoming: &mut Upcoming,
    seqs: impl Iterator<Item = usize>,
) -> Vec<RecordName> {
    trigger_backlog(fx, upcoming, seqs);

    let scan = upcoming.take_scan(&fx.state);
    let listed = scan.map_or_else(Vec::new, |scan| scan.read().unwrap());
    fx.state.missing_of(listed)
}

#[test]
fn few_backlogs_are_read_ahead_once_one_has_drained_enough() {
    let mut fx = with_interleaved_backlogs(FEW_FLOWS_MAX, 10 * DRAINING_TASKS_MIN);
    let mut upcoming = Upcoming::default();

    let too_few = FEW_FLOWS_MAX * (DRAINING_TASKS_MIN - 1);
    assert_eq!(scan_after_trigger(&mut fx, &mut upcoming, 1..=too_few), []);

    let names = scan_after_trigger(&mut fx, &mut upcoming, too_few + 1..=too_few + 1);
    assert_eq!(names.len(), READ_AHEAD_FACTOR * DRAINING_TASKS_MIN);
}

#[test]
fn many_backlogs_are_read_ahead_together_in_the_order_of_the_store() {
    for flows in [2 * FEW_FLOWS_MAX, 256] {
        let mut fx = with_interleaved_backlogs(flows, 5 * JOINT_SCAN_TASKS / flows);
        let mut upcoming = Upcoming::default();

        let early = scan_after_trigger(&mut fx, &mut upcoming, 1..JOINT_SCAN_TASKS);
        assert_eq!(early, []);

        let last = JOINT_SCAN_TASKS..=JOINT_SCAN_TASKS;
        let names = scan_after_trigger(&mut fx, &mut upcoming, last);
        let next = (JOINT_SCAN_TASKS + 1..).take(READ_AHEAD_FACTOR * JOINT_SCAN_TASKS);
        let next = Vec::from_iter(next.map(|seq| RecordName::Seq(Seq(seq as u64))));
        assert_eq!(names, next);
    }
}

#[test]
fn scan_that_is_long_overdue_covers_only_the_latest_triggers() {
    let mut fx = with_interleaved_backlogs(1, UNSCANNED_TASKS_MAX + 10 * DRAINING_TASKS_MIN);
    let mut upcoming = Upcoming::default();
    trigger_backlog(&mut fx, &mut upcoming, 1..=UNSCANNED_TASKS_MAX);

    let latest = (UNSCANNED_TASKS_MAX + 1..).take(DRAINING_TASKS_MIN);
    let names = scan_after_trigger(&mut fx, &mut upcoming, latest);
    assert_eq!(names.len(), READ_AHEAD_FACTOR * DRAINING_TASKS_MIN);
}

#[test]
fn purge_is_read_ahead_across_checkpoints() {
    const TASKS: usize = 4_500;
    let mut fx = with_stored((0..TASKS).map(|n| task_of("shop", n, 9_000)));
    let cancels = (0..TASKS).map(|n| cancel(&format!("t{n}")).into());
    store(&mut fx, cancels.collect());
    let misses = fx.state.table.preloaded.misses;
    let purge = vec![LogEvent::from(retire(1_000, 0, 1_024))];
    let mut upcoming = Upcoming::default();
    let scan = upcoming.purge_scan(&fx.state, &purge);
    assert_eq!(preload(&mut fx.state, scan), 2_048);
    for round in 0..TASKS.div_ceil(1_024) {
        apply_noted(&mut fx, &mut upcoming, purge.clone());
        if round == 0 {
            fx.state.checkpoint_now(Vec::new()).unwrap();
        }
        let scan = upcoming.take_scan(&fx.state);
        preload(&mut fx.state, scan);
    }
    assert_eq!(fx.state.total_stats(), [0; 8]);
    assert_eq!(fx.state.table.preloaded.misses, misses);
}

#[test]
fn query_finds_its_records_in_memory_and_keeps_them_if_there_is_room() {
    let large = |n| Submit {
        spec: vec![0; PRELOADED_BYTES_MAX / 2].into(),
        ..task_of("shop", n, 9_000)
    };
    let state = SharedState::new(with_stored([large(0), large(1)]).state);
    let is_missing = |state: &State, seq| state.is_missing(&RecordName::Seq(seq));
    for (seq, is_kept) in [(Seq(1), true), (Seq(2), false)] {
        let was_missing = state.read_records([seq].into_iter(), |state| is_missing(state, seq));
        assert!(!was_missing.unwrap());
        assert_eq!(state.read(|state| !is_missing(state, seq)), is_kept);
    }
}
