//! Stateful clients that the fault harness and the simulator share: queue workers, change-feed
//! consumers, a backup job, operators of endpoints and notifications, and clients that replace and
//! group tasks.
//!
//! A client performs all I/O through an [`Env`] and records what it observes in `clients.ndjson`.
//! The checkers read those records.

pub mod alerter;
pub mod backup;
pub mod debouncer;
pub mod endpoint_operator;
mod feed_consumer;
mod gatherer;
mod queue_workers;

use serde_json::Value;

/// Requests time out after this, in addition to the wait of a long poll.
const TIMEOUT_MS: u64 = 3_000;
/// Delay before a failed request is retried.
const RETRY_MS: u64 = 50;

/// The application of the tasks that a bridge submits.
pub const BRIDGED_APP: &str = "bridged";

/// Returns whether a task is created without an operation in the history.
pub fn is_submit_unrecorded(key: &(String, String)) -> bool {
    [debouncer::APP, gatherer::APP, BRIDGED_APP].contains(&key.0.as_str())
        || alerter::is_notification(key)
}

/// The phases of a test run, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// Faults are injected, and clients create work and misbehave.
    #[default]
    Load,
    /// Faults have ended, and workers complete the remaining tasks.
    Drain,
    /// Clients exit.
    Stop,
}

pub struct Request {
    pub method: &'static str,
    pub path: String,
    pub body: Option<Value>,
    pub idempotency_key: Option<String>,
    /// Time after which the client closes the connection.
    pub timeout_ms: u64,
}

impl Request {
    fn get(path: impl Into<String>) -> Request {
        Request {
            method: "GET",
            path: path.into(),
            body: None,
            idempotency_key: None,
            timeout_ms: TIMEOUT_MS,
        }
    }

    fn json(method: &'static str, path: impl Into<String>, body: Value) -> Request {
        Request {
            method,
            body: Some(body),
            ..Request::get(path)
        }
    }
}

pub struct Response {
    pub node: u64,
    pub status: u16,
    pub body: Vec<u8>,
}

impl Response {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// A client's clock, randomness and network: real in the harness, simulated in the simulator.
#[allow(async_fn_in_trait)] // Each client stays on one thread.
pub trait Env {
    fn phase(&self) -> Phase;
    /// Clients choose their ordering keys and replaced ids from a small set that belongs to this
    /// number. It rises in runs that need ever new ones.
    fn generation(&self) -> u64 {
        0
    }
    /// Microseconds since 1970, on the clock that timestamps the recorded history.
    fn now_us(&self) -> u64;
    /// The URL of an application's receiver that responds as `script` says.
    fn url(&self, app: &str, script: &str) -> String;
    /// A random number in `0..end`.
    fn below(&mut self, end: u64) -> u64;
    /// Sleeps for `ms`, but may return early when the test run enters a new phase.
    async fn sleep(&mut self, ms: u64);
    /// Sends a request to a random node. `None` if no complete response arrived.
    async fn send(&mut self, request: Request) -> Option<Response>;
    /// Submits a task, and records the operation in the history.
    fn submit(&mut self, task: Value);
    /// Cancels a task, and records the operation in the history.
    fn cancel(&mut self, app: &str, id: &str);
    /// Appends an observation to `clients.ndjson` for the checkers, adding the current time as the
    /// field `t`.
    fn record(&mut self, record: Value);

    /// Returns one of the `count` numbers of the current generation.
    fn choose_key(&mut self, count: u64) -> u64 {
        self.generation() * count + self.below(count)
    }

    async fn sleep_between(&mut self, min_ms: u64, max_ms: u64) {
        let ms = min_ms + self.below(max_ms - min_ms);
        self.sleep(ms).await;
    }

    /// Returns the body of a successful response. After a failure, waits before returning `None`.
    async fn call(&mut self, request: Request) -> Option<Value> {
        let response = self.send(request).await.filter(|r| r.status / 100 == 2);
        if response.is_none() {
            self.sleep(RETRY_MS).await;
        }
        response.map(|response| response.json())
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Role {
    Producer,
    Worker(&'static str),
    /// A change-feed consumer, with its mean interval between reads in milliseconds.
    Consumer(u64),
    Backup,
    EndpointProducer,
    EndpointChanger,
    Debouncer,
    Gatherer,
    Alerter,
}

/// The clients that every test run starts. One change-feed consumer is deliberately slow, so that
/// it still has to read events from before a fault once that fault has happened.
pub const ROLES: [Role; 13] = [
    Role::Producer,
    Role::Worker("w-1"),
    Role::Worker("w-2"),
    Role::Worker("w-3"),
    Role::Worker("w-4"),
    Role::Consumer(200),
    Role::Consumer(4_000),
    Role::Backup,
    Role::EndpointProducer,
    Role::EndpointChanger,
    Role::Debouncer,
    Role::Alerter,
    Role::Gatherer,
];

impl Role {
    /// Runs until [`Phase::Stop`] at the latest. Returns the backups to restore after the run.
    pub async fn run(self, mut env: impl Env) -> Vec<backup::Backup> {
        match self {
            Role::Producer => queue_workers::produce(&mut env).await,
            Role::Worker(name) => queue_workers::work(&mut env, name).await,
            Role::Consumer(interval_ms) => feed_consumer::consume(&mut env, interval_ms).await,
            Role::EndpointProducer => endpoint_operator::produce(&mut env).await,
            Role::EndpointChanger => endpoint_operator::change(&mut env).await,
            Role::Debouncer => debouncer::run(&mut env).await,
            Role::Gatherer => gatherer::run(&mut env).await,
            Role::Alerter => alerter::run(&mut env).await,
            Role::Backup => return backup::take(&mut env).await,
        }
        Vec::new()
    }
}
