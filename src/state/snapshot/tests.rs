//! Golden files for snapshot formats 5 and 6 and backup format 1, and tests that corruption is
//! detected (invariant I-28 in docs/internals/testing.md).
//!
//! `backup-1.bin` was saved from a released node at feature level 7, and `snapshot-6.hex` is the
//! snapshot in it. Never regenerate them.

use proptest::prelude::*;

use crate::model::format_tests::assert_frozen;
use crate::model::*;
use crate::state::tests::*;
use crate::state::{BackupEncoder, BackupReader, MemoryStore, State, TaskRecord};

/// Builds a small state with a task in every stage, a completion for a task that was not submitted
/// yet, and two archived tasks.
fn sample_state() -> Fixture {
    let mut fx = Fixture::at_level(Level(0));
    for stage in [Stage::Cancelled, Stage::Dead] {
        fx.create_in_stage("former", stage);
        fx.apply(retire(99_000, 99_000, 10));
    }
    for stage in Stage::ALL.into_iter().rev() {
        fx.create_in_stage(stage.name(), stage);
    }
    for event in [
        LogEvent::from(Raise {
            level: Level::SCHEDULES,
        }),
        LogEvent::from(MakeSet {
            name: "eu".into(),
            total: Some(12),
            by: "test".into(),
        }),
        FillSets {
            name: Some("eu".into()),
            window: Span(60_000),
            by: "test".into(),
        }
        .into(),
    ] {
        fx.apply(event);
    }
    fx.apply(Complete {
        mark: true,
        ..complete("early")
    });
    fx.apply(pause("bank"));
    fx
}

fn snapshot(fx: &Fixture) -> Vec<u8> {
    fx.state.snapshot_now(b"membership")
}

fn restore(mut bytes: &[u8]) -> Result<State, String> {
    State::restore(&mut bytes, Box::new(MemoryStore::default()))
        .map(|(state, _)| state)
        .map_err(|e| e.to_string())
}

const GOLDEN_BACKUP: &[u8] = include_bytes!("../fixtures/backup-1.bin");

/// Returns the state in the golden backup file:
///
/// * `shop/accepted`, on its last attempt, with follow-up tasks in `ops` and then `audit`;
/// * `shop/leased` (on its last attempt), `shop/ready` and `shop/later`, in the queue `mail`;
/// * a memo with that queue's settings;
/// * the paused schedule `reports.daily`, with a follow-up task in `pager`;
/// * the paused application `bank`.
pub(crate) fn golden_state() -> State {
    let mut backup = BackupReader::open(GOLDEN_BACKUP).unwrap();
    State::restore(&mut backup, Box::new(MemoryStore::default()))
        .unwrap()
        .0
}

#[test]
fn snapshot_6_matches_golden_file() {
    let state = golden_state();
    assert_eq!(state.level(), Level::QUEUES);
    assert!(state.memo("queue.mail").unwrap().text.contains("unpaid"));
    let leased = state.task(&key("leased")).unwrap().unwrap();
    assert_eq!(leased.stage, Stage::Running);
    let ticket = Ticket::of(&leased.spec).unwrap();
    assert_eq!((ticket.key, ticket.priority), (Some("customer-1"), 7));

    let (_, attachment, _) = state.image().unwrap().unwrap();
    let bytes = state.snapshot_now(&attachment);
    assert!(bytes.starts_with(b"HSNP\x06"));
    assert_frozen("state/fixtures/snapshot-6.hex", &[("snapshot", bytes)]);
}

#[test]
fn backup_1_matches_golden_file() {
    let contents = BackupReader::open(GOLDEN_BACKUP).unwrap().contents;
    let state = golden_state();
    assert_eq!(contents.tasks, 4);
    assert_eq!(contents.state_hash, state.hash().to_string());

    let (image, ..) = state.image().unwrap().unwrap();
    let mut backup = BackupEncoder::new(image, &contents.version, contents.cluster)
        .unwrap()
        .unwrap();
    let written = std::iter::from_fn(|| backup.next_chunk().unwrap()).flatten();
    assert!(written.eq(GOLDEN_BACKUP.iter().copied()));
}

#[test]
fn record_and_snapshot_5_match_golden_file() {
    let fx = sample_state();
    let records: Vec<TaskRecord> = fx.state.table.all().into_iter().map(|(r, _)| r).collect();
    for record in &records {
        assert_eq!(decode::<TaskRecord>(&encode(record)).as_ref(), Ok(record));
    }
    let retrying = records
        .iter()
        .find(|r| r.task.stage == Stage::Retrying)
        .unwrap();
    let samples = [("record", encode(retrying)), ("snapshot", snapshot(&fx))];
    assert_frozen("state/fixtures/snapshot-5.hex", &samples);
}

