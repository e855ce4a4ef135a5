//! `recover`: a new cluster from one survivor, when a majority of the nodes is lost for good.

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use std::path::PathBuf;

use super::log::Stopped;
use super::output::{line, say};
use crate::raft::{go_on_alone, standing};

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Data directory of the survivor; the node must be stopped.
    dir: PathBuf,
    /// Do it, and accept that acknowledged data may be lost.
    #[arg(long)]
    accept_loss: bool,
}

/// Does what a `recover` line says.
///
/// # Errors
/// The directory cannot be read or written; or nothing was done because the loss is not accepted.
pub fn run(args: &RecoverArgs) -> Result<()> {
    crate::log::fail_when_disk_is_full();
    let node = Stopped::open(&args.dir)?;
    node.check()?;
    let log = node.log.context("the log cannot be opened")?;
    let failed = |e: Box<dyn std::error::Error + Send + Sync>| anyhow!(e);
    let stands = standing(&args.dir, &node.identity, &log).map_err(failed)?;
    let id = node.identity.node;
    let others: Vec<String> = stands
        .members
        .iter()
        .filter(|(other, _)| **other != id)
        .map(|(other, peer)| format!("{other} ({peer})"))
        .collect();
    line(&format!(
        "node {id}: log index {}, term {}; the other members: {}",
        stands.last.index,
        stands.last.term,
        match others.is_empty() {
            true => "none".into(),
            false => others.join(", "),
        }
    ));
    if others.is_empty() {
        bail!("node {id} is the only member of its cluster: just start it");
    }
    say(&format!(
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
        bail!("nothing was changed; say --accept-loss to do it");
    }
    go_on_alone(&args.dir, &node.identity, &log, &stands).map_err(failed)?;
    line(&format!(
        "node {id} is a cluster of its own now: start it, and let new nodes join with --join"
    ));
    Ok(())
}
