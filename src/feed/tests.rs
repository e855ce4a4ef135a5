//! What the feed promises, over entries as the fold tells them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use super::{Feed, Gone, Keep, Position};
use crate::model::format::assert_frozen;
use crate::model::{News, Notice, NoticeKind, Span, Time};

const KEEP: Keep = Keep {
    age: Span(u64::MAX),
    bytes: u64::MAX,
};

fn open(dir: &Path, keep: Keep) -> Feed {
    let feed = Feed::open(dir, keep).unwrap();
    feed.begin(0);
    feed
}

/// An event whose text tells its place.
fn news(index: u64, place: u32) -> News {
    notice(index, format!("{index}/{place}/{}", "x".repeat(100)))
}

/// 4 KiB of text that cannot be packed by much.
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

/// The events of an entry: none, one or many.
fn entry(index: u64) -> Vec<News> {
    let count = [1, 0, 0, 7, 2][index as usize % 5];
    (1..=count).map(|place| news(index, place)).collect()
}

fn note(feed: &Feed, entries: std::ops::RangeInclusive<u64>) {
    entries.for_each(|index| feed.note(index, entry(index)));
}

fn told(entries: std::ops::RangeInclusive<u64>) -> Vec<(Position, News)> {
    let one = |index| {
        let places = (1..).map(move |place| Position::of(index, place));
        places.zip(entry(index))
    };
    entries.flat_map(one).collect()
}

/// Everything behind a position.
fn follow(feed: &Feed, after: Position) -> Result<Vec<(Position, News)>, Gone> {
    let (mut events, mut after) = (Vec::new(), after);
    while after < feed.now() {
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

fn places(events: &[(Position, News)]) -> Vec<Position> {
    events.iter().map(|(position, _)| *position).collect()
}

/// Those of entries with one event each.
fn places_behind(after: Position, last: u64) -> Vec<Position> {
    let places = (1..=last).map(|index| Position::of(index, 1));
    places.filter(|place| *place > after).collect()
}

#[test]
fn every_event_is_read_once_from_any_position() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), KEEP);
    // Some of it on disk, some in memory.
    note(&feed, 1..=40_000);
    feed.keep();
    note(&feed, 40_001..=40_100);
    let all = told(1..=40_100);
    assert!(follow(&feed, feed.oldest()).unwrap() == all);
    for (at, (position, _)) in all.iter().enumerate().step_by(9_999) {
        assert!(follow(&feed, *position).unwrap() == all[at + 1..]);
    }
    let first = feed.0.events().from;
    assert!(first > Position::of(1_000, 0), "memory is bounded: {first}");
}

#[test]
fn what_a_crash_took_is_noted_again_and_nothing_twice() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), KEEP);
    note(&feed, 1..=3_000);
    feed.keep();
    note(&feed, 3_001..=5_000);
    feed.close();
    drop(feed);
    // The state had a checkpoint at 2,900; the log goes on behind it.
    let feed = Feed::open(dir.path(), KEEP).unwrap();
    feed.begin(2_900);
    note(&feed, 2_901..=6_000);
    assert!(follow(&feed, Position::behind(0)).unwrap() == told(1..=6_000));
}

#[test]
fn there_is_never_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), KEEP);
    note(&feed, 1..=3_000);
    feed.keep();
    let gone = |feed: &Feed, at| follow(feed, Position::behind(at)).unwrap_err();
    // By a snapshot the state is suddenly further than the feed.
    feed.begin(4_000);
    let begin = Position::behind(4_000);
    let (oldest, now) = (begin, begin);
    assert_eq!(gone(&feed, 2_000), Gone { oldest, now });
    note(&feed, 4_001..=4_500);
    assert!(follow(&feed, begin).unwrap() == told(4_001..=4_500));
    feed.keep();
    feed.close();
    // As after a time in which it was off.
    let feed = Feed::open(dir.path(), KEEP).unwrap();
    feed.begin(4_600);
    assert_eq!(gone(&feed, 4_499).oldest, Position::behind(4_600));
}

