//! One simulation run: advances the machines, clients and faults tick by tick, deterministically
//! from one seed.
//!
//! ```text
//! fault-free start ─► workload and faults ─► all faults end ─► all due tasks finish ─► checkers
//! ```

mod api_latency_tests;
mod health_tests;
mod pacing;
mod progress;
mod timing_switch_tests;
mod year;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use horolog::model::Span;
use horolog::raft::{Cadence, ScrubPace, TimingProfile, seed_rng};
use horolog::rng::SplitMix64;
use horolog::state::State;
use serde_json::{Value, json};

use crate::backup_restore;
use crate::check::{self, Verdict};
use crate::classify_api_responses::{checked_fields, classify_response};
use crate::clients::Phase;
use crate::disk::{LogArchive, Termination};
use crate::faults::Fault;
use crate::machine::{
    ApiResponse, EPOCH_US, Machine, SimContext, TrueTime, exchange, uniform_retention,
};
use crate::network::SimNetwork;
use crate::schedule_workload;
use crate::seed_plan::{Plan, RunOutcome, RunStats};
use crate::stateful_client_driver::ClientDriver;
use crate::webhook_sink::Sink;
use crate::workload::{Operation, Workload};

/// Length of one simulation step.
pub const TICK_US: u64 = 1_000;
/// Random faults start only after this time.
const WARM_UP_US: u64 = 2_500_000;
/// Time after which a client abandons a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// After the last fault, the cluster must have a leader and serve requests within this time
/// (invariant I-32 in docs/internals/testing.md).
const SERVES_WITHIN_US: u64 = 15_000_000;
/// After the last fault, all due tasks must finish within this time, including retries and timeouts
/// (invariant I-32 in docs/internals/testing.md).
const DRAINED_WITHIN_US: u64 = 60_000_000;
/// Minimum time that the simulation continues after all faults have ended. It covers the three
/// seconds that a node needs to accept a corrected clock.
const CLOCK_RECOVERY_US: u64 = 4_000_000;
/// Interval between comparisons of the nodes' state hashes.
const COMPARE_INTERVAL_US: u64 = 500_000;
/// Maximum number of pages in one listing.
const PAGES_MAX: usize = 100;
/// Time allowed for the nodes of an idle cluster to report their schedules.
const SCHEDULE_REPORT_TIMEOUT_US: u64 = 10_000_000;

/// The textual trace of a run, or `None` if tracing is off.
struct Trace(Option<String>);

impl Trace {
    fn record(&mut self, line: &str) {
        if let Some(text) = &mut self.0 {
            text.push_str(line);
            text.push('\n');
        }
    }
}

/// A node's latest responses: `/v1/stats`, `/v1/cluster`, and its list of overdue scheduled tasks.
type NodeStatus = (Value, Value, Value);

type Completions = Arc<Mutex<Vec<(u64, Option<OpResponse>)>>>;

/// The response to an operation.
enum OpResponse {
    One(ApiResponse),
    /// The tasks of all pages, or `None` if any page failed.
    List(Option<Vec<Value>>),
}

