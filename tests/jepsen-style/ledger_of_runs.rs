//! Keeps a summary of every fault-injection test run, and computes totals over them. The summaries
//! are in `ledger.ndjson`, next to the runs' directories: one line per run, including failed runs.

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use crate::fault::FAULTS;
use crate::fault_plan::Plan;
use crate::history_recorder;
use crate::support::node_process::binary;

/// Environment variable that names the commit of the tested binary, for a binary that is older than
/// the checkout.
const COMMIT_VAR: &str = "JEPSEN_COMMIT";
/// Number of hex digits of the binary's hash that identify a build.
const HASH_DIGITS: usize = 16;
/// Each kind of fault should have been injected at least this many times, summed over all recorded
/// test runs.
const FAULTS_WANTED: u64 = 20;
/// Each kind of client operation should have completed at least this many times, summed over all
/// recorded test runs.
const OPERATIONS_WANTED: u64 = 1_000;

fn path() -> PathBuf {
    history_recorder::runs_dir().join("ledger.ndjson")
}

/// Appends a run's summary to `ledger.ndjson`.
pub fn append(line: &Value) {
    let ledger = fs::File::options().create(true).append(true).open(path());
    // Use a single write, so that lines of concurrent runs do not interleave.
    let written = ledger.and_then(|mut ledger| ledger.write_all(format!("{line}\n").as_bytes()));
    written.expect("failed to append to the ledger");
}

/// Records a run that aborted before any verdict as failed.
pub fn append_aborted(plan: &Plan) {
    append(&json!({
        "seed": plan.options.seed, "options": plan.options.to_args(), "ok": false,
        "commit": tested_build(), "checkout": checkout(), "seconds": 0, "undecided": 0, "violations": ["aborted"],
        "faults": {}, "operations": {},
    }));
}

/// Identifies the tested build: the commit in `JEPSEN_COMMIT` if set, otherwise the hash of the
/// binary. The checkout cannot identify it, because it may have changed since the build.
pub fn tested_build() -> String {
    static TESTED: OnceLock<String> = OnceLock::new();
    let hashed = || {
        let program = binary().get_program().to_owned();
        let bytes = fs::read(&program).unwrap_or_else(|e| panic!("{program:?}: {e}"));
        let hash = blake3::hash(&bytes).to_hex();
        format!("binary {}", &hash[..HASH_DIGITS])
    };
    let from_env = || std::env::var(COMMIT_VAR).ok();
    TESTED
        .get_or_init(|| from_env().unwrap_or_else(hashed))
        .clone()
}

/// Returns the git commit of the harness's checkout, with `+` appended if it has uncommitted
/// changes.
pub fn checkout() -> String {
    let git = |args: &[&str]| {
        let out = Command::new("git")
            .args(["-C", env!("CARGO_MANIFEST_DIR")])
            .args(args)
            .output();
        out.map(|out| String::from_utf8_lossy(&out.stdout).trim().to_owned())
            .unwrap_or_default()
    };
    let changed = if git(&["status", "--porcelain", "--untracked-files=no"]).is_empty() {
        ""
    } else {
        "+"
    };
    format!("{}{changed}", git(&["rev-parse", "--short=10", "HEAD"]))
}

/// Reads the summaries of all recorded runs.
pub fn rows() -> Vec<Value> {
    if path().exists() {
        history_recorder::read(&path())
    } else {
        Vec::new()
    }
}

/// Completion counts of one kind of operation.
#[derive(Default, Clone, Copy)]
struct CompletionCounts {
    ok: u64,
    fail: u64,
    unknown: u64,
}

/// Totals over all recorded runs. Faults, operations and time count only runs that passed.
#[derive(Default)]
pub struct LedgerTotals {
    runs: u64,
    /// Number of runs that name no git commit, which are excluded from all totals.
    without_commit: u64,
    failed: Vec<String>,
    seeds: BTreeSet<u64>,
    seconds: u64,
    checked: u64,
    undecided: u64,
    faults: BTreeMap<String, u64>,
    operations: BTreeMap<String, CompletionCounts>,
    commits: BTreeMap<String, u64>,
}

