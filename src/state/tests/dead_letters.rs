//! Tests for retrying a dead task with a correction, and for purging a task on request.

use std::sync::Arc;

use super::*;
use crate::state::{RedbStore, StoreFormat};

fn retry(when: When, spec: Option<Arc<[u8]>>) -> RetryDead {
    RetryDead {
        key: key("a"),
        if_match: None,
        when,
        spec,
        by: by(),
    }
}

fn purge() -> PurgeTask {
    PurgeTask {
        key: key("a"),
        if_match: None,
        by: by(),
    }
}

#[test]
fn retry_applies_its_correction_before_the_attempt() {
    let mut fx = Fixture::new();
    fx.create_in_stage("a", Stage::Dead);
    let labels = [("fixed".to_owned(), "yes".to_owned())].into();
    let corrected = Spec { labels, ..spec() }.encode();
    let task = expect_task(fx.apply(retry(When::Now, Some(corrected.clone()))));
    assert_eq!((task.stage, task.tries), (Stage::Triggered, 0));
    assert_eq!((task.spec, task.error), (corrected, None));
    assert!(fx.row_kinds("a").ends_with(&["dead", "changed", "run"]));
}

#[test]
fn delayed_retry_waits() {
    let mut fx = Fixture::new();
    fx.create_in_stage("a", Stage::Dead);
    let task = expect_task(fx.apply(retry(When::At(Time(50_000)), None)));
    assert_eq!((task.stage, task.due), (Stage::Scheduled, Time(50_000)));
    assert_eq!(fx.trigger(49_999), counted(0, false));
    assert_eq!(fx.trigger(50_000), counted(1, false));
}

#[test]
fn retry_needs_a_dead_task_and_purge_a_finished_one() {
    for stage in Stage::ALL {
        let mut fx = Fixture::new();
        let task = fx.create_in_stage("a", stage);
        if stage != Stage::Dead {
            assert_wrong_stage(fx.apply(retry(When::Now, None)), stage);
        }
        if !stage.is_final() {
            assert_wrong_stage(fx.apply(purge()), stage);
            continue;
        }
        assert_eq!(expect_task(fx.apply(purge())), task);
        assert!(fx.state.histories(&key("a")).unwrap().is_empty());
        assert_eq!(fx.apply(purge()), Outcome::Refused(Refusal::Unknown));
    }
}

#[test]
fn purge_erases_archived_tasks_in_every_store_format() {
    for format in StoreFormat::ALL {
        let (_dir, path) = store_fixture::store(format);
        let open = || {
            State::open(Box::new(RedbStore::open(&path).unwrap()))
                .unwrap()
                .0
        };
        let mut fx = Fixture::new();
        fx.state = open();
        fx.index = 100;
        let level = Level::NEWEST;
        fx.apply(Raise { level });
        let key = key("order-300");
        assert_eq!(fx.state.histories(&key).unwrap().len(), 1);
        fx.apply(PurgeTask {
            key: key.clone(),
            if_match: Some((Seq(0), 0)),
            by: by(),
        });
        assert!(fx.state.histories(&key).unwrap().is_empty());
        fx.state.checkpoint_and_evict(|_| true);
        drop(fx);
        assert!(open().histories(&key).unwrap().is_empty(), "{format:?}");
        assert_eq!(store_fixture::findings(&path), "");
    }
}
