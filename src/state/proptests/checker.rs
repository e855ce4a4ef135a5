//! A black-box checker for the state machine. After every entry it verifies the invariants using
//! only outcomes, changes, histories and list pages.

use std::collections::{BTreeMap, BTreeSet};

use super::super::{State, TaskFilter, TaskHistory};
use super::generators::{self, BACKOFF, attempts_of};
use crate::model::*;

/// Tracks the observed behaviour of the state machine and asserts its invariants.
#[derive(Default)]
pub(super) struct InvariantChecker {
    /// The fencing token of each task's unfinished attempt, reconstructed only from the
    /// notifications that the state machine sends to the executor.
    executor_view: BTreeMap<Seq, Fence>,
    /// Tasks whose cancel was acknowledged.
    cancelled: BTreeSet<Seq>,
    /// The leader's wall-clock time, as recorded in each log entry so far.
    clocks: Vec<Time>,
    latest: Time,
    /// The last observed history of every live or archived task.
    histories: BTreeMap<Seq, TaskHistory>,
    floor: Time,
    /// Number of archived histories checked.
    pub(super) archived: u32,
    /// Number of follow-up tasks that were started.
    pub(super) successors_started: u32,
    /// Number of follow-up tasks that were not started because their id was taken.
    pub(super) successor_conflicts: u32,
    /// Number of groups whose members all finished.
    pub(super) groups_completed: u32,
    pub(super) stages: BTreeSet<Stage>,
    pub(super) rows: BTreeSet<RowKind>,
    pub(super) outcomes: BTreeMap<&'static str, u32>,
}

impl InvariantChecker {
    pub(super) fn check_entry(
        &mut self,
        state: &State,
        triggered_until: Time,
        batch: &LogBatch,
        outcomes: &[Outcome],
        changes: &[Change],
    ) {
        assert_eq!(outcomes.len(), batch.events.len(), "one outcome per event");
        self.clocks.push(batch.now);
        let until = batch.events.iter().filter_map(|event| match event {
            LogEvent::Trigger(trigger) => Some(trigger.until),
            _ => None,
        });
        let reached = until.fold(triggered_until.max(batch.now), Time::max);
        self.latest = self.latest.max(reached);
        for outcome in outcomes {
            *self.outcomes.entry(outcome_name(outcome)).or_default() += 1;
        }
        self.record_cancels(batch, outcomes);
        if let ([event], [outcome]) = (&batch.events[..], outcomes) {
            self.check_fencing(event, outcome);
        }
        changes.iter().for_each(|change| self.check_change(change));
        assert!(
            state.triggered_until() >= triggered_until,
            "the trigger time must not go back"
        );
        let tasks = list_all(state);
        self.check_counts(state, &tasks);
        self.check_executor_view(&tasks);
        if let [LogEvent::Trigger(_)] = batch.events[..] {
            check_trigger_order(triggered_until, changes, &outcomes[0], &tasks);
        }
        for task in &tasks {
            self.stages.insert(task.stage);
            let rows = state.task_with_history(&task.key).unwrap().unwrap().1;
            self.check_history(&rows, task);
            let task = task.clone();
            let purged = false;
            let seen = TaskHistory { task, rows, purged };
            self.histories.insert(seen.task.seq, seen);
        }
        self.check_dead_letters(state, batch, outcomes);
        self.check_archive(state, batch, &tasks);
        // Check follow-up tasks and task groups only if this log entry has no purge
        // event, because a task that it purged can no longer be inspected.
        if !batch
            .events
            .iter()
            .any(|event| matches!(event, LogEvent::Retire(_) | LogEvent::PurgeTask(_)))
        {
            self.check_chains();
            self.check_groups();
        }
    }

