//! Reference model of schedules, written from docs/reference/schedules.md: their versions, and the
//! outcome of each occurrence that the planner proposes. `../expected_occurrences.rs` computes
//! which occurrences there should be.

mod calendars;
mod cancel_unstarted_runs;
mod results;

use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};

use super::super::json_helpers::{duration_ms, timestamp_ms};
use super::super::recorded_run::TaskKey;
use super::{AttemptEnding, EntryInfo, Model, ModelTask};

/// An occurrence is late if its task is created more than this after its planned time.
const LATE_MS: u64 = 1_000;
const MISFIRE_MS: u64 = 60_000;
/// Maximum number of queued occurrences per schedule, regardless of its settings.
const QUEUED_MAX: usize = 1_000;
/// Maximum number of a schedule's queued occurrences that are started while applying one log entry.
const START_BATCH_MAX: usize = 64;

/// A run history entry: an occurrence and its outcome.
#[derive(Clone, Debug)]
pub struct RunHistoryEntry {
    pub planned: u64,
    pub version: u64,
    /// `planned`, `manual` or `backfill`.
    pub cause: &'static str,
    /// The outcome as the run history shows it, including the reason: `skipped/overlap`.
    pub outcome: &'static str,
    /// Index of the log entry that decided the outcome.
    pub index: u64,
    /// Time of the log entry that decided the outcome, in milliseconds.
    pub decided: u64,
    /// Whether the occurrence's start was deferred, either until an earlier run finished or because
    /// it was missed in an outage and caught up later.
    pub waited: bool,
    pub key: TaskKey,
    /// When the run's task first finished, and its latest result.
    pub ended: Option<(u64, &'static str)>,
}

/// One version of a schedule's definition. It applies to the occurrences in `(from, until]`.
#[derive(Clone, Debug)]
pub struct ScheduleVersion {
    pub number: u64,
    pub from: u64,
    pub until: Option<u64>,
    pub definition: Value,
    /// The runs of this version alone.
    runs: u64,
    /// Whether the schedule was created, or created again, with this version.
    is_first: bool,
}

impl ScheduleVersion {
    /// Returns the timing rules and the options that are stored with them.
    pub fn plan(&self) -> Value {
        let text = self.definition["plan"].as_str().unwrap_or_default();
        serde_json::from_str(text).unwrap_or_default()
    }
}

/// One time at which a schedule is due. Depending on the schedule's policies, it either creates a
/// task (a run) or is skipped.
#[derive(Clone, Debug)]
struct Occurrence {
    version: u64,
    planned: u64,
    /// The due time of the run's task.
    at: u64,
    cause: &'static str,
    tag: Option<String>,
    /// A run with its own parameters is never coalesced.
    has_params: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Schedule {
    id: String,
    created_index: u64,
    /// Index of the latest edit, pause or resume.
    changed_index: u64,
    pub versions: Vec<ScheduleVersion>,
    /// All of the schedule's occurrences up to this time have been processed.
    pub planned_until: u64,
    paused: Option<u64>,
    pauses: Vec<(u64, u64)>,
    pub deleted: bool,
    /// Unfinished runs: the task's sequence number and the index in `history`.
    running: Vec<(u64, usize)>,
    queue: VecDeque<(usize, Occurrence)>,
    catch_up_until: u64,
    missed_backlog: VecDeque<(u64, u64)>,
    pub history: Vec<RunHistoryEntry>,
}

impl Schedule {
    fn version(&self, number: u64) -> Option<&ScheduleVersion> {
        self.versions.iter().find(|v| v.number == number)
    }

    fn version_mut(&mut self, number: u64) -> Option<&mut ScheduleVersion> {
        self.versions.iter_mut().find(|v| v.number == number)
    }

    /// Returns the version of the schedule's definition whose occurrences must be processed next,
    /// and the time after which those occurrences begin.
    fn next_version(&self) -> Option<(&ScheduleVersion, u64)> {
        let spans = self.versions.iter();
        let mut spans = spans.map(|v| (v, v.from.max(self.planned_until)));
        spans.find(|(v, after)| v.until.is_none_or(|until| until > *after))
    }

