//! The choice of storage engine, and the file by which each engine is recognised.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::log::disk::atomic;

/// The storage engine of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EngineKind {
    /// The engine of the existing log, or [`EngineKind::Append`] for a new one.
    #[default]
    Auto,
    /// A single append-only ring file.
    Append,
    Redb,
    /// Requires the `sled` feature. Without it, opening the log fails.
    Sled,
}

impl EngineKind {
    /// The file or folder that each engine uses in a data directory.
    pub(in crate::log) const FILES: [(EngineKind, &str); 3] = [
        (EngineKind::Append, atomic::APPEND_FILE),
        (EngineKind::Redb, atomic::REDB_FILE),
        (EngineKind::Sled, atomic::SLED_FOLDER),
    ];

    /// Returns the engine of the log in `dir`, if there is a log.
    pub fn found(dir: &Path) -> Option<EngineKind> {
        let mut files = EngineKind::FILES.into_iter();
        files.find_map(|(engine, file)| dir.join(file).exists().then_some(engine))
    }

    pub(in crate::log) fn file(self) -> &'static str {
        let mut files = EngineKind::FILES.into_iter();
        let entry = files.find(|(engine, _)| *engine == self);
        entry.map_or(atomic::APPEND_FILE, |(_, file)| file)
    }

    pub(in crate::log) fn name(self) -> &'static str {
        match self {
            EngineKind::Auto => "auto",
            EngineKind::Append => "append",
            EngineKind::Redb => "redb",
            EngineKind::Sled => "sled",
        }
    }
}