struct World {
    context: SimContext,
    machines: Vec<Machine>,
    /// [`TICK_US`], unless a scenario trades precision for speed.
    tick_us: u64,
    rng: SplitMix64,
    workload: Workload,
    clients: ClientDriver,
    trace: Trace,
    stats: RunStats,
    violations: Vec<String>,
    completions: Completions,
    /// Operations in flight, by number, each with the node that it was sent to.
    in_flight: BTreeMap<u64, (u64, Operation)>,
    history: Vec<Value>,
    fault_lines: Vec<Value>,
    last_timestamp_us: u64,
    operations: u64,
    /// When each stopped node will be restarted.
    starts: BTreeMap<u64, u64>,
    active: Vec<(u64, Fault)>,
    /// Whether a disk fault was injected on the node since its last start, in which case it may
    /// exit.
    disk_faulted: BTreeMap<u64, bool>,
    hashes: BTreeMap<u64, (u64, String)>,
    statuses: Arc<Mutex<BTreeMap<u64, NodeStatus>>>,
    /// The administrative requests that succeeded.
    admin_changes: Arc<Mutex<Vec<(&'static str, Value)>>>,
    /// Each node's final report of its schedules.
    schedule_reports: Arc<Mutex<BTreeMap<u64, Value>>>,
}

/// Runs the simulation that `plan` describes.
pub fn run(plan: &Plan) -> RunOutcome {
    seed_rng(plan.seed);
    let _sizing = plan.sizing.enter();
    let dir = temporary_dir();
    let mut world = World::new(plan, dir.path().to_owned());
    world.run_main_loop(plan);
    let mut outcome = world.check_run(plan);
    if !outcome.violations.is_empty() && plan.trace {
        let kept = dir.keep();
        std::fs::write(kept.join("trace.txt"), &outcome.trace).expect("the trace is written");
        outcome
            .violations
            .push(format!("the files of the run are in {}", kept.display()));
    }
    outcome
}

/// Creates a directory for the files that are not simulated, in memory if possible.
fn temporary_dir() -> tempfile::TempDir {
    let parent = ["/dev/shm", "/tmp"]
        .into_iter()
        .find(|dir| PathBuf::from(dir).is_dir());
    tempfile::Builder::new()
        .prefix("horolog-simulate-")
        .tempdir_in(parent.unwrap_or("."))
        .expect("failed to create a temporary directory")
}

impl World {
    fn new(plan: &Plan, dir: PathBuf) -> World {
        World::configured(plan, dir, |_| {})
    }

    /// Lets `configure` change the settings that the seed has chosen.
    fn configured(plan: &Plan, dir: PathBuf, configure: impl FnOnce(&mut SimContext)) -> World {
        let mut rng = SplitMix64::new(plan.seed);
        let true_time = TrueTime::default();
        let timing = match rng.below(3) {
            0 => TimingProfile::Steady,
            1 => TimingProfile::Balanced,
            _ => TimingProfile::Fast,
        };
        let compact_often = rng.below(2) == 0 || plan.compacts;
        let cadence = Cadence {
            entries: if compact_often {
                40 + rng.below(200)
            } else {
                2_000
            },
            age: Span::seconds(if compact_often { 3 } else { 20 }),
            kept: 10 + rng.below(60),
            window: Span::seconds(8),
            ..Cadence::default()
        };
        let mut context = SimContext {
            nodes: 3,
            timing: plan.timing.unwrap_or(timing),
            cadence,
            retention: if plan.faults.is_none() && plan.seed % 4 == 3 {
                uniform_retention(Span::seconds(8))
            } else {
                uniform_retention(Span::hours(1))
            },
            scrub: ScrubPace {
                every: Span::seconds(15),
                ..ScrubPace::default()
            },
            sink: Sink::new(true_time.clone(), rng.next_u64()),
            network: SimNetwork::new(rng.next_u64()),
            true_time,
            dir,
            ignore_fsync: plan.ignore_fsync,
        };
        configure(&mut context);
        let machines = (1..=context.nodes)
            .map(|id| Machine::new(&context, id, SplitMix64::new(rng.next_u64())));
        let machines = machines.collect();
        World {
            machines,
            tick_us: TICK_US,
            workload: Workload::new(SplitMix64::new(rng.next_u64()), plan.light),
            clients: ClientDriver::new(context.true_time.clone()),
            rng,
            trace: Trace(plan.trace.then(String::new)),
            stats: RunStats::default(),
            violations: Vec::new(),
            completions: Arc::default(),
            in_flight: BTreeMap::new(),
            history: Vec::new(),
            fault_lines: Vec::new(),
            last_timestamp_us: 0,
            operations: 0,
            starts: (1..=context.nodes).map(|id| (id, 0)).collect(),
            active: Vec::new(),
            disk_faulted: BTreeMap::new(),
            hashes: BTreeMap::new(),
            statuses: Arc::default(),
            admin_changes: Arc::default(),
            schedule_reports: Arc::default(),
            context,
        }
    }

    fn now_us(&self) -> u64 {
        self.context.true_time.us()
    }

    /// Returns a strictly increasing timestamp, which preserves the order of events within a tick.
    fn next_timestamp(&mut self) -> u64 {
        self.last_timestamp_us = (self.last_timestamp_us + 1).max(EPOCH_US + self.now_us());
        self.last_timestamp_us
    }

