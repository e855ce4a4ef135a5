//! `cluster …`: the nodes and their shards, changes of the members and the leader, and regular
//! duties run by hand.

use anyhow::{Result, ensure};
use clap::{Subcommand, ValueEnum};
use http::Method;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Duration;

use super::certs::{self, CertsArgs};
use super::client::{Asked, Server, path};
use super::output::{self, line, say, text};
use crate::model::Span;

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Shows the leader, the nodes and their shards.
    Status,
    /// Shows the targets that the asked node calls: breaker, queue, calls under way.
    Targets,
    /// Adds a node that runs and waits to be added.
    Add {
        /// Id of the new node.
        id: u64,
        /// Its peer address, HOST:PORT.
        peer: String,
        /// Keep it a learner: it has all data and never votes.
        #[arg(long)]
        learner: bool,
    },
    /// Removes a node for good: it cannot come back with its data directory.
    Remove {
        /// Id of the node.
        id: u64,
    },
    /// Adds a node and, once it has caught up, removes another one in the same step.
    Replace {
        /// Id of the node to remove; it may be dead.
        old: u64,
        /// Id of the new node, which runs and waits to be added.
        id: u64,
        /// Peer address of the new node, HOST:PORT.
        peer: String,
    },
    /// Makes another voter the leader.
    Lead {
        /// Id of the node; by default the fittest.
        to: Option<u64>,
    },
    /// Creates certificates for TLS between nodes, signed by a CA of your own.
    ///
    /// Existing files stay: with more --nodes than before, only the missing certificates are
    /// created, signed by the same CA.
    Certs(CertsArgs),
    /// Moves the shards of a node to the others; it gets none until it starts again.
    Drain {
        /// Id of the node.
        id: u64,
        /// Let the node have shards again.
        #[arg(long)]
        undo: bool,
    },
    /// Checks that schedules, their runs and the waiting tasks agree, and repairs what it can.
    ///
    /// The exit status is 1 if something could not be repaired.
    Check,
    /// Runs a regular duty now, on the asked node or, for a duty of the leader, on the leader.
    Run {
        /// What to run.
        duty: Duty,
    },
}

/// What a node otherwise does at regular intervals.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Duty {
    /// Load the tasks that are due soon.
    Load,
    /// Hand out again due tasks that no node holds.
    Watchdog,
    /// Delete finished tasks whose retention is over.
    Retire,
    /// Write the state to the store.
    Checkpoint,
}

impl Duty {
    fn name(self) -> &'static str {
        match self {
            Duty::Load => "load",
            Duty::Watchdog => "watchdog",
            Duty::Retire => "retire",
            Duty::Checkpoint => "checkpoint",
        }
    }
}

/// How much longer than another request a duty may take.
pub const RUN: Span = Span::minutes(3);
/// The same for a change of the members.
const CHANGE: Span = Span::minutes(6);
/// The same for a new node that catches up; the server ends it sooner when that node is gone.
const CATCH_UP: Span = Span::hours(48);
/// How often the progress of such a node is told.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Does what a `cluster` line says.
pub async fn run(args: Asked<Verb>) -> Result<()> {
    let server = Server::new(&args.remote)?;
    let change = |path: &str, body: Value| server.post(path).json(&body).wait(CHANGE);
    let answer = match args.verb {
        // Writes files here, and asks no server.
        Verb::Certs(certs) => return certs::run(&certs),
        Verb::Status => server.get("/v1/cluster").await?,
        Verb::Targets => {
            server.get("/v1/targets").await?.show(targets);
            return Ok(());
        }
        Verb::Add { id, peer, learner } => {
            let body = json!({ "id": id, "peer": peer, "promote": !learner });
            change("/v1/cluster/nodes", body).await?
        }
        Verb::Remove { id } => {
            let path = format!("/v1/cluster/nodes/{id}");
            server.request(Method::DELETE, path).wait(CHANGE).await?
        }
        Verb::Replace { old, id, peer } => {
            let path = format!("/v1/cluster/nodes/{old}/replace");
            let body = json!({ "id": id, "peer": peer });
            let replaced = server.post(path).json(&body).wait(CATCH_UP);
            tokio::select! {
                answer = replaced => answer?,
                never = tell(&server, id) => match never {},
            }
        }
        Verb::Lead { to } => change("/v1/cluster/lead", json!({ "node": to })).await?,
        Verb::Drain { id, undo } => {
            let body = json!({ "node": id, "drain": !undo });
            change("/v1/cluster/drain", body).await?
        }
        Verb::Check => {
            let answer = server.post("/v1/cluster/check").wait(RUN).await?;
            answer.show(checked);
            let findings = answer.json["findings"].as_array();
            let left = findings.into_iter().flatten();
            let left = left.filter(|finding| finding["mended"] == false).count();
            ensure!(left == 0, "{left} findings could not be repaired");
            return Ok(());
        }
        Verb::Run { duty } => {
            let path = path(["lifecycle", duty.name()]);
            server.post(path).wait(RUN).await?.show(ran);
            return Ok(());
        }
    };
    answer.show(status);
    Ok(())
}

