//! Reference model of backlogs and of triggering by flow, written from
//! docs/reference/flow-control.md.

use serde_json::Value;
use std::collections::BTreeSet;

use super::super::json_helpers::{items, number, text, timestamp_ms};
use super::flow_routing::{Flow, Group};
use super::{AttemptEnding, EntryInfo, Model, ModelTask, set_contains};

/// The feature level from which tasks are triggered by flow.
const FLOWS_LEVEL: u64 = 10;
/// The feature level from which the retries of unordered deliveries have their own flows, and large
/// path classes have buckets.
const ISOLATION_LEVEL: u64 = 16;

/// The unfinished tasks of a flow.
#[derive(Default)]
pub struct Members {
    /// The waiting tasks, by due time.
    waiting: BTreeSet<(u64, u64)>,
    pub(super) backlog: BTreeSet<u64>,
    pub(super) triggered: BTreeSet<u64>,
    /// The running and accepted tasks.
    pub(super) in_progress: BTreeSet<u64>,
    /// The task that goes first in an ordered flow, because it has had an attempt.
    holder: Option<u64>,
    /// The log index at which the leader last triggered a task.
    last_triggered: u64,
    pub(super) deferred_until: u64,
}

impl Members {
    pub(super) fn has_attempts(&self) -> bool {
        !self.triggered.is_empty() || !self.in_progress.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && !self.has_attempts()
    }
}

impl ModelTask {
    /// Returns the task's flow, unless a change of policy has made it outdated.
    pub(super) fn current_flow(&self) -> Option<&Flow> {
        self.flow.as_ref().filter(|_| !self.outdated)
    }

    /// Returns the position of a waiting task in an ordered flow.
    fn position(&self, seq: u64) -> (u64, u64) {
        (self.work.place.unwrap_or(self.due).min(self.at), seq)
    }
}

impl Model {
    pub(super) fn has_flows(&self) -> bool {
        self.level >= FLOWS_LEVEL
    }

    pub(super) fn raise_level(&mut self, at: EntryInfo, level: u64) {
        if !self.has_flows() {
            self.watermark = (self.triggered_until, u64::MAX);
        }
        let had_work_items = self.has_work_items();
        self.level = self.level.max(level);
        if self.has_work_items() && !had_work_items && self.next_seq > 0 {
            self.raise_floor_above(self.epoch);
            self.floor.index = at.index;
        }
    }

    /// Adds the tasks that are due by `until` to their backlogs. This precedes all events of a log
    /// entry that contains a `TriggerFlows` event.
    pub fn move_watermark(&mut self, until: u64) {
        let mut to = (until, u64::MAX);
        if !self.has_flows() || to <= self.watermark {
            return;
        }
        let due = self.waiting.range(self.watermark..=to).copied();
        let due =
            due.filter(|entry| *entry > self.watermark && self.tasks[&entry.1].flow.is_some());
        let step = self.capacities.watermark_step;
        let passed: Vec<(u64, u64)> = due.take(step).collect();
        to = passed.get(step - 1).copied().unwrap_or(to);
        self.watermark = to;
        let reached = to.0 - u64::from(to.1 != u64::MAX);
        self.triggered_until = self.triggered_until.max(reached);
        for (_, seq) in passed {
            self.reindex(seq, |task| task.backlogged = true);
        }
    }

    /// Returns the flow that a task belongs in by the current policies.
    pub(super) fn route(&self, seq: u64) -> Option<Flow> {
        let task = &self.tasks[&seq];
        let mut flow = self
            .has_flows()
            .then(|| self.policies.route(&task.key.0, &task.policy))?;

        let is_unordered_delivery = matches!(
            flow.group,
            Group::Default | Group::Endpoint { ordered: false, .. }
        );
        flow.is_for_retries =
            self.has_retry_flows && is_unordered_delivery && task.has_failed && !task.is_final();
        flow.bucket = self.choose_bucket(seq, &flow);
        Some(flow)
    }

    /// Returns the bucket that a task joins instead of the flow of its path class, if any.
    fn choose_bucket(&self, seq: u64, class: &Flow) -> Option<u8> {
        let task = &self.tasks[&seq];
        let bucket = class.bucket_for(&task.policy.url);
        if !self.has_retry_flows || bucket.is_none() {
            return None;
        }

        let is_in_bucket = task
            .current_flow()
            .is_some_and(|flow| flow.bucket.is_some());
        if is_in_bucket && !task.has_new_spec {
            return bucket;
        }

        let others_waiting = |members: &Members| {
            let waiting = members.waiting.iter();
            waiting.filter(|(_, other)| *other != seq).count()
        };
        let mut bucket_flow = class.clone();
        bucket_flow.bucket = bucket;
        let has_earlier_tasks = self.flows.get(&bucket_flow).map(others_waiting) > Some(0);

        let is_class_full = self.flows.get(class).is_some_and(|members| {
            let triggered = members.triggered.iter().filter(|other| **other != seq);
            let capacity = self.capacities.class_tasks.min(self.largest_window(class));
            others_waiting(members) + triggered.count() >= capacity
        });
        bucket.filter(|_| has_earlier_tasks || is_class_full)
    }

