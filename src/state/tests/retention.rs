//! Tests for purging finished tasks, and for purging completion reports for tasks that were never
//! submitted.

use super::*;

#[test]
fn purges_in_batches_oldest_first() {
    for mut fx in Fixture::at_each_level() {
        for (n, id) in ["a", "b", "c"].into_iter().enumerate() {
            fx.submit_at(id, 9_000);
            fx.at(2_000 + n as u64).apply(complete(id));
        }
        assert!(!fx.state.has_purgeable(&retire(1_999, 1_999, 1)).unwrap());
        assert!(fx.state.has_purgeable(&retire(2_000, 0, 1)).unwrap());
        assert_eq!(fx.apply(retire(1_999, 1_999, 10)), counted(0, false));
        assert_eq!(fx.apply(retire(2_002, 0, 2)), counted(2, true));
        assert!(fx.state.task(&key("b")).unwrap().is_none());
        assert!(fx.state.task(&key("c")).unwrap().is_some());
        assert_eq!(fx.apply(retire(2_002, 0, 2)), counted(1, false));
        assert_eq!(fx.state.total_stats(), [0; 8]);
    }
}

#[test]
fn dead_tasks_have_separate_retention() {
    for mut fx in Fixture::at_each_level() {
        for stage in [Stage::Done, Stage::Cancelled, Stage::Dead] {
            fx.create_in_stage(stage.name(), stage);
        }
        assert_eq!(fx.apply(retire(99_000, 0, 10)), counted(2, false));
        assert_eq!(fx.stage("dead"), Stage::Dead);
        assert_eq!(fx.apply(retire(0, 99_000, 10)), counted(1, false));
    }
}

#[test]
fn never_purges_unfinished_tasks() {
    for mut fx in Fixture::at_each_level() {
        for stage in Stage::ALL.into_iter().filter(|stage| !stage.is_final()) {
            fx.create_in_stage(stage.name(), stage);
        }
        let max = Time::MAX.0;
        assert_eq!(fx.apply(retire(max, max, 100)), counted(0, false));
    }
}

/// A task that is rerun during a checkpoint must not be purged, although the older change buffers
/// still list it as finished.
#[test]
fn task_rerun_during_checkpoint_is_not_purged() {
    for mut fx in Fixture::at_each_level() {
        fx.submit_at("a", 9_000);
        fx.at(2_000).apply(complete("a"));
        let in_flight = fx.state.begin_checkpoint(Vec::new()).unwrap();
        assert_eq!(
            expect_task(fx.apply(run_again("a"))).stage,
            Stage::Triggered,
            "during the checkpoint"
        );
        assert_eq!(fx.apply(retire(99_000, 99_000, 10)), counted(0, false));
        in_flight.write().unwrap();
        fx.state.end_checkpoint().unwrap();
        assert_eq!(fx.apply(retire(99_000, 99_000, 10)), counted(0, false));
        assert_eq!(fx.stage("a"), Stage::Triggered);
    }
}

#[test]
fn purges_unused_marks() {
    for mut fx in Fixture::at_each_level() {
        for id in ["a", "b"] {
            fx.apply(Complete {
                mark: true,
                ..complete(id)
            });
        }
        assert!(fx.state.has_purgeable(&retire(1_000, 0, 1)).unwrap());
        assert_eq!(fx.apply(retire(999, 999, 10)), counted(0, false));
        assert_eq!(fx.apply(retire(1_000, 0, 1)), counted(1, true));
        assert_eq!(fx.apply(retire(1_000, 0, 1)), counted(1, false));
        assert_eq!(fx.submit_at("a", 5_000).stage, Stage::Scheduled);
    }
}

#[test]
fn marks_have_separate_retention() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(Complete {
            mark: true,
            ..complete("early")
        });
        fx.create_in_stage("done", Stage::Done);
        let only_tasks = Retire {
            marks_up_to: Time(0),
            ..retire(99_000, 0, 10)
        };
        assert_eq!(fx.apply(only_tasks.clone()), counted(1, false));
        assert!(!fx.state.has_purgeable(&only_tasks).unwrap());
        assert_eq!(fx.submit_at("early", 99_000).stage, Stage::Done);
    }
}

#[test]
fn purged_id_can_be_reused() {
    for mut fx in Fixture::at_each_level() {
        let old = fx.create_in_stage("a", Stage::Done);
        fx.apply(retire(99_000, 0, 10));
        assert_eq!(fx.apply(complete("a")), Outcome::Refused(Refusal::Unknown));
        let new = fx.submit_at("a", 99_000);
        assert!(new.seq > old.seq, "never reused");
        assert_eq!(fx.row_kinds("a"), ["submitted"]);
        assert_ne!(new.etag(), old.etag());
        let conditional = Cancel {
            if_match: Some((old.seq, old.version)),
            ..cancel("a")
        };
        assert_eq!(fx.apply(conditional), Outcome::Refused(Refusal::Changed));
    }
}

#[test]
fn rerun_task_is_not_purged() {
    for mut fx in Fixture::at_each_level() {
        fx.create_in_stage("a", Stage::Dead);
        fx.apply(run("a"));
        assert_eq!(fx.apply(retire(99_000, 99_000, 10)), counted(0, false));
    }
}

#[test]
fn evicted_tasks_are_purged_in_same_order() {
    for mut fx in Fixture::at_each_level() {
        for id in ["a", "b", "c"] {
            fx.submit_at(id, 9_000);
            fx.at(fx.now + 1).apply(complete(id));
        }
        fx.state.checkpoint_and_evict(|task| &*task.key.id != "b");
        assert_eq!(fx.apply(retire(99_000, 0, 2)), counted(2, true));
        assert!(fx.state.task(&key("c")).unwrap().is_some());
        assert_eq!(fx.apply(retire(99_000, 0, 2)), counted(1, false));
    }
}
