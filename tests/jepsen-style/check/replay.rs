//! Merges the logs of all nodes and applies the result to the reference model.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::Findings;
use super::json_helpers::timestamp_ms;
use super::model::{EntryInfo, Model};
use super::recorded_run::{LogLine, RecordedRun};

/// The result of replaying the merged log on the reference model.
#[derive(Default)]
pub struct ReplayedLog {
    pub model: Model,
    /// The last committed index that was applied, or 0 if the log could not be replayed.
    pub last_index: u64,
    /// The leader's wall clock in the last entry, in milliseconds.
    pub last_now: u64,
    /// Task counts by stage, at each index for which a node reported statistics.
    pub counts: BTreeMap<u64, BTreeMap<&'static str, u64>>,
    /// Violations in the logs themselves, such as gaps or divergence.
    pub findings: Findings,
}

/// Checks that the nodes' logs agree where they overlap, merges them, and replays the result.
pub fn replay(run: &RecordedRun) -> ReplayedLog {
    let mut replayed = ReplayedLog::default();
    replayed.model.capacities = run.capacities;
    let committed = committed_index(run);
    let entries = merge_logs(run, committed, &mut replayed.findings);
    let first = entries.keys().next().copied().unwrap_or(0);
    let has_batches = |lines: &&[LogLine]| lines.iter().any(|line| line.text.contains("\"event\""));
    if first > 1 || entries.is_empty() {
        replayed.findings.undecided(|| {
            if entries.is_empty() {
                "no log was exported".into()
            } else {
                format!("the logs begin at {first}: earlier entries were purged")
            }
        });
        // Without the log, any purge that was not rejected may have taken effect.
        let purges = (run.ops.iter()).filter(|op| op.f == "purge" && !op.definitely_failed());
        replayed
            .model
            .purged
            .extend(purges.filter_map(|op| Some((op.key.clone()?, Default::default()))));
        return replayed;
    }
    let wanted: Vec<u64> = run.status.values().filter_map(stats_index).collect();
    let mut previous = (first.saturating_sub(1), 0, 0);
    for (index, lines) in entries {
        let (last, term, stamp) = previous;
        let findings = &mut replayed.findings;
        findings.check(index == last + 1 || index == first, || {
            format!("I-26: the logs have a gap before index {index}")
        });
        findings.check(lines[0].term >= term, || {
            format!("I-26: the term decreases at index {index}")
        });
        let new_stamp = if has_batches(&lines) {
            apply_entry(&mut replayed, index, lines)
        } else {
            stamp
        };
        replayed.findings.check(new_stamp >= stamp, || {
            format!("I-10: the stamp at index {index} goes back from {stamp} to {new_stamp}")
        });
        previous = (index, lines[0].term, new_stamp);
        replayed.last_index = index;
        for at in wanted.iter().filter(|at| **at == index) {
            replayed.counts.insert(*at, replayed.model.counts(None));
        }
    }
    if run.faults.iter().any(|f| f.family.contains("clock")) {
        // The leader's clock does not tell when a task was purged.
        for purge in replayed.model.purged.values_mut() {
            purge.after_us = 0;
        }
    }
    replayed
}

/// Applies the events of one entry and returns its log timestamp.
fn apply_entry(replayed: &mut ReplayedLog, index: u64, lines: &[LogLine]) -> u64 {
    let mut stamp = 0;
    // Parsing cannot fail here: the same lines were parsed when the run was loaded.
    let parse = |line: &LogLine| serde_json::from_str(&line.text).unwrap_or_default();
    let values: Vec<Value> = lines.iter().map(parse).collect();
    let always_counts = !replayed.model.has_work_items();
    let triggers = values.iter().filter(|value| {
        value["kind"] == "triggerflows" && (always_counts || value["event"]["max_timeouts"] != 0)
    });
    if let Some(until) = triggers
        .filter_map(|value| timestamp_ms(&value["event"]["until"]))
        .max()
    {
        replayed.model.move_watermark(until);
    }
    for value in &values {
        let at = timestamp_ms(&value["stamp"]);
        let now = timestamp_ms(&value["now"]);
        let (Some(at), Some(now)) = (at, now) else {
            replayed
                .findings
                .violation(format!("index {index}: an event without stamp or now"));
            continue;
        };
        stamp = at;
        replayed.last_now = now;
        let kind = value["kind"].as_str().unwrap_or_default();
        replayed
            .model
            .apply(kind, EntryInfo { index, now }, &value["event"]);
    }
    replayed.model.finish_entry();
    stamp
}

fn stats_index(status: &Value) -> Option<u64> {
    status["stats"]["index"].as_u64()
}

/// Returns the highest index that any node reports as applied, or 0 if there is no report.
fn committed_index(run: &RecordedRun) -> u64 {
    let nodes = run
        .status
        .values()
        .filter_map(|status| status["cluster"]["nodes"].as_array());
    let applied = nodes.flatten().filter_map(|n| n["last_applied"].as_u64());
    let counted = run.status.values().filter_map(stats_index);
    applied.chain(counted).max().unwrap_or(0)
}

/// Merges all logs. Entries at a committed index, or with the same index and term, must be
/// identical. Entries beyond `committed` are included as long as a majority of the nodes has them.
fn merge_logs<'a>(
    run: &'a RecordedRun,
    committed: u64,
    findings: &mut Findings,
) -> BTreeMap<u64, &'a [LogLine]> {
    let mut variants: BTreeMap<u64, Vec<EntryVariant<'a>>> = BTreeMap::new();
    for (node, log) in &run.logs {
        for lines in log.chunk_by(|a, b| a.index == b.index) {
            let all = variants.entry(lines[0].index).or_default();
            match all.iter_mut().find(|variant| variant.matches(lines)) {
                Some(variant) => variant.nodes.push(*node),
                None => all.push(EntryVariant {
                    lines,
                    nodes: vec![*node],
                }),
            }
        }
    }
    let mut merged = BTreeMap::new();
    for (index, all) in variants {
        let terms: BTreeSet<u64> = all.iter().map(|v| v.lines[0].term).collect();
        let same_term = terms.len() < all.len();
        let must_agree = index <= committed || same_term;
        findings.check(all.len() == 1 || !must_agree, || {
            let descriptions = all
                .iter()
                .map(|v| format!("nodes {:?}: {}", v.nodes, v.lines[0].text));
            let descriptions: Vec<String> = descriptions.collect();
            format!(
                "I-26: different entries at index {index}: {}",
                descriptions.join(" / ")
            )
        });
        let most_common = all.into_iter().max_by_key(|variant| variant.nodes.len());
        let Some(most_common) =
            most_common.filter(|v| index <= committed || v.nodes.len() * 2 > run.logs.len())
        else {
            break;
        };
        merged.insert(index, most_common.lines);
    }
    merged
}

/// A log entry, and the nodes that store it. Nodes whose logs differ at an index give several
/// variants for that index.
struct EntryVariant<'a> {
    lines: &'a [LogLine],
    nodes: Vec<u64>,
}

impl EntryVariant<'_> {
    fn matches(&self, lines: &[LogLine]) -> bool {
        self.lines
            .iter()
            .map(|l| &l.text)
            .eq(lines.iter().map(|l| &l.text))
    }
}
