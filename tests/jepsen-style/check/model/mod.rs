//! The reference model: an independent implementation of the state machine, written from
//! docs/reference/api.md and docs/reference/stages.md.
//!
//! The model favours simplicity over speed, and shares no code with the product. It restates the
//! internal rules that the public documentation leaves open but that affect the result: the number
//! of shards, the mapping of keys to shards, the format of fencing tokens, and the size limit of a
//! trigger.
//!
//! The log itself can be invalid, for example if it has the outcome of an attempt that was never
//! started or was withdrawn. Such errors are collected in [`Model::violations`].

mod attempts;
mod client_task_operations;
mod consumer_shard_sets;
mod credit;
mod flow_routing;
mod flows;
mod groups;
mod leases;
mod notifications;
mod purged_ids;
mod schedules;
mod transition_table;
mod upserts;

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::expected_retry_policy::TaskPolicy;
use super::json_helpers::timestamp_ms;
use super::recorded_run::{Capacities, TaskKey, TaskVersion};
pub use consumer_shard_sets::{Popped, ShardSets};
pub use schedules::{RunHistoryEntry, Schedule, ScheduleVersion};
pub use transition_table::{STAGES, transition};

/// Number of shards in a cluster.
const SHARDS: u64 = 64;
/// Maximum number of items that one `Retire` (purge) event removes. The limit applies separately to
/// dead tasks, other finished tasks, and completions reported for tasks that were never submitted.
const RETIRE_MAX: u64 = 4_096;

/// The feature level from which each piece of work has its own back-off, follow-up and place in a key.
const WORK_ITEMS_LEVEL: u64 = 15;

/// How an attempt ended, according to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptEnding {
    /// The attempt has not ended.
    Open,
    Accepted,
    Done,
    Failed,
    Expired,
    /// The attempt timed out: either its outcome was not reported in time, or the receiver
    /// responded with 202 and did not complete the task in time.
    Deadline,
    /// The attempt was replaced by a new one, because its node lost track of it or no longer owns
    /// the task's shard.
    Redispatched,
    /// The task was cancelled or changed before the attempt started.
    Withdrawn,
    /// The task was a schedule run, and was cancelled in favour of a later run of the same
    /// schedule. A delivery in flight is not interrupted.
    Replaced,
    /// A client reported the task's result through the API.
    Completed,
}

/// One attempt of a task. It exists from the log entry that triggers it.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub number: u64,
    /// Earliest start time, in milliseconds.
    pub at: u64,
    /// The task's due time, which the delivery carries.
    pub due: u64,
    /// Index of the log entry that triggered the attempt.
    pub index: u64,
    /// The leader's wall clock in the log entry that triggered the attempt, in milliseconds.
    pub now: u64,
    /// What created the attempt: `triggered`, `run` or `redispatched`.
    pub cause: &'static str,
    /// Whether the attempt waits in a queue for a worker instead of being delivered.
    pub queued: bool,
    pub ending: AttemptEnding,
    /// The outcome that a node reported for this attempt, even if it came too late to affect the
    /// task: (log index of the report, HTTP status, milliseconds that the attempt waited for its
    /// turn at the target).
    pub reported: Option<(u64, u64, u64)>,
}

impl Attempt {
    /// Returns whether the attempt ended because its node reported the receiver's response.
    pub fn was_answered(&self) -> bool {
        use AttemptEnding::{Accepted, Done, Failed};
        matches!(self.ending, Accepted | Done | Failed)
            && self.reported.is_some_and(|(_, status, _)| status != 0)
    }
}

