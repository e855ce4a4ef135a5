//! Tests for pausing applications: a pause is recorded, reported to the executor and persisted, and
//! does not stop triggers.

use std::collections::BTreeSet;

use super::*;
use crate::model::limits::PAUSED_APPS_MAX;

fn reported_paused_apps(fx: &Fixture) -> Option<BTreeSet<Arc<str>>> {
    fx.changes.iter().find_map(|change| match change {
        Change::Paused { apps } => Some(apps.as_ref().clone()),
        _ => None,
    })
}

fn app() -> Arc<str> {
    key("any").app
}

#[test]
fn pause_records_start_and_reason() {
    for mut fx in Fixture::at_each_level() {
        let Outcome::App(Some(paused)) = fx.at(5_000).apply(pause("shop")) else {
            panic!("expected a pause");
        };
        assert_eq!((paused.at, paused.index), (Time(5_000), fx.index));
        assert_eq!(paused.reason.as_deref(), Some("maintenance"));
        assert_eq!(reported_paused_apps(&fx), Some(["shop".into()].into()));
        let again = PauseApp {
            reason: None,
            ..pause("shop")
        };
        fx.at(6_000).apply(again);
        let stored = fx.state.paused("shop").unwrap();
        assert_eq!((stored.at, stored.reason.clone()), (Time(5_000), None));
        assert_eq!(fx.apply(resume("shop")), Outcome::App(None));
        assert_eq!(reported_paused_apps(&fx), Some(BTreeSet::new()));
        fx.apply(resume("shop"));
        assert_eq!(reported_paused_apps(&fx), None, "nothing has changed");
    }
}

#[test]
fn paused_app_still_submits_triggers_and_cancels() {
    for mut fx in Fixture::at_each_level() {
        fx.apply(pause(&app()));
        fx.submit_at("a", 2_000);
        fx.submit_at("b", 90_000);
        fx.trigger(2_000);
        assert_eq!(fx.stage("a"), Stage::Triggered);
        assert_eq!(fx.apply(cancel("b")), fx.apply(cancel("b")));
        assert_eq!(fx.stage("b"), Stage::Cancelled);
    }
}

#[test]
fn pause_is_hashed_and_survives_snapshot() {
    let mut paused = Fixture::new();
    let mut other = Fixture::new();
    paused.apply(pause("shop"));
    other.apply(pause("bank"));
    assert_ne!(paused.state.hash(), other.state.hash());
    let bytes = paused.state.snapshot_now(b"");
    let store = Box::new(MemoryStore::default());
    let (state, _) = State::restore(&mut &bytes[..], store).unwrap();
    assert_eq!(state.paused("shop"), paused.state.paused("shop"));
    assert_eq!(state.paused_change(), paused.state.paused_change());
    assert_eq!(state.hash(), paused.state.hash());
}

#[test]
fn paused_app_count_is_limited() {
    let mut fx = Fixture::new();
    for n in 0..PAUSED_APPS_MAX {
        let batch = pause(&format!("a{n}")).into();
        let stamp = Time(1);
        let now = Time(1);
        let events = vec![batch];
        let batch = LogBatch { stamp, now, events };
        fx.index += 1;
        fx.state.prepare(&batch).unwrap();
        // Each pause emits a notification with the whole set of paused applications. Discard these
        // in every iteration, so that they do not pile up.
        fx.state.apply(fx.index, batch, &mut fx.changes);
        fx.changes.clear();
    }
    let rejected = Outcome::Refused(Refusal::TooManyPaused);
    assert_eq!(fx.apply(pause("one-more")), rejected);
    assert!(matches!(fx.apply(pause("a7")), Outcome::App(Some(_))));
    fx.apply(resume("a7"));
    assert!(matches!(fx.apply(pause("one-more")), Outcome::App(Some(_))));
}
