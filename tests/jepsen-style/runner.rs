//! Executes one harness run: starts the cluster and the workload, injects the faults, heals,
//! collects the final state, and runs the checkers.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::age::{self, Ageing};
use crate::check;
use crate::check::Verdict;
use crate::clients::{Phase, ROLES};
use crate::fault::{ActiveFault, FaultError, FaultKind, NETNS};
use crate::fault_plan::Plan;
use crate::history_recorder::{self, FaultLog, History};
use crate::host_stall_monitor::StallMonitor;
use crate::loop_device_disk::LoopDisk;
use crate::network_namespaces::NetnsNetwork;
use crate::options::Options;
use crate::recovery_check;
use crate::report;
use crate::rng::Rng;
use crate::stateful_client_driver::ClientDriver;
use crate::support::node_process::binary;
use crate::support::{now_ms, now_us, schedule_workload, skip};
use crate::tcp_proxy::Proxies;
use crate::test_cluster::TestCluster;
use crate::webhook_sink::Sink;
use crate::workload::{self, Workload, WorkloadClient};

/// A test run fails as inconclusive unless every kind of client operation succeeded at least this
/// many times.
const MIN_SUCCESSES: u64 = 3;
const OPERATIONS: [&str; 12] = [
    "submit", "cancel", "change", "run", "complete", "read", "list", "bulk", "schedule", "pause",
    "resume", "shards",
];
/// Jepsen process id of the client that runs after the workload has stopped.
const FINAL_PROCESS: u64 = 900;
/// The longest delay of a task, unless the run is an ageing run.
const HORIZON_MS: u64 = 3_600_000;

/// The result of a run.
pub struct RunOutcome {
    pub dir: PathBuf,
    pub verdicts: Vec<Verdict>,
    pub repro_command: String,
    /// How often each fault was injected, for the totals over all runs.
    pub fault_counts: BTreeMap<String, u64>,
}

impl RunOutcome {
    pub fn is_ok(&self) -> bool {
        self.verdicts.iter().all(|verdict| verdict.ok)
    }
}

/// Which planned faults were injected, skipped or failed.
#[derive(Default)]
struct FaultResults {
    /// Number of completed injections, by fault name.
    fault_counts: BTreeMap<String, u64>,
    skipped: BTreeMap<String, String>,
    failed: Vec<String>,
}