    fn tick(&mut self) {
        let now_us = self.now_us() + self.tick_us;
        self.context.true_time.set(now_us);
        let expired: Vec<_> = self
            .active
            .extract_if(.., |(until, _)| *until <= now_us)
            .collect();
        expired
            .into_iter()
            .for_each(|(_, fault)| self.end_fault(&fault));
        self.context.network.tick(now_us);
        let first = self.rng.below(self.context.nodes) as usize;
        for n in 0..self.machines.len() {
            let at = (first + n) % self.machines.len();
            self.start_if_due(at);
            self.machines[at].tick();
            self.collect(at);
        }
        self.clients.tick(&self.machines);
        if now_us.is_multiple_of(COMPARE_INTERVAL_US) {
            self.compare_state_hashes();
        }
        if self.trace.0.is_some() && now_us.is_multiple_of(50 * TICK_US) {
            let (writes, bytes, pipes, corrupted) = self.context.network.counts();
            let disks = self.machines.iter().map(|machine| {
                let process = machine
                    .process
                    .iter()
                    .flat_map(|process| process.disks.all());
                process.map(|disk| disk.digest()).fold(0, u64::wrapping_add)
            });
            let disks: Vec<u64> = disks.collect();
            let deliveries = self.context.sink.count();
            self.trace.record(&format!(
                "{now_us} network {writes} {bytes} {pipes} {corrupted} disks {disks:?} \
                 deliveries {deliveries}"
            ));
        }
    }

    fn start_if_due(&mut self, at: usize) {
        let now_us = self.now_us();
        let id = self.machines[at].id;
        if self.starts.get(&id).is_some_and(|due| *due <= now_us) {
            self.starts.remove(&id);
            self.disk_faulted.insert(id, false);
            self.stats.starts += 1;
            self.trace.record(&format!("{now_us} node {id} starts"));
            self.machines[at].start();
        }
    }

    /// Collects the responses of the last tick, and handles a machine's power loss, fatal error or
    /// shutdown.
    fn collect(&mut self, at: usize) {
        let id = self.machines[at].id;
        let completions = std::mem::take(&mut *lock(&self.completions));
        for (op, response) in completions {
            self.end_op(op, response);
        }
        let Some(process) = &self.machines[at].process else {
            return;
        };
        let off = process.disks.all().iter().any(|disk| disk.is_off());
        let fault = lock(&process.handles.fault).take();
        let ended = *lock(&process.handles.stopped);
        let now_us = self.now_us();
        if off {
            let step = self.machines[at]
                .shared
                .take_crashed_step()
                .unwrap_or("elsewhere");
            *self.stats.crashes.entry(step).or_default() += 1;
            self.terminate_node(at, Termination::PowerLost, "power lost at a crash point");
        } else if let Some(reason) = fault {
            let refused = self.machines[at].lacks_files();
            if !refused && self.disk_faulted.get(&id) != Some(&true) {
                self.violations.push(format!(
                    "{now_us} us: node {id} exited unexpectedly: {reason}"
                ));
            }
            self.terminate_node(at, Termination::Killed, &reason);
            if refused {
                self.stats.refused_starts += 1;
                self.machines[at].restore_files();
            }
        } else if ended {
            self.terminate_node(at, Termination::Killed, "stopped");
        }
    }

    /// Terminates a node's process and schedules its restart.
    fn terminate_node(&mut self, at: usize, end: Termination, reason: &str) {
        let id = self.machines[at].id;
        let now_us = self.now_us();
        self.trace.record(&format!(
            "{now_us} node {id} terminates ({end:?}): {reason}"
        ));
        self.machines[at].terminate(end);
        let lost: Vec<u64> = self
            .in_flight
            .iter()
            .filter(|(_, (n, _))| *n == id)
            .map(|(op, _)| *op)
            .collect();
        for op in lost {
            self.end_op(op, None);
        }
        let after = 50_000 + self.rng.below(1_500_000);
        let due = self.starts.entry(id).or_insert(0);
        *due = (*due).max(now_us + after);
    }