#[test]
fn the_oldest_leave_by_bytes_and_by_age() {
    for (bytes, age) in [(20 << 20, Span(u64::MAX)), (u64::MAX, Span(100_000))] {
        let dir = tempfile::tempdir().unwrap();
        let feed = open(dir.path(), Keep { age, bytes });
        for index in 1..=20_000 {
            feed.note(index, vec![notice(index, incompressible(index))]);
        }
        feed.keep();
        let files = fs::read_dir(dir.path()).unwrap().count() as u64;
        assert!(files <= 4 && feed.bytes() <= files * (8 << 20), "{files}");
        let oldest = feed.oldest();
        assert!(oldest > Position::behind(10_000), "{oldest}");
        assert!(follow(&feed, Position::behind(1)).is_err());
        assert!(places(&follow(&feed, oldest).unwrap()) == places_behind(oldest, 20_000));
    }
}

#[test]
fn damage_is_said_and_jumped_over() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), KEEP);
    note(&feed, 1..=40_000);
    feed.keep();
    let file = fs::read_dir(dir.path()).unwrap().next().unwrap();
    let file = File::options()
        .write(true)
        .open(file.unwrap().path())
        .unwrap();
    file.write_all_at(b"damage", 2_000).unwrap();
    let gone = follow(&feed, feed.oldest()).unwrap_err();
    assert!(gone.oldest > feed.oldest() && gone.now == feed.now());
    let rest = follow(&feed, gone.oldest).unwrap();
    let mut expected = told(1..=40_000);
    expected.retain(|(position, _)| *position > gone.oldest);
    assert!(rest == expected);
}

#[test]
fn a_feed_that_cannot_be_written_keeps_what_is_newest() {
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), KEEP);
    note(&feed, 1..=3_000);
    feed.keep();
    // Nothing can be begun there any more.
    fs::remove_dir_all(dir.path()).unwrap();
    for index in 3_001..=10_000 {
        feed.note(index, vec![notice(index, incompressible(index))]);
    }
    feed.keep();
    let oldest = feed.oldest();
    assert!(oldest > Position::behind(8_000), "{oldest}");
    assert!(places(&follow(&feed, oldest).unwrap()) == places_behind(oldest, 10_000));
}

#[tokio::test]
async fn whoever_waits_is_woken() {
    use futures::FutureExt as _;
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), KEEP);
    note(&feed, 1..=5);
    let now = feed.now();
    assert_eq!(feed.recent(now).unwrap().unwrap().upto, now);
    let mut more = std::pin::pin!(feed.more(now));
    assert!(more.as_mut().now_or_never().is_none());
    note(&feed, 6..=6);
    more.await;
    // Another node has told of more than this one has.
    let ahead = Position::behind(9);
    assert_eq!(feed.recent(ahead).unwrap().unwrap().upto, ahead);
}

#[test]
fn blocks_are_encoded_as_they_always_were() {
    let head = super::Head {
        from: Position::behind(6),
        upto: Position::behind(8),
        at: Time(8_000),
    };
    let events = told(8..=8);
    let bytes = super::block::pack(head, &events);
    assert_eq!(super::block::unpack(&bytes).unwrap(), (head, events));
    let mut newer = bytes.clone();
    newer[0] += 1;
    assert!(
        super::block::unpack(&newer)
            .unwrap_err()
            .contains("format 2")
    );
    // What is packed may be packed otherwise by another version of the library.
    let unpacked = lz4_flex::decompress_size_prepended(&bytes[33..]).unwrap();
    let samples = [("head", bytes[..33].to_vec()), ("events", unpacked)];
    assert_frozen("feed/fixtures/feed-1.hex", &samples);
}

#[test]
fn verify_reports_corruption_in_any_file_and_changes_nothing() {
    const LAST: u64 = 2_500;
    let dir = tempfile::tempdir().unwrap();
    let feed = open(dir.path(), KEEP);
    let text: Vec<_> = (0..64).map(incompressible).collect();
    for index in 1..=LAST {
        feed.note(
            index,
            vec![notice(index, text[index as usize % 64].clone())],
        );
    }
    feed.keep();
    feed.close();
    let findings = |checkpoint| super::verify(dir.path(), checkpoint).unwrap();
    let flip = |number: u64, at: u64| {
        let path = dir.path().join(format!("{number:020}.segment"));
        let file = File::options().read(true).write(true).open(path).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 1], at).unwrap();
    };
    // File header, record header and events.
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

    // The end position of the first block, by which readers find their block.
    flip(1, 49);
    let feed = Feed::open(dir.path(), KEEP).unwrap();
    feed.begin(LAST);
    assert_eq!(feed.oldest(), Position::behind(LAST));
}
