//! `horolog bench plateau` (`S11` in reports): checks that a node's resource usage stops growing
//! under steady load.
//!
//! Tasks are submitted at a steady rate and delivered a second later. The node purges them after
//! the retention period, and their histories later, so usage must level off. The maximum of the
//! last third of the run is compared with that of the middle third. Maxima are used because files
//! grow in steps, and memory and histories rise and fall with each checkpoint. The cost per task is
//! compared between the same thirds.
//!
//! `--cancel` turns the tasks into order timeouts, most of which are cancelled before they are due.
//! `--saturate` replaces the steady rate with as much as the cluster can deliver.

use anyhow::{Context as _, Result, ensure};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

use super::backlog_cluster::BacklogCost;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::{Cancellation, DueTimes, Load, LoadStats};
use crate::cli::bench::metrics::gauge;
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::system_info::{DiskUsage, ResourceUsage, resident_bytes};
use crate::cli::bench::{BenchRun, MIB, cpu_per_task};
use crate::cli::block_on;
use crate::cli::output::{plural, print_note};
use horolog::model::Span;

/// Default rate, in tasks per second.
const RATE: f64 = 2_000.0;
/// Default number of connections.
const CONNECTIONS: usize = 16;
/// Default number of connections with `--cancel`. Each waits for two commits per task, and one that
/// falls behind never recovers, because its cancels then come too late.
const CANCEL_CONNECTIONS: usize = 128;
/// Default number of connections with `--saturate`, which submits batches.
const SATURATE_CONNECTIONS: usize = 4;
/// Delay from submit to due time, in milliseconds.
const DELAY_MS: u64 = 1_000;
/// Default of `--due-in`.
const CANCELLED_DELAY: Span = Span::minutes(1);
/// With `--saturate`, submits pause while more than this many tasks are undelivered. Submits are
/// cheaper than deliveries, so the backlog would otherwise grow until the disk is full.
const SATURATE_BACKLOG_MAX: u64 = 100_000;
/// With `--saturate`, the number of tasks submitted between checks of the backlog.
const SATURATE_ROUND: u64 = 20_000;
/// How often resource usage is sampled; more often than checkpoints are written.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const MINUTE: Duration = Duration::from_secs(60);
/// How long to wait for the next delivery once all tasks are due.
const GRACE: Duration = Duration::from_secs(30);
/// Goal: peak usage in the last third of the run may be at most this multiple of the peak in the
/// middle third.
const GOAL: f64 = 1.10;
/// Minimum number of checkpoints in each third of the run. Space is freed only at checkpoints, so
/// usage cannot level off without them.
const CHECKPOINTS: u32 = 4;
/// Names of the measured quantities, in `UsageSample` order.
const NAMES: [&str; 4] = [
    "log on disk",
    "store on disk",
    "histories",
    "resident memory",
];

const HISTORY_BYTES_METRIC: &str = "horolog_history_bytes";
const CHECKPOINT_INDEX_METRIC: &str = "horolog_checkpoint_index";

/// One sample of a node's resource usage, in bytes.
type UsageSample = [u64; NAMES.len()];

/// The cumulative work done at the time of a sample.
#[derive(Clone, Copy)]
struct WorkSample {
    at: Instant,
    tasks: u64,
    /// The total of all nodes.
    usage: Option<ResourceUsage>,
    /// The log index of the first node's latest checkpoint.
    checkpoint: Option<u64>,
}

pub fn run(bench: &mut BenchRun) -> Result<()> {
    let args = &bench.args;
    let due_in = args.cancel.map(|_| args.due_in.unwrap_or(CANCELLED_DELAY));
    let longest = args.retention.max(args.history).std() + due_in.unwrap_or(Span::ZERO).std();
    ensure!(
        run_duration(bench) >= 3 * longest,
        "--minutes must be at least three times --retention and --history{}: choose {} or more, or \
         shorten them",
        due_in.map_or("", |_| ", each plus --due-in"),
        (3 * longest).as_secs().div_ceil(60)
    );
    block_on(measure(bench, due_in.unwrap_or(Span(DELAY_MS))))
}

fn run_duration(bench: &BenchRun) -> Duration {
    MINUTE * bench.args.minutes
}

