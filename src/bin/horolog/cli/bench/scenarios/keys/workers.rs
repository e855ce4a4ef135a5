//! Workers that lease tasks from one queue or from very many, and settle them at once.

use anyhow::{Context as _, Result, anyhow};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::workload::scattered_name;
use crate::cli::bench::receiver::Arrivals;
use crate::cli::bench::wait::sleep_until;
use crate::cli::client::ApiClient;
use horolog::api::response_types::{FetchResponse, LeasedTask, SettleResponse};
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// The most queues that the server accepts in one poll.
const QUEUES_PER_POLL: usize = 100;
/// Maximum number of tasks that a worker leases per request.
const LEASES: usize = 100;
/// Long enough for a crowded server to offer the tasks of a newly polled queue.
const POLL_TIMEOUT: &str = "100ms";
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Delay of the retry that blocks a key; longer than the benchmark runs.
const BLOCKED_FOR: &str = "24h";

/// Running workers. They are aborted when this is dropped.
pub struct Workers {
    shared: Arc<Shared>,
    tasks: JoinSet<Option<()>>,
}

/// What the workers do.
#[derive(Clone, Copy)]
pub enum Job {
    /// Complete the tasks of a queue.
    Complete(&'static str),
    /// Fail the tasks of a queue, so that they wait for a retry.
    Block(&'static str),
    /// Complete one task in each of this many queues, which have scattered names.
    Sweep(u64),
}

struct Shared {
    job: Job,
    /// The numbers of the queues of a sweep that no worker has taken yet.
    untaken: Mutex<Range<u64>>,
    arrivals: Mutex<Arrivals>,
    last_error: Mutex<Option<anyhow::Error>>,
    stop: CancellationToken,
}

struct Worker {
    name: String,
    server: ApiClient,
    shared: Arc<Shared>,
}

impl Workers {
    pub fn start(target: &BenchCluster, count: usize, job: Job) -> Result<Workers> {
        let untaken = match job {
            Job::Sweep(queues) => 0..queues,
            Job::Complete(_) | Job::Block(_) => Range::default(),
        };
        let shared = Arc::new(Shared {
            job,
            untaken: Mutex::new(untaken),
            arrivals: Mutex::default(),
            last_error: Mutex::default(),
            stop: CancellationToken::new(),
        });
        let mut tasks = JoinSet::new();
        for number in 0..count {
            let worker = Worker {
                name: format!("worker-{number}"),
                server: target.client()?,
                shared: shared.clone(),
            };
            tasks.spawn(worker.run());
        }
        Ok(Workers { shared, tasks })
    }

    /// Stops the workers, given the outcome of the wait for them, and returns their leases.
    ///
    /// # Errors
    /// Returns the error of `outcome`, with the workers' last error as a possible cause.
    pub async fn stop(mut self, outcome: Result<()>) -> Result<Arrivals> {
        outcome.map_err(|error| match self.shared.last_error.lock().take() {
            Some(last) => anyhow!("{error:#}; the last error of a worker was: {last:#}"),
            None => error,
        })?;
        // Let the polls end, so that none can take a later task.
        self.shared.stop.cancel();
        while let Some(worker) = self.tasks.join_next().await {
            worker.context("a worker panicked")?;
        }
        Ok(std::mem::take(&mut *self.shared.arrivals.lock()))
    }
}

impl Worker {
    /// Returns `Some` if no queue is left, and `None` if the worker is stopped before that.
    async fn run(self) -> Option<()> {
        let clock = SystemClock::default();
        let mut queues = match self.shared.job {
            Job::Complete(queue) | Job::Block(queue) => vec![queue.to_owned()],
            Job::Sweep(_) => Vec::new(),
        };
        loop {
            self.take_queues(&mut queues);
            if queues.is_empty() {
                return Some(());
            }
            let poll = json!({
                "worker": self.name, "queues": queues, "max": LEASES, "wait": POLL_TIMEOUT,
            });
            let FetchResponse { tasks, .. } = self.post("/v1/leases", &poll).await?;
            if tasks.is_empty() {
                continue;
            }
            let now_us = clock.raw_us();
            for task in &tasks {
                self.shared.arrivals.lock().record_lease(&task.id, now_us);
            }
            let outcomes = Vec::from_iter(tasks.iter().map(|task| self.outcome(task)));
            let settle = json!({ "leases": outcomes });
            let SettleResponse { leases } = self.post("/v1/leases/settle", &settle).await?;
            if matches!(self.shared.job, Job::Sweep(_)) {
                // A task whose lease was lost returns to its queue.
                let results = tasks.iter().zip(&leases);
                for (task, _) in results.filter(|(_, result)| result.stage.is_some()) {
                    queues.retain(|queue| *queue != task.queue);
                }
            }
        }
    }

    /// Fills a poll with queues that no worker has taken yet.
    fn take_queues(&self, queues: &mut Vec<String>) {
        let room = QUEUES_PER_POLL - queues.len();
        let mut untaken = self.shared.untaken.lock();
        queues.extend(untaken.by_ref().take(room).map(scattered_name));
    }

    fn outcome(&self, task: &LeasedTask) -> Value {
        match self.shared.job {
            Job::Block(_) => {
                json!({ "lease": task.lease, "error": "blocked", "retry_after": BLOCKED_FOR })
            }
            Job::Complete(_) | Job::Sweep(_) => json!({ "lease": task.lease }),
        }
    }

    /// Repeats a request until it succeeds. Returns `None` once the workers are stopped.
    async fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Option<T> {
        while !self.shared.stop.is_cancelled() {
            let response = self.server.post(path).json(body).await;
            match response.and_then(|response| response.parse()) {
                Ok(parsed) => return Some(parsed),
                Err(error) => *self.shared.last_error.lock() = Some(error),
            }
            sleep_until(Instant::now() + RETRY_INTERVAL).await;
        }
        None
    }
}
