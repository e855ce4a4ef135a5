//! Tests of the log scrub: no false positives under concurrent changes, and precise reports of
//! corruption.

use std::fs::File;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::super::*;
use super::{append, entries, for_each_engine, position, wait};
use crate::rng::SplitMix64;

/// Runs a scrub to completion. Returns the number of entries verified and the number of steps.
fn run_scrub(store: &LogStore, bytes: usize) -> Result<(u64, u64), LogFault> {
    let mut scrub = store.scrub()?;
    for steps in 1.. {
        if scrub.step(bytes)?.done {
            return Ok((scrub.entries, steps));
        }
    }
    unreachable!()
}

#[test]
fn scrubs_intact_log_in_steps() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        assert_eq!(run_scrub(&store, 1_000).unwrap().0, 0, "an empty log");
        append(&store, entries(1, 0..500));
        assert_eq!(run_scrub(&store, 1 << 20).unwrap().0, 500);
        let (entries_read, steps) = run_scrub(&store, 1_000).unwrap();
        assert_eq!(entries_read, 500);
        assert!(steps > 50, "{steps} steps");
        wait(|done| store.purge(position(1, 99), done)).unwrap();
        assert_eq!(
            run_scrub(&store, 1_000).unwrap().0,
            400,
            "purged entries are skipped"
        );
        wait(|done| store.purge(position(1, 900), done)).unwrap();
        append(&store, entries(2, 901..950));
        assert_eq!(
            run_scrub(&store, 1_000).unwrap().0,
            49,
            "the indexes jump, as after a snapshot"
        );
        store.close();
        assert!(matches!(store.scrub().err(), Some(LogFault::Closed)));
    });
}

/// Concurrent appends, truncations and purges must not be reported as corruption.
#[test]
fn concurrent_changes_cause_no_false_positives() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        append(&store, entries(1, 0..200));
        std::thread::scope(|threads| {
            let busy = threads.spawn(|| {
                let mut rng = SplitMix64::new(7);
                for term in 2..150 {
                    let last = store.bounds().last.unwrap().index;
                    match rng.below(5) {
                        0 => wait(|done| store.truncate_after(Some(last - 3), done)).unwrap(),
                        1 => wait(|done| store.purge(position(1, last.saturating_sub(40)), done))
                            .unwrap(),
                        2 => wait(|done| store.save_vote(Bytes::from_static(b"v"), done)).unwrap(),
                        _ => append(&store, entries(term, last + 1..last + 30)),
                    }
                }
            });
            let mut scrubs = 0;
            while !busy.is_finished() || scrubs == 0 {
                run_scrub(&store, 700 + scrubs * 100).unwrap();
                scrubs += 1;
            }
            println!("{scrubs} walks");
        });
    });
}

/// A bit flip anywhere in the file of an open log must be found, even though every page is cached
/// in memory.
#[test]
fn detects_bit_flip_in_open_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = LogStore::open(dir.path(), EngineKind::Redb).unwrap();
    append(&store, entries(1, 0..300));
    run_scrub(&store, 1 << 16).unwrap();
    let file = File::options()
        .read(true)
        .write(true)
        .open(dir.path().join("log.redb"))
        .unwrap();
    let length = file.metadata().unwrap().len();
    let mut rng = SplitMix64::new(3);
    for _ in 0..50 {
        let at = BLOCK_BYTES as u64 + rng.below(length - BLOCK_BYTES as u64);
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        let original = byte[0];
        file.write_all_at(&[original ^ 1 << rng.below(8)], at)
            .unwrap();
        let error = run_scrub(&store, 1 << 16).unwrap_err().to_string();
        assert!(
            error.contains("of log.redb do not match what was written"),
            "{error}"
        );
        assert!(
            error.contains("let a node with a new id"),
            "no recovery advice: {error}"
        );
        file.write_all_at(&[original], at).unwrap();
    }
    run_scrub(&store, 1 << 16).unwrap();
}
