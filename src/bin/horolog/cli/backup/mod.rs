//! `horolog backup`: saves and verifies backups, and restores them as a new cluster.

mod ordered_backlogs;
mod restore;
mod resume;
mod save;
mod save_offline;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use std::env::temp_dir;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

use super::client::{ApiClient, RemoteCommand};
use super::output::{plural, print_data, print_line, print_note};
use super::work_dir::WorkDir;
use horolog::node::backups::Place;
use horolog::state::{BackupHeader, BackupReader, RedbStore, State};

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Backs up everything acknowledged so far, from a running or a stopped node.
    ///
    /// The backup contains any credentials stored in tasks, so the file is readable only by its
    /// owner. An existing file is replaced once the new backup is complete.
    Save {
        /// Destination: a file, s3://BUCKET/NAME, or - for standard output.
        file: Place,
        /// Read this data directory of a stopped node instead of contacting a server. Works without
        /// a quorum, leaves the directory unchanged, and needs space for a copy of it in TMPDIR.
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        /// Proceed even if the node's log is missing, stale or corrupt. The backup then holds the
        /// last checkpoint plus the log up to its first unreadable entry, so acknowledged writes
        /// may be lost.
        #[arg(long, requires = "dir")]
        salvage: bool,
    },
    /// Checks that a backup is intact and summarises its contents.
    Check {
        /// A file, s3://BUCKET/NAME, or - for standard input.
        file: Place,
        /// Also rebuild the state and verify its hash. Needs space for a data directory in TMPDIR.
        #[arg(long)]
        deep: bool,
    },
    /// Restores a backup into the data directory of the first node of a new cluster.
    ///
    /// All applications and schedules stay paused until you run `horolog backup resume`.
    Restore(restore::RestoreArgs),
    /// Resumes the tasks and schedules of a restored cluster.
    Resume(resume::ResumeArgs),
}

/// Runs a `backup` subcommand, removing its temporary files on SIGINT or SIGTERM.
pub async fn run(args: RemoteCommand<BackupCommand>) -> Result<()> {
    horolog::log::fail_when_disk_is_full();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let received = tokio::select! {
        result = execute(args) => return result,
        _ = terminate.recv() => SignalKind::terminate(),
        _ = interrupt.recv() => SignalKind::interrupt(),
    };
    // Exit directly, because returning would wait for the command's threads, which may be blocked
    // on a pipe. Dropping the command has already removed its temporary files.
    std::process::exit(128 + received.as_raw_value())
}

async fn execute(RemoteCommand { verb, remote }: RemoteCommand<BackupCommand>) -> Result<()> {
    let json = remote.json;
    match verb {
        BackupCommand::Save {
            file, dir: None, ..
        } => save::from_server(&ApiClient::new(&remote)?, &file).await,
        BackupCommand::Save {
            file,
            dir: Some(dir),
            salvage,
        } => save::from_directory(&dir, &file, salvage, json).await,
        BackupCommand::Check { file, deep: false } => {
            print_contents(&spawn_blocking(move || check(open(&file)?)).await??, json)
        }
        BackupCommand::Check { file, deep: true } => {
            let scratch = scratch_dir("check")?;
            let store = scratch.path().join("state");
            print_contents(
                &spawn_blocking(move || check_deep(&file, &store)).await??,
                json,
            )
        }
        BackupCommand::Restore(args) => restore::run(&args, json).await,
        BackupCommand::Resume(args) => resume::run(&ApiClient::new(&remote)?, &args).await,
    }
}

/// Creates a temporary directory for a copy of the cluster state. Only the current user can access
/// it, because the state contains credentials.
fn scratch_dir(command: &str) -> Result<WorkDir> {
    WorkDir::private(&temp_dir(), command)
        .with_context(|| format!("cannot create a directory ({})", scratch_hint()))
}

fn scratch_hint() -> String {
    format!("working in TMPDIR, {}", temp_dir().display())
}

/// Returns true for `-`, which means standard input or output.
fn is_stdio(file: &Place) -> bool {
    *file == Place::File("-".into())
}

type BoxedBackupReader = BackupReader<Box<dyn Read + Send>>;

/// Opens a backup for reading. Blocks, so it must run on a blocking thread.
fn open(file: &Place) -> Result<BoxedBackupReader> {
    let open = || {
        if is_stdio(file) {
            Ok(Box::new(io::stdin()) as _)
        } else {
            Handle::current().block_on(file.read())
        }
    };
    open()
        .and_then(BackupReader::open)
        .with_context(|| file.to_string())
}

/// Reads a backup to the end, which verifies its integrity.
fn check(mut backup: BoxedBackupReader) -> Result<BackupHeader> {
    io::copy(&mut backup, &mut io::sink())?;
    Ok(backup.contents)
}

/// Rebuilds the state in a new store file and verifies its hash.
fn check_deep(file: &Place, store: &Path) -> Result<BackupHeader> {
    let mut backup = open(file)?;
    let context = || format!("cannot rebuild the state ({})", scratch_hint());
    let store = RedbStore::open(store).with_context(context)?;
    let (state, _) = State::restore(&mut backup, Box::new(store)).with_context(context)?;
    let found = state.hash().to_string();
    let expected = &backup.contents.state_hash;
    if found != *expected {
        bail!("state hash mismatch: computed {found}, but the backup records {expected}");
    }
    Ok(backup.contents)
}

fn print_contents(contents: &BackupHeader, json: bool) -> Result<()> {
    if json {
        print_data(&serde_json::to_string(contents)?);
        return Ok(());
    }
    let BackupHeader {
        version,
        cluster,
        index,
        at,
        tasks,
        state_hash,
        ..
    } = contents;
    let tasks = plural(tasks, "task");
    print_line(&format!("{tasks}, as of {at}; the backup is intact"));
    print_line(&format!(
        "cluster {cluster}, log index {index}, state hash {state_hash}, created by horolog \
         {version}"
    ));
    Ok(())
}
