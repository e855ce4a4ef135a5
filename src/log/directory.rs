//! The log in a data directory: which engine holds it, and whether a file is missing.
//!
//! A node creates its files in a fixed order: identity, log, witness files, feed and store. Then it adds
//! the cluster id to its identity. A crash during the first start leaves a prefix of that sequence, so a
//! later file without the identity or the log means that files were lost.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::disk::{Identity, Witness, files};
use super::engine::{AppendEngine, Engine, Frame, RedbEngine};
use super::fault::LogFault;
use super::rows::Head;
use super::store::LogStore;

/// What the layers above create once the log exists.
const DERIVED: [&str; 2] = ["state/state.redb", "feed"];

/// The engines a log can be kept in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EngineKind {
    /// That of the log which is there; for a new one, [`EngineKind::Append`].
    #[default]
    Auto,
    /// A file that is appended to.
    Append,
    Redb,
    /// Only in a binary built with the `sled` feature; elsewhere opening says so.
    Sled,
}

impl EngineKind {
    /// Where the log lies in a data directory with each engine.
    const FILES: [(EngineKind, &str); 3] = [
        (EngineKind::Append, files::APPEND_FILE),
        (EngineKind::Redb, files::REDB_FILE),
        (EngineKind::Sled, files::SLED_FOLDER),
    ];

    /// The engine of the log that a directory holds.
    pub fn found(dir: &Path) -> Option<EngineKind> {
        let mut files = EngineKind::FILES.into_iter();
        files.find_map(|(engine, file)| dir.join(file).exists().then_some(engine))
    }

    fn file(self) -> &'static str {
        let mut files = EngineKind::FILES.into_iter();
        let own = files.find(|(engine, _)| *engine == self);
        own.map_or(files::APPEND_FILE, |(_, file)| file)
    }

    fn name(self) -> &'static str {
        match self {
            EngineKind::Auto => "auto",
            EngineKind::Append => "append",
            EngineKind::Redb => "redb",
            EngineKind::Sled => "sled",
        }
    }
}

/// Checks that a directory is new, or has its current identity and a log. Returns the identity, if
/// there is one, and changes nothing.
///
/// # Errors
/// The identity is missing, corrupt or stale, or the log is missing.
pub fn check_directory(dir: &Path) -> Result<Option<Identity>, LogFault> {
    let mut later_files = Witness::FILES.into_iter().chain(DERIVED);
    let later_file = later_files.find(|name| holds_data(&dir.join(name)));
    let Some(identity) = Identity::load(dir)? else {
        return match later_file {
            Some(name) => Err(LogFault::NoIdentity {
                dir: dir.to_owned(),
                why: format!("identity and log are missing, but {name} exists"),
            }),
            None => Ok(None),
        };
    };
    let damaged = |why: &str| {
        Err(LogFault::damaged(
            format!("the data directory {}", dir.display()),
            why,
        ))
    };
    if EngineKind::found(dir).is_none() && (identity.cluster != 0 || later_file.is_some()) {
        return damaged("its log is missing, and with it the node's vote and acknowledged writes");
    }
    // Reusing a boot number would make the node repeat the deliveries of that start.
    if identity.boot < Witness::last_boot(dir) {
        return damaged("its identity file is an older copy: a later start has written to the log");
    }
    Ok(Some(identity))
}

/// Whether `path` is a file, or a folder with a file in it. An empty mount point is neither.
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
        LogStore::threaded(open_engine(dir, engine)?, |head| {
            Witness::open(dir, head, None).map(Some)
        })
    }

    /// Like [`LogStore::open`], for start number `boot` of a node that has passed [`check_directory`].
    pub fn open_for_boot(dir: &Path, engine: EngineKind, boot: u64) -> Result<LogStore, LogFault> {
        LogStore::threaded(open_engine(dir, engine)?, |head| {
            Witness::open(dir, head, Some(boot)).map(Some)
        })
    }

    /// Creates an empty log in a new folder, to [replace](LogStore::replace) this one. It continues this
    /// log's frame numbers, so the witness files are valid for both.
    pub fn successor(&self, folder: &Path, engine: EngineKind) -> Result<LogStore, LogFault> {
        let engine = open_engine(folder, engine)?;
        let head = Head {
            frame: self.frame(),
            ..Head::default()
        };
        let frame = Frame {
            ops: Vec::new(),
            head: head.encode(),
        };
        engine
            .write(&frame)
            .map_err(|source| files::failed("writing to", folder, source))?;
        LogStore::with_engine(engine)
    }

    /// Replaces the log of a data directory with its closed successor in the folder `by`.
    ///
    /// # Errors
    /// A file cannot be renamed or removed.
    pub fn replace(dir: &Path, by: &Path) -> Result<(), LogFault> {
        let Some(new) = EngineKind::found(by) else {
            return Err(LogFault::damaged("the new log", "it is not there"));
        };
        // An interrupted conversion may have left a second log, which is stale by now.
        remove_logs_except(dir, EngineKind::found(dir))?;
        let to = dir.join(new.file());
        fs::rename(by.join(new.file()), &to)
            .map_err(|source| files::failed("renaming to", &to, source))?;
        files::sync_folder(dir)?;
        fs::remove_dir_all(by).map_err(|source| files::failed("removing", by, source))?;
        remove_logs_except(dir, Some(new))
    }
}

fn remove_logs_except(dir: &Path, kept: Option<EngineKind>) -> Result<(), LogFault> {
    for (engine, file) in EngineKind::FILES {
        if Some(engine) == kept {
            continue;
        }
        let path = dir.join(file);
        match path.is_dir() {
            true => fs::remove_dir_all(&path).map_err(|e| files::failed("removing", &path, e))?,
            false => files::remove_if_there(&path)?,
        }
    }
    files::sync_folder(dir)
}

pub(super) fn open_engine(dir: &Path, engine: EngineKind) -> Result<Box<dyn Engine>, LogFault> {
    files::make_folder(dir)?;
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
