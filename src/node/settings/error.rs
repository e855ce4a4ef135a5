//! Errors from interpreting single settings. Each message names the setting to change.

use std::io;
use tracing_subscriber::filter::ParseError;

use crate::executor::InvalidProxy;
#[cfg(feature = "otlp")]
use crate::executor::spans::InvalidCollector;
use crate::model::limits::{LABEL_BYTES_MAX, LABELS_MAX};
use crate::model::{Level, NodeId, PlacementError, Span};
use crate::node::secret_files::{CREDENTIAL_FORMAT, SecretFileError};
use crate::raft::SCRUB_BYTES_PER_SECOND_MIN;

/// A setting is missing or has an invalid value.
#[derive(Debug, thiserror::Error)]
pub(in crate::node) enum InvalidSetting {
    #[error("node.id: missing; give this node a number with --id N")]
    MissingNodeId,
    #[error("node.id: must be 1 or more")]
    ZeroNodeId,
    #[error("node.dir: missing; name the data directory with --dir DIR")]
    MissingDataDir,
    #[error(
        "node.labels: at most {LABELS_MAX} labels are allowed, with names and values of 1 to \
         {LABEL_BYTES_MAX} bytes"
    )]
    Labels,
    #[error("cluster.nodes and cluster.join: set only one of them")]
    NodesAndJoin,
    #[error("cluster.nodes: this node, {0}, is missing from the list")]
    UnlistedNode(NodeId),
    #[error(
        "cluster.feature_level: this version supports no level above {newest}, but {0} is set; \
         lower it or omit it",
        newest = Level::NEWEST
    )]
    FeatureLevel(Level),
    #[error(
        "{}: must be set as well: TLS between nodes needs cluster.tls.ca, cluster.tls.cert and \
         cluster.tls.key",
        missing.join(" and ")
    )]
    IncompleteClusterTls { missing: Vec<String> },
    #[error("{missing}: must be set as well: TLS needs api.tls.cert and api.tls.key")]
    IncompleteApiTls { missing: &'static str },
    #[error(
        "{}: must be set, because other machines can reach `http` ({http}) or `peer` ({peer})",
        missing.join(" and ")
    )]
    MissingCredentials {
        missing: Vec<&'static str>,
        http: String,
        peer: String,
    },
    #[error("{key}: {CREDENTIAL_FORMAT}")]
    CredentialFormat { key: &'static str },
    #[error(transparent)]
    Credential(#[from] SecretFileError),
    #[error("{key}: must be greater than 0")]
    Zero { key: &'static str },
    #[error("placement.default: {0}")]
    Placement(#[from] PlacementError),
    #[error(
        "placement.threshold: must be greater than 0 and at most 1 (a fraction of the node's \
         capacity)"
    )]
    PlacementThreshold,
    #[error("callbacks.breaker.percent: must be 100 or less; 0 turns the circuit breaker off")]
    BreakerPercent,
    #[error(transparent)]
    Proxy(#[from] InvalidProxy),
    #[error("{key}: {reason}")]
    GuardRule { key: &'static str, reason: String },
    #[error(
        "scrub.bytes_per_second: must be {SCRUB_BYTES_PER_SECOND_MIN} or more; to turn scrubs \
         off, set scrub.every = \"0s\""
    )]
    ScrubRate,
    #[error("limits.idle_timeout: must be longer than api.wait_max ({wait_max})")]
    IdleTimeout { wait_max: Span },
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
    #[error("telemetry.filter: must not be empty; omit it, or set it to off")]
    EmptyLogFilter,
    #[error(
        "telemetry.filter: {word:?} is not a log level: use error, warn, info, debug, trace or \
         off, or {word}=info for a single module"
    )]
    LogLevel { word: String },
    #[error("telemetry.filter: {text:?}: {source}")]
    LogFilter { text: String, source: ParseError },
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
