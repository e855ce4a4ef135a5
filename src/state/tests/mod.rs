//! Unit tests for the event handlers, and their shared fixture and event builders.
//!
//! [`Fixture`] holds one node's state and a manual clock. It checks all invariants after every
//! entry, so a test asserts only the behaviour that it is about. It runs the newest feature level
//! unless a test names another.

mod app_pauses;
mod archived_history;
mod attempt_results;
mod cancel;
mod checkpoints;
mod clock_rewind;
mod complete;
mod consistency_check;
mod dead_letters;
mod excluded_occurrences;
mod extremes;
pub(crate) mod flows;
mod groups;
mod jitter;
mod memo_limits;
mod memos;
mod notifications;
mod preload;
mod queries;
mod restore_hold;
mod resubmit;
mod retention;
mod retry;
mod run;
mod schedule_health;
mod schedule_policies;
pub(crate) mod schedules;
mod shard_ownership;
mod shard_sets;
pub(crate) mod store_fixture;
mod stored_schedules;
mod submit;
mod time_window;
mod timeline;
mod trigger;
mod update;
mod upsert;
mod upsert_successors;
mod work_model;
mod worker_leases;

use std::sync::Arc;

use super::{MemoryStore, State, TriggerLimits};
use crate::model::*;

/// The initial owner of every shard.
pub(super) const OWNER: NodeId = 1;

/// Returns the highest feature level of each release, and the newest level.
pub(super) fn tested_levels() -> Vec<Level> {
    let mut levels = vec![
        Level::SCHEDULES,
        Level::QUEUES,
        Level::NOTIFICATIONS,
        Level::WORK_ITEMS,
        Level::NEWEST,
    ];
    levels.dedup();
    levels
}

/// A state machine with a manual clock and a log index.
pub(super) struct Fixture {
    pub(super) state: State,
    pub(super) now: u64,
    pub(super) index: u64,
    /// The notifications for the executor that the most recently applied log entry produced.
    pub(super) changes: Vec<Change>,
}

impl Fixture {
    /// Creates an empty state with the rules of a new cluster.
    pub(super) fn new() -> Fixture {
        Fixture::at_level(Level::NEWEST)
    }

    /// Creates an empty state at time 1,000 in which [`OWNER`] owns all shards.
    pub(super) fn at_level(level: Level) -> Fixture {
        let state = State::new(Box::new(MemoryStore::default()));
        Fixture::with_state(state, level)
    }

    /// Like [`Fixture::at_level`], but raises the level in a log entry of its own, as the golden
    /// files record it.
    pub(super) fn raised_to(level: Level) -> Fixture {
        let mut fx = Fixture::at_level(Level(0));
        fx.apply(Raise { level });
        fx
    }

    /// Like [`Fixture::at_level`], for an empty state with a store of the test's choice.
    pub(super) fn with_state(state: State, level: Level) -> Fixture {
        let mut fx = Fixture {
            state,
            now: 1_000,
            index: 0,
            changes: Vec::new(),
        };
        fx.apply_batch(vec![assign_all(OWNER, 1).into(), Raise { level }.into()]);
        fx
    }

    /// Returns an empty state for the newest level and for that of each release, for a rule that
    /// they all share. A failed test's output ends with the level at which it failed.
    pub(super) fn at_each_level() -> impl Iterator<Item = Fixture> {
        Fixture::at_each_level_from(Level::TASKS)
    }

    /// Like [`Fixture::at_each_level`], for a rule that the level `first` introduced.
    pub(super) fn at_each_level_from(first: Level) -> impl Iterator<Item = Fixture> {
        let levels = tested_levels().into_iter();
        levels.filter(move |level| *level >= first).map(|level| {
            println!("feature level {level}");
            Fixture::at_level(level)
        })
    }

    /// Sets the leader's clock.
    pub(super) fn at(&mut self, now: u64) -> &mut Fixture {
        self.now = now;
        self
    }

    pub(super) fn apply_batch(&mut self, events: Vec<LogEvent>) -> Vec<Outcome> {
        self.index += 1;
        let stamp = Time(self.now);
        let now = Time(self.now);
        let batch = LogBatch { stamp, now, events };
        self.changes.clear();
        self.state.prepare(&batch).unwrap();
        let outcomes = self.state.apply(self.index, batch, &mut self.changes);
        self.state.audit();
        outcomes
    }

    pub(super) fn apply(&mut self, event: impl Into<LogEvent>) -> Outcome {
        self.apply_batch(vec![event.into()]).remove(0)
    }

