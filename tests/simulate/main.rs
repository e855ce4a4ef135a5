//! Deterministic simulation testing: complete nodes run on one thread, and one seed determines all
//! timing, requests and faults.
//!
//! | file | purpose |
//! |---|---|
//! | `simulation/` | one run: ticks, clients and faults, then recovery, then the checkers of the fault harness |
//! | `simulation/year/` | a year in the life of a cluster, with the idle time skipped |
//! | `machine/` | a simulated machine: clocks, disks, and a node's process with its own runtime |
//! | `network.rs`, `disk.rs`, `webhook_sink.rs` | the simulated network, storage and receivers |
//! | `workload.rs`, `faults.rs` | generators of client operations and of faults |
//! | `breakage.rs`, `progress_tests.rs` | the progress mode: lasting faults of one node |
//! | `stateful_client_driver.rs` | runs workers, feed consumers and backups |
//! | `backup_restore.rs` | restores those backups |
//! | `scripted_fault_tests.rs`, `delivery_delay_tests.rs` | tests with scripted faults |
//!
//! `just simulate --seeds 500 --seconds 60` starts a long run, and `just simulate --seed 7 --trace`
//! replays one seed with a trace. docs/internals/testing.md says what is simulated and what is not.
//!
//! The simulator does not use turmoil. The product already abstracts its streams, directories and
//! clocks, and the remaining features (dropping a process at any point, pausing or suspending a
//! machine, torn writes) would need as much code on top of turmoil.
#![cfg(tokio_unstable)]

mod backup_restore;
mod breakage;
mod delivery_delay_tests;
mod disk;
mod faults;
mod machine;
mod network;
mod options;
mod progress_tests;
mod scripted_fault_tests;
mod seed_plan;
mod simulation;
mod stateful_client_driver;
mod webhook_sink;
mod workload;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use breakage::Breakage;
use faults::Fault;
use horolog_checkers::{check, clients};
use horolog_test_support::{classify_api_responses, schedule_workload};
use machine::{CrashPoint, EPOCH_US, MAX_CLOCK_LAG_US, STEPS};
use options::Options;
use seed_plan::{Plan, RunOutcome, RunStats};
use simulation::run;

/// Seeds of the default test run. The scheduled CI job tries hundreds of new ones.
const DEFAULT_SEEDS: [u64; 3] = [1, 2, 3];
const DEFAULT_SECONDS: u64 = 8;
/// The exhaustive crash test cuts the power after 0, 1, 2, … disk operations of each kind of write,
/// such as a log append or a checkpoint. This is the upper limit of that count.
const OPERATIONS_MAX: u64 = 16;

/// Runs `plans` on `jobs` threads, and passes each outcome to `each` in order of completion.
fn run_all(plans: Vec<Plan>, jobs: usize, mut each: impl FnMut(RunOutcome) + Send) {
    let next = AtomicU64::new(0);
    let each = Mutex::new(&mut each);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(plan) = plans.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let outcome = run(plan);
                    (each.lock().expect("no thread panicked"))(outcome);
                }
            });
        }
    });
}

fn assert_no_violations(outcome: &RunOutcome) {
    let seed = outcome.seed;
    assert!(
        outcome.violations.is_empty(),
        "{}\nseed {seed} (just simulate --seed {seed} --seconds {} --trace)",
        outcome.violations.join("\n"),
        outcome.seconds
    );
}

/// Runs each plan twice, on two threads, and asserts identical traces: every network and disk
/// write, response, delivery and log entry must occur at the same simulated time.
fn assert_deterministic(plans: Vec<Plan>) {
    for plan in plans {
        let seed = plan.seed;
        let plan = plan.traced();
        let mut both = Vec::new();
        run_all(vec![plan.clone(), plan], 2, |outcome| both.push(outcome));
        let one = &both[0].trace;
        let other = &both[1].trace;
        let first = one
            .lines()
            .zip(other.lines())
            .find(|(one, other)| one != other);
        assert!(one == other, "seed {seed} first differs at {first:#?}");
        assert!(
            one.lines().count() > 100,
            "the trace of seed {seed} is too short"
        );
    }
}

#[test]
fn same_seed_gives_identical_trace() {
    // Simulate 6 s per seed, so that the trace includes faults, which begin after 2.5 s.
    let plans = (1..=3).map(|seed| Plan::random(seed, 6).light().without_checks());
    assert_deterministic(plans.collect());
}

#[test]
fn random_runs_violate_no_invariant() {
    let plans = DEFAULT_SEEDS
        .into_iter()
        .map(|seed| Plan::random(seed, DEFAULT_SECONDS).at_random_limits());
    let mut stats = RunStats::default();
    run_all(plans.collect(), 1, |outcome| {
        assert_no_violations(&outcome);
        stats.add(&outcome.stats);
    });
    println!("{stats:#?}");
    assert!(stats.deliveries > 0 && stats.faults.len() > 2);
    for kind in ["grant", "extend", "settled", "feed", "restore"] {
        assert!(stats.records.contains_key(kind), "no {kind} was checked");
    }
}

/// An isolated node receives a snapshot, and its disk stalls during the installation. Log appends
/// and the state machine must both wait for it (see openraft issue 2116).
#[test]
fn survives_disk_stall_during_snapshot_install() {
    let faults = vec![
        (
            3_000_000,
            5_000_000,
            Fault::Partition(links_of(2), "isolated"),
        ),
        (8_020_000, 3_000_000, Fault::DiskStall(2)),
    ];
    let plan = Plan::random(1, 12).light().with_faults(faults).compacting();
    let outcome = run(&plan);
    assert_no_violations(&outcome);
    let installs = outcome.stats.steps.get("installing a snapshot");
    assert!(installs.is_some(), "{:?}", outcome.stats.steps);
}