/// Tells how far a new node has caught up: a large state may take hours.
async fn tell(server: &Server, id: u64) -> Infallible {
    loop {
        #[allow(clippy::disallowed_methods)] // Asked over HTTP, nothing wakes us.
        tokio::time::sleep(TELL_EVERY).await;
        let Ok(answer) = server.get("/v1/cluster").await else {
            continue;
        };
        let applied = |id: &Value| {
            let nodes = answer.json["nodes"].as_array()?;
            let node = nodes.iter().find(|node| node["id"] == *id)?;
            node["last_applied"].as_u64()
        };
        match (applied(&id.into()), applied(&answer.json["leader"])) {
            (Some(0), _) => say(&format!(
                "node {id} receives the state; its log shows the progress"
            )),
            (Some(theirs), Some(all)) => {
                say(&format!("node {id} is at log index {theirs} of {all}"));
            }
            _ => {}
        }
    }
}

fn checked(check: &Value) {
    let findings = check["findings"].as_array();
    for finding in findings.into_iter().flatten() {
        let repaired = match finding["mended"] == true {
            true => "repaired",
            false => "not repaired",
        };
        line(&format!("{} ({repaired})", text(finding, "what")));
    }
    let count = findings.map_or(0, Vec::len);
    let members = ["schedules", "tasks", "node", "took_ms", "index"];
    let [schedules, tasks, node, took, index] = members.map(|name| text(check, name));
    line(&format!(
        "{count} findings in {schedules} schedules and {tasks} tasks on node {node}, checked in \
         {took} ms at log index {index}"
    ));
}

fn ran(run: &Value) {
    let members = ["duty", "node", "handled", "examined", "took_ms", "index"];
    let [duty, node, handled, examined, took, index] = members.map(|name| text(run, name));
    line(&format!(
        "{duty} on node {node}: {handled} of {examined} examined tasks handled in {took} ms, at log \
         index {index}"
    ));
}

fn status(cluster: &Value) {
    let leader = match &cluster["leader"] {
        Value::Null => "no leader".to_owned(),
        leader => format!("leader {leader}"),
    };
    let shards = text(&cluster["shards"], "total");
    line(&format!(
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
        line(&format!(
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
        "shards" => text(owned, &text(node, "id")),
        name => text(node, name),
    };
    let row = |node| columns.iter().map(|name| cell(node, name)).collect();
    let nodes = cluster["nodes"].as_array().into_iter().flatten();
    output::table(&columns, nodes.clone().map(row));
    for node in nodes.clone() {
        if let Some(reason) = node["stalled"].as_str() {
            line(&format!(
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
        line(&format!("warning: raft.timing differs: {each}"));
    }
}

fn targets(answer: &Value) {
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
    output::rows(&answer["targets"], &columns);
    say(&format!(
        "as seen by node {}; each node judges by its own calls",
        text(answer, "node")
    ));
}
