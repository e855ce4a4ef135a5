//! Tests for shard assignment and the redispatch of unfinished attempts.

use super::*;
use crate::state::OpenAttempt;

#[test]
fn assignment_redispatches_without_counting_attempt() {
    for mut fx in Fixture::at_each_level() {
        for (id, stage) in [("t", Stage::Triggered), ("r", Stage::Running)] {
            fx.create_in_stage(id, stage);
        }
        let before = [fx.task("t"), fx.task("r")];
        assert_eq!(fx.at(9_000).apply(assign_all(2, 7)), counted(2, false));
        for (old, at) in before.iter().zip([2_000, 9_000]) {
            let task = fx.task(&old.key.id);
            assert_eq!(
                (task.stage, task.owner, task.tries),
                (Stage::Triggered, 2, 0)
            );
            assert_eq!(task.at, Time(at), "a running attempt restarts immediately");
            assert!(task.fence > old.fence, "I-14");
            assert_eq!(task.fence.attempt, 2);
            assert!(fx.changes.contains(&Change::Closed {
                seq: old.seq,
                fence: old.fence
            }));
            assert_eq!(fx.row_kinds(&old.key.id).last(), Some(&"redispatched"));
        }
        assert!(matches!(
            fx.changes[0],
            Change::Assigned {
                node: 2,
                boot: 7,
                epoch: Epoch(2)
            }
        ));
        assert_eq!(fx.changes.len(), 5);
    }
}

#[test]
fn assignment_ignores_tasks_without_open_attempt() {
    for mut fx in Fixture::at_each_level() {
        let stages = Stage::ALL
            .into_iter()
            .rev()
            .filter(|stage| !stage.is_open());
        let before: Vec<Task> = stages
            .map(|stage| fx.create_in_stage(stage.name(), stage))
            .collect();
        assert_eq!(fx.apply(assign_all(2, 1)), counted(0, false));
        for task in before {
            assert_eq!(fx.task(&task.key.id), task);
        }
    }
}

#[test]
fn assignment_moves_only_listed_shards() {
    for mut fx in Fixture::at_each_level() {
        let ids: Vec<String> = (0..20).map(|n| format!("t{n}")).collect();
        ids.iter()
            .for_each(|id| drop(fx.create_in_stage(id, Stage::Triggered)));
        let shard = |id: &String| key(id).shard(limits::SHARDS_DEFAULT);
        let chosen = shard(&ids[0]);
        let expected = ids.iter().filter(|id| shard(id) == chosen).count();
        assert_eq!(fx.state.open_by_shard()[usize::from(chosen.0)], expected);
        let event = Assign {
            shards: vec![chosen, chosen, Shard(9_999)],
            ..assign_all(2, 1)
        };
        assert_eq!(
            fx.apply(event),
            counted(expected as u32, false),
            "a duplicate shard is handled once"
        );
        for id in &ids {
            let owner = if shard(id) == chosen { 2 } else { OWNER };
            assert_eq!(fx.task(id).owner, owner);
        }
        assert!(!fx.state.owns_all(OWNER, 1));
        assert_eq!(
            fx.state.shards().filter(|(_, held)| held.node == 2).count(),
            1
        );
    }
}

#[test]
fn reassignment_to_same_node_fences_old_boot() {
    for mut fx in Fixture::at_each_level() {
        let old = fx.create_in_stage("a", Stage::Running);
        fx.apply(assign_all(OWNER, 2));
        assert!(fx.state.owns_all(OWNER, 2));
        let held = fx.fence("a");
        assert_eq!(fx.apply(done(&old)), Outcome::Stale { held });
    }
}

#[test]
fn the_next_attempt_goes_to_the_new_owner() {
    for mut fx in Fixture::at_each_level() {
        fx.create_in_stage("a", Stage::Retrying);
        fx.apply(assign_all(2, 1));
        fx.trigger(fx.now + 1_000);
        let task = fx.task("a");
        assert_eq!((task.owner, task.fence.epoch), (2, Epoch(2)));
        let current = OpenAttempt {
            at: Time(3_000),
            seq: task.seq,
            fence: task.fence,
            hash: task.key.hash(),
        };
        assert_eq!(fx.state.open_after(2, None, 9), [current]);
        assert_eq!(fx.state.open_after(OWNER, None, 9), []);
    }
}

#[test]
fn open_attempts_are_listed_in_time_order() {
    for mut fx in Fixture::at_each_level() {
        for (id, due) in [("a", 3_000), ("b", 2_000), ("c", 2_500)] {
            fx.submit_at(id, due);
        }
        fx.trigger(3_000);
        fx.apply(started(&fx.task("c")));
        let page = fx.state.open_after(OWNER, None, 1);
        assert_eq!(page.len(), 1);
        let OpenAttempt { at, seq, .. } = page[0];
        assert_eq!(at, Time(2_000));
        let rest = fx.state.open_after(OWNER, Some((at, seq)), 9);
        assert_eq!(rest.len(), 1, "c has started already");
        assert_eq!(rest[0].at, Time(3_000));
        let task = fx.task("a");
        let dispatch = fx.state.dispatch(task.seq, task.fence).unwrap().unwrap();
        assert_eq!((dispatch.key, dispatch.at), (task.key, task.at));
        fx.apply(assign_all(2, 1));
        assert!(fx.state.dispatch(task.seq, task.fence).unwrap().is_none());
    }
}

