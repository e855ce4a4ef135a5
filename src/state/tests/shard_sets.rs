//! Tests for shard sets, which split tasks into partitions for external consumers: creating,
//! resizing, filling and popping.
//!
//! A *fill* starts a new round, in which each partition of the upcoming tasks is handed to one
//! consumer. A *pop* hands out the next partition.

use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::model::limits::SHARD_SETS_MAX;
use crate::state::TaskFilter;

fn make(name: &str, total: u16) -> MakeSet {
    MakeSet {
        name: name.into(),
        total: Some(total),
        by: "test".into(),
    }
}

fn remove(name: &str) -> MakeSet {
    MakeSet {
        total: None,
        ..make(name, 1)
    }
}

fn fill(name: Option<&str>) -> FillSets {
    FillSets {
        name: name.map(Into::into),
        window: Span::minutes(1),
        by: "test".into(),
    }
}

fn pop(name: &str) -> PopShard {
    PopShard {
        name: name.into(),
        by: "test".into(),
    }
}

/// Extracts from `outcome` the task partition that a consumer was given, and the total number of
/// partitions.
fn popped(outcome: Outcome) -> Option<(u16, u16)> {
    match outcome {
        Outcome::Set { set, popped } => Some((popped?, set.fill?.total)),
        other => panic!("{other:?}"),
    }
}

