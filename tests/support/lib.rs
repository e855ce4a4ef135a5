//! Shared support for black-box tests: node processes, an HTTP client and a recording webhook
//! receiver.
//!
//! These helpers use only a node's external interfaces: the binary, its command line, HTTP and
//! signals. A failing test keeps the nodes' directories and logs and prints their location.

#![allow(clippy::disallowed_methods)] // Black-box tests run on the system clock.

pub mod background_load;
pub mod child_process;
pub mod classify_api_responses;
pub mod cluster;
pub mod endpoint_helpers;
pub mod external_servers;
pub mod feed_client;
pub mod http_client;
pub mod libfaketime;
pub mod mock_webhook_receiver;
pub mod node_process;
pub mod ports;
pub mod redelivery_checks;
pub mod replica_consistency;
pub mod schedule_helpers;
pub mod schedule_workload;
mod shared_test_deadline;
pub mod task_helpers;
pub mod task_routes;

use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

pub use shared_test_deadline::deadline;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls until `poll` returns a value. Panics after [`deadline`].
#[track_caller]
pub fn wait_for<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    let timeout = deadline();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(
            start.elapsed() < timeout,
            "timed out after {timeout:?} waiting for: {description}"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Polls until `count` reaches `target`. The timeout restarts whenever the count increases, so only
/// a lack of progress fails the test.
#[track_caller]
pub fn wait_for_count(description: &str, target: u64, mut count: impl FnMut() -> u64) {
    let mut reached = count();
    while reached < target {
        std::thread::sleep(POLL_INTERVAL);
        reached = wait_for(&format!("{description} ({reached} of {target})"), || {
            Some(count()).filter(|count| *count > reached)
        });
    }
}

/// Reports that the calling test is skipped, on stderr and in the file named by the environment
/// variable `TEST_SKIPPED`. With `CI=true`, fails the test instead.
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

/// Returns whether a program is installed. If not, reports the calling test as skipped, with the
/// Debian package of the same name as the remedy.
#[track_caller]
pub fn has_program(name: &str) -> bool {
    let found = Command::new(name).arg("--version").output().is_ok();
    if !found {
        skip(name, &format!("apt-get install {name}"));
    }
    found
}

/// Returns the root of the checkout.
fn repository() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap()
}

/// Returns a year that is at least twelve months away, for dates that must lie in the future.
pub fn future_year() -> i16 {
    let now = jiff::Timestamp::now();
    now.to_zoned(jiff::tz::TimeZone::UTC).year() + 2
}

/// Returns the positive number in an environment variable, or `default` if it is unset.
pub fn number_from_env(name: &str, default: u64) -> u64 {
    let Some(text) = std::env::var_os(name) else {
        return default;
    };
    let number = text
        .to_string_lossy()
        .parse()
        .ok()
        .filter(|number| *number > 0);
    number.unwrap_or_else(|| panic!("{name} must be a positive integer"))
}

/// Sleeps until the wall clock reaches `wall_ms`.
pub fn sleep_until(wall_ms: u64) {
    while let Some(remaining) = wall_ms
        .checked_sub(now_ms())
        .filter(|remaining| *remaining > 0)
    {
        std::thread::sleep(Duration::from_millis(remaining));
    }
}

/// Sleeps for `time`, measured on the wall clock.
pub fn sleep_for(time: Duration) {
    sleep_until(now_ms() + time.as_millis() as u64);
}

/// Returns the Unix time in milliseconds.
pub fn now_ms() -> u64 {
    now_us() / 1_000
}

/// Returns the Unix time in microseconds.
pub fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros() as u64)
}

pub const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}
