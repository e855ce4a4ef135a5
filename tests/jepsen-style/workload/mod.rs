//! The workload: concurrent clients that record every request in the history and never retry
//! implicitly. Each submodule is one kind of client.

mod app_pauses;
mod async_completion;
mod bulk_actions;
mod bursts;
mod consumer_shard_sets;
mod contended_tasks;
mod far_future_task_changes;
mod flooding_app;
mod listings;
mod reads;
mod recording_http_client;
mod retries;
mod schedules;
mod submits;

use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::access::Access;
use crate::history_recorder::History;
use crate::rng::Rng;
use crate::support::{now_ms, sleep_for};
use crate::test_cluster::{Endpoints, TestCluster};
use crate::webhook_sink::Sink;

pub use app_pauses::pause_or_resume;
pub use listings::list_all;
pub use recording_http_client::{OpResult, Request, WorkloadClient};
pub use schedules::{fetch_schedule_report, perform_schedule_op};

/// How many recently acknowledged tasks, and how many recent labels, are remembered for the clients
/// that read and list tasks.
const RECENT_MAX: usize = 400;
/// Interval at which a sleeping client checks the stop flag.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);
const THROTTLED_REST_MS: u64 = 3_000;

/// Controls the intensity of the workload.
#[derive(Default)]
pub struct LoadControl {
    /// Factor by which the clients increase their request rate. 0 is treated as 1.
    multiplier: AtomicU64,
    /// Whether the `greedy` fault is active, during which one application floods the cluster with
    /// tasks.
    greedy: AtomicBool,
    /// Whether each client sleeps for an extra time after every iteration, to let a struggling
    /// cluster recover.
    throttled: AtomicBool,
    /// Number of the flooding application's tasks that were accepted.
    pub accepted: AtomicU64,
    /// Number of the flooding application's tasks that were rejected.
    pub rejected: AtomicU64,
    /// See [`crate::clients::Env::generation`].
    pub generation: AtomicU64,
}

impl LoadControl {
    pub fn set_multiplier(&self, multiplier: u64) {
        self.multiplier.store(multiplier, Ordering::Relaxed);
    }

    pub fn throttle(&self, on: bool) {
        self.throttled.store(on, Ordering::Relaxed);
    }

    fn multiplier(&self) -> u64 {
        self.multiplier.load(Ordering::Relaxed).max(1)
    }

    pub fn set_greedy(&self, greedy: bool) {
        self.greedy.store(greedy, Ordering::Relaxed);
    }

    fn is_greedy(&self) -> bool {
        self.greedy.load(Ordering::Relaxed)
    }
}

/// State shared by all workload clients.
pub struct WorkloadState {
    pub history: History,
    pub endpoints: Endpoints,
    /// Starts as the operator's access.
    pub access: Access,
    /// The longest delay of a task that the workload does not cancel.
    pub horizon_ms: u64,
    pub sink: Arc<Sink>,
    pub load: Arc<LoadControl>,
    /// Number of leases that workers have received.
    pub grants: AtomicU64,
    stop: AtomicBool,
    recent_tasks: Mutex<VecDeque<(String, String)>>,
    groups: Mutex<VecDeque<String>>,
    next_id: AtomicU64,
    /// Whether the initial schedules have been created.
    schedules_created: AtomicBool,
}

impl WorkloadState {
    pub fn new(history: History, cluster: &TestCluster, horizon_ms: u64) -> WorkloadState {
        WorkloadState {
            history,
            endpoints: cluster.endpoints.clone(),
            access: cluster.access.fork(),
            horizon_ms,
            sink: cluster.sink.clone(),
            load: cluster.load.clone(),
            grants: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            recent_tasks: Mutex::default(),
            groups: Mutex::default(),
            next_id: AtomicU64::new(1),
            schedules_created: AtomicBool::new(false),
        }
    }

    pub fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Returns whether the load multiplier is above 1.
    pub fn is_overloaded(&self) -> bool {
        self.load.multiplier() > 1
    }