    /// Asserts that a retry applies its correction, and that a purge on request leaves no history.
    fn check_dead_letters(&mut self, state: &State, batch: &LogBatch, outcomes: &[Outcome]) {
        for (event, outcome) in batch.events.iter().zip(outcomes) {
            match (event, outcome) {
                (LogEvent::RetryDead(retry), Outcome::Task { task, .. }) => {
                    assert!(retry.spec.as_ref().is_none_or(|spec| *spec == task.spec));
                    assert_eq!((task.due, task.tries), (retry.when.resolve(batch.now), 0));
                }
                (LogEvent::PurgeTask(_), Outcome::Task { task, .. }) => {
                    let histories = state.histories(&task.key).unwrap();
                    assert!(task.stage.is_final());
                    assert!(histories.iter().all(|left| left.task.seq != task.seq));
                    self.histories.remove(&task.seq);
                }
                _ => {}
            }
        }
    }

    /// Asserts that each task that finished in this log entry submitted its follow-up task exactly
    /// once, and that no other task submitted one.
    fn check_chains(&mut self) {
        let index = self.clocks.len() as u64;
        let mut started: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for history in self.histories.values() {
            let rows = &history.rows;
            if history.task.stage.is_final() && !history.purged {
                let next = Spec::decode(&history.task.spec).unwrap().next;
                let last = rows.iter().rev().find(|row| row.kind != RowKind::Stale);
                let follows = last.unwrap().kind == RowKind::Followed;
                let expected = next.after(history.task.stage).is_some();
                assert_eq!(follows, expected, "{}: {rows:?}", history.task.key);
            }
            for row in rows
                .iter()
                .filter(|r| r.kind == RowKind::Followed && r.index == index)
            {
                let child = row.by.as_deref().unwrap().to_owned();
                match row.error {
                    None => {
                        let parent = format!("task {}", history.task.key);
                        started.entry(child).or_default().push(parent);
                        self.successors_started += 1;
                    }
                    Some(_) => self.successor_conflicts += 1,
                }
            }
        }
        let mut created: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for history in self.histories.values() {
            let first = &history.rows[0];
            let by = first.by.as_deref().filter(|by| by.starts_with("task "));
            if let Some(by) = by.filter(|_| first.index == index) {
                let child = history.task.key.to_string();
                created.entry(child).or_default().push(by.to_owned());
            }
        }
        started
            .values_mut()
            .chain(created.values_mut())
            .for_each(|parents| parents.sort());
        assert_eq!(
            created, started,
            "each child has its parent, each parent its child"
        );
    }

    /// Asserts that each group counts every finished member once and stops waiting after the last.
    fn check_groups(&mut self) {
        let index = self.clocks.len() as u64;
        let mut counted: BTreeMap<(String, u64), u32> = BTreeMap::new();
        for history in self.histories.values().filter(|history| !history.purged) {
            let Some(group) = history.task.group else {
                continue;
            };
            let gathered = |row: &&Row| row.kind == RowKind::Gathered;
            let rows: Vec<&Row> = history.rows.iter().filter(gathered).collect();
            let ended = group.done + group.dead + group.cancelled;
            if history.rows.len() < limits::HISTORY_ROWS_MAX {
                assert_eq!(rows.len() as u32, ended, "{}", history.task.key);
            }
            let waits = history.task.stage == Stage::Scheduled;
            assert!(group.left() > 0 || !waits, "{}", history.task.key);
            for row in rows.iter().filter(|row| row.index == index) {
                let member = row.by.as_deref().unwrap().to_owned();
                *counted.entry((member, row.index)).or_default() += 1;
                self.groups_completed += u32::from(group.left() == 0);
            }
        }
        for ((member, index), times) in counted {
            assert_eq!(times, 1, "{member} is counted once");
            let ends = [
                RowKind::Done,
                RowKind::Dead,
                RowKind::Expired,
                RowKind::Cancelled,
            ];
            // The group counted `member` as finished, so a task with that id must have first
            // finished in this log entry. Check all such tasks, because ids can be reused. Also
            // accept a history at its size limit, which may have lost events.
            let ended_first = |history: &TaskHistory| {
                let end = history.rows.iter().find(|row| ends.contains(&row.kind));
                history.rows.len() >= limits::HISTORY_ROWS_MAX
                    || end.is_some_and(|row| row.index == index)
            };
            let mut named = self.histories.values();
            let found = named.any(|h| h.task.key.to_string() == member && ended_first(h));
            assert!(found, "{member} must be counted when it first finishes");
        }
    }

