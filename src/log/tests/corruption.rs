//! Tests with bit flips and truncated files. Corruption must be harmless or detected; wrong data
//! must never be returned.

use std::fs;
use std::path::Path;

use bytes::Bytes;

use super::super::sim_disk::SimDisk;
use super::super::*;
use super::reference_model::LogModel;
use super::{append, entries, position, wait};
use crate::rng::SplitMix64;

/// Creates a cleanly closed log with appends, a vote and a purge. Returns its directory and
/// expected contents.
fn closed_log() -> (tempfile::TempDir, LogModel) {
    let dir = tempfile::tempdir().unwrap();
    let store = LogStore::open(dir.path(), EngineKind::Redb).unwrap();
    append(&store, entries(1, 0..150));
    append(&store, entries(2, 150..200));
    wait(|done| store.save_vote(Bytes::from_static(b"the vote"), done)).unwrap();
    wait(|done| store.purge(position(1, 9), done)).unwrap();
    append(&store, entries(3, 200..300));
    let model = LogModel::from_store(&store);
    store.close();
    (dir, model)
}

/// The result of opening and reading a corrupted log.
#[derive(Debug, PartialEq, Eq)]
enum CorruptionResult {
    Harmless,
    Detected,
}

/// Opens a log file from `bytes`, reads all entries and compares them with `expected`.
fn open_and_verify(bytes: Vec<u8>, expected: &LogModel, context: &str) -> CorruptionResult {
    let engine = match RedbEngine::with_backend(SimDisk::from_bytes(bytes)) {
        Ok(engine) => engine,
        Err(fault) => return assert_reported_as_corruption(&fault, context),
    };
    let (store, _writer) = match LogStore::stepped(Box::new(engine)) {
        Ok(opened) => opened,
        Err(fault) => return assert_reported_as_corruption(&fault, context),
    };
    assert_eq!(
        (store.bounds(), store.vote()),
        (expected.bounds, expected.vote.clone()),
        "{context}"
    );
    match store.read(0..u64::MAX, usize::MAX) {
        Ok(read) => {
            assert_eq!(
                read, expected.entries,
                "{context}: wrong entries were returned"
            );
            CorruptionResult::Harmless
        }
        Err(fault) => assert_reported_as_corruption(&fault, context),
    }
}

fn assert_reported_as_corruption(fault: &LogFault, context: &str) -> CorruptionResult {
    let is_corruption = matches!(fault, LogFault::Corrupt { .. } | LogFault::Missing { .. });
    assert!(
        is_corruption,
        "{context}: not reported as corruption: {fault}"
    );
    assert!(
        fault.to_string().contains("let a node with a new id"),
        "{context}: no recovery advice: {fault}"
    );
    CorruptionResult::Detected
}

#[test]
fn bit_flip_is_harmless_or_detected() {
    let (dir, expected) = closed_log();
    let intact = fs::read(dir.path().join("log.redb")).unwrap();
    assert_eq!(
        open_and_verify(intact.clone(), &expected, "untouched"),
        CorruptionResult::Harmless
    );
    // Flip only non-zero bytes: zeroes are mostly free space.
    let written: Vec<usize> = (0..intact.len()).filter(|at| intact[*at] != 0).collect();
    let mut rng = SplitMix64::new(1);
    let mut detected = 0;
    for _ in 0..1_500 {
        let byte = written[rng.below(written.len() as u64) as usize];
        let bit = rng.below(8);
        let mut corrupted = intact.clone();
        corrupted[byte] ^= 1 << bit;
        detected += u32::from(
            open_and_verify(corrupted, &expected, &format!("byte {byte} bit {bit}"))
                == CorruptionResult::Detected,
        );
    }
    assert!(detected > 300, "only {detected} flips were detected");
}

#[test]
fn header_bit_flip_is_harmless_or_detected() {
    let (dir, expected) = closed_log();
    let intact = fs::read(dir.path().join("log.redb")).unwrap();
    for bit in 0..320 * 8 {
        let mut corrupted = intact.clone();
        corrupted[bit / 8] ^= 1 << (bit % 8);
        open_and_verify(
            corrupted,
            &expected,
            &format!("byte {} bit {}", bit / 8, bit % 8),
        );
    }
}

#[test]
fn rejects_truncated_file() {
    let (dir, expected) = closed_log();
    let intact = fs::read(dir.path().join("log.redb")).unwrap();
    let mut rng = SplitMix64::new(2);
    for _ in 0..100 {
        let length = 1 + rng.below(intact.len() as u64 - 1) as usize;
        let result = open_and_verify(
            intact[..length].to_vec(),
            &expected,
            &format!("cut to {length}"),
        );
        assert_eq!(
            result,
            CorruptionResult::Detected,
            "cut to {length} of {}",
            intact.len()
        );
    }
}

