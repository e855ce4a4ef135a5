//! Tests of what feature level 13 adds to schedules. Each step starts with no schedule in memory.

use super::schedules::{every, fire, planned_range, put, run_now, stop, with_options};
use super::*;
use crate::model::limits::SCHEDULES_DELETED_KEPT;
use crate::state::IndexedAs;

const ID: &str = "shop.report";

impl Fixture {
    fn evicted(&mut self) -> &mut Fixture {
        self.state.checkpoint_and_evict(|_| true);
        self
    }

    fn indexed(&mut self) -> IndexedAs {
        self.evicted()
            .state
            .planner_input(ID)
            .unwrap()
            .unwrap()
            .indexed
    }

    /// Applies one range of occurrences up to the current time, even if it is empty.
    fn plan_once(&mut self) {
        let input = self.state.planner_input(ID).unwrap().unwrap();
        let event = fire(self.now, vec![planned_range(&input, Time(self.now), 100)]);
        assert_eq!(self.evicted().apply(event), counted(1, false));
    }

    fn runs(&self) -> usize {
        self.schedule(ID)
            .fires
            .iter()
            .filter(|fire| fire.fate.ran())
            .count()
    }
}

#[test]
fn end_of_a_run_reaches_its_schedule() {
    let mut fx = Fixture::new();
    fx.apply(put(ID, true, every(500)));
    assert_eq!(fx.indexed(), IndexedAs::Unplanned);
    fx.at(1_600).plan_once();
    assert_eq!(fx.indexed(), IndexedAs::Due(Some(Time(2_000))));
    fx.evicted().trigger(1_600);
    fx.evicted().deliver(ID);
    assert_eq!(
        fx.schedule(ID).fires[0].ended,
        Some((Time(1_600), Stage::Done))
    );
}

#[test]
fn raising_the_level_discards_a_stale_next_occurrence() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    fx.apply(put(ID, true, every(60_000)));
    fx.at(1_200).apply(put(ID, false, every(500)));
    fx.plan_once();
    assert_eq!(fx.schedule(ID).next, Some(Time(60_000)));
    fx.evicted().apply(Raise {
        level: Level::OPERATIONS,
    });
    assert_eq!(fx.indexed(), IndexedAs::Unplanned);
    fx.plan_once();
    assert_eq!(fx.indexed(), IndexedAs::Due(Some(Time(1_500))));
}