    fn paused_at(&self, at: u64) -> bool {
        let covers = |(since, until): &(u64, u64)| at > *since && at <= *until;
        self.paused.is_some_and(|since| at > since) || self.pauses.iter().any(covers)
    }

    fn reached_max_runs(&self, version: u64) -> bool {
        let Some(current) = self.version(version) else {
            return false;
        };
        let Some(max) = current.definition["max_runs"].as_u64() else {
            return false;
        };
        let spans_versions = current.plan()["max_runs_scope"] == "schedule";
        let mut runs = 0;
        for counted in self.versions.iter().rev().filter(|v| v.number <= version) {
            runs += counted.runs;
            if counted.is_first || !spans_versions {
                break;
            }
        }
        runs >= max
    }

    /// Returns whether a proposed time range of occurrences continues exactly where the last one
    /// ended, and lies within the period of one version of the schedule's definition.
    fn is_next_range(&self, range: &Value, occurrences: &[(u64, u64)]) -> bool {
        let number = |name: &str| range[name].as_u64();
        let after = timestamp_ms(&range["after"]);
        let until = timestamp_ms(&range["until"]);
        let (Some(after), Some(until)) = (after, until) else {
            return false;
        };
        if number("born") != Some(self.created_index)
            || after != self.planned_until
            || until < after
        {
            return false;
        }
        match self.next_version() {
            None => until == after && occurrences.is_empty(),
            Some((version, from)) => {
                number("version") == Some(version.number)
                    && version.until.is_none_or(|end| until <= end)
                    && occurrences.windows(2).all(|pair| pair[0].0 < pair[1].0)
                    && occurrences.iter().all(|(at, _)| *at > from && *at <= until)
            }
        }
    }

    /// Returns the application and id of the task that is created for `occurrence`.
    fn key(&self, occurrence: &Occurrence) -> TaskKey {
        let (group, name) = self.id.split_once('.').unwrap_or(("", &self.id));
        let id = match (occurrence.cause, &occurrence.tag) {
            ("manual", Some(tag)) => format!("{name}:run:{tag}"),
            ("backfill", Some(tag)) => format!("{name}:{tag}:{}", occurrence.planned),
            _ => format!("{name}:{}:{}", occurrence.version, occurrence.planned),
        };
        (group.to_owned(), id)
    }

    fn record_outcome(
        &mut self,
        at: EntryInfo,
        occurrence: &Occurrence,
        outcome: &'static str,
        waited: bool,
    ) -> usize {
        self.history.push(RunHistoryEntry {
            planned: occurrence.planned,
            version: occurrence.version,
            cause: occurrence.cause,
            outcome,
            index: at.index,
            decided: at.now,
            waited,
            key: self.key(occurrence),
            ended: None,
        });
        self.history.len() - 1
    }
}

impl Model {
    pub(super) fn apply_schedule_event(&mut self, kind: &str, at: EntryInfo, event: &Value) {
        if kind == "fire" {
            let now = timestamp_ms(&event["now"]).unwrap_or(at.now);
            for range in event["stretches"].as_array().into_iter().flatten() {
                self.apply_range(at, now, range, &Value::Null);
            }
            return;
        }
        if kind == "fireobserved" {
            return self.apply_fire_observed(at, event);
        }
        let id = event["id"].as_str().unwrap_or_default();
        // These kinds extend an older one with optional fields.
        let kind = match kind {
            "createschedule" => "putschedule",
            "runwithinput" => "runschedule",
            kind => kind,
        };
        let decided = (at.index, id.to_owned(), kind.to_owned());
        self.schedule_events.insert(decided);
        if kind == "putschedule" {
            return self.put(at, id, event);
        }
        let Some(mut schedule) = self.schedules.remove(id) else {
            return;
        };
        let kind = match kind {
            "stopschedule" => self.cancel_all_runs(at, &mut schedule, event),
            kind => kind,
        };
        if !schedule.deleted {
            match kind {
                "pauseschedule" => pause(at, &mut schedule, event["paused"] != false),
                "deleteschedule" => {
                    delete(at, &mut schedule, event);
                    if schedule.deleted {
                        self.withdraw_all(at, &mut schedule);
                    }
                }
                _ => self.run_now(at, &mut schedule, event),
            }
        }
        self.schedules.insert(id.to_owned(), schedule);
    }

