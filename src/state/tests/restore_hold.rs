//! Tests that a cluster restored from a backup stays paused, without task timeouts, until it is
//! resumed. Most start from the golden backup file.

use super::*;
use crate::model::limits::PAUSED_APPS_MAX;
use crate::state::HeldWork;
use crate::state::snapshot::tests::golden_state;

const HOUR: u64 = 3_600_000;
const FIRST_NODE: crate::model::NodeId = 77;

impl Fixture {
    /// Treats the fixture's state as a backup that is `age` milliseconds old, and restores it as a
    /// new cluster. Returns the work that the restore left paused.
    pub(super) fn restore_after(&mut self, age: u64) -> HeldWork {
        self.now = self.state.stamp().0 + age;
        let by = State::RESTORE_ACTOR.into();
        let reason = "drill".into();
        let report =
            self.state
                .restore_as_new_cluster((FIRST_NODE, 1), &by, &reason, Time(self.now));
        self.index = self.state.applied();
        report.unwrap()
    }

    /// Replaces the fixture's state with a copy restored from its own snapshot.
    pub(super) fn reinstall(&mut self) {
        let snapshot = self.state.snapshot_now(&[]);
        let store = Box::new(MemoryStore::default());
        self.state = State::restore(&mut &snapshot[..], store).unwrap().0;
    }
}

fn restored(age: u64) -> Fixture {
    let mut fx = Fixture::new();
    fx.state = golden_state();
    fx.restore_after(age);
    fx
}

fn in_flight(fx: &Fixture) -> [Stage; 2] {
    ["accepted", "leased"].map(|id| fx.stage(id))
}

#[test]
fn holds_every_application_that_the_backup_names() {
    let fx = restored(HOUR);
    for app in ["shop", "ops", "audit", "reports", "pager", "bank"] {
        assert!(fx.state.is_held_by_restore(app), "{app}");
    }
    assert!(!fx.state.is_held_by_restore("unknown"));
    assert_eq!(fx.state.paused("bank"), golden_state().paused("bank"));
    assert_eq!(fx.state.level(), Level::SAFETY);
}

#[test]
fn deadlines_wait_for_resume_on_every_replica() {
    let hashes = [false, true].map(|from_snapshot| {
        let mut fx = restored(HOUR);
        let now = fx.now;
        fx.apply(pause("shop"));
        fx.apply(resume("ops"));
        if from_snapshot {
            fx.reinstall();
        }
        assert!(!fx.state.has_due(Time(now), Time(now)).unwrap());
        fx.trigger(now);
        let trigger = planned_trigger(&mut fx.state, now, 100);
        fx.apply_batch(vec![resume("shop").into(), trigger]);
        assert_eq!(in_flight(&fx), [Stage::Accepted, Stage::Running]);
        fx.trigger(now);
        assert_eq!(in_flight(&fx), [Stage::Dead; 2]);
        fx.state.hash()
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn held_task_can_be_completed() {
    let mut fx = restored(HOUR);
    fx.apply(complete("accepted"));
    fx.apply(resume("shop"));
    fx.trigger(fx.now);
    assert_eq!(in_flight(&fx), [Stage::Done, Stage::Dead]);
}

#[test]
fn pause_after_resume_is_an_ordinary_pause() {
    let mut fx = restored(HOUR);
    fx.apply_batch(vec![resume("shop").into(), pause("shop").into()]);
    assert!(!fx.state.is_held_by_restore("shop"));
    fx.trigger(fx.now);
    assert_eq!(in_flight(&fx), [Stage::Dead; 2]);
    for app in ["ops", "audit", "reports", "pager", "bank"] {
        fx.apply(resume(app));
    }
    assert!(fx.state.memos().eq(golden_state().memos()));
}

#[test]
fn held_applications_leave_room_for_a_pause_from_level_15() {
    let mut fx = Fixture::at_level(Level::NOTIFICATIONS);
    let submits = (0..=PAUSED_APPS_MAX).map(|n| Submit {
        key: Key::new(&format!("a{n}"), "task").unwrap(),
        ..submit("task", When::At(Time(HOUR)), &spec())
    });
    fx.apply_batch(submits.map(LogEvent::from).collect());
    fx.restore_after(0);
    fx.apply(resume("a0"));
    let rejected = Outcome::Refused(Refusal::TooManyPaused);
    assert_eq!(fx.apply(pause("a0")), rejected);

    let level = Level::WORK_ITEMS;
    fx.apply(Raise { level });
    assert!(matches!(fx.apply(pause("a0")), Outcome::App(Some(_))));
}

#[test]
fn later_restores_have_higher_fences_and_indexes() {
    let mut fence = golden_state().task(&key("ready")).unwrap().unwrap().fence;
    let mut index = 0;
    for age in [
        0,
        1_000,
        2_000,
        24 * HOUR,
        24 * HOUR + 60_000,
        35 * 24 * HOUR,
    ] {
        let mut fx = restored(age);
        assert!(fx.fence("ready") > fence && fx.index > index, "{age}");
        for boot in 2..20 {
            fx.apply(assign_all(OWNER, boot));
        }
        fence = fx.submit_at("new", 0).fence;
        index = fx.index;
        assert!(fence.number() < 1 << 53, "exact as a JSON number");
    }
}

#[test]
fn overdue_is_judged_by_the_next_attempt() {
    for (age, overdue) in [(500, 2), (1_500, 3)] {
        let mut fx = Fixture::new();
        for stage in [
            Stage::Triggered,
            Stage::Running,
            Stage::Accepted,
            Stage::Retrying,
        ] {
            fx.create_in_stage(stage.name(), stage);
        }
        let report = fx.restore_after(age);
        assert_eq!(report.apps["shop"].tasks, overdue);
        assert_eq!(report.in_flight["shop"], 1);
    }
}

#[test]
fn nodes_of_the_old_cluster_keep_no_shard_or_attempt() {
    let mut fx = Fixture::new();
    let stages = [Stage::Triggered, Stage::Running];
    for stage in stages {
        fx.create_in_stage(stage.name(), stage);
    }
    let old_fences = stages.map(|stage| fx.fence(stage.name()));
    fx.restore_after(HOUR);
    assert!(fx.state.owns_all(FIRST_NODE, 1));
    assert_eq!(fx.state.busy_nodes(), [FIRST_NODE].into());
    for (stage, old) in stages.into_iter().zip(old_fences) {
        assert!(fx.fence(stage.name()).epoch > old.epoch);
    }
}
