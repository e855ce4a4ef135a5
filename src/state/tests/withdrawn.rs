//! Runs that were planned for later (`jitter`), when their schedule is paused or deleted meanwhile.

use super::schedules::{every, fire, pause, put, stretch};
use super::*;

const ID: &str = "shop.a";

/// A desk whose cluster is at a level, with a schedule of which an occurrence at 1,500 is due at 5,000
/// and one at 2,000 at 6,000.
fn jittered(level: Level, definition: Definition) -> Desk {
    let mut desk = Desk::new();
    desk.fold(Raise { level });
    desk.fold(put(ID, true, definition));
    desk.at(2_100);
    let agenda = desk.state.agenda_of(ID).unwrap();
    let mut planned = stretch(&agenda, Time(2_100), 10);
    for (at, due) in planned.occurrences.iter_mut().zip([5_000, 6_000]) {
        at.1 = Time(due);
    }
    desk.fold(fire(2_100, vec![planned]));
    assert_eq!(desk.ledger(ID), ["1500 Fired", "2000 Fired"]);
    desk
}

fn stages(desk: &Desk) -> [Stage; 2] {
    ["a:1:1500", "a:1:2000"].map(|id| desk.stage(id))
}

fn delete() -> DeleteSchedule {
    DeleteSchedule {
        id: ID.into(),
        if_version: None,
        by: by(),
    }
}

#[test]
fn what_is_due_in_a_pause_is_left_out_and_the_rest_runs_in_time() {
    let mut desk = jittered(Level::DEFAULTS, every(500));
    desk.at(2_200).fold(pause(ID, true));
    assert_eq!(stages(&desk), [Stage::Scheduled; 2], "it may go on before");
    assert_eq!(desk.trigger(5_100), counted(1, false));
    assert_eq!(stages(&desk), [Stage::Cancelled, Stage::Scheduled]);
    assert!(
        desk.changes
            .iter()
            .all(|c| !matches!(c, Change::Triggered { .. }))
    );
    assert_eq!(desk.ledger(ID), ["1500 SkippedPaused", "2000 Fired"]);
    let s = desk.schedule(ID);
    assert_eq!((s.running.len(), s.version().unwrap().runs), (1, 1));
    assert_eq!(s.fires[0].ended, Some((Time(5_100), Stage::Cancelled)));
    desk.fold(pause(ID, false));
    desk.trigger(6_000);
    assert_eq!(stages(&desk), [Stage::Cancelled, Stage::Triggered]);
    desk.fold(done(&desk.task("a:1:2000")));
    assert_eq!(desk.schedule(ID).totals.iter().sum::<u64>(), 2);
}

#[test]
fn what_has_begun_or_was_asked_for_goes_on_in_a_pause() {
    let mut desk = jittered(Level::DEFAULTS, every(500));
    desk.trigger(5_000);
    desk.fold(failed(&desk.task("a:1:1500")));
    desk.fold(pause(ID, true));
    desk.fold(run("a:1:2000"));
    desk.fold(super::schedules::run_now(ID, "b", &[100, 200]));
    desk.trigger(9_000);
    assert_eq!(stages(&desk), [Stage::Triggered; 2]);
    assert_eq!(desk.stage("a:b:200"), Stage::Triggered, "a backfill, paced");
}

#[test]
fn a_deleted_schedule_takes_with_it_what_has_not_begun() {
    let overlap = OverlapPolicy::Allow;
    let mut desk = jittered(
        Level::DEFAULTS,
        Definition {
            overlap,
            ..every(500)
        },
    );
    desk.trigger(5_000);
    desk.fold(delete());
    assert_eq!(stages(&desk), [Stage::Triggered, Stage::Cancelled]);
    assert_eq!(desk.ledger(ID), ["1500 Fired", "2000 Cancelled"]);
    desk.trigger(9_000);
    desk.fold(done(&desk.task("a:1:1500")));
    assert_eq!(desk.schedule(ID).running, []);
    // Another one of its name has nothing to do with them.
    desk.fold(put(ID, true, every(500)));
    desk.plan(ID);
    assert_eq!(stages(&desk), [Stage::Done, Stage::Cancelled]);
}

#[test]
fn below_the_level_it_is_as_it_was() {
    for event in [Event::from(pause(ID, true)), delete().into()] {
        let mut desk = jittered(Level::GUARDED, every(500));
        desk.fold(event);
        desk.trigger(9_000);
        assert_eq!(stages(&desk), [Stage::Triggered; 2]);
    }
}

#[test]
fn restore_does_not_cancel_planned_runs() {
    let mut desk = jittered(Level::DEFAULTS, every(500));
    desk.restore_after(10_000);
    desk.trigger(desk.now);
    assert_eq!(stages(&desk), [Stage::Triggered; 2]);
}
