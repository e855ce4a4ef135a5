//! `horolog dev --demo`: submits tasks, prints each delivery, and shows that none is lost when the
//! leader is killed.

use anyhow::{Context as _, Result};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{IsTerminal as _, stderr, stdout};
use std::time::Duration;
use tokio::sync::mpsc;

use super::local_cluster::{LocalCluster, LocalNodeHandle};
use super::output::{StdoutError, plural, print_line, try_print_data};
use super::receiver::{ReceivedRequest, format_micros};
use horolog::api::response_types::ClusterDto;
use horolog::model::{Clock, Span, Time};
use horolog::node::SystemClock;

/// Number of tasks submitted at the beginning.
const INITIAL_TASKS: u64 = 60;
/// The demo's first batch of tasks is due within this period. Each later task is submitted this
/// long before it is due.
const INITIAL_PERIOD: Span = Span::seconds(20);
/// Delay until the first task is due, which leaves time to read the preceding output.
const FIRST_DELAY: Span = Span::seconds(2);
/// Interval between the tasks that follow the initial ones.
const TASK_INTERVAL: Span = Span::millis(500);
/// Interval of the schedule that the demo creates.
const SCHEDULE_INTERVAL: Span = Span::seconds(5);
/// A delivery later than this gets its own line of output.
const LATE_THRESHOLD_US: i64 = 1_000_000;
/// How long a submit is retried. A leader election takes less.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Application of the demo's tasks.
const APP: &str = "demo";
const ID_PREFIX: &str = "task-";

/// Due times and target of the demo's tasks.
struct DemoPlan {
    start: Time,
    receiver: String,
}

impl DemoPlan {
    fn due(&self, n: u64) -> Time {
        let after = match n {
            ..INITIAL_TASKS => {
                FIRST_DELAY.0 + (INITIAL_PERIOD.0 - FIRST_DELAY.0) * n / INITIAL_TASKS
            }
            _ => INITIAL_PERIOD.0 + TASK_INTERVAL.0 * (n - INITIAL_TASKS),
        };
        self.start.plus(Span(after))
    }

    /// Returns the number of tasks due by `at`, which must be after [`INITIAL_PERIOD`].
    fn due_by(&self, at: Time) -> u64 {
        INITIAL_TASKS + at.since(self.due(INITIAL_TASKS)).0 / TASK_INTERVAL.0 + 1
    }

    fn task(&self, n: u64) -> Value {
        json!({
            "app": APP,
            "id": format!("{ID_PREFIX}{n:03}-{}", std::process::id()),
            "due_at": self.due(n),
            "target": { "http": { "url": self.receiver } },
        })
    }
}

/// The demo's output: scrolling lines, a status line below them, and final totals.
pub(super) struct DemoOutput {
    /// The status line. On a terminal, on-time deliveries are shown here so that the instructions
    /// do not scroll away.
    pub(super) status: ProgressBar,
    submitted: Cell<u64>,
    fired: Cell<u64>,
}

impl DemoOutput {
    /// The status line is hidden unless `enabled` is true and the output is a terminal.
    pub(super) fn new(enabled: bool) -> DemoOutput {
        let target = if enabled && stdout().is_terminal() && stderr().is_terminal() {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        };
        let status = ProgressBar::with_draw_target(None, target);
        let style = ProgressStyle::with_template("{msg}");
        status.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
        DemoOutput {
            status,
            submitted: Cell::new(0),
            fired: Cell::new(0),
        }
    }

    /// Prints lines above the status line.
    fn print(&self, text: &str) {
        self.status.suspend(|| print_line(text));
    }

    fn print_request(&self, request: &ReceivedRequest, note: &str) -> Result<(), StdoutError> {
        self.status
            .suspend(|| try_print_data(&format!("{request}{note}")))
    }

    /// Shows an on-time delivery. On a terminal, it replaces the previous one in the status line.
    fn show_latest(&self, call: &ReceivedRequest) -> Result<(), StdoutError> {
        if self.status.is_hidden() {
            return self.print_request(call, "");
        }
        self.status.set_message(call.to_string());
        Ok(())
    }

