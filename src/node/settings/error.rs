//! Errors from interpreting single settings. Each message names the setting to change.

use std::io;

#[cfg(feature = "otlp")]
use crate::executor::spans::InvalidCollector;

/// A setting is missing or has an invalid value.
#[derive(Debug, thiserror::Error)]
pub(in crate::node) enum InvalidSetting {
    #[error("node.id: missing; give this node a number with --id N")]
    MissingNodeId,
    #[error("node.id: must be 1 or more")]
    ZeroNodeId,
    #[error("node.dir: missing; name the data directory with --dir DIR")]
    MissingDataDir,
    #[error("{key}: {text:?} is not an address to listen on: {source}")]
    ListenAddress {
        key: &'static str,
        text: String,
        source: io::Error,
    },
    #[error("{key}: {text:?} is not an address to listen on: the name resolves to no address")]
    UnresolvedListenAddress { key: &'static str, text: String },
    #[error("disk.refuse_below: {reason}")]
    Watermark { reason: String },
    #[error("backup.dir: {reason}")]
    BackupLocation { reason: String },
    #[error("telemetry.otlp.share: must be between 0 and 1")]
    OtlpShare,
    #[cfg(feature = "otlp")]
    #[error("telemetry.otlp: {0}")]
    OtlpCollector(#[from] InvalidCollector),
    #[cfg(not(feature = "otlp"))]
    #[error("telemetry.otlp.url: this binary cannot export spans; build it with `--features otlp`")]
    OtlpUnsupported,
    #[error(
        "{origin}: {key}: {number} has no unit, and would mean {number} ms; write {number}d for \
         days, {number}h for hours, or {number}ms if you do mean milliseconds"
    )]
    UnitlessDuration {
        origin: String,
        key: &'static str,
        number: u64,
    },
}

/// Converts the error into its message, because the public settings functions return errors as
/// strings.
impl From<InvalidSetting> for String {
    fn from(error: InvalidSetting) -> String {
        error.to_string()
    }
}
