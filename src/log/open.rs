//! Opens the log in a data directory: selects the storage engine and detects missing files.
//!
//! A node creates its files in a fixed order: the identity file, the log, the high-water mark files
//! (which detect lost writes), the change feed and the state store. Then it adds the cluster id to
//! the identity file. A crash during the first start leaves only the first few of these. So if a
//! later file exists but the identity file or the log does not, files were lost.

use std::fs;
use std::path::Path;

use super::disk::{HighWaterMark, Identity, atomic};
use super::engine::{AppendEngine, Engine, EngineFrame, EngineKind, RedbEngine};
use super::error::LogFault;
use super::format::LogHead;
use super::store::LogStore;

/// Paths in the data directory that are created only after the log. If one exists without a log,
/// the log was lost.
const DERIVED_PATHS: [&str; 2] = ["state/state.redb", "feed"];

/// Checks that a data directory is either new, or has an up-to-date identity file and a log.
/// Returns the node's identity, if there is one, and changes nothing.
///
/// # Errors
/// The identity file is missing, corrupt or stale, or the log is missing.
pub fn check_directory(dir: &Path) -> Result<Option<Identity>, LogFault> {
    let mut later_files = HighWaterMark::FILES.into_iter().chain(DERIVED_PATHS);
    let later_file = later_files.find(|name| holds_data(&dir.join(name)));
    let Some(identity) = Identity::load(dir)? else {
        return match later_file {
            Some(name) => Err(LogFault::NoIdentity {
                dir: dir.to_owned(),
                reason: format!("identity and log are missing, but {name} exists"),
            }),
            None => Ok(None),
        };
    };
    let corrupt = |reason: &str| {
        Err(LogFault::corrupt(
            format!("the data directory {}", dir.display()),
            reason,
        ))
    };
    if EngineKind::found(dir).is_none() && (identity.cluster != 0 || later_file.is_some()) {
        return corrupt("its log is missing, and with it the node's vote and acknowledged writes");
    }
    // The identity file counts the node's starts. If its count is below the one in the high-water
    // mark files, it is an old copy. Reusing a start number would make the node repeat the
    // deliveries of that earlier start.
    if identity.boot < HighWaterMark::last_boot(dir) {
        return corrupt("its identity file is an older copy: a later start has written to the log");
    }
    Ok(Some(identity))
}

/// Returns whether `path` is a file or a folder that contains a file. An empty mount point does not
/// count.
fn holds_data(path: &Path) -> bool {
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    path.is_file() || entries.any(|entry| entry.path().is_file())
}

impl LogStore {
    /// Opens or creates the log in `dir`, and starts its writer thread.
    ///
    /// # Errors
    /// The log is in use, was written by another engine, or is corrupt or stale.
    pub fn open(dir: &Path, engine: EngineKind) -> Result<LogStore, LogFault> {
        LogStore::open_threaded(open_engine(dir, engine)?, |head| {
            HighWaterMark::open(dir, head, None).map(Some)
        })
    }

    /// Like [`LogStore::open`], for a node that is starting for the `boot`th time and whose
    /// directory has passed [`check_directory`].
    pub fn open_for_boot(dir: &Path, engine: EngineKind, boot: u64) -> Result<LogStore, LogFault> {
        LogStore::open_threaded(open_engine(dir, engine)?, |head| {
            HighWaterMark::open(dir, head, Some(boot)).map(Some)
        })
    }

    /// Creates an empty log in a new folder, to [replace](LogStore::replace) this one. The new log
    /// continues this log's numbering of writes. The high-water mark files, which detect lost
    /// writes by that number, therefore stay valid for both logs.
    pub fn successor(&self, folder: &Path, engine: EngineKind) -> Result<LogStore, LogFault> {
        let engine = open_engine(folder, engine)?;
        let head = LogHead {
            frame: self.frame(),
            ..LogHead::default()
        };
        let frame = EngineFrame {
            ops: Vec::new(),
            head: head.encode(),
        };
        engine
            .write(&frame)
            .map_err(|source| atomic::io_fault("writing to", folder, source))?;
        LogStore::with_engine(engine)
    }

    /// Replaces the log in `dir` with the one in `successor_dir`, which must be closed.
    ///
    /// # Errors
    /// A file cannot be renamed or removed.
    pub fn replace(dir: &Path, successor_dir: &Path) -> Result<(), LogFault> {
        let Some(new) = EngineKind::found(successor_dir) else {
            return Err(LogFault::corrupt("the new log", "it does not exist"));
        };
        // An interrupted conversion to another storage engine may have left a second log. It is
        // stale by now, so remove it.
        remove_logs_except(dir, EngineKind::found(dir))?;
        let to = dir.join(new.file());
        fs::rename(successor_dir.join(new.file()), &to)
            .map_err(|source| atomic::io_fault("renaming to", &to, source))?;
        atomic::sync_folder(dir)?;
        fs::remove_dir_all(successor_dir)
            .map_err(|source| atomic::io_fault("removing", successor_dir, source))?;
        remove_logs_except(dir, Some(new))
    }
}

fn remove_logs_except(dir: &Path, kept: Option<EngineKind>) -> Result<(), LogFault> {
    for (engine, file) in EngineKind::FILES {
        if Some(engine) == kept {
            continue;
        }
        let path = dir.join(file);
        if path.is_dir() {
            fs::remove_dir_all(&path).map_err(|e| atomic::io_fault("removing", &path, e))?
        } else {
            atomic::remove_if_exists(&path)?
        }
    }
    atomic::sync_folder(dir)
}

pub(super) fn open_engine(dir: &Path, engine: EngineKind) -> Result<Box<dyn Engine>, LogFault> {
    atomic::create_folder(dir)?;
    let found = EngineKind::found(dir);
    let engine = match (engine, found) {
        (EngineKind::Auto, found) => found.unwrap_or(EngineKind::Append),
        (engine, Some(found)) if engine != found => {
            return Err(LogFault::OtherEngine {
                dir: dir.to_owned(),
                found: found.name(),
            });
        }
        (engine, _) => engine,
    };
    let engine: Box<dyn Engine> = match engine {
        EngineKind::Auto | EngineKind::Append => Box::new(AppendEngine::open(dir)?),
        EngineKind::Redb => Box::new(RedbEngine::open(dir)?),
        #[cfg(feature = "sled")]
        EngineKind::Sled => Box::new(super::engine::SledEngine::open(dir)?),
        #[cfg(not(feature = "sled"))]
        EngineKind::Sled => return Err(LogFault::NotCompiledIn),
    };
    Ok(engine)
}