/// Executes `plan` and writes all artefacts to `jepsen-runs/<seed>`.
pub fn run(plan: &Plan) -> RunOutcome {
    let dir = create_run_dir(&plan.options);
    fs::write(dir.join("plan.json"), format!("{:#}\n", plan.to_json())).unwrap();
    let [work_seed, proxy_seed, sink_seed] = plan.seeds;
    let net = if plan.has_family(NETNS) {
        NetnsNetwork::new()
    } else {
        Err(FaultError::Skipped("not needed by the plan".into()))
    };
    let host = net
        .as_ref()
        .map_or(Ipv4Addr::LOCALHOST.into(), NetnsNetwork::host);
    let mut ageing = plan.options.age.then(|| Ageing::new(&dir, plan, &net));
    let tls = ageing.as_ref().map(Ageing::receiver_tls);
    let sink = Arc::new(Sink::start(&dir, host, tls, Rng::new(sink_seed)));
    let proxies = Proxies::new(Rng::new(proxy_seed));
    let mut cluster = TestCluster::new(&dir, plan, proxies, sink.clone(), net);
    if let Some(ageing) = &ageing {
        ageing.configure(&mut cluster);
    }
    let started = now_ms();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    let formed = cluster.wait(|cluster| cluster.is_ready().then_some(()));
    assert!(
        formed.is_some(),
        "the cluster did not form; see {}",
        dir.display()
    );
    println!("    formed after {} ms", now_ms() - started);

    let history = History::create(&dir);
    let horizon_ms = ageing.as_ref().map_or(HORIZON_MS, Ageing::horizon_ms);
    let shared = Arc::new(workload::WorkloadState::new(history, &cluster, horizon_ms));
    cluster.workload = Arc::downgrade(&shared);
    let mut rng = Rng::new(work_seed);
    let roles = match &mut ageing {
        Some(ageing) => {
            ageing.start(&cluster, &shared, rng.fork());
            age::roles()
        }
        None => ROLES.to_vec(),
    };
    let clients = ClientDriver::start(&cluster, &roles, shared.clone(), rng.fork());
    let workload = Workload::start(shared.clone(), rng);
    let faults = Arc::new(FaultLog::create(&dir));
    let stall_monitor = StallMonitor::start(faults.clone());
    let mut results = inject_faults(&mut cluster, plan, &faults, ageing.as_mut());
    let _ = cluster.wait(|_| {
        shared.history.flush();
        let history = history_recorder::completions(&dir);
        let leased = shared.grants.load(Ordering::Relaxed) >= MIN_SUCCESSES;
        (leased && rare_operations(&history).next().is_none()).then_some(())
    });
    clients.set_phase(Phase::Drain);
    if let Err(reason) = workload.stop() {
        results.failed.push(reason);
    }
    if let Some(ageing) = &mut ageing {
        ageing.drain(&mut cluster);
    }
    let mut final_client = WorkloadClient::new(
        shared.clone(),
        FINAL_PROCESS,
        Rng::new(0),
        Default::default(),
    );
    let mut verdicts =
        recovery_check::heal(&mut cluster, |cluster| quiesce(cluster, &mut final_client));
    clients.finish(&cluster);
    verdicts.push(final_reads(&mut cluster, &shared, &mut final_client));
    verdicts.push(save_schedules(&mut cluster, &mut final_client, &dir));
    drop(final_client);
    shared.history.flush();
    verdicts.push(check_coverage(
        &cluster,
        &results,
        &history_recorder::completions(&dir),
    ));
    verdicts.push(check_no_crashes(&cluster));
    if let Some(ageing) = &mut ageing {
        verdicts.extend(ageing.stop(&mut cluster));
    }
    verdicts.push(stop_and_export(&mut cluster, &dir));
    drop(shared);
    // Stop the processes first, so that nothing writes to the files that the checkers read.
    let disks = shut_down(cluster);
    println!(
        "    longest host stall: {} ms",
        stall_monitor.max_delay_ms()
    );
    drop(stall_monitor);
    let sink = Arc::into_inner(sink).expect("no other reference to the sink is left");
    verdicts.push(check_sink_requests(&sink));
    sink.close();
    verdicts.extend(ageing.into_iter().flat_map(Ageing::verdicts));
    verdicts.extend(check::check(&dir, check::Clock::Real));
    drop(disks);
    let outcome = RunOutcome {
        repro_command: format!("just jepsen {}", plan.options.to_args()),
        dir,
        verdicts,
        fault_counts: results.fault_counts,
    };
    report::write(&outcome, plan, &results.skipped);
    if outcome.is_ok() && !plan.options.keep {
        remove_data_dirs(&outcome.dir);
    }
    outcome
}

/// Creates an empty directory for the run, replacing any earlier one.
fn create_run_dir(options: &Options) -> PathBuf {
    let seed = options.seed;
    let name = match &options.bug {
        Some(bug) => format!("{bug}-{seed}"),
        None => seed.to_string(),
    };
    let dir = history_recorder::runs_dir().join(name);
    if dir.exists() {
        // Unmount any disks that a killed test run left behind, so that the directory can be
        // removed.
        for entry in fs::read_dir(&dir).unwrap().flatten() {
            if entry.path().extension().is_some_and(|end| end == "img") {
                LoopDisk::force_unmount(&entry.path().with_extension(""));
            }
        }
        fs::remove_dir_all(&dir).unwrap();
    }
    fs::create_dir_all(&dir).unwrap();
    dir
}