    pub(super) fn submit_at(&mut self, id: &str, due: u64) -> Task {
        expect_task(self.apply(submit(id, When::At(Time(due)), &spec())))
    }

    /// Submits a task whose retry policy allows `attempts` attempts, with a fixed one-second
    /// back-off and no jitter.
    pub(super) fn submit_with_attempts(&mut self, id: &str, due: u64, attempts: u32) -> Task {
        let spec = with_retry(Retry {
            attempts: Some(attempts),
            backoff: Some(Backoff::Fixed(Span(1_000))),
            jitter_milli: Some(0),
            max_age: None,
        });
        expect_task(self.apply(submit(id, When::At(Time(due)), &spec)))
    }

    /// Advances the clock to `until` and triggers the tasks that are due by then.
    pub(super) fn trigger(&mut self, until: u64) -> Outcome {
        self.now = self.now.max(until);
        self.trigger_at_most(until, 100)
    }

    /// Triggers up to `max` tasks that are due by `until`, without advancing the clock.
    pub(super) fn trigger_at_most(&mut self, until: u64, max: u32) -> Outcome {
        let event = planned_trigger(&mut self.state, until, max);
        self.apply(event)
    }

    pub(super) fn task(&self, id: &str) -> Task {
        self.state.task(&key(id)).unwrap().expect("the task exists")
    }

    pub(super) fn stage(&self, id: &str) -> Stage {
        self.task(id).stage
    }

    pub(super) fn fence(&self, id: &str) -> Fence {
        self.task(id).fence
    }

    pub(super) fn rows(&self, id: &str) -> Vec<Row> {
        self.state
            .task_with_history(&key(id))
            .unwrap()
            .expect("the task exists")
            .1
    }

    pub(super) fn row_kinds(&self, id: &str) -> Vec<&'static str> {
        self.rows(id).iter().map(|row| row.kind.name()).collect()
    }

    /// Submits a task that allows three attempts, and applies the events that bring it to `stage`.
    /// In a new fixture the task is due at 2,000 ms.
    pub(super) fn create_in_stage(&mut self, id: &str, stage: Stage) -> Task {
        let waits = matches!(stage, Stage::Scheduled | Stage::Cancelled);
        let due = if waits { self.now + 1_000 } else { 2_000 };
        self.submit_with_attempts(id, due, 3);
        if !waits {
            self.trigger(2_000);
        }
        match stage {
            Stage::Scheduled | Stage::Triggered => {}
            Stage::Running => drop(self.apply(started(&self.task(id)))),
            Stage::Accepted => drop(self.apply(accepted(&self.task(id)))),
            Stage::Retrying => drop(self.apply(failed(&self.task(id)))),
            Stage::Done => drop(self.apply(done(&self.task(id)))),
            Stage::Dead => drop(self.apply(failed_with(&self.task(id), Verdict::Final))),
            Stage::Cancelled => drop(self.apply(cancel(id))),
        }
        let task = self.task(id);
        assert_eq!(task.stage, stage);
        task
    }
}

pub(super) fn key(id: &str) -> Key {
    Key::new("shop", id).unwrap()
}

pub(super) fn spec() -> Spec {
    Spec {
        target: Target::Http(Http {
            url: "http://shop.example/hook".into(),
            ..Http::default()
        }),
        retry: None,
        accept_timeout: None,
        expires_at: None,
        labels: Default::default(),
        placement: None,
        next: Default::default(),
    }
}

pub(super) fn with_retry(retry: Retry) -> Spec {
    Spec {
        retry: Some(retry),
        ..spec()
    }
}

pub(super) fn by() -> By {
    "test".into()
}

pub(super) fn submit(id: &str, when: When, spec: &Spec) -> Submit {
    let encoded = spec.encode();
    Submit {
        key: key(id),
        when,
        digest: Spec::digest(&encoded, when),
        spec: encoded,
        by: by(),
    }
}

pub(super) fn cancel(id: &str) -> Cancel {
    Cancel {
        key: key(id),
        if_match: None,
        withdrawn: None,
        by: by(),
    }
}

pub(super) fn change(id: &str) -> ChangeTask {
    ChangeTask {
        key: key(id),
        if_match: None,
        withdrawn: None,
        when: None,
        spec: None,
        by: by(),
    }
}

pub(super) fn change_due(id: &str, due: u64) -> ChangeTask {
    ChangeTask {
        when: Some(When::At(Time(due))),
        ..change(id)
    }
}