#[derive(Clone, Debug)]
pub struct ModelTask {
    pub key: TaskKey,
    pub stage: &'static str,
    pub due: u64,
    /// Depending on the stage: the time of the next or current attempt, the deadline, or the finish
    /// time.
    pub at: u64,
    pub attempt: u64,
    pub fence: u64,
    /// The node to which the current attempt was dispatched.
    owner: u64,
    tries: u64,
    version: u64,
    pub index: u64,
    /// The due time (`when`) and definition (`spec`) from the task's first submit. They tell
    /// whether a later submit is a duplicate or a conflict.
    content: (Value, Value),
    policy: TaskPolicy,
    /// Whether an attempt has failed since the task was submitted, replaced or run again.
    has_failed: bool,
    /// Whether the task has ever finished.
    ended: bool,
    /// `None` for a finished task, and for one that has not changed since before feature level 10.
    flow: Option<flow_routing::Flow>,
    /// The log index at which the task joined `flow`.
    joined: u64,
    /// Whether the policy of `flow` has changed since.
    outdated: bool,
    /// Whether the current change has replaced the spec, so that the task chooses its flow anew.
    has_new_spec: bool,
    /// Whether the task is due and waits in its flow. The API reports it as `triggered`.
    backlogged: bool,
    upsert: upserts::UpsertState,
    /// The log index at which the task was created.
    submitted: u64,
    work: WorkItem,
    /// For a group, the number of members that have yet to finish.
    waits_for: Option<u64>,
}

/// The state of the piece of work that a task stands for at the moment.
#[derive(Clone, Debug, Default)]
struct WorkItem {
    /// The counted attempts that the task made with earlier content.
    earlier_tries: u64,
    uncounted_tries: u64,
    /// The due time that sorts a retried dead task within its ordered key.
    place: Option<u64>,
    /// Whether no task of its ordered key may overtake it.
    holds_key: bool,
}

impl ModelTask {
    fn new(key: TaskKey, due: u64, spec: &Value) -> ModelTask {
        ModelTask {
            key,
            stage: "scheduled",
            due,
            at: due,
            attempt: 0,
            fence: 0,
            owner: 0,
            tries: 0,
            version: 0,
            index: 0,
            content: (Value::Null, Value::Null),
            policy: TaskPolicy::from_spec(spec),
            has_failed: false,
            ended: false,
            flow: None,
            joined: 0,
            outdated: false,
            has_new_spec: false,
            backlogged: false,
            upsert: Default::default(),
            submitted: 0,
            waits_for: spec["next"]["waits_for"].as_u64(),
            work: WorkItem::default(),
        }
    }

    fn shard(&self) -> u64 {
        self.shard_in(self.flow.as_ref())
    }

    /// Returns the task's shard. All tasks of a queue or of a limited endpoint share one.
    fn shard_in(&self, flow: Option<&flow_routing::Flow>) -> u64 {
        match (self.policy.queue.clone()).or_else(|| flow?.shard_name()) {
            Some(name) => xxhash_rust::xxh3::xxh3_64(name.as_bytes()) % SHARDS,
            None => shard_of(&self.key, SHARDS),
        }
    }

    /// Sets the time of the next attempt. A finished task starts afresh.
    fn reopen(&mut self, instant: u64) {
        if self.is_final() {
            let place = (self.stage == "dead").then(|| self.work.place.unwrap_or(self.due));
            self.work = WorkItem {
                place,
                ..WorkItem::default()
            };
            self.due = instant;
            self.tries = 0;
            self.has_failed = false;
        }
        self.at = instant;
    }

    /// Replaces the task's spec. Other content starts its own back-off.
    fn set_spec(&mut self, spec: &Value) {
        let policy = TaskPolicy::from_spec(spec);
        if policy.content != self.policy.content {
            self.work.earlier_tries = self.tries;
            self.work.uncounted_tries = 0;
        }
        self.policy = policy;
        self.has_new_spec = true;
    }

    /// Returns the back-off step that follows the current attempt if that fails.
    fn backoff_step(&self) -> u64 {
        self.tries + 1 - self.work.earlier_tries
    }

