//! Tests that the history of a purged task stays readable for its own retention period.

use super::*;
use crate::state::{RedbStore, StoreFormat, TaskHistory, archive_cutoff};

/// Builds an event that purges the tasks that finished by the time `finished`, and deletes the
/// archived history of those that finished by the time `history`.
fn purge(finished: u64, history: u64) -> Retire {
    Retire {
        history_up_to: Time(history),
        ..retire(finished, finished, 10)
    }
}

fn histories(fx: &Fixture, id: &str) -> Vec<TaskHistory> {
    fx.state.histories(&key(id)).unwrap()
}

/// Summarises every live or archived task that has had this id as: whether it was purged, its
/// stage, and the names of its history events.
fn summaries(fx: &Fixture, id: &str) -> Vec<(bool, &'static str, Vec<&'static str>)> {
    let each = |h: TaskHistory| {
        let kinds = h.rows.iter().map(|row| row.kind.name()).collect();
        (h.purged, h.task.stage.name(), kinds)
    };
    histories(fx, id).into_iter().map(each).collect()
}

fn checkpoint(fx: &mut Fixture) {
    fx.state.checkpoint_and_evict(|_| true);
}

#[test]
fn history_outlives_task_until_it_expires() {
    for evicted in [false, true] {
        for mut fx in Fixture::at_each_level() {
            let task = fx.create_in_stage("a", Stage::Done);
            let rows = fx.rows("a");
            assert_eq!(fx.apply(purge(task.at.0, 0)), counted(1, false));
            assert!(fx.state.task(&key("a")).unwrap().is_none());
            if evicted {
                checkpoint(&mut fx);
            }
            let [archived] = &histories(&fx, "a")[..] else {
                panic!("one task")
            };
            assert!(archived.purged && archived.rows == rows);
            assert_eq!(
                (&archived.task.outcome, archived.task.at),
                (&task.outcome, task.at)
            );
            assert!(archived.task.spec.is_empty(), "the spec is not archived");

            let next = purge(0, task.at.0);
            let before = purge(0, task.at.0 - 1);
            assert!(!fx.state.has_purgeable(&before).unwrap());
            fx.apply(before);
            assert_eq!(histories(&fx, "a").len(), 1);
            assert!(fx.state.has_purgeable(&next).unwrap());
            fx.apply(next.clone());
            assert_eq!(histories(&fx, "a"), []);
            assert!(!fx.state.has_purgeable(&next).unwrap());
        }
    }
}

#[test]
fn expired_history_is_not_archived() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Done);
        fx.apply(purge(task.at.0, task.at.0));
        assert_eq!(histories(&fx, "a"), []);
        // The purged task's history had already expired, so none of it may remain in the in-memory
        // change buffer.
        assert!(fx.state.table.dirty.archived.is_empty());
        let deltas = &fx.state.table.dirty.deltas;
        assert!(deltas.values().all(|delta| delta.rows.is_empty()));
    }
}

#[test]
fn reused_id_lists_all_tasks_newest_first() {
    for mut fx in Fixture::at_each_level() {
        fx.create_in_stage("a", Stage::Cancelled);
        fx.apply(purge(99_000, 0));
        checkpoint(&mut fx);
        fx.at(2_000).create_in_stage("a", Stage::Dead);
        fx.apply(purge(99_000, 0));
        fx.at(50_000).submit_at("a", 90_000);
        let expected = [
            (false, "scheduled", vec!["submitted"]),
            (true, "dead", vec!["submitted", "triggered", "dead"]),
            (true, "cancelled", vec!["submitted", "cancelled"]),
        ];
        assert_eq!(summaries(&fx, "a"), expected);
        checkpoint(&mut fx);
        assert_eq!(summaries(&fx, "a"), expected);
        let seqs: Vec<Seq> = histories(&fx, "a").iter().map(|h| h.task.seq).collect();
        assert!(seqs.is_sorted_by(|a, b| a > b));
        // Expiring all history removes the purged tasks that had this id, but the live task keeps its
        // history.
        fx.apply(purge(0, 99_000));
        assert_eq!(summaries(&fx, "a"), expected[..1]);
    }
}

#[test]
fn history_merges_rows_from_all_layers() {
    StoreFormat::ALL
        .into_iter()
        .for_each(merge_rows_from_all_layers);
}

