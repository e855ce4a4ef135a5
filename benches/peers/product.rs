//! The traits that a benchmarked product implements, and the list of products.

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::lateness::Executions;
use crate::workload::Workload;
use crate::{Options, etcd, horolog, postgresql, rabbitmq, redis};

/// Time allowed for a server to become ready after it starts.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Polling interval of idle workers. It is much shorter than usual, because polling adds half the
/// interval to the lateness on average.
pub const WORKER_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum number of due tasks that a worker claims at a time.
pub const CLAIM_BATCH_SIZE: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProductKind {
    Horolog,
    Redis,
    Postgresql,
    Rabbitmq,
    Etcd,
}

/// A product in one configuration: one row of the results table.
#[derive(Debug, PartialEq, Eq)]
pub struct Contender {
    pub kind: ProductKind,
    pub name: &'static str,
    /// Whether a task is replicated to several servers before it is acknowledged.
    pub replicated: bool,
    /// Whether this is the binary given with `--compare`.
    pub reference: bool,
}

const fn entry(kind: ProductKind, name: &'static str, replicated: bool) -> Contender {
    Contender {
        kind,
        name,
        replicated,
        reference: false,
    }
}

const fn reference(name: &'static str, replicated: bool) -> Contender {
    Contender {
        reference: true,
        ..entry(ProductKind::Horolog, name, replicated)
    }
}

/// All configurations, in the order in which they are measured and listed.
pub const ALL: [Contender; 10] = [
    entry(ProductKind::Horolog, "horolog", false),
    reference("reference horolog", false),
    entry(ProductKind::Redis, "Redis", false),
    entry(ProductKind::Postgresql, "PostgreSQL", false),
    entry(ProductKind::Rabbitmq, "RabbitMQ", false),
    entry(ProductKind::Etcd, "etcd", false),
    entry(ProductKind::Horolog, "horolog, three nodes", true),
    reference("reference horolog, three nodes", true),
    entry(ProductKind::Redis, "Redis with a replica", true),
    entry(ProductKind::Etcd, "etcd, three nodes", true),
];

/// A product's version and settings, for the report.
#[derive(Clone, Debug)]
pub struct ProductInfo {
    pub version: String,
    pub settings: &'static str,
}

/// The running servers of a product. Dropping the value stops them.
pub trait Product: Send + Sync {
    fn info(&self) -> ProductInfo;

    /// Opens a client connection. If the product runs on several servers, `number` selects which
    /// one to connect to.
    fn connect(&self, number: usize) -> BoxFuture<'_, Result<Box<dyn Client>>>;

    /// Starts the product's typical workers, which run due tasks and record them in `executions`.
    /// Returns `false` if the product has no usual way to run tasks.
    fn spawn_workers(
        &self,
        executions: &Arc<Executions>,
        workers: &mut JoinSet<Result<()>>,
    ) -> bool;
}

/// A connection that submits tasks.
pub trait Client: Send {
    /// Submits `tasks` in one request, and returns when all are acknowledged.
    fn submit(&mut self, tasks: TaskBatch) -> BoxFuture<'_, Result<()>>;
}

/// `count` consecutively numbered tasks.
#[derive(Clone, Copy, Debug)]
pub struct TaskBatch {
    pub workload: Workload,
    pub first: u64,
    pub count: usize,
    pub due: Due,
}

/// The due times of a batch, in epoch milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum Due {
    At(u64),
    /// In the order that the workload prescribes, starting at this time.
    Backlog(u64),
}

/// The fields that every product stores for a task.
pub struct Task {
    pub id: String,
    pub due_ms: u64,
    pub label: Option<String>,
    pub payload: String,
}

impl TaskBatch {
    pub fn due_ms(self, number: u64) -> u64 {
        match self.due {
            Due::At(ms) => ms,
            Due::Backlog(from) => self.workload.backlog_due(number, from),
        }
    }

    pub fn tasks(self) -> impl Iterator<Item = Task> {
        (self.first..).take(self.count).map(move |number| {
            let due_ms = self.due_ms(number);
            Task {
                id: self.workload.id(number, due_ms),
                due_ms,
                label: self.workload.label(number),
                payload: self.workload.payload(number),
            }
        })
    }
}

/// Starts a product, or returns `None` if it is not installed.
pub async fn start(entry: &Contender, options: &Options) -> Result<Option<Box<dyn Product>>> {
    fn boxed(product: impl Product + 'static) -> Box<dyn Product> {
        Box::new(product)
    }
    let replicated = entry.replicated;
    Ok(match entry.kind {
        ProductKind::Horolog => {
            let program = options.compare.clone().filter(|_| entry.reference);
            Some(boxed(
                horolog::start(replicated, program, options.workload).await?,
            ))
        }
        ProductKind::Redis => redis::start(replicated).await?.map(boxed),
        ProductKind::Postgresql => postgresql::start().await?.map(boxed),
        ProductKind::Rabbitmq => rabbitmq::start().await?.map(boxed),
        ProductKind::Etcd => etcd::start(replicated).await?.map(boxed),
    })
}

/// Runs `start` on a blocking thread. If it panics, the reason is on standard error and an error is
/// returned.
pub async fn launch<T: Send + 'static>(start: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let started = tokio::task::spawn_blocking(start).await;
    started.context("the server failed to start; see the output above")
}

/// Retries `attempt` until it succeeds or times out, because a server may listen before it is
/// ready.
pub async fn retry_until_ready<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let end = Instant::now() + READY_TIMEOUT;
    loop {
        let result = tokio::time::timeout_at(end, attempt()).await;
        match result.context("the server did not become ready in time")? {
            Err(_) if Instant::now() < end => tokio::time::sleep(READY_POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// Returns the first word of `text` that looks like a version number.
pub fn parse_version(text: &str) -> Result<String> {
    let is_version =
        |word: &&str| word.contains('.') && word.starts_with(|c: char| c.is_ascii_digit());
    let mut words = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    match words.find(is_version) {
        Some(version) => Ok(version.trim_end_matches('.').to_owned()),
        None => bail!("no version number in {text:?}"),
    }
}