    /// Returns the flow of a task's next attempt. A retry from before feature level 16 stays among
    /// the first attempts until it begins to wait again.
    pub(super) fn route_attempt(&self, seq: u64) -> Option<Flow> {
        let mut flow = self.route(seq)?;
        let task = &self.tasks[&seq];
        if let Some(current) = task.current_flow() {
            flow.is_for_retries &= current.is_for_retries;
            if !task.has_new_spec {
                flow.bucket = current.bucket;
            }
        }
        Some(flow)
    }

    /// Puts a task in its flow after a change. A task in progress stays where it is.
    pub(super) fn assign_flow(&mut self, at: EntryInfo, seq: u64) {
        let flow = if self.tasks[&seq].is_waiting() {
            self.route(seq)
        } else {
            self.route_attempt(seq)
        };
        let watermark = self.watermark;
        let can_hold = flow.as_ref().is_some_and(|flow| self.can_hold(seq, flow));
        self.reindex(seq, |task| {
            if !task.has_deadline() {
                task.work.holds_key &= can_hold && !task.is_final();
                if task.current_flow() != flow.as_ref() {
                    task.joined = at.index;
                }
                task.flow = flow.filter(|_| !task.is_final());
                task.outdated = false;
            }
            task.has_new_spec = false;
            let is_due = task.at <= at.now || (task.at, seq) <= watermark;
            task.backlogged = task.is_waiting() && task.flow.is_some() && is_due;
        });
    }

    /// Lets a task whose attempt in an ordered flow is ending keep its turn.
    pub(super) fn take_key(&mut self, seq: u64) {
        self.reindex(seq, |task| {
            task.work.holds_key |= task.flow.as_ref().is_some_and(Flow::is_ordered);
        });
    }

    /// Returns whether no other task holds the ordered `flow` or has an attempt in it.
    fn can_hold(&self, seq: u64, flow: &Flow) -> bool {
        let is_free = |members: &Members| {
            let others = members.triggered.iter().chain(&members.in_progress);
            others.chain(&members.holder).all(|other| *other == seq)
        };
        flow.is_ordered() && self.flows.get(flow).is_none_or(is_free)
    }

    /// Adds a task to the members of its flow, or removes it.
    pub(super) fn set_member(&mut self, seq: u64, is_member: bool) {
        let task = &self.tasks[&seq];
        let is_limited = task.flow.as_ref().and_then(Flow::shard_name).is_some();
        set_contains(
            &mut self.limited_open,
            seq,
            is_member && is_limited && task.is_open(),
        );
        let Some(flow) = &task.flow else {
            return;
        };
        let members = self.flows.entry(flow.clone()).or_default();
        self.usage.on_member(flow, task.stage, is_member);
        set_contains(
            &mut members.waiting,
            task.position(seq),
            is_member && task.is_waiting(),
        );
        members.holder.take_if(|holder| *holder == seq);
        if is_member && task.work.holds_key {
            members.holder = members.holder.or(Some(seq));
        }
        set_contains(&mut members.backlog, seq, is_member && task.backlogged);
        set_contains(
            &mut members.triggered,
            seq,
            is_member && task.stage == "triggered",
        );
        set_contains(
            &mut members.in_progress,
            seq,
            is_member && task.has_deadline(),
        );
    }

    /// Applies a written or deleted memo, if it holds an endpoint or a queue's settings.
    pub(super) fn update_policy(&mut self, name: &str, policy: Option<Value>) {
        if self.has_layouts {
            self.new_policies.push((name.to_owned(), policy));
            return;
        }
        // Below feature level 15, a change takes effect at once, and an outdated flow stays so.
        let changes = self.policies.update(name, policy);
        for seq in self.tasks_where(|task| task.current_flow().is_some()) {
            let mut flow = self.tasks[&seq].flow.clone().expect("the task has a flow");
            let is_outdated = changes.iter().any(|outdated| outdated.covers(&flow));
            flow.layout = self.policies.layout(&flow).filter(|_| !is_outdated);
            self.reindex(seq, |task| {
                task.flow = Some(flow);
                task.outdated = is_outdated;
            });
        }
    }

    /// Completes a log entry.
    pub fn finish_entry(&mut self) {
        self.update_usage();
        let new_policies = std::mem::take(&mut self.new_policies);
        if !new_policies.is_empty() {
            for (name, policy) in new_policies {
                self.policies.update(&name, policy);
            }
            let is_current =
                |flow: &Flow| flow.layout.is_some() && flow.layout == self.policies.layout(flow);
            let has_changed = |task: &ModelTask| {
                (task.flow.as_ref()).is_some_and(|flow| is_current(flow) == task.outdated)
            };
            for seq in self.tasks_where(has_changed) {
                self.reindex(seq, |task| task.outdated = !task.outdated);
            }
        }
        self.has_layouts = self.has_work_items();
        self.has_retry_flows = self.level >= ISOLATION_LEVEL;
    }

