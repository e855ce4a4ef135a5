//! Crash test of the log under `kill -9`. A child process writes and prints each acknowledgement.
//! The parent kills it at a random moment, reopens the log and checks every acknowledged change.
//!
//! The child is this test binary, restarted with an environment variable that names the directory.

use crate::support::child_process::{Process, SpawnGuarded};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use horolog::log::{EngineKind, Entry, LogEntryKind, LogPosition, LogStore, WriteCallback};
use horolog::rng::SplitMix64;

const DIR: &str = "HOROLOG_LOG_CRASH_DIR";
const ENGINE: &str = "HOROLOG_LOG_CRASH_ENGINE";
/// The child purges the log down to about this many entries.
const KEPT: u64 = 2_000;

fn entry(index: u64) -> Entry {
    let mut rng = SplitMix64::new(index);
    let payload: Vec<u8> = (0..rng.below(400)).map(|_| rng.next_u64() as u8).collect();
    Entry {
        at: at(index),
        kind: LogEntryKind::Batch,
        payload: payload.into(),
    }
}

fn at(index: u64) -> LogPosition {
    LogPosition {
        term: 1 + index / 1_000,
        node: 1,
        index,
    }
}

fn vote(index: u64) -> Bytes {
    Bytes::from(index.to_le_bytes().to_vec())
}

/// The log indexes of the last append, vote and purge that the child process saw acknowledged.
#[derive(Clone, Copy, Debug, Default)]
struct Acknowledged {
    entry: Option<u64>,
    vote: Option<u64>,
    purge: Option<u64>,
}

/// Entry point of the child, which writes until it is killed. Does nothing unless `DIR` and
/// `ENGINE` are set.
#[test]
#[ignore = "entry point of a subprocess"]
#[allow(clippy::disallowed_methods)] // The parent passes its settings through the environment.
fn child() {
    let (Ok(dir), Ok(engine)) = (std::env::var(DIR), std::env::var(ENGINE)) else {
        return;
    };
    let store = LogStore::open(Path::new(&dir), engine_of(&engine)).unwrap();
    let out = Arc::new(Mutex::new(std::io::stdout()));
    let report = |kind: &'static str, index: u64| -> WriteCallback {
        let out = out.clone();
        Box::new(move |result| {
            result.unwrap();
            let mut out = out.lock().unwrap();
            writeln!(out, "\n{kind} {index}")
                .and_then(|()| out.flush())
                .unwrap();
        })
    };
    let mut next = store.bounds().last.map_or(0, |last| last.index + 1);
    let mut rng = SplitMix64::new(next);
    loop {
        let end = next + 1 + rng.below(8);
        store.append((next..end).map(entry).collect(), report("entry", end - 1));
        next = end;
        store.set_committed(Some(at(next - 1)));
        match rng.below(20) {
            0 => store.save_vote(vote(next), report("vote", next)),
            1 => {
                // Append three entries and then truncate them. Later appends write identical
                // entries at those indexes.
                let kept = next - 1;
                store.append(
                    (next..next + 3).map(entry).collect(),
                    report("entry", next - 1),
                );
                store.truncate_after(Some(kept), report("entry", kept));
            }
            2 if next > KEPT => store.purge(at(next - KEPT), report("purge", next - KEPT)),
            _ => {}
        }
    }
}

fn engine_of(name: &str) -> EngineKind {
    match name {
        "sled" => EngineKind::Sled,
        "redb" => EngineKind::Redb,
        _ => EngineKind::Append,
    }
}

fn start(dir: &Path, engine: &str) -> Process {
    Command::new(std::env::current_exe().unwrap())
        .args([
            "log_crash::child",
            "--exact",
            "--ignored",
            "--nocapture",
            "--test-threads=1",
        ])
        .env(DIR, dir)
        .env(ENGINE, engine)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn_guarded()
        .unwrap()
}

/// Kills the child process after it has reported `count` acknowledged log writes, or while it is
/// opening the log if `count` is 0. The child keeps writing meanwhile, so the kill hits an
/// arbitrary point. Reports still in its output pipe are added to `acknowledged` too.
fn kill_after(mut child: Process, count: u64, acknowledged: &mut Acknowledged) -> u64 {
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut seen = 0;
    while let Some(Ok(line)) = lines.next() {
        if count == 0 && line.starts_with("running") {
            child.kill().unwrap();
        }
        let Some((kind, index)) = line.split_once(' ') else {
            continue;
        };
        let Ok(index) = index.parse() else { continue };
        let slot = match kind {
            "entry" => &mut acknowledged.entry,
            "vote" => &mut acknowledged.vote,
            "purge" => &mut acknowledged.purge,
            _ => continue,
        };
        *slot = Some(index);
        seen += 1;
        if seen == count {
            child.kill().unwrap();
        }
    }
    child.kill().unwrap();
    child.wait().unwrap();
    seen
}

/// Reopens the log and asserts that every acknowledged change is present and intact.
fn check(dir: &Path, engine: &str, acknowledged: &Acknowledged, round: u32) {
    let store = LogStore::open(dir, engine_of(engine))
        .unwrap_or_else(|fault| panic!("round {round}: {fault}"));
    let bounds = store.bounds();
    let last = bounds.last.map(|last| last.index);
    assert!(
        last >= acknowledged.entry,
        "round {round}: ends at {last:?}, {acknowledged:?}"
    );
    let purged = bounds.purged.map(|purged| purged.index);
    assert!(
        purged >= acknowledged.purge,
        "round {round}: an acknowledged purge was lost"
    );
    let first = purged.map_or(0, |purged| purged + 1);
    let read = store.read(0..u64::MAX, usize::MAX).unwrap();
    let expected: Vec<_> = (first..last.map_or(0, |last| last + 1))
        .map(entry)
        .collect();
    assert!(
        read == expected,
        "round {round}: entries {first} to {last:?} are not as written"
    );
    let found = store
        .vote()
        .map(|vote| u64::from_le_bytes(vote[..].try_into().unwrap()));
    assert!(
        found >= acknowledged.vote,
        "round {round}: vote {found:?}, {acknowledged:?}"
    );
    assert!(store.committed().map(|at| at.index) <= last);
}

fn survives_kills(engine: &str, rounds: u32) {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = SplitMix64::new(42);
    let mut acknowledged = Acknowledged::default();
    let mut total = 0;
    for round in 0..rounds {
        let child = start(dir.path(), engine);
        // Some children are killed while they are still opening the log.
        let count = match rng.below(10) {
            0 => 0,
            _ => 1 + rng.below(60),
        };
        total += kill_after(child, count, &mut acknowledged);
        check(dir.path(), engine, &acknowledged, round);
    }
    assert!(
        total >= u64::from(rounds),
        "the children wrote too little: {total}"
    );
    println!("{engine}: {rounds} kills, {total} acknowledgements, {acknowledged:?}");
}

#[test]
fn append_engine_survives_kill_9() {
    survives_kills("append", 25);
}

#[test]
fn redb_survives_kill_9() {
    survives_kills("redb", 15);
}

#[cfg(feature = "sled")]
#[test]
fn sled_survives_kill_9() {
    survives_kills("sled", 5);
}

#[test]
#[ignore = "soak"]
fn soak_every_engine_survives_kill_9() {
    survives_kills("append", 250);
    survives_kills("redb", 100);
    #[cfg(feature = "sled")]
    survives_kills("sled", 20);
}