    fn put(&mut self, at: EntryInfo, id: &str, event: &Value) {
        let definition = &event["definition"];
        let create = event["create"] == true;
        let known = self.schedules.get(id);
        let last = known.and_then(|schedule| schedule.versions.last());
        let number = last.map_or(0, |v| v.number);
        let is_live = known.is_some_and(|schedule| !schedule.deleted);
        let same = is_live && last.is_some_and(|v| v.definition == *definition);
        let stale = event["if_version"]
            .as_u64()
            .is_some_and(|seen| seen != number);
        if same || create == is_live || !create && stale {
            return;
        }
        let after = timestamp_ms(&event["after"]).map_or(at.now, |after| after.min(at.now));
        let schedule = self.schedules.entry(id.to_owned()).or_insert(Schedule {
            id: id.to_owned(),
            created_index: at.index,
            planned_until: after,
            ..Schedule::default()
        });
        let from = schedule.versions.last().map_or(after, |v| v.from);
        let from = from.max(after).max(schedule.planned_until);
        if let Some(last) = schedule.versions.last_mut() {
            last.until.get_or_insert(from);
        }
        schedule.deleted = false;
        schedule.changed_index = at.index;
        if event["paused"] == true {
            pause(at, schedule, true);
        }
        schedule.versions.push(ScheduleVersion {
            number: number + 1,
            from,
            until: None,
            definition: definition.clone(),
            runs: 0,
            is_first: !is_live,
        });
        if schedule.reached_max_runs(number + 1) {
            schedule
                .version_mut(number + 1)
                .into_iter()
                .for_each(|v| v.until = Some(from));
        }
    }

    fn apply_range(&mut self, at: EntryInfo, now: u64, range: &Value, excluded: &Value) {
        let id = range["id"].as_str().unwrap_or_default();
        let Some(mut schedule) = self.schedules.remove(id) else {
            return;
        };
        let occurrences = range["occurrences"].as_array().into_iter().flatten();
        let occurrences =
            occurrences.filter_map(|pair| Some((timestamp_ms(&pair[0])?, timestamp_ms(&pair[1])?)));
        let occurrences: Vec<(u64, u64)> = occurrences.collect();
        if schedule.is_next_range(range, &occurrences) {
            let excluded = excluded.as_array().into_iter().flatten();
            let excluded =
                excluded.filter_map(|one| Some((timestamp_ms(&one["planned"])?, &one["instead"])));
            self.process_occurrences(
                at,
                now,
                &mut schedule,
                range,
                (&occurrences, &excluded.collect()),
            );
        }
        self.schedules.insert(id.to_owned(), schedule);
    }

