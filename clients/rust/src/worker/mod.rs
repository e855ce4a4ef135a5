//! Leases tasks from queues and runs their handlers.

mod builder;
mod health;
mod leases;
mod polling;
mod runner;
mod settlement;
mod settling;
mod shutdown;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use self::builder::WorkerBuilder;
pub use self::health::Health;
use self::health::{Registration, State};
use self::runner::Runner;
use crate::handler::Router;
use crate::{Client, Error, Schedules, lock, log};

/// The most leases in one request.
const LEASES_MAX: usize = 1_000;
/// The size of the settlements or extensions in one request. The server's limit is 1 MiB.
const LEASE_BYTES_MAX: usize = 768 << 10;
/// More than the size of a lease's id with the names and fixed-size values of all fields.
const LEASE_OVERHEAD_BYTES: usize = 256;

/// Leases tasks from queues, and runs each handler as a tokio task.
///
/// Clones are cheap and refer to the same worker, so one can run while others report its health.
#[derive(Clone)]
pub struct Worker(Arc<Shared>);

struct Shared {
    client: Client,
    router: Arc<Router>,
    slots: usize,
    grace: Duration,
    declared: Vec<Schedules>,
    on_failure: Option<FailureCallback>,
    state: Mutex<State>,
}

type FailureCallback = Box<dyn Fn(&Error) + Send + Sync>;

impl Worker {
    /// Configures a worker.
    pub fn builder(client: &Client) -> WorkerBuilder {
        WorkerBuilder::new(client.clone())
    }

    /// Processes tasks until `shutdown` completes. It then takes no more, waits for running
    /// handlers, and releases the tasks of those that outlast the [grace](WorkerBuilder::grace).
    ///
    /// The worker outlives outages and gateway errors. It fails only if horolog rejects it or its
    /// schedules, or if it has never reached the cluster and the certificate is untrusted. It then
    /// shuts down in the same way, and logs the error.
    ///
    /// Dropping the future drops the running handlers. Their tasks are retried when their leases
    /// expire, which spends an attempt.
    pub async fn run(self, shutdown: impl Future) -> Result<(), Error> {
        let _registration = Registration::new(&self.0)?;
        let mut runner = Runner::new(&self.0);
        let result = runner.work(shutdown).await;
        if let Err(error) = &result {
            log::error(format_args!(
                "the worker has failed and is stopping: {error}"
            ));
        }
        runner.shut_down().await;
        if let (Err(error), Some(callback)) = (&result, &self.0.on_failure) {
            callback(error);
        }
        result
    }

    /// Whether the worker can process tasks now.
    pub fn health(&self) -> Health {
        lock(&self.0.state).health(self.0.slots)
    }

    pub(crate) fn router(&self) -> Arc<Router> {
        self.0.router.clone()
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("queues", &self.0.router.queues())
            .field("health", &self.health())
            .finish_non_exhaustive()
    }
}