#[test]
fn restored_state_behaves_like_original() {
    let mut fx = sample_state();
    let mut restored = Fixture::new();
    restored.state = restore(&snapshot(&fx)).unwrap();
    restored.index = fx.index;
    restored.now = fx.now;
    restored.state.audit();
    for fx in [&mut fx, &mut restored] {
        fx.submit_at("early", 9_000);
        assert_eq!(
            fx.stage("early"),
            Stage::Done,
            "the completion mark was restored"
        );
        fx.trigger(99_000);
    }
    assert!(snapshot(&fx) == snapshot(&restored), "byte for byte");
}

#[test]
fn rejects_truncated_snapshot() {
    let bytes = snapshot(&sample_state());
    for cut in 0..bytes.len() {
        assert!(restore(&bytes[..cut]).is_err(), "cut at {cut}");
    }
}

#[test]
fn rejects_snapshot_with_missing_records() {
    let fx = sample_state();
    let mut fewer = sample_state();
    fewer.apply(retire(99_000, 99_000, 10));
    let bytes = snapshot(&fx);
    let other = snapshot(&fewer);
    let [header, intact, marks, past, end] = frames(&bytes)[..] else {
        panic!("five frames")
    };
    // This snapshot has one frame fewer. It lacks the frame for completions that arrived before
    // their task, because its only such completion was purged.
    let [_, records, more, _] = frames(&other)[..] else {
        panic!("four frames")
    };
    let mixed = |frames: [(u8, &[u8]); 5]| {
        let bytes = [&bytes[..5], &frames.map(encode_frame).concat()].concat();
        restore(&bytes).map(drop)
    };
    assert_eq!(mixed([header, intact, marks, past, end]), Ok(()));
    let missing = |e: String| e.contains("missing");
    assert!(mixed([header, records, marks, past, end]).is_err_and(missing));
    assert!(mixed([header, intact, marks, more, end]).is_err_and(missing));
}

#[test]
fn rejects_corrupt_archived_task() {
    let fx = sample_state();
    let bytes = snapshot(&fx);
    let [_, _, _, (kind, past), _] = frames(&bytes)[..] else {
        panic!("five frames")
    };
    let ((former, rows), used): (crate::state::record::archive::ArchiveEntry, usize) =
        decode_first(past).unwrap();
    for corrupt in [
        |rows: &mut Vec<Row>| drop(rows.pop()),
        |rows: &mut Vec<Row>| rows.swap(0, 1),
        |rows: &mut Vec<Row>| rows[1].at = Time(5),
    ] {
        let mut corrupted = rows.clone();
        corrupt(&mut corrupted);
        let body = [&encode(&(former.clone(), corrupted))[..], &past[used..]].concat();
        let mut frames = frames(&bytes);
        frames[3] = (kind, &body);
        let frames: Vec<u8> = frames.into_iter().flat_map(encode_frame).collect();
        let result = restore(&[&bytes[..5], &frames].concat());
        assert!(result.is_err_and(|e| e.contains("archived task")));
    }
}

/// Splits a snapshot into frames, as (kind, body).
fn frames(bytes: &[u8]) -> Vec<(u8, &[u8])> {
    let mut rest = &bytes[5..];
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let length = u32::from_le_bytes([rest[1], rest[2], rest[3], rest[4]]) as usize;
        frames.push((rest[0], &rest[9..9 + length]));
        rest = &rest[9 + length..];
    }
    frames
}

/// Encodes a frame with a valid checksum.
fn encode_frame((kind, body): (u8, &[u8])) -> Vec<u8> {
    let sum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), body);
    let mut bytes = vec![kind];
    bytes.extend_from_slice(&(body.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes.extend_from_slice(body);
    bytes
}

proptest! {
    #![proptest_config(crate::test_config::cases(300))]

    #[test]
    fn rejects_random_bytes_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(restore(&bytes).is_err());
        let with_magic = [b"HSNP\x05", &bytes[..]].concat();
        prop_assert!(restore(&with_magic).is_err());
        let header = [&b"HSNP\x05"[..], &encode_frame((1, &bytes))].concat();
        prop_assert!(restore(&header).is_err());
    }

    #[test]
    fn detects_every_flipped_bit(position: prop::sample::Index, bit in 0u8..8) {
        let mut bytes = snapshot(&sample_state());
        let position = position.index(bytes.len());
        bytes[position] ^= 1 << bit;
        prop_assert!(restore(&bytes).is_err(), "bit {} of byte {}", bit, position);
    }

    /// A bit flip in a frame whose checksum is then recomputed must be either rejected or harmless.
    #[test]
    fn corruption_with_valid_checksum_never_panics(
        which in 0usize..5, position: prop::sample::Index, bit in 0u8..8,
    ) {
        let intact = snapshot(&sample_state());
        let mut bytes = intact[..5].to_vec();
        for (n, (kind, body)) in frames(&intact).into_iter().enumerate() {
            let mut body = body.to_vec();
            if n == which {
                let position = position.index(body.len());
                body[position] ^= 1 << bit;
            }
            bytes.extend_from_slice(&encode_frame((kind, &body)));
        }
        let read = restore(&bytes);
        prop_assert!(which != 1 || read.is_err(), "records carry their own hashes");
    }
}
