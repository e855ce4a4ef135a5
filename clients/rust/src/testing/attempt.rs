//! Runs one attempt through a worker's middleware and handler.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;

use super::payload_of;
use crate::handler::{Invocation, LeasedTask};
use crate::timing::DELAY_MAX;
use crate::{Definition, Failure, Job, Json, Outcome, StopReason, Submission, Worker, new_id};

/// One attempt at a task, to run without a server. The worker need not be running.
#[derive(Clone, Debug)]
#[must_use]
pub struct Attempt {
    task: Submission,
    number: u32,
    previous_progress: Option<Json>,
    stop: Option<(Duration, StopReason)>,
}

/// How an [`Attempt`] has ended.
#[derive(Debug)]
#[non_exhaustive]
pub struct Finished {
    /// What the handler has returned, or the failure of an attempt that has timed out.
    pub outcome: Outcome,
    /// The handler's last progress report.
    pub progress: Option<Json>,
    /// Why the handler was told to stop, if it was.
    pub stop_reason: Option<StopReason>,
}

impl Attempt {
    /// The first attempt at a typed task.
    ///
    /// # Panics
    ///
    /// If the task could not be enqueued.
    #[track_caller]
    pub fn new<T: Serialize>(definition: &Definition<T>, payload: &T) -> Self {
        Self::of(definition.submission(payload).expect("the task is invalid"))
    }

    /// The first attempt at a queue task, such as one that a [`Fake`](super::Fake) has recorded.
    ///
    /// # Panics
    ///
    /// If the task has no queue, or calls a method with arguments.
    #[track_caller]
    pub fn of(task: Submission) -> Self {
        let target = &task.target;
        assert!(target.queue.is_some(), "the task has no queue");
        let has_no_arguments = target.invoke.as_ref().is_none_or(|it| it.ends_with("()"));
        assert!(
            has_no_arguments,
            "only a server can parse a method's arguments"
        );
        Self {
            stop: target
                .timeout
                .map(|timeout| (timeout, StopReason::TimedOut)),
            task,
            number: 1,
            previous_progress: None,
        }
    }

    /// Makes it a later attempt.
    pub fn number(mut self, number: u32) -> Self {
        self.number = number;
        self
    }

    /// Sets what an earlier attempt has reported.
    pub fn previous_progress(mut self, progress: impl Into<Json>) -> Self {
        self.previous_progress = Some(progress.into());
        self
    }

    /// Tells the handler to stop after this delay, instead of at the task's timeout.
    pub fn stop_after(mut self, delay: Duration, reason: StopReason) -> Self {
        self.stop = Some((delay, reason));
        self
    }

    /// Runs the worker's middleware and handler, until they return.
    pub async fn run(self, worker: &Worker) -> Finished {
        let (delay, reason) = self.stop.unwrap_or((DELAY_MAX, StopReason::TimedOut));
        let job = Job::new(self.lease(delay), Arc::default());
        let mut running = pin!(worker.router().run(job.clone()));
        let mut outcome = match tokio::time::timeout(delay, &mut running).await {
            Ok(outcome) => outcome,
            Err(_) => {
                job.stop(reason);
                running.await
            }
        };
        if job.stop_reason() == Some(StopReason::TimedOut) {
            outcome = Err(Failure::from(job.timeout_message()));
        }
        Finished {
            outcome,
            progress: job.progress(),
            stop_reason: job.stop_reason(),
        }
    }

    fn lease(self, timeout: Duration) -> LeasedTask {
        let Submission {
            app,
            id,
            target,
            due_at,
            ..
        } = self.task;
        LeasedTask {
            lease: String::new(),
            app,
            id: id.unwrap_or_else(new_id),
            payload: payload_of(&target),
            queue: target.queue.unwrap_or_default(),
            key: target.key,
            attempt: self.number,
            fence: self.number.into(),
            due_at: due_at.unwrap_or_else(SystemTime::now),
            until: SystemTime::now(),
            timeout: Some(timeout),
            invoke: target.invoke.map(|call| Invocation {
                name: call.trim_end_matches("()").to_owned(),
                arguments: Vec::new(),
            }),
            progress: self.previous_progress,
            group: None,
            run_of: None,
            traceparent: None,
        }
    }
}
