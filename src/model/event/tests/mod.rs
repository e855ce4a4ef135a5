//! Golden tests for the event encoding. Format 1 is frozen, because existing logs must stay
//! readable.
//!
//! Fixtures are written once and never updated: `NEW_FIXTURES=1 cargo test --lib` creates
//! only missing ones. A failure here means that a frozen struct was changed. Add a `…V2` with a new
//! kind number instead.

use proptest::prelude::*;

use super::LogEvent;
use super::batch::{Batch, LogBatch};
use super::level::Level;
use crate::model::primitives::codec::{CodecError, decode, decode_first, encode};
use crate::model::primitives::ids::Key;
use crate::model::primitives::time::Time;
use crate::model::spec::Spec;
use samples::{events, full_spec};

mod samples;

/// Asserts that each named sample has exactly the bytes recorded for it in a fixture file, whose
/// lines have the form `name hex`. Also used by the format tests in `state`.
pub(crate) fn assert_frozen(file: &str, samples: &[(&str, Vec<u8>)]) {
    let path = format!("{}/src/{file}", env!("CARGO_MANIFEST_DIR"));
    let frozen = std::fs::read_to_string(&path);
    if frozen.is_err() && std::env::var_os("NEW_FIXTURES").is_some() {
        let line = |(name, bytes): &(&str, Vec<u8>)| format!("{name} {}\n", hex(bytes));
        std::fs::create_dir_all(std::path::Path::new(&path).parent().unwrap()).unwrap();
        std::fs::write(&path, samples.iter().map(line).collect::<String>()).unwrap();
        return;
    }
    let frozen = frozen.unwrap_or_else(|e| panic!("{file}: {e}"));
    let lines: Vec<_> = frozen.lines().filter_map(|l| l.split_once(' ')).collect();
    assert_eq!(
        lines.len(),
        samples.len(),
        "{file}: expected one line per sample"
    );
    for ((name, bytes), (frozen_name, frozen)) in samples.iter().zip(lines) {
        assert_eq!(*name, frozen_name, "{file}");
        assert!(
            hex(bytes) == frozen,
            "{file}: the encoding of `{name}` changed; existing logs would become unreadable"
        );
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn batch(events: Vec<LogEvent>) -> LogBatch {
    LogBatch {
        stamp: Time(1_790_000_000_123),
        now: Time(1_790_000_000_120),
        events,
    }
}

/// Fixture files and the number of samples in each. New samples go in a new file.
const FIXTURE_FILES: [(&str, usize); 15] = [
    ("batch-1", 31),
    ("batch-2", 1),
    ("batch-3", 1),
    ("batch-4", 3),
    ("batch-5", 1),
    ("batch-6", 3),
    ("batch-7", 2),
    ("batch-8", 2),
    ("batch-9", 1),
    ("batch-10", 1),
    ("batch-11", 3),
    ("batch-12", 4),
    ("batch-13", 3),
    ("batch-14", 2),
    ("batch-15", 1),
];

#[test]
fn event_encoding_matches_fixtures() {
    let mut samples = vec![("empty", batch(vec![]).encode())];
    let mut kinds: Vec<u16> = Vec::new();
    for (name, event) in events() {
        kinds.push(event.kind());
        samples.push((name, batch(vec![event]).encode()));
    }
    kinds.sort_unstable();
    kinds.dedup();
    let known: Vec<u16> = LogEvent::KINDS.iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds, known, "every event kind needs a sample");
    for (file, count) in FIXTURE_FILES {
        let later = samples.split_off(count);
        assert_frozen(&format!("model/event/fixtures/{file}.hex"), &samples);
        samples = later;
    }
    assert_eq!(samples, []);
}

#[test]
fn batch_and_spec_round_trip() {
    let all = batch(events().into_iter().map(|(_, event)| event).collect());
    assert_eq!(LogBatch::decode(&all.encode()), Ok(all));
    assert_eq!(Spec::decode(&full_spec().encode()), Ok(full_spec()));
}

#[test]
fn public_batch_has_the_same_encoding_and_rejects_later_events() {
    for (name, event) in events() {
        let bytes = batch(vec![event.clone()]).encode();
        let expected = if event.level() <= Level::QUEUES {
            Ok(bytes.clone())
        } else {
            Err(CodecError::UnknownKind(event.kind()))
        };
        assert_eq!(
            Batch::decode(&bytes).map(|batch| batch.encode()),
            expected,
            "{name}"
        );
    }
}

#[test]
fn rejects_unknown_schema_and_event_kind() {
    let mut bytes = batch(vec![events().remove(9).1]).encode();
    bytes[2] = 2;
    assert_eq!(LogBatch::decode(&bytes), Err(CodecError::UnknownSchema(2)));
    bytes[2] = 1;
    bytes[23..25].copy_from_slice(&999u16.to_le_bytes());
    let error = LogBatch::decode(&bytes).unwrap_err();
    assert_eq!(error, CodecError::UnknownKind(999));
    assert!(error.to_string().contains("upgrade"), "{error}");
}

#[test]
fn rejects_truncated_or_malformed_batch() {
    let all = batch(events().into_iter().map(|(_, event)| event).collect());
    let bytes = all.encode();
    for cut in 0..bytes.len() {
        let cut = LogBatch::decode(&bytes[..cut]);
        assert!(matches!(cut, Err(CodecError::Malformed(_))), "{cut:?}");
    }
    let mut longer = bytes.clone();
    longer.push(0);
    assert!(LogBatch::decode(&longer).is_err());
    let mut other = bytes;
    other[0] = b'h';
    assert!(LogBatch::decode(&other).is_err());
}

/// A huge length prefix must cause a decoding error, not an allocation failure that aborts the
/// process.
#[test]
fn rejects_huge_length_prefix() {
    let key = Key::new("shop", "a").unwrap();
    for length in [u64::MAX, 1 << 62, 1 << 40, 1 << 31] {
        let mut bytes = encode(&key);
        bytes[..8].copy_from_slice(&length.to_le_bytes());
        assert!(decode::<Key>(&bytes).is_err(), "{length}");
        assert!(decode_first::<Key>(&bytes).is_err(), "{length}");
    }
}

proptest! {
    #![proptest_config(crate::test_config::cases(1_000))]

    #[test]
    fn decoding_random_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200), kind in 0u16..48) {
        let _ = LogBatch::decode(&bytes);
        let mut framed = batch(vec![]).encode();
        framed[19] = 1;
        framed.extend_from_slice(&kind.to_le_bytes());
        framed.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        framed.extend_from_slice(&bytes);
        let _ = LogBatch::decode(&framed);
    }

    /// The encoding is canonical: corrupted bytes that still decode must re-encode to the same
    /// bytes. A checksum of the bytes is therefore also a checksum of the events.
    #[test]
    fn batch_encoding_is_canonical(
        flips in prop::collection::vec((any::<prop::sample::Index>(), 0u8..8), 1..4),
    ) {
        let all = batch(events().into_iter().map(|(_, event)| event).collect());
        let mut bytes = all.encode();
        for (offset, bit) in flips {
            let offset = offset.index(bytes.len());
            bytes[offset] ^= 1 << bit;
        }
        if let Ok(read) = LogBatch::decode(&bytes) {
            prop_assert_eq!(read.encode(), bytes);
        }
    }
}
