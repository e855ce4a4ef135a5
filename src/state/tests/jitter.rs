//! Tests for runs delayed by `jitter` whose schedule is paused or deleted before they are due.

use super::schedules::{every, fire, pause, planned_range, put};
use super::*;

const ID: &str = "shop.a";

/// Creates a fixture at feature level `level` with a schedule that has occurrences at 1,500 and
/// 2,000 ms. Jitter delays their tasks until 5,000 and 6,000 ms.
fn jittered(level: Level, definition: Definition) -> Fixture {
    let mut fx = Fixture::at_level(level);
    fx.apply(put(ID, true, definition));
    fx.at(2_100);
    let input = fx.state.planner_input(ID).unwrap().unwrap();
    let mut planned = planned_range(&input, Time(2_100), 10);
    for (at, due) in planned.occurrences.iter_mut().zip([5_000, 6_000]) {
        at.1 = Time(due);
    }
    fx.apply(fire(2_100, vec![planned]));
    assert_eq!(fx.run_history(ID), ["1500 Fired", "2000 Fired"]);
    fx
}

fn stages(fx: &Fixture) -> [Stage; 2] {
    ["a:1:1500", "a:1:2000"].map(|id| fx.stage(id))
}

fn delete() -> DeleteSchedule {
    DeleteSchedule {
        id: ID.into(),
        if_version: None,
        by: by(),
    }
}

#[test]
fn skips_only_runs_due_during_pause() {
    let mut fx = jittered(Level::NEWEST, every(500));
    fx.at(2_200).apply(pause(ID, true));
    assert_eq!(
        stages(&fx),
        [Stage::Scheduled; 2],
        "the schedule may be resumed in time"
    );
    assert_eq!(fx.trigger(5_100), counted(1, false));
    assert_eq!(stages(&fx), [Stage::Cancelled, Stage::Scheduled]);
    assert!(
        fx.changes
            .iter()
            .all(|c| !matches!(c, Change::Triggered { .. }))
    );
    assert_eq!(fx.run_history(ID), ["1500 SkippedPaused", "2000 Fired"]);
    let s = fx.schedule(ID);
    assert_eq!((s.running.len(), s.version().unwrap().runs), (1, 1));
    assert_eq!(s.fires[0].ended, Some((Time(5_100), Stage::Cancelled)));
    fx.apply(pause(ID, false));
    fx.trigger(6_000);
    assert_eq!(stages(&fx), [Stage::Cancelled, Stage::Triggered]);
    fx.apply(done(&fx.task("a:1:2000")));
    assert_eq!(fx.schedule(ID).totals.iter().sum::<u64>(), 2);
}

#[test]
fn started_and_manual_runs_ignore_pause() {
    let mut fx = jittered(Level::NEWEST, every(500));
    fx.trigger(5_000);
    fx.apply(failed(&fx.task("a:1:1500")));
    fx.apply(pause(ID, true));
    fx.apply(run("a:1:2000"));
    fx.apply(super::schedules::run_now(ID, "b", &[100, 200]));
    fx.trigger(9_000);
    assert_eq!(stages(&fx), [Stage::Triggered; 2]);
    assert_eq!(fx.stage("a:b:200"), Stage::Triggered, "a backfill, paced");
}

#[test]
fn delete_cancels_untriggered_runs() {
    let overlap = OverlapPolicy::Allow;
    let mut fx = jittered(
        Level::NEWEST,
        Definition {
            overlap,
            ..every(500)
        },
    );
    fx.trigger(5_000);
    fx.apply(delete());
    assert_eq!(stages(&fx), [Stage::Triggered, Stage::Cancelled]);
    assert_eq!(fx.run_history(ID), ["1500 Fired", "2000 Cancelled"]);
    fx.trigger(9_000);
    fx.apply(done(&fx.task("a:1:1500")));
    assert_eq!(fx.schedule(ID).running, []);
    // Recreating the schedule does not affect the old runs.
    fx.apply(put(ID, true, every(500)));
    fx.plan(ID);
    assert_eq!(stages(&fx), [Stage::Done, Stage::Cancelled]);
}

#[test]
fn older_level_keeps_pending_runs() {
    for event in [LogEvent::from(pause(ID, true)), delete().into()] {
        let mut fx = jittered(Level::GUARDED, every(500));
        fx.apply(event);
        fx.trigger(9_000);
        assert_eq!(stages(&fx), [Stage::Triggered; 2]);
    }
}

#[test]
fn restore_does_not_cancel_planned_runs() {
    let mut fx = jittered(Level::NEWEST, every(500));
    fx.restore_after(10_000);
    fx.trigger(fx.now);
    assert_eq!(stages(&fx), [Stage::Triggered; 2]);
}
