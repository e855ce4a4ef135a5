//! Tests of the change feed's guarantees: ordering, recovery, retention and corruption handling.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use super::{Feed, FeedGone, FeedPosition, Keep};
use crate::model::format_tests::assert_frozen;
use crate::model::{News, Notice, NoticeKind, Span, Time};

const UNLIMITED: Keep = Keep {
    age: Span(u64::MAX),
    bytes: u64::MAX,
};

fn open(dir: &Path, retention: Keep) -> Feed {
    let feed = Feed::open(dir, retention).unwrap();
    feed.resume_at(0);
    feed
}

/// Creates an event whose text contains its position.
fn event(index: u64, offset: u32) -> News {
    notice(index, format!("{index}/{offset}/{}", "x".repeat(100)))
}

/// Returns 4 KiB of text that barely compresses.
fn incompressible(index: u64) -> String {
    let mut bytes = vec![0; 4_096];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&index.to_le_bytes());
    hasher.finalize_xof().fill(&mut bytes);
    let text = bytes.iter().map(|byte| char::from(byte % 94 + 33));
    text.collect()
}

fn notice(index: u64, reason: String) -> News {
    News::Notice(Arc::new(Notice {
        at: Time(index * 1_000),
        kind: NoticeKind::AppPaused,
        name: "shop".into(),
        version: None,
        reason: Some(reason.into()),
        by: "test".into(),
    }))
}

/// Returns the events of the log entry at `index`: none, one or several.
fn entry_events(index: u64) -> Vec<News> {
    let count = [1, 0, 0, 7, 2][index as usize % 5];
    (1..=count).map(|offset| event(index, offset)).collect()
}

fn append_entries(feed: &Feed, entries: std::ops::RangeInclusive<u64>) {
    entries.for_each(|index| feed.append(index, entry_events(index)));
}

fn expected_events(entries: std::ops::RangeInclusive<u64>) -> Vec<(FeedPosition, News)> {
    let one = |index| {
        let positions = (1..).map(move |offset| FeedPosition::new(index, offset));
        positions.zip(entry_events(index))
    };
    entries.flat_map(one).collect()
}

/// Reads all events after a position.
fn read_all_after(feed: &Feed, after: FeedPosition) -> Result<Vec<(FeedPosition, News)>, FeedGone> {
    let mut events = Vec::new();
    let mut after = after;
    while after < feed.end_position() {
        let page = feed.read(after)?;
        assert!(page.upto > after);
        assert!(
            page.events
                .iter()
                .all(|(position, _)| *position <= page.upto)
        );
        events.extend(page.events);
        after = page.upto;
    }
    Ok(events)
}

fn positions_of(events: &[(FeedPosition, News)]) -> Vec<FeedPosition> {
    events.iter().map(|(position, _)| *position).collect()
}

/// Returns the positions after `after`, for a feed with one event per entry.
fn positions_after(after: FeedPosition, last: u64) -> Vec<FeedPosition> {
    let positions = (1..=last).map(|index| FeedPosition::new(index, 1));
    positions.filter(|position| *position > after).collect()
}

#[test]
fn every_event_is_read_once_from_any_position() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), UNLIMITED);
    // Leave some events on disk and some only in memory.
    append_entries(&feed, 1..=40_000);
    feed.sync();
    append_entries(&feed, 40_001..=40_100);
    let all = expected_events(1..=40_100);
    assert!(read_all_after(&feed, feed.oldest()).unwrap() == all);
    for (at, (position, _)) in all.iter().enumerate().step_by(9_999) {
        assert!(read_all_after(&feed, *position).unwrap() == all[at + 1..]);
    }
    let first = feed.0.events().from;
    assert!(
        first > FeedPosition::new(1_000, 0),
        "memory is bounded: {first}"
    );
}

#[test]
fn replay_after_crash_neither_loses_nor_duplicates() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), UNLIMITED);
    append_entries(&feed, 1..=3_000);
    feed.sync();
    append_entries(&feed, 3_001..=5_000);
    feed.close();
    drop(feed);
    // The last checkpoint was at index 2,900, so the log is replayed from there.
    let feed = Feed::open(dir.path(), UNLIMITED).unwrap();
    feed.resume_at(2_900);
    append_entries(&feed, 2_901..=6_000);
    assert!(
        read_all_after(&feed, FeedPosition::after_entry(0)).unwrap() == expected_events(1..=6_000)
    );
}

#[test]
fn reports_gone_instead_of_skipping_events() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), UNLIMITED);
    append_entries(&feed, 1..=3_000);
    feed.sync();
    let gone = |feed: &Feed, at| read_all_after(feed, FeedPosition::after_entry(at)).unwrap_err();
    // Installing a snapshot moves the state beyond the end of the feed.
    feed.resume_at(4_000);
    let start = FeedPosition::after_entry(4_000);
    let oldest = start;
    let now = start;
    assert_eq!(gone(&feed, 2_000), FeedGone { oldest, now });
    append_entries(&feed, 4_001..=4_500);
    assert!(read_all_after(&feed, start).unwrap() == expected_events(4_001..=4_500));
    feed.sync();
    feed.close();
    // Simulate a node that applied more log entries while its change feed was disabled.
    let feed = Feed::open(dir.path(), UNLIMITED).unwrap();
    feed.resume_at(4_600);
    assert_eq!(gone(&feed, 4_499).oldest, FeedPosition::after_entry(4_600));
}

