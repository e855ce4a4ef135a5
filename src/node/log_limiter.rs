//! Rate limiting for log output: a repeated warning is logged once a minute, with a count of those
//! suppressed.
//!
//! Failures inside loops repeat, in this crate and in its dependencies. This tracing layer filters
//! all of them, so call sites need no throttling of their own. Each call site may log a few
//! distinct messages per minute, each once. Messages from dependencies are deduplicated by call
//! site alone, because they contain counters and timestamps.

use std::collections::HashMap;
use std::fmt::{Debug, Write as _};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Length of the window in which duplicates are suppressed.
const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of distinct messages per call site and window.
const MAX_DISTINCT_MESSAGES: usize = 10;

/// The messages that one call site has logged in its current window.
struct CallSiteWindow {
    since: Instant,
    logged: Vec<u64>,
    suppressed: u64,
}

/// A tracing layer that suppresses repeated warnings and errors. Lower levels pass, because they
/// were enabled on purpose.
#[derive(Default)]
pub(super) struct LogRateLimiter(Mutex<HashMap<u64, CallSiteWindow>>);

/// Whether to log an event.
#[derive(Debug, PartialEq, Eq)]
enum LogDecision {
    Log,
    /// Log the event, and report that this many were suppressed in the previous window.
    LogAfterSuppressed(u64),
    Suppress,
}

impl LogRateLimiter {
    fn check(&self, site: u64, message: u64, now: Instant) -> LogDecision {
        let mut sites = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || CallSiteWindow {
            since: now,
            logged: Vec::new(),
            suppressed: 0,
        };
        let site = sites.entry(site).or_insert_with(new);
        let before = if now.duration_since(site.since) >= WINDOW {
            std::mem::replace(site, new()).suppressed
        } else {
            0
        };
        if site.logged.contains(&message) || site.logged.len() >= MAX_DISTINCT_MESSAGES {
            site.suppressed += 1;
            return LogDecision::Suppress;
        }
        site.logged.push(message);
        match before {
            0 => LogDecision::Log,
            before => LogDecision::LogAfterSuppressed(before),
        }
    }
}

/// Hashes the message and fields of an event.
#[derive(Default)]
struct EventHasher(DefaultHasher, String);

impl Visit for EventHasher {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.1.clear();
        // Writing to a string does not fail.
        let _ = write!(self.1, "{value:?}");
        (field.name(), &self.1).hash(&mut self.0);
    }
}

impl<S: Subscriber> Layer<S> for LogRateLimiter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || metadata.target() == module_path!() {
            return true;
        }
        let mut site = DefaultHasher::new();
        let mut content = EventHasher::default();
        metadata.callsite().hash(&mut site);
        if metadata.target().starts_with("horolog") {
            event.record(&mut content);
        }
        #[allow(clippy::disallowed_methods)] // A tracing layer has no access to the node's `Clock`.
        let now = Instant::now();
        let decision = self.check(site.finish(), content.0.finish(), now);
        if let LogDecision::LogAfterSuppressed(count) = decision {
            tracing::warn!("suppressed {count} warnings like the next one");
        }
        decision != LogDecision::Suppress
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;
    use std::sync::Arc;

    #[test]
    #[allow(clippy::disallowed_methods)] // The test needs an arbitrary `Instant` as its start time.
    fn logs_duplicate_once_per_window_with_count() {
        let limiter = LogRateLimiter::default();
        let now = Instant::now();
        let site = 7;
        assert_eq!(limiter.check(site, 1, now), LogDecision::Log);
        for _ in 0..500 {
            assert_eq!(
                limiter.check(site, 1, now + WINDOW / 2),
                LogDecision::Suppress
            );
        }
        assert_eq!(limiter.check(site, 2, now + WINDOW / 2), LogDecision::Log);
        let later = now + WINDOW;
        assert_eq!(
            limiter.check(site, 1, later),
            LogDecision::LogAfterSuppressed(500)
        );
        let logged = (10..100).filter(|n| limiter.check(site, *n, later) == LogDecision::Log);
        assert_eq!(
            logged.count(),
            MAX_DISTINCT_MESSAGES - 1,
            "distinct messages are limited too"
        );
    }

    #[derive(Clone, Default)]
    struct LogBuffer(Arc<Mutex<Vec<u8>>>);

    impl io::Write for LogBuffer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn suppresses_warnings_in_a_loop() {
        use tracing_subscriber::layer::SubscriberExt as _;
        let buffer = LogBuffer::default();
        let writer = buffer.clone();
        let lines = tracing_subscriber::fmt().with_writer(move || writer.clone());
        tracing::subscriber::with_default(lines.finish().with(LogRateLimiter::default()), || {
            for n in 0..1_000 {
                tracing::warn!("cannot accept");
                tracing::warn!("node {} is lost", n % 3);
                tracing::warn!(target: "openraft::core", "no answer at {n}");
                tracing::info!("asked for");
            }
        });
        let text = String::from_utf8(buffer.0.lock().unwrap().clone()).unwrap();
        let count = |what: &str| text.matches(what).count();
        assert_eq!(count("cannot accept"), 1);
        assert_eq!((count("node 0"), count("node 2")), (1, 1), "each of them");
        assert_eq!(count("no answer at"), 1);
        assert_eq!(count("asked for"), 1_000);
    }
}
