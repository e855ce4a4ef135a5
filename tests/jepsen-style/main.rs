//! Jepsen-style fault-injection harness. It runs a workload against real processes, injects faults,
//! heals the cluster, and checks the recorded history against the documented guarantees.
//!
//! ```text
//! seed ─► plan ─► cluster (processes behind proxies) ◄─ workload ─► history.ndjson
//!           │        │                                  sink ─────► sink.ndjson
//!           └──────► fault, fault, fault … ───────────────────────► faults.ndjson
//!                    heal ─► logs, status ─► checkers ─► verdicts.json, report.html
//! ```
//!
//! A run writes all its artefacts to `jepsen-runs/<seed>`. `workload/recording_http_client.rs`
//! defines when an operation counts as ok, failed or unknown. `runner.rs` also fails a run that
//! tested too little: a fault could not be injected, or a fault or a kind of operation never
//! occurred.
//!
//! * `tests/all --test jepsen-style`: short runs with fixed seeds.
//! * `just jepsen --minutes 60 --seed 7 --nemesis kill,pause`: a long run.
//! * `just age`: a long run in which everything that a cluster stores turns over; see `age/`.
//! * `just seeded-bugs`: checks that the tests catch deliberately injected bugs.

#![allow(clippy::disallowed_methods)] // The harness has no injected clock, so it reads the system clock.

mod access;
mod age;
mod checker_tests;
mod fault;
mod fault_plan;
mod history_recorder;
mod host_stall_monitor;
mod ledger_of_runs;
mod loop_device_disk;
mod network_namespaces;
mod options;
mod recovery_check;
mod report;
mod rng;
mod runner;
mod seeded_bug_trials;
mod signatures;
mod stateful_client_driver;
mod tcp_proxy;
mod test_cluster;
mod webhook_sink;
mod workload;

use std::panic::{AssertUnwindSafe, catch_unwind};

use fault_plan::Plan;
use horolog_checkers::{check, clients};
use horolog_test_support as support;
use options::Options;

/// Environment variable that holds the options of a long run.
const OPTIONS_VAR: &str = "JEPSEN";

/// Runs `options.runs` consecutive seeds, and reports all failures at the end.
#[track_caller]
fn run_seeds(options: Options) {
    let seeds = options.seed..options.seed.saturating_add(options.runs);
    let failed = seeds.filter_map(|seed| {
        run_seed(Options {
            seed,
            ..options.clone()
        })
        .err()
    });
    let failed: Vec<String> = failed.collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

fn run_seed(options: Options) -> Result<(), String> {
    let plan = Plan::new(options);
    println!(
        "--- {}: just jepsen {}",
        ledger_of_runs::tested_build(),
        plan.options.to_args()
    );
    let run = || runner::run(&plan);
    let outcome = catch_unwind(AssertUnwindSafe(run)).map_err(|_| {
        ledger_of_runs::append_aborted(&plan);
        format!("seed {} aborted", plan.options.seed)
    })?;
    for verdict in &outcome.verdicts {
        let status = match (verdict.ok, verdict.undecided) {
            (true, 0) => "ok       ",
            (true, _) => "undecided",
            (false, _) => "FAILED   ",
        };
        let undecided = match verdict.undecided {
            0 => String::new(),
            n => format!(" ({n} undecided)"),
        };
        println!("{status} {}{undecided}: {}", verdict.name, verdict.text);
    }
    let page = outcome.dir.join("report.html");
    println!("--- {}", page.display());
    if outcome.is_ok() {
        Ok(())
    } else {
        // A CI log may keep only the start of a panic message, and never keeps the report.
        let failed = outcome.verdicts.iter().filter(|verdict| !verdict.ok);
        let failed: Vec<String> = failed
            .map(|verdict| format!("{}: {}", verdict.name, verdict.text))
            .collect();
        Err(format!(
            "seed {} failed; see {}; to reproduce: {}\n{}",
            plan.options.seed,
            page.display(),
            outcome.repro_command,
            failed.join("\n")
        ))
    }
}

fn run_fixed(text: &str) {
    run_seeds(Options::parse(text, 1).unwrap());
}

/// Fault families of the storage and clock test.
const STORAGE_FAMILIES: [&str; 7] = [
    "bitrot",
    "disk",
    "full-disk",
    "files",
    "power",
    "restart",
    "clock",
];

#[test]
fn survives_storage_and_clock_faults() {
    run_fixed(&format!(
        "--seconds 0 --seed 3 --nemesis {}",
        STORAGE_FAMILIES.join(",")
    ));
}

/// Injects one fault of each family that the other two fixed-seed tests in this file do not cover.
#[test]
fn survives_network_load_and_membership_faults() {
    let is_covered_elsewhere =
        |f: &&str| STORAGE_FAMILIES.contains(f) || ["snapshot", fault::NETNS, "kill"].contains(f);
    let families: Vec<&str> = fault::families()
        .filter(|f| !is_covered_elsewhere(f))
        .collect();
    run_fixed(&format!(
        "--seconds 0 --seed 1 --nemesis {}",
        families.join(",")
    ));
}

/// Purges the log aggressively, so that a lagging node needs a snapshot. Nodes run in network
/// namespaces, with real packet loss and with authentication enabled.
#[test]
fn survives_snapshots_and_packet_loss() {
    run_fixed("--seconds 0 --seed 2 --nemesis snapshot,netns,kill");
}

/// An ageing run that is too short to compare figures, but in which retention purges tasks.
#[test]
fn survives_short_retention() {
    if age::can_run() {
        run_fixed("--age --seconds 0 --seed 4");
    }
}

/// Prints the totals of all recorded runs.
#[test]
#[ignore = "prints a report; see `just jepsen-ledger`"]
fn sums() {
    print!(
        "{}",
        ledger_of_runs::LedgerTotals::from_rows(&ledger_of_runs::rows()).to_markdown()
    );
}

/// Reruns the checkers on the directory of an earlier run: `JEPSEN_FOLDER=jepsen-runs/7`.
#[test]
#[ignore = "checks the run directory in JEPSEN_FOLDER"]
fn again() {
    let folder = std::env::var("JEPSEN_FOLDER").expect("JEPSEN_FOLDER must name a run directory");
    let verdicts = check::check(folder.as_ref(), check::Clock::Real);
    let failed = verdicts.iter().filter(|verdict| !verdict.ok).count();
    for verdict in verdicts {
        println!("{} {}: {}", verdict.ok, verdict.name, verdict.text);
    }
    assert_eq!(failed, 0, "number of failed checkers");
}

/// Runs with options from the environment: `JEPSEN="--minutes 60 --seed 7 --nemesis kill,pause"`.
#[test]
#[ignore = "long-running; see `just jepsen`"]
fn long() {
    let args = std::env::var(OPTIONS_VAR).unwrap_or_default();
    let seed = support::now_us();
    run_seeds(Options::parse(&args, seed).unwrap_or_else(|error| panic!("{OPTIONS_VAR}: {error}")));
}

/// Prints which test catches each seeded bug; see `seeded_bug_trials.rs` and `just seeded-bugs`.
#[test]
#[ignore = "injects bugs into the product and takes an hour"]
fn seeded_bugs() {
    seeded_bug_trials::print_table(
        &std::env::var(seeded_bug_trials::SELECTION_VAR).unwrap_or_default(),
    );
}
