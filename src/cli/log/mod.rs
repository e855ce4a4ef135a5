//! `log`: reads and checks the data directory of a stopped node.

mod convert;
mod export;
mod payload;
mod verify;

pub use export::lines;

use anyhow::{Context, Result, anyhow, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::{Path, PathBuf};

use super::output::{data, line};
use crate::log::{
    Bounds, DirLock, EngineKind, Entry, Identity, LogFault, LogStore, check_directory,
    fail_when_disk_is_full,
};
use crate::raft::check_consistency;
use crate::state::{RedbStore, State};

/// About how many bytes of entries are read at once.
const PIECE_BYTES: usize = 8 << 20;

#[derive(Debug, Args)]
pub struct LogArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Shows which node the directory belongs to, the range of its log, and its last checkpoint.
    Show {
        #[command(flatten)]
        of: Directory,
    },
    /// Prints the events in the log as lines of JSON.
    ///
    /// Bodies, parameters and answers are replaced by their length, so that the output can go into
    /// a report.
    Export {
        #[command(flatten)]
        of: Directory,
        /// Print the histories in the store instead, up to its last checkpoint; they include
        /// deleted tasks.
        #[arg(long, conflicts_with_all = ["from", "to"])]
        history: bool,
        /// First log index to print.
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        /// Last log index to print.
        #[arg(long, value_name = "INDEX", default_value_t = u64::MAX)]
        to: u64,
        /// Print bodies, headers (without credentials), parameters and answers, too.
        #[arg(long)]
        with_payloads: bool,
    },
    /// Moves the log into the file of another engine.
    ///
    /// Set `log.engine` to the same, or leave it out.
    Convert {
        #[command(flatten)]
        of: Directory,
        #[arg(long, value_enum, default_value = "append")]
        engine: Engine,
    },
    /// Checks every file of the directory, and shows what is wrong.
    ///
    /// The exit status is 1 if something is wrong.
    Verify {
        #[command(flatten)]
        of: Directory,
    },
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Engine {
    Append,
    Redb,
    /// Only in a build with that feature.
    Sled,
}

/// `DIR`, or `--data DIR`.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Directory {
    /// Data directory of a stopped node.
    dir: Option<PathBuf>,
    /// The same as the argument.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl Directory {
    fn path(&self) -> &Path {
        let given = self.dir.as_deref().or(self.data.as_deref());
        given.unwrap_or(Path::new("."))
    }
}

/// Does what a `log` line says.
///
/// # Errors
/// The directory cannot be read, or something in it is wrong.
pub fn run(args: &LogArgs) -> Result<()> {
    fail_when_disk_is_full();
    match &args.verb {
        Verb::Show { of } => show(of.path()),
        Verb::Export {
            of, history: true, ..
        } => export::history(&Stopped::open(of.path())?),
        Verb::Export {
            of,
            from,
            to,
            with_payloads,
            ..
        } => {
            let node = Stopped::open(of.path())?;
            let log = node.log.context("the log cannot be opened")?;
            export::log(&log, *from, to.saturating_add(1), *with_payloads)
        }
        Verb::Convert { of, engine } => {
            let engine = match engine {
                Engine::Append => EngineKind::Append,
                Engine::Redb => EngineKind::Redb,
                Engine::Sled => EngineKind::Sled,
            };
            convert::convert(of.path(), engine)
        }
        Verb::Verify { of } => {
            let findings = verify::verify(&Stopped::open(of.path())?);
            findings.iter().for_each(|finding| line(finding));
            match findings.len() {
                0 => Ok(()),
                n => bail!("{}: {n} findings", of.path().display()),
            }
        }
    }
}

/// A directory that no node uses.
pub(super) struct Stopped {
    dir: PathBuf,
    pub(super) identity: Identity,
    pub(super) log: Result<LogStore, LogFault>,
    _lock: DirLock,
}

impl Stopped {
    pub(super) fn open(dir: &Path) -> Result<Stopped> {
        let Some(engine) = EngineKind::found(dir) else {
            check_directory(dir)?;
            bail!(
                "{} is no node's data directory: it has no log",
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
        let identity = identity.context("the directory does not say which node it belongs to")?;
        Ok(Stopped {
            dir: dir.to_owned(),
            identity,
            log: LogStore::open(dir, engine),
            _lock: lock,
        })
    }
}

impl Stopped {
    /// Checks that identity, log and checkpoint fit together, as a starting node does.
    pub(super) fn check(&self) -> Result<()> {
        check_directory(&self.dir)?;
        let log = self
            .log
            .as_ref()
            .map_err(|fault| anyhow!("the log cannot be opened: {fault}"))?;
        let store = self.store();
        let checkpoint = match store.exists() {
            true => State::open(Box::new(RedbStore::open(&store)?))?.1,
            false => Vec::new(),
        };
        Ok(check_consistency(&self.identity, log, &checkpoint)?)
    }

    fn store(&self) -> PathBuf {
        self.dir.join("state").join("state.redb")
    }
}

fn first_index(bounds: &Bounds) -> u64 {
    bounds.purged.map_or(0, |purged| purged.index + 1)
}

fn show(dir: &Path) -> Result<()> {
    let node = Stopped::open(dir)?;
    let store = node.store();
    let log = node.log.context("the log cannot be opened")?;
    let (bounds, status) = (log.bounds(), log.status());
    let index = |at: Option<crate::log::Position>| at.map(|at| at.index);
    let shown = json!({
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
        "checkpoint": checkpoint(&store)?,
    });
    data(&serde_json::to_string_pretty(&shown)?);
    Ok(())
}

/// The last checkpoint of the store, and the progress of each shard at that point; null if there is
/// none.
fn checkpoint(store: &Path) -> Result<serde_json::Value> {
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

/// Reads the entries `from..end`, a piece at a time.
fn walk(
    log: &LogStore,
    from: u64,
    end: u64,
    each: &mut dyn FnMut(Entry) -> Result<()>,
) -> Result<()> {
    let mut next = from.max(first_index(&log.bounds()));
    while next < end {
        let entries = log.read(next..end, PIECE_BYTES)?;
        let Some(last) = entries.last() else {
            return Ok(());
        };
        next = last.at.index + 1;
        entries.into_iter().try_for_each(&mut *each)?;
    }
    Ok(())
}
