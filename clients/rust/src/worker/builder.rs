//! Configures a worker, and checks the configuration.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{FailureCallback, Shared, Worker};
use crate::definition::check_method_name;
use crate::handler::{Handler, Router, erase};
use crate::{Client, Definition, Error, Failure, Job, Next, Outcome, Schedules};

const SLOTS_DEFAULT: usize = 10;
const GRACE_DEFAULT: Duration = Duration::from_secs(30);
/// The server's limit for one poll.
pub(super) const QUEUES_MAX: usize = 100;

/// Configures a [`Worker`].
///
/// A handler returns the task's result, which is any `Serialize` value, or a [`Failure`]. A panic
/// fails only its attempt.
#[must_use]
pub struct WorkerBuilder {
    client: Client,
    router: Router,
    slots: usize,
    grace: Duration,
    declared: Vec<Schedules>,
    on_failure: Option<FailureCallback>,
    /// The first invalid registration, which `build` reports.
    error: Option<Error>,
}

impl WorkerBuilder {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            router: Router::default(),
            slots: SLOTS_DEFAULT,
            grace: GRACE_DEFAULT,
            declared: Vec::new(),
            on_failure: None,
            error: None,
        }
    }

    /// Sets how many handlers run at once. The default is 10.
    pub fn slots(mut self, slots: usize) -> Self {
        self.slots = slots;
        self
    }

    /// Sets how long handlers may continue when the worker stops. The default is 30 seconds.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Registers the handler of a typed task. A payload that does not fit `T` makes the task dead.
    pub fn handle<T, F, R>(
        self,
        definition: &Definition<T>,
        handler: impl Fn(Job, T) -> F + Send + Sync + 'static,
    ) -> Self
    where
        T: DeserializeOwned,
        F: Future<Output = Result<R, Failure>> + Send + 'static,
        R: Serialize,
    {
        let typed = erase(move |job: Job| {
            let payload = job.payload().parse();
            let running = payload.map(|payload| handler(job, payload));
            async move { running.map_err(Failure::permanent)?.await }
        });
        self.route(&definition.queue, definition.name.as_deref(), typed)
    }

    /// Registers the handler for the tasks of a queue that name no method.
    pub fn handle_queue<F, R>(
        self,
        queue: &str,
        handler: impl Fn(Job) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<R, Failure>> + Send + 'static,
        R: Serialize,
    {
        self.route(queue, None, erase(handler))
    }

    /// Wraps every handler. The first middleware that is added is the outermost.
    ///
    /// ```
    /// # fn example(builder: horolog_client::WorkerBuilder) -> horolog_client::WorkerBuilder {
    /// builder.middleware(|job, next| async move {
    ///     let started = std::time::Instant::now();
    ///     let outcome = next.run(job.clone()).await;
    ///     println!("{} took {:?}", job.id(), started.elapsed());
    ///     outcome
    /// })
    /// # }
    /// ```
    pub fn middleware<F>(
        mut self,
        middleware: impl Fn(Job, Next) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.router
            .middleware
            .push(Box::new(move |job, next| Box::pin(middleware(job, next))));
        self
    }

    /// Registers the handlers of these schedules, without applying them.
    pub fn serve(mut self, schedules: &Schedules) -> Self {
        if let Err(error) = schedules.check() {
            self.error.get_or_insert(error);
        }
        for ((queue, method), handler) in schedules.routes() {
            self = self.route(&queue, Some(&method), handler);
        }
        self
    }

    /// Registers the handlers of these schedules, and applies them in the background once the
    /// cluster is reachable. If the cluster rejects them, the worker fails.
    pub fn declare(mut self, schedules: Schedules) -> Self {
        self = self.serve(&schedules);
        self.declared.push(schedules);
        self
    }

    /// Sets the function that is called when the worker has failed and shut down. A program that
    /// runs the worker in the background can use it to exit.
    pub fn on_failure(mut self, callback: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_failure = Some(Box::new(callback));
        self
    }

    /// Returns the worker. Fails if it has no handler or no slot, two handlers for the same tasks,
    /// an invalid name, or more than 100 queues.
    pub fn build(self) -> Result<Worker, Error> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let queues = self.router.queues().len();
        if queues == 0 || self.slots == 0 {
            return Err(Error::invalid(
                "a worker needs at least one handler and one slot",
            ));
        }
        if queues > QUEUES_MAX {
            return Err(Error::invalid(format!(
                "the worker has {queues} queues; at most {QUEUES_MAX} are allowed"
            )));
        }
        Ok(Worker(Arc::new(Shared {
            client: self.client,
            router: Arc::new(self.router),
            slots: self.slots,
            grace: self.grace,
            declared: self.declared,
            on_failure: self.on_failure,
            state: Mutex::default(),
        })))
    }

    fn route(mut self, queue: &str, method: Option<&str>, handler: Handler) -> Self {
        let checked = method.map_or(Ok(()), check_method_name);
        let added =
            checked.and_then(|()| self.router.add(queue, method.unwrap_or_default(), handler));
        self.error = self.error.or(added.err());
        self
    }
}

impl fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerBuilder").finish_non_exhaustive()
    }
}
