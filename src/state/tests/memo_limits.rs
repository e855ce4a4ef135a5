//! Tests for the separate limits, the incremental hash and the token index of memos.

use super::*;
use crate::model::limits::MEMO_BYTES_MAX;
use crate::state::record::memo_table::MemoTable;

const FULL: Outcome = Outcome::Refused(Refusal::MemosFull);

fn write(fx: &Fixture, kind: MemoKind, number: usize, text: Option<&str>) -> LogEvent {
    let name = format!("{}app/{number}", kind.prefix());
    LogEvent::KeepMemo(KeepMemo {
        if_version: fx.state.memo(&name).map_or(0, |memo| memo.version),
        name: name.into(),
        text: text.map(Into::into),
    })
}

/// Writes `count` entries in one batch, and returns how many were accepted.
fn fill(fx: &mut Fixture, kind: MemoKind, count: usize, text: &str) -> usize {
    let events = (0..count).map(|n| write(fx, kind, n, Some(text))).collect();
    let outcomes = fx.apply_batch(events).into_iter();
    outcomes.filter(|outcome| *outcome != FULL).count()
}

#[test]
fn each_kind_has_its_own_count_limit() {
    let mut fx = Fixture::new();
    for kind in MemoKind::ALL {
        let limit = kind.limit().count;
        assert_eq!(fill(&mut fx, kind, limit + 1, "{}"), limit, "{kind:?}");
        assert_eq!(fx.apply(write(&fx, kind, 0, Some("{ }"))), Outcome::Folded);
        fx.apply(write(&fx, kind, 0, None));
        assert_eq!(fx.apply(write(&fx, kind, limit, Some(""))), Outcome::Folded);
    }
}

#[test]
fn kinds_share_one_limit_below_level_10() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    assert_eq!(fill(&mut fx, MemoKind::Token, 600, "{}"), 600);
    assert_eq!(fill(&mut fx, MemoKind::Queue, 600, "{}"), 400);
}

#[test]
fn each_kind_has_its_own_size_limit() {
    let mut fx = Fixture::new();
    let kind = MemoKind::Bridge;
    let large = "x".repeat(MEMO_BYTES_MAX);
    let fitting = kind.limit().bytes / MEMO_BYTES_MAX - 1;
    assert_eq!(fill(&mut fx, kind, 100, &large), fitting);
    assert_eq!(fx.apply(write(&fx, kind, 99, Some(""))), Outcome::Folded);
    assert_eq!(fx.apply(write(&fx, kind, 99, Some(&large))), FULL);
    assert_eq!(fill(&mut fx, MemoKind::Token, 1, &large), 1);
}

#[test]
fn entries_over_the_limit_before_the_upgrade_can_change_but_not_grow() {
    let mut fx = Fixture::at_level(Level::QUEUES);
    let kind = MemoKind::Bridge;
    let large = "x".repeat(MEMO_BYTES_MAX - 1);
    assert_eq!(fill(&mut fx, kind, 40, &large), 40);
    let level = Level::FLOWS;
    fx.apply(Raise { level });
    assert_eq!(fill(&mut fx, kind, 41, &large.to_uppercase()), 40);
    assert_eq!(fill(&mut fx, kind, 1, &format!("{large}x")), 0);
}

#[test]
fn derived_data_matches_a_rebuild() {
    let mut fx = Fixture::new();
    let ci = Some(r#"{"name":"ci"}"#);
    let ops = Some(r#"{"name":"ops"}"#);
    for (number, text, named_ci) in [(0, ci, 1), (1, ci, 2), (0, ops, 1), (1, None, 0)] {
        let before = fx.state.memos.hash();
        fx.apply(write(&fx, MemoKind::Token, number, text));
        assert_ne!(fx.state.memos.hash(), before);
        assert_eq!(fx.state.token_memos("ci").count(), named_ci);
        assert_eq!(fx.state.memos.take_changes().len(), 1);
        assert_eq!(fx.state.memos, MemoTable::new(fx.state.memos.clone()));
    }
}

#[test]
fn state_hash_covers_entries_and_survives_a_snapshot() {
    let states = ["1", "2"].map(|text| {
        let mut fx = Fixture::new();
        fx.apply(write(&fx, MemoKind::Queue, 0, Some(text)));
        fx.state
    });
    assert_ne!(states[0].hash(), states[1].hash());
    let bytes = states[0].snapshot_now(b"");
    let store = Box::new(MemoryStore::default());
    let (restored, _) = State::restore(&mut &bytes[..], store).unwrap();
    assert_eq!(restored.hash(), states[0].hash());
}