    fn reported_stage(&self) -> &'static str {
        if self.backlogged {
            "triggered"
        } else {
            self.stage
        }
    }

    /// Returns the task as the API reports it.
    fn to_reported(&self) -> TaskVersion {
        TaskVersion {
            stage: self.reported_stage().into(),
            ..self.to_version()
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.stage, "triggered" | "running")
    }
    pub fn is_final(&self) -> bool {
        matches!(self.stage, "done" | "dead" | "cancelled")
    }
    fn is_waiting(&self) -> bool {
        matches!(self.stage, "scheduled" | "retrying")
    }
    fn has_deadline(&self) -> bool {
        matches!(self.stage, "running" | "accepted")
    }
    pub fn to_version(&self) -> TaskVersion {
        TaskVersion {
            index: self.index,
            stage: self.stage.into(),
            due_ms: Some(self.due),
            attempt: Some(self.attempt),
        }
    }
}

/// The model's result for a client's event: the HTTP status and the task's resulting state.
#[derive(Clone, Debug)]
pub struct ModelResult {
    pub kind: &'static str,
    pub status: u64,
    pub task: Option<TaskVersion>,
    /// Whether the event changed the task.
    pub changed: bool,
    /// Whether the request can take effect only after the node that is to deliver the task has
    /// withdrawn its pending attempt. The request is then written to the log a second time, and the
    /// client sees only that second result.
    pub needs_withdrawal: bool,
}

/// The index and leader's wall clock of the entry that contains an event.
#[derive(Clone, Copy)]
pub struct EntryInfo {
    pub index: u64,
    pub now: u64,
}

