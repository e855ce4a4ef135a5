//! Tests for compare-and-swap writes, limits and persistence of memos.

use super::*;
use crate::model::limits::{MEMO_BYTES_MAX, MEMOS_MAX};
use crate::state::Memo;

fn write(name: &str, if_version: u64, text: Option<&str>) -> KeepMemo {
    KeepMemo {
        name: name.into(),
        if_version,
        text: text.map(Into::into),
    }
}

fn memo(fx: &Fixture, name: &str) -> Option<(u64, String)> {
    let memo: Option<&Memo> = fx.state.memo(name);
    memo.map(|memo| (memo.version, memo.text.to_string()))
}

#[test]
fn memo_write_is_compare_and_swap() {
    for mut fx in Fixture::at_each_level_from(Level::MEMOS) {
        let changed = Outcome::Refused(Refusal::MemoChanged);
        assert_eq!(fx.apply(write("a", 5, Some("x"))), changed);
        assert_eq!(fx.apply(write("a", 0, Some("x"))), Outcome::Folded);
        let first = fx.index;
        assert_eq!(memo(&fx, "a"), Some((first, "x".into())));
        assert_eq!(fx.apply(write("a", 0, Some("y"))), changed);
        // Of two writes with the same expected version, the first wins.
        let both = vec![
            write("a", first, Some("y")).into(),
            write("a", first, Some("z")).into(),
        ];
        assert_eq!(fx.apply_batch(both), [Outcome::Folded, changed]);
        assert_eq!(memo(&fx, "a"), Some((fx.index, "y".into())));
        assert_eq!(fx.apply(write("a", fx.index, None)), Outcome::Folded);
        assert_eq!(memo(&fx, "a"), None);
    }
}

#[test]
fn memo_size_and_count_are_limited() {
    let mut fx = Fixture::new();
    let full = Outcome::Refused(Refusal::MemosFull);
    let long = "x".repeat(MEMO_BYTES_MAX + 1);
    assert_eq!(fx.apply(write("a", 0, Some(&long))), full);
    for n in 0..MEMOS_MAX {
        let name = n.to_string();
        assert_eq!(fx.apply(write(&name, 0, Some(""))), Outcome::Folded);
    }
    assert_eq!(fx.apply(write("a", 0, Some(""))), full);
    let version = memo(&fx, "0").unwrap().0;
    assert_eq!(fx.apply(write("0", version, Some("x"))), Outcome::Folded);
    // The timing needs no free place, and takes none.
    let timing = write(crate::model::TIMING_MEMO, 0, Some("fast"));
    assert_eq!(fx.apply(timing), Outcome::Folded);
    let version = memo(&fx, "0").unwrap().0;
    assert_eq!(fx.apply(write("0", version, None)), Outcome::Folded);
    assert_eq!(fx.apply(write("a", 0, Some(""))), Outcome::Folded);
    assert_eq!(fx.apply(write("b", 0, Some(""))), full);
}

#[test]
fn memos_are_hashed_and_survive_snapshot() {
    for mut fx in Fixture::at_each_level_from(Level::MEMOS) {
        let none = fx.state.hash();
        fx.apply(write("a", 0, Some("x")));
        let written = fx.state.hash();
        assert_ne!(none, written);
        let bytes = fx.state.snapshot_now(b"");
        assert_eq!(bytes.starts_with(b"HSNP\x06"), !fx.state.has_flows());
        let store = Box::new(MemoryStore::default());
        let (restored, _) = State::restore(&mut &bytes[..], store).unwrap();
        assert_eq!(restored.memo("a"), fx.state.memo("a"));
        assert_eq!(restored.hash(), written);
    }
}
