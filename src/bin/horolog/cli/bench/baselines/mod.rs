//! `horolog bench baselines`: measures the best results that this machine allows.

pub mod apply;
pub mod bare_server;
pub mod fsync;
pub mod http_client;
pub mod jitter;
mod state_fixture;

use anyhow::Result;
use std::time::Duration;

use super::load::request_template::{RequestSpec, UNREACHABLE_URL};
use super::load::{Load, LoadStats};
use super::report::Measurement;
use super::{BenchRun, cpu_per_task};
use crate::cli::block_on;
use crate::cli::output::plural;
use bare_server::BareServer;

/// Batch size when measuring batch submits to the baseline HTTP server.
const BATCH_LINES: usize = 1_000;
/// Number of concurrent requests when measuring the HTTP client on its own. It is below a node's
/// default concurrency limit per delivery target.
const CLIENT_CONCURRENCY: usize = 64;
/// Maximum duration of a disk measurement; a longer one would only add wear.
const DISK_DURATION_MAX: Duration = Duration::from_secs(2);

/// Measures all baselines.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let connections = bench.connections(&[1, 64, 256]);
    bench.progress.add_steps(10 + connections.len());
    for files in [1, 3] {
        for size in fsync::SIZES {
            measure_fsync(bench, size, files)?;
        }
    }
    for connections in connections {
        measure_single_submits(bench, connections)?;
    }
    measure_batch_submits(bench, BATCH_LINES, 4)?;
    measure_http_client(bench)?;
    measure_jitter(bench)?;
    measure_state_machine(bench)?;
    measure_log_appends(bench)?;
    Ok(())
}

/// Measures append plus fsync for one block size (the row labelled `f` in the report). Returns the
/// median latency in microseconds.
pub fn measure_fsync(bench: &mut BenchRun, size: usize, files: usize) -> Result<u64> {
    let label = format!("append and fsync {} KiB, {files} in parallel", size >> 10);
    bench.progress.step(&label);
    let span = bench.duration().min(DISK_DURATION_MAX);
    let appends = fsync::measure(&bench.dir, size, files, span)?;
    let p50 = appends.latency.value_at_quantile(0.5);
    let mib = appends.bytes_per_second / f64::from(1 << 20);
    bench.report.add(
        Measurement::new("f", label)
            .value(mib, "MiB/s")
            .latency(&appends.latency),
    );
    Ok(p50)
}

/// Measures single submits to a minimal HTTP server that stores nothing (the row labelled `H` in
/// the report).
pub fn measure_single_submits(bench: &mut BenchRun, connections: usize) -> Result<LoadStats> {
    bench.progress.step(format!("H({connections})"));
    let label = format!(
        "bare server, submits, {}",
        plural(connections, "connection")
    );
    measure_bare_server(bench, "H", label, None, connections)
}

/// Measures batch submits to a minimal HTTP server that stores nothing (the row labelled `Hb` in
/// the report). Returns tasks per second.
pub fn measure_batch_submits(
    bench: &mut BenchRun,
    batch_size: usize,
    connections: usize,
) -> Result<f64> {
    bench.progress.step(format!("Hb({batch_size})"));
    let label = format!(
        "bare server, batches of {batch_size}, {}",
        plural(connections, "connection")
    );
    Ok(measure_bare_server(bench, "Hb", label, Some(batch_size), connections)?.rate())
}

fn measure_bare_server(
    bench: &mut BenchRun,
    id: &'static str,
    label: String,
    lines: Option<usize>,
    connections: usize,
) -> Result<LoadStats> {
    let server = BareServer::start()?;
    let spec = RequestSpec {
        lines,
        ..RequestSpec::new(bench.args.workload, "bench", UNREACHABLE_URL, None)
    };
    let load = bench.timed(connections, Load::new(vec![server.address], spec));
    let before = server.cpu();
    let stats = block_on(load.run())?;
    bench
        .report
        .add(Measurement::from_load(id, label, &stats).cpu(cpu_per_task(
            before,
            server.cpu(),
            stats.created,
        )));
    Ok(stats)
}

fn measure_http_client(bench: &mut BenchRun) -> Result<()> {
    bench.progress.step("X");
    let calls = http_client::measure(bench.args.workload, CLIENT_CONCURRENCY, bench.duration())?;
    bench.report.add(
        Measurement::new(
            "X",
            format!("bare HTTP client, {CLIENT_CONCURRENCY} concurrent requests"),
        )
        .value(calls.rate, "/s")
        .latency(&calls.latency),
    );
    Ok(())
}

/// Measures how late a sleeping thread wakes up (the row labelled `j` in the report). Returns p50
/// and p99 in microseconds.
pub fn measure_jitter(bench: &mut BenchRun) -> Result<(u64, u64)> {
    bench.progress.step("j");
    let late = jitter::measure(bench.duration());
    bench
        .report
        .add(Measurement::new("j", "thread wake-up delay").latency(&late));
    Ok((late.value_at_quantile(0.5), late.value_at_quantile(0.99)))
}

fn measure_state_machine(bench: &mut BenchRun) -> Result<()> {
    bench.progress.step("A");
    let rates = apply::measure_apply(bench.duration())?;
    for (label, rate) in [
        ("state machine in memory, submits", rates.submits),
        ("state machine in memory, submit to done", rates.lifecycles),
    ] {
        bench
            .report
            .add(Measurement::new("A", label).value(rate, "/s"));
    }
    Ok(())
}

/// Measures durable log appends (the row labelled `W` in the report). Returns submits per second.
pub fn measure_log_appends(bench: &mut BenchRun) -> Result<f64> {
    bench.progress.step("W");
    let dir = bench.dir.join("floor-log");
    let rate = apply::measure_log(&dir, bench.duration())?;
    std::fs::remove_dir_all(&dir)?;
    bench.report.add(
        Measurement::new("W", "submits written to the log and synced")
            .value(rate, "/s")
            .durability("D2"),
    );
    Ok(rate)
}