#[derive(Default)]
pub struct Model {
    pub capacities: Capacities,
    pub tasks: BTreeMap<u64, ModelTask>,
    pub ids: BTreeMap<TaskKey, u64>,
    next_seq: u64,
    /// Tasks that were purged, on request or after their retention period.
    pub purged: BTreeMap<TaskKey, purged_ids::Purge>,
    /// The marks of ids without a task, with their times.
    marks: BTreeMap<TaskKey, (u64, purged_ids::Mark)>,
    floor: purged_ids::PurgeFloor,
    waiting: BTreeSet<(u64, u64)>,
    deadlines: BTreeSet<(u64, u64)>,
    finished: [BTreeSet<(u64, u64)>; 2],
    /// All tasks due up to this time have been triggered.
    triggered_until: u64,
    /// The waiting tasks up to this (time, sequence number) are backlogged.
    watermark: (u64, u64),
    policies: flow_routing::Policies,
    /// The written and deleted memos of the current entry, whose policies are not in effect yet.
    new_policies: Vec<(String, Option<Value>)>,
    /// Whether a flow is outdated only while the policies have another layout.
    has_layouts: bool,
    has_retry_flows: bool,
    flows: BTreeMap<flow_routing::Flow, flows::Members>,
    usage: credit::Usage,
    /// The triggered and running tasks of limited endpoints.
    limited_open: BTreeSet<u64>,
    /// The tasks that the current event has finished.
    just_finished: Vec<u64>,
    level: u64,
    epoch: u64,
    epochs: BTreeMap<u64, u64>,
    /// The owning node of each shard.
    owners: BTreeMap<u64, u64>,
    /// Every state that each task has had, oldest first.
    pub versions: BTreeMap<TaskKey, Vec<TaskVersion>>,
    /// Every state that the API may have reported for each task.
    pub reported: BTreeMap<TaskKey, Vec<TaskVersion>>,
    /// By task and version, the due time of a successor that replaces an unstarted attempt.
    replacements: BTreeMap<TaskKey, BTreeMap<u64, Option<u64>>>,
    /// All attempts, by task and fencing token.
    pub attempts: BTreeMap<TaskKey, BTreeMap<u64, Attempt>>,
    /// All granted leases, by task and fencing token.
    pub leases: BTreeMap<(TaskKey, u64), leases::Lease>,
    /// Results of client events, by log index and task.
    pub results: BTreeMap<(u64, TaskKey), Vec<ModelResult>>,
    /// Requests to a node to withdraw a task's pending attempt, as (task, operation that needed the
    /// withdrawal, such as `cancel`).
    pub withdrawal_requests: BTreeSet<(TaskKey, &'static str)>,
    pub schedules: BTreeMap<String, Schedule>,
    /// The current version number of each named memo, such as a calendar. Writes are
    /// compare-and-swap on this number.
    memo_versions: BTreeMap<String, u64>,
    /// Maps the sequence number of each unfinished task that a schedule created to that schedule's
    /// id.
    runs: BTreeMap<u64, String>,
    /// The schedule and the position in its history of every run, by sequence number.
    run_entries: BTreeMap<u64, (String, usize)>,
    /// Every task that a schedule created.
    pub schedule_runs: BTreeSet<TaskKey>,
    /// The schedule events in the log: index, schedule id and event kind.
    pub schedule_events: BTreeSet<(u64, String, String)>,
    /// The pauses (`true`) and resumes (`false`) of each application, by log index.
    pub pauses: BTreeMap<String, BTreeMap<u64, bool>>,
    rule: notifications::RuleState,
    pub sets: ShardSets,
    pub violations: Vec<String>,
}

impl Model {
    /// Applies one event from the exported Raft log to the reference model.
    pub fn apply(&mut self, kind: &str, at: EntryInfo, event: &Value) {
        match kind {
            "submit" | "cancel" | "change" | "run" | "complete" | "retrydead" | "purgetask" => {
                self.apply_client_event(kind, at, event)
            }
            "upsert" => self.upsert(at, &event["submit"], &event["mode"], &event["request"]),
            "submitif" => self.submit_if(at, event),
            "trigger" => self.trigger(at, event),
            "triggerflows" => self.trigger_flows(at, event),
            "recall" | "defer" => self.take_back(at, event),
            // Only tells the leader which queues to serve.
            "demand" => {}
            "started" => self.started(at, event),
            "accepted" | "done" | "failed" | "retryuncounted" | "crowdedout" | "snooze" => {
                self.apply_outcome(kind, at, event)
            }
            "lease" => self.lease(at, event),
            // A progress report is only added to the task's history, so the model ignores it.
            "progress" => {}
            "assign" => self.assign(at, event),
            "again" => self.redispatch_lost(at, event),
            "retire" => self.retire(at, event),
            // These events only partition tasks among consumers, and change no task.
            "makeset" | "fillsets" | "popshard" => self.sets.apply(kind, at.index, event),
            // A pause delays deliveries but changes no task.
            "pause" | "resume" => {
                let app = event["app"].as_str().unwrap_or_default().to_owned();
                let app_pauses = self.pauses.entry(app).or_default();
                app_pauses.insert(at.index, kind == "pause");
            }
            "putschedule" | "pauseschedule" | "deleteschedule" | "runschedule" | "fire"
            | "fireobserved" | "createschedule" | "runwithinput" | "stopschedule" => {
                self.apply_schedule_event(kind, at, event);
            }
            "keepmemo" => {
                self.write_memo(at, event);
                self.forget_deleted_rule();
            }
            "notify" => self.notify(at, event),
            // The feature level determines which events and rules apply to later entries.
            "raise" => self.raise_level(at, event["level"].as_u64().unwrap_or(0)),
            // A `mend` event repairs the state machine. It counts as a violation, because it proves
            // that the state was wrong before.
            "mend" => self.violations.push(format!(
                "index {}: the state was repaired: {}",
                at.index, event["repairs"]
            )),
            _ => self
                .violations
                .push(format!("index {}: unknown event {kind:?}", at.index)),
        }
        self.start_successors(at);
    }

    pub fn has_work_items(&self) -> bool {
        self.level >= WORK_ITEMS_LEVEL
    }

    /// Counts tasks by stage, optionally for one application.
    pub fn counts(&self, app: Option<&str>) -> BTreeMap<&'static str, u64> {
        let mut counts: BTreeMap<_, _> = STAGES.iter().map(|stage| (*stage, 0)).collect();
        let tasks = self.tasks.values();
        for task in tasks.filter(|task| app.is_none_or(|app| task.key.0 == app)) {
            *counts.entry(task.reported_stage()).or_default() += 1;
        }
        counts
    }

    /// Returns the task's attempt with this fencing token, if the log has one.
    pub fn attempt(&self, key: &TaskKey, fence: u64) -> Option<&Attempt> {
        self.attempts.get(key)?.get(&fence)
    }

