//! `horolog bench failover` (`S9` in reports): how long deliveries pause when the leader is lost.
//!
//! Tasks are submitted in advance and become due at an even rate. Then the leader is killed or
//! paused, or transfers leadership. The receiver measures the longest gap between deliveries, and
//! the maximum lateness, which is that of a task on the lost node. Every task must arrive.

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use rustix::process::Signal;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::BenchRun;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::histogram::{LatencyHistogram, new_histogram, record_duration};
use crate::cli::bench::leader_fault::LeaderFault;
use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::wait::{poll_until, sleep_until};
use crate::cli::block_on;
use crate::cli::output::plural;
use horolog::raft::TimingProfile;

/// Default rate at which tasks become due, per second.
const RATE: f64 = 1_000.0;
/// Time from the first submit to the first due time. All submits must complete within it.
const LEAD_TIME: Duration = Duration::from_secs(2);
/// Time from the first due time to the last.
const DUE_PERIOD: Duration = Duration::from_secs(6);
/// The earliest and latest time at which the leader is disrupted, measured from when the first task
/// is due.
const FAULT_WINDOW: (Duration, Duration) =
    (Duration::from_millis(500), Duration::from_millis(1_500));
/// How long a leader is paused.
const PAUSE: Duration = Duration::from_secs(5);
/// A task that arrives later than this counts as lost.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(90);
/// Time allowed for every node to own shards again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// Goals for the median and maximum gap between deliveries when `raft.timing` is `fast`.
const GOAL_FAST: (Duration, Duration) = (Duration::from_millis(700), Duration::from_millis(1_500));
/// Goals for the median and maximum lateness of a round's latest task, when the leader is killed
/// and `raft.timing` is unset.
const GOAL_DEFAULT: (Duration, Duration) =
    (Duration::from_millis(1_500), Duration::from_millis(2_500));
/// The value of `--timing` that leaves `raft.timing` unset.
const DEFAULT_TIMING: &str = "default";
/// Goal for the median delivery gap during a leadership transfer.
const GOAL_TRANSFER: Duration = Duration::from_millis(50);

/// Accumulated results of all rounds of one fault.
struct FaultTrial {
    fault: LeaderFault,
    sink: BenchReceiver,
    accounting: TaskAccounting,
    numbers: Arc<AtomicU64>,
    /// Number of rejected leadership transfers.
    rejected: u32,
    gaps: LatencyHistogram,
    max_lateness: LatencyHistogram,
}

/// Measures each kind of leader fault with each value of `raft.timing`.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let timings = bench.args.timing.clone();
    for name in &timings {
        ensure!(
            name == DEFAULT_TIMING || TimingProfile::parse(name).is_some(),
            "--timing {name}: expected `{DEFAULT_TIMING}` or a value of the setting raft.timing"
        );
    }
    let faults = match &bench.args.fault[..] {
        [] => LeaderFault::value_variants().to_vec(),
        values => values.to_vec(),
    };
    bench.progress.add_steps(timings.len() * faults.len());
    for timing in timings {
        block_on(measure(bench, &timing, &faults))?;
    }
    Ok(())
}

async fn measure(bench: &mut BenchRun, timing: &str, all: &[LeaderFault]) -> Result<()> {
    let setting = (timing != DEFAULT_TIMING).then(|| ("HOROLOG_RAFT_TIMING", timing.to_owned()));
    let mut target = bench.cluster(3, Vec::from_iter(setting)).await?;
    for &fault in all {
        let label = format!("{}, timing {timing}", fault.name());
        bench.progress.step(&label);
        run_trial(bench, &mut target, fault, &label).await?;
    }
    target.stop().await;
    Ok(())
}

/// Injects one kind of fault for the configured number of rounds.
async fn run_trial(
    bench: &mut BenchRun,
    target: &mut BenchCluster,
    fault: LeaderFault,
    label: &str,
) -> Result<()> {
    let mut trial = FaultTrial {
        fault,
        sink: BenchReceiver::start()?,
        accounting: TaskAccounting::new(
            &bench.unique_app(&label.replace(", ", " ").replace(' ', "-")),
        ),
        numbers: Arc::default(),
        rejected: 0,
        gaps: new_histogram(),
        max_lateness: new_histogram(),
    };
    let rounds = bench.args.rounds;
    let rate = bench.rate(RATE);
    for round in 0..rounds {
        wait_until_healthy(target).await?;
        let fraction = f64::from(round) / f64::from(rounds);
        let fault_at =
            LEAD_TIME + FAULT_WINDOW.0 + (FAULT_WINDOW.1 - FAULT_WINDOW.0).mul_f64(fraction);
        trial.run_round(target, fault_at, rate).await?;
    }
    target.wait_ready().await?;
    let accounting = &trial.accounting;
    target
        .wait_until_done(&accounting.app, accounting.submitted, ARRIVAL_TIMEOUT)
        .await?;
    trial.report(bench, target, label).await
}