fn rejection(outcome: Outcome) -> Refusal {
    match outcome {
        Outcome::Refused(refusal) => refusal,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_shard_is_popped_once_despite_resize() {
    let mut fx = Fixture::new();
    fx.apply(make("eu", 2));
    assert_eq!(rejection(fx.apply(pop("eu"))), Refusal::NotFilled);
    assert_eq!(fx.apply(fill(Some("eu"))), counted(1, false));
    assert_eq!(popped(fx.apply(pop("eu"))), Some((0, 2)));
    // Change the number of partitions from 2 to 5. This takes effect only at the next `FillSets`
    // event, which makes all partitions available to consumers again.
    fx.apply(make("eu", 5));
    assert_eq!(popped(fx.apply(pop("eu"))), Some((1, 2)));
    assert_eq!(popped(fx.apply(pop("eu"))), None, "all shards were popped");
    fx.apply(fill(None));
    let next: Vec<_> = (0..6).map(|_| popped(fx.apply(pop("eu")))).collect();
    let all = (0..5).map(|n| Some((n, 5)));
    assert_eq!(next, all.chain([None]).collect::<Vec<_>>());
    assert_eq!(
        popped(fx.apply(pop("default"))),
        Some((0, 64)),
        "it was filled, too"
    );
}

#[test]
fn fill_records_window_and_log_index() {
    let mut fx = Fixture::new();
    fx.at(5_000).apply(fill(Some("default")));
    let fill = fx.state.set("default").unwrap().fill.unwrap();
    assert_eq!((fill.until, fill.index), (Time(65_000), fx.index));
}

#[test]
fn default_set_cannot_be_resized_or_deleted() {
    let mut fx = Fixture::new();
    for event in [make("default", 128), remove("default")] {
        let refusal = rejection(fx.apply(event));
        assert_eq!(refusal, Refusal::DefaultSet { held: 64 });
        assert!(refusal.to_string().contains("64"), "{refusal}");
    }
    let Outcome::Set { set, .. } = fx.apply(make("default", 64)) else {
        panic!("setting the current size must succeed")
    };
    assert_eq!((set.total, fx.state.shard_total()), (64, 64));
}

#[test]
fn rejects_unknown_set_and_enforces_limit() {
    let mut fx = Fixture::new();
    for event in [
        LogEvent::from(pop("nobody")),
        remove("nobody").into(),
        fill(Some("nobody")).into(),
    ] {
        assert_eq!(rejection(fx.apply(event)), Refusal::NoSet);
    }
    for n in 0..SHARD_SETS_MAX {
        assert!(matches!(
            fx.apply(make(&format!("s{n}"), 1)),
            Outcome::Set { .. }
        ));
    }
    assert_eq!(rejection(fx.apply(make("more", 1))), Refusal::TooManySets);
    assert!(
        matches!(fx.apply(make("s0", 9)), Outcome::Set { .. }),
        "existing sets can be resized"
    );
    fx.apply(remove("s1"));
    assert!(matches!(fx.apply(make("more", 1)), Outcome::Set { .. }));
    let names: Vec<_> = fx.state.sets().into_iter().map(|set| set.name).collect();
    assert_eq!((names.len(), &*names[0]), (SHARD_SETS_MAX + 1, "default"));
}

#[derive(Clone, Debug)]
enum SetStep {
    Make(u8, u16),
    Fill(u8),
    Pop(u8),
    Submit,
    /// Replaces the state with a copy restored from its own snapshot.
    Snapshot,
}

fn step() -> impl Strategy<Value = SetStep> {
    prop_oneof![
        2 => (0..2u8, 1..7u16).prop_map(|(set, total)| SetStep::Make(set, total)),
        2 => (0..2u8).prop_map(SetStep::Fill),
        6 => (0..2u8).prop_map(SetStep::Pop),
        3 => Just(SetStep::Submit),
        1 => Just(SetStep::Snapshot),
    ]
}

proptest! {
    #![proptest_config(crate::test_config::cases(60))]

    /// Consumers take the partitions of a shard set in rounds. However the set is resized, each
    /// round must yield every partition once and in order, and each unfinished task due within the
    /// round's time window must be in exactly one partition.
    #[test]
    fn fill_partitions_tasks_into_shards(steps in prop::collection::vec(step(), 1..80)) {
        let name = |set: u8| format!("set-{set}");
        let mut fx = Fixture::new();
        let mut totals: BTreeMap<u8, u16> = BTreeMap::new();
        let mut out: BTreeMap<u8, (u16, u16)> = BTreeMap::new();
        let mut tasks = BTreeSet::new();
        for (n, step) in steps.into_iter().enumerate() {
            match step {
                SetStep::Make(set, total) => {
                    fx.apply(make(&name(set), total));
                    totals.insert(set, total);
                }
                SetStep::Fill(set) => match fx.apply(fill(Some(&name(set)))) {
                    Outcome::Counted { count: 1, .. } => drop(out.insert(set, (0, totals[&set]))),
                    other => prop_assert!(!totals.contains_key(&set), "{other:?}"),
                },
                SetStep::Pop(set) => {
                    let outcome = fx.apply(pop(&name(set)));
                    let Some((next, total)) = out.get_mut(&set) else {
                        prop_assert!(matches!(outcome, Outcome::Refused(_)));
                        continue;
                    };
                    let expected = (*next < *total).then_some((*next, *total));
                    prop_assert_eq!(popped(outcome), expected);
                    *next = (*next + 1).min(*total);
                }
                SetStep::Submit => {
                    let id = format!("t{n}");
                    fx.submit_at(&id, 30_000 + n as u64);
                    tasks.insert(id);
                }
                SetStep::Snapshot => {
                    let bytes = fx.state.snapshot_now(b"");
                    let store = Box::new(MemoryStore::default());
                    let (state, _) = State::restore(&mut &bytes[..], store).unwrap();
                    prop_assert_eq!(state.hash(), fx.state.hash());
                    prop_assert_eq!(state.sets(), fx.state.sets());
                    fx.state = state;
                }
            }
        }
        for (set, (_, total)) in out {
            let until = fx.state.set(&name(set)).unwrap().fill.unwrap().until;
            let mut seen = Vec::new();
            for shard in 0..total {
                let filter = TaskFilter {
                    shard: Some((Shard(shard), total)),
                    unfinished_only: true,
                    due_to: Some(until.plus(Span(1))),
                    ..TaskFilter::default()
                };
                let page = fx.state.list(&filter, None, 1_000).unwrap();
                seen.extend(page.tasks.into_iter().map(|task| task.key.id.to_string()));
            }
            prop_assert_eq!(seen.len(), tasks.len(), "none twice");
            prop_assert_eq!(&seen.into_iter().collect::<BTreeSet<_>>(), &tasks, "and none left out");
        }
    }
}
