//! Property test for schedules: every occurrence gets exactly one run history entry, however often
//! it is planned, and the result does not depend on checkpoints.

use proptest::prelude::*;
use std::collections::BTreeSet;

use super::super::tests::{self, assign_all, schedules as builders};
use super::{State, empty, random_evictions, replay, restored, snapshot};
use crate::model::*;

const MEMO: &str = "calendar.days";
const IDS: [&str; 2] = ["shop.a", "shop.b"];

#[derive(Clone, Debug)]
enum ScheduleOp {
    Put {
        period: u64,
        catch_up: u8,
        max_runs: Option<u64>,
    },
    Pause(bool),
    Delete,
    /// Pauses or deletes the schedule, and cancels its runs.
    Stop {
        delete: bool,
    },
    /// Raises the feature level to the newest, which moves the schedules of an old one to disk.
    Raise,
    Run {
        tag: u8,
        backfill: u8,
    },
    /// Proposes up to `max` schedule occurrences that are due within the next `ahead` milliseconds.
    Plan {
        ahead: u64,
        max: usize,
        /// Whether the proposal applies a calendar that excludes some of the occurrences.
        observes: bool,
    },
    /// Changes the calendar that excludes occurrences from the schedules.
    Calendar,
    /// Proposes the most recent `Fire` event again, as a duplicate.
    Stale,
    End {
        pick: u8,
        ok: bool,
    },
    Trigger,
}

#[derive(Clone, Debug)]
struct ScheduleStep {
    schedule_index: usize,
    action: ScheduleOp,
    clock_delta: u64,
    batch_with_next: bool,
}

fn step() -> impl Strategy<Value = ScheduleStep> {
    let action = prop_oneof![
        3 => (1u64..8, 0u8..4, prop::option::weighted(0.2, 1u64..6))
            .prop_map(|(n, catch_up, max_runs)| ScheduleOp::Put { period: n * 100, catch_up, max_runs }),
        2 => any::<bool>().prop_map(ScheduleOp::Pause),
        1 => Just(ScheduleOp::Delete),
        1 => any::<bool>().prop_map(|delete| ScheduleOp::Stop { delete }),
        1 => Just(ScheduleOp::Raise),
        2 => (0u8..6, 0u8..5).prop_map(|(tag, backfill)| ScheduleOp::Run { tag, backfill }),
        12 => (0u64..400, 1usize..6, any::<bool>())
            .prop_map(|(ahead, max, observes)| ScheduleOp::Plan { ahead, max, observes }),
        1 => Just(ScheduleOp::Calendar),
        2 => Just(ScheduleOp::Stale),
        6 => (any::<u8>(), any::<bool>()).prop_map(|(pick, ok)| ScheduleOp::End { pick, ok }),
        3 => Just(ScheduleOp::Trigger),
    ];
    let clock_delta = prop_oneof![8 => 0u64..400, 1 => 2_000u64..4_000];
    (0usize..2, action, clock_delta, prop::bool::weighted(0.2)).prop_map(
        |(schedule_index, action, clock_delta, batch_with_next)| ScheduleStep {
            schedule_index,
            action,
            clock_delta,
            batch_with_next,
        },
    )
}

/// A schedule's pause, with the log index and time of its start and end.
#[derive(Clone, Debug)]
struct PauseInterval {
    id: &'static str,
    from: (u64, Time),
    until: Option<(u64, Time)>,
}

struct ScheduleLogBuilder {
    state: State,
    log: Vec<Vec<u8>>,
    pending: Vec<LogEvent>,
    now: u64,
    overlap: [OverlapPolicy; 2],
    stale: Option<LogEvent>,
    pauses: Vec<PauseInterval>,
}