    fn begin_fault(&mut self, fault: Fault, duration_us: u64) {
        let now_us = self.now_us();
        *self.stats.faults.entry(fault.name()).or_default() += 1;
        self.trace.record(&format!(
            "{now_us} fault begins: {fault:?} for {duration_us}"
        ));
        self.record_fault(&fault, "begin");
        fault.set_active(
            true,
            &self.context.network,
            &mut self.machines,
            now_us + duration_us,
        );
        match &fault {
            Fault::Terminate(end, nodes) => {
                for id in nodes {
                    self.starts.insert(*id, now_us + duration_us);
                    self.terminate_node((*id - 1) as usize, *end, "a fault");
                }
            }
            Fault::LoseFiles(id, files) => {
                self.terminate_node((*id - 1) as usize, Termination::Killed, "a fault");
                self.machines[(*id - 1) as usize].lose_files(*files);
            }
            Fault::DiskFull(id) => {
                for operation in crate::workload::ballast() {
                    self.invoke(id % self.context.nodes + 1, operation);
                }
            }
            Fault::GracefulStop(id) => self.machines[(*id - 1) as usize].stop(),
            Fault::DiskError(id, ..) => drop(self.disk_faulted.insert(*id, true)),
            Fault::Crash(id, _) => drop(self.disk_faulted.insert(*id, true)),
            Fault::TransferLeadership(id) => {
                let body = json!({ "node": id });
                let via = 1 + self.rng.below(self.context.nodes);
                self.send_admin_request(via, ("POST", "/v1/cluster/lead"), body);
            }
            Fault::SetTiming(timing) => {
                let body = json!({ "timing": timing });
                let via = 1 + self.rng.below(self.context.nodes);
                self.send_admin_request(via, ("PUT", "/v1/cluster/timing"), body);
            }
            Fault::Drain(id) => self.drain(*id, true),
            _ => {}
        }
        self.active.push((now_us + duration_us, fault));
    }

    fn end_fault(&mut self, fault: &Fault) {
        let now_us = self.now_us();
        if let Fault::Drain(id) = fault {
            self.drain(*id, false);
        }
        self.trace
            .record(&format!("{now_us} fault ends: {}", fault.name()));
        fault.set_active(false, &self.context.network, &mut self.machines, now_us);
        // Reapply the other active faults, in case ending this one cleared their effects.
        for (until, other) in self.active.clone() {
            if !matches!(
                other,
                Fault::ResetConnections(..)
                    | Fault::Crash(..)
                    | Fault::DiskError(..)
                    | Fault::Pause(..)
                    | Fault::TransferLeadership(_)
                    | Fault::Drain(_)
            ) {
                other.set_active(true, &self.context.network, &mut self.machines, until);
            }
        }
        if let Fault::DiskError(id, ..) = fault {
            let process = &self.machines[(*id - 1) as usize].process;
            let disks = process.iter().flat_map(|process| process.disks.all());
            disks.for_each(|disk| disk.heal());
        }
        self.record_fault(fault, "end");
    }

    /// Sends an administrative request to `node`, without waiting for the response.
    fn send_admin_request(
        &mut self,
        node: u64,
        (method, path): (&'static str, &'static str),
        body: Value,
    ) {
        let done = self.admin_changes.clone();
        self.machines[(node - 1) as usize].spawn_request(move |router| async move {
            let response = exchange(&router, (method, path, Some(&body))).await;
            if response.status == 200 {
                lock(&done).push((path, body));
            }
        });
    }

    /// Sends the drain request to the node itself. A restarted node forgets that it was drained.
    fn drain(&mut self, id: u64, drain: bool) {
        self.send_admin_request(
            id,
            ("POST", "/v1/cluster/drain"),
            json!({ "node": id, "drain": drain }),
        );
    }

    fn record_fault(&mut self, fault: &Fault, phase: &str) {
        let t = self.next_timestamp();
        let line = json!({
            "t": t, "what": fault.name(), "nodes": fault.nodes(), "phase": phase,
            "detail": format!("{fault:?}"),
        });
        self.fault_lines.push(line);
    }

    fn invoke(&mut self, node: u64, operation: Operation) -> Option<u64> {
        let at = (node - 1) as usize;
        self.machines[at].router()?;
        let t = self.next_timestamp();
        self.operations += 1;
        let op = self.operations;
        self.history.push(history_line(
            op,
            "invoke",
            node,
            t,
            &operation,
            &operation.invocation,
        ));
        let completions = self.completions.clone();
        let sent = operation.clone();
        self.machines[at].spawn_request(move |router| async move {
            let response = tokio::time::timeout(REQUEST_TIMEOUT, execute(router, sent)).await;
            lock(&completions).push((op, response.ok()));
        });
        self.in_flight.insert(op, (node, operation));
        Some(op)
    }

