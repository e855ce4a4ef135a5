//! `horolog bench baselines`: measures the best results that this machine allows.

pub mod apply_and_append;
pub mod bare_client;
pub mod bare_server;
pub mod disk;
pub mod jitter;
mod state_fixture;

use anyhow::Result;
use std::time::Duration;

use self::bare_server::BareServer;
use super::load::request::{RequestSpec, UNREACHABLE_URL};
use super::load::{Load, LoadStats};
use super::report::Measurement;
use super::{BenchRun, cpu_per_task};
use crate::cli::block_on;

/// Batch size for baseline Hb.
const BATCH_LINES: usize = 1_000;
/// Concurrent requests for baseline X. A node allows more per target by default.
const CLIENT_CONCURRENCY: usize = 64;
/// Longer disk measurements would only add wear.
const DISK_DURATION_MAX: Duration = Duration::from_secs(2);

/// Measures all baselines.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let connections = bench.connections(&[1, 64, 256]);
    bench.progress.add_steps(10 + connections.len());
    for files in [1, 3] {
        for size in disk::SIZES {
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

/// Measures baseline f (append and fsync) for one size. Returns the median latency in microseconds.
pub fn measure_fsync(bench: &mut BenchRun, size: usize, files: usize) -> Result<u64> {
    let label = format!("append and fsync {} KiB, {files} in parallel", size >> 10);
    bench.progress.step(&label);
    let span = bench.duration().min(DISK_DURATION_MAX);
    let appends = disk::measure(&bench.dir, size, files, span)?;
    let p50 = appends.latency.value_at_quantile(0.5);
    let mib = appends.bytes_per_second / f64::from(1 << 20);
    bench.report.add(
        Measurement::new("f", label)
            .value(mib, "MiB/s")
            .latency(&appends.latency),
    );
    Ok(p50)
}

/// Measures baseline H: single submits to the bare server.
pub fn measure_single_submits(bench: &mut BenchRun, connections: usize) -> Result<LoadStats> {
    bench.progress.step(format!("H({connections})"));
    let label = format!("bare server, submits, {connections} connections");
    measure_bare_server(bench, "H", label, None, connections)
}

/// Measures baseline Hb: batch submits to the bare server. Returns tasks per second.
pub fn measure_batch_submits(
    bench: &mut BenchRun,
    measure_batch_submits: usize,
    connections: usize,
) -> Result<f64> {
    bench.progress.step(format!("Hb({measure_batch_submits})"));
    let label =
        format!("bare server, batches of {measure_batch_submits}, {connections} connections");
    Ok(measure_bare_server(bench, "Hb", label, Some(measure_batch_submits), connections)?.rate())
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
        ..RequestSpec::new("bench", UNREACHABLE_URL, None)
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
    let calls = bare_client::measure(CLIENT_CONCURRENCY, bench.duration())?;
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

/// Measures baseline j (timer jitter). Returns p50 and p99 in microseconds.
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
    let rates = apply_and_append::measure_apply(bench.duration())?;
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

/// Measures baseline W (durable log appends). Returns submits per second.
pub fn measure_log_appends(bench: &mut BenchRun) -> Result<f64> {
    bench.progress.step("W");
    let dir = bench.dir.join("floor-log");
    let rate = apply_and_append::measure_log(&dir, bench.duration())?;
    std::fs::remove_dir_all(&dir)?;
    bench.report.add(
        Measurement::new("W", "submits written to the log and synced")
            .value(rate, "/s")
            .durability("D2"),
    );
    Ok(rate)
}
