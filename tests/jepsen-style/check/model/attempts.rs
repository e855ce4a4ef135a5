//! Reference model of the attempt life cycle: trigger, start, outcome and retry.

use serde_json::Value;

use super::super::json_helpers::{duration_ms, timestamp_ms};
use super::{Attempt, AttemptEnding, EntryInfo, Model, earliest};

/// Maximum number of tasks that one `Trigger` event processes.
const TRIGGER_MAX: u64 = 8_192;
/// If no outcome is reported within a delivery's timeout plus this grace period, the attempt counts
/// as failed.
pub(super) const OUTCOME_GRACE_MS: u64 = 30_000;
/// How far ahead of the leader's clock a time reported by another node may be.
const MAX_CLOCK_LEAD_MS: u64 = 1_000;
const UNCOUNTED_DELAY_MIN_MS: u64 = 100;

impl Model {
    /// Applies a `Trigger` event: first fails the attempts whose deadline has passed, then triggers
    /// due tasks in order of time and sequence number.
    pub(super) fn trigger(&mut self, at: EntryInfo, event: &Value) {
        let until = timestamp_ms(&event["until"]).unwrap_or(0);
        let rest = self.time_out_attempts(at, event["max"].as_u64().unwrap_or(0));
        if self.has_flows() {
            return;
        }
        let due = earliest(&self.waiting, until, rest);
        let more = earliest(&self.waiting, until, rest + 1).len() > due.len();
        for (instant, seq) in &due {
            if !self.skip_if_paused(at, *seq, *instant) {
                self.trigger_attempt(at, *seq, "triggered", *instant);
            }
        }
        // Compute the time up to which all due tasks have been triggered. If the batch limit was
        // hit, that is one millisecond before the last triggered task, because others may be due in
        // the same millisecond.
        let reached = match (more, due.last()) {
            (false, _) => until,
            (true, Some((instant, _))) => instant.saturating_sub(1),
            (true, None) => self.triggered_until,
        };
        self.triggered_until = self.triggered_until.max(reached);
    }

    /// Fails up to `max` attempts whose deadline has passed. Returns what is left of `max`.
    pub(super) fn time_out_attempts(&mut self, at: EntryInfo, max: u64) -> usize {
        let max = max.min(TRIGGER_MAX) as usize;
        let expired = earliest(&self.deadlines, at.now, max);
        for (_, seq) in &expired {
            self.retry(at, *seq, at.now, AttemptEnding::Deadline);
        }
        max - expired.len()
    }

    /// Finds the attempt, by task sequence number and fencing token, whose start or outcome a node
    /// reports. Records a violation if the log never triggered that attempt.
    fn reported_attempt(
        &mut self,
        at: EntryInfo,
        seq: u64,
        fence: u64,
        event_kind: &str,
    ) -> Option<&mut Attempt> {
        let Some(task) = self.tasks.get(&seq) else {
            if seq == 0 || seq > self.next_seq {
                let text = format!(
                    "I-4: index {}: {event_kind} of task {seq}, never submitted",
                    at.index
                );
                self.violations.push(text);
            }
            return None; // The task was purged.
        };
        let key = task.key.clone();
        let stage = task.stage;
        let current_fence = task.fence;
        let triggered = self
            .attempts
            .get_mut(&key)
            .and_then(|all| all.get_mut(&fence));
        if triggered.is_none() {
            let invariant = match stage {
                "scheduled" => "I-7",
                "retrying" => "I-19",
                "cancelled" => "I-18",
                "dead" | "done" => "I-13, I-19",
                _ => "I-14, I-15",
            };
            self.violations.push(format!(
                "{invariant}: index {}: {event_kind} of attempt {} (fence {fence}) of {}/{}, \
                 which the log never triggered: the task is {stage} at fence {current_fence}",
                at.index,
                fence & 0xffff_ffff,
                key.0,
                key.1
            ));
        }
        triggered
    }

    pub(super) fn is_open_attempt(&self, seq: u64, fence: u64) -> bool {
        let task = self.tasks.get(&seq);
        task.is_some_and(|task| task.fence == fence && task.is_open())
    }

    pub(super) fn started(&mut self, at: EntryInfo, event: &Value) {
        for item in event["attempts"].as_array().into_iter().flatten() {
            let seq = item[0].as_u64().unwrap_or(0);
            let fence = item[1].as_u64().unwrap_or(0);
            let started_at = timestamp_ms(&item[2]).unwrap_or(0);
            let known = self.reported_attempt(at, seq, fence, "the start").cloned();
            if let Some(known) = known {
                self.check_not_early(at, seq, &known, started_at);
            }
            if self.is_open_attempt(seq, fence) && self.tasks[&seq].stage == "triggered" {
                let from = at.now.max(started_at.min(at.now + MAX_CLOCK_LEAD_MS));
                let until = from + self.tasks[&seq].policy.timeout + OUTCOME_GRACE_MS;
                self.edit(at, seq, |task| {
                    task.stage = "running";
                    task.at = until;
                });
            }
        }
    }