    fn end_op(&mut self, op: u64, response: Option<OpResponse>) {
        let Some((node, operation)) = self.in_flight.remove(&op) else {
            return;
        };
        let (end, value) = match response {
            None => ("unknown", json!({ "error": "no response" })),
            Some(OpResponse::One(response)) => {
                classify_response(response.status, response.decided, &response.body)
            }
            Some(OpResponse::List(Some(tasks))) => ("ok", json!({ "status": 200, "tasks": tasks })),
            Some(OpResponse::List(None)) => {
                ("unknown", json!({ "error": "not all pages were returned" }))
            }
        };
        let t = self.next_timestamp();
        let kind = format!("{} {end}", operation.f);
        *self.stats.operations.entry(kind).or_default() += 1;
        self.trace.record(&format!(
            "{t} op {op} {} {end} {}",
            operation.f, value["status"]
        ));
        self.history
            .push(history_line(op, end, node, t, &operation, &value));
    }

    /// Checks that nodes that have applied the same log index have the same state hash (invariant
    /// I-27 in docs/internals/testing.md).
    fn compare_state_hashes(&mut self) {
        for machine in &self.machines {
            let Some(process) = &machine.process else {
                continue;
            };
            let part = lock(&process.handles.part);
            let Some(part) = &*part else { continue };
            let node_hashes: Vec<(u64, String)> = part.cluster().state().read(|state| {
                let now = (state.applied(), state.hash());
                let hashes = state.hashes().chain([now]);
                hashes
                    .map(|(index, hash)| (index, hash.to_string()))
                    .collect()
            });
            for (index, hash) in node_hashes {
                let first = self
                    .hashes
                    .entry(index)
                    .or_insert_with(|| (machine.id, hash.clone()));
                self.stats.hashes_compared += u64::from(first.0 != machine.id);
                if first.1 != hash {
                    self.violations.push(format!(
                        "I-27: at index {index} node {} has the state hash {}, node {} {hash}",
                        first.0, first.1, machine.id
                    ));
                }
            }
        }
    }

    /// Ends all faults, then checks that the cluster serves requests and that all due tasks finish
    /// (invariant I-32 in docs/internals/testing.md).
    fn heal(&mut self) {
        let start_us = self.now_us();
        self.trace.record(&format!("{start_us} recovery begins"));
        for (_, fault) in std::mem::take(&mut self.active) {
            self.end_fault(&fault);
        }
        for machine in &mut self.machines {
            if machine.is_paused() {
                machine.pause_until(start_us, false);
            }
            machine.stall(0);
            machine.disarm();
        }
        self.workload.clear();
        self.clients.set_phase(Phase::Drain);
        self.context.sink.recover();
        // Maps each probe task to the node that it was submitted to. A node without a leader may
        // reject the submit, so keep submitting until one probe per node has been delivered.
        let mut probes: BTreeMap<String, u64> = BTreeMap::new();
        let mut served_us = None;
        while self.now_us() < start_us + DRAINED_WITHIN_US {
            self.tick();
            let now_us = self.now_us();
            let since_us = now_us - start_us;
            if since_us.is_multiple_of(500_000) && served_us.is_none() {
                let served = self.served(&probes);
                for node in (1..=self.context.nodes).filter(|node| !served.contains(node)) {
                    let (id, operation) = self.workload.probe_task((EPOCH_US + now_us) / 1_000);
                    if self.invoke(node, operation).is_some() {
                        probes.insert(id, node);
                    }
                }
            }
            if since_us.is_multiple_of(500_000) {
                self.resume_all();
                self.pause_schedules();
                // Keep telling every node to stop draining, because a delayed drain request from an
                // earlier fault may still arrive.
                (1..=self.context.nodes).for_each(|id| self.drain(id, false));
            }
            if since_us.is_multiple_of(250_000) {
                self.request_statuses();
                let serves = self.served(&probes).len() as u64 == self.context.nodes;
                if serves && served_us.is_none() {
                    served_us = Some(since_us);
                }
                if served_us.is_none() && since_us > SERVES_WITHIN_US {
                    self.violations.push(format!(
                        "I-32: {} s after the last fault the cluster does not serve: {}",
                        SERVES_WITHIN_US / 1_000_000,
                        self.describe_cluster()
                    ));
                    return;
                }
                if served_us.is_some()
                    && since_us >= CLOCK_RECOVERY_US
                    && self.in_flight.is_empty()
                    && self.is_drained()
                    && self.states_are_equal()
                {
                    self.clients.set_phase(Phase::Stop);
                    // List tasks once more, so that the checkers get a successful listing even if
                    // faults made all earlier ones fail.
                    self.invoke(1, Operation::list("fresh", 2));
                    while !self.clients.is_done() || !self.in_flight.is_empty() {
                        self.tick();
                    }
                    self.compare_state_hashes();
                    self.collect_schedule_reports();
                    return;
                }
            }
        }
        self.violations.push(format!(
            "I-32: {} s after the last fault not all due tasks have finished: {}",
            DRAINED_WITHIN_US / 1_000_000,
            self.describe_cluster()
        ));
    }