#[test]
fn purges_oldest_events_by_size_and_age() {
    for (bytes, age) in [(20 << 20, Span(u64::MAX)), (u64::MAX, Span(100_000))] {
        let dir = tempfile::tempdir().unwrap();
        let feed = open(dir.path(), Keep { age, bytes });
        for index in 1..=20_000 {
            feed.append(index, vec![notice(index, incompressible(index))]);
        }
        feed.sync();
        let files = fs::read_dir(dir.path()).unwrap().count() as u64;
        assert!(files <= 4 && feed.bytes() <= files * (8 << 20), "{files}");
        let oldest = feed.oldest();
        assert!(oldest > FeedPosition::after_entry(10_000), "{oldest}");
        assert!(read_all_after(&feed, FeedPosition::after_entry(1)).is_err());
        assert!(
            positions_of(&read_all_after(&feed, oldest).unwrap())
                == positions_after(oldest, 20_000)
        );
    }
}

#[test]
fn corrupt_block_is_reported_and_skippable() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), UNLIMITED);
    append_entries(&feed, 1..=40_000);
    feed.sync();
    let file = fs::read_dir(dir.path()).unwrap().next().unwrap();
    let file = File::options()
        .write(true)
        .open(file.unwrap().path())
        .unwrap();
    file.write_all_at(b"damage", 2_000).unwrap();
    let gone = read_all_after(&feed, feed.oldest()).unwrap_err();
    assert!(gone.oldest > feed.oldest() && gone.now == feed.end_position());
    let rest = read_all_after(&feed, gone.oldest).unwrap();
    let mut expected = expected_events(1..=40_000);
    expected.retain(|(position, _)| *position > gone.oldest);
    assert!(rest == expected);
}

#[test]
fn write_failure_keeps_newest_events() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), UNLIMITED);
    append_entries(&feed, 1..=3_000);
    feed.sync();
    // Make creating new segment files fail.
    fs::remove_dir_all(dir.path()).unwrap();
    for index in 3_001..=10_000 {
        feed.append(index, vec![notice(index, incompressible(index))]);
    }
    feed.sync();
    let oldest = feed.oldest();
    assert!(oldest > FeedPosition::after_entry(8_000), "{oldest}");
    assert!(
        positions_of(&read_all_after(&feed, oldest).unwrap()) == positions_after(oldest, 10_000)
    );
}

#[tokio::test]
async fn append_wakes_waiting_reader() {
    use futures::FutureExt as _;
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), UNLIMITED);
    append_entries(&feed, 1..=5);
    let now = feed.end_position();
    assert_eq!(feed.read_from_memory(now).unwrap().unwrap().upto, now);
    let mut waiter = std::pin::pin!(feed.wait_beyond(now));
    assert!(waiter.as_mut().now_or_never().is_none());
    append_entries(&feed, 6..=6);
    waiter.await;
    // A reader may bring a position from a node that is further ahead. The read must not return an
    // earlier position.
    let ahead = FeedPosition::after_entry(9);
    assert_eq!(feed.read_from_memory(ahead).unwrap().unwrap().upto, ahead);
}

#[test]
fn block_encoding_matches_fixture() {
    let header = super::BlockHeader {
        from: FeedPosition::after_entry(6),
        upto: FeedPosition::after_entry(8),
        at: Time(8_000),
    };
    let events = expected_events(8..=8);
    let bytes = super::block::encode_block(header, &events);
    assert_eq!(
        super::block::decode_block(&bytes).unwrap(),
        (header, events)
    );
    let mut newer = bytes.clone();
    newer[0] += 1;
    assert!(
        super::block::decode_block(&newer)
            .unwrap_err()
            .to_string()
            .contains("format 2")
    );
    // Compare the decompressed bytes: another version of the LZ4 library may compress differently.
    let unpacked = lz4_flex::decompress_size_prepended(&bytes[33..]).unwrap();
    let samples = [("head", bytes[..33].to_vec()), ("events", unpacked)];
    assert_frozen("feed/fixtures/feed-1.hex", &samples);
}

#[test]
fn verify_reports_corruption_in_any_file_and_changes_nothing() {
    const LAST: u64 = 2_500;
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), UNLIMITED);
    let text: Vec<_> = (0..64).map(incompressible).collect();
    for index in 1..=LAST {
        feed.append(
            index,
            vec![notice(index, text[index as usize % 64].clone())],
        );
    }
    feed.sync();
    feed.close();
    let findings = |checkpoint| super::verify(dir.path(), checkpoint).unwrap();
    let flip = |number: u64, at: u64| {
        let path = dir.path().join(format!("{number:020}.segment"));
        let file = File::options().read(true).write(true).open(path).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 1], at).unwrap();
    };
    // Each pair is a file number and the offset of a byte to corrupt. The offsets hit the file
    // header, a record header and the event data.
    for (number, at) in [(1, 9), (1, 25), (1, 999), (2, 9), (2, 25), (2, 999)] {
        flip(number, at);
        assert!(!findings(LAST).is_empty(), "file {number}, byte {at}");
        assert_eq!(
            findings(10).is_empty(),
            number == 2,
            "a torn tail is replayed"
        );
        flip(number, at);
    }
    assert_eq!(findings(LAST), [""; 0]);

    // Corrupt the first block's end position, which readers use to find their block.
    flip(1, 49);
    let feed = Feed::open(dir.path(), UNLIMITED).unwrap();
    feed.resume_at(LAST);
    assert_eq!(feed.oldest(), FeedPosition::after_entry(LAST));
}