    fn check_not_early(&mut self, at: EntryInfo, seq: u64, attempt: &Attempt, started_at: u64) {
        if started_at < attempt.at {
            let (app, id) = &self.tasks[&seq].key;
            self.violations.push(format!(
                "I-7: index {}: attempt {} of {app}/{id} started at {started_at}, {} ms early",
                at.index,
                attempt.number,
                attempt.at - started_at
            ));
        }
    }

    /// Applies the outcome of an attempt.
    pub(super) fn apply_outcome(&mut self, kind: &str, at: EntryInfo, event: &Value) {
        let number = |value: &Value| value.as_u64().unwrap_or(0);
        let seq = number(&event["seq"]);
        let fence = number(&event["fence"]);
        let end = &event["end"];
        let expired = event["verdict"] == "expired";
        let report = (
            at.index,
            number(&end["status"]),
            duration_ms(&end["queued"]).unwrap_or(0),
        );
        let Some(attempt) = self.reported_attempt(at, seq, fence, kind) else {
            return;
        };
        attempt.reported = Some(report);
        let attempt = attempt.clone();
        // Check that the attempt did not start early. Attempts of queue tasks are skipped here,
        // because the checker of worker leases covers them.
        if !expired && !attempt.queued {
            self.check_not_early(
                at,
                seq,
                &attempt,
                timestamp_ms(&end["started"]).unwrap_or(0),
            );
        }
        // A withdrawn attempt must have no outcome. Queue tasks are exempt: a worker may report the
        // outcome of a task that was cancelled while it held the lease.
        if attempt.ending == AttemptEnding::Withdrawn && !attempt.queued {
            let (app, id) = &self.tasks[&seq].key;
            self.violations.push(format!(
                "I-18: index {}: attempt {} of {app}/{id} was withdrawn, but has the outcome \
                 {kind}",
                at.index, attempt.number
            ));
        }
        if !self.is_open_attempt(seq, fence) {
            return; // The attempt is no longer the task's current one, so its outcome is recorded but does not change the task.
        }
        match kind {
            "accepted" => {
                self.close(seq, AttemptEnding::Accepted);
                let until = at.now + self.tasks[&seq].policy.accept_timeout;
                self.edit(at, seq, |task| {
                    task.stage = "accepted";
                    task.at = until;
                });
            }
            "done" => self.finish(at, seq, "done", AttemptEnding::Done),
            _ if expired => {
                let task = &self.tasks[&seq];
                if task.stage != "triggered" {
                    return;
                }
                let may_expire = task
                    .policy
                    .expires_at
                    .is_some_and(|until| at.now + MAX_CLOCK_LEAD_MS >= until);
                if !may_expire {
                    let text = format!("index {}: {seq} expired before its expires_at", at.index);
                    self.violations.push(text);
                }
                self.finish(at, seq, "dead", AttemptEnding::Expired);
            }
            _ if event["verdict"] == "final" => self.finish(at, seq, "dead", AttemptEnding::Failed),
            _ => {
                let ended = timestamp_ms(&end["ended"]).unwrap_or(0);
                let from = at.now.max(ended.min(at.now + MAX_CLOCK_LEAD_MS));
                let task = &self.tasks[&seq];
                let (tries, delay, not_before) = match kind {
                    "snooze" => (task.tries, UNCOUNTED_DELAY_MIN_MS, &event["delay"]),
                    "retryuncounted" | "crowdedout" => {
                        let step = if kind == "crowdedout" {
                            (task.backoff_step() - 1).max(1)
                        } else if self.has_work_items() {
                            task.backoff_step() + task.work.uncounted_tries
                        } else {
                            task.attempt
                        };
                        let delay = task.policy.delay(step, seq);
                        (
                            task.tries,
                            delay.max(UNCOUNTED_DELAY_MIN_MS),
                            &event["not_before"],
                        )
                    }
                    _ => {
                        let delay = task.policy.delay(task.backoff_step(), seq);
                        (
                            task.tries + 1,
                            delay,
                            &event["verdict"]["retry"]["not_before"],
                        )
                    }
                };
                let next = from + delay.max(duration_ms(not_before).unwrap_or(0));
                if matches!(kind, "retryuncounted" | "crowdedout") {
                    self.reindex(seq, |task| task.work.uncounted_tries += 1);
                }
                self.retry_at(at, seq, (next, tries), AttemptEnding::Failed);
            }
        }
    }