    /// Requests every node's status. The responses arrive in later ticks.
    fn request_statuses(&mut self) {
        let due_ms = (EPOCH_US + self.now_us()) / 1_000;
        for machine in &self.machines {
            let statuses = self.statuses.clone();
            let id = machine.id;
            machine.spawn_request(move |router| async move {
                let get = async |path: &str| {
                    let request = exchange(&router, ("GET", path, None));
                    tokio::time::timeout(REQUEST_TIMEOUT, request)
                        .await
                        .map(|a| a.body)
                        .unwrap_or_default()
                };
                let stats = get("/v1/stats").await;
                let cluster = get("/v1/cluster").await;
                let path = format!("/v1/tasks?stage=scheduled&due_to={due_ms}&limit=1000");
                let due = get(&path).await;
                lock(&statuses).insert(id, (stats, cluster, due));
            });
        }
    }

    fn is_drained(&self) -> bool {
        let statuses = lock(&self.statuses);
        let open = ["triggered", "running", "accepted", "retrying"];
        statuses.len() as u64 == self.context.nodes
            && statuses.values().all(|(stats, _, due)| {
                let is_zero = |stage: &&str| stats["tasks"][*stage].as_u64().unwrap_or(0) == 0;
                let page = due["tasks"].as_array().is_some_and(Vec::is_empty);
                stats["tasks"].is_object() && open.iter().all(is_zero) && page
            })
    }

    /// Resumes all paused applications, including any whose pause request was delayed and took
    /// effect only after the faults ended.
    fn resume_all(&mut self) {
        let paused = self.read_states(|state| {
            let apps = state.paused_apps().map(|(app, _)| app.to_string());
            apps.collect::<Vec<String>>()
        });
        let paused: BTreeSet<String> = paused.into_iter().flatten().collect();
        for app in paused {
            let mut nodes = 1..=self.context.nodes;
            nodes.find_map(|node| self.invoke(node, Operation::resume(&app)));
        }
    }

    /// Pauses all schedules, so that they create no more runs.
    fn pause_schedules(&mut self) {
        let firing = self.read_states(|state| {
            let firing = state.all_schedules().unwrap().into_iter();
            let firing = firing.filter(|s| s.deleted.is_none() && s.paused.is_none());
            firing.map(|s| s.id.to_string()).collect::<Vec<String>>()
        });
        let firing: BTreeSet<String> = firing.into_iter().flatten().collect();
        for id in firing {
            let mut nodes = 1..=self.context.nodes;
            nodes.find_map(|node| {
                self.invoke(node, Operation::schedule(schedule_workload::pause(&id)))
            });
        }
    }

    /// Collects each node's run histories and audit result.
    fn collect_schedule_reports(&mut self) {
        let t = self.next_timestamp();
        for machine in &self.machines {
            let reports = self.schedule_reports.clone();
            let id = machine.id;
            machine.spawn_request(move |router| async move {
                if let Some(mut report) = fetch_schedule_report(&router).await {
                    report["t"] = json!(t);
                    lock(&reports).insert(id, report);
                }
            });
        }
        let until_us = self.now_us() + SCHEDULE_REPORT_TIMEOUT_US;
        while (lock(&self.schedule_reports).len() as u64) < self.context.nodes {
            if self.now_us() >= until_us {
                let text =
                    "I-32: not every node reports its schedules, although the cluster is idle";
                return self.violations.push(text.into());
            }
            self.tick();
        }
    }