/// Injects the planned faults in order.
fn inject_faults(
    cluster: &mut TestCluster,
    plan: &Plan,
    faults: &FaultLog,
    mut ageing: Option<&mut Ageing>,
) -> FaultResults {
    let mut results = FaultResults::default();
    for step in &plan.steps {
        match &mut ageing {
            Some(ageing) => ageing.rest(cluster),
            None => cluster.sleep(Duration::from_millis(step.rest_ms), &[]),
        }
        // Start each fault on a healthy cluster.
        if cluster
            .wait(|cluster| cluster.is_ready().then_some(()))
            .is_none()
        {
            let message = format!(
                "I-32: before {}: not ready after the last fault ended",
                step.kind.name()
            );
            println!("    {message}");
            results.failed.push(message);
        }
        let mut rng = Rng::new(step.seed);
        let half = Duration::from_millis(step.hold_ms / 2);
        let Some(primary) = start_fault(cluster, step.kind, &mut rng, faults, &mut results) else {
            continue;
        };
        cluster.sleep(half, &primary.may_exit);
        let secondary = step.secondary;
        let secondary =
            secondary.and_then(|with| start_fault(cluster, with, &mut rng, faults, &mut results));
        cluster.sleep(half, &primary.may_exit);
        cluster.reap_exited(&primary.may_exit);
        if let (Some(active), Some(kind)) = (secondary, step.secondary) {
            end_fault(cluster, kind, active, faults, &mut results);
        }
        end_fault(cluster, step.kind, primary, faults, &mut results);
    }
    results
}

fn start_fault(
    cluster: &mut TestCluster,
    kind: &FaultKind,
    rng: &mut Rng,
    faults: &FaultLog,
    results: &mut FaultResults,
) -> Option<ActiveFault> {
    let name = kind.name();
    // Take the fault's start time before injecting it, because injection may take seconds and can
    // affect the cluster from the beginning.
    let from_us = now_us();
    match (kind.inject)(cluster, rng) {
        Ok(active) => {
            println!("    {name} on {:?}: {}", active.nodes, active.detail);
            record_fault(
                faults,
                kind,
                &active.nodes,
                ("begin", from_us),
                &active.detail,
            );
            Some(active)
        }
        Err(FaultError::Skipped(reason)) => {
            if results
                .skipped
                .insert(name.clone(), reason.clone())
                .is_none()
            {
                skip(
                    &format!("{name}: {reason}"),
                    "apt-get install e2fsprogs iproute2 faketime, and run as root",
                );
            }
            None
        }
        Err(FaultError::Failed(reason)) => {
            results
                .failed
                .push(format!("{name} could not be injected: {reason}"));
            None
        }
    }
}

fn end_fault(
    cluster: &mut TestCluster,
    kind: &FaultKind,
    active: ActiveFault,
    faults: &FaultLog,
    results: &mut FaultResults,
) {
    let name = kind.name();
    match (active.end)(cluster) {
        Ok(detail) => {
            record_fault(faults, kind, &active.nodes, ("end", now_us()), &detail);
            *results.fault_counts.entry(name).or_default() += 1;
        }
        Err(reason) => {
            let detail = json!({ "failed": reason });
            record_fault(faults, kind, &active.nodes, ("end", now_us()), &detail);
            println!("    {name}: {reason}");
            results.failed.push(format!("{name}: {reason}"));
        }
    }
}

fn record_fault(
    faults: &FaultLog,
    kind: &FaultKind,
    nodes: &[u64],
    phase: (&str, u64),
    extra: &Value,
) {
    let detail = json!({ "variant": kind.variant, "more": extra });
    faults.record((kind.family, nodes), phase, &detail);
}