    pub(super) fn retry(&mut self, at: EntryInfo, seq: u64, from: u64, ending: AttemptEnding) {
        let task = &self.tasks[&seq];
        let next = from + task.policy.delay(task.backoff_step(), seq);
        self.retry_at(at, seq, (next, task.tries + 1), ending);
    }

    /// Schedules a retry at `next`, or dead-letters the task if it has no attempts left or would
    /// exceed `max_age`.
    fn retry_at(
        &mut self,
        at: EntryInfo,
        seq: u64,
        (next, tries): (u64, u64),
        ending: AttemptEnding,
    ) {
        let task = &self.tasks[&seq];
        let too_old = task.policy.max_age.is_some_and(|age| next > task.due + age);
        if tries >= task.policy.attempts || too_old {
            return self.finish(at, seq, "dead", ending);
        }
        self.take_key(seq);
        self.close(seq, ending);
        self.edit(at, seq, |task| {
            task.stage = "retrying";
            task.at = next;
            task.tries = tries;
            task.has_failed |= tries > 0 || task.work.uncounted_tries > 0;
            task.upsert.pending_since = None;
        });
        self.replace_retrying(at, seq);
        self.trigger_if_due(at, seq);
    }

    pub(super) fn finish(
        &mut self,
        at: EntryInfo,
        seq: u64,
        stage: &'static str,
        ending: AttemptEnding,
    ) {
        let is_first_end = !self.tasks[&seq].ended;
        self.close(seq, ending);
        self.edit(at, seq, |task| {
            task.stage = stage;
            task.at = at.now;
            task.ended = true;
            task.upsert.pending_since = None;
        });
        self.just_finished.push(seq);
        self.count_outcome(seq, stage);
        self.run_ended(at, seq, stage);
        if stage == "done" {
            self.submit_follow_up(at, seq);
        }
        if is_first_end {
            self.count_member(at, seq);
        }
    }

    /// Records `ending` as the way in which the task's unfinished attempt ended. Does nothing if
    /// there is no such attempt.
    pub(super) fn close(&mut self, seq: u64, ending: AttemptEnding) {
        let task = &self.tasks[&seq];
        let open = matches!(task.stage, "triggered" | "running" | "accepted");
        let all = self.attempts.get_mut(&task.key).filter(|_| open);
        if let Some(attempt) = all.and_then(|all| all.get_mut(&task.fence)) {
            attempt.ending = ending;
        }
    }

    /// Triggers the task's next attempt. Its fencing token is the 32-bit epoch followed by the
    /// 32-bit attempt number.
    pub(super) fn trigger_attempt(
        &mut self,
        at: EntryInfo,
        seq: u64,
        cause: &'static str,
        instant: u64,
    ) {
        let task = &self.tasks[&seq];
        let key = task.key.clone();
        let shard = task.shard_in(self.route(seq).as_ref());
        // A task that moves to another shard keeps a higher epoch.
        let epoch = self
            .epochs
            .get(&shard)
            .copied()
            .unwrap_or(0)
            .max(task.fence >> 32)
            .max(self.floor.epoch);
        let owner = self.owners.get(&shard).copied().unwrap_or(0);
        let attempt = task.attempt + 1;
        let fence = (epoch << 32) | attempt;
        self.edit(at, seq, |task| {
            task.reopen(instant);
            task.stage = "triggered";
            task.attempt = attempt;
            task.fence = fence;
            task.owner = owner;
        });
        let triggered = Attempt {
            number: attempt,
            at: instant,
            due: self.tasks[&seq].due,
            index: at.index,
            now: at.now,
            cause,
            queued: self.tasks[&seq].policy.queue.is_some(),
            ending: AttemptEnding::Open,
            reported: None,
        };
        // Below feature level 15, a task that reuses the id of a purged one starts afresh.
        let must_rise = self.has_work_items() || !self.purged.contains_key(&key);
        let all = self.attempts.entry(key).or_default();
        if must_rise && all.last_key_value().is_some_and(|(last, _)| *last >= fence) {
            self.violations.push(format!(
                "I-14: index {}: fence {fence} does not increase",
                at.index
            ));
        }
        all.insert(fence, triggered);
    }

    pub(super) fn trigger_if_due(&mut self, at: EntryInfo, seq: u64) {
        let task = &self.tasks[&seq];
        let is_due = task.backlogged || task.at <= self.triggered_until.max(at.now);
        if task.is_waiting() && is_due && self.has_credit(at, seq, task.at) {
            self.trigger_attempt(at, seq, "triggered", task.at);
        }
    }
}
