//! Submits tasks at a steady rate in the background, to measure the impact of a scenario on
//! clients.
//!
//! Tasks are submitted one at a time, each retried until it is accepted. The longest gap between
//! two accepted submits is therefore the longest outage that a client would see.

use anyhow::{Context as _, Result};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::request_template::task_json;
use crate::cli::bench::load::timer::offset;
use crate::cli::bench::load::workload::Workload;
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::wait::sleep_until;
use crate::cli::client::ApiClient;
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// Delay from submit to due time, in milliseconds.
const DELAY_MS: u64 = 2_000;
/// How long the last tasks may take to arrive.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A running background stream of submits.
pub struct BackgroundTraffic {
    sink: BenchReceiver,
    gaps: Arc<Mutex<SubmitGaps>>,
    /// The due time of each task so far, in epoch milliseconds.
    due_times: Arc<Mutex<Vec<u64>>>,
    stop: CancellationToken,
    task: JoinHandle<u64>,
}

struct SubmitGaps {
    last: Instant,
    longest: Duration,
}

/// The worst effects on clients since `start_window` was last called.
pub struct TrafficImpact {
    /// Longest interval without an accepted submit.
    pub max_gap: Duration,
    pub max_lateness: Duration,
}

/// What remains after the background submits have stopped: the number of tasks submitted, and the
/// webhook receiver that recorded their deliveries.
pub struct TrafficResult {
    pub submitted: u64,
    pub sink: BenchReceiver,
}

impl BackgroundTraffic {
    /// Starts submitting `rate` tasks per second to the first node.
    pub fn start(target: &BenchCluster, app: &str, rate: f64) -> Result<BackgroundTraffic> {
        let sink = BenchReceiver::start()?;
        let gaps = Arc::new(Mutex::new(SubmitGaps {
            last: Instant::now(),
            longest: Duration::ZERO,
        }));
        let due_times = Arc::<Mutex<Vec<u64>>>::default();
        let stop = CancellationToken::new();
        let submitter = ProbeSubmitter {
            server: target.client()?,
            workload: target.workload,
            app: app.to_owned(),
            url: sink.url(),
            gaps: gaps.clone(),
            due_times: due_times.clone(),
            stop: stop.clone(),
        };
        let task = tokio::spawn(submitter.run(rate));
        Ok(BackgroundTraffic {
            sink,
            gaps,
            due_times,
            stop,
            task,
        })
    }

    /// Resets the longest gap between submits and the maximum lateness, so that they are measured
    /// from now.
    pub fn start_window(&self) {
        lock(&self.gaps).longest = Duration::ZERO;
        self.sink.start_window();
    }

    /// Returns the longest gap between accepted submits and the maximum lateness since
    /// `start_window` was called.
    pub fn window(&self) -> TrafficImpact {
        let gaps = lock(&self.gaps);
        TrafficImpact {
            max_gap: gaps.longest.max(gaps.last.elapsed()),
            max_lateness: self.sink.window().max_lateness,
        }
    }

    /// Returns a lower bound on the lateness of the oldest task that has not arrived, which no
    /// window includes yet.
    pub fn overdue(&self) -> Duration {
        // If `arrived` tasks have arrived, one of the first `arrived + 1` has not.
        let arrived = self.sink.tasks() as usize;
        let due = lock(&self.due_times).get(arrived).copied();
        let now = SystemClock::default().wall().0;
        Duration::from_millis(due.map_or(0, |due| now.saturating_sub(due)))
    }

    /// Stops the submits, and waits until all tasks have arrived.
    pub async fn stop(self) -> Result<TrafficResult> {
        self.stop.cancel();
        let submitted = self.task.await.context("the submit task panicked")?;
        let sink = self.sink;
        let timeout = Duration::from_millis(DELAY_MS) + ARRIVAL_TIMEOUT;
        sink.wait_for_tasks(submitted, timeout).await;
        Ok(TrafficResult { submitted, sink })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct ProbeSubmitter {
    server: ApiClient,
    workload: Workload,
    app: String,
    url: String,
    gaps: Arc<Mutex<SubmitGaps>>,
    due_times: Arc<Mutex<Vec<u64>>>,
    stop: CancellationToken,
}

impl ProbeSubmitter {
    async fn run(self, rate: f64) -> u64 {
        let begin = Instant::now();
        let clock = SystemClock::default();
        let mut submitted = 0;
        while !self.stop.is_cancelled() {
            sleep_until(begin + offset(submitted, rate)).await;
            let due = clock.wall().0 + DELAY_MS;
            lock(&self.due_times).push(due);
            let id = self.workload.id(submitted, due);
            let task = task_json(&self.app, &id, due, &self.url);
            // Retry with the same id: the task may have been accepted even though the response was
            // lost.
            while self.server.post("/v1/tasks").json(&task).await.is_err() {
                sleep_until(Instant::now() + RETRY_INTERVAL).await;
            }
            let mut gaps = lock(&self.gaps);
            gaps.longest = gaps.longest.max(gaps.last.elapsed());
            gaps.last = Instant::now();
            submitted += 1;
        }
        submitted
    }
}