    fn tasks_where(&self, matches: impl Fn(&ModelTask) -> bool) -> Vec<u64> {
        let tasks = self.tasks.iter().filter(|(_, task)| matches(task));
        tasks.map(|(seq, _)| *seq).collect()
    }

    pub(super) fn trigger_flows(&mut self, at: EntryInfo, event: &Value) {
        self.time_out_attempts(at, number(&event["max_timeouts"]));
        let until = timestamp_ms(&event["until"]).unwrap_or(0);
        for item in items(&event["tasks"]) {
            let seq = number(&item[0]);
            if !self.tasks.get(&seq).is_some_and(ModelTask::is_waiting) {
                continue;
            }
            match text(&item[1]) {
                "trigger" | "trigger_after_backlog" | "trigger_after_pause" => {
                    self.trigger_named(at, seq, until);
                }
                "reindex" => self.move_to_current_flow(at, seq),
                "expire" => self.expire(at, seq),
                other => self
                    .violations
                    .push(format!("index {}: unknown action {other:?}", at.index)),
            }
        }
    }

    /// Triggers a task that the leader has named, if that still applies.
    fn trigger_named(&mut self, at: EntryInfo, seq: u64, until: u64) {
        let task = &self.tasks[&seq];
        let instant = task.at;
        let Some(flow) = task.current_flow().cloned() else {
            return;
        };
        let is_blocked = flow.is_ordered() && !self.can_hold(seq, &flow);
        if instant > until || is_blocked || self.is_handing_over(&flow) {
            return;
        }
        if flow.is_ordered() {
            self.check_order(at, seq, &flow);
        }
        if !self.skip_if_paused(at, seq, instant) {
            self.trigger_attempt(at, seq, "triggered", instant);
        }
    }

    /// Checks that a task does not overtake one that the leader must have known about.
    fn check_order(&mut self, at: EntryInfo, seq: u64, flow: &Flow) {
        let members = self.flows.entry(flow.clone()).or_default();
        let known_until = std::mem::replace(&mut members.last_triggered, at.index);
        let task = &self.tasks[&seq];
        if task.work.holds_key {
            return;
        }
        let earlier = members.waiting.range(..task.position(seq));
        let mut earlier = earlier.map(|(_, seq)| &self.tasks[seq]);
        if let Some(overtaken) = earlier.find(|other| other.joined <= known_until) {
            self.violations.push(format!(
                "I-44: index {}: {:?} is triggered before {:?}, which is due earlier",
                at.index, task.key, overtaken.key
            ));
        }
    }

    fn move_to_current_flow(&mut self, at: EntryInfo, seq: u64) {
        if self.tasks[&seq].current_flow().is_some() {
            return;
        }
        self.assign_flow(at, seq);
        let task = &self.tasks[&seq];
        if task.backlogged && !self.skip_if_paused(at, seq, task.at) {
            self.trigger_if_due(at, seq);
        }
    }

    /// Dead-letters a waiting task that is past its `expires_at`.
    fn expire(&mut self, at: EntryInfo, seq: u64) {
        let task = &self.tasks[&seq];
        let expires_at = task
            .policy
            .expires_at
            .filter(|_| task.tries == 0 && !task.ended);
        if expires_at.is_some_and(|expires_at| expires_at.max(task.at) <= at.now) {
            self.finish(at, seq, "dead", AttemptEnding::Expired);
        }
    }

    /// Takes back unstarted attempts. One that is listed with a time also defers its flow.
    pub(super) fn take_back(&mut self, at: EntryInfo, event: &Value) {
        for attempt in items(&event["attempts"]) {
            let seq = number(&attempt[0]);
            let fence = number(&attempt[1]);
            if self.is_open_attempt(seq, fence) && self.tasks[&seq].stage == "triggered" {
                if let Some(until) = timestamp_ms(&attempt[2]) {
                    self.defer_flow(at, seq, until);
                }
                self.close(seq, AttemptEnding::Withdrawn);
                if !self.replace_recalled(at, seq) {
                    self.wait_again(at, seq, self.tasks[&seq].at);
                }
            }
        }
    }

    /// Makes a task wait in its flow until `instant`, whatever its stage.
    pub(super) fn wait_again(&mut self, at: EntryInfo, seq: u64, instant: u64) {
        self.edit(at, seq, |task| {
            task.reopen(instant);
            task.stage = if task.tries == 0 {
                "scheduled"
            } else {
                "retrying"
            };
        });
        self.trigger_if_due(at, seq);
    }

    /// Returns whether a limited endpoint's previous owner still has attempts in flight.
    pub(super) fn is_handing_over(&self, flow: &Flow) -> bool {
        let mut open = self.limited_open.iter().map(|seq| &self.tasks[seq]);
        open.any(|task| {
            let same_group = |own: &Flow| own.app == flow.app && own.group == flow.group;
            task.flow.as_ref().is_some_and(same_group)
                && task.owner != self.owners.get(&task.shard()).copied().unwrap_or(0)
        })
    }
}