#[test]
fn read_error_names_corrupt_entry() {
    let (dir, _) = closed_log();
    let path = dir.path().join("log.redb");
    // Corrupt the disk after the engine has opened and verified the file.
    let disk = SimDisk::from_bytes(fs::read(&path).unwrap());
    let engine = RedbEngine::with_backend(disk.clone()).unwrap();
    let intact = disk.bytes();
    let payload = entries(2, 170..171)[0].payload.clone();
    let mut overwritten = 0;
    for offset in 0..intact.len() - payload.len() {
        if intact[offset..].starts_with(&payload) {
            redb::StorageBackend::write(&disk, offset as u64, b"!").unwrap();
            overwritten += 1;
        }
    }
    assert!(overwritten > 0);
    let (store, _writer) = LogStore::stepped(Box::new(engine)).unwrap();
    let fault = store.read(160..180, usize::MAX).unwrap_err();
    assert!(
        fault.to_string().contains("entry 170 is corrupt"),
        "{fault}"
    );
    assert_eq!(
        store.read(160..170, usize::MAX).unwrap().len(),
        10,
        "the other entries are still readable"
    );
}

/// Copies a data directory recursively.
fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap() {
        let path = file.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy_dir(&path, &target)
        } else {
            fs::copy(&path, target).unwrap();
        }
    }
}

/// Flips random bits in one file of a log that was not closed, as if its process had been killed.
/// Returns how many of the flips made opening the log fail.
fn count_detected_flips_after_kill(kind: EngineKind, file: &str, flips: usize) -> usize {
    let source = tempfile::tempdir().unwrap();
    let store = LogStore::open(source.path(), kind).unwrap();
    append(&store, entries(1, 0..150));
    append(&store, entries(2, 150..300));
    wait(|done| store.save_vote(Bytes::from_static(b"the vote"), done)).unwrap();
    let killed = tempfile::tempdir().unwrap();
    copy_dir(source.path(), killed.path());
    let expected = LogModel::from_store(&store);
    let intact = fs::read(killed.path().join(file)).unwrap();
    let written: Vec<usize> = (0..intact.len()).filter(|at| intact[*at] != 0).collect();
    let mut rng = SplitMix64::new(3);
    let mut detected = 0;
    for _ in 0..flips {
        let byte = written[rng.below(written.len() as u64) as usize];
        let mut corrupted = intact.clone();
        corrupted[byte] ^= 1 << rng.below(8);
        let dir = tempfile::tempdir().unwrap();
        copy_dir(killed.path(), dir.path());
        fs::write(dir.path().join(file), corrupted).unwrap();
        match LogStore::open(dir.path(), kind) {
            Ok(store) => assert_eq!(LogModel::from_store(&store), expected, "byte {byte}"),
            Err(_) => detected += 1,
        }
    }
    detected
}

#[test]
fn redb_detects_corrupt_end_after_kill() {
    let detected = count_detected_flips_after_kill(EngineKind::Redb, "log.redb", 300);
    assert!(detected > 100, "only {detected} flips were detected");
}

#[test]
fn append_engine_detects_corrupt_end_after_kill() {
    let detected = count_detected_flips_after_kill(EngineKind::Append, "log.append", 150);
    assert!(detected > 50, "only {detected} flips were detected");
}

#[cfg(feature = "sled")]
#[test]
fn sled_detects_corrupt_end_after_kill() {
    let detected = count_detected_flips_after_kill(EngineKind::Sled, "log.sled/db", 150);
    assert!(detected > 50, "only {detected} flips were detected");
}

#[test]
fn rejects_older_copy_of_log() {
    let (dir, _) = closed_log();
    let path = dir.path().join("log.redb");
    let older = fs::read(&path).unwrap();
    let store = LogStore::open(dir.path(), EngineKind::Redb).unwrap();
    append(&store, entries(3, 300..301));
    store.close();
    fs::write(&path, older).unwrap();
    let fault = LogStore::open(dir.path(), EngineKind::Redb).err().unwrap();
    assert!(fault.to_string().contains("its end was lost"), "{fault}");
}

/// Each append rewrites the file's last block, so a drive that garbles that block destroys
/// acknowledged writes. Opening the log must then fail.
#[test]
fn rejects_garbled_last_block() {
    for fill in [0, 0xa5] {
        let dir = tempfile::tempdir().unwrap();
        let store = LogStore::open(dir.path(), EngineKind::Append).unwrap();
        (0..30).for_each(|index| append(&store, entries(1, index..index + 1)));
        store.close();
        let path = dir.path().join("log.append");
        let mut bytes = fs::read(&path).unwrap();
        let last = bytes
            .chunks_mut(BLOCK_BYTES)
            .rfind(|block| **block != [0; BLOCK_BYTES]);
        last.unwrap().fill(fill);
        fs::write(&path, bytes).unwrap();
        let fault = LogStore::open(dir.path(), EngineKind::Append)
            .err()
            .unwrap();
        assert!(fault.to_string().contains("its end was lost"), "{fault}");
    }
}
