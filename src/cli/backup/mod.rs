//! `backup`: saves what a running cluster has, checks that, and begins a new cluster with it.

mod offline;
mod restore;
mod resume;
mod save;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use std::env::temp_dir;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

use super::client::{Asked, Server};
use super::dev::Folder;
use super::output::{data, line, say};
use crate::node::backups::Place;
use crate::state::{Contents, RedbStore, State, Unpacked};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Saves everything that was acknowledged by now, from a running node or a stopped one.
    ///
    /// The file has the credentials that stand in tasks; only its owner may read it. A file of that name
    /// is replaced, once the new one is whole.
    Save {
        /// Where to: a file, s3://BUCKET/NAME, or - for standard output.
        file: Place,
        /// Read this data directory of a stopped node instead of asking a server. Works without a
        /// majority, leaves the directory unchanged, and needs space for a copy of it in TMPDIR.
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        /// Accept a missing, stale or corrupt log, and back up everything before the first
        /// unreadable entry that follows the checkpoint. Acknowledged writes may be lost.
        #[arg(long, requires = "dir")]
        salvage: bool,
    },
    /// Checks that a backup is whole, and shows what it has.
    Check {
        /// A file, s3://BUCKET/NAME, or - for standard input.
        file: Place,
        /// Also rebuild the state and verify its hash. Needs space for a data directory in TMPDIR.
        #[arg(long)]
        deep: bool,
    },
    /// Makes the data directory of the first node of a new cluster.
    ///
    /// Nothing of it runs before `horolog backup resume`: all its applications and schedules are paused.
    Restore(restore::RestoreArgs),
    /// Lets the tasks and schedules of a restored cluster run.
    Resume(resume::ResumeArgs),
}

/// Does what a `backup` line says.
pub async fn run(args: Asked<Verb>) -> Result<()> {
    crate::log::fail_when_disk_is_full();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let received = tokio::select! {
        result = execute(args) => return result,
        _ = terminate.recv() => SignalKind::terminate(),
        _ = interrupt.recv() => SignalKind::interrupt(),
    };
    // Dropping the command has removed its temporary files. Returning would wait for its threads,
    // which may be blocked on a pipe.
    std::process::exit(128 + received.as_raw_value())
}

async fn execute(Asked { verb, remote }: Asked<Verb>) -> Result<()> {
    let json = remote.json;
    match verb {
        Verb::Save {
            file, dir: None, ..
        } => save::from_server(&Server::new(&remote)?, &file).await,
        Verb::Save {
            file,
            dir: Some(dir),
            salvage,
        } => save::from_directory(&dir, &file, salvage, json).await,
        Verb::Check { file, deep: false } => {
            tell(&spawn_blocking(move || check(open(&file)?)).await??, json)
        }
        Verb::Check { file, deep: true } => {
            let scratch = scratch("check")?;
            let store = scratch.path().join("state");
            tell(
                &spawn_blocking(move || check_deep(&file, &store)).await??,
                json,
            )
        }
        Verb::Restore(args) => restore::run(&args, json).await,
        Verb::Resume(args) => resume::run(&Server::new(&remote)?, &args).await,
    }
}

/// A directory for a copy of the state, which contains credentials.
fn scratch(verb: &str) -> Result<Folder> {
    Folder::private(&temp_dir(), verb)
        .with_context(|| format!("cannot create a directory ({})", scratch_hint()))
}

fn scratch_hint() -> String {
    format!("working in TMPDIR, {}", temp_dir().display())
}

/// Standard input or output.
fn is_standard(file: &Place) -> bool {
    *file == Place::File("-".into())
}

type Packed = Unpacked<Box<dyn Read + Send>>;

/// For a thread that may wait.
fn open(file: &Place) -> Result<Packed> {
    let open = || match is_standard(file) {
        true => Ok(Box::new(io::stdin()) as _),
        false => Handle::current().block_on(file.read()),
    };
    open()
        .and_then(Unpacked::open)
        .with_context(|| file.to_string())
}

/// Reads all of it.
fn check(mut backup: Packed) -> Result<Contents> {
    io::copy(&mut backup, &mut io::sink())?;
    Ok(backup.contents)
}

/// Rebuilds the state in a new store file and verifies its hash.
fn check_deep(file: &Place, store: &Path) -> Result<Contents> {
    let mut backup = open(file)?;
    let context = || format!("cannot rebuild the state ({})", scratch_hint());
    let store = RedbStore::open(store).with_context(context)?;
    let (state, _) = State::restore(&mut backup, Box::new(store)).with_context(context)?;
    let (found, said) = (state.hash().to_string(), &backup.contents.state_hash);
    if found != *said {
        bail!("its state has the hash {found}, and should have {said}");
    }
    Ok(backup.contents)
}

fn tell(contents: &Contents, json: bool) -> Result<()> {
    if json {
        data(&serde_json::to_string(contents)?);
        return Ok(());
    }
    let Contents {
        version,
        cluster,
        index,
        at,
        tasks,
        state_hash,
        ..
    } = contents;
    line(&format!("{tasks} tasks, as of {at}; it is whole"));
    line(&format!(
        "cluster {cluster}, log index {index}, state hash {state_hash}, made by horolog {version}"
    ));
    Ok(())
}