async fn measure(bench: &mut BenchRun, due_in: Span) -> Result<()> {
    let checkpoint_age = Span((run_duration(bench) / (3 * CHECKPOINTS)).as_millis() as u64);
    let settings = vec![
        ("HOROLOG_STORE_CHECKPOINT_AGE", checkpoint_age.to_string()),
        ("HOROLOG_RETENTION_DONE", bench.args.retention.to_string()),
        ("HOROLOG_HISTORY_RETENTION", bench.args.history.to_string()),
        // Turn off the access log: its files are kept for days, so it would grow throughout the
        // benchmark.
        ("HOROLOG_ACCESS_LOG_DIR", "off".to_owned()),
    ];
    let size = bench.nodes(&[1])[0];
    let target = bench.cluster(size, settings).await?;
    let rate = bench.rate(RATE);
    bench.progress.add_steps(1);
    bench.progress.step("sustained load");
    let sink = BenchReceiver::start()?;
    let connections = match (bench.args.saturate, bench.args.cancel) {
        (true, _) => SATURATE_CONNECTIONS,
        (false, Some(_)) => CANCEL_CONNECTIONS,
        (false, None) => CONNECTIONS,
    };
    let load = Load {
        connections: bench.connections(&[connections])[0],
        due: DueTimes::after(due_in.0),
        cancellation: bench.args.cancel.map(|percent| Cancellation {
            percent,
            after: due_in.std() / 2,
        }),
        duration: run_duration(bench),
        rate: Some(rate),
        ..target.load(&bench.unique_app("plateau"), &sink.url())
    };
    let before = target.cpu_time_used();
    let term = target.term().await?;
    let numbers = load.numbers.clone();
    let saturating = bench.args.saturate;
    let running = async {
        if saturating {
            saturate(load, &sink).await
        } else {
            load.run().await
        }
    };
    let mut samples = Vec::new();
    let mut work = Vec::new();
    let sampling = async {
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        let begin = Instant::now();
        let mut reported_minute = 0;
        loop {
            let at = ticks.tick().await;
            let page = target.metrics().await?;
            let usage = sample(&target, &page)?;
            samples.push(usage);
            work.push(WorkSample {
                at,
                tasks: numbers.load(Ordering::Relaxed),
                usage: target.usage(),
                checkpoint: gauge(&page, CHECKPOINT_INDEX_METRIC),
            });
            let minute = begin.elapsed().as_secs() / MINUTE.as_secs();
            if minute > reported_minute {
                reported_minute = minute;
                print_note(&format!("minute {minute}: {}", format_sample(&usage)));
            }
        }
    };
    let stats = tokio::select! {
        stats = running => stats?,
        failed = sampling => return failed,
    };
    let expected = stats.created.saturating_sub(stats.cancelled);
    let mut arrived = sink.tasks();
    while arrived < expected && sink.wait_for_tasks(arrived + 1, due_in.std() + GRACE).await {
        arrived = sink.tasks();
    }
    let cpu = cpu_per_task(before, target.cpu_time_used(), stats.created);
    bench.report.add(
        Measurement::from_load("S11", format!("submits, {}", target.size_label()), &stats)
            .cpu(cpu)
            .durability(target.durability()),
    );
    reconcile(bench, &stats, &sink);
    if bench.args.cancel.is_some() {
        let figure = Measurement::new("S11", "tasks cancelled before they were due");
        bench.report.add(figure.value(stats.cancelled as f64, ""));
    }
    report(bench, &samples);
    report_work(bench, &work);
    bench.report_elections("S11", &target, term).await?;
    target.stop().await;
    Ok(())
}

/// Submits batches for the duration of `load`, as fast as the cluster delivers them.
async fn saturate(load: Load, sink: &BenchReceiver) -> Result<LoadStats> {
    let end = Instant::now() + load.duration;
    let mut stats = LoadStats::new();
    while Instant::now() < end {
        let round = Load {
            rate: None,
            connections: load.connections,
            ..load.clone().fill(SATURATE_ROUND, end - Instant::now())
        };
        stats.add(&round.run().await?);
        let delivered = stats.created.saturating_sub(SATURATE_BACKLOG_MAX);
        sink.wait_for_tasks(delivered, end - Instant::now()).await;
    }
    stats.seconds = load.duration.as_secs_f64();
    Ok(stats)
}

/// Samples the first node's resource usage. `page` has its metrics.
fn sample(target: &BenchCluster, page: &str) -> Result<UsageSample> {
    let (pid, dir) = target
        .first_node()
        .context("the benchmark did not start this node")?;
    let history = gauge(page, HISTORY_BYTES_METRIC);
    let history =
        history.with_context(|| format!("the node has no metric {HISTORY_BYTES_METRIC}"))?;
    let resident = resident_bytes(pid).context("cannot read the node's memory usage")?;
    let disk = DiskUsage::of(&dir);
    Ok([disk.log, disk.store, history, resident])
}

fn format_sample(sample: &UsageSample) -> String {
    let each = NAMES.iter().zip(sample);
    let each = each.map(|(name, bytes)| format!("{name} {:.0} MiB", *bytes as f64 / MIB));
    each.collect::<Vec<_>>().join(", ")
}

