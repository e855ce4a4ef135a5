//! `horolog cluster`: status, membership changes, leadership transfer and maintenance jobs.

use anyhow::{Result, ensure};
use clap::{Subcommand, ValueEnum};
use http::Method;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Duration;

use super::certs::{self, CertsArgs};
use super::client::{ApiClient, RemoteCommand, api_path};
use super::output::{self, field_text, print_line, print_note};
use crate::model::Span;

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
        to: Option<u64>,
    },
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
    /// Runs a maintenance job now: on the contacted node, or on the leader if it is a leader job.
    Run {
        /// Maintenance job to run.
        duty: MaintenanceJobArg,
    },
}

/// A maintenance job that nodes normally run periodically.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum MaintenanceJobArg {
    /// Load the tasks that are due soon.
    Load,
    /// Redispatch due tasks that no node holds.
    Watchdog,
    /// Purge finished tasks whose retention has expired.
    Retire,
    /// Write the state to the store.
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
    let server = ApiClient::new(&args.remote)?;
    let change = |path: &str, body: Value| {
        server
            .post(path)
            .json(&body)
            .extend_timeout(MEMBERSHIP_TIMEOUT)
    };
    let response = match args.verb {
        // Writes local files and needs no server.
        ClusterCommand::Certs(certs) => return certs::run(&certs),
        ClusterCommand::Status => server.get("/v1/cluster").await?,
        ClusterCommand::Targets => {
            server.get("/v1/targets").await?.print(print_targets);
            return Ok(());
        }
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
        ClusterCommand::Drain { id, undo } => {
            let body = json!({ "node": id, "drain": !undo });
            change("/v1/cluster/drain", body).await?
        }
        ClusterCommand::Check => {
            let response = server
                .post("/v1/cluster/check")
                .extend_timeout(JOB_TIMEOUT)
                .await?;
            response.print(print_check);
            let findings = response.json["findings"].as_array();
            let unrepaired = findings.into_iter().flatten();
            let unrepaired = unrepaired
                .filter(|finding| finding["mended"] == false)
                .count();
            ensure!(
                unrepaired == 0,
                "{unrepaired} findings could not be repaired"
            );
            return Ok(());
        }
        ClusterCommand::Run { duty } => {
            let path = api_path(["lifecycle", duty.name()]);
            server
                .post(path)
                .extend_timeout(JOB_TIMEOUT)
                .await?
                .print(print_job_result);
            return Ok(());
        }
    };
    response.print(print_status);
    Ok(())
}

/// Periodically prints the catch-up progress of a new node. A large state can take hours.
async fn report_catch_up(server: &ApiClient, id: u64) -> Infallible {
    loop {
        #[allow(clippy::disallowed_methods)] // Polls over HTTP.
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let Ok(response) = server.get("/v1/cluster").await else {
            continue;
        };
        let applied = |id: &Value| {
            let nodes = response.json["nodes"].as_array()?;
            let node = nodes.iter().find(|node| node["id"] == *id)?;
            node["last_applied"].as_u64()
        };
        match (applied(&id.into()), applied(&response.json["leader"])) {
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

fn print_check(check: &Value) {
    let findings = check["findings"].as_array();
    for finding in findings.into_iter().flatten() {
        let repaired = match finding["mended"] == true {
            true => "repaired",
            false => "not repaired",
        };
        print_line(&format!("{} ({repaired})", field_text(finding, "what")));
    }
    let count = findings.map_or(0, Vec::len);
    let fields = ["schedules", "tasks", "node", "took_ms", "index"];
    let [schedules, tasks, node, took, index] = fields.map(|name| field_text(check, name));
    print_line(&format!(
        "{count} findings in {schedules} schedules and {tasks} tasks on node {node}, checked in \
         {took} ms at log index {index}"
    ));
}

fn print_job_result(run: &Value) {
    let fields = ["duty", "node", "handled", "examined", "took_ms", "index"];
    let [duty, node, handled, examined, took, index] = fields.map(|name| field_text(run, name));
    print_line(&format!(
        "{duty} on node {node}: {handled} of {examined} examined tasks handled in {took} ms, at log \
         index {index}"
    ));
}

fn print_status(cluster: &Value) {
    let leader = match &cluster["leader"] {
        Value::Null => "no leader".to_owned(),
        leader => format!("leader {leader}"),
    };
    let shards = field_text(&cluster["shards"], "total");
    print_line(&format!(
        "{leader}, term {}, {shards} shards",
        cluster["term"]
    ));
    let progress = cluster["shards"]["progress"].as_array();
    let number = |name: &'static str| {
        let shards = progress.into_iter().flatten();
        shards.filter_map(move |shard| shard[name].as_u64())
    };
    if let Some(committed) = number("committed").min() {
        let open = number("open").sum::<u64>();
        print_line(&format!(
            "{open} tasks open, none up to log index {committed}"
        ));
    }
    let columns = [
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
    let owned = &cluster["shards"]["owned"];
    let cell = |node: &Value, name: &str| match name {
        "shards" => field_text(owned, &field_text(node, "id")),
        name => field_text(node, name),
    };
    let row = |node| columns.iter().map(|name| cell(node, name)).collect();
    let nodes = cluster["nodes"].as_array().into_iter().flatten();
    output::print_table(&columns, nodes.clone().map(row));
    for node in nodes.clone() {
        if let Some(reason) = node["stalled"].as_str() {
            print_line(&format!(
                "warning: node {} is stalled: {reason}",
                node["id"]
            ));
        }
    }
    let timings = nodes.filter_map(|node| Some((&node["id"], node["timing"].as_str()?)));
    let timings: Vec<_> = timings.collect();
    if timings.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        let each = timings
            .iter()
            .map(|(id, timing)| format!("node {id} uses {timing}"));
        let each = each.collect::<Vec<_>>().join(", ");
        print_line(&format!("warning: raft.timing differs: {each}"));
    }
}

fn print_targets(response: &Value) {
    let columns = [
        "target",
        "breaker",
        "queued",
        "in_flight",
        "places",
        "calls",
        "failed",
        "tried_again_in",
    ];
    output::print_rows(&response["targets"], &columns);
    print_note(&format!(
        "as seen by node {}; each node tracks only its own deliveries",
        field_text(response, "node")
    ));
}
