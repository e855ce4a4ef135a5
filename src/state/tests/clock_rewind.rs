//! Tests for rewinding schedules after a clock ran ahead.

use super::schedules::{every, pause, planned_range, put};
use super::*;
use crate::model::{Ahead, Rewind, proof_with};

const ID: &str = "shop.report";

/// Builds the event that undoes the schedule's occurrences after the time `to`, as the leader would
/// after correcting a fast clock. Assumes that every version of the schedule has an occurrence
/// every 500 ms.
fn rewind(fx: &Fixture, to: u64) -> Rewind {
    let s = fx.state.schedule(ID).unwrap().unwrap();
    let taken = s.versions.iter().map(|version| {
        let from = version.from.0.max(to);
        let end = version
            .until
            .map_or(s.watermark, |until| until.min(s.watermark));
        let all = (1..).map(|n| Time(n * 500));
        let all = all
            .skip_while(|at| at.0 <= from)
            .take_while(|at| *at <= end);
        let (n, proof) = all.fold((0, 0), |(n, proof), at| (n + 1, proof_with(proof, at)));
        (version.number, n, proof)
    });
    let ahead = Ahead {
        id: ID.into(),
        born: s.born,
        after: s.watermark,
        taken: taken.collect(),
    };
    Rewind {
        to: Time(to),
        schedules: vec![ahead],
    }
}

/// For each occurrence time from `from` to `to`, in steps of 500 ms, returns how many times the
/// schedule created a task for it.
fn runs(fx: &Fixture, from: u64, to: u64) -> Vec<usize> {
    let fires = &fx.schedule(ID).fires;
    let ran = |at: u64| {
        fires
            .iter()
            .filter(move |f| f.planned.0 == at && f.fate.ran())
    };
    (from..=to).step_by(500).map(|at| ran(at).count()).collect()
}

/// Asserts that the schedule's stored count and checksum of processed occurrences cover exactly one
/// occurrence every 500 ms up to the time `upto`.
#[track_caller]
fn assert_counted(fx: &Fixture, upto: u64) {
    let s = fx.schedule(ID);
    let all = (s.versions[0].from.0 / 500 + 1..).map(|n| Time(n * 500));
    let all = all.take_while(|at| at.0 <= upto);
    let expected = all.fold((0, 0), |(n, proof), at| (n + 1, proof_with(proof, at)));
    assert_eq!((s.versions[0].taken, s.versions[0].proof), expected);
}

#[test]
fn each_occurrence_runs_once_after_rewind() {
    for mut fx in Fixture::at_each_level_from(Level::GUARDED) {
        fx.apply(put(ID, true, every(500)));
        fx.at(1_600).plan(ID);
        // The clock jumps ten seconds ahead: the missed occurrences are coalesced into one run, and two
        // more run on time.
        fx.at(11_600).plan(ID);
        fx.at(12_600).plan(ID);
        assert_eq!(runs(&fx, 11_500, 12_500), [1, 1, 1]);
        assert_eq!(runs(&fx, 2_000, 11_000), [0; 19]);
        let back = rewind(&fx, 2_100);
        assert_eq!(fx.at(2_100).apply(back.clone()), counted(1, false));
        assert_eq!(fx.schedule(ID).watermark, Time(2_100));
        assert_counted(&fx, 2_100);
        assert_eq!(
            fx.apply(back),
            counted(0, false),
            "a duplicate proposal has no effect"
        );

        for now in (2_600..=14_600).step_by(500) {
            fx.at(now).plan(ID);
        }
        assert_eq!(runs(&fx, 2_500, 14_500), [1; 25], "each once");
        assert_counted(&fx, 14_600);
        let totals = fx.schedule(ID).totals;
        assert_eq!(
            totals.iter().sum::<u64>(),
            fx.schedule(ID).versions[0].taken
        );
    }
}

#[test]
fn rewind_clamps_version_and_pause_start() {
    for mut fx in Fixture::at_each_level_from(Level::GUARDED) {
        fx.at(60_000).apply(put(ID, true, every(500)));
        fx.at(60_600).plan(ID);
        fx.apply(pause(ID, true));
        fx.at(61_600).plan(ID);
        let back = rewind(&fx, 1_000);
        fx.at(1_000).apply(back);
        assert_counted(&fx, 1_000);
        fx.at(1_600).plan(ID);
        assert_eq!(fx.run_history(ID).last().unwrap(), "1500 SkippedPaused");
        fx.apply(pause(ID, false));
        // After the clock was corrected and the schedule resumed, the occurrence at 2,000 ms runs on
        // time.
        fx.at(2_100).plan(ID);
        assert_eq!(fx.run_history(ID).last().unwrap(), "2000 Fired");
    }
}

#[test]
fn rewind_dequeues_future_occurrences() {
    for mut fx in Fixture::at_each_level_from(Level::GUARDED) {
        let definition = Definition {
            overlap: OverlapPolicy::QueueAll,
            ..every(500)
        };
        fx.apply(put(ID, true, definition));
        fx.at(1_600).plan(ID);
        fx.at(4_600).plan(ID);
        assert!(fx.schedule(ID).queue.len() > 3);
        let back = rewind(&fx, 1_700);
        fx.at(1_700).apply(back);
        assert!(fx.schedule(ID).queue.is_empty());
        assert_counted(&fx, 1_700);
        fx.deliver(ID);
        fx.at(2_100).plan(ID);
        assert_eq!(fx.run_history(ID).last().unwrap(), "2000 Fired");
        let input = fx.state.planner_input(ID).unwrap().unwrap();
        assert_eq!(planned_range(&input, Time(2_600), 4).occurrences.len(), 1);
    }
}
