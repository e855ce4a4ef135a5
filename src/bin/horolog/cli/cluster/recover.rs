//! `horolog recover`: forms a new cluster from one surviving node after the quorum is permanently
//! lost.

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use std::path::PathBuf;

use crate::cli::log::StoppedNode;
use crate::cli::output::{print_line, print_note};
use horolog::model::Clock as _;
use horolog::node::SystemClock;
use horolog::raft::{force_single_node, inspect_survivor};

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Data directory of the surviving node, which must be stopped.
    dir: PathBuf,
    /// Perform the recovery, accepting that acknowledged data may be lost.
    #[arg(long)]
    accept_loss: bool,
}

/// Runs the `recover` command.
///
/// # Errors
/// Fails if the directory cannot be read or written, or if `--accept-loss` is missing.
pub fn run(args: &RecoverArgs) -> Result<()> {
    horolog::log::fail_when_disk_is_full();
    let node = StoppedNode::open(&args.dir)?;
    node.check()?;
    let log = node.log.context("cannot open the log")?;
    let failed = |e: Box<dyn std::error::Error + Send + Sync>| anyhow!(e);
    let survivor = inspect_survivor(&args.dir, &node.identity, &log).map_err(failed)?;
    let id = node.identity.node;
    let others: Vec<String> = survivor
        .members
        .iter()
        .filter(|(other, _)| **other != id)
        .map(|(other, peer)| format!("{other} ({peer})"))
        .collect();
    print_line(&format!(
        "node {id}: log index {}, term {}; other members: {}",
        survivor.last.index,
        survivor.last.term,
        if others.is_empty() {
            "none".into()
        } else {
            others.join(", ")
        }
    ));
    if others.is_empty() {
        bail!(
            "node {id} is the only member of its cluster, so it needs no recovery: start it \
             normally"
        );
    }
    print_note(&format!(
        "\n\
         !!  Use this only when a majority of the nodes is lost for good. If enough of them can come\n\
         !!  back with their data directories, start them instead: then nothing is lost.\n\
         !!\n\
         !!  Node {id} becomes a cluster of its own, with the data in its log. Acknowledged data that\n\
         !!  has not reached this node is LOST, and tasks that other nodes have run since then run\n\
         !!  AGAIN. If there are several survivors, choose the one with the highest term, and among\n\
         !!  these the one with the highest log index.\n\
         !!\n\
         !!  The other nodes must never start again with their data directories. Stop them, move their\n\
         !!  directories away, and let new nodes join with new ids.\n"
    ));
    if !args.accept_loss {
        bail!("nothing was changed; pass --accept-loss to proceed");
    }
    let now = SystemClock::default().wall();
    force_single_node(&args.dir, &node.identity, &log, &survivor, now).map_err(failed)?;
    print_line(&format!(
        "node {id} is now a single-node cluster: start it, then add new nodes with --join"
    ));
    Ok(())
}