    /// Asserts that a purged task can still be read from the archive, unchanged, until its history
    /// expires, and not afterwards.
    fn check_archive(&mut self, state: &State, batch: &LogBatch, tasks: &[Task]) {
        for event in &batch.events {
            if let LogEvent::Retire(retire) = event {
                self.floor = self.floor.max(retire.history_up_to);
            }
        }
        let alive: BTreeSet<Seq> = tasks.iter().map(|task| task.seq).collect();
        let readable = generators::keys().flat_map(|key| state.histories(&key).unwrap());
        let readable: BTreeMap<Seq, TaskHistory> = readable.map(|h| (h.task.seq, h)).collect();
        for (seq, history) in &readable {
            assert_eq!(history.purged, !alive.contains(seq));
            assert!(
                !history.purged || history.task.at > self.floor,
                "expired history is still readable"
            );
            self.archived += u32::from(history.purged);
        }
        let floor = self.floor;
        if batch.events.len() == 1 {
            self.histories
                .retain(|seq, seen| alive.contains(seq) || seen.task.at > floor);
            assert!(
                readable.keys().eq(self.histories.keys()),
                "the set of readable histories"
            );
            for (history, seen) in readable.values().zip(self.histories.values()) {
                let expected = Task {
                    spec: history.task.spec.clone(),
                    ..seen.task.clone()
                };
                assert_eq!((&history.task, &history.rows), (&expected, &seen.rows));
            }
        }
        // Adopt the histories that are now readable as the new baseline. In a log entry with
        // several events, a task may have finished and been purged before this checker could see
        // it.
        self.histories = readable;
    }

    /// Records acknowledged cancels, to check that a cancelled task is never delivered (invariant
    /// I-18 in docs/internals/testing.md). Cancels that share a log entry with other events are
    /// checked through the task histories instead.
    fn record_cancels(&mut self, batch: &LogBatch, outcomes: &[Outcome]) {
        for (event, outcome) in batch.events.iter().zip(outcomes) {
            match (event, outcome) {
                (LogEvent::Cancel(_), Outcome::Task { task, .. }) if outcomes.len() == 1 => {
                    assert_eq!(task.stage, Stage::Cancelled);
                    self.cancelled.insert(task.seq);
                }
                (LogEvent::Run(_), Outcome::Task { task, .. }) => {
                    self.cancelled.remove(&task.seq);
                }
                _ => {}
            }
        }
    }

    /// Asserts that a report is accepted only for the task's current attempt, as the executor knows
    /// it (invariant I-15 in docs/internals/testing.md).
    fn check_fencing(&self, event: &LogEvent, outcome: &Outcome) {
        let (seq, fence) = match event {
            LogEvent::Accepted(e) => (e.seq, e.fence),
            LogEvent::Done(e) => (e.seq, e.fence),
            LogEvent::Failed(e) => (e.seq, e.fence),
            _ => return,
        };
        let seen = self.histories.get(&seq);
        if seen.is_some_and(|history| is_fetched(&history.task.spec)) {
            return;
        }
        let open = self.executor_view.get(&seq) == Some(&fence);
        let stale = matches!(outcome, Outcome::Stale { .. });
        assert_eq!(stale, !open, "I-15: {event:?} → {outcome:?}");
    }

