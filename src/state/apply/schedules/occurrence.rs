//! Processes a schedule's occurrences once each and in order, applying the pause, calendar,
//! catch-up and overlap policies.

use std::sync::Arc;

use super::rewind::early_runs;
use super::run_limit::{count_runs, reached_max_runs};
use super::{is_next_range, prune_pauses, prune_versions, resolve_queued, version_mut};
use crate::bugs::{self, Bug};
use crate::model::limits::*;
use crate::model::{
    CatchUp, Cause, Fate, Fire, FireObserved, Instead, Key, Level, Observed, Outcome,
    OverlapPolicy, Queued, RowKind, RunOf, Running, Schedule, Seq, Spec, Stage, Submit, Time, When,
    proof_with,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::task::NewRow;

/// One occurrence of a schedule, before it is decided whether to run, queue or skip it.
pub(super) struct Occurrence {
    pub(super) version: u32,
    pub(super) planned: Time,
    /// The due time of the occurrence's task.
    pub(super) at: Time,
    pub(super) cause: Cause,
    /// The idempotency key of the manual run request, or the name of the calendar that excluded the
    /// occurrence.
    pub(super) tag: Option<Arc<str>>,
}

impl Occurrence {
    pub(super) fn of(version: u32, planned: Time, at: Time) -> Occurrence {
        Occurrence {
            version,
            planned,
            at,
            cause: Cause::Planned,
            tag: None,
        }
    }
}

impl State {
    /// Runs, queues or skips the schedule occurrences in `event`, which the leader computed as one
    /// time range per schedule. A range is ignored unless it starts exactly where the schedule's
    /// last processed range ended. If it does not, it is a duplicate or the schedule has changed.
    pub(in crate::state) fn fire(&mut self, entry: EntryContext, event: &FireObserved) -> Outcome {
        if self.core.tz != event.tz {
            self.core.tz = event.tz.clone();
        }
        let mut count = 0;
        for observed in &event.stretches {
            let stretch = &observed.stretch;
            let continues = self
                .table
                .schedule(&stretch.id)
                .is_some_and(|s| is_next_range(s, stretch));
            let mut memos = observed.memos.iter();
            let current = |(name, version): &(Arc<str>, u64)| {
                self.memo(name).map_or(0, |memo| memo.version) == *version
            };
            if !continues || !memos.all(current) {
                self.table.request_replan(&stretch.id);
                continue;
            }
            self.edit_schedule(&stretch.id, |state, s| {
                state.apply_occurrences(entry, s, observed, event.now);
                if state.core.level >= Level::OPERATIONS {
                    // `next` says nothing about a later version.
                    let is_due = s
                        .due_version()
                        .is_some_and(|(v, _)| v.number == stretch.version);
                    let is_known = is_due || bugs::on(Bug::VersionNotTold);
                    s.next = is_known.then_some(stretch.next.unwrap_or(Schedule::NEVER));
                }
            });
            count += 1;
        }
        Outcome::Counted {
            count: count as u32,
            more: false,
        }
    }

    fn apply_occurrences(
        &mut self,
        entry: EntryContext,
        s: &mut Schedule,
        observed: &Observed,
        now: Time,
    ) {
        let stretch = &observed.stretch;
        let mut excluded = observed.excluded.iter().peekable();
        let Some(version) = s.version_of(stretch.version) else {
            return;
        };
        let misfire = version.definition.misfire;
        let catch_up = version.definition.catch_up;
        let early_runs = early_runs(s);
        // The last runs of the previous version can use up the limit of this one.
        let is_used_up =
            self.core.level >= Level::OPERATIONS && reached_max_runs(s, stretch.version);
        if !is_used_up {
            s.watermark = stretch.until;
        }
        s.next = stretch.next;
        for (planned, at) in stretch.occurrences.iter().filter(|_| !is_used_up) {
            let mut occurrence = Occurrence::of(stretch.version, *planned, *at);
            let excluded = excluded.next_if(|excluded| excluded.planned == *planned);
            if let Some(version) = version_mut(s, stretch.version) {
                version.taken += 1;
                version.proof = proof_with(version.proof, *planned);
            }
            if let Some(fate) = early_runs.get(&(stretch.version, *planned)) {
                s.totals[*fate as usize] += 1;
                continue;
            }
            let paused = s.is_paused_at(*planned) && !bugs::on(Bug::PauseIgnored);
            if paused || self.would_run_while_paused(s, *at, now) {
                self.record_occurrence(entry, s, &occurrence, Fate::SkippedPaused, None);
                continue;
            }
            let mut due = *planned;
            if let Some(excluded) = excluded {
                occurrence.tag = Some(excluded.calendar.clone());
                let fate = match excluded.instead {
                    // A calendar excludes this occurrence and nothing replaces it. Record it with
                    // the same outcome as one skipped during a pause.
                    Instead::Nothing => Some(Fate::SkippedPaused),
                    Instead::Another => Some(Fate::Coalesced),
                    Instead::Later(at) => {
                        occurrence.at = at;
                        due = at;
                        None
                    }
                };
                if let Some(fate) = fate {
                    self.record_occurrence(entry, s, &occurrence, fate, None);
                    continue;
                }
            }
            if due > s.catch_until && due <= now && now.since(due) > misfire {
                s.catch_until = now;
            }
            if due <= s.catch_until {
                self.hold_missed(entry, s, occurrence, catch_up);
            } else {
                self.apply_overlap_policy(entry, s, occurrence, false);
            }
            if reached_max_runs(s, stretch.version) {
                s.watermark = *planned;
                break;
            }
        }
        if s.watermark >= s.catch_until || s.due_version().is_none() {
            self.release_missed(entry, s, catch_up);
        }
        if reached_max_runs(s, stretch.version)
            && let (watermark, Some(version)) = (s.watermark, version_mut(s, stretch.version))
        {
            // This version of the schedule has run `max_runs` times, so end it at the last
            // processed time.
            version.until = Some(version.until.unwrap_or(watermark).min(watermark));
            s.next = None;
        }
        self.start_queued(entry, s);
        prune_pauses(s);
        prune_versions(s);
    }

    /// Defers a missed occurrence, because the catch-up policy can choose which missed occurrences
    /// to run only after all of them are known.
    fn hold_missed(
        &mut self,
        entry: EntryContext,
        s: &mut Schedule,
        o: Occurrence,
        catch_up: CatchUp,
    ) {
        let (kept, fate) = match catch_up {
            CatchUp::Skip => (0, Fate::SkippedCatchUp),
            CatchUp::Once if bugs::on(Bug::CatchUpAll) => (QUEUE_MAX, Fate::Coalesced),
            CatchUp::Once => (1, Fate::Coalesced),
            CatchUp::All { window, max, .. } => {
                let within = s.catch_until.since(o.planned) <= window;
                let limit = (max as usize).min(QUEUE_MAX);
                (if within { limit } else { 0 }, Fate::SkippedCatchUp)
            }
        };
        if kept == 0 {
            return self.record_occurrence(entry, s, &o, fate, None);
        }
        s.held.push_back((o.version, o.planned));
        while s.held.len() > kept {
            if let Some((version, planned)) = s.held.pop_front() {
                let o = Occurrence::of(version, planned, planned);
                self.record_occurrence(entry, s, &o, fate, None);
            }
        }
    }

    fn release_missed(&mut self, entry: EntryContext, s: &mut Schedule, catch_up: CatchUp) {
        let pace = match catch_up {
            CatchUp::All { pace, .. } => pace.0,
            _ => 0,
        };
        for (n, (version, planned)) in (0u64..).zip(std::mem::take(&mut s.held)) {
            if reached_max_runs(s, version) {
                let o = Occurrence::of(version, planned, planned);
                self.record_occurrence(entry, s, &o, Fate::SkippedCatchUp, None);
                continue;
            }
            let at = match n {
                // The first catch-up run keeps its original due time, so that its reported delay is
                // accurate. The others are spaced `pace` apart.
                0 => planned,
                n => Time(entry.now.0.saturating_add(n * pace)).min(Time::MAX),
            };
            self.apply_overlap_policy(entry, s, Occurrence::of(version, planned, at), true);
        }
    }

    /// Starts, queues or skips a due occurrence, according to the schedule's policy for overlapping
    /// with an unfinished earlier run.
    pub(super) fn apply_overlap_policy(
        &mut self,
        entry: EntryContext,
        s: &mut Schedule,
        o: Occurrence,
        late: bool,
    ) {
        let Some(definition) = s.version_of(o.version).map(|v| &v.definition) else {
            return;
        };
        let overlap = definition.overlap;
        let queue_max = definition.queue_max as usize;
        let counted = i64::from(o.cause == Cause::Planned);
        count_runs(s, o.version, counted);
        let busy = !s.running.is_empty() || !s.queue.is_empty();
        // No other run can stand in for one that has its own parameters.
        let is_distinct = overlap == OverlapPolicy::QueueOne
            && self.has_run_input(&s.id, o.cause, o.tag.as_deref());
        let overlap = match (o.cause, overlap) {
            (_, OverlapPolicy::Allow) => OverlapPolicy::Allow,
            _ if is_distinct => OverlapPolicy::QueueAll,
            // A backfill must run every requested occurrence, so queue overlapping ones instead of
            // skipping them.
            (Cause::Backfill, _) => OverlapPolicy::QueueAll,
            (_, overlap) => overlap,
        };
        let queue_max = if o.cause == Cause::Backfill || is_distinct {
            QUEUE_MAX
        } else {
            queue_max
        };
        let fate = match overlap {
            OverlapPolicy::Skip if busy && !bugs::on(Bug::OverlapIgnored) => Fate::SkippedOverlap,
            OverlapPolicy::QueueOne if !s.queue.is_empty() => Fate::Coalesced,
            OverlapPolicy::QueueAll if busy && s.queue.len() >= queue_max => Fate::SkippedOverlap,
            OverlapPolicy::QueueOne | OverlapPolicy::QueueAll if busy => Fate::Queued,
            OverlapPolicy::CancelRunning => {
                self.cancel_runs(entry, s, "a later run took its place");
                return self.start_run(entry, s, &o, None, late);
            }
            _ => return self.start_run(entry, s, &o, None, late),
        };
        if fate != Fate::Queued {
            count_runs(s, o.version, -counted);
        }
        let entry_number = self.append_run_history(entry, s, &o, fate, None);
        if fate == Fate::Queued {
            s.queue.push_back(Queued {
                line: entry_number,
                version: o.version,
                planned: o.planned,
                cause: o.cause,
                tag: o.tag,
            });
        }
    }

    /// Submits the task for an occurrence. If the occurrence was queued, `entry_number` identifies
    /// its run history entry.
    fn start_run(
        &mut self,
        entry: EntryContext,
        s: &mut Schedule,
        o: &Occurrence,
        entry_number: Option<u64>,
        late: bool,
    ) {
        let late = late || entry.now.since(o.planned) > LATE_AFTER;
        let mut fate = if late { Fate::Late } else { Fate::Fired };
        let key = s.key(o.version, o.planned, o.cause, o.tag.as_deref());
        let input = self.take_run_input(&s.id, o.cause, o.tag.as_deref());
        let seq = self.submit_run(entry, s, o, key, input);
        if seq.is_none() {
            fate = Fate::Missed;
        }
        let entry_number = match entry_number {
            Some(entry_number) => {
                resolve_queued(s, entry, entry_number, o.cause, fate, seq);
                entry_number
            }
            None => self.append_run_history(entry, s, o, fate, seq),
        };
        let Some(seq) = seq else { return };
        match self.stage(seq).filter(|stage| stage.is_final()) {
            // A client reported this task id as complete before the task existed, so the run
            // finished as soon as it was submitted. Record its end now.
            Some(stage) => s.rewrite(entry_number, |fire| fire.ended = Some((entry.now, stage))),
            None if s.running.len() < RUNNING_MAX => {
                s.running.push(Running {
                    seq,
                    line: entry_number,
                });
            }
            None => {}
        }
    }

    /// Submits a run's task. Returns `None` if no task was created, for example because the id is
    /// taken.
    fn submit_run(
        &mut self,
        entry: EntryContext,
        s: &Schedule,
        o: &Occurrence,
        key: Key,
        input: Option<Arc<str>>,
    ) -> Option<Seq> {
        if self.table.find(&key).is_some() {
            return None;
        }
        let version = s.version_of(o.version).or(s.version())?;
        let mut spec = Spec::decode(&version.definition.task).ok()?;
        if let Some(input) = input {
            spec.target.set_input(&input);
        }
        spec.target.set_run(RunOf {
            schedule: s.id.to_string(),
            version: o.version,
            planned: o.planned,
            cause: o.cause,
        });
        let spec = spec.encode();
        let when = When::At(o.at);
        let event = Submit {
            digest: Spec::digest(&spec, when),
            key,
            when,
            spec,
            by: Schedule::ACTOR.into(),
        };
        match self.submit(entry, event) {
            Outcome::Task { new: true, task } => Some(task.seq),
            _ => None,
        }
    }

    /// Cancels the schedule's unfinished runs. Results that they report later are ignored.
    pub(super) fn cancel_runs(&mut self, entry: EntryContext, s: &mut Schedule, reason: &str) {
        for run in std::mem::take(&mut s.running) {
            let row = NewRow::of(RowKind::Cancelled);
            self.finish(entry, run.seq, Stage::Cancelled, reason, row);
            s.rewrite(run.line, |fire| {
                fire.ended = Some((entry.now, Stage::Cancelled))
            });
        }
    }

    /// Starts the occurrences that were waiting for earlier runs to finish, as many as the
    /// schedule's overlap policy allows.
    fn start_queued(&mut self, entry: EntryContext, s: &mut Schedule) {
        for _ in 0..START_MAX {
            let allow = s
                .version()
                .is_some_and(|v| v.definition.overlap == OverlapPolicy::Allow);
            if !s.running.is_empty() && !allow {
                return;
            }
            let Some(queued) = s.queue.pop_front() else {
                return;
            };
            let o = Occurrence {
                version: queued.version,
                planned: queued.planned,
                at: entry.now,
                cause: queued.cause,
                tag: queued.tag,
            };
            self.start_run(entry, s, &o, Some(queued.line), true);
        }
    }

    pub(super) fn record_occurrence(
        &mut self,
        entry: EntryContext,
        s: &mut Schedule,
        o: &Occurrence,
        fate: Fate,
        seq: Option<Seq>,
    ) {
        self.append_run_history(entry, s, o, fate, seq);
    }

    fn append_run_history(
        &mut self,
        entry: EntryContext,
        s: &mut Schedule,
        o: &Occurrence,
        fate: Fate,
        seq: Option<Seq>,
    ) -> u64 {
        if o.cause == Cause::Planned {
            s.totals[fate as usize] += 1;
        }
        let fire = Fire {
            planned: o.planned,
            version: o.version,
            cause: o.cause,
            fate,
            decided: entry.now,
            index: entry.index,
            tag: o.tag.clone(),
            seq,
            ended: None,
        };
        let counts = &self.table.schedules.stats.counts;
        // Failures that count towards a pause keep the longest history, however many schedules exist.
        let sharing = match s.failures_towards_pause() {
            Some((1.., _)) => 1,
            _ => (counts.live + counts.deleted) as usize,
        };
        s.write(fire, sharing)
    }
}
