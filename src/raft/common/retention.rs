//! Settings of the maintenance job that purges finished tasks.

use crate::model::Span;

/// Retention periods for finished tasks and their history.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Retention of done and cancelled tasks.
    pub finished: Span,
    pub dead: Span,
    /// How long to retain a completion that arrived before its task was submitted.
    pub marks: Span,
    /// If set, only dead-lettered tasks are kept for their normal retention period; done and
    /// cancelled tasks are purged after at most a minute.
    pub failures_only: bool,
    /// Interval between purge runs.
    pub period: Span,
    /// Retention of a task's history, counted from the end of the task. Zero purges it with the
    /// task.
    pub history: Span,
    /// Size limit of the archived history. The oldest is evicted first.
    pub history_bytes: u64,
}

/// The retention of done and cancelled tasks under `failures_only`. It is not zero, because a
/// client may be waiting for the outcome or retrying a submit whose response was lost.
const FAILURES_ONLY_RETENTION: Span = Span::minutes(1);

impl Retention {
    /// Returns the effective retention of done and cancelled tasks.
    pub(crate) fn finished(&self) -> Span {
        if self.failures_only {
            self.finished.min(FAILURES_ONLY_RETENTION)
        } else {
            self.finished
        }
    }
}
