//! `horolog cluster`: status, membership changes, leadership transfer, timing and maintenance jobs.

pub(crate) mod certs;
pub(crate) mod recover;

use anyhow::{Result, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Subcommand, ValueEnum};
use http::Method;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Duration;

use super::client::{ApiClient, RemoteCommand, SCAN_TIMEOUT, api_path};
use super::output::{cell, plural, print_line, print_note, print_rows, print_table};
use super::restore_pauses;
use super::schedule::limits::{self, ScheduleLimitsArgs};
use certs::CertsArgs;
use horolog::api::response_types::{CheckView, ClusterDto, MaintenanceRunView, NodeDto, Targets};
use horolog::model::Span;
use horolog::raft::{DeliveryHold, TimingProfile};

/// Each of many throttled tenants has a hold, and they all say about the same.
const HOLDS_SHOWN_MAX: usize = 8;

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Shows the leader, the nodes and their shards.
    Status,
    /// Shows the node's delivery targets: circuit breaker, queued and in-flight requests.
    Targets,
    /// Adds a running node to the cluster.
    Add {
        /// Id of the new node.
        id: u64,
        /// Peer address of the new node, HOST:PORT.
        peer: String,
        /// Keep the node as a learner, which replicates all data but never votes.
        #[arg(long)]
        learner: bool,
    },
    /// Permanently removes a node. It cannot rejoin with its data directory.
    Remove {
        /// Id of the node.
        id: u64,
    },
    /// Adds a node and, once it has caught up, removes another in the same membership change.
    Replace {
        /// Id of the node to remove; it may be down.
        old: u64,
        /// Id of the new node, which must be running.
        id: u64,
        /// Peer address of the new node, HOST:PORT.
        peer: String,
    },
    /// Transfers leadership to another voter.
    #[command(alias = "lead")]
    TransferLeader {
        /// Id of the new leader. Default: the healthiest voter.
        #[arg(value_name = "ID")]
        to: Option<u64>,
    },
    /// Shows or changes how soon the cluster replaces a lost leader.
    ///
    /// A leader is replaced after 300 ms (fast), 1 s (balanced) or 3 s (steady) of silence. A change
    /// needs no restart and pauses nothing.
    Timing {
        /// The new timing. Default: show the current one.
        #[arg(value_parser = timing_names())]
        timing: Option<String>,
    },
    /// Shows or changes how many schedules the cluster and each application may have.
    ScheduleLimits(ScheduleLimitsArgs),
    /// Creates a private CA and certificates for TLS between nodes.
    ///
    /// Existing files are kept. If --nodes is higher than before, only the missing certificates are
    /// created, signed by the same CA.
    Certs(CertsArgs),
    /// Moves a node's shards to the other nodes. The node gets no shards until it restarts.
    Drain {
        /// Id of the node.
        id: u64,
        /// Undrain the node, so that it gets shards again.
        #[arg(long)]
        undo: bool,
    },
    /// Checks schedules, runs and pending tasks for consistency, and repairs what it can.
    ///
    /// The exit status is 1 if a problem could not be repaired.
    Check,
    /// Runs a maintenance job now. It runs on the node that receives the request, unless it is a
    /// job that only the leader runs.
    Run {
        /// Maintenance job to run.
        job: MaintenanceJobArg,
    },
}

/// A maintenance job that nodes normally run periodically.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum MaintenanceJobArg {
    /// Load the tasks that are due soon from disk into memory.
    Load,
    /// Redispatch due tasks that no node is working on.
    Watchdog,
    /// Purge finished tasks whose retention has expired.
    Retire,
    /// Write a checkpoint of the state to disk.
    Checkpoint,
}

impl MaintenanceJobArg {
    fn name(self) -> &'static str {
        match self {
            MaintenanceJobArg::Load => "load",
            MaintenanceJobArg::Watchdog => "watchdog",
            MaintenanceJobArg::Retire => "retire",
            MaintenanceJobArg::Checkpoint => "checkpoint",
        }
    }
}

fn timing_names() -> PossibleValuesParser {
    PossibleValuesParser::new(TimingProfile::ALL.iter().map(|timing| timing.name()))
}

