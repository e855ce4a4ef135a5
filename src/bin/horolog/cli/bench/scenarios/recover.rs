//! `horolog bench recover` (`S8` in reports): kills and restarts a node while clients submit.
//!
//! Every acknowledged submit must survive. Each client retries its last submit, whose response was
//! lost, so that all tasks can be accounted for. Some tasks become due while the node is down, and
//! must be delivered as soon as it is ready.

use anyhow::{Context as _, Result, ensure};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::backlog_cluster::{BacklogCluster, backlog_sizes};
use crate::cli::bench::load::request_template::{UNREACHABLE_URL, task_json};
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::wait::sleep_until;
use crate::cli::bench::{BenchRun, HOUR_MS};
use crate::cli::block_on;
use crate::cli::client::{ApiClient, api_path};
use horolog::model::Clock as _;
use horolog::node::SystemClock;

const CLIENTS: u64 = 8;
/// How long clients submit before the node is killed.
const LOAD_DURATION: Duration = Duration::from_secs(3);
/// Time allowed at the start of a round for submitting the tasks that will become due while the
/// node is down.
const PREPARE_DURATION: Duration = Duration::from_secs(4);
/// Number of stored tasks that are read to check that they survive the restart.
const SAMPLE_SIZE: usize = 10_000;
/// Number of tasks that become due while the node is down.
const OVERDUE: u64 = 500;
/// Time from the kill until the [`OVERDUE`] tasks become due.
const OVERDUE_AFTER: Duration = Duration::from_millis(50);
/// Overdue tasks that arrive later than this count as lost.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(30);
/// Goal for the time from the kill until the node is ready.
const GOAL: Duration = Duration::from_secs(2);
/// Goal for the time from readiness until the last overdue task arrives.
const GOAL_OVERDUE: Duration = Duration::from_secs(1);

pub fn run(bench: &mut BenchRun) -> Result<()> {
    block_on(measure(bench))
}

async fn measure(bench: &mut BenchRun) -> Result<()> {
    let steps = backlog_sizes(bench.args.pending);
    bench.progress.add_steps(steps.len());
    let mut backlog = BacklogCluster::start(bench, "recover").await?;
    for (n, tasks) in steps.into_iter().enumerate() {
        bench
            .progress
            .step(format!("{tasks} pending tasks, then a kill"));
        backlog.fill(tasks).await?;
        run_round(bench, &mut backlog, n, tasks).await?;
    }
    backlog.finish(bench).await
}

async fn run_round(
    bench: &mut BenchRun,
    backlog: &mut BacklogCluster,
    round: usize,
    tasks: u64,
) -> Result<()> {
    let app = backlog.accounting.app.clone();
    let sample = backlog.shuffled().take(SAMPLE_SIZE);
    let sample: Vec<String> = sample.map(|number| backlog.id(number)).collect();
    let sink = BenchReceiver::start()?;
    let kill_at = Instant::now() + PREPARE_DURATION + LOAD_DURATION;
    let overdue = (PREPARE_DURATION + LOAD_DURATION + OVERDUE_AFTER).as_millis() as u64;
    let overdue = SystemClock::default().wall().0 + overdue;
    submit_overdue(backlog, &app, &sink.url(), overdue).await?;
    ensure!(
        Instant::now() + LOAD_DURATION / 2 < kill_at,
        "the machine is too slow: {OVERDUE} submits took more than {PREPARE_DURATION:?}"
    );
    let due = SystemClock::default().wall().0 + 48 * HOUR_MS;
    let mut clients = JoinSet::new();
    for k in 0..CLIENTS {
        let server = backlog.target.client()?;
        let submitter = ClientSubmitter {
            app: app.clone(),
            round,
            client: k,
            due,
        };
        clients.spawn(submitter.until_failure(server));
    }
    sleep_until(kill_at).await;
    let ready = backlog.target.kill_and_restart().await?;
    let begin = Instant::now();
    let arrived = sink.wait_for_tasks(OVERDUE, OVERDUE_TIMEOUT).await;
    let arrived = arrived.then(|| begin.elapsed());
    backlog.accounting.add_arrivals(&sink.arrivals());
    if arrived.is_none() {
        let text = format!(
            "only {} of {OVERDUE} overdue tasks have arrived",
            sink.tasks()
        );
        bench.report.problems.push(text);
    }
    let mut acknowledged = 0;
    while let Some(result) = clients.join_next().await {
        let (submitter, count) = result?;
        // The outcome of the first unacknowledged submit is unknown. Submit it again, which is
        // idempotent, so that the task definitely exists.
        submitter.send(&backlog.target.server, count).await?;
        backlog.accounting.submitted += count + 1;
        acknowledged += count;
    }
    let stats = backlog.target.stats(&app).await?;
    let problems = backlog.accounting.clone().reconcile(&stats).problems();
    bench.report.problems.extend(problems);
    for id in &sample {
        let found = backlog
            .target
            .server
            .get(api_path(["tasks", &app, id]))
            .await;
        found.with_context(|| format!("task {id} existed before the kill"))?;
    }
    let label = format!(
        "from kill to ready, {tasks} pending tasks, {acknowledged} submits before, {} read after",
        sample.len()
    );
    bench.report.add(time_to_ready(label, ready));
    if let Some(after) = arrived {
        let label = format!("from ready to the last of {OVERDUE} overdue tasks, {tasks} pending");
        let figure = Measurement::new("S8", label)
            .value(after.as_secs_f64() * 1e3, "ms")
            .goal("≤ 1 s", after <= GOAL_OVERDUE);
        bench.report.add(figure);
    }
    Ok(())
}

/// Builds the report row for the time from a kill until the node is ready.
pub fn time_to_ready(label: String, ready: Duration) -> Measurement {
    Measurement::new("S8", label)
        .value(ready.as_secs_f64() * 1e3, "ms")
        .goal("≤ 2 s", ready <= GOAL)
}

/// Submits the tasks that become due while the node is down.
async fn submit_overdue(
    backlog: &mut BacklogCluster,
    app: &str,
    url: &str,
    due: u64,
) -> Result<()> {
    for number in 0..OVERDUE {
        let task = task_json(app, &backlog.target.workload.id(number, due), due, url);
        backlog.target.server.post("/v1/tasks").json(&task).await?;
    }
    backlog.accounting.submitted += OVERDUE;
    Ok(())
}

/// Submits the tasks of one simulated client.
struct ClientSubmitter {
    app: String,
    round: usize,
    client: u64,
    due: u64,
}

impl ClientSubmitter {
    async fn send(&self, server: &ApiClient, number: u64) -> Result<()> {
        let id = format!("r-{}-{}-{number}", self.round, self.client);
        let task = task_json(&self.app, &id, self.due, UNREACHABLE_URL);
        server.post("/v1/tasks").json(&task).await.map(drop)
    }

    /// Submits until a request fails, and returns the number of acknowledged submits.
    async fn until_failure(self, server: ApiClient) -> (ClientSubmitter, u64) {
        let mut acknowledged = 0;
        while self.send(&server, acknowledged).await.is_ok() {
            acknowledged += 1;
        }
        (self, acknowledged)
    }
}