    fn states(&self) -> Vec<(u64, String)> {
        self.read_states(|state| (state.applied(), state.hash().to_string()))
    }

    /// Applies `read` to the state of every running node.
    fn read_states<T>(&self, read: impl Fn(&State) -> T) -> Vec<T> {
        let processes = self
            .machines
            .iter()
            .filter_map(|machine| machine.process.as_ref());
        let read_one = |process: &crate::machine::Process| {
            let part = lock(&process.handles.part);
            let part = part.as_ref()?;
            Some(part.cluster().state().read(&read))
        };
        processes.filter_map(read_one).collect()
    }

    fn states_are_equal(&self) -> bool {
        let states = self.states();
        states.len() as u64 == self.context.nodes
            && states.windows(2).all(|pair| pair[0] == pair[1])
    }

    /// Returns the nodes that have shown that they accept tasks: a test task submitted through them
    /// has been delivered. `probes` maps each such task's id to its node.
    fn served(&self, probes: &BTreeMap<String, u64>) -> BTreeSet<u64> {
        let deliveries = self.context.sink.deliveries();
        let done = deliveries
            .iter()
            .filter(|delivery| delivery.app == "fresh" && delivery.status == 200);
        done.filter_map(|delivery| probes.get(&delivery.id).copied())
            .collect()
    }

    fn describe_cluster(&self) -> String {
        let mut text = format!("states {:?}; ", self.states());
        let statuses = lock(&self.statuses);
        for (id, (stats, cluster, due)) in &*statuses {
            let due = due["tasks"].as_array().map_or(0, Vec::len);
            let _ = write!(
                text,
                "node {id}: {} leader {} due {due}; ",
                stats["tasks"], cluster["leader"]
            );
        }
        let up: Vec<bool> = self.machines.iter().map(Machine::is_up).collect();
        let _ = write!(text, "up {up:?}, {} operations open", self.in_flight.len());
        text
    }

