//! Case counts and seeds for property tests and power-loss tests.
//!
//! A normal run uses a fixed seed, so that a failure is caused by the change under test.
//! `THOROUGH=100 cargo test --release --lib` runs 100 times as many cases with a random seed.
//! Failures are saved in `proptest-regressions/` and run first from then on.

use proptest::prelude::ProptestConfig;
use proptest::test_runner::RngSeed;

/// The fixed RNG seed of property tests. With `THOROUGH` set, they use a random seed instead.
const SEED: u64 = 1;

pub(crate) fn cases(default: u32) -> ProptestConfig {
    #[allow(clippy::disallowed_methods)] // Tests may read the environment.
    let configured = std::env::var("THOROUGH").ok();
    let multiplier =
        configured.map(|multiplier| multiplier.parse::<u32>().expect("THOROUGH is a number"));
    ProptestConfig {
        cases: default * multiplier.unwrap_or(1),
        rng_seed: multiplier.map_or(RngSeed::Fixed(SEED), |_| RngSeed::Random),
        ..ProptestConfig::default()
    }
}

/// Returns the number of simulated power cuts for a test. `POWER_CUTS` overrides the default.
pub(crate) fn power_cuts(default: u64) -> u64 {
    #[allow(clippy::disallowed_methods)] // Tests may read the environment.
    let configured = std::env::var("POWER_CUTS").ok();
    configured.map_or(default, |cuts| {
        cuts.parse().expect("POWER_CUTS is a number")
    })
}

/// Calls `run` with each seed in `0..count`, in parallel on all CPUs. Returns an error if any call
/// fails.
pub(crate) fn run_seeds_in_parallel(
    count: u64,
    run: impl Fn(u64) -> Result<(), String> + Sync,
) -> Result<(), String> {
    use std::sync::atomic::{AtomicU64, Ordering};
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let next = AtomicU64::new(0);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= count {
                return Ok(());
            }
            run(seed)?;
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let results = workers.into_iter().map(|thread| {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        results.collect()
    })
}
