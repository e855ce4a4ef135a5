//! Benchmarks the timing wheel: inserting entries, expiring them, and expiring very many in one
//! tick.
//!
//! `thrpt` is entries per second: 100 Melem/s is 10 ns per entry.

use std::hint::black_box;
use std::time::Duration;

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use horolog::wheel::Wheel;

const HOUR: u64 = 3_600_000;
const YEAR: u64 = 365 * 24 * HOUR;
const START: u64 = 1_790_000_000_000;
/// Maximum number of entries that the scheduler expires at a time.
const BATCH_SIZE: usize = 8_192;

/// Builds a wheel with `count` entries, spread uniformly over the next `span` milliseconds and
/// inserted in random order.
fn spread(count: u64, span: u64) -> Wheel {
    let mut wheel = Wheel::new(START);
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    for key in 0..count {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let offset = (u128::from(state) * u128::from(span)) >> 64;
        wheel.insert(START + 1 + offset as u64, key);
    }
    wheel
}

/// Builds a timing wheel with `count` entries that are all due at the same tick, one minute ahead.
/// `step` determines the order of insertion: 1 inserts them in ascending order of their keys.
fn herd(count: u64, step: u64) -> Wheel {
    let mut wheel = Wheel::new(START);
    (0..count).for_each(|i| wheel.insert(START + 60_000, i * step % count));
    wheel
}

fn drain(mut wheel: Wheel, until: u64) -> Wheel {
    let mut out = Vec::with_capacity(BATCH_SIZE);
    while wheel.expire(until, BATCH_SIZE, &mut out) {
        black_box(&out);
        out.clear();
    }
    wheel
}

/// Empties the timing wheel by advancing it to each tick that has due entries, as the scheduler
/// does.
fn walk(mut wheel: Wheel) -> Wheel {
    let mut out = Vec::with_capacity(BATCH_SIZE);
    while let Some(due) = wheel.next_due() {
        out.clear();
        black_box(wheel.expire(due, BATCH_SIZE, &mut out));
    }
    wheel
}

fn bench_spread(c: &mut Criterion) {
    for (name, span) in [("hour", HOUR), ("year", YEAR)] {
        let mut group = c.benchmark_group(name);
        group
            .sample_size(10)
            .warm_up_time(Duration::from_millis(200));
        group.measurement_time(Duration::from_secs(1));
        for count in [10_000, 100_000, 1_000_000, 10_000_000_u64] {
            group.throughput(Throughput::Elements(count));
            group.bench_function(BenchmarkId::new("insert", count), |b| {
                b.iter_with_large_drop(|| spread(count, span));
            });
            let filled = || spread(count, span);
            group.bench_function(BenchmarkId::new("expire", count), |b| {
                b.iter_batched(
                    filled,
                    |wheel| drain(wheel, START + span),
                    BatchSize::PerIteration,
                );
            });
            group.bench_function(BenchmarkId::new("walk", count), |b| {
                b.iter_batched(filled, walk, BatchSize::PerIteration);
            });
        }
    }
}

fn bench_same_tick(c: &mut Criterion) {
    let mut group = c.benchmark_group("herd");
    group
        .sample_size(10)
        .warm_up_time(Duration::from_millis(200));
    group.measurement_time(Duration::from_secs(1));
    let count = 1_000_000;
    group.throughput(Throughput::Elements(count));
    for (name, step) in [("in order", 1), ("in disorder", 618_033_989)] {
        group.bench_function(BenchmarkId::new("insert", name), |b| {
            b.iter_with_large_drop(|| herd(count, step));
        });
        let first = |mut wheel: Wheel| {
            wheel.expire(
                START + 60_000,
                BATCH_SIZE,
                &mut Vec::with_capacity(BATCH_SIZE),
            );
            wheel
        };
        group.bench_function(BenchmarkId::new("first piece", name), |b| {
            b.iter_batched(|| herd(count, step), first, BatchSize::PerIteration);
        });
        group.bench_function(BenchmarkId::new("drain", name), |b| {
            let all = |wheel| drain(wheel, START + 60_000);
            b.iter_batched(|| herd(count, step), all, BatchSize::PerIteration);
        });
    }
}

criterion_group!(benches, bench_spread, bench_same_tick);
criterion_main!(benches);
