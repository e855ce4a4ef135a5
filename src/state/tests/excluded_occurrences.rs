//! Tests for occurrences that a calendar excludes. The planner decides the exclusions, and the
//! state machine checks the calendar versions that the planner read.

use super::schedules::{every, fire, pause, planned_range, put};
use super::*;

const ID: &str = "shop.report";
const MEMO: &str = "calendar.days";

impl Fixture {
    /// Stores `text` as the test's calendar of excluded times, and returns the calendar's new
    /// version.
    fn write_calendar(&mut self, text: &str) -> u64 {
        let if_version = self.state.memo(MEMO).map_or(0, |memo| memo.version);
        let name = MEMO.into();
        let text = Some(text.into());
        self.apply(KeepMemo {
            name,
            if_version,
            text,
        });
        self.index
    }

    /// Processes the schedule's occurrences up to now. The event says that a calendar excludes the
    /// occurrences in `excluded`, and that the calendar was read at `version`.
    fn plan_with_calendar(&mut self, version: u64, excluded: &[(u64, Instead)]) {
        let input = self.state.planner_input(ID).unwrap().unwrap();
        let stretch = planned_range(&input, Time(self.now), 100);
        let mut event = FireObserved::from(fire(self.now, vec![stretch]));
        let excluded = excluded.iter().map(|(planned, instead)| Excluded {
            planned: Time(*planned),
            calendar: "days".into(),
            instead: *instead,
        });
        event.stretches[0].memos = vec![(MEMO.into(), version)];
        event.stretches[0].excluded = excluded.collect();
        self.apply(event);
    }
}

#[test]
fn excluded_occurrence_records_calendar_name() {
    let mut fx = Fixture::new();
    let version = fx.write_calendar("[]");
    fx.apply(put(ID, true, every(500)));
    fx.now = 3_000;
    let excluded = [
        (1_500, Instead::Nothing),
        (2_000, Instead::Another),
        (2_500, Instead::Later(Time(9_000))),
    ];
    fx.plan_with_calendar(version, &excluded);
    let expected = [
        "1500 SkippedPaused",
        "2000 Coalesced",
        "2500 Fired",
        "3000 Fired",
    ];
    assert_eq!(fx.run_history(ID), expected);
    let s = fx.schedule(ID);
    let tags: Vec<_> = s.fires.iter().map(|fire| fire.tag.as_deref()).collect();
    assert_eq!(tags, [Some("days"), Some("days"), Some("days"), None]);
    assert_eq!(s.versions[0].taken, 4, "all of them count");
    let task = fx
        .state
        .task_by_seq(s.fires[2].seq.unwrap())
        .unwrap()
        .unwrap();
    assert_eq!(task.at, Time(9_000));
    // Pause the schedule before the run that the calendar postponed becomes due. The run must be
    // recorded as skipped by the pause, with no mention of the calendar.
    fx.apply(pause(ID, true));
    fx.now = 9_000;
    fx.trigger_at_most(9_000, 10);
    let line = &fx.schedule(ID).fires[2];
    assert_eq!((line.fate, &line.tag), (Fate::SkippedPaused, &None));
}

#[test]
fn ignores_plan_from_stale_calendar() {
    let mut fx = Fixture::new();
    let previous = fx.write_calendar("[]");
    fx.apply(put(ID, true, every(500)));
    fx.now = 1_600;
    let version = fx.write_calendar("[1]");
    fx.state.watch_schedules(Some(Time::MAX));
    fx.plan_with_calendar(previous, &[]);
    assert_eq!(fx.run_history(ID), [""; 0]);
    assert!(
        fx.state.has_schedule_wakeups(),
        "the schedule needs replanning"
    );
    fx.plan_with_calendar(version, &[(1_500, Instead::Nothing)]);
    assert_eq!(fx.run_history(ID), ["1500 SkippedPaused"]);
}

#[test]
fn postponed_occurrence_is_caught_up() {
    let mut fx = Fixture::new();
    let version = fx.write_calendar("[]");
    fx.apply(put(ID, true, every(40_000)));
    // Advance the clock by a minute without processing the schedule, so that both the occurrence
    // and the time to which the calendar postpones it are in the past.
    fx.now = 61_000;
    fx.plan_with_calendar(version, &[(40_000, Instead::Later(Time(50_000)))]);
    assert_eq!(fx.run_history(ID), ["40000 Late"]);
}
