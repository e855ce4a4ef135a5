//! Tests of reading records without the lock: the races, and what is read ahead.

use super::flows::next_leader_event;
use super::*;
use crate::state::SharedState;
use crate::state::preload::drains::{
    COUNTED_FOR, DRAINING_TASKS_MIN, JOINT_SCAN_TASKS, OWN_SCAN_TASKS, READ_AHEAD_FACTOR,
    UNSCANNED_TASKS_MAX,
};
use crate::state::preload::upcoming::{DUE_SOON_MAX, RANGES_PER_STEP};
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

/// Returns the tasks that `scan` finds, unless they are in memory, and how many steps that took.
fn run_scan(state: &State, scan: Option<IndexScan>) -> (Vec<RecordName>, usize) {
    let Some(mut scan) = scan else {
        return (Vec::new(), 0);
    };

    let mut steps = 0;
    while !scan.is_complete() {
        scan = scan.step().unwrap();
        steps += 1;
    }
    (state.missing_of(&scan.into_tasks()), steps)
}

/// Preloads the tasks that `scan` finds, and returns their number.
fn preload(state: &mut State, scan: Option<IndexScan>) -> usize {
    let (names, _) = run_scan(state, scan);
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
    const TRIGGER: usize = OWN_SCAN_TASKS;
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

/// Stored backlogs of applications that have taken turns to submit.
struct Backlogs {
    fx: Fixture,
    upcoming: Upcoming,
    until: Time,
}

impl Backlogs {
    fn new(flows: usize, depth: usize) -> Backlogs {
        let task = |n| task_of(&format!("a{}", n % flows), n / flows, 2_000);
        Backlogs {
            fx: with_stored((0..flows * depth).map(task)),
            upcoming: Upcoming::default(),
            until: Time(2_000),
        }
    }

    fn trigger(&mut self, seqs: impl Iterator<Item = usize>) -> &mut Backlogs {
        let tasks = seqs.map(|seq| (Seq(seq as u64), FlowAction::TriggerAfterBacklog));
        let trigger = TriggerFlows {
            until: self.until,
            max_timeouts: 0,
            tasks: tasks.collect(),
        };
        apply_noted(&mut self.fx, &mut self.upcoming, vec![trigger.into()]);
        self
    }

    fn scan(&mut self) -> (Vec<RecordName>, usize) {
        run_scan(&self.fx.state, self.upcoming.take_scan(&self.fx.state))
    }

    fn scanned_tasks(&mut self) -> usize {
        self.scan().0.len()
    }
}

#[test]
fn fast_backlog_is_read_ahead_without_the_slow_ones() {
    const FLOWS: usize = 20;
    let mut backlogs = Backlogs::new(FLOWS, 5 * OWN_SCAN_TASKS);
    let mut fast = (1..).step_by(FLOWS);

    backlogs.trigger((1..=FLOWS * DRAINING_TASKS_MIN).filter(|seq| seq % FLOWS != 1));
    backlogs.trigger(fast.by_ref().take(OWN_SCAN_TASKS - 1));
    assert_eq!(backlogs.scanned_tasks(), 0);

    backlogs.trigger(fast.take(1));
    assert_eq!(backlogs.scanned_tasks(), READ_AHEAD_FACTOR * OWN_SCAN_TASKS);
}

#[test]
fn many_backlogs_are_read_ahead_together_in_the_order_of_the_store() {
    const FLOWS: usize = JOINT_SCAN_TASKS / DRAINING_TASKS_MIN;
    let mut backlogs = Backlogs::new(FLOWS, 5 * DRAINING_TASKS_MIN);
    assert_eq!(backlogs.trigger(1..JOINT_SCAN_TASKS).scanned_tasks(), 0);

    let (names, steps) = backlogs.trigger(JOINT_SCAN_TASKS..=JOINT_SCAN_TASKS).scan();
    let next = (JOINT_SCAN_TASKS + 1..).take(READ_AHEAD_FACTOR * JOINT_SCAN_TASKS);
    let next = Vec::from_iter(next.map(|seq| RecordName::Seq(Seq(seq as u64))));
    assert_eq!(names, next);
    assert_eq!(steps, FLOWS / RANGES_PER_STEP);
}

#[test]
fn backlogs_with_tiny_turns_are_not_read_ahead() {
    let mut backlogs = Backlogs::new(JOINT_SCAN_TASKS / 4, DRAINING_TASKS_MIN);
    assert_eq!(backlogs.trigger(1..=JOINT_SCAN_TASKS).scanned_tasks(), 0);
}

#[test]
fn slow_backlog_is_not_read_ahead() {
    let scanned_after = |pause| {
        let mut backlogs = Backlogs::new(1, 5 * OWN_SCAN_TASKS);
        backlogs.trigger(1..OWN_SCAN_TASKS);

        backlogs.until = backlogs.until.plus(pause);
        backlogs.trigger(OWN_SCAN_TASKS..=OWN_SCAN_TASKS);
        backlogs.scanned_tasks()
    };

    assert_eq!(
        scanned_after(COUNTED_FOR),
        READ_AHEAD_FACTOR * OWN_SCAN_TASKS
    );
    assert_eq!(scanned_after(Span(COUNTED_FOR.0 + 1)), 0);
}

#[test]
fn scan_that_is_long_overdue_covers_only_the_latest_triggers() {
    let mut backlogs = Backlogs::new(1, UNSCANNED_TASKS_MAX + 10 * OWN_SCAN_TASKS);
    backlogs.trigger(1..=UNSCANNED_TASKS_MAX);

    backlogs.trigger((UNSCANNED_TASKS_MAX + 1..).take(OWN_SCAN_TASKS));
    assert_eq!(backlogs.scanned_tasks(), READ_AHEAD_FACTOR * OWN_SCAN_TASKS);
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
