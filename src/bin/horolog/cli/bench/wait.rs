//! Polling helpers for conditions that have no notification.

use anyhow::Result;
use std::time::Duration;
use tokio::time::Instant;

/// Default poll interval; long enough to put little load on the server.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Polls `probe` until it returns a value. Returns `None` on timeout.
///
/// # Errors
/// Returns the first error from `probe`.
pub async fn poll_until<T>(
    timeout: Duration,
    probe: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<Option<T>> {
    poll_every(POLL_INTERVAL, timeout, probe).await
}

/// Like `poll_until`, with a custom interval.
///
/// # Errors
/// Returns the first error from `probe`.
pub async fn poll_every<T>(
    interval: Duration,
    timeout: Duration,
    mut probe: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<Option<T>> {
    let deadline = Instant::now() + timeout;
    loop {
        let value = probe().await?;
        if value.is_some() || Instant::now() >= deadline {
            return Ok(value);
        }
        sleep_until(Instant::now() + interval).await;
    }
}

#[allow(clippy::disallowed_methods)] // Benchmarks run on real time.
pub async fn sleep_until(at: Instant) {
    tokio::time::sleep_until(at).await;
}
