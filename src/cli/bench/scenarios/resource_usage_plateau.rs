//! `horolog bench plateau` (`S11` in reports): checks that a node's resource usage stops growing
//! under steady load.
//!
//! Tasks are submitted at a steady rate and delivered a second later. The node purges them after
//! the retention period, and their histories later, so usage must level off. The maximum of the
//! last third of the run is compared with that of the middle third. Maxima are used because files
//! grow in steps, and memory and histories rise and fall with each checkpoint.

use anyhow::{Context as _, Result, ensure};
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::cluster_under_test::BenchCluster;
use crate::cli::bench::load_generator::{DueTimes, Load, LoadStats};
use crate::cli::bench::metrics_parser::gauge;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::system_info::{dir_size, resident_bytes};
use crate::cli::bench::webhook_receiver::BenchReceiver;
use crate::cli::bench::{BenchRun, MIB, cpu_per_task};
use crate::cli::block_on;
use crate::cli::terminal_output::{plural, print_note};
use crate::model::Span;

/// Default rate, in tasks per second.
const RATE: f64 = 2_000.0;
/// Default number of connections.
const CONNECTIONS: usize = 16;
/// Delay from submit to due time, in milliseconds.
const DELAY_MS: u64 = 1_000;
/// How often resource usage is sampled; more often than checkpoints are written.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const MINUTE: Duration = Duration::from_secs(60);
/// How long to wait for the last tasks to be delivered.
const GRACE: Duration = Duration::from_secs(15);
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

/// One sample of a node's resource usage, in bytes.
type UsageSample = [u64; NAMES.len()];

pub fn run(bench: &mut BenchRun) -> Result<()> {
    let (retention, history) = (bench.args.retention, bench.args.history);
    let (duration, longest) = (run_duration(bench), retention.max(history).std());
    ensure!(
        duration >= 3 * longest,
        "--minutes must be at least three times --retention and --history: choose {} or more, or \
         shorten them",
        (3 * longest).as_secs().div_ceil(60)
    );
    block_on(measure(bench))
}

fn run_duration(bench: &BenchRun) -> Duration {
    MINUTE * bench.args.minutes
}

async fn measure(bench: &mut BenchRun) -> Result<()> {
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
    bench.progress.step(format!("plateau at {rate:.0}/s"));
    let sink = BenchReceiver::start()?;
    let load = Load {
        connections: bench.connections(&[CONNECTIONS])[0],
        due: DueTimes::Within {
            from: DELAY_MS,
            to: DELAY_MS + 1,
        },
        duration: run_duration(bench),
        rate: Some(rate),
        ..target.load(&bench.unique_app("plateau"), &sink.url())
    };
    let before = target.cpu_time_used();
    let mut running = tokio::spawn(load.run());
    let (mut samples, mut ticks) = (Vec::new(), tokio::time::interval(SAMPLE_INTERVAL));
    let (begin, mut reported_minute) = (Instant::now(), 0);
    let stats = loop {
        tokio::select! {
            result = &mut running => break result??,
            _ = ticks.tick() => samples.push(sample(&target).await?),
        }
        let minute = begin.elapsed().as_secs() / MINUTE.as_secs();
        if let Some(last) = samples.last().filter(|_| minute > reported_minute) {
            reported_minute = minute;
            print_note(&format!("minute {minute}: {}", format_sample(last)));
        }
    };
    sink.wait_for_tasks(stats.created, GRACE).await;
    let cpu = cpu_per_task(before, target.cpu_time_used(), stats.created);
    bench.report.add(
        Measurement::from_load("S11", format!("submits, {}", target.size_label()), &stats)
            .cpu(cpu)
            .durability(target.durability()),
    );
    reconcile(bench, &stats, &sink);
    report(bench, &samples);
    target.stop().await;
    Ok(())
}

/// Samples the first node's resource usage.
async fn sample(target: &BenchCluster) -> Result<UsageSample> {
    let (pid, dir) = target
        .first_node()
        .context("the benchmark did not start this node")?;
    let page = target.metrics().await?;
    let history = gauge(&page, HISTORY_BYTES_METRIC);
    let history =
        history.with_context(|| format!("the node has no metric {HISTORY_BYTES_METRIC}"))?;
    let resident = resident_bytes(pid).context("cannot read the node's memory usage")?;
    let store = dir_size(&dir.join("state"));
    let log = dir_size(&dir).saturating_sub(store);
    Ok([log, store, history, resident])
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
    let (created, arrived) = (stats.created, arrivals.tasks);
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
        arrived != created,
        format!("{created} tasks were submitted, but {arrived} have arrived"),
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
        let ratio = growth_ratio(samples, n);
        let figure = Measurement::new("S11", format!("{name}: last third ÷ middle third"));
        let met = ratio.is_finite() && ratio <= GOAL;
        let figure = figure.value(ratio, "×").goal(format!("≤ {GOAL:.2}"), met);
        bench.report.add(figure);
    }
}

fn highest(samples: &[UsageSample], n: usize) -> u64 {
    samples.iter().map(|sample| sample[n]).max().unwrap_or(0)
}

/// Returns the maximum of the last third of the samples divided by that of the middle third.
fn growth_ratio(samples: &[UsageSample], n: usize) -> f64 {
    let third = samples.len() / 3;
    let (before, last) = samples[third..].split_at(third);
    highest(last, n) as f64 / highest(before, n) as f64
}

/// Default of `--retention`.
pub const RETENTION: &str = "1m";
/// Default of `--history`.
pub const HISTORY: &str = "2m";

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
        // If every sample is zero, the growth ratio is 0/0, which is NaN.
        assert!(growth_ratio(&samples(|_| 0), 1).is_nan());
    }

    #[test]
    fn gauge_lookup_matches_full_name() {
        let page = "# HELP horolog_a b\nhorolog_ab 3\nhorolog_a 7\n";
        assert_eq!(gauge(page, "horolog_a"), Some(7));
        assert_eq!(gauge(page, "horolog_b"), None);
    }
}
