//! Spans for attempts that a worker makes.
//!
//! A worker may lease a task at one node and report to another. So the span's id is derived from the
//! attempt alone, and the node that commits the outcome exports the span.

use super::{AttemptSpan, Spans};
use crate::model::{AttemptEnd, Fence, Key, Seq, Time, TraceParent, Work};

/// An attempt of a queue task.
#[derive(Clone, Copy)]
pub struct QueueAttempt<'a> {
    pub key: &'a Key,
    pub seq: Seq,
    pub due: Time,
    pub fence: Fence,
    pub work: &'a Work,
}

impl Spans {
    /// Returns the attempt's context and its parent, unless the submit's trace is not sampled.
    fn queue_context(
        &self,
        attempt: QueueAttempt<'_>,
    ) -> Option<(TraceParent, Option<TraceParent>)> {
        let parent = match &attempt.work.trace {
            Some(text) => Some(TraceParent::parse(text).filter(|parent| parent.sampled)?),
            None => None,
        };
        let context = self.trace_context(
            parent,
            (attempt.key, attempt.seq, attempt.due, attempt.fence),
            (0, 0),
        );
        Some((context, parent))
    }

    /// Returns the `traceparent` for the worker that leases an attempt.
    pub fn worker_traceparent(&self, attempt: QueueAttempt<'_>) -> Option<String> {
        let own = self
            .queue_context(attempt)
            .map(|(context, _)| context.to_string());
        own.or_else(|| attempt.work.trace.clone())
    }

    /// Exports the span of an attempt that has ended. `error_type` classifies a failure.
    pub fn export_queue_attempt(
        &self,
        attempt: QueueAttempt<'_>,
        end: &AttemptEnd,
        error_type: &str,
    ) {
        let Some((context, parent)) = self
            .queue_context(attempt)
            .filter(|(context, _)| context.sampled)
        else {
            return;
        };
        self.export(AttemptSpan {
            context,
            parent: parent.map(|parent| parent.span),
            state: None,
            key: attempt.key.clone(),
            attempt: attempt.fence.attempt,
            method: None,
            target: format!("process {}", attempt.work.queue),
            queue: Some(attempt.work.queue.clone()),
            start_us: end.started.0 * 1_000,
            end_us: end.ended.max(end.started).0 * 1_000,
            status: 0,
            error: end
                .error
                .as_ref()
                .map(|error| (error_type.to_owned(), error.to_string())),
        });
    }
}