/// Lets outstanding work finish, by resuming every paused application and pausing every schedule.
/// These requests are recorded in the history. Returns true if nothing needed changing.
fn quiesce(cluster: &TestCluster, client: &mut WorkloadClient) -> bool {
    let Some(leader) = cluster.leader() else {
        return false;
    };
    let get = |path: &str| {
        let response = cluster.get(leader, path)?;
        [200, 404]
            .contains(&response.status)
            .then(|| response.json())
    };
    let mut quiesced = true;
    let Some(apps) = get("/v1/apps") else {
        return false;
    };
    for app in apps["apps"].as_array().into_iter().flatten() {
        quiesced = false;
        workload::pause_or_resume(client, "resume", app["app"].as_str().unwrap_or_default());
    }
    for id in schedule_workload::ids() {
        match get(&format!("/v1/schedules/{id}")) {
            Some(s) if s["state"] == "active" || s["state"] == "finished" => {
                quiesced = false;
                workload::perform_schedule_op(client, schedule_workload::pause(&id));
            }
            Some(_) => {}
            None => quiesced = false,
        }
    }
    quiesced
}

/// Saves the run history of every schedule, as reported by each node.
fn save_schedules(cluster: &mut TestCluster, client: &mut WorkloadClient, dir: &Path) -> Verdict {
    let mut violations = Vec::new();
    let endpoints: Vec<_> = cluster.endpoints.read().unwrap().clone();
    for (node, endpoint) in &endpoints {
        match cluster.wait(|_| workload::fetch_schedule_report(client, *endpoint)) {
            Some(report) => {
                fs::write(
                    dir.join(format!("schedules-{node}.json")),
                    report.to_string(),
                )
                .unwrap();
            }
            None => violations.push(format!("node {node} did not return its schedules")),
        }
    }
    let nodes = endpoints.len() as u64;
    Verdict::from_violations(
        "schedules are told",
        nodes,
        violations,
        format!("{nodes} nodes"),
    )
}

/// Submits a new task through each node, then lists all tasks on each node. These operations are
/// recorded in the history.
fn final_reads(
    cluster: &mut TestCluster,
    shared: &Arc<workload::WorkloadState>,
    client: &mut WorkloadClient,
) -> Verdict {
    let endpoints: Vec<_> = cluster.endpoints.read().unwrap().clone();
    let mut ids = Vec::new();
    for (node, endpoint) in &endpoints {
        ids.extend(cluster.wait(|_| {
            let id = shared.unique_id("f");
            client
                .submit_at(*node, *endpoint, recovery_check::APP, &id)
                .is_ok()
                .then_some(id)
        }));
    }
    let mut verdict = recovery_check::check_serves(cluster, &ids);
    for (node, endpoint) in &endpoints {
        let listed = cluster.wait(|_| {
            workload::list_all(client, (*node, *endpoint), None, "&limit=1000").then_some(())
        });
        if listed.is_none() {
            verdict.ok = false;
            verdict.text = format!("node {node} could not be listed");
        }
    }
    if ids.len() < endpoints.len() {
        verdict.ok = false;
        verdict.text = "not every node accepted a new task".into();
    }
    verdict
}

/// Counts the successful operations of each kind.
fn success_counts(history: &[Value]) -> BTreeMap<&str, u64> {
    let mut counts = BTreeMap::new();
    for op in history.iter().filter(|op| op["type"] == "ok") {
        *counts.entry(op["f"].as_str().unwrap_or("?")).or_default() += 1;
    }
    counts
}

/// Returns the kinds of operation with too few successes to be conclusive, and their counts.
fn rare_operations(history: &[Value]) -> impl Iterator<Item = (&'static str, u64)> {
    let counts = success_counts(history);
    let count = move |f| (f, counts.get(f).copied().unwrap_or(0));
    let counted = OPERATIONS.into_iter().map(count);
    counted.filter(|(_, count)| *count < MIN_SUCCESSES)
}

/// Checks that the run was conclusive: every planned fault and every kind of operation occurred.
fn check_coverage(cluster: &TestCluster, results: &FaultResults, history: &[Value]) -> Verdict {
    let mut violations = results.failed.clone();
    if cluster.proxies.unidentified_peers() > 0 {
        violations
            .push("the proxies could not identify the source of some peer connections".into());
    }
    violations.extend(rare_operations(history).map(|(f, count)| {
        format!("only {count} successful {f} operations: too few to be conclusive")
    }));
    let records = cluster.root.join("clients.ndjson");
    for kind in ["grant", "feed", "restore"] {
        if !history_recorder::lines(&records).any(|record| record["type"] == kind) {
            violations.push(format!("no {kind} was recorded"));
        }
    }
    let counts = success_counts(history);
    let summary = format!(
        "{} faults, {counts:?}, {} skipped",
        results.fault_counts.values().sum::<u64>(),
        results.skipped.len()
    );
    Verdict::from_violations("honest", history.len() as u64, violations, summary)
}