/// Extra request timeout for a maintenance job.
pub const JOB_TIMEOUT: Span = Span::minutes(3);
/// Extra request timeout for a membership change.
const MEMBERSHIP_TIMEOUT: Span = Span::minutes(6);
/// Extra request timeout while a new node catches up. The server fails the request sooner if that
/// node disappears.
const CATCH_UP_TIMEOUT: Span = Span::hours(48);
/// How often catch-up progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Runs a `cluster` subcommand.
pub async fn run(args: RemoteCommand<ClusterCommand>) -> Result<()> {
    // `certs` needs no server, and may be about to create the file that `--ca` names.
    if let ClusterCommand::Certs(certs) = &args.verb {
        return certs::run(certs);
    }
    let server = ApiClient::new(&args.remote)?;
    let change = |path: &str, body: Value| {
        server
            .post(path)
            .json(&body)
            .extend_timeout(MEMBERSHIP_TIMEOUT)
    };
    let response = match args.verb {
        ClusterCommand::Certs(_) => unreachable!("handled above"),
        ClusterCommand::Status => {
            server.get("/v1/cluster").await?.print(print_status)?;
            restore_pauses::warn_of_apps(&server).await;
            warn_of_refused_nodes(&server).await;
            return Ok(());
        }
        ClusterCommand::Targets => return server.get("/v1/targets").await?.print(print_targets),
        ClusterCommand::Add { id, peer, learner } => {
            let body = json!({ "id": id, "peer": peer, "promote": !learner });
            change("/v1/cluster/nodes", body).await?
        }
        ClusterCommand::Remove { id } => {
            let path = format!("/v1/cluster/nodes/{id}");
            server
                .request(Method::DELETE, path)
                .extend_timeout(MEMBERSHIP_TIMEOUT)
                .await?
        }
        ClusterCommand::Replace { old, id, peer } => {
            let path = format!("/v1/cluster/nodes/{old}/replace");
            let body = json!({ "id": id, "peer": peer });
            let replaced = server
                .post(path)
                .json(&body)
                .extend_timeout(CATCH_UP_TIMEOUT);
            tokio::select! {
                response = replaced => response?,
                never = report_catch_up(&server, id) => match never {},
            }
        }
        ClusterCommand::TransferLeader { to } => {
            change("/v1/cluster/lead", json!({ "node": to })).await?
        }
        ClusterCommand::Timing { timing: None } => {
            return server.get("/v1/cluster").await?.print(print_timing);
        }
        ClusterCommand::Timing { timing } => {
            let request = server.request(Method::PUT, "/v1/cluster/timing");
            let response = request.json(&json!({ "timing": timing })).await?;
            return response.print(print_timing);
        }
        ClusterCommand::ScheduleLimits(args) => return limits::run(&server, args).await,
        ClusterCommand::Drain { id, undo } => {
            let body = json!({ "node": id, "drain": !undo });
            change("/v1/cluster/drain", body).await?
        }
        ClusterCommand::Check => {
            let response = server
                .post("/v1/cluster/check")
                .extend_timeout(SCAN_TIMEOUT)
                .extend_timeout(JOB_TIMEOUT)
                .await?;
            let check = response.print_and_parse(print_check)?;
            let unrepaired = check.findings.iter().filter(|found| !found.mended).count();
            ensure!(
                unrepaired == 0,
                "{} could not be repaired",
                plural(unrepaired, "finding")
            );
            return Ok(());
        }
        ClusterCommand::Run { job } => {
            let path = api_path(["lifecycle", job.name()]);
            let response = server.post(path).extend_timeout(JOB_TIMEOUT).await?;
            return response.print(print_job_result);
        }
    };
    response.print(print_status)
}

/// Periodically prints the catch-up progress of a new node. A large state can take hours.
async fn report_catch_up(server: &ApiClient, id: u64) -> Infallible {
    loop {
        #[allow(clippy::disallowed_methods)]
        // Progress is polled over HTTP, so there is no event to wait for.
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let response = server.get("/v1/cluster").await;
        let Ok(cluster) = response.and_then(|response| response.parse::<ClusterDto>()) else {
            continue;
        };
        let applied = |id: u64| {
            let node = cluster.nodes.iter().find(|node| node.id == id)?;
            Some(node.last_applied)
        };
        match (applied(id), cluster.leader.and_then(applied)) {
            (Some(0), _) => print_note(&format!(
                "node {id} is receiving a snapshot; see its log for progress"
            )),
            (Some(node_index), Some(leader_index)) => {
                print_note(&format!(
                    "node {id} is at log index {node_index} of {leader_index}"
                ));
            }
            _ => {}
        }
    }
}

fn print_check(check: &CheckView) {
    for finding in &check.findings {
        let repaired = if finding.mended {
            "repaired"
        } else {
            "not repaired"
        };
        print_line(&format!("{} ({repaired})", cell(&finding.what)));
    }
    let CheckView {
        schedules,
        tasks,
        node,
        index,
        ..
    } = check;
    let findings = plural(check.findings.len(), "finding");
    let took = cell(&check.took_ms);
    let schedules = plural(schedules, "schedule");
    let tasks = plural(tasks, "task");
    print_line(&format!(
        "{findings} in {schedules} and {tasks} on node {node}, checked in {took} ms at log \
         index {index}"
    ));
}

fn print_job_result(run: &MaintenanceRunView) {
    let MaintenanceRunView {
        node,
        handled,
        examined,
        index,
        ..
    } = run;
    let duty = cell(&run.duty);
    let took = cell(&run.took_ms);
    let examined = plural(examined, "examined task");
    print_line(&format!(
        "{duty} on node {node}: {handled} of {examined} handled in {took} ms, at log index {index}"
    ));
}

fn print_timing(cluster: &ClusterDto) {
    print_line(
        cluster.timing.as_deref().unwrap_or(
            "each node uses its own raft.timing until the cluster is at feature level 9",
        ),
    );
}