/// Checks the number of submitted tasks against the receiver's count. The server's count is
/// unusable, because it has already purged the earliest tasks.
fn reconcile(bench: &mut BenchRun, stats: &LoadStats, sink: &BenchReceiver) {
    bench.report.check_kept_up("plateau", stats);
    let arrivals = sink.arrivals();
    let created = stats.created;
    let cancelled = stats.cancelled;
    let arrived = arrivals.tasks;
    let mut report_if = |condition: bool, text: String| {
        if condition {
            bench.report.problems.push(format!("plateau: {text}"));
        }
    };
    report_if(
        stats.rejected > 0,
        format!("the server rejected {}", plural(stats.rejected, "task")),
    );
    report_if(
        stats.cancels_rejected > 0,
        format!(
            "the server rejected {}",
            plural(stats.cancels_rejected, "cancel")
        ),
    );
    report_if(
        arrived + cancelled != created,
        format!("{created} tasks were submitted and {cancelled} cancelled, but {arrived} arrived"),
    );
    report_if(
        arrivals.early > 0,
        format!("{} arrived early", plural(arrivals.early, "task")),
    );
}

/// Reports the peak resource usage in each minute, and whether usage has stopped growing.
fn report(bench: &mut BenchRun, samples: &[UsageSample]) {
    let samples_per_minute = (MINUTE.as_secs() / SAMPLE_INTERVAL.as_secs()) as usize;
    let minutes = samples
        .chunks(samples_per_minute)
        .take(bench.args.minutes as usize);
    for (minute, samples) in minutes.enumerate() {
        for (n, name) in NAMES.iter().enumerate() {
            let label = format!("minute {}: {name}", minute + 1);
            let bytes = highest(samples, n) as f64;
            bench
                .report
                .add(Measurement::new("S11", label).value(bytes / MIB, "MiB"));
        }
    }
    for (n, name) in NAMES.iter().enumerate() {
        report_ratio(bench, name, growth_ratio(samples, n));
    }
}

/// Reports the cost per task in each third of the run, and the number of checkpoints.
fn report_work(bench: &mut BenchRun, work: &[WorkSample]) {
    let Some(last) = work.len().checked_sub(1) else {
        return;
    };
    let thirds = [0, 1, 2].map(|n| {
        let from = work[last * n / 3];
        let to = work[last * (n + 1) / 3];
        BacklogCost {
            tasks: to.tasks - from.tasks,
            elapsed: to.at - from.at,
            usage: to.usage.zip(from.usage).map(|(to, from)| to.since(from)),
        }
    });
    for (name, cost) in ["first", "middle", "last"].iter().zip(&thirds) {
        let figure = Measurement::new("S11", format!("{name} third: submits"));
        bench
            .report
            .add(figure.value(cost.rate(), "/s").cpu(cost.cpu_us()));
        if let Some(bytes) = cost.written() {
            let figure = Measurement::new("S11", format!("{name} third: written"));
            bench.report.add(figure.value(bytes, "B/task"));
        }
    }
    let [_, middle, last] = thirds;
    for (name, values) in [
        ("CPU per task", last.cpu_us().zip(middle.cpu_us())),
        ("written per task", last.written().zip(middle.written())),
    ] {
        report_ratio(bench, name, values.map_or(f64::NAN, |(a, b)| a / b));
    }
    // Several checkpoints between two samples count as one.
    let changes = work
        .windows(2)
        .filter(|w| w[0].checkpoint != w[1].checkpoint);
    let figure = Measurement::new("S11", "checkpoints of the first node, at least");
    bench.report.add(figure.value(changes.count() as f64, ""));
}

fn report_ratio(bench: &mut BenchRun, name: &str, ratio: f64) {
    let figure = Measurement::new("S11", format!("{name}: last third ÷ middle third"));
    let met = ratio.is_finite() && ratio <= GOAL;
    bench
        .report
        .add(figure.value(ratio, "×").goal(format!("≤ {GOAL:.2}"), met));
}

fn highest(samples: &[UsageSample], n: usize) -> u64 {
    samples.iter().map(|sample| sample[n]).max().unwrap_or(0)
}

/// Returns the maximum of the last third of the samples divided by that of the middle third.
fn growth_ratio(samples: &[UsageSample], n: usize) -> f64 {
    let third = samples.len() / 3;
    let (before, last) = samples[third..].split_at(third);
    highest(last, n) as f64 / highest(before, n).max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(of: impl Fn(u64) -> u64) -> Vec<UsageSample> {
        (0..90).map(|n| [of(n); NAMES.len()]).collect()
    }

    #[test]
    fn distinguishes_plateau_from_continued_growth() {
        // These samples grow during the first third of the run, then oscillate around a constant
        // level.
        let level = samples(|n| 1_000 + 20 * n.min(30) + 50 * (n % 7));
        assert!(growth_ratio(&level, 0) <= GOAL);
        let rising = samples(|n| 1_000 + 20 * n);
        assert!(growth_ratio(&rising, 3) > GOAL);
        assert!(
            growth_ratio(&samples(|_| 0), 1) <= GOAL,
            "nothing is stored"
        );
    }

    #[test]
    fn gauge_lookup_matches_full_name() {
        let page = "# HELP horolog_a b\nhorolog_ab 3\nhorolog_a 7\n";
        assert_eq!(gauge(page, "horolog_a"), Some(7));
        assert_eq!(gauge(page, "horolog_b"), None);
    }
}