    /// Prints the totals if the demo submitted any tasks.
    pub(super) fn print_totals(&self) {
        self.status.finish_and_clear();
        let submitted = self.submitted.get();
        let fired = self.fired.get();
        if submitted > 0 {
            let rest = submitted - fired;
            print_line(&format!(
                "\n{fired} of {} fired; {rest} not due yet",
                plural(submitted, "task")
            ));
        }
    }
}

/// Runs the demo until the future is dropped.
///
/// # Errors
/// Fails if no node accepts a task or standard output is closed.
pub(super) async fn run(
    nodes: &RefCell<LocalCluster>,
    receiver: &str,
    calls: &mut mpsc::Receiver<ReceivedRequest>,
    output: &DemoOutput,
) -> Result<()> {
    let plan = DemoPlan {
        start: SystemClock::default().wall(),
        receiver: receiver.to_owned(),
    };
    for n in 0..INITIAL_TASKS {
        post_to_any_node(nodes, "/v1/tasks", &plan.task(n)).await?;
        output.submitted.set(n + 1);
    }
    print_line(&format!(
        "{INITIAL_TASKS} tasks submitted, due within the next {INITIAL_PERIOD}\n"
    ));
    tokio::select! {
        result = submit(nodes, &plan, output) => result,
        result = print_deliveries(nodes, &plan, calls, output) => Ok(result?),
    }
}

