//! Tests that the consistency check finds injected faults and that repair events fix them.

use super::schedules::{every, fire, planned_range, put};
use super::*;
use crate::state::table::timer_queue::TimerQueue;
use crate::state::{ConsistencyBatch, Inconsistency};

impl State {
    /// Runs the whole consistency check with a batch size of one.
    pub(in crate::state) fn inconsistencies(&self) -> Vec<Inconsistency> {
        let mut findings = Vec::new();
        collect_findings(&mut findings, |after: &Option<Arc<str>>| {
            self.check_schedules(after.as_deref(), 1, |_| None).unwrap()
        });
        collect_findings(&mut findings, |after| self.check_stored(*after, 1).unwrap());
        collect_findings(&mut findings, |after| self.check_in_memory(*after, 1));
        findings
    }
}

fn collect_findings<T>(
    findings: &mut Vec<Inconsistency>,
    next_batch: impl Fn(&Option<T>) -> ConsistencyBatch<T>,
) {
    let mut after = None;
    loop {
        let checked = next_batch(&after);
        findings.extend(checked.findings);
        after = checked.next;
        if after.is_none() {
            return;
        }
    }
}

impl Fixture {
    /// Applies an event without the invariant check, which the injected fault would fail.
    fn apply_unchecked(&mut self, event: impl Into<LogEvent>) -> Outcome {
        self.index += 1;
        let stamp = Time(self.now);
        let now = Time(self.now);
        let events = vec![event.into()];
        let batch = LogBatch { stamp, now, events };
        self.state.prepare(&batch).unwrap();
        let outcomes = self.state.apply(self.index, batch, &mut self.changes);
        outcomes.into_iter().next().unwrap()
    }

    /// Asserts that there is exactly one inconsistency, that its repair removes it, and that the
    /// repair is idempotent.
    #[track_caller]
    fn assert_repairs(&mut self, expected: &str) {
        let mut findings = self.state.inconsistencies();
        findings.dedup();
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert!(findings[0].description.contains(expected), "{findings:?}");
        let repairs = vec![findings[0].repair.clone().unwrap()];
        let mend = Mend { repairs };
        assert_eq!(self.apply(mend.clone()), counted(1, false));
        assert_eq!(self.state.inconsistencies(), []);
        assert_eq!(self.apply(mend), counted(0, false), "already repaired");
    }

    /// Creates a schedule with the given overlap policy and returns its first run.
    fn start_first_run(&mut self, overlap: OverlapPolicy) -> Task {
        let definition = Definition {
            overlap,
            ..every(500)
        };
        self.apply(put("shop.report", true, definition));
        self.at(1_600).plan_next();
        let run = self.state.schedule("shop.report").unwrap().unwrap().running[0];
        self.state.task_by_seq(run.seq).unwrap().unwrap()
    }

    /// Computes the schedule's next occurrences, as the leader would, and applies the resulting
    /// event.
    fn plan_next(&mut self) {
        let input = self.state.planner_input("shop.report").unwrap().unwrap();
        self.apply(fire(
            self.now,
            vec![planned_range(&input, Time(self.now), 10)],
        ));
    }

    fn report_schedule(&self) -> Schedule {
        (*self.state.schedule("shop.report").unwrap().unwrap()).clone()
    }
}

#[test]
fn repair_unblocks_schedule_with_finished_run() {
    let mut fx = Fixture::new();
    let run = fx.start_first_run(OverlapPolicy::Skip);
    assert_eq!(fx.state.inconsistencies(), []);
    let running = fx
        .state
        .edit_schedule("shop.report", |_, s| std::mem::take(&mut s.running));
    fx.apply_unchecked(done(&run));
    fx.state
        .edit_schedule("shop.report", |_, s| s.running = running.unwrap());
    fx.assert_repairs("is done but is still listed as running");
    let ended = fx.report_schedule().fires[0].ended;
    assert_eq!(ended, Some((Time(1_600), Stage::Done)));
    fx.at(2_100).plan_next();
    assert_eq!(
        fx.report_schedule().fires[1].fate,
        Fate::Fired,
        "no run blocks the next occurrence"
    );
}

#[test]
fn repair_marks_lost_queued_occurrence_missed() {
    let mut fx = Fixture::new();
    fx.start_first_run(OverlapPolicy::QueueAll);
    fx.at(2_100).plan_next();
    assert_eq!(fx.report_schedule().fires[1].fate, Fate::Queued);
    fx.state
        .edit_schedule("shop.report", |_, s| s.queue.clear());
    fx.assert_repairs("recorded as queued but is not in the queue");
    assert_eq!(fx.report_schedule().fires[1].fate, Fate::Missed);
}

#[test]
fn repair_triggers_task_with_lost_timer() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    fx.submit_at("asleep", 3_000);
    assert!(fx.state.has_due(Time(3_000), Time(1_000)).unwrap());
    fx.state.table.waiting = TimerQueue::new();
    fx.now = 3_000;
    fx.apply_unchecked(trigger(3_000, 100));
    assert_eq!(fx.stage("asleep"), Stage::Scheduled);
    fx.assert_repairs("has already been triggered");
    assert_eq!(fx.stage("asleep"), Stage::Triggered);
    assert_eq!(fx.row_kinds("asleep"), ["submitted", "triggered"]);
}

#[test]
fn corrupt_definition_is_reported_without_repair() {
    let mut fx = Fixture::new();
    fx.start_first_run(OverlapPolicy::Skip);
    fx.state.edit_schedule("shop.report", |_, s| {
        s.versions[0].definition.queue_max += 1;
    });
    let findings = fx.state.inconsistencies();
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert_eq!(findings[0].repair, None);
    assert!(findings[0].description.contains("does not match its hash"));
}