    fn process_occurrences(
        &mut self,
        at: EntryInfo,
        now: u64,
        schedule: &mut Schedule,
        range: &Value,
        (occurrences, excluded): (&[(u64, u64)], &BTreeMap<u64, &Value>),
    ) {
        let number = range["version"].as_u64().unwrap_or(0);
        let Some(definition) = schedule.version(number).map(|v| v.definition.clone()) else {
            return;
        };
        let misfire = duration_ms(&definition["misfire"]).unwrap_or(MISFIRE_MS);
        let may_run = !schedule.reached_max_runs(number);
        let until = timestamp_ms(&range["until"]).filter(|_| may_run);
        schedule.planned_until = until.unwrap_or(schedule.planned_until);
        for (planned, due) in occurrences.iter().filter(|_| may_run) {
            let mut occurrence = Occurrence {
                version: number,
                planned: *planned,
                at: *due,
                cause: "planned",
                tag: None,
                has_params: false,
            };
            if schedule.paused_at(*planned) || self.would_run_during_pause(schedule, *due, now) {
                schedule.record_outcome(at, &occurrence, "skipped/paused", false);
                continue;
            }
            let mut effective = *planned;
            match excluded.get(planned) {
                Some(instead) if **instead == "Nothing" => {
                    schedule.record_outcome(at, &occurrence, "skipped/calendar", false);
                    continue;
                }
                Some(instead) if **instead == "Another" => {
                    schedule.record_outcome(at, &occurrence, "coalesced", false);
                    continue;
                }
                Some(instead) => {
                    effective = timestamp_ms(&instead["Later"]).unwrap_or(effective);
                    occurrence.at = effective;
                }
                None => {}
            }
            if effective > schedule.catch_up_until && now.saturating_sub(effective) > misfire {
                schedule.catch_up_until = now;
            }
            if effective <= schedule.catch_up_until {
                apply_catch_up_policy(at, schedule, occurrence, &definition["catch_up"])
            } else {
                self.apply_overlap_policy(at, schedule, occurrence, false)
            }
            if schedule.reached_max_runs(number) {
                schedule.planned_until = *planned;
                break;
            }
        }
        if schedule.planned_until >= schedule.catch_up_until || schedule.next_version().is_none() {
            self.start_catch_up(at, schedule, &definition["catch_up"]);
        }
        if schedule.reached_max_runs(number) {
            let watermark = schedule.planned_until;
            if let Some(version) = schedule.version_mut(number) {
                version.until = Some(version.until.unwrap_or(watermark).min(watermark));
            }
        }
        self.start_queued(at, schedule);
    }

    /// After an outage, starts those of the schedule's missed occurrences that its catch-up policy
    /// selected. Called once all missed occurrences are known.
    fn start_catch_up(&mut self, at: EntryInfo, schedule: &mut Schedule, catch_up: &Value) {
        let pace = duration_ms(&catch_up["all"]["pace"]).unwrap_or(0);
        for (n, (version, planned)) in (0..).zip(std::mem::take(&mut schedule.missed_backlog)) {
            let mut occurrence = missed(version, planned);
            if schedule.reached_max_runs(version) {
                schedule.record_outcome(at, &occurrence, "skipped/catch_up", true);
                continue;
            }
            if n > 0 {
                occurrence.at = at.now + n * pace;
            }
            self.apply_overlap_policy(at, schedule, occurrence, true);
        }
    }

    /// Decides what happens to an occurrence, given that an earlier run of the schedule may still
    /// be active. The schedule's overlap policy starts it, queues it, merges it with a queued one,
    /// or skips it.
    fn apply_overlap_policy(
        &mut self,
        at: EntryInfo,
        schedule: &mut Schedule,
        occurrence: Occurrence,
        late: bool,
    ) {
        let Some(version) = schedule.version(occurrence.version) else {
            return;
        };
        let policy = version.definition["overlap"].as_str().unwrap_or("allow");
        let limit = version.definition["queue_max"].as_u64();
        let limit = limit.map_or(QUEUED_MAX, |limit| limit as usize);
        let (overlap, limit) = match (occurrence.cause, policy) {
            (_, "allow") => ("allow", limit),
            ("backfill", _) => ("queue_all", QUEUED_MAX),
            ("manual", "queue_one") if occurrence.has_params => ("queue_all", QUEUED_MAX),
            (_, policy) => (policy, limit),
        };
        let busy = !schedule.running.is_empty() || !schedule.queue.is_empty();
        let outcome = match overlap {
            "skip" if busy => "skipped/overlap",
            "queue_one" if !schedule.queue.is_empty() => "coalesced",
            "queue_all" if busy && schedule.queue.len() >= limit => "skipped/overlap",
            "queue_one" | "queue_all" if busy => "queued",
            _ => "",
        };
        let cancels = overlap == "cancel_running";
        if (outcome.is_empty() || outcome == "queued") && occurrence.cause == "planned" {
            schedule
                .version_mut(occurrence.version)
                .into_iter()
                .for_each(|v| v.runs += 1);
        }
        if outcome.is_empty() {
            if cancels {
                self.cancel_running(at, schedule);
            }
            return self.create_run(at, schedule, &occurrence, None, late);
        }
        let line = schedule.record_outcome(at, &occurrence, outcome, late);
        if outcome == "queued" {
            schedule.queue.push_back((line, occurrence));
        }
    }