    /// Returns the state of a task after the entry at `index`.
    pub fn version_at(&self, key: &TaskKey, index: u64) -> Option<&TaskVersion> {
        self.versions
            .get(key)?
            .iter()
            .rfind(|version| version.index <= index)
    }

    fn assign(&mut self, at: EntryInfo, event: &Value) {
        self.epoch += 1;
        let shards = event["shards"].as_array().into_iter().flatten();
        let shards: BTreeSet<u64> = shards.filter_map(Value::as_u64).collect();
        // The shard has a new owner, so dispatch the former owner's unfinished attempts again. Skip
        // those that are still running on a previous owner: the ones in this event's `kept` list,
        // and any kept by an earlier change of owner.
        let kept = parse_attempt_list(&event["kept"]);
        let former_owner = |task: &ModelTask| self.owners.get(&task.shard()).copied().unwrap_or(0);
        let open = self.tasks.iter().filter(|(_, task)| task.is_open());
        let open = open.filter(|(seq, task)| {
            shards.contains(&task.shard())
                && task.policy.queue.is_none()
                && task.owner == former_owner(task)
                && !kept.contains(&(**seq, task.fence))
        });
        let mut open: Vec<u64> = open.map(|(seq, _)| *seq).collect();
        // The order decides which task gets a limited endpoint's credit.
        open.sort_by_key(|seq| self.tasks[seq].at);
        let node = event["node"].as_u64().unwrap_or(0);
        for number in &shards {
            self.epochs.insert(*number, self.epoch);
            self.owners.insert(*number, node);
        }
        self.redispatch(at, open);
    }

    /// Applies an `Again` event, which lists attempts that a node lost: redispatches those that
    /// have not ended.
    fn redispatch_lost(&mut self, at: EntryInfo, event: &Value) {
        let listed = parse_attempt_list(&event["attempts"]).into_iter();
        let lost = listed.filter(|(seq, fence)| self.is_open_attempt(*seq, *fence));
        let lost = lost.map(|(seq, _)| seq).collect();
        self.redispatch(at, lost);
    }

    /// Ends the unfinished attempt of each of `tasks` and triggers a new one. The new attempt keeps
    /// the planned start time if the old one had not started, and is due immediately otherwise.
    fn redispatch(&mut self, at: EntryInfo, tasks: Vec<u64>) {
        for seq in tasks {
            let task = &self.tasks[&seq];
            let start_at = match task.stage {
                "triggered" => task.at,
                _ => at.now,
            };
            // A limited endpoint's attempts may have to wait for those that the old owner keeps.
            let is_unlimited = task
                .current_flow()
                .is_some_and(|flow| flow.shard_name().is_none());
            self.take_key(seq);
            self.close(seq, AttemptEnding::Redispatched);
            if is_unlimited || !self.has_flows() {
                self.trigger_attempt(at, seq, "redispatched", start_at)
            } else {
                self.wait_again(at, seq, start_at)
            }
        }
    }

    fn retire(&mut self, at: EntryInfo, event: &Value) {
        let max = event["max"].as_u64().unwrap_or(0).min(RETIRE_MAX) as usize;
        let until = [&event["finished_up_to"], &event["dead_up_to"]];
        let until = until.map(|value| timestamp_ms(value).unwrap_or(0));
        for (class, until) in until.iter().enumerate() {
            for (_, seq) in earliest(&self.finished[class], *until, max) {
                self.purge(at, seq, purged_ids::PurgeCause::Retention);
            }
        }
        let marks = self.marks.iter();
        let mut old: Vec<_> = marks.map(|(key, (at, _))| (*at, key.clone())).collect();
        let marks_until = timestamp_ms(&event["marks_up_to"]).unwrap_or(0);
        old.retain(|(at, _)| *at <= marks_until);
        old.sort_unstable();
        for (_, key) in old.into_iter().take(max) {
            self.forget_mark(&key);
        }
    }

