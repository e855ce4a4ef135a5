//! The deadline that real-process tests and unit tests on the real clock share.

use std::time::Duration;

/// The only timeout of the tests: 60 s times `TEST_TIMEOUT_SCALE`. It detects a hang, not slowness.
pub fn deadline() -> Duration {
    let scale = std::env::var("TEST_TIMEOUT_SCALE").map_or(1.0, |text| {
        let scale = text.parse().ok().filter(|scale: &f64| *scale > 0.0);
        scale.expect("TEST_TIMEOUT_SCALE must be a positive number")
    });
    Duration::from_secs(60).mul_f64(scale)
}