    /// Cancels the schedule's unfinished runs in favour of a new one.
    fn cancel_running(&mut self, at: EntryInfo, schedule: &mut Schedule) {
        for (seq, line) in std::mem::take(&mut schedule.running) {
            self.runs.remove(&seq);
            self.finish(at, seq, "cancelled", AttemptEnding::Replaced);
            schedule.history[line].ended = Some((at.now, "cancelled"));
        }
    }

    /// Creates the task for one occurrence of a schedule. If the occurrence was queued, it already
    /// has a run history entry, and `history_index` is that entry's position.
    fn create_run(
        &mut self,
        at: EntryInfo,
        schedule: &mut Schedule,
        occurrence: &Occurrence,
        history_index: Option<usize>,
        late: bool,
    ) {
        let is_late = late || at.now.saturating_sub(occurrence.planned) > LATE_MS;
        let key = schedule.key(occurrence);
        let exists = self.ids.contains_key(&key);
        let outcome = match (exists, is_late) {
            (true, _) => "missed",
            (false, true) => "late",
            (false, false) => "fired",
        };
        let line = match history_index {
            Some(line) => {
                let entry = &mut schedule.history[line];
                entry.outcome = outcome;
                entry.index = at.index;
                entry.decided = at.now;
                entry.waited = true;
                line
            }
            None => schedule.record_outcome(at, occurrence, outcome, late),
        };
        if exists {
            return;
        }
        let version = schedule
            .version(occurrence.version)
            .or(schedule.versions.last());
        let spec = version.map_or(Value::Null, |v| v.definition["task"].clone());
        let seq = self.insert_task(at, key, occurrence.at, &spec);
        schedule.running.push((seq, line));
        self.runs.insert(seq, schedule.id.clone());
        self.run_entries.insert(seq, (schedule.id.clone(), line));
    }

    /// Inserts a new task, as a submit would, and returns its sequence number.
    fn insert_task(&mut self, at: EntryInfo, key: TaskKey, due: u64, spec: &Value) -> u64 {
        self.schedule_runs.insert(key.clone());
        let seq = self.insert(at, ModelTask::new(key, due, spec));
        self.trigger_if_due(at, seq);
        seq
    }

    /// Starts the schedule's queued occurrences one by one, as long as none of its runs is active
    /// or its policy allows concurrent runs.
    fn start_queued(&mut self, at: EntryInfo, schedule: &mut Schedule) {
        for _ in 0..START_BATCH_MAX {
            let last = schedule.versions.last();
            let allow = last.is_some_and(|v| v.definition["overlap"] == "allow");
            if !schedule.running.is_empty() && !allow {
                return;
            }
            let Some((line, occurrence)) = schedule.queue.pop_front() else {
                return;
            };
            let occurrence = Occurrence {
                at: at.now,
                ..occurrence
            };
            self.create_run(at, schedule, &occurrence, Some(line), true);
        }
    }

