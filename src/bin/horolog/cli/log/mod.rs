//! `horolog log`: inspects and verifies the data directory of a stopped node.

mod convert;
mod export;
mod redact;
mod verify;

use anyhow::{Context, Result, anyhow, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::{Path, PathBuf};

use super::output::{plural, print_data, print_line};
use horolog::log::{
    DirLock, EngineKind, Entry, Identity, LogBounds, LogFault, LogStore, check_directory,
    fail_when_disk_is_full,
};
use horolog::raft::check_consistency;
use horolog::state::{RedbStore, State};

/// Approximate number of bytes of entries read at a time.
const READ_CHUNK_BYTES: usize = 8 << 20;

#[derive(Debug, Args)]
pub struct LogArgs {
    #[command(subcommand)]
    verb: LogCommand,
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    /// Shows the directory's node identity, log range and last checkpoint.
    #[command(alias = "show")]
    Get {
        #[command(flatten)]
        of: DataDirArg,
    },
    /// Prints the events in the log as JSON lines.
    ///
    /// Bodies, parameters and responses are replaced by their length, so that the output can be
    /// attached to a bug report.
    Export {
        #[command(flatten)]
        of: DataDirArg,
        /// Print the task histories in the store instead, up to its last checkpoint. Includes
        /// purged tasks.
        #[arg(long, conflicts_with_all = ["from", "to"])]
        history: bool,
        /// First log index to print.
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        /// Last log index to print.
        #[arg(long, value_name = "INDEX", default_value_t = u64::MAX)]
        to: u64,
        /// Also print bodies, headers (without credentials), parameters and responses.
        #[arg(long)]
        with_payloads: bool,
    },
    /// Converts the log to another storage engine.
    ///
    /// Afterwards, set `log.engine` to the new engine or leave it unset.
    Convert {
        #[command(flatten)]
        of: DataDirArg,
        #[arg(long, value_enum, default_value = "append")]
        engine: EngineArg,
    },
    /// Verifies every file in the directory and lists the problems found.
    ///
    /// The exit status is 1 if there are any.
    Verify {
        #[command(flatten)]
        of: DataDirArg,
    },
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum EngineArg {
    Append,
    Redb,
    /// Requires a build with the `sled` feature.
    Sled,
}

/// The data directory, given as `DIR` or as `--data DIR`.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct DataDirArg {
    /// Data directory of a stopped node.
    dir: Option<PathBuf>,
    /// Alternative to the DIR argument.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl DataDirArg {
    fn path(&self) -> &Path {
        let given = self.dir.as_deref().or(self.data.as_deref());
        given.unwrap_or(Path::new("."))
    }
}

/// Runs a `log` subcommand.
///
/// # Errors
/// Fails if the directory cannot be read or fails verification.
pub fn run(args: &LogArgs) -> Result<()> {
    fail_when_disk_is_full();
    match &args.verb {
        LogCommand::Get { of } => print_summary(of.path()),
        LogCommand::Export {
            of, history: true, ..
        } => export::export_history(&StoppedNode::open(of.path())?),
        LogCommand::Export {
            of,
            from,
            to,
            with_payloads,
            ..
        } => {
            let node = StoppedNode::open(of.path())?;
            let log = node.log.context("cannot open the log")?;
            export::export_log(&log, *from, to.saturating_add(1), *with_payloads)
        }
        LogCommand::Convert { of, engine } => {
            let engine = match engine {
                EngineArg::Append => EngineKind::Append,
                EngineArg::Redb => EngineKind::Redb,
                EngineArg::Sled => EngineKind::Sled,
            };
            convert::convert(of.path(), engine)
        }
        LogCommand::Verify { of } => {
            let findings = verify::verify(&StoppedNode::open(of.path())?);
            findings.iter().for_each(|finding| print_line(finding));
            match findings.len() {
                0 => Ok(()),
                n => bail!("{}: {}", of.path().display(), plural(n, "finding")),
            }
        }
    }
}

/// The locked data directory of a stopped node.
pub(super) struct StoppedNode {
    dir: PathBuf,
    pub(super) identity: Identity,
    pub(super) log: Result<LogStore, LogFault>,
    _lock: DirLock,
}

impl StoppedNode {
    pub(super) fn open(dir: &Path) -> Result<StoppedNode> {
        let Some(engine) = EngineKind::found(dir) else {
            check_directory(dir)?;
            bail!(
                "{} is not a node's data directory: it has no log",
                dir.display()
            );
        };
        let lock = DirLock::acquire(dir).map_err(|fault| {
            let advice = match fault {
                LogFault::InUse { .. } => "stop the node first",
                _ => "this command needs a writable directory; run it on a copy",
            };
            anyhow!(fault).context(advice)
        })?;
        let identity = Identity::load(dir)?;
        let identity = identity.context("the directory has no node identity")?;
        Ok(StoppedNode {
            dir: dir.to_owned(),
            identity,
            log: LogStore::open(dir, engine),
            _lock: lock,
        })
    }
}

impl StoppedNode {
    /// Checks that the node's identity file, log and checkpoint are consistent with each other, as
    /// a node does at startup.
    pub(super) fn check(&self) -> Result<()> {
        check_directory(&self.dir)?;
        let log = self
            .log
            .as_ref()
            .map_err(|fault| anyhow!("cannot open the log: {fault}"))?;
        let store = self.store_path();
        let checkpoint = if store.exists() {
            State::open(Box::new(RedbStore::open(&store)?))?.1
        } else {
            Vec::new()
        };
        Ok(check_consistency(&self.identity, log, &checkpoint)?)
    }

    fn store_path(&self) -> PathBuf {
        self.dir.join("state").join("state.redb")
    }
}

fn first_index(bounds: &LogBounds) -> u64 {
    bounds.purged.map_or(0, |purged| purged.index + 1)
}

fn print_summary(dir: &Path) -> Result<()> {
    let node = StoppedNode::open(dir)?;
    let store = node.store_path();
    let log = node.log.context("cannot open the log")?;
    let bounds = log.bounds();
    let status = log.status();
    let index = |at: Option<horolog::log::LogPosition>| at.map(|at| at.index);
    let summary = json!({
        "node": node.identity.node,
        "cluster": format!("{:032x}", node.identity.cluster),
        "incarnation": format!("{:032x}", node.identity.incarnation),
        "boot": node.identity.boot,
        "engine": status.engine,
        "durability": status.durability,
        "entries": status.entries,
        "bytes": status.bytes,
        "purged": index(bounds.purged),
        "last": index(bounds.last),
        "committed": index(log.committed()),
        "checkpoint": checkpoint_summary(&store)?,
    });
    print_data(&serde_json::to_string_pretty(&summary)?);
    Ok(())
}

/// Returns the store's last checkpoint with each shard's progress, or null if there is none.
fn checkpoint_summary(store: &Path) -> Result<serde_json::Value> {
    if !store.exists() {
        return Ok(serde_json::Value::Null);
    }
    let (state, _) = State::open(Box::new(RedbStore::open(store)?))?;
    let shards = state.progress().map(|(shard, progress)| {
        json!({ "shard": shard.0, "open": progress.open, "committed": progress.position })
    });
    let shards: Vec<_> = shards.collect();
    Ok(match state.applied() {
        0 => serde_json::Value::Null,
        index => json!({ "index": index, "shards": shards }),
    })
}

/// Calls `visit` for each entry in `from..end`, reading in chunks.
fn for_each_entry(
    log: &LogStore,
    from: u64,
    end: u64,
    visit: &mut dyn FnMut(Entry) -> Result<()>,
) -> Result<()> {
    let mut next = from.max(first_index(&log.bounds()));
    while next < end {
        let entries = log.read(next..end, READ_CHUNK_BYTES)?;
        let Some(last) = entries.last() else {
            return Ok(());
        };
        next = last.at.index + 1;
        entries.into_iter().try_for_each(&mut *visit)?;
    }
    Ok(())
}
