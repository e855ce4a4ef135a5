//! Errors of the log. Their messages tell the operator how to recover.

use std::io;
use std::path::PathBuf;

/// Recovery instructions for any missing, stale or corrupt file.
pub(crate) const RECOVERY_ADVICE: &str = "put the current files back if you have them. Otherwise move the \
     directory away, let a node with a new id and an empty directory --join the cluster, and run \
     `horolog cluster remove` for this one. If this is the only node, run `horolog backup restore`; \
     `horolog backup save FILE --dir DIR --salvage` makes a backup of the data that is still intact";

/// A failure of the log. The node must stop after any of them except [`LogFault::NotConsecutive`],
/// [`LogFault::TooLarge`] and [`LogFault::Closed`].
#[derive(Debug, thiserror::Error)]
pub enum LogFault {
    /// A file operation failed.
    #[error("{operation}: {source}")]
    Io {
        operation: String,
        #[source]
        source: io::Error,
    },

    /// Data read from the disk differs from what was written.
    #[error("{location} is corrupt ({reason}); {RECOVERY_ADVICE}")]
    Corrupt { location: String, reason: String },

    /// An entry within the log's bounds does not exist.
    #[error("entry {index} is missing although the log extends beyond it; {RECOVERY_ADVICE}")]
    Missing { index: u64 },

    /// The storage engine reported an error other than an I/O error.
    #[error("the {engine} engine failed while {operation}: {reason}")]
    Engine {
        engine: &'static str,
        operation: &'static str,
        reason: String,
    },

    /// An earlier commit or sync failed. The contents of the disk are unknown, so the log rejects
    /// all reads and writes until a restart runs recovery.
    #[error(
        "the log stopped after a failed write ({reason}); restart the node once the disk is \
         healthy"
    )]
    Poisoned { reason: String },

    /// The store was closed.
    #[error("the log is closed")]
    Closed,

    /// An append would leave a gap or overwrite entries. Indicates a bug in the caller.
    #[error("cannot append entry {got}: the next index is {expected}")]
    NotConsecutive { expected: u64, got: u64 },

    /// An entry's payload exceeds the size limit. Indicates a bug in the caller.
    #[error("entry {index} has {bytes} bytes, more than the limit of {max}")]
    TooLarge {
        index: u64,
        bytes: usize,
        max: usize,
    },

    /// Another process has locked the data directory.
    #[error("another process uses this directory: {}", dir.display())]
    InUse { dir: PathBuf },

    /// The directory has a log of a different engine. Starting an empty log next to it would look
    /// like total data loss.
    #[error(
        "{} contains a log written by the {found} engine: unset log.engine, or convert the log \
         with `horolog log convert`", dir.display()
    )]
    OtherEngine { dir: PathBuf, found: &'static str },

    /// This binary was built without the `sled` feature.
    #[error(
        "this binary was built without the sled engine: build it with --features sled, or unset \
         log.engine"
    )]
    NotCompiledIn,

    /// The directory has node data but no readable identity file.
    #[error(
        "{} holds a node's data but no readable identity file ({reason}); {RECOVERY_ADVICE}", dir.display()
    )]
    NoIdentity { dir: PathBuf, reason: String },

    /// The directory belongs to another node.
    #[error(
        "{} belongs to node {found}, not to node {requested}: start node {found} on it, or give node \
         {requested} a directory of its own", dir.display()
    )]
    WrongNode {
        dir: PathBuf,
        found: u64,
        requested: u64,
    },
}

impl LogFault {
    /// Creates an I/O error, with the failed operation as context.
    pub fn io(operation: impl Into<String>, source: io::Error) -> LogFault {
        LogFault::Io {
            operation: operation.into(),
            source,
        }
    }

    /// Creates an error for corruption found at `location`.
    pub fn corrupt(location: impl Into<String>, reason: impl Into<String>) -> LogFault {
        LogFault::Corrupt {
            location: location.into(),
            reason: reason.into(),
        }
    }
}

impl From<LogFault> for io::Error {
    fn from(fault: LogFault) -> io::Error {
        let kind = match &fault {
            LogFault::Io { source, .. } => source.kind(),
            LogFault::Corrupt { .. } | LogFault::Missing { .. } => io::ErrorKind::InvalidData,
            LogFault::NotConsecutive { .. } | LogFault::TooLarge { .. } => {
                io::ErrorKind::InvalidInput
            }
            LogFault::InUse { .. } => io::ErrorKind::ResourceBusy,
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, fault)
    }
}