fn merge_rows_from_all_layers(format: StoreFormat) {
    let dir = tempfile::tempdir().unwrap();
    let store = RedbStore::open(&dir.path().join("state.redb")).unwrap();
    let state = State::new(Box::new(store.with_first_format(format)));
    let mut fx = Fixture::with_state(state, Level::NEWEST);
    fx.submit_with_attempts("a", 2_000, 3);
    checkpoint(&mut fx);
    fx.trigger(2_000);
    // The task finishes and is purged while a checkpoint is still writing its earlier history.
    let in_flight = fx.state.begin_checkpoint(Vec::new()).unwrap();
    fx.apply(done(&fx.task("a")));
    fx.apply(purge(99_000, 0));
    let expected = [(true, "done", vec!["submitted", "triggered", "done"])];
    assert_eq!(summaries(&fx, "a"), expected);
    in_flight.write().unwrap();
    assert_eq!(summaries(&fx, "a"), expected);
    fx.state.end_checkpoint().unwrap();
    assert_eq!(summaries(&fx, "a"), expected);
    checkpoint(&mut fx);
    assert_eq!(summaries(&fx, "a"), expected);
}

#[test]
fn archived_tasks_per_id_are_limited() {
    let mut fx = Fixture::new();
    let limit = limits::PAST_SHOWN_MAX;
    for n in 0..limit as u64 + 4 {
        fx.at(1_000 + n).create_in_stage("a", Stage::Cancelled);
        fx.apply(purge(99_000, 0));
        if n % 5 == 0 {
            checkpoint(&mut fx);
        }
    }
    let histories = histories(&fx, "a");
    assert_eq!(histories.len(), limit);
    assert_eq!(histories[0].task.created, Time(1_000 + limit as u64 + 3));
}

#[test]
fn checkpoint_moves_archive_out_of_memory() {
    for mut fx in Fixture::at_each_level() {
        let submits =
            (0..400).map(|n| submit(&format!("t{n}"), When::At(Time(9_000)), &spec()).into());
        fx.apply_batch(submits.collect());
        fx.apply_batch((0..400).map(|n| cancel(&format!("t{n}")).into()).collect());
        fx.apply(Retire {
            max: 1_000,
            ..purge(99_000, 0)
        });
        assert_eq!(fx.state.unwritten_archive_len(), 400);
        checkpoint(&mut fx);
        assert_eq!(fx.state.archive_size().unwrap().tasks, 400);
        assert_eq!(fx.state.unwritten_archive_len(), 0);
        assert!(
            fx.state
                .table
                .layers()
                .all(|layer| layer.archived.is_empty())
        );
        // Expired history is hidden immediately and removed from the store in batches.
        fx.apply(purge(0, 99_000));
        assert_eq!(histories(&fx, "t7"), []);
        let mut checkpoints = 0;
        while fx.state.dirty() > 0 {
            checkpoint(&mut fx);
            checkpoints += 1;
        }
        assert_eq!(fx.state.archive_size().unwrap(), Default::default());
        assert!((2..=400).contains(&checkpoints), "{checkpoints}");
    }
}

#[test]
fn history_over_limit_evicts_oldest() {
    for mut fx in Fixture::at_each_level() {
        for n in 0..10 {
            fx.at(1_000 + n)
                .create_in_stage(&format!("t{n}"), Stage::Cancelled);
        }
        fx.apply(purge(99_000, 0));
        checkpoint(&mut fx);
        let size = fx.state.archive_size().unwrap();
        let image = || fx.state.image().unwrap().unwrap().0;
        assert_eq!(archive_cutoff(&*image(), size.bytes).unwrap(), None);
        let one_too_many = archive_cutoff(&*image(), size.bytes - 1).unwrap();
        assert_eq!(one_too_many, Some(Time(1_000)));
        let half = archive_cutoff(&*image(), size.bytes / 2).unwrap();
        assert_eq!(half, Some(Time(1_004)));
        assert_eq!(archive_cutoff(&*image(), 0).unwrap(), Some(Time(1_009)));
        fx.apply(purge(0, 1_004));
        let left = (0..10).filter(|n| !histories(&fx, &format!("t{n}")).is_empty());
        assert_eq!(left.collect::<Vec<_>>(), [5, 6, 7, 8, 9]);
    }
}