impl LedgerTotals {
    pub fn from_rows(rows: &[Value]) -> LedgerTotals {
        let mut totals = LedgerTotals::default();
        let number = |value: &Value| value.as_u64().unwrap_or(0);
        for row in rows {
            let Some(commit) = row["commit"].as_str() else {
                totals.without_commit += 1;
                continue;
            };
            totals.runs += 1;
            if row["ok"] != true {
                let resolution = row["became"].as_str().unwrap_or("not investigated yet");
                totals.failed.push(format!(
                    "seed {} at {commit}: {}: {resolution}",
                    row["seed"], row["violations"]
                ));
                continue;
            }
            totals.seeds.insert(number(&row["seed"]));
            totals.seconds += number(&row["seconds"]);
            totals.checked += number(&row["checked"]);
            totals.undecided += number(&row["undecided"]);
            *totals.commits.entry(commit.to_owned()).or_default() += 1;
            for (name, times) in row["faults"].as_object().into_iter().flatten() {
                *totals.faults.entry(name.clone()).or_default() += number(times);
            }
            for (f, counts) in row["operations"].as_object().into_iter().flatten() {
                let sum = totals.operations.entry(f.clone()).or_default();
                sum.ok += number(&counts["ok"]);
                sum.fail += number(&counts["fail"]);
                sum.unknown += number(&counts["unknown"]);
            }
        }
        for kind in FAULTS {
            totals.faults.entry(kind.name()).or_default();
        }
        totals
    }

    /// Renders the totals as Markdown.
    pub fn to_markdown(&self) -> String {
        let mut text = format!(
            "{:.2} hours in {} runs that passed, {} seeds; {} facts checked, {} undecided (not \
             counted as checked); {} runs failed.\n\n| fault | times |\n|---|---|\n",
            self.seconds as f64 / 3_600.0,
            self.runs - self.failed.len() as u64,
            self.seeds.len(),
            self.checked,
            self.undecided,
            self.failed.len(),
        );
        let few = |n: u64, wanted: u64| if n < wanted { " (too few)" } else { "" };
        for (name, times) in &self.faults {
            let _ = writeln!(text, "| {name} | {times}{} |", few(*times, FAULTS_WANTED));
        }
        text.push_str("\n| operation | ok | fail | unknown |\n|---|---|---|---|\n");
        for (f, counts) in &self.operations {
            let few = few(counts.ok + counts.fail, OPERATIONS_WANTED);
            let CompletionCounts { ok, fail, unknown } = counts;
            let _ = writeln!(text, "| {f}{few} | {ok} | {fail} | {unknown} |");
        }
        text.push_str("\n| commit or binary | runs that passed |\n|---|---|\n");
        for (commit, runs) in &self.commits {
            let _ = writeln!(text, "| {commit} | {runs} |");
        }
        if self.without_commit > 0 {
            let _ = writeln!(
                text,
                "\nNot counted: {} rows without a commit.",
                self.without_commit
            );
        }
        for failed in &self.failed {
            let _ = writeln!(text, "\nFailed: {failed}");
        }
        text
    }
}

#[test]
fn totals_count_passed_runs_and_list_failures() {
    let row = |seed: u64, ok: bool| {
        json!({
            "seed": seed, "ok": ok, "seconds": 1800, "checked": 10, "undecided": 1,
            "commit": "abc", "violations": [], "faults": { "kill/one": 15 },
            "operations": { "submit": { "ok": 600, "fail": 1, "unknown": 2 } },
        })
    };
    let totals =
        LedgerTotals::from_rows(&[row(1, true), row(2, true), row(2, true), row(3, false)]);
    let text = totals.to_markdown();
    for expected in [
        "1.50 hours in 3 runs that passed, 2 seeds; 30 facts checked, 3 undecided",
        "1 runs failed",
        "| kill/one | 45 |",
        "| pause/any | 0 (too few) |",
        "| submit | 1800 | 3 | 6 |",
        "| commit or binary | runs that passed |",
        "| abc | 3 |",
        "Failed: seed 3 at abc",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let mut without_commit = row(4, true);
    without_commit["commit"] = Value::Null;
    let few = LedgerTotals::from_rows(&[row(1, true), without_commit]).to_markdown();
    assert!(few.contains("0.50 hours") && few.contains("Not counted: 1 rows"));
    assert!(few.contains("kill/one | 15 (too few)") && few.contains("submit (too few)"));
}

#[test]
fn build_is_identified_by_binary_not_checkout() {
    let build = tested_build();
    let from_env = std::env::var(COMMIT_VAR).unwrap_or_default();
    assert!(build == from_env || build.starts_with("binary ") && build.len() == 7 + HASH_DIGITS);
    assert_ne!(build, checkout());
}