pub(super) fn run(id: &str) -> Run {
    Run {
        key: key(id),
        if_match: None,
        again: false,
        by: by(),
    }
}

pub(super) fn run_again(id: &str) -> Run {
    Run {
        again: true,
        ..run(id)
    }
}

pub(super) fn complete(id: &str) -> Complete {
    Complete {
        key: key(id),
        fence: None,
        asked: None,
        ok: true,
        error: None,
        result: None,
        mark: false,
        by: by(),
    }
}

pub(super) fn complete_failed(id: &str) -> Complete {
    Complete {
        ok: false,
        error: Some("no stock".into()),
        ..complete(id)
    }
}

/// Builds the event with which a leader triggers the tasks that are due by `until`, at the state's
/// feature level. Unlike a leader, it does not look ahead of that time.
pub(super) fn planned_trigger(state: &mut State, until: u64, max: u32) -> LogEvent {
    if !state.has_flows() {
        return trigger(until, max).into();
    }

    let limits = TriggerLimits {
        now: Time(until),
        max: max.min(limits::TRIGGER_MAX) as usize,
        throttled: false,
    };
    // A flow that is failing or has to wait in line only takes its place there in the first round.
    let rounds = (0..2).filter_map(|_| state.plan_trigger(limits).unwrap());
    let tasks = rounds
        .map(|event| event.tasks)
        .find(|tasks| !tasks.is_empty());

    LogEvent::from(TriggerFlows {
        until: Time(until),
        max_timeouts: max,
        tasks: tasks.unwrap_or_default(),
    })
}

/// Builds the event that triggers tasks below [`Level::FLOWS`].
pub(super) fn trigger(until: u64, max: u32) -> Trigger {
    Trigger {
        until: Time(until),
        max,
    }
}

pub(super) fn started(task: &Task) -> Started {
    Started {
        node: task.owner,
        attempts: vec![(task.seq, task.fence, task.at)],
    }
}

/// Builds the result of an attempt that got the HTTP `status` as soon as it was due.
pub(super) fn end(task: &Task, status: u16) -> AttemptEnd {
    AttemptEnd {
        started: task.at,
        ended: task.at,
        status,
        ..AttemptEnd::default()
    }
}

pub(super) fn accepted(task: &Task) -> Accepted {
    Accepted {
        seq: task.seq,
        fence: task.fence,
        node: task.owner,
        end: end(task, 202),
    }
}

pub(super) fn done(task: &Task) -> Done {
    Done {
        seq: task.seq,
        fence: task.fence,
        node: task.owner,
        end: end(task, 200),
    }
}

pub(super) fn failed_with(task: &Task, verdict: Verdict) -> Failed {
    let error: Option<Arc<str>> = Some("HTTP 500".into());
    Failed {
        seq: task.seq,
        fence: task.fence,
        node: task.owner,
        verdict,
        end: AttemptEnd {
            error,
            ..end(task, 500)
        },
    }
}

pub(super) fn failed(task: &Task) -> Failed {
    let not_before = Span::ZERO;
    failed_with(task, Verdict::Retry { not_before })
}

pub(super) fn assign_all(node: NodeId, boot: Boot) -> Assign {
    let shards = (0..limits::SHARDS_DEFAULT).map(Shard).collect();
    Assign {
        shards,
        node,
        boot,
        cause: "start".into(),
        kept: Vec::new(),
    }
}

pub(super) fn retire(finished_up_to: u64, dead_up_to: u64, max: u32) -> Retire {
    Retire {
        finished_up_to: Time(finished_up_to),
        dead_up_to: Time(dead_up_to),
        marks_up_to: Time(finished_up_to),
        history_up_to: Time(0),
        max,
    }
}

pub(super) fn counted(count: u32, more: bool) -> Outcome {
    Outcome::Counted { count, more }
}

/// Returns the task in `outcome`, or panics.
#[track_caller]
pub(super) fn expect_task(outcome: Outcome) -> Task {
    match outcome {
        Outcome::Task { task, .. } => *task,
        other => panic!("not a task: {other:?}"),
    }
}

#[track_caller]
pub(super) fn assert_wrong_stage(outcome: Outcome, stage: Stage) {
    assert_eq!(outcome, Outcome::Refused(Refusal::Stage { stage }));
}

pub(super) fn pause(app: &str) -> PauseApp {
    PauseApp {
        app: app.into(),
        reason: Some("maintenance".into()),
        by: by(),
    }
}

pub(super) fn resume(app: &str) -> ResumeApp {
    ResumeApp {
        app: app.into(),
        by: by(),
    }
}