    /// Sleeps for `ms` divided by the load multiplier, or until the workload stops.
    pub fn sleep(&self, ms: u64) {
        let end = now_ms() + ms / self.load.multiplier();
        while !self.is_stopping() && now_ms() < end {
            sleep_for(STOP_POLL_INTERVAL.min(Duration::from_millis(end.saturating_sub(now_ms()))));
        }
    }

    /// Returns an id that is unique within the run.
    pub fn unique_id(&self, prefix: &str) -> String {
        format!("{prefix}-{}", self.next_id.fetch_add(1, Ordering::Relaxed))
    }

    fn remember(&self, app: &str, id: &str) {
        let mut recent_tasks = self
            .recent_tasks
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if recent_tasks.len() == RECENT_MAX {
            recent_tasks.pop_front();
        }
        recent_tasks.push_back((app.into(), id.into()));
    }

    /// Remembers a value of the task label `group` that was just used, so that other clients can
    /// list tasks by it.
    fn remember_group(&self, group: &str) {
        let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        if groups.len() == RECENT_MAX {
            groups.pop_front();
        }
        groups.push_back(group.into());
    }

    fn random_group(&self, rng: &mut Rng) -> Option<String> {
        let groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        let at = rng.below(groups.len() as u64) as usize;
        groups.get(at).cloned()
    }

    fn random_recent_task(&self, rng: &mut Rng) -> Option<(String, String)> {
        let recent_tasks = self
            .recent_tasks
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        recent_tasks
            .get(rng.below(recent_tasks.len() as u64) as usize)
            .cloned()
    }
}

/// Builds a task with short timeouts and back-off, so that it finishes quickly.
pub fn task(app: &str, id: &str, due_ms: u64, url: &str) -> Value {
    json!({
        "app": app, "id": id, "due_at": due_ms,
        "target": { "http": { "url": url, "timeout": "1500ms" } },
        "retry": { "attempts": 4, "backoff": { "fixed": "300ms" }, "jitter": 0.1 },
        "accept_timeout": "1500ms",
    })
}

type ClientRound = fn(&mut WorkloadClient);

/// The kinds of workload client, as (thread name, number of threads, function that each thread
/// calls repeatedly).
const CLIENTS: [(&str, usize, ClientRound); 13] = [
    ("distant", 1, far_future_task_changes::run),
    ("submits", 2, submits::run),
    ("hot", 3, contended_tasks::run),
    ("outside", 1, async_completion::run),
    ("retries", 1, retries::run),
    ("herds", 1, bursts::run),
    ("lists", 1, listings::run),
    ("bulk", 1, bulk_actions::run),
    ("reads", 2, reads::run),
    ("schedules", 1, schedules::run),
    ("pauses", 1, app_pauses::run),
    ("greedy", 1, flooding_app::run),
    ("sets", 2, consumer_shard_sets::run),
];

/// The running workload threads.
pub struct Workload {
    shared: Arc<WorkloadState>,
    threads: Vec<JoinHandle<()>>,
}

impl Workload {
    pub fn start(shared: Arc<WorkloadState>, mut rng: Rng) -> Workload {
        let mut threads = Vec::new();
        let race = Arc::new(contended_tasks::HotTasks::default());
        for (name, count, round) in CLIENTS {
            for _ in 0..count {
                let process = threads.len() as u64 + 1;
                let mut client =
                    WorkloadClient::new(shared.clone(), process, rng.fork(), race.clone());
                let thread = std::thread::Builder::new().name(name.into());
                let body = move || {
                    while !client.shared.is_stopping() {
                        round(&mut client);
                        if client.shared.load.throttled.load(Ordering::Relaxed) {
                            client.shared.sleep(THROTTLED_REST_MS);
                        }
                    }
                };
                threads.push(thread.spawn(body).unwrap());
            }
        }
        Workload { shared, threads }
    }

    /// Stops the clients and waits for their current rounds to finish.
    ///
    /// # Errors
    /// If a client panicked.
    pub fn stop(self) -> Result<(), String> {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            let name = thread.thread().name().unwrap_or("?").to_owned();
            thread
                .join()
                .map_err(|_| format!("a {name} client panicked"))?;
        }
        Ok(())
    }
}