    /// Writes the files of the run and runs the checkers on them.
    fn check_run(mut self, plan: &Plan) -> RunOutcome {
        self.stats.simulated_us = self.now_us();
        for (path, body) in &*lock(&self.admin_changes) {
            if body["drain"] != false {
                *self.stats.admin_changes.entry(path).or_default() += 1;
            }
        }
        for machine in &self.machines {
            for (name, n) in &*lock(&machine.shared.steps) {
                *self.stats.steps.entry(name).or_default() += n;
            }
        }
        let run = self.context.dir.join("run");
        std::fs::create_dir_all(&run).expect("failed to create the run directory");
        let write = |name: &str, lines: Vec<String>| {
            let text: String = lines.into_iter().map(|line| line + "\n").collect();
            std::fs::write(run.join(name), text).expect("failed to write to the run directory");
        };
        let lines = |values: &[Value]| values.iter().map(Value::to_string).collect::<Vec<_>>();
        let mut records = self.clients.take_records();
        for backup in self.clients.take_backups() {
            records.push(backup_restore::restore_and_inspect(
                &self.context,
                &backup,
                &mut self.rng,
            ));
        }
        for record in &records {
            let kind = record["type"].as_str().unwrap_or_default();
            *self.stats.records.entry(kind.to_owned()).or_default() += 1;
        }
        let records = lines(&records);
        records.iter().for_each(|line| self.trace.record(line));
        write("clients.ndjson", records);
        let deliveries = self.context.sink.deliveries();
        self.stats.deliveries = deliveries.len() as u64;
        let serialised = deliveries
            .iter()
            .map(|delivery| delivery.to_json().to_string());
        let delivery_lines: Vec<String> = serialised.collect();
        delivery_lines
            .iter()
            .for_each(|line| self.trace.record(line));
        write("history.ndjson", lines(&self.history));
        write("sink.ndjson", delivery_lines);
        write("faults.ndjson", lines(&self.fault_lines));
        let capacities = Value::from_iter(horolog::state::replicated_capacities());
        write("capacities.json", vec![capacities.to_string()]);
        let archives: Vec<&LogArchive> = self
            .machines
            .iter()
            .map(|machine| &*machine.archive)
            .collect();
        for machine in &self.machines {
            let mut log = Vec::new();
            for entry in machine.archive.entries(&archives) {
                self.stats.entries = self.stats.entries.max(entry.at.index);
                match horolog::raft::entry_to_json(&entry) {
                    Ok(objects) => log.extend(objects.iter().map(ToString::to_string)),
                    Err(reason) => self
                        .violations
                        .push(format!("a log cannot be read: {reason:?}")),
                }
            }
            log.iter().for_each(|line| self.trace.record(line));
            write(&format!("log-{}.ndjson", machine.id), log);
        }
        for (id, (stats, cluster, _)) in &*lock(&self.statuses) {
            let status = json!({ "cluster": cluster, "stats": stats });
            write(&format!("status-{id}.json"), vec![status.to_string()]);
        }
        for (id, report) in &*lock(&self.schedule_reports) {
            write(&format!("schedules-{id}.json"), vec![report.to_string()]);
        }
        let verdicts = if plan.skip_checks {
            Vec::new()
        } else {
            check::check(&run, check::Clock::Simulated)
        };
        for Verdict {
            name,
            ok,
            undecided,
            checked,
            text,
        } in verdicts
        {
            self.stats.undecided += undecided;
            self.stats.checked += checked;
            if !ok {
                self.violations.push(format!("{name}: {text}"));
            }
        }
        RunOutcome {
            seed: plan.seed,
            seconds: plan.duration_us / 1_000_000,
            violations: self.violations,
            stats: self.stats,
            deliveries,
            trace: self.trace.0.unwrap_or_default(),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Builds a line of `history.ndjson`.
fn history_line(
    op: u64,
    kind: &str,
    node: u64,
    t: u64,
    operation: &Operation,
    value: &Value,
) -> Value {
    let mut line = json!({
        "op": op, "type": kind, "process": op, "node": node, "f": operation.f, "t": t, "value": value,
    });
    for (name, text) in [("app", &operation.app), ("id", &operation.id)] {
        if let Some(text) = text {
            line[name] = json!(text);
        }
    }
    line
}

/// Fetches the run histories of all schedules and the audit result from one node. Returns `None` if
/// any request fails.
async fn fetch_schedule_report(router: &Router) -> Option<Value> {
    let mut all = json!({});
    for id in schedule_workload::ids() {
        let mut pages: Vec<Value> = Vec::new();
        loop {
            let next = pages.last().map(|page| &page["next"]);
            let response = exchange(
                router,
                ("GET", &schedule_workload::fires_path(&id, next), None),
            )
            .await;
            match response.status {
                200 => pages.push(response.body),
                404 => break,
                _ => return None,
            }
            if pages.last().is_none_or(|page| page["next"].is_null()) {
                break;
            }
        }
        if !pages.is_empty() {
            all[&id] = schedule_workload::merge_run_history(&id, &pages);
        }
    }
    let audit = exchange(router, ("GET", "/v1/audit", None)).await;
    let audit_body = (audit.status == 200).then_some(audit.body)?;
    Some(json!({ "schedules": all, "audit": audit_body }))
}

/// Sends an operation's request. For a listing, fetches all pages.
async fn execute(router: Router, operation: Operation) -> OpResponse {
    if operation.f != "list" {
        return OpResponse::One(
            exchange(
                &router,
                (operation.method, &operation.path, operation.body.as_ref()),
            )
            .await,
        );
    }
    let mut tasks = Vec::new();
    let mut cursor = String::new();
    for _ in 0..PAGES_MAX {
        let path = format!("{}{cursor}", operation.path);
        let response = exchange(&router, ("GET", &path, None)).await;
        let Some(page) = response.body["tasks"]
            .as_array()
            .filter(|_| response.status == 200)
        else {
            return OpResponse::List(None);
        };
        tasks.extend(page.iter().map(checked_fields));
        match response.body["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return OpResponse::List(Some(tasks)),
        }
    }
    OpResponse::List(None)
}