/// An event that redispatches lost attempts, as the watchdog proposes, affects only the attempts
/// that it lists, and only if their fencing tokens are still current.
#[test]
fn redispatches_only_listed_open_attempts() {
    for mut fx in Fixture::at_each_level() {
        let held = fx.create_in_stage("held", Stage::Triggered);
        let running = fx.create_in_stage("running", Stage::Running);
        let lost = fx.create_in_stage("lost", Stage::Triggered);
        let finished = fx.create_in_stage("over", Stage::Done);
        let redispatch = |tasks: &[&Task]| Again {
            cause: "watchdog".into(),
            attempts: tasks.iter().map(|task| (task.seq, task.fence)).collect(),
        };
        let event = redispatch(&[&lost, &finished, &lost]);
        assert_eq!(fx.apply(event.clone()), counted(1, false));
        let again = fx.task("lost");
        assert_eq!(
            (again.stage, again.at, again.tries),
            (Stage::Triggered, lost.at, 0)
        );
        assert_eq!(again.fence.attempt, lost.fence.attempt + 1);
        assert!(again.fence > lost.fence, "I-14");
        let (_, rows) = fx.state.task_with_history(&key("lost")).unwrap().unwrap();
        let row = rows.last().unwrap();
        assert_eq!(
            (row.kind, row.by.as_deref()),
            (RowKind::Redispatched, Some("watchdog"))
        );
        for task in [&held, &running, &finished] {
            assert_eq!(fx.task(&task.key.id), *task, "the task is unchanged");
        }
        assert_eq!(
            fx.apply(event),
            counted(0, false),
            "the fencing token is stale"
        );
        assert_eq!(fx.apply(done(&held)), Outcome::Folded);
        assert_eq!(fx.apply(done(&running)), Outcome::Folded);
        let stale = Outcome::Stale { held: again.fence };
        assert_eq!(fx.apply(done(&lost)), stale, "I-15");
        assert_eq!(fx.apply(done(&again)), Outcome::Folded);
    }
}

/// When a shard is moved away from a healthy node, that node finishes the attempts that it has
/// already started. The others are redispatched to the new owner.
#[test]
fn kept_attempts_stay_with_previous_owner() {
    for mut fx in Fixture::at_each_level() {
        let started_task = fx.create_in_stage("begun", Stage::Triggered);
        let running = fx.create_in_stage("running", Stage::Running);
        let unstarted = fx.create_in_stage("waits", Stage::Triggered);
        let kept = |tasks: &[&Task]| tasks.iter().map(|task| (task.seq, task.fence)).collect();
        let event = Assign {
            kept: kept(&[&running, &started_task]),
            ..assign_all(2, 1)
        };
        assert_eq!(fx.apply(event), counted(1, false));
        for task in [&started_task, &running] {
            assert_eq!(fx.task(&task.key.id), *task, "the task is unchanged");
        }
        let moved = fx.task("waits");
        assert_eq!((moved.owner, moved.fence.attempt), (2, 2));
        assert_eq!(fx.apply(done(&started_task)), Outcome::Folded);
        assert!(matches!(fx.apply(done(&unstarted)), Outcome::Stale { .. }));

        // Node 2, the shards' new owner, fails and node 3 takes over. This must not affect the attempt
        // that the original owner is still finishing.
        assert_eq!(
            fx.state.attempts_in_foreign_shards(OWNER),
            kept(&[&running]) as Vec<_>
        );
        assert_eq!(fx.state.attempts_in_foreign_shards(2), []);
        assert_eq!(fx.apply(assign_all(3, 1)), counted(1, false));
        assert_eq!(fx.task("running"), running);
        assert_eq!(fx.task("waits").owner, 3);

        // The shards' original owner now fails too, so the attempt that it was still finishing is
        // redispatched to the current owner, node 3.
        let leftovers = Again {
            attempts: fx.state.attempts_in_foreign_shards(OWNER),
            cause: "lease".into(),
        };
        assert_eq!(fx.apply(leftovers), counted(1, false));
        let again = fx.task("running");
        assert_eq!((again.owner, again.stage), (3, Stage::Triggered));
        assert!(again.fence > running.fence, "I-14");
        assert!(
            matches!(fx.apply(done(&running)), Outcome::Stale { .. }),
            "I-15"
        );
        assert_eq!(fx.apply(done(&again)), Outcome::Folded);
    }
}

/// A node loses a shard but goes on running the attempts that it started. They must not be
/// redispatched when the shard returns to that node.
#[test]
fn kept_attempt_survives_shard_returning() {
    for mut fx in Fixture::at_each_level() {
        let started_task = fx.create_in_stage("begun", Stage::Running);
        let kept = vec![(started_task.seq, started_task.fence)];
        let move_away = Assign {
            kept,
            ..assign_all(2, 1)
        };
        fx.apply(move_away);
        assert_eq!(fx.apply(assign_all(OWNER, 1)), counted(0, false));
        assert_eq!(fx.task("begun"), started_task);
        assert_eq!(fx.apply(assign_all(OWNER, 2)), counted(1, false));
        assert_eq!(fx.task("begun").fence.attempt, 2, "the owner restarted");
    }
}
