//! Reads the intact entries of a log that is missing, stale or corrupt, for a backup of last
//! resort.

use std::path::Path;

use super::engine::{AppendEngine, Engine, EngineKind};
use super::error::LogFault;
use super::format::Entry;
use super::open::open_engine;
use super::read::read_entry;

/// A log opened without its consistency checks. Each entry is still verified by its checksum.
#[derive(Default)]
pub struct SalvagedLog {
    engine: Option<Box<dyn Engine>>,
    last_index: Option<u64>,
}

impl SalvagedLog {
    /// Opens the log in a copy of a data directory, to read from index `first` on. A log that is
    /// missing or unreadable as a whole has no entries.
    ///
    /// # Errors
    /// The disk fails, or this build lacks the log's engine.
    pub fn open(copy: &Path, first: u64) -> Result<SalvagedLog, LogFault> {
        let opened = match EngineKind::found(copy) {
            None => return Ok(SalvagedLog::default()),
            Some(EngineKind::Append) => AppendEngine::salvage(copy, first)
                .map(|(engine, last)| (Box::new(engine) as Box<dyn Engine>, last)),
            Some(kind) => open_engine(copy, kind).and_then(|engine| {
                let last = engine.index_range()?.map(|(_, last)| last);
                Ok((engine, last))
            }),
        };
        match opened {
            Ok((engine, last_index)) => Ok(SalvagedLog {
                engine: Some(engine),
                last_index,
            }),
            Err(fault) if is_corruption(&fault) => Ok(SalvagedLog::default()),
            Err(fault) => Err(fault),
        }
    }

    /// Returns the highest index found, which may lie beyond a corrupt entry.
    pub fn last_index(&self) -> Option<u64> {
        self.last_index
    }

    /// Reads consecutive entries from index `from`, until one is unreadable or `max_bytes` is
    /// reached.
    ///
    /// # Errors
    /// The disk fails.
    pub fn read(&self, from: u64, max_bytes: usize) -> Result<Vec<Entry>, LogFault> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        while let Some(engine) = self.engine.as_deref().filter(|_| bytes < max_bytes) {
            match read_entry(engine, from + entries.len() as u64) {
                Ok(entry) => {
                    bytes += entry.encoded_len();
                    entries.push(entry);
                }
                Err(fault) if is_corruption(&fault) => break,
                Err(fault) => return Err(fault),
            }
        }
        Ok(entries)
    }
}

fn is_corruption(fault: &LogFault) -> bool {
    matches!(
        fault,
        LogFault::Corrupt { .. } | LogFault::Missing { .. } | LogFault::Engine { .. }
    )
}
