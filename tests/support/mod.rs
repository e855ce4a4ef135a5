//! What black-box tests stand on: real processes, an HTTP client, and a receiver that remembers.
//!
//! Nothing here looks into a node; it knows the binary, its command line, HTTP and signals. A test
//! that fails keeps the nodes' directories and logs, and says where they are.

#![allow(dead_code)] // Each test binary uses its part.
#![allow(clippy::disallowed_methods)] // Outside the product there is only the machine's clock.

pub mod agree;
pub mod cluster;
pub mod explained;
pub mod fake_clock;
pub mod feed;
pub mod http;
pub mod ledger;
pub mod load;
pub mod node;
pub mod ports;
pub mod process;
pub mod receiver;
pub mod schedules;
mod timeout;
pub mod told;
pub mod work;

use std::io::Write as _;
use std::time::{Duration, Instant, SystemTime};

pub use timeout::deadline;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls until `poll` returns a value. Panics after [`deadline`].
#[track_caller]
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let (start, timeout) = (Instant::now(), deadline());
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(
            start.elapsed() < timeout,
            "timed out after {timeout:?} waiting for: {what}"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Polls until `count` reaches `target`. Progress restarts the deadline, so any workload size fits.
#[track_caller]
pub fn wait_for_count(what: &str, target: u64, mut count: impl FnMut() -> u64) {
    let mut reached = count();
    while reached < target {
        std::thread::sleep(POLL_INTERVAL);
        reached = wait_for(&format!("{what} ({reached} of {target})"), || {
            Some(count()).filter(|count| *count > reached)
        });
    }
}

/// Reports that the calling test cannot run here, on stderr and in the file `TEST_SKIPPED`.
/// With `CI=true` it fails the test instead.
#[track_caller]
pub fn skip(missing: &str, how_to_install: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("unknown test");
    let line = format!("{test}: {missing}; {how_to_install}").replace('\n', " ") + "\n";
    let in_ci = std::env::var("CI").is_ok_and(|ci| ci == "true");
    assert!(!in_ci, "no test may be skipped in CI: {line}");
    if let Some(path) = std::env::var_os("TEST_SKIPPED") {
        let file = std::fs::File::options()
            .create(true)
            .append(true)
            .open(path);
        file.unwrap().write_all(line.as_bytes()).unwrap();
    }
    // Unlike `eprint!`, this is not captured by the test harness.
    let _ = write!(std::io::stderr(), "skipped {line}");
}

/// Lets time pass until an instant of the wall clock: load goes on, or silence is watched.
pub fn pass_until(wall_ms: u64) {
    while let Some(left) = wall_ms.checked_sub(now_ms()).filter(|left| *left > 0) {
        std::thread::sleep(Duration::from_millis(left));
    }
}

/// Lets time pass.
pub fn pass(time: Duration) {
    pass_until(now_ms() + time.as_millis() as u64);
}

/// The wall clock, in milliseconds.
pub fn now_ms() -> u64 {
    now_us() / 1_000
}

/// The wall clock, in microseconds.
pub fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros() as u64)
}

pub const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}
