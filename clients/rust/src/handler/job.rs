//! One attempt at a queue task, as its handler sees it.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::model::{Group, wire};
use crate::{Error, Json, TraceContext, lock};

/// The server's limit. Exceeding it would fail a whole request, with the updates of other tasks.
const PROGRESS_BYTES_MAX: usize = 4 << 10;

/// One attempt at a task. A task can run more than once, so make its handler idempotent.
///
/// Clones are cheap, and refer to the same attempt.
#[derive(Clone)]
pub struct Job(Arc<Attempt>);

struct Attempt {
    task: LeasedTask,
    stop_reason: OnceLock<StopReason>,
    stopped: Notify,
    /// The latest report, and the number of reports.
    progress: Mutex<(Option<Json>, u64)>,
    /// Wakes the worker to send a report.
    reported: Arc<Notify>,
}

/// Why a handler is told to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The task's timeout has passed. The attempt fails.
    TimedOut,
    /// The task was cancelled, or the lease could not be extended.
    LeaseLost,
    /// The worker is stopping, and its grace period is over. The task goes to another worker.
    Shutdown,
}

/// A task as a poll returns it.
#[derive(Deserialize)]
pub(crate) struct LeasedTask {
    pub lease: String,
    pub app: String,
    pub id: String,
    pub queue: String,
    pub key: Option<String>,
    pub attempt: u32,
    #[serde(deserialize_with = "number_in_string")]
    pub fence: u64,
    #[serde(with = "wire")]
    pub due_at: SystemTime,
    /// When the lease expires, by the server's clock.
    #[serde(with = "wire")]
    pub until: SystemTime,
    #[serde(default, with = "wire")]
    pub timeout: Option<Duration>,
    #[serde(default)]
    pub payload: Json,
    pub invoke: Option<Invocation>,
    pub progress: Option<Json>,
    pub group: Option<Group>,
    pub run_of: Option<RunOf>,
    pub traceparent: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Invocation {
    pub name: String,
    pub arguments: Vec<Json>,
}

#[derive(Deserialize)]
pub(crate) struct RunOf {
    schedule: String,
    #[serde(default, with = "wire")]
    planned: Option<SystemTime>,
}

fn number_in_string<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map_err(serde::de::Error::custom)
}

impl Job {
    /// The task's application.
    pub fn app(&self) -> &str {
        &self.task().app
    }

    /// The task's id.
    pub fn id(&self) -> &str {
        &self.task().id
    }

    /// The queue from which the task was leased.
    pub fn queue(&self) -> &str {
        &self.task().queue
    }

    /// The task's fairness key.
    pub fn key(&self) -> Option<&str> {
        self.task().key.as_deref()
    }

    /// The method that the task invokes, such as the name of its [`Definition`](crate::Definition).
    pub fn name(&self) -> Option<&str> {
        Some(&self.task().invoke.as_ref()?.name)
    }

    /// The arguments of that method, each like `{"type": "long", "value": "2"}`.
    pub fn arguments(&self) -> &[Json] {
        self.task().invoke.as_ref().map_or(&[], |it| &it.arguments)
    }

    /// The task's payload, or the `params` of its method.
    pub fn payload(&self) -> &Json {
        &self.task().payload
    }

    /// The number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.task().attempt
    }

    /// The fencing token, which rises with every attempt.
    pub fn fence(&self) -> u64 {
        self.task().fence
    }

    /// When the attempt was due.
    pub fn due_at(&self) -> SystemTime {
        self.task().due_at
    }

    /// The outcomes of the members, if the task is a group.
    pub fn group(&self) -> Option<Group> {
        self.task().group
    }

    /// The schedule that the task is a run of.
    pub fn schedule(&self) -> Option<&str> {
        Some(&self.task().run_of.as_ref()?.schedule)
    }

    /// The occurrence of that schedule.
    pub fn planned_at(&self) -> Option<SystemTime> {
        self.task().run_of.as_ref()?.planned
    }

    /// The trace that the task was submitted in. The handler's own submits continue it.
    pub fn trace_context(&self) -> Option<TraceContext> {
        TraceContext::new(self.task().traceparent.as_ref()?)
    }

    /// The last progress that an earlier attempt has reported.
    pub fn previous_progress(&self) -> Option<&Json> {
        self.task().progress.as_ref()
    }

    /// Reports progress to operators and to the next attempt. It is sent in the background. Fails
    /// if its JSON is longer than 4 KiB.
    pub fn set_progress(&self, progress: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let progress = Json::new(progress)?;
        let bytes = progress.as_str().len();
        if bytes > PROGRESS_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the progress has {bytes} bytes; at most {PROGRESS_BYTES_MAX} are allowed"
            )));
        }
        let mut latest = lock(&self.0.progress);
        *latest = (Some(progress), latest.1 + 1);
        drop(latest);
        self.0.reported.notify_one();
        Ok(())
    }

    /// Waits until the handler is told to stop. It should then clean up and return: it keeps its
    /// slot until it does, and what it returns is ignored. Safe to use in `select!`.
    pub async fn stopped(&self) -> StopReason {
        loop {
            // Created first, so that a signal after the check still wakes it.
            let signal = pin!(self.0.stopped.notified());
            match self.stop_reason() {
                Some(reason) => return reason,
                None => signal.await,
            }
        }
    }

    /// Why the handler was told to stop, if it was.
    pub fn stop_reason(&self) -> Option<StopReason> {
        self.0.stop_reason.get().copied()
    }

    pub(crate) fn new(task: LeasedTask, reported: Arc<Notify>) -> Self {
        Self(Arc::new(Attempt {
            task,
            stop_reason: OnceLock::new(),
            stopped: Notify::new(),
            progress: Mutex::default(),
            reported,
        }))
    }

    pub(crate) fn task(&self) -> &LeasedTask {
        &self.0.task
    }

    /// Tells the handler to stop. The first reason stands.
    pub(crate) fn stop(&self, reason: StopReason) {
        if self.0.stop_reason.set(reason).is_ok() {
            self.0.stopped.notify_waiters();
        }
    }

    pub(crate) fn progress(&self) -> Option<Json> {
        lock(&self.0.progress).0.clone()
    }

    pub(crate) fn report_count(&self) -> u64 {
        lock(&self.0.progress).1
    }

    /// The error of an attempt that has timed out.
    pub(crate) fn timeout_message(&self) -> String {
        format!(
            "timed out after {:?}",
            self.task().timeout.unwrap_or_default()
        )
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("app", &self.app())
            .field("id", &self.id())
            .field("attempt", &self.attempt())
            .finish_non_exhaustive()
    }
}