fn print_status(cluster: &ClusterDto) {
    let leader = match cluster.leader {
        None => "no leader".to_owned(),
        Some(leader) => format!("leader {leader}"),
    };
    let term = cluster.term;
    let shards = &cluster.shards;
    let timing = cluster.timing.as_ref();
    let timing = timing.map_or(String::new(), |timing| format!(", {timing} timing"));
    print_line(&format!(
        "{leader}, term {term}, {}{timing}",
        plural(shards.total, "shard")
    ));
    if let Some(committed) = shards.progress.iter().map(|shard| shard.committed).min() {
        let open: u64 = shards.progress.iter().map(|shard| shard.open).sum();
        print_line(&format!(
            "{}; all tasks submitted up to log index {committed} have finished",
            plural(open, "unfinished task")
        ));
    }
    print_feature_level(cluster);
    if let Some(store) = &cluster.store {
        print_line(&format!(
            "store on node {}: {}",
            store.node,
            store.summary()
        ));
    }
    print_nodes(cluster);
    print_warnings(&cluster.nodes);
    if let Some(store) = cluster.store.as_ref().filter(|store| store.outgrows_disk) {
        print_line(&format!(
            "warning: the store is projected to outgrow the disk of node {}",
            store.node
        ));
    }
}

/// Prints the cluster's level. During an upgrade, also prints the highest that each node allows.
fn print_feature_level(cluster: &ClusterDto) {
    let level = cluster.feature_level;
    let mut line = format!("feature level {level}");
    let alive = cluster.nodes.iter().filter(|node| node.alive);
    if alive.clone().any(|node| node.feature_level > level) {
        let each = alive.map(|node| format!("node {} allows {}", node.id, node.feature_level));
        line += &format!("; {}", each.collect::<Vec<_>>().join(", "));
    }
    print_line(&line);
}

fn print_nodes(cluster: &ClusterDto) {
    let header = [
        "id",
        "role",
        "alive",
        "shards",
        "load",
        "http",
        "version",
        "last_applied",
        "checkpoint",
        "queue_age_ms",
        "clock_skew_ms",
        "peer",
    ];
    let row = |node: &NodeDto| {
        vec![
            cell(&node.id),
            cell(&node.role),
            cell(&node.alive),
            cell(&cluster.shards.owned.get(&node.id.to_string())),
            cell(&node.load),
            cell(&node.http),
            cell(&node.version),
            cell(&node.last_applied),
            cell(&node.checkpoint),
            cell(&node.queue_age_ms),
            cell(&node.clock_skew_ms),
            cell(&node.peer),
        ]
    };
    print_table(&header, cluster.nodes.iter().map(row));
}

fn print_warnings(nodes: &[NodeDto]) {
    for node in nodes {
        if let Some(problem) = &node.problem {
            print_line(&format!("warning: node {} {problem}", node.id));
        } else if let Some(reason) = &node.stalled {
            // An earlier release reports only stalls.
            print_line(&format!("warning: node {} is stalled: {reason}", node.id));
        }
    }
    let timings = nodes
        .iter()
        .filter_map(|node| Some((node.id, node.timing.as_deref()?)));
    let timings: Vec<_> = timings.collect();
    if timings.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        let each = timings
            .iter()
            .map(|(id, timing)| format!("node {id} uses {timing}"));
        let each = each.collect::<Vec<_>>().join(", ");
        print_line(&format!("warning: raft.timing differs: {each}"));
    }
}

/// Names each node that a receiver treats differently. The status is still useful if this fails.
async fn warn_of_refused_nodes(server: &ApiClient) {
    let response = server.get("/v1/targets").await;
    let Ok(Targets { mut holds, .. }) = response.and_then(|response| response.parse()) else {
        return;
    };

    holds.retain(|hold| hold.cause == DeliveryHold::NODE_REFUSED);
    holds.dedup_by_key(|hold| hold.node);
    for hold in holds {
        print_note(&format!("warning: {}", hold.explanation));
    }
}

fn print_targets(list: &Targets) {
    print_rows(
        &list.targets,
        &[
            ("target", |target| cell(&target.target)),
            ("breaker", |target| cell(&target.breaker)),
            ("queued", |target| cell(&target.queued)),
            ("in_flight", |target| cell(&target.in_flight)),
            ("limit", |target| cell(&target.places)),
            ("calls", |target| cell(&target.calls)),
            ("failed", |target| cell(&target.failed)),
            ("next_probe", |target| cell(&target.tried_again_in)),
        ],
    );
    print_note(&format!(
        "as seen by node {}; each node tracks only its own deliveries",
        list.node
    ));

    for hold in list.holds.iter().take(HOLDS_SHOWN_MAX) {
        print_note(&hold.explanation);
    }
    if list.holds.len() > HOLDS_SHOWN_MAX {
        let hidden = list.holds.len() - HOLDS_SHOWN_MAX;
        print_note(&format!("--json lists {hidden} more"));
    }
}
