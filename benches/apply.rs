//! Benchmarks the in-memory cost of an event in the state machine: `prepare` and `apply`, in
//! batches of the log's batch size.
//!
//! `submit` applies new tasks, `labelled` new tasks with one label each, and `life` the full life
//! cycle: submit, trigger, done. `thrpt` is events per second.

use std::time::Duration;

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use horolog::model::Stage;

#[path = "../src/bin/horolog/cli/bench/baselines/state_fixture.rs"]
mod state_fixture;

use state_fixture::{StateFixture, submit_batches};

/// Panic message for operations on the in-memory store, which cannot fail.
const INFALLIBLE: &str = "the in-memory store cannot fail";

fn apply(c: &mut Criterion) {
    let mut group = c.benchmark_group("apply");
    group
        .sample_size(10)
        .warm_up_time(Duration::from_millis(200));
    group.measurement_time(Duration::from_secs(1));
    for count in [10_000, 1_000_000_u64] {
        group.throughput(Throughput::Elements(count));
        for (name, labelled) in [("submit", false), ("labelled", true)] {
            group.bench_function(BenchmarkId::new(name, count), |b| {
                let routine = |(mut fixture, batches): (StateFixture, _)| {
                    fixture.apply_all(batches).expect(INFALLIBLE);
                    fixture
                };
                let setup = || {
                    (
                        StateFixture::new().expect(INFALLIBLE),
                        submit_batches(count, labelled),
                    )
                };
                b.iter_batched(setup, routine, BatchSize::PerIteration);
            });
        }
        // Each task causes three events: submit, trigger and done.
        group.throughput(Throughput::Elements(count * 3));
        group.bench_function(BenchmarkId::new("life", count), |b| {
            let routine = |(mut fixture, batches): (StateFixture, _)| {
                fixture.apply_all(batches).expect(INFALLIBLE);
                fixture.run_to_completion().expect(INFALLIBLE);
                assert_eq!(fixture.state.total_stats()[Stage::Done as usize], count);
                fixture
            };
            let setup = || {
                (
                    StateFixture::new().expect(INFALLIBLE),
                    submit_batches(count, false),
                )
            };
            b.iter_batched(setup, routine, BatchSize::PerIteration);
        });
    }
}

criterion_group!(benches, apply);
criterion_main!(benches);
