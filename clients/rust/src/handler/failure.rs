//! How a handler ends without a result.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::error::Error as StdError;
use std::fmt;
use std::panic::Location;
use std::time::Duration;

use crate::error::{describe, truncate};
use crate::log;
use crate::timing::DELAY_MAX;

/// How much of an error the server stores.
const MESSAGE_BYTES_MAX: usize = 1 << 10;

type BoxError = Box<dyn StdError + Send + Sync>;

/// The error of a handler. Any error, `anyhow`'s included, and any string converts into one that
/// the task's retry policy handles, so `?` works. The constructors ask for something else.
///
/// It does not implement `std::error::Error`, because that would rule out the conversion.
pub struct Failure(Box<Details>);

struct Details {
    kind: FailureKind,
    /// The error and its causes, in one line.
    message: String,
    error: BoxError,
    /// The place in the source code.
    location: String,
    backtrace: Backtrace,
}

/// What a [`Failure`] does to its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// The attempt fails, and the retry policy applies.
    Error,
    /// The attempt fails, and the next one waits at least this long.
    Retry(Duration),
    /// The task is dead.
    Permanent,
    /// The task runs again after this delay, without spending an attempt.
    Snooze(Duration),
}

impl Failure {
    /// Makes the task dead, without retries.
    #[track_caller]
    pub fn permanent(error: impl Into<BoxError>) -> Self {
        Self::new(FailureKind::Permanent, error.into())
    }

    /// Fails the attempt, and delays the next by at least `delay`, up to 3,650 days.
    #[track_caller]
    pub fn retry_after(delay: Duration, error: impl Into<BoxError>) -> Self {
        Self::new(FailureKind::Retry(delay.min(DELAY_MAX)), error.into())
    }

    /// Runs the task again after `delay`, up to 3,650 days, without spending an attempt.
    #[track_caller]
    pub fn snooze(delay: Duration) -> Self {
        let delay = delay.min(DELAY_MAX);
        let message = format!("snoozed for {delay:?}");
        Self::new(FailureKind::Snooze(delay), message.into())
    }

    /// What the failure does to its task.
    pub fn kind(&self) -> FailureKind {
        self.0.kind
    }

    /// The error that the failure was made from.
    pub fn error(&self) -> &(dyn StdError + Send + Sync + 'static) {
        &*self.0.error
    }

    #[track_caller]
    fn new(kind: FailureKind, error: BoxError) -> Self {
        let backtrace = match kind {
            FailureKind::Error | FailureKind::Permanent => Backtrace::capture(),
            FailureKind::Retry(_) | FailureKind::Snooze(_) => Backtrace::disabled(),
        };
        Self::at(kind, error, Location::caller().to_string(), backtrace)
    }

    pub(super) fn at(
        kind: FailureKind,
        error: BoxError,
        location: String,
        backtrace: Backtrace,
    ) -> Self {
        Self(Box::new(Details {
            kind,
            message: describe(&*error),
            error,
            location,
            backtrace,
        }))
    }

    /// The text that is stored with the task. It has no location, because the server groups by it.
    pub(crate) fn stored_message(&self) -> &str {
        match truncate(&self.0.message, MESSAGE_BYTES_MAX) {
            "" => "the handler failed without a message",
            message => message,
        }
    }

    /// Logs a failed attempt, unless the handler has asked for a delay.
    pub(crate) fn log(&self, app: &str, id: &str, attempt: u32) {
        if matches!(self.kind(), FailureKind::Error | FailureKind::Permanent) {
            log::error(format_args!(
                "attempt {attempt} of the task {app}/{id} failed: {self:?}"
            ));
        }
    }
}

impl<E: Into<BoxError>> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Self {
        Self::new(FailureKind::Error, error.into())
    }
}

/// Prints the error and its causes in one line.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

/// Also prints where the failure was made. A panic has a backtrace, and so has an error if
/// `RUST_BACKTRACE` is set.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}\n  at {}", self.0.location)?;
        if self.0.backtrace.status() == BacktraceStatus::Captured {
            write!(f, "\nstack backtrace:\n{}", self.0.backtrace)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    #[test]
    fn message_is_one_line_with_causes_and_only_the_log_has_the_location() {
        let fail = || -> Result<(), Failure> {
            Err(Error::invalid("cannot\nsend").with_source(std::io::Error::other("disk full")))?
        };
        let failure = fail().unwrap_err();
        assert_eq!(failure.stored_message(), "cannot send: disk full");
        assert!(format!("{failure:?}").contains(&format!("  at {}:", file!())));
        assert!(failure.error().is::<Error>());
    }

    #[test]
    fn message_and_delays_are_bounded() {
        let long = Failure::from("€".repeat(MESSAGE_BYTES_MAX));
        assert_eq!(long.stored_message(), "€".repeat(MESSAGE_BYTES_MAX / 3));
        assert_eq!(
            Failure::snooze(Duration::MAX).kind(),
            FailureKind::Snooze(DELAY_MAX)
        );
    }
}
