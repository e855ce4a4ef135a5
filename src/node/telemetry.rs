//! Diagnostic logging to standard error, as text or JSON, filtered by target and level.

use std::io::IsTerminal;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::log_limiter::LogRateLimiter;
use super::settings::{Format, InvalidSetting, Telemetry};
use crate::api::metrics::{Metric, counter, gauge};
use crate::stderr::{self, Stderr};

/// Installs the global tracing subscriber. Logs go to standard error, in colour only on a terminal,
/// so that standard output is left for data.
///
/// Logging never blocks: a thread writes the lines. Call [`flush`] before the process exits.
pub fn init(settings: &Telemetry) -> Result<(), String> {
    let filter = filter(&settings.filter)?;
    stderr::start().map_err(|error| format!("cannot start the log thread: {error}"))?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| Stderr);
    let installed = match settings.format {
        Format::Json => {
            let lines = lines.json().flatten_event(true).finish();
            lines.with(LogRateLimiter::default()).try_init()
        }
        Format::Text => {
            let lines = lines.with_ansi(in_colour()).finish();
            lines.with(LogRateLimiter::default()).try_init()
        }
    };
    installed.map_err(|error| error.to_string())
}

/// Returns whether to use colour: standard error is a terminal and `NO_COLOR` is not set.
pub fn in_colour() -> bool {
    let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    std::io::stderr().is_terminal() && !unwanted
}

/// Reports the fatal error that stops the node. Falls back to standard error if the log filter
/// would hide it. Ends with a [`flush`].
pub fn last_words(reason: &str) {
    if tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!("this node cannot go on: {reason}");
        flush();
    } else {
        stderr::report(&format!("this node cannot go on: {reason}"));
    }
}

/// Waits up to two seconds until the buffered log lines are written.
pub fn flush() {
    stderr::flush();
}

pub(super) fn metrics() -> Vec<Metric> {
    vec![
        (
            "horolog_stderr_lines_dropped",
            "Log lines dropped because standard error was blocked or closed",
            counter(stderr::dropped_lines()),
        ),
        (
            "horolog_stderr_blocked_seconds",
            "How long standard error has accepted no output",
            gauge(stderr::blocked_for().as_secs_f64()),
        ),
    ]
}

/// Rejects bare words that are not log levels. `EnvFilter` would take one for a module name and
/// disable everything else, so a typo such as `warning` would silence the node.
fn check_directives(text: &str) -> Result<(), InvalidSetting> {
    if text.trim().is_empty() {
        return Err(InvalidSetting::EmptyLogFilter);
    }
    let words = text.split(',').map(str::trim);
    let is_module = |word: &str| word.contains(['=', '[', ':']) || word == "horolog";
    let is_invalid =
        |word: &&str| !word.is_empty() && !is_module(word) && word.parse::<LevelFilter>().is_err();
    match words.clone().find(is_invalid) {
        None => Ok(()),
        Some(word) => Err(InvalidSetting::LogLevel {
            word: word.to_owned(),
        }),
    }
}

fn filter(text: &str) -> Result<EnvFilter, InvalidSetting> {
    check_directives(text)?;
    // openraft logs an error for each membership change that it declines, which the node then repeats.
    let quiet = if text == Telemetry::default().filter {
        ",openraft::raft::api::management=off"
    } else {
        ""
    };
    EnvFilter::try_new(format!("{text}{quiet}")).map_err(|source| InvalidSetting::LogFilter {
        text: text.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_filter_syntax() {
        assert!(filter("info").is_ok() && filter("horolog=debug,warn").is_ok());
        let error = filter("horolog=loud").unwrap_err().to_string();
        assert!(error.starts_with("telemetry.filter"), "{error}");
    }

    #[test]
    fn rejects_invalid_log_filter() {
        for (text, expected) in [
            ("warning", "\"warning\" is not a log level: use error, warn"),
            ("horolog=info,wran", "\"wran\" is not a log level"),
            ("", "empty"),
            (" ", "empty"),
        ] {
            let error = filter(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
        for text in [
            "WARN",
            "off",
            "horolog",
            "openraft::core,info",
            "openraft=debug",
        ] {
            assert!(filter(text).is_ok(), "{text}");
        }
    }
}