    /// Asserts that a task has at most one unfinished attempt, and that each attempt ends only
    /// once.
    fn check_change(&mut self, change: &Change) {
        match *change {
            Change::Triggered { seq, fence, at, .. } => {
                assert!(at <= self.latest, "I-7: {seq:?} is early");
                assert!(
                    !self.cancelled.contains(&seq),
                    "I-18: {seq:?} was cancelled"
                );
                assert_eq!(
                    self.executor_view.insert(seq, fence),
                    None,
                    "I-15: two open attempts"
                );
            }
            Change::Closed { seq, fence } => {
                assert_eq!(
                    self.executor_view.remove(&seq),
                    Some(fence),
                    "only the open attempt may be closed"
                );
            }
            Change::Finished { stage, .. } => assert!(stage.is_final()),
            Change::Assigned { .. } | Change::Paused { .. } | Change::Fetchable => {}
        }
    }

    fn check_executor_view(&self, tasks: &[Task]) {
        let open = tasks.iter().filter(|task| task.stage.is_open());
        let open = open.filter(|task| !is_fetched(&task.spec));
        let open: BTreeMap<Seq, Fence> = open.map(|task| (task.seq, task.fence)).collect();
        assert_eq!(
            self.executor_view, open,
            "the executor's view of open attempts"
        );
    }

    fn check_counts(&self, state: &State, tasks: &[Task]) {
        for app in [None, Some("shop"), Some("bank")] {
            let mut counts = [0; 8];
            let wanted = |task: &&Task| app.is_none_or(|app| app == &*task.key.app);
            for task in tasks.iter().filter(wanted) {
                counts[task.stage as usize] += 1;
            }
            assert_eq!(state.stats(app).unwrap(), counts, "counts of {app:?}");
        }
    }

    /// Asserts that a task's history is a sequence of legal transitions to its current stage.
    fn check_history(&mut self, rows: &[Row], task: &Task) {
        assert_eq!(rows[0].kind, RowKind::Submitted);
        let mut replay = HistoryReplay::begin(&rows[0]);
        for row in &rows[1..] {
            assert!(row.at >= replay.last.at, "I-10: stamps never decrease");
            assert!(row.index >= replay.last.index);
            let clock = self.clocks[row.index as usize - 1];
            replay.step(row, clock, attempts_of(&task.key));
            replay.last = row.clone();
        }
        self.rows.extend(rows.iter().map(|row| row.kind));
        assert_eq!(
            replay.stage, task.stage,
            "the history must end in the task's stage"
        );
        assert_eq!(replay.fence, task.fence);
    }
}

/// Asserts that a `Trigger` event triggered the due tasks in time order and skipped none. The event
/// first processes timeouts, which can make two kinds of task due out of order, so these are
/// exempt:
///
/// * the retry of a timed-out attempt, if the retry is due at a time that was already triggered;
/// * a group task whose last member finished through such a timeout.
fn check_trigger_order(
    triggered_until: Time,
    changes: &[Change],
    outcome: &Outcome,
    tasks: &[Task],
) {
    let triggered = changes.iter().filter_map(|change| match change {
        Change::Triggered { at, seq, .. } => {
            let complete = |task: &&Task| task.group.is_some_and(|group| group.left() == 0);
            let is_complete = tasks.iter().filter(complete).any(|task| task.seq == *seq);
            Some((*at, *seq)).filter(|_| *at > triggered_until && !is_complete)
        }
        _ => None,
    });
    let triggered: Vec<(Time, Seq)> = triggered.collect();
    assert!(
        triggered.is_sorted(),
        "in (instant, seq) order: {triggered:?}"
    );
    if let (Outcome::Counted { more: true, .. }, Some(last)) = (outcome, triggered.last()) {
        for task in tasks.iter().filter(|task| task.stage.is_waiting()) {
            assert!((task.at, task.seq) > *last, "{} was passed over", task.key);
        }
    }
}

/// A task's state as reconstructed from its history.
struct HistoryReplay {
    stage: Stage,
    fence: Fence,
    /// Attempts that have ended since the task was submitted or rerun.
    ended: u32,
    /// The earliest time for the next attempt.
    waits_until: Time,
    /// The earliest time at which a running or accepted attempt may time out.
    deadline: Time,
    last: Row,
}