/// Submits a steady stream of tasks, retrying each until a node accepts it.
async fn submit(nodes: &RefCell<LocalCluster>, plan: &DemoPlan, output: &DemoOutput) -> Result<()> {
    let mut ticks = tokio::time::interval(TASK_INTERVAL.std());
    for n in INITIAL_TASKS.. {
        ticks.tick().await;
        let task = plan.task(n);
        let accepted = async {
            // Retrying is idempotent, because the task has an id.
            while post_to_any_node(nodes, "/v1/tasks", &task).await.is_err() {
                #[allow(clippy::disallowed_methods)] // This sleep is the delay between retries.
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        let accepted = tokio::time::timeout(SUBMIT_TIMEOUT, accepted).await;
        accepted.with_context(|| format!("no node accepted task {n} within {SUBMIT_TIMEOUT:?}"))?;
        output.submitted.set(n + 1);
    }
    Ok(())
}

/// Posts a request to each node in turn until one accepts it.
async fn post_to_any_node(nodes: &RefCell<LocalCluster>, path: &str, body: &Value) -> Result<()> {
    let handles = nodes.borrow().handles();
    let mut last = None;
    for node in &handles {
        let server = node.client()?;
        match server.post(path).json(body).await {
            Ok(_) => return Ok(()),
            Err(e) => last = Some(e),
        }
    }
    Err(last.context("there are no nodes")?)
}

/// Prints each delivery. Suggests next steps after the initial tasks, and an `explain` command
/// after late deliveries.
async fn print_deliveries(
    nodes: &RefCell<LocalCluster>,
    plan: &DemoPlan,
    calls: &mut mpsc::Receiver<ReceivedRequest>,
    output: &DemoOutput,
) -> Result<(), StdoutError> {
    let id_suffix = format!("-{}", std::process::id());
    let mut seen = BTreeSet::new();
    let mut first_us = Vec::new();
    let mut delayed = Vec::new();
    while let Some(call) = calls.recv().await {
        let task = call.task.as_ref().filter(|task| task.app == APP);
        let Some(task) = task else {
            // This request is not for a demo task, so the user caused it. Print it in full.
            output.print_request(&call, "")?;
            continue;
        };
        if !(task.id.starts_with(ID_PREFIX) && task.id.ends_with(&id_suffix)) {
            // This is a run of the demo's schedule or a task from an earlier demo, so show it
            // without counting it.
            output.show_latest(&call)?;
            continue;
        }
        let is_duplicate = !seen.insert(task.id.clone());
        let fired = seen.len() as u64;
        output.fired.set(fired);
        let note = if is_duplicate {
            "  (duplicate: the node died before recording the outcome)"
        } else {
            ""
        };
        if fired <= INITIAL_TASKS {
            output.print_request(&call, note)?;
            first_us.extend((!is_duplicate).then_some(task.late_us));
            if fired == INITIAL_TASKS && !is_duplicate {
                output.print(&summary(&mut first_us));
                suggest_next_steps(nodes, plan, output).await;
            }
        } else if is_duplicate || task.late_us > LATE_THRESHOLD_US {
            output.print_request(&call, note)?;
            delayed.push((task.late_us, task.id.clone()));
        } else {
            output.show_latest(&call)?;
            // Summarise the late deliveries once the cluster has caught up, that is, once every
            // task due so far has fired.
            if fired >= plan.due_by(call.at)
                && let Some((max_late, id)) = delayed.iter().max()
            {
                let late = plural(delayed.len(), "task");
                let max_late = format_micros(*max_late);
                output.print(&format!(
                    "\n{late} fired late, by up to {max_late}; none is missing. See why, \
                     or kill the leader again:\n"
                ));
                let program = program();
                if let Some(leader) = find_leader(nodes).await {
                    let server = &leader.url;
                    output.print(&format!(
                        "    {program} task explain {APP} {id} --server {server}"
                    ));
                    output.print(&kill_command(&leader));
                }
                delayed.clear();
            }
        }
    }
    Ok(())
}

fn summary(late_us: &mut [i64]) -> String {
    late_us.sort_unstable();
    let early = late_us.iter().filter(|late| **late < 0).count();
    let at = |percent: usize| format_micros(late_us[(late_us.len() - 1) * percent / 100]);
    format!(
        "\n{} of {INITIAL_TASKS} tasks have fired, {} late (median; p99: {}), {early} too early\n",
        late_us.len(),
        at(50),
        at(99),
    )
}

/// Creates a schedule and suggests killing the leader.
async fn suggest_next_steps(nodes: &RefCell<LocalCluster>, plan: &DemoPlan, output: &DemoOutput) {
    let id = format!("{APP}.tick");
    let schedule = json!({
        "id": id,
        "every": SCHEDULE_INTERVAL,
        "overlap": "skip",
        "target": { "http": { "url": plan.receiver } },
    });
    let Some(leader) = find_leader(nodes).await else {
        return;
    };
    let program = program();
    let server = &leader.url;
    match post_to_any_node(nodes, "/v1/schedules", &schedule).await {
        Ok(()) => output.print(&format!(
            "From now on a schedule fires every {SCHEDULE_INTERVAL}. See its occurrences:\n\n    \
             {program} schedule fires {id} --server {server}\n"
        )),
        Err(e) => output.print(&format!("{e:#}")),
    }
    output.print(&format!(
        "And a task fires every {TASK_INTERVAL}. Kill the leader, and watch:\n\n{}\n\n\
         Within seconds another node continues. Tasks that were due meanwhile are late, but none is\n\
         missing. The killed node starts again, so repeat this as often as you like. Ctrl-C stops\n\
         everything.\n",
        kill_command(&leader)
    ));
}

/// Returns the command name that this process was started with.
fn program() -> String {
    let name = std::env::args_os().next();
    name.map_or("horolog".into(), |name| name.to_string_lossy().into_owned())
}

async fn find_leader(nodes: &RefCell<LocalCluster>) -> Option<LocalNodeHandle> {
    let handles = nodes.borrow().handles();
    for node in &handles {
        let Ok(server) = node.client() else { continue };
        let Ok(view) = server.get("/v1/cluster").await else {
            continue;
        };
        if let Ok(cluster) = view.parse::<ClusterDto>()
            && let Some(id) = cluster.leader
        {
            return handles.into_iter().find(|node| node.id == id);
        }
    }
    None
}

fn kill_command(leader: &LocalNodeHandle) -> String {
    let pid = leader.pid.map_or("PID".into(), |pid| pid.to_string());
    format!("    kill -9 {pid}        # node {}, the leader", leader.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_by_counts_due_tasks() {
        let plan = DemoPlan {
            start: Time(1_000_000),
            receiver: String::new(),
        };
        for n in [INITIAL_TASKS, INITIAL_TASKS + 1, INITIAL_TASKS + 100] {
            assert_eq!(plan.due_by(plan.due(n)), n + 1);
            assert_eq!(plan.due_by(Time(plan.due(n + 1).0 - 1)), n + 1);
        }
    }
}
