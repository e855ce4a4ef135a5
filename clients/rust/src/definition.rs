//! Typed tasks: one definition for both the producer and the handler.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;

use crate::model::Replace;
use crate::{Call, Client, Error, Json, Submission, Target, Task};

type Defaults = Arc<dyn Fn(Submission) -> Submission + Send + Sync>;

/// A kind of task whose payload is a `T`. The same value enqueues the task and
/// [registers its handler](crate::WorkerBuilder::handle).
pub struct Definition<T> {
    pub(crate) app: String,
    pub(crate) queue: String,
    pub(crate) name: Option<String>,
    defaults: Option<Defaults>,
    payload: PhantomData<fn(T) -> T>,
}

impl<T> Definition<T> {
    /// Defines the tasks of a queue. Several definitions can share one if each has a name.
    pub fn new(app: impl Into<String>, queue: impl Into<String>) -> Self {
        Self {
            app: app.into(),
            queue: queue.into(),
            name: None,
            defaults: None,
            payload: PhantomData,
        }
    }

    /// Sets the name: two or more identifiers joined by dots, such as `mail.send`. The payload must
    /// then be encoded as a JSON object.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the function that prepares each submission, before the options of the call. A
    /// `max_delay` that it sets applies only to upserts.
    #[must_use]
    pub fn defaults(
        mut self,
        prepare: impl Fn(Submission) -> Submission + Send + Sync + 'static,
    ) -> Self {
        self.defaults = Some(Arc::new(prepare));
        self
    }

    pub(crate) fn invocation(&self) -> Option<String> {
        self.name.as_ref().map(|name| format!("{name}()"))
    }
}

impl<T: Serialize> Definition<T> {
    /// Submits the task when it is awaited.
    pub fn enqueue<'a>(&self, client: &'a Client, payload: &T) -> Enqueue<'a> {
        let task = self.submission(payload);
        Enqueue { client, task }
    }

    /// Submits the task, and replaces any task with this id. A running attempt finishes first.
    pub fn upsert<'a>(
        &self,
        client: &'a Client,
        id: impl Into<String>,
        payload: &T,
    ) -> Enqueue<'a> {
        let task = self.prepare(payload);
        Enqueue { client, task }.with(|task| task.id(id).replace(Replace::Always))
    }

    /// An upsert that runs `delay` after the last call. [`Enqueue::max_delay`] bounds the wait.
    pub fn debounce<'a>(
        &self,
        client: &'a Client,
        id: impl Into<String>,
        delay: Duration,
        payload: &T,
    ) -> Enqueue<'a> {
        self.upsert(client, id, payload).delay(delay)
    }

    /// Returns the task without submitting it, for a batch, a chain or an outbox.
    pub fn submission(&self, payload: &T) -> Result<Submission, Error> {
        let mut task = self.prepare(payload)?;
        if task.replace != Some(Replace::Always) {
            task.max_delay = None;
        }
        Ok(task)
    }

    fn prepare(&self, payload: &T) -> Result<Submission, Error> {
        let payload = Json::new(payload)?;
        let target = Target::for_queue(&self.queue);
        let target = match (&self.name, self.invocation()) {
            (Some(name), Some(invocation)) => {
                check_method_name(name)?;
                if !payload.as_str().starts_with('{') {
                    return Err(Error::invalid(format!(
                        "the payload of {name} must be a JSON object"
                    )));
                }
                target.invoke(invocation).params(payload)
            }
            _ => target.payload(payload),
        };
        let task = Submission::new(&self.app, target);
        Ok(match &self.defaults {
            Some(prepare) => prepare(task),
            None => task,
        })
    }
}

/// Checks the server's syntax for the name of a method.
pub(crate) fn check_method_name(name: &str) -> Result<(), Error> {
    let is_identifier = |part: &str| {
        part.starts_with(|c: char| !c.is_numeric())
            && part
                .chars()
                .all(|c| c.is_alphanumeric() || c == '_' || c == '$')
    };
    if name.contains('.') && name.split('.').all(is_identifier) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the name {name:?} must be two or more identifiers joined by dots, such as mail.send"
    )))
}

impl<T> Clone for Definition<T> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            defaults: self.defaults.clone(),
            ..Self::new(&self.app, &self.queue)
        }
    }
}

impl<T> fmt::Debug for Definition<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Definition")
            .field("app", &self.app)
            .field("queue", &self.queue)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// A typed task that is submitted when it is awaited.
#[derive(Debug)]
#[must_use = "the task is not submitted unless this is awaited"]
pub struct Enqueue<'a> {
    client: &'a Client,
    task: Result<Submission, Error>,
}

impl Enqueue<'_> {
    /// Sets the id, which makes a repeated enqueue idempotent.
    pub fn id(self, id: impl Into<String>) -> Self {
        self.with(|task| task.id(id))
    }

    /// Makes the task due after this delay.
    pub fn delay(self, delay: Duration) -> Self {
        self.with(|task| Submission {
            due_at: None,
            ..task.delay(delay)
        })
    }

    /// Makes the task due at this time.
    pub fn due_at(self, time: impl Into<SystemTime>) -> Self {
        self.with(|task| Submission {
            delay: None,
            ..task.due_at(time)
        })
    }

    /// Limits how long repeated upserts or debounces may postpone the task.
    pub fn max_delay(self, max_delay: Duration) -> Self {
        self.with(|task| task.max_delay(max_delay))
    }

    /// Changes any other part of the submission.
    pub fn with(mut self, change: impl FnOnce(Submission) -> Submission) -> Self {
        self.task = self.task.map(change);
        self
    }
}

impl IntoFuture for Enqueue<'_> {
    type Output = Result<Task, Error>;
    type IntoFuture = Call<Task>;

    fn into_future(self) -> Call<Task> {
        self.task
            .map_or_else(Call::failed, |task| self.client.submit(task))
    }
}