impl HistoryReplay {
    fn begin(row: &Row) -> HistoryReplay {
        HistoryReplay {
            stage: Stage::Scheduled,
            fence: Fence::default(),
            ended: 0,
            waits_until: row.until,
            deadline: Time(0),
            last: row.clone(),
        }
    }

    fn step(&mut self, row: &Row, clock: Time, attempts: u32) {
        if row.kind == RowKind::Stale {
            let current = row.fence == self.fence && self.stage.is_open();
            assert!(!current, "I-15: the current attempt was called stale");
            return;
        }
        if row.kind == RowKind::Followed {
            let ends = [RowKind::Done, RowKind::Dead, RowKind::Expired];
            assert!(
                ends.contains(&self.last.kind),
                "{row:?} after {:?}",
                self.last
            );
            assert_eq!(
                row.index, self.last.index,
                "the successor must start in the same entry"
            );
            return;
        }
        // A retry of a dead task may correct it first, and may be delayed.
        match (self.stage, row.kind) {
            (Stage::Dead, RowKind::Changed) => return,
            (Stage::Dead, RowKind::Run) if row.node == 0 && row.fence == self.fence => {
                self.stage = Stage::Scheduled;
                self.ended = 0;
                self.waits_until = row.until;
                return;
            }
            _ => {}
        }
        let next = next_stage(self.stage, row.kind);
        let next = next.unwrap_or_else(|| panic!("I-13: {} by {:?}", self.stage, row));
        match row.kind {
            RowKind::Triggered | RowKind::Run | RowKind::Redispatched => self.start_attempt(row),
            _ => assert_eq!(row.fence, self.fence, "{row:?}"),
        }
        let deadline_passed = row.end.is_none() && row.by.is_none();
        if deadline_passed && matches!(row.kind, RowKind::Retry | RowKind::Dead) {
            assert!(clock >= self.deadline, "{row:?} before {}", self.deadline);
        }
        match row.kind {
            RowKind::Started | RowKind::Accepted => self.deadline = row.until,
            RowKind::Retry if Snooze::is_row(row) => {
                assert!(row.until > clock, "{row:?} at {clock}");
                self.waits_until = row.until;
            }
            RowKind::Retry => {
                let cause = row.by.as_deref();
                let is_uncounted = matches!(cause, Some(RetryUncounted::CAUSE | CrowdedOut::CAUSE));
                self.ended += u32::from(!is_uncounted);
                assert!(self.ended < attempts, "I-19: more tries than allowed");
                assert!(row.until.0 >= clock.0 + BACKOFF, "I-19: {row:?} at {clock}");
                self.waits_until = row.until;
            }
            RowKind::Changed | RowKind::Gathered => self.waits_until = row.until,
            _ => {}
        }
        self.stage = next;
    }

    fn start_attempt(&mut self, row: &Row) {
        assert!(
            row.fence > self.fence && row.fence.number() > self.fence.number(),
            "I-14: {row:?} after {:?}",
            self.fence
        );
        assert_eq!(row.fence.attempt, self.fence.attempt + 1, "I-14");
        if row.kind == RowKind::Triggered {
            assert_eq!(
                row.until, self.waits_until,
                "I-7, I-19: must trigger at its due time"
            );
        }
        if self.stage.is_final() {
            self.ended = 0;
        }
        self.fence = row.fence;
    }
}

