//! Tests of segment files: recycling, torn writes, corruption and missing files.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use proptest::prelude::*;

use super::Segments;

const FILE_BYTES: u64 = 1_000;

fn record(n: usize) -> Vec<u8> {
    format!("{n}/")
        .into_bytes()
        .into_iter()
        .cycle()
        .take(n * 37 % 300 + 3)
        .collect()
}

/// Opens the segments in `dir` and returns all records.
fn read_all(dir: &Path) -> Vec<Vec<u8>> {
    let (_, locations) = Segments::open(dir, FILE_BYTES).unwrap();
    locations
        .iter()
        .map(|location| location.read().unwrap())
        .collect()
}

fn write(dir: &Path, records: std::ops::Range<usize>) -> Segments {
    let (mut segments, _) = Segments::open(dir, FILE_BYTES).unwrap();
    for n in records {
        let location = segments.append(&record(n)).unwrap();
        assert_eq!(location.read().unwrap(), record(n));
    }
    segments
}

fn records(range: std::ops::Range<usize>) -> Vec<Vec<u8>> {
    range.map(record).collect()
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    files
}

#[test]
fn records_survive_reopen() {
    let dir = tempfile::tempdir().unwrap();
    for end in [0, 1, 9, 10, 40] {
        let begin = read_all(dir.path()).len();
        write(dir.path(), begin..end);
        assert!(read_all(dir.path()) == records(0..end));
    }
    let large = vec![7; 3 * FILE_BYTES as usize];
    let (mut segments, _) = Segments::open(dir.path(), FILE_BYTES).unwrap();
    segments.append(&large).unwrap();
    assert_eq!(
        read_all(dir.path()).last(),
        Some(&large),
        "longer than a file"
    );
}

#[test]
fn dropped_files_are_recycled() {
    let dir = tempfile::tempdir().unwrap();
    let mut segments = write(dir.path(), 0..40);
    let before = segments.bytes();
    let mut first = 0;
    for next in 40..200 {
        while segments.bytes() > before {
            first += segments.oldest_record_count().unwrap();
            segments.drop_oldest().unwrap();
        }
        segments.append(&record(next)).unwrap();
    }
    assert!(first > 100 && files(dir.path()).len() as u64 <= before / FILE_BYTES + 1);
    drop(segments);
    assert!(read_all(dir.path()) == records(first..200));
}

#[test]
fn locations_stay_readable_after_drop() {
    let dir = tempfile::tempdir().unwrap();
    drop(write(dir.path(), 0..40));
    let (mut segments, locations) = Segments::open(dir.path(), FILE_BYTES).unwrap();
    while segments.oldest_record_count().is_some() {
        segments.drop_oldest().unwrap();
    }
    for n in 40..80 {
        segments.append(&record(n)).unwrap();
    }
    let read: Vec<_> = locations
        .iter()
        .map(|location| location.read().unwrap())
        .collect();
    assert!(read == records(0..40));
}

proptest! {
    #![proptest_config(crate::test_config::cases(300))]

    /// A crash can leave any part of the last file's end unwritten or stale. Records appended after
    /// recovery must follow the last intact one.
    #[test]
    fn torn_write_keeps_earlier_records(
        written in 1usize..40, torn in 0u64..400, fill in any::<u8>(), more in 0usize..9,
    ) {
        let dir = tempfile::tempdir().unwrap();
        drop(write(dir.path(), 0..written));
        let last = files(dir.path()).pop().unwrap();
        let file = File::options().write(true).open(&last).unwrap();
        let from = (24 + torn).min(FILE_BYTES);
        let (_, locations) = Segments::open(dir.path(), FILE_BYTES).unwrap();
        let before = locations.len();
        file.write_all_at(&[fill; 60], from).unwrap();
        let kept = read_all(dir.path());
        prop_assert!(kept.len() <= before);
        prop_assert!(kept == records(0..kept.len()));
        drop(write(dir.path(), kept.len()..kept.len() + more));
        prop_assert!(read_all(dir.path()) == records(0..kept.len() + more));
    }

    /// A flipped bit in a file other than the newest must either make reading the affected record
    /// fail, or cause all records before it to be discarded. Records must never silently go missing
    /// from the middle.
    #[test]
    fn bit_flip_never_leaves_a_gap(choice: prop::sample::Index, bit in 0u8..8) {
        let dir = tempfile::tempdir().unwrap();
        drop(write(dir.path(), 0..40));
        let files = files(dir.path());
        let path = &files[choice.index(files.len() - 1)];
        let mut bytes = fs::read(path).unwrap();
        let at = choice.index(bytes.len());
        bytes[at] ^= 1 << bit;
        fs::write(path, &bytes).unwrap();
        let (_, locations) = Segments::open(dir.path(), FILE_BYTES).unwrap();
        let first = 40 - locations.len();
        for (n, location) in (first..).zip(&locations) {
            if let Ok(read) = location.read() {
                prop_assert!(read == record(n));
            }
        }
    }
}

#[test]
fn missing_file_discards_earlier_files() {
    let dir = tempfile::tempdir().unwrap();
    drop(write(dir.path(), 0..40));
    let files = files(dir.path());
    fs::remove_file(&files[2]).unwrap();
    let left = read_all(dir.path());
    assert!(!left.is_empty() && left.len() < 40);
    assert!(left == records(40 - left.len()..40));
    assert!(!files[1].exists());
}
