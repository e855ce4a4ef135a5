//! `horolog bench scatter`: one node delivers tasks from all over a large store at a steady rate, and
//! purges as many.
//!
//! Due times are chosen before it is known how long the store takes to fill. The tasks therefore fall
//! due from `--first-due` on, over a period that is long enough for a slow machine.

use anyhow::{Result, ensure};
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::sample::Sample;
use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::wait::sleep_until;
use crate::cli::bench::{BenchRun, MIB, cpu_per_task};
use crate::cli::block_on;
use crate::cli::output::print_note;
use horolog::model::{Clock as _, Span};
use horolog::node::SystemClock;

/// Default number of stored tasks.
const TASKS: u64 = 2_000_000;
/// Default number of deliveries per second.
const RATE: f64 = 1_000.0;
/// The lowest submit rate at which the store is full in time.
const SUBMITS_PER_SECOND_MIN: u64 = 8_000;
/// Further time for filling the store.
const FILL_MARGIN: Duration = Duration::from_secs(30);
/// The default of the setting `retention.period`.
const PURGE_PERIOD: Duration = Duration::from_secs(5);
/// A task is purged this many checkpoints after its delivery. Two evict it from memory.
const CHECKPOINTS_PER_RETENTION: u64 = 3;
const GOAL_P99: Duration = Duration::from_millis(50);
/// Goal: CPU time per submit in the last tenth of the store, relative to the first.
const GOAL_TENTHS: f64 = 1.5;
const GOAL_RESTART: Duration = Duration::from_secs(10);

pub fn run(bench: &mut BenchRun) -> Result<()> {
    bench.progress.add_steps(2);
    block_on(measure(bench))
}

async fn measure(bench: &mut BenchRun) -> Result<()> {
    let stored = bench.args.pending.unwrap_or(TASKS);
    let rate = bench.rate(RATE);
    let retention = bench.args.retention;
    let fill_time = Duration::from_secs(stored / SUBMITS_PER_SECOND_MIN) + FILL_MARGIN;
    let warm_up = retention.std() + PURGE_PERIOD;
    let first_due = bench.args.first_due.unwrap_or(Span::ZERO);
    let period = fill_time.saturating_sub(first_due.std()) + warm_up + bench.duration();
    let tasks = (rate * period.as_secs_f64()) as u64;
    ensure!(
        tasks < stored,
        "scatter delivers up to {tasks} tasks at this rate: store more with --pending"
    );
    let checkpoint_age = Span(retention.0 / CHECKPOINTS_PER_RETENTION).max(Span::seconds(1));
    let settings = vec![
        ("HOROLOG_STORE_CHECKPOINT_AGE", checkpoint_age.to_string()),
        ("HOROLOG_RETENTION_DONE", retention.to_string()),
    ];
    let mut target = bench.fast_cluster(1, settings).await?;
    let sink = BenchReceiver::start()?;
    let app = bench.unique_app("scatter");
    let clock = SystemClock::default();

    bench.progress.step(format!("submitting {stored} tasks"));
    let deliveries_start = Instant::now() + first_due.std();
    let sample = Sample {
        tasks,
        of: stored,
        from_ms: clock.wall().plus(first_due).0,
        span_ms: period.as_millis() as u64,
    };
    let load = target.load(&app, &sink.url()).due(DueTimes::Sample(sample));
    for figure in fill(&target, &load, stored, fill_time).await? {
        bench.report.add(figure);
    }

    let label = format!("{rate:.0}/s from {stored} stored tasks");
    bench.progress.step(format!("delivering {label}"));
    target.slow_down_reads()?;
    sleep_until(deliveries_start.max(Instant::now()) + warm_up).await;
    let stored_before = stored_tasks(&target, &app).await?;
    let cpu_before = target.cpu_time_used();
    let from_ms = clock.wall().0;
    sink.take_lateness();
    sleep_until(Instant::now() + bench.duration()).await;
    let late = sink.take_lateness();
    let until_ms = clock.wall().0;
    let cpu = cpu_per_task(cpu_before, target.cpu_time_used(), late.len());
    let purged = stored_before - stored_tasks(&target, &app).await?;

    let per_second = |tasks: u64| tasks as f64 / bench.duration().as_secs_f64();
    let due = per_second(sample.count_due(from_ms..until_ms));
    let p99 = Duration::from_micros(late.value_at_quantile(0.99));
    let deliveries = Measurement::new("scatter", format!("deliveries and lateness at {label}"))
        .value(per_second(late.len()), "/s")
        .latency(&late)
        .cpu(cpu)
        .against("due", due)
        .goal("p99 ≤ 50 ms", !late.is_empty() && p99 <= GOAL_P99);
    let purges = Measurement::new("scatter", "tasks purged").value(per_second(purged), "/s");
    let memory = target
        .peak_memory()
        .map(|bytes| Measurement::new("scatter", "peak memory").value(bytes as f64 / MIB, "MiB"));
    let ready = target.kill_and_restart().await?;
    let restart = Measurement::new("scatter", "from kill to ready")
        .value(ready.as_secs_f64() * 1e3, "ms")
        .goal("≤ 10 s", ready <= GOAL_RESTART);
    for figure in [deliveries, purges, restart].into_iter().chain(memory) {
        bench.report.add(figure);
    }
    let early = sink.arrivals().early;
    if early > 0 {
        let problem = format!("{app}: {early} deliveries were early");
        bench.report.problems.push(problem);
    }
    target.stop().await;
    Ok(())
}

/// Submits `stored` tasks, and returns the cost of the first and the last tenth. That includes the
/// checkpoints and merges that ran meanwhile.
async fn fill(
    target: &BenchCluster,
    load: &Load,
    stored: u64,
    timeout: Duration,
) -> Result<Vec<Measurement>> {
    let deadline = Instant::now() + timeout;
    let mut submitted = 0;
    let mut tenths = Vec::new();
    for end in (1..=10).map(|tenth| stored * tenth / 10) {
        let cpu_before = target.cpu_time_used();
        let time_left = deadline.saturating_duration_since(Instant::now());
        let stats = load.clone().fill(end - submitted, time_left).run().await?;
        submitted += stats.created;
        ensure!(
            submitted == end,
            "only {submitted} of {stored} tasks were stored within {timeout:?}"
        );
        print_note(&format!("{end} of {stored} tasks: {:.0}/s", stats.rate()));
        let cpu = cpu_per_task(cpu_before, target.cpu_time_used(), stats.created);
        tenths.push((stats.rate(), cpu));
    }

    let cost = |which: &str, (rate, cpu)| {
        let figure = Measurement::new("scatter", format!("batches, the {which} tenth"));
        figure.value(rate, "/s").cpu(cpu)
    };
    let mut figures = vec![cost("first", tenths[0]), cost("last", tenths[9])];
    if let Some((first, last)) = tenths[0].1.zip(tenths[9].1)
        && first > 0.0
    {
        let ratio = Measurement::new("scatter", "CPU per submit: last tenth ÷ first tenth")
            .value(last / first, "×")
            .goal(format!("≤ {GOAL_TENTHS}"), last <= first * GOAL_TENTHS);
        figures.push(ratio);
    }
    Ok(figures)
}

async fn stored_tasks(target: &BenchCluster, app: &str) -> Result<u64> {
    Ok(target.stats(app).await?.tasks.values().sum())
}