    /// Adds a new task and returns its sequence number.
    fn insert(&mut self, at: EntryInfo, mut task: ModelTask) -> u64 {
        task.submitted = at.index;
        if let Some(&(_, purged_ids::Mark::Purged { fence, group })) = self.marks.get(&task.key) {
            task.fence = fence;
            task.attempt = fence & 0xffff_ffff;
            self.marks.remove(&task.key);
            if let Some(group) = group.filter(|group| self.waiting_group(&task) == Some(*group)) {
                self.uncount_member(at, group);
            }
        }
        self.next_seq += 1;
        self.ids.insert(task.key.clone(), self.next_seq);
        self.tasks.insert(self.next_seq, task);
        self.edit(at, self.next_seq, |_| {});
        self.next_seq
    }

    fn remove(&mut self, seq: u64) -> Option<ModelTask> {
        self.set_indexed(seq, false);
        let task = self.tasks.remove(&seq)?;
        self.ids.remove(&task.key);
        Some(task)
    }

    /// Changes a task, and moves it to the flow where it then belongs.
    fn edit(&mut self, at: EntryInfo, seq: u64, change: impl FnOnce(&mut ModelTask)) {
        self.add_version(at, seq, change);
        self.assign_flow(at, seq);
    }

    /// Changes a task in a way that clients see as a new version.
    fn add_version(&mut self, at: EntryInfo, seq: u64, change: impl FnOnce(&mut ModelTask)) {
        self.reindex(seq, |task| {
            change(task);
            task.index = at.index;
            task.version += 1;
            task.backlogged = false;
        });
        let task = &self.tasks[&seq];
        self.versions
            .entry(task.key.clone())
            .or_default()
            .push(task.to_version());
        self.record_replacement(at, seq);
    }

    /// Makes any change to a task, and maintains the indexes.
    fn reindex(&mut self, seq: u64, change: impl FnOnce(&mut ModelTask)) {
        self.set_indexed(seq, false);
        let has_work_items = self.has_work_items();
        self.tasks.entry(seq).and_modify(|task| {
            change(task);
            if !has_work_items {
                task.work = WorkItem::default();
            }
        });
        self.set_indexed(seq, true);
        let task = &self.tasks[&seq];
        let reported = self.reported.entry(task.key.clone()).or_default();
        if reported.last() != Some(&task.to_reported()) {
            reported.push(task.to_reported());
        }
    }

    /// Adds a task to the indexes, or removes it.
    fn set_indexed(&mut self, seq: u64, is_indexed: bool) {
        self.set_member(seq, is_indexed);
        let task = &self.tasks[&seq];
        let index = match task.stage {
            _ if task.is_waiting() => &mut self.waiting,
            _ if task.has_deadline() => &mut self.deadlines,
            "triggered" => return,
            stage => &mut self.finished[usize::from(stage == "dead")],
        };
        set_contains(index, (task.at, seq), is_indexed);
    }
}

/// Inserts `item` into `set`, or removes it.
fn set_contains<T: Ord>(set: &mut BTreeSet<T>, item: T, contains: bool) {
    if contains {
        set.insert(item)
    } else {
        set.remove(&item)
    };
}

/// Returns the first `max` or fewer `(time, task sequence number)` pairs in `set` whose time is at
/// or before `until`.
fn earliest(set: &BTreeSet<(u64, u64)>, until: u64, max: usize) -> Vec<(u64, u64)> {
    set.range(..=(until, u64::MAX)).take(max).copied().collect()
}

/// Returns the task's shard when tasks are hashed into `total` shards.
pub fn shard_of((app, id): &TaskKey, total: u64) -> u64 {
    let seed = xxhash_rust::xxh3::xxh3_64(app.as_bytes());
    xxhash_rust::xxh3::xxh3_64_with_seed(id.as_bytes(), seed) % total
}

/// Parses a list of `(task sequence number, fencing token)` pairs.
fn parse_attempt_list(list: &Value) -> BTreeSet<(u64, u64)> {
    let list = list.as_array().into_iter().flatten();
    list.filter_map(|pair| Some((pair[0].as_u64()?, pair[1].as_u64()?)))
        .collect()
}