impl FaultTrial {
    /// Runs one round: submits tasks and injects the fault while they become due.
    async fn run_round(
        &mut self,
        target: &mut BenchCluster,
        fault_at: Duration,
        rate: f64,
    ) -> Result<()> {
        let begin = Instant::now();
        let due = DueTimes::Between {
            from: LEAD_TIME.as_millis() as u64,
            to: (LEAD_TIME + DUE_PERIOD).as_millis() as u64,
        };
        let load = Load {
            numbers: self.numbers.clone(),
            ..target.load(&self.accounting.app, &self.sink.url()).due(due)
        };
        let load = load.fill((rate * DUE_PERIOD.as_secs_f64()) as u64, LEAD_TIME);
        self.accounting.add_load(&load.run().await?);
        ensure!(
            begin.elapsed() < LEAD_TIME,
            "the machine is too slow: the submits of a round took more than {LEAD_TIME:?}"
        );
        sleep_until(begin + fault_at).await;
        let leader = target.leader().await?;
        self.sink.start_window();
        match self.fault {
            LeaderFault::Kill => target.kill(leader).await?,
            LeaderFault::Pause => target.signal(leader, Signal::STOP)?,
            // If the cluster rejects the leadership transfer, count that and still measure the gap
            // between deliveries.
            LeaderFault::Move => {
                self.rejected += u32::from(target.transfer_leadership().await.is_err())
            }
        }
        if self.fault == LeaderFault::Pause {
            sleep_until(begin + fault_at + PAUSE).await;
            target.signal(leader, Signal::CONT)?;
        }
        let remaining = (LEAD_TIME + DUE_PERIOD + ARRIVAL_TIMEOUT).saturating_sub(begin.elapsed());
        let submitted = self.accounting.submitted;
        ensure!(
            self.sink.wait_for_tasks(submitted, remaining).await,
            "{}: only {} of {submitted} tasks have arrived within {ARRIVAL_TIMEOUT:?}",
            self.fault.name(),
            self.sink.tasks()
        );
        let window = self.sink.window();
        record_duration(&mut self.gaps, window.max_gap);
        record_duration(&mut self.max_lateness, window.max_lateness);
        if self.fault == LeaderFault::Kill {
            target.restart(leader)?;
        }
        Ok(())
    }

    async fn report(
        mut self,
        bench: &mut BenchRun,
        target: &BenchCluster,
        label: &str,
    ) -> Result<()> {
        let (median, worst) = median_and_worst(&self.gaps);
        let rounds = bench.args.rounds;
        let rejected = match self.rejected {
            0 => String::new(),
            rejected => format!(" ({rejected} rejected)"),
        };
        let text = format!(
            "{label}, {}{rejected}: longest gap between deliveries",
            plural(rounds, "round")
        );
        let mut figure = Measurement::new("S9", text)
            .latency(&self.gaps)
            .durability(target.durability());
        if self.fault == LeaderFault::Move {
            figure = figure.goal("median ≤ 50 ms", median <= GOAL_TRANSFER);
        } else if label.ends_with("fast") {
            let met = median <= GOAL_FAST.0 && worst <= GOAL_FAST.1;
            figure = figure.goal("median ≤ 0.7 s, worst ≤ 1.5 s", met);
        }
        bench.report.add(figure);
        let mut figure = Measurement::new("S9", format!("{label}: maximum lateness"))
            .latency(&self.max_lateness);
        if self.fault == LeaderFault::Kill && label.ends_with(DEFAULT_TIMING) {
            let (median, worst) = median_and_worst(&self.max_lateness);
            let met = median <= GOAL_DEFAULT.0 && worst <= GOAL_DEFAULT.1;
            figure = figure.goal("median ≤ 1.5 s, worst ≤ 2.5 s", met);
        }
        bench.report.add(figure);
        bench.report.add_chart(
            format!("{label}: longest gap between deliveries"),
            &self.gaps,
        );
        self.accounting.add_arrivals(&self.sink.arrivals());
        bench.reconcile(target, self.accounting).await.map(drop)
    }
}

fn median_and_worst(rounds: &LatencyHistogram) -> (Duration, Duration) {
    let median = Duration::from_micros(rounds.value_at_quantile(0.5));
    (median, Duration::from_micros(rounds.max()))
}

/// Waits until there is a leader and every node has shards.
async fn wait_until_healthy(target: &mut BenchCluster) -> Result<()> {
    target.wait_ready().await?;
    let probe = async || {
        let cluster = target.status().await?;
        let owned = cluster.shards.owned.values();
        let active_nodes = owned.filter(|shards| **shards > 0).count();
        let healthy = active_nodes == target.voters && cluster.leader.is_some();
        Ok(healthy.then_some(()))
    };
    poll_until(RECOVERY_TIMEOUT, probe)
        .await?
        .with_context(|| format!("not every node had shards within {RECOVERY_TIMEOUT:?}"))
}