impl ScheduleLogBuilder {
    fn new(overlap: [OverlapPolicy; 2], level: Level) -> ScheduleLogBuilder {
        let mut builder = ScheduleLogBuilder {
            state: empty(),
            log: Vec::new(),
            pending: vec![assign_all(1, 1).into(), Raise { level }.into()],
            now: 10_000,
            overlap,
            stale: None,
            pauses: Vec::new(),
        };
        builder.commit_entry();
        builder
    }

    fn run_step(&mut self, step: &ScheduleStep) {
        self.now += step.clock_delta;
        if let Some(event) = self.event(step.schedule_index, &step.action) {
            self.pending.push(event);
        }
        if !step.batch_with_next {
            self.commit_entry();
        }
    }

    fn event(&mut self, schedule_index: usize, action: &ScheduleOp) -> Option<LogEvent> {
        let id = IDS[schedule_index];
        Some(match *action {
            ScheduleOp::Put {
                period,
                catch_up,
                max_runs,
            } => {
                let exists = self
                    .state
                    .schedule(id)
                    .unwrap()
                    .is_some_and(|s| s.deleted.is_none());
                let all = CatchUp::All {
                    window: Span(1_500),
                    max: 4,
                    pace: Span(10),
                };
                let definition = Definition {
                    overlap: self.overlap[schedule_index],
                    queue_max: 2,
                    catch_up: [CatchUp::Skip, CatchUp::Once, all, CatchUp::Once]
                        [usize::from(catch_up)],
                    misfire: Span(900),
                    max_runs,
                    ..builders::every(period)
                };
                let definition = if self.state.level() >= Level::OPERATIONS && period % 200 == 0 {
                    builders::with_options(definition, r#""max_runs_scope":"schedule""#)
                } else {
                    definition
                };
                builders::put(id, !exists, definition).into()
            }
            ScheduleOp::Pause(paused) => builders::pause(id, paused).into(),
            ScheduleOp::Delete => DeleteSchedule {
                id: id.into(),
                if_version: None,
                by: tests::by(),
            }
            .into(),
            ScheduleOp::Stop { delete } => builders::stop(id, delete).into(),
            ScheduleOp::Raise if self.log.len() < 20 => return None,
            ScheduleOp::Raise => Raise {
                level: Level::NEWEST,
            }
            .into(),
            ScheduleOp::Run { tag, backfill } => {
                let planned: Vec<u64> = (0..u64::from(backfill)).map(|n| n * 77).collect();
                builders::run_now(id, &format!("r{tag}-{backfill}"), &planned).into()
            }
            ScheduleOp::Plan {
                ahead,
                max,
                observes,
            } => {
                let horizon = Time(self.now + ahead);
                let agenda = IDS
                    .iter()
                    .filter_map(|id| self.state.planner_input(id).unwrap());
                let stretches = agenda.map(|agenda| builders::planned_range(&agenda, horizon, max));
                let event = builders::fire(self.now, stretches.collect());
                let event = if observes {
                    self.observed(event).into()
                } else {
                    event.into()
                };
                self.stale = Some(event);
                self.stale.clone()?
            }
            ScheduleOp::Stale => self.stale.clone()?,
            ScheduleOp::Calendar => KeepMemo {
                name: MEMO.into(),
                if_version: self.calendar(),
                text: Some("[]".into()),
            }
            .into(),
            ScheduleOp::End { pick, ok } => {
                let s = self.state.schedule(id).unwrap()?;
                let run = s.running.get(usize::from(pick) % s.running.len().max(1))?;
                let task = self.state.task_by_seq(run.seq).unwrap()?;
                if ok {
                    tests::done(&task).into()
                } else {
                    tests::failed_with(&task, Verdict::Final).into()
                }
            }
            ScheduleOp::Trigger => tests::trigger(self.now, 100).into(),
        })
    }

    fn calendar(&self) -> u64 {
        self.state.memo(MEMO).map_or(0, |memo| memo.version)
    }

    /// Marks about half of the occurrences in `event` as excluded by a calendar. The excluded ones
    /// are variously skipped, merged into another occurrence or postponed.
    fn observed(&self, event: FireSchedules) -> FireObserved {
        let mut event = FireObserved::from(event);
        for observed in &mut event.stretches {
            observed.memos = vec![(MEMO.into(), self.calendar())];
            let occurrences = observed.stretch.occurrences.iter();
            let excluded = occurrences.filter_map(|(planned, _)| {
                let instead = match planned.0 / 100 % 6 {
                    0 => Instead::Nothing,
                    1 => Instead::Another,
                    2 => Instead::Later(planned.plus(Span(700))),
                    _ => return None,
                };
                Some(Excluded {
                    planned: *planned,
                    calendar: "days".into(),
                    instead,
                })
            });
            observed.excluded = excluded.collect();
        }
        event
    }

    fn commit_entry(&mut self) {
        let now = Time(self.now);
        let events = std::mem::take(&mut self.pending);
        let batch = LogBatch {
            stamp: now,
            now,
            events,
        };
        self.log.push(batch.encode());
        let index = self.log.len() as u64;
        self.state.prepare(&batch).unwrap();
        let outcomes = self.state.apply(index, batch.clone(), &mut Vec::new());
        self.state.audit();
        for (event, outcome) in batch.events.iter().zip(&outcomes) {
            if matches!(outcome, Outcome::Schedule { new: true, .. }) {
                self.track_pauses(event, (index, now));
            }
        }
        self.check(index);
    }

    fn track_pauses(&mut self, event: &LogEvent, at: (u64, Time)) {
        let id = |id: &str| IDS.into_iter().find(|known| *known == id).unwrap();
        let end = |pauses: &mut Vec<PauseInterval>, id: &str| {
            for pause in pauses
                .iter_mut()
                .filter(|p| p.id == id && p.until.is_none())
            {
                pause.until = Some(at);
            }
        };
        match event {
            LogEvent::PauseSchedule(e) if e.paused => {
                let id = id(&e.id);
                let from = at;
                let until = None;
                self.pauses.push(PauseInterval { id, from, until });
            }
            LogEvent::PauseSchedule(e) => end(&mut self.pauses, &e.id),
            LogEvent::StopSchedule(e) if e.delete => end(&mut self.pauses, &e.id),
            LogEvent::StopSchedule(e) => {
                self.track_pauses(&builders::pause(&e.id, true).into(), at)
            }
            LogEvent::DeleteSchedule(e) => end(&mut self.pauses, &e.id),
            _ => {}
        }
    }

    /// Checks the schedule invariants (I-20, I-21, I-22 and I-25 in docs/internals/testing.md)
    /// after the log entry at `index`.
    fn check(&self, index: u64) {
        for (n, id) in IDS.into_iter().enumerate() {
            let Some(s) = self.state.schedule(id).unwrap() else {
                continue;
            };
            if self.overlap[n] != OverlapPolicy::Allow {
                assert!(s.running.len() <= 1, "I-20: {:?}", s.running);
            }
            let mut seqs = BTreeSet::new();
            assert!(
                s.fires
                    .iter()
                    .filter_map(|f| f.seq)
                    .all(|seq| seqs.insert(seq)),
                "I-22"
            );
            for version in s.versions.iter().filter(|_| s.first == 0) {
                let period = builders::period_of(&version.definition.plan);
                let end = version
                    .until
                    .map_or(s.watermark, |until| until.min(s.watermark));
                let all = (version.from.0 / period + 1..).map(|n| n * period);
                let expected: Vec<u64> = all.take_while(|at| *at <= end.0).collect();
                let lines = s.fires.iter().filter(|f| f.cause == Cause::Planned);
                let lines = lines
                    .filter(|f| f.version == version.number)
                    .map(|f| f.planned.0);
                let held = s
                    .held
                    .iter()
                    .filter(|h| h.0 == version.number)
                    .map(|h| h.1.0);
                let mut found: Vec<u64> = lines.chain(held).collect();
                found.sort_unstable();
                assert_eq!(
                    found, expected,
                    "I-21, I-25: {id}, version {}",
                    version.number
                );
                let proof = expected
                    .iter()
                    .fold(0, |sum, at| proof_with(sum, Time(*at)));
                assert_eq!(
                    (version.taken, version.proof),
                    (expected.len() as u64, proof)
                );
            }
            for fire in s
                .fires
                .iter()
                .filter(|f| f.index == index && f.cause == Cause::Planned)
            {
                self.check_pause_outcome(id, fire, index);
            }
        }
    }

    /// Asserts that an occurrence is recorded as skipped by a pause if and only if its schedule was
    /// paused at its time. Does not check log entries that also pause or resume the schedule,
    /// because this test does not track the order of events within an entry.
    fn check_pause_outcome(&self, id: &str, fire: &Fire, index: u64) {
        if fire.tag.is_some() {
            assert!(fire.fate != Fate::SkippedPaused || (fire.planned.0 / 100).is_multiple_of(6));
            return;
        }
        let of = self.pauses.iter().filter(|p| p.id == id);
        let near = |at: Option<(u64, Time)>| at.is_some_and(|(entry, _)| entry == index);
        if of.clone().any(|p| near(Some(p.from)) || near(p.until)) {
            return;
        }
        let mut of = of.filter(|p| fire.planned > p.from.1);
        let within = of.any(|p| p.until.is_none_or(|(_, until)| fire.planned <= until));
        let waited = fire.decided.since(fire.planned) > Span(0) && fire.seq.is_some();
        // An occurrence that is marked as skipped can still have a task: the task was created in
        // advance, and then fell due while the schedule was paused.
        let skipped_later = fire.fate == Fate::SkippedPaused && fire.seq.is_some();
        assert!(
            within == (fire.fate == Fate::SkippedPaused)
                || within && waited
                || skipped_later
                || fire.fate == Fate::Cancelled,
            "{fire:?} {within} {:?}",
            self.pauses
        );
    }
}

fn policy() -> impl Strategy<Value = OverlapPolicy> {
    use OverlapPolicy::*;
    prop::sample::select(vec![Allow, Skip, QueueOne, QueueAll, CancelRunning])
}

proptest! {
    #![proptest_config(crate::test_config::cases(30))]

    #[test]
    fn each_occurrence_is_recorded_once_and_replicas_agree(
        overlap in [policy(), policy()],
        level in prop_oneof![Just(Level::NEWEST), (Level::SCHEDULES.0..Level::NEWEST.0).prop_map(Level)],
        steps in prop::collection::vec(step(), 1..120),
        cut in any::<prop::sample::Index>(),
        seed: u64,
    ) {
        let mut builder = ScheduleLogBuilder::new(overlap, level);
        steps.iter().for_each(|step| builder.run_step(step));
        builder.commit_entry();
        let log = builder.log;
        let mut reference = empty();
        let expected = replay(&mut reference, &log, |_, _| {});
        prop_assert!(snapshot(&reference) == snapshot(&builder.state), "byte for byte");
        // Replay the log twice, expecting the same state: once while randomly evicting records from
        // memory, and once from a snapshot.
        let mut evicting = empty();
        let trace = replay(&mut evicting, &log, random_evictions(seed));
        prop_assert_eq!(trace.first_difference(&expected, &log), None);
        let mut other = empty();
        let cut = cut.index(log.len() + 1);
        replay(&mut other, &log[..cut], random_evictions(seed));
        let mut from_snapshot = restored(&snapshot(&other));
        from_snapshot.audit();
        let trace = replay(&mut from_snapshot, &log, random_evictions(seed));
        prop_assert_eq!(&trace.hashes[..], &expected.hashes[cut..]);
        prop_assert!(snapshot(&from_snapshot) == snapshot(&reference), "byte for byte");
    }
}