/// Short disk stalls must not delay deliveries (invariant I-8 in docs/internals/testing.md). Tasks
/// are triggered through the Raft log ahead of their due time, so the delivering node already has
/// them if all disks stall at that moment. Real disks stall for 30 to 130 ms several times a
/// minute.
#[test]
fn short_disk_stalls_delay_no_delivery() {
    let dues = (4_000..6_000).step_by(25);
    let tasks = dues.map(|ms| workload::healthy_task(EPOCH_US / 1_000 + ms));
    let stalls = (4_000_000..6_000_000).step_by(500_000);
    let stalls =
        stalls.flat_map(|at| (1..=3).map(move |node| (at, 130_000, Fault::DiskStall(node))));
    let plan = Plan::random(1, 7)
        .with_faults(stalls.collect())
        .without_checks();
    let outcome = run(&plan.with_tasks(tasks.collect()));
    // Count only first attempts, because the simulated network occasionally forces a retry.
    let first_attempts = outcome
        .deliveries
        .iter()
        .filter(|delivery| delivery.app == "calm" && delivery.attempt == 1);
    let late = first_attempts
        .map(|delivery| (EPOCH_US + delivery.t_us).saturating_sub(delivery.due_ms * 1_000));
    let late: Vec<u64> = late.collect();
    assert!(
        late.len() == 80 && late.iter().all(|us| *us <= MAX_CLOCK_LAG_US + 5_000),
        "{late:?}"
    );
}

/// Verifies that the simulator detects data loss: if fsync does nothing and all nodes lose power,
/// acknowledged writes are lost.
#[test]
fn detects_data_loss_when_fsync_is_ignored() {
    let all = Fault::Terminate(disk::Termination::PowerLost, vec![1, 2, 3]);
    let plan = Plan::random(1, 7)
        .light()
        .with_faults(vec![(6_000_000, 500_000, all)]);
    assert_no_violations(&run(&plan));
    let outcome = run(&plan.ignoring_fsync());
    assert!(!outcome.violations.is_empty(), "{:?}", outcome.stats);
}

/// Returns the links to and from `node` in a three-node cluster.
fn links_of(node: u64) -> Vec<(u64, u64)> {
    let others = (1..=3).filter(|other| *other != node);
    others
        .flat_map(|other| [(node, other), (other, node)])
        .collect()
}

/// Builds a plan in which a node appends, votes, truncates, purges, writes checkpoints and installs
/// a snapshot. The power fails after `operations` disk operations in `step`.
fn crash_plan(step: &'static str, operations: u64) -> Plan {
    let point = CrashPoint { step, operations };
    // Vary the node, so that it is sometimes the leader and must truncate entries that only it has.
    let node = 1 + operations % 3;
    let faults = vec![
        (
            2_600_000,
            3_000_000,
            Fault::Partition(links_of(node), "isolated"),
        ),
        (5_500_000, 6_000_000, Fault::Crash(node, point)),
    ];
    Plan::random(operations, 12)
        .with_faults(faults)
        .compacting()
}

/// Cuts the power at each disk operation of each kind of durable write, such as an append or a
/// checkpoint.
#[test]
#[ignore = "takes minutes; see `just crash-points`"]
fn the_power_goes_at_every_point() {
    let plans = STEPS
        .iter()
        .flat_map(|step| (0..OPERATIONS_MAX).map(|at| crash_plan(step, at)));
    let jobs = Options::from_env().jobs;
    let mut crashed = BTreeSet::new();
    let mut stats = RunStats::default();
    run_all(plans.collect(), jobs, |outcome| {
        assert_no_violations(&outcome);
        println!("operation {}: {:?}", outcome.seed, outcome.stats.crashes);
        crashed.extend(outcome.stats.crashes.keys().copied());
        stats.add(&outcome.stats);
    });
    println!("{stats:#?}");
    assert_eq!(crashed.len(), STEPS.len(), "{crashed:?}");
}

#[test]
#[ignore = "takes minutes; see `just same-bytes`"]
fn twenty_seeds_give_the_same_bytes() {
    let options = Options::from_env();
    let seeds = options.from..options.from + options.seeds;
    let plans = seeds.map(|seed| Plan::random(seed, options.seconds));
    assert_deterministic(plans.collect());
}

#[test]
#[ignore = "long-running; see `just simulate`"]
fn long() {
    let options = Options::from_env();
    let seeds = options.from..options.from + options.seeds;
    let plans: Vec<Plan> = seeds
        .map(|seed| {
            let plan = Plan {
                trace: options.trace,
                ..Plan::random(seed, options.seconds)
            };
            if options.progress {
                // The probes need no more than a light workload, which is several times cheaper.
                Plan {
                    light: !seed.is_multiple_of(10),
                    ..plan.with_breakage(Breakage::random(seed))
                }
            } else {
                plan.at_random_limits()
            }
        })
        .collect();
    let mut stats = RunStats::default();
    let mut failed = Vec::new();
    let mut done = 0;
    run_all(plans, options.jobs, |outcome| {
        done += 1;
        stats.add(&outcome.stats);
        if options.trace {
            println!("{}", outcome.trace);
        }
        if !outcome.violations.is_empty() {
            println!(
                "seed {}:\n{}\n",
                outcome.seed,
                outcome.violations.join("\n")
            );
            failed.push(outcome.seed);
        }
        if done % 10 == 0 {
            let hours = stats.simulated_us as f64 / 3.6e9;
            println!(
                "{done} seeds, {hours:.2} simulated hours, {} failed",
                failed.len()
            );
        }
    });
    println!("{stats:#?}");
    assert!(failed.is_empty(), "seeds with violations: {failed:?}");
}