fn check_no_crashes(cluster: &TestCluster) -> Verdict {
    let nodes = cluster.nodes.len() as u64;
    Verdict::from_violations(
        "nobody died by itself",
        nodes,
        cluster.crashes.clone(),
        format!("{nodes} nodes"),
    )
}

fn check_sink_requests(sink: &Sink) -> Verdict {
    let (redirected, foreign) = sink.unexpected_requests();
    let mut violations = Vec::new();
    if redirected > 0 {
        violations.push(format!("{redirected} redirects were followed"));
    }
    if foreign > 0 {
        violations.push(format!("{foreign} requests were not deliveries"));
    }
    Verdict::from_violations(
        "well called",
        sink.arrived() as u64,
        violations,
        format!("{} deliveries", sink.arrived()),
    )
}

/// Saves each node's status, stops the node, and exports and verifies its log.
fn stop_and_export(cluster: &mut TestCluster, dir: &Path) -> Verdict {
    for id in cluster.ids() {
        let status = cluster.status(id);
        fs::write(
            dir.join(format!("status-{id}.json")),
            format!("{status:#}\n"),
        )
        .unwrap();
    }
    let mut violations = Vec::new();
    let mut rows = 0;
    for id in cluster.ids() {
        if cluster.node(id).is_started() {
            let status = cluster.node(id).terminate();
            if !status.success() {
                violations.push(format!("node {id} stopped with {status}"));
            }
        }
        let data = cluster.node(id).dir.clone();
        let log_command = |args: &[&str]| {
            let mut command = binary();
            command.arg("log").args(args).arg(&data).output().unwrap()
        };
        let export = log_command(&["export", "--with-payloads"]);
        if !export.status.success() {
            violations.push(format!(
                "log export {id}: {}",
                String::from_utf8_lossy(&export.stderr)
            ));
        }
        rows += export.stdout.split(|byte| *byte == b'\n').count() as u64;
        fs::write(dir.join(format!("log-{id}.ndjson")), export.stdout).unwrap();
        let verify = log_command(&["verify"]);
        if !verify.status.success() {
            let found = String::from_utf8_lossy(&verify.stdout).into_owned();
            violations.push(format!("I-28: log verify {id}: {found}"));
        }
    }
    Verdict::from_violations(
        "disks verify",
        rows,
        violations,
        format!("{rows} lines of log"),
    )
}

/// Stops the processes and the network. Returns the disks, which must stay mounted until the
/// checkers have run.
fn shut_down(cluster: TestCluster) -> BTreeMap<u64, LoopDisk> {
    let TestCluster {
        nodes, disks, net, ..
    } = cluster;
    drop(nodes);
    drop(net);
    disks
}

/// Deletes the data directories and disk images of a run that passed.
fn remove_data_dirs(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        // Ignore errors: a directory may still be busy.
        let _ = match entry.path() {
            path if name.starts_with("node-") && path.is_dir() => fs::remove_dir_all(path),
            path if name.ends_with(".img") => fs::remove_file(path),
            _ => Ok(()),
        };
    }
}

impl WorkloadClient {
    /// Submits a task that is due now through the given node.
    pub fn submit_at(
        &mut self,
        node: u64,
        endpoint: std::net::SocketAddr,
        app: &str,
        id: &str,
    ) -> workload::OpResult {
        let url = self.shared.sink.url("ok");
        let body = workload::task(app, id, now_ms(), &url);
        let request = workload::Request::new("POST", "/v1/tasks").json(&body);
        self.perform_at(
            node,
            endpoint,
            "submit",
            (Some(app), Some(id)),
            body,
            request,
        )
    }
}