/// Returns the stage after a history event of `kind`, according to the transition table, or `None`
/// if that event is illegal in stage `from`.
fn next_stage(from: Stage, kind: RowKind) -> Option<Stage> {
    let allowed = |verbs: &[Verb], to: Stage| {
        let leads = |verb: &Verb| match from.decide(*verb) {
            Decision::To(stage) | Decision::Withdraw(stage) | Decision::Again(stage) => stage == to,
            Decision::RetryOrDead => matches!(to, Stage::Retrying | Stage::Dead),
            Decision::Same | Decision::Refuse => false,
        };
        verbs.iter().any(leads).then_some(to)
    };
    match kind {
        RowKind::Submitted | RowKind::Stale | RowKind::Followed => None,
        RowKind::Gathered => (from == Stage::Scheduled).then_some(from),
        RowKind::Progress => from.is_open().then_some(from),
        RowKind::Changed => match from {
            Stage::Retrying => allowed(&[Verb::Change], Stage::Retrying),
            _ => allowed(&[Verb::Change], Stage::Scheduled),
        },
        RowKind::Run => allowed(&[Verb::Run], Stage::Triggered),
        RowKind::Triggered => allowed(&[Verb::Trigger], Stage::Triggered),
        RowKind::Redispatched => allowed(&[Verb::Redispatch], Stage::Triggered),
        RowKind::Started => allowed(&[Verb::Started], Stage::Running),
        RowKind::Accepted => allowed(&[Verb::Accepted], Stage::Accepted),
        RowKind::Retry => allowed(
            &[Verb::Failed, Verb::Deadline, Verb::CompleteFailed],
            Stage::Retrying,
        ),
        RowKind::Done => allowed(&[Verb::Done, Verb::CompleteOk], Stage::Done),
        RowKind::Dead => allowed(
            &[Verb::Failed, Verb::Deadline, Verb::CompleteFailed],
            Stage::Dead,
        ),
        RowKind::Expired => allowed(&[Verb::Expired], Stage::Dead),
        // The transition table does not cover this case: a task that a worker has leased can be
        // cancelled while it runs.
        RowKind::Cancelled if from == Stage::Running => Some(Stage::Cancelled),
        RowKind::Cancelled => allowed(&[Verb::Cancel], Stage::Cancelled),
    }
}

/// Lists all tasks, page by page.
fn list_all(state: &State) -> Vec<Task> {
    let mut tasks: Vec<Task> = Vec::new();
    let mut after = None;
    loop {
        let page = state
            .list(&TaskFilter::default(), after.as_ref(), 5)
            .unwrap();
        tasks.extend(page.tasks);
        after = page.next;
        if after.is_none() {
            assert!(
                tasks.is_sorted_by(|a, b| a.key < b.key),
                "keys must be unique and sorted"
            );
            return tasks;
        }
    }
}

fn outcome_name(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Task { new: true, .. } => "new",
        Outcome::Task { new: false, .. } => "task",
        Outcome::Marked => "marked",
        Outcome::Folded => "folded",
        Outcome::Counted { more: true, .. } => "more",
        Outcome::Counted { count: 0, .. } => "none",
        Outcome::Counted { .. } => "counted",
        Outcome::Stale { .. } => "stale",
        Outcome::Refused(Refusal::Unknown) => "unknown",
        Outcome::Refused(Refusal::Content) => "content",
        Outcome::Refused(Refusal::Stage { .. }) => "stage",
        Outcome::Refused(Refusal::AlreadyDone) => "already done",
        Outcome::Refused(Refusal::Changed) => "changed",
        Outcome::Refused(Refusal::StaleFence { .. }) => "stale fence",
        Outcome::Refused(Refusal::Withdraw { .. }) => "withdraw",
        Outcome::Refused(Refusal::Moved) => "moved",
        Outcome::Set { .. } => "set",
        Outcome::Refused(
            Refusal::NoSet | Refusal::NotFilled | Refusal::TooManySets | Refusal::DefaultSet { .. },
        ) => "no set",
        Outcome::Refused(Refusal::TooManyPaused) => "too many paused",
        Outcome::App(Some(_)) => "paused",
        Outcome::App(None) => "resumed",
        // Put all schedule outcomes in one category, because schedules have their own property
        // test.
        Outcome::Schedule { .. } | Outcome::Refused(_) => "of a schedule",
    }
}
