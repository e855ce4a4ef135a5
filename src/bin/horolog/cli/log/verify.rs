//! `horolog log verify`: checks every file of a data directory and replays the log.

use anyhow::{Result, anyhow};
use std::collections::BTreeMap;
use std::path::Path;

use super::{StoppedNode, for_each_entry};
use crate::cli::output::{plural, print_note};
use horolog::feed;
use horolog::log::{Entry, LogEntryKind, LogStore};
use horolog::model::limits::HASH_EVERY;
use horolog::model::{LogBatch, Time};
use horolog::state::{
    IntegrityReport, MemoryStore, RedbStore, State, StateHash, verify_store_in_stages,
};

/// Returns all problems found in the directory.
pub(super) fn verify(node: &StoppedNode) -> Vec<String> {
    let mut findings = Vec::new();
    let mut purged = None;
    match &node.log {
        Ok(log) => {
            purged = log.bounds().purged.map(|purged| purged.index);
            let mut entries = 0;
            if let Err(error) = check_log(log, &mut entries, &mut findings) {
                findings.push(format!("log: {error:#}"));
            }
            print_note(&format!("log: {} read", plural(entries, "entry")));
        }
        Err(fault) => findings.push(format!("log: {fault}")),
    }
    report_leftovers(&node.dir.join("state"));
    let store = node.store_path();
    let mut checkpoint = 0;
    if !store.exists() {
        if purged.is_some() {
            findings
                .push("store: missing, and the log needed to rebuild it has been purged".into());
        }
    } else {
        match verify_store_in_stages(&store, print_checksum_summary) {
            Ok(checked) => {
                let found = checked.findings.iter();
                findings.extend(found.map(|finding| format!("store: {finding}")));
                print_store_summary(&checked);
                checkpoint = checked.index.unwrap_or(0);
                if checkpoint < purged.unwrap_or(0) {
                    findings.push("store: the log after its checkpoint has been purged".into());
                }
            }
            Err(fault) => findings.push(format!("store: {fault}")),
        }
    }
    if findings.is_empty()
        && let Err(error) = node.check()
    {
        findings.push(format!("directory: {error}"));
    }
    match &node.log {
        Ok(log) if findings.is_empty() => {
            if let Err(error) = replay(log, &store, &mut findings) {
                findings.push(format!("replay: {error:#}"));
            }
        }
        _ => print_note("replay: skipped, because files are corrupt"),
    }
    match feed::verify(&node.dir.join("feed"), checkpoint) {
        Ok(losses) => findings.extend(losses.iter().map(|loss| {
            format!("feed: {loss}; this loses feed events, but does not prevent a start")
        })),
        Err(error) => findings.push(format!("feed: {error}")),
    }
    findings
}

fn print_checksum_summary(findings: &[String]) {
    match findings.first() {
        None => print_note("store: all checksums match"),
        Some(first) => print_note(&format!("store: {first}")),
    }
    print_note("store: checking the rows against each other, which takes much longer");
}

fn print_store_summary(checked: &IntegrityReport) {
    print_note(&format!(
        "store: {}, {}, {} awaiting a task, {} at log index {}",
        plural(checked.tasks, "task"),
        plural(checked.history, "history row"),
        plural(checked.marks, "completion report"),
        plural(checked.archived, "purged task"),
        checked.index.unwrap_or(0)
    ));
}

/// Reports files left by interrupted snapshots. A node deletes them when it starts.
fn report_leftovers(state: &Path) {
    for entry in std::fs::read_dir(state).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.ends_with(".part") || name.ends_with(".installing") {
            print_note(&format!(
                "state/{name}: left by an interrupted snapshot, migration or compaction; the node \
                 deletes it when it starts"
            ));
        }
    }
}

/// Checks the ordering and decodes the events of every entry. Reading an entry verifies its
/// checksum and index.
fn check_log(log: &LogStore, entries: &mut u64, findings: &mut Vec<String>) -> Result<()> {
    let mut term = 0;
    let mut stamp = Time(0);
    for_each_entry(log, 0, u64::MAX, &mut |entry| {
        *entries += 1;
        let index = entry.at.index;
        if entry.at.term < term {
            findings.push(format!(
                "log: entry {index}: its term is lower than that of the previous entry"
            ));
        }
        term = entry.at.term;
        if entry.kind == LogEntryKind::Batch {
            match LogBatch::decode(&entry.payload) {
                Ok(batch) if batch.stamp < stamp => {
                    findings.push(format!(
                        "log: entry {index}: its timestamp is earlier than that of the previous \
                         entry"
                    ));
                }
                Ok(batch) => stamp = batch.stamp,
                Err(error) => findings.push(format!("log: entry {index}: {error}")),
            }
        }
        Ok(())
    })
}

/// Replays the log in memory from the checkpoint and, if nothing has been purged, also from the
/// start. Both replays must produce the state hashes that the node recorded.
fn replay(log: &LogStore, store: &Path, findings: &mut Vec<String>) -> Result<()> {
    let mut from_checkpoint = if store.exists() {
        State::open(Box::new(RedbStore::open(store)?))?.0
    } else {
        State::new(Box::new(MemoryStore::default()))
    };
    let checkpoint = from_checkpoint.applied();
    let mut expected: BTreeMap<u64, StateHash> = from_checkpoint.hashes().collect();
    expected.insert(checkpoint, from_checkpoint.hash());
    let is_unpurged = log.bounds().purged.is_none();
    let mut from_start = is_unpurged.then(|| State::new(Box::new(MemoryStore::default())));
    // Also replay uncommitted entries, because the node may still commit them after a restart.
    let end = log.bounds().last.map_or(0, |at| at.index).max(checkpoint);
    let mut replayed = 0_u64;
    let mut compared = 0_u64;
    for_each_entry(log, 0, end + 1, &mut |entry| {
        let index = entry.at.index;
        if index > checkpoint {
            apply_entry(&mut from_checkpoint, &entry)?;
            replayed += 1;
            if index.is_multiple_of(HASH_EVERY) || index == end {
                expected.insert(index, from_checkpoint.hash());
            }
        }
        let Some(from_start) = &mut from_start else {
            return Ok(());
        };
        apply_entry(from_start, &entry)?;
        if let Some(expected) = expected.get(&index) {
            compared += 1;
            let hash = from_start.hash();
            if hash != *expected {
                findings.push(format!(
                    "replay: at log index {index} the state hash is {hash} when replayed from \
                     the start, but {expected} from the checkpoint at {checkpoint}: the \
                     checkpoint or the log was changed"
                ));
            }
        }
        Ok(())
    })?;
    let full_replay_note = if is_unpurged {
        format!(
            "; a replay from the start matches at {}",
            plural(compared, "log position")
        )
    } else {
        "; not replayed from the start, because the earlier log has been purged".to_owned()
    };
    let replayed = plural(replayed, "entry");
    print_note(&format!(
        "replay: {replayed} after the checkpoint at {checkpoint}: state hash {} at \
         {}{full_replay_note}",
        from_checkpoint.hash(),
        from_checkpoint.applied()
    ));
    Ok(())
}

fn apply_entry(state: &mut State, entry: &Entry) -> Result<()> {
    let index = entry.at.index;
    if entry.kind != LogEntryKind::Batch {
        state.advance(index);
        return Ok(());
    }
    let failed = |e: &dyn std::fmt::Display| anyhow!("entry {index}: {e}");
    let batch = LogBatch::decode(&entry.payload).map_err(|e| failed(&e))?;
    state.prepare(&batch).map_err(|e| failed(&e))?;
    state.apply(index, batch, &mut Vec::new());
    Ok(())
}
