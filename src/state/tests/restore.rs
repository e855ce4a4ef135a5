//! The hold on a restored cluster, mostly starting from the golden backup at level 7.

use super::*;
use crate::state::Silenced;
use crate::state::format::golden_state;

const HOUR: u64 = 3_600_000;
const FIRST_NODE: crate::model::NodeId = 77;

impl Desk {
    /// Restores this state `age` milliseconds after its last entry.
    pub(super) fn restore_after(&mut self, age: u64) -> Silenced {
        self.now = self.state.stamp().0 + age;
        let (by, reason) = (State::RESTORE_ACTOR.into(), "drill".into());
        let report = self
            .state
            .begin_anew((FIRST_NODE, 1), &by, &reason, Time(self.now));
        self.index = self.state.applied();
        report.unwrap()
    }

    /// Replaces the state by a replica that has installed its snapshot.
    fn reinstall(&mut self) {
        let snapshot = self.state.snapshot_now(&[]);
        let store = Box::new(MemoryStore::default());
        self.state = State::restore(&mut &snapshot[..], store).unwrap().0;
    }
}

fn restored(age: u64) -> Desk {
    let mut desk = Desk::new();
    desk.state = golden_state();
    desk.restore_after(age);
    desk
}

fn in_flight(desk: &Desk) -> [Stage; 2] {
    ["accepted", "leased"].map(|id| desk.stage(id))
}

#[test]
fn holds_every_application_that_the_backup_names() {
    let desk = restored(HOUR);
    for app in ["shop", "ops", "audit", "reports", "pager", "bank"] {
        assert!(desk.state.is_held_by_restore(app), "{app}");
    }
    assert!(!desk.state.is_held_by_restore("unknown"));
    assert_eq!(desk.state.paused("bank"), golden_state().paused("bank"));
    assert_eq!(desk.state.level(), Level::SAFETY);
}

#[test]
fn deadlines_wait_for_resume_on_every_replica() {
    let hashes = [false, true].map(|from_snapshot| {
        let mut desk = restored(HOUR);
        let now = desk.now;
        desk.fold(pause("shop"));
        desk.fold(resume("ops"));
        if from_snapshot {
            desk.reinstall();
        }
        assert!(!desk.state.has_due(Time(now), Time(now)).unwrap());
        desk.trigger(now);
        desk.fold_all(vec![resume("shop").into(), trigger(now, 100).into()]);
        assert_eq!(in_flight(&desk), [Stage::Accepted, Stage::Running]);
        desk.trigger(now);
        assert_eq!(in_flight(&desk), [Stage::Dead; 2]);
        desk.state.hash()
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn held_task_can_be_completed() {
    let mut desk = restored(HOUR);
    desk.fold(complete("accepted"));
    desk.fold(resume("shop"));
    desk.trigger(desk.now);
    assert_eq!(in_flight(&desk), [Stage::Done, Stage::Dead]);
}

#[test]
fn pause_after_resume_is_an_ordinary_pause() {
    let mut desk = restored(HOUR);
    desk.fold_all(vec![resume("shop").into(), pause("shop").into()]);
    assert!(!desk.state.is_held_by_restore("shop"));
    desk.trigger(desk.now);
    assert_eq!(in_flight(&desk), [Stage::Dead; 2]);
    for app in ["ops", "audit", "reports", "pager", "bank"] {
        desk.fold(resume(app));
    }
    assert!(desk.state.memos().eq(golden_state().memos()));
}

#[test]
fn later_restores_have_higher_fences_and_indexes() {
    let (mut fence, mut index) = (
        golden_state().task(&key("ready")).unwrap().unwrap().fence,
        0,
    );
    for age in [
        0,
        1_000,
        2_000,
        24 * HOUR,
        24 * HOUR + 60_000,
        35 * 24 * HOUR,
    ] {
        let mut desk = restored(age);
        assert!(desk.fence("ready") > fence && desk.index > index, "{age}");
        for boot in 2..20 {
            desk.fold(assign_all(OWNER, boot));
        }
        (fence, index) = (desk.submit_at("new", 0).fence, desk.index);
        assert!(fence.number() < 1 << 53, "exact as a JSON number");
    }
}

#[test]
fn overdue_is_judged_by_the_next_attempt() {
    for (age, overdue) in [(500, 2), (1_500, 3)] {
        let mut desk = Desk::new();
        for stage in [
            Stage::Triggered,
            Stage::Running,
            Stage::Accepted,
            Stage::Retrying,
        ] {
            desk.bring(stage.name(), stage);
        }
        let report = desk.restore_after(age);
        assert_eq!(report.apps["shop"].tasks, overdue);
        assert_eq!(report.in_flight["shop"], 1);
    }
}

#[test]
fn nodes_of_the_old_cluster_keep_no_shard_or_attempt() {
    let (mut desk, stages) = (Desk::new(), [Stage::Triggered, Stage::Running]);
    for stage in stages {
        desk.bring(stage.name(), stage);
    }
    let old_fences = stages.map(|stage| desk.fence(stage.name()));
    desk.restore_after(HOUR);
    assert!(desk.state.owns_all(FIRST_NODE, 1));
    assert_eq!(desk.state.busy(), [FIRST_NODE].into());
    for (stage, old) in stages.into_iter().zip(old_fences) {
        assert!(desk.fence(stage.name()).epoch > old.epoch);
    }
}