    fn run_now(&mut self, at: EntryInfo, schedule: &mut Schedule, event: &Value) {
        let tag = event["tag"].as_str().unwrap_or_default().to_owned();
        let planned = event["planned"].as_array().into_iter().flatten();
        let planned: Vec<u64> = planned.filter_map(timestamp_ms).collect();
        let Some(last) = schedule.versions.last() else {
            return;
        };
        if event["version"]
            .as_u64()
            .is_some_and(|seen| seen != last.number)
        {
            return;
        }
        let version = last.number;
        let skips = last.definition["overlap"] == "skip";
        let busy = !schedule.running.is_empty() || !schedule.queue.is_empty();
        let requested = |planned, at, cause| Occurrence {
            version,
            planned,
            at,
            cause,
            tag: Some(tag.clone()),
            has_params: event["input"].is_string(),
        };
        let name = schedule.id.split_once('.').map_or("", |(_, name)| name);
        let is_duplicate = |line: &RunHistoryEntry| {
            let prefixes = [format!("{name}:run:{tag}"), format!("{name}:{tag}:")];
            line.cause != "planned" && prefixes.iter().any(|prefix| line.key.1.starts_with(prefix))
        };
        if schedule.history.iter().any(is_duplicate)
            || schedule.queue.len() + planned.len() > QUEUED_MAX
        {
            return;
        }
        if planned.is_empty() {
            if !(busy && skips) {
                self.apply_overlap_policy(at, schedule, requested(at.now, at.now, "manual"), false);
            }
            return;
        }
        let pace = duration_ms(&event["pace"]).unwrap_or(0);
        for (n, planned) in (0..).zip(planned) {
            self.apply_overlap_policy(
                at,
                schedule,
                requested(planned, at.now + n * pace, "backfill"),
                true,
            );
        }
    }
}

/// Builds a planned occurrence that was missed during an outage.
fn missed(version: u64, planned: u64) -> Occurrence {
    Occurrence {
        version,
        planned,
        at: planned,
        cause: "planned",
        tag: None,
        has_params: false,
    }
}

fn apply_catch_up_policy(
    at: EntryInfo,
    schedule: &mut Schedule,
    occurrence: Occurrence,
    catch_up: &Value,
) {
    let all = &catch_up["all"];
    let (kept, outcome) = match (catch_up.as_str(), duration_ms(&all["window"])) {
        (Some("skip"), _) => (0, "skipped/catch_up"),
        (_, Some(window)) => {
            let within = schedule.catch_up_until.saturating_sub(occurrence.planned) <= window;
            let limit = all["max"].as_u64().unwrap_or(100) as usize;
            let kept = if within { limit.min(QUEUED_MAX) } else { 0 };
            (kept, "skipped/catch_up")
        }
        _ => (1, "coalesced"),
    };
    if kept == 0 {
        schedule.record_outcome(at, &occurrence, outcome, true);
        return;
    }
    schedule
        .missed_backlog
        .push_back((occurrence.version, occurrence.planned));
    while schedule.missed_backlog.len() > kept {
        if let Some((version, planned)) = schedule.missed_backlog.pop_front() {
            schedule.record_outcome(at, &missed(version, planned), outcome, true);
        }
    }
}

fn pause(at: EntryInfo, schedule: &mut Schedule, paused: bool) {
    match (paused, schedule.paused) {
        (true, None) => schedule.paused = Some(at.now),
        (false, Some(since)) => {
            schedule.paused = None;
            schedule.pauses.push((since, at.now));
        }
        _ => return,
    }
    schedule.changed_index = at.index;
}

/// Deletes a schedule. Active runs continue, and there are no further occurrences.
fn delete(at: EntryInfo, schedule: &mut Schedule, event: &Value) {
    let number = schedule.versions.last().map(|v| v.number);
    if event["if_version"].is_u64() && event["if_version"].as_u64() != number {
        return;
    }
    let watermark = schedule.planned_until;
    schedule
        .versions
        .retain(|v| v.from <= watermark || v.until.is_none());
    for version in &mut schedule.versions {
        let end = watermark.max(version.from);
        version.until = Some(version.until.map_or(end, |until| until.min(end)));
    }
    cancel_postponed(at, schedule);
    schedule.paused = None;
    schedule.pauses = Vec::new();
    schedule.deleted = true;
}

fn cancel_postponed(at: EntryInfo, schedule: &mut Schedule) {
    for (line, _) in std::mem::take(&mut schedule.queue) {
        let entry = &mut schedule.history[line];
        entry.outcome = "cancelled";
        entry.index = at.index;
        entry.decided = at.now;
    }
    for (version, planned) in std::mem::take(&mut schedule.missed_backlog) {
        schedule.record_outcome(at, &missed(version, planned), "cancelled", true);
    }
}