#[test]
fn max_runs_can_span_versions() {
    let limited = |period, max| {
        let definition = Definition {
            max_runs: Some(max),
            ..every(period)
        };
        with_options(definition, r#""max_runs_scope":"schedule""#)
    };
    let mut fx = Fixture::new();
    fx.apply(put(ID, true, every(500)));
    fx.at(1_600).plan(ID);
    // Two occurrences of the first version are still unprocessed. They use up the limit.
    fx.at(2_600).apply(put(ID, false, limited(300, 3)));
    fx.at(4_000).evicted().plan(ID);
    assert_eq!(fx.runs(), 3);
    fx.apply(put(ID, false, limited(400, 3)));
    assert!(fx.schedule(ID).due_version().is_none());
    fx.apply(put(ID, false, limited(400, 5)));
    fx.at(6_000).plan(ID);
    assert_eq!(fx.runs(), 5);
    fx.apply(stop(ID, true));
    fx.apply(put(ID, true, limited(400, 2)));
    fx.at(8_000).plan(ID);
    assert_eq!(
        fx.runs(),
        7,
        "a new schedule with the same id starts from zero"
    );
}

#[test]
fn stop_cancels_running_and_queued_runs() {
    for delete in [false, true] {
        let mut fx = Fixture::new();
        let overlap = OverlapPolicy::QueueAll;
        fx.apply(put(
            ID,
            true,
            Definition {
                overlap,
                ..every(500)
            },
        ));
        fx.at(2_100).plan(ID);
        fx.trigger(2_100);
        let run = fx.open_runs(ID).remove(0);
        fx.apply(failed(&run));
        fx.evicted().apply(stop(ID, delete));
        let s = fx.schedule(ID);
        assert!(s.is_idle());
        assert_eq!((s.deleted.is_some(), s.paused.is_some()), (delete, !delete));
        assert_eq!(fx.run_history(ID), ["1500 Fired", "2000 Cancelled"]);
        assert_eq!(fx.stage(&run.key.id), Stage::Cancelled);
    }
}

#[test]
fn fixed_delay_counts_from_the_end_of_any_run() {
    let mut fx = Fixture::new();
    fx.apply(put(
        ID,
        true,
        with_options(every(1), r#""fixed_delay":"2s""#),
    ));
    assert_eq!(fx.indexed(), IndexedAs::Due(Some(Time(1_001))));
    fx.apply(run_now(ID, "once", &[]));
    assert_eq!(fx.indexed(), IndexedAs::Due(None));
    fx.trigger(1_000);
    fx.at(7_345).evicted().deliver(ID);
    assert_eq!(fx.indexed(), IndexedAs::Due(Some(Time(9_345))));
}

#[test]
fn limits_apply_per_application_and_in_total() {
    let mut fx = Fixture::new();
    fx.apply(KeepMemo {
        name: ScheduleLimits::MEMO.into(),
        if_version: 0,
        text: Some(r#"{"total":3,"per_app":1,"apps":{"big":5}}"#.into()),
    });
    let create = |fx: &mut Fixture, id| match fx.evicted().apply(put(id, true, every(500))) {
        Outcome::Refused(Refusal::SchedulesFull { most, .. }) => Some(most),
        _ => None,
    };
    let ids = ["shop.a", "shop.b", "big.a", "big.b", "big.c", "shop.a"];
    let limits = ids.map(|id| create(&mut fx, id));
    assert_eq!(limits, [None, Some(1), None, None, Some(3), None]);
    fx.apply(stop("shop.a", true));
    assert_eq!(create(&mut fx, "shop.b"), None);
}

#[test]
fn only_the_latest_deleted_schedules_are_kept_across_a_restart() {
    let mut fx = Fixture::new();
    let cycle = |id: &str| [put(id, true, every(500)).into(), stop(id, true).into()];
    fx.apply_batch(cycle("shop.z").into());
    let later = (1..SCHEDULES_DELETED_KEPT).flat_map(|n| cycle(&format!("shop.s{n}")));
    fx.at(2_000).apply_batch(later.collect());
    let snapshot = fx.state.snapshot_now(b"");
    (fx.state, _) = State::restore(&mut &*snapshot, Box::new(MemoryStore::default())).unwrap();
    assert!(fx.state.schedule("shop.z").unwrap().is_some());
    fx.apply_batch(cycle("shop.last").into());
    assert!(fx.state.schedule("shop.z").unwrap().is_none());
    assert_eq!(
        fx.state.schedule_stats().counts.deleted,
        SCHEDULES_DELETED_KEPT as u64
    );
}

#[test]
fn snapshot_8_and_index_match_golden_file() {
    let mut fx = Fixture::raised_to(Level::OPERATIONS);
    let options =
        r#""description":"日报","calendars":{"except":["holidays"]},"delete_when_finished":true"#;
    fx.apply(put(ID, true, with_options(every(500), options)));
    fx.at(1_600).plan_once();
    for id in ["shop.new", "shop.deleted"] {
        fx.apply(put(id, true, every(500)));
    }
    fx.apply(stop("shop.deleted", true));
    let index = fx
        .state
        .table
        .schedule_index((&[], &[]), None, 100)
        .unwrap();
    let snapshot = fx.state.snapshot_now(b"membership");
    assert!(snapshot.starts_with(b"HSNP\x08"));
    let samples = [("snapshot", snapshot), ("index", encode(&index.items))];
    format_tests::assert_frozen("state/fixtures/snapshot-8.hex", &samples);
}

#[test]
fn rewind_restarts_a_delay_that_began_under_a_fast_clock() {
    let mut fx = Fixture::new();
    fx.apply(put(
        ID,
        true,
        with_options(every(1), r#""fixed_delay":"2s""#),
    ));
    fx.apply(run_now(ID, "once", &[]));
    fx.trigger(1_000);
    fx.at(9_000_000).deliver(ID);
    let s = fx.schedule(ID);
    let ahead = Ahead {
        id: ID.into(),
        born: s.born,
        after: s.watermark,
        taken: Vec::new(),
    };
    let rewind = Rewind {
        to: Time(5_000),
        schedules: vec![ahead],
    };
    assert_eq!(fx.at(5_000).evicted().apply(rewind), counted(1, false));
    assert_eq!(fx.indexed(), IndexedAs::Due(Some(Time(7_000))));
}
