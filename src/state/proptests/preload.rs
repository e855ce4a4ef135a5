//! Preloads that overlap entries and checkpoints in any order do not change the results.

use proptest::prelude::*;

use super::{any_steps, empty, pseudo_random, random_evictions, replay, script, snapshot};
use crate::model::Seq;
use crate::state::preload::{Preload, PreloadResult, RecordName};
use crate::state::table::TableLookup;
use crate::state::{RedbStore, State, StoreFormat};

/// Returns a hook that begins, reads and finishes preloads of random tasks at random entries.
fn random_preloads(seed: u64) -> impl FnMut(&mut State, u64) {
    let mut begun: Vec<Preload> = Vec::new();
    let mut read: Vec<PreloadResult> = Vec::new();
    let mut evictions = random_evictions(seed);
    move |state, index| {
        let mut draws = 0;
        let mut one_in = |n: u64| {
            draws += 1;
            pseudo_random(!seed, index, draws).is_multiple_of(n)
        };
        evictions(state, index);
        let by_seq = (1..=state.submitted()).map(|seq| RecordName::Seq(Seq(seq)));
        let by_key = super::generators::keys().map(RecordName::Key);
        let names = by_seq.chain(by_key).filter(|name| state.is_missing(name));
        begun.push(state.begin_preload(names.filter(|_| one_in(2)).collect()));
        for preload in begun.extract_if(.., |_| one_in(2)) {
            read.push(preload.read(|_| true).unwrap());
        }
        for result in read.extract_if(.., |_| one_in(3)) {
            state.finish_preload(result);
        }
        if one_in(8) {
            state.expire_preloaded();
        }
        assert_preloaded_records_are_current(state);
    }
}

fn assert_preloaded_records_are_current(state: &State) {
    for record in state.table.preloaded.iter() {
        let seq = record.task.seq;
        assert!(
            matches!(state.table.lookup_record(seq), TableLookup::NotCached),
            "I-27: {seq:?} is both preloaded and in memory"
        );
        let stored = state.table.store.record(seq).unwrap();
        assert_eq!(stored.as_ref(), Some(record), "I-27: an outdated preload");
    }
}

proptest! {
    #![proptest_config(crate::test_config::cases(48))]

    #[test]
    fn replicas_agree_despite_preloads(
        steps in any_steps(),
        format in prop::option::weighted(0.2, prop::sample::select(&StoreFormat::ALL[..])),
        seed: u64,
    ) {
        let log = script::log(&steps);
        let mut reference = empty();
        let expected = replay(&mut reference, &log, |_, _| {});
        let dir = tempfile::tempdir().unwrap();
        let mut other = format.map_or_else(empty, |format| {
            let store = RedbStore::open(&dir.path().join("state.redb")).unwrap();
            State::new(Box::new(store.with_first_format(format)))
        });
        let trace = replay(&mut other, &log, random_preloads(seed));
        prop_assert_eq!(trace.first_difference(&expected, &log), None);
        prop_assert!(snapshot(&other) == snapshot(&reference), "byte for byte");
    }
}
