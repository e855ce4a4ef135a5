//! The error for a request that the cluster could not serve, and its form on the wire.

use crate::model::{Level, Span};
use crate::rpc::CallError;

/// Why a request could not be served. All variants except `Unknown` and `Fault` guarantee that it
/// had no effect.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Busy {
    #[error("no leader is known at the moment, or it is stalled; GET /readyz gives the reason")]
    NoLeader,
    #[error("too many requests are queued")]
    Overloaded { retry_after: Span },
    #[error("the application has exceeded limits.app_submits_per_second")]
    RateLimited { retry_after: Span },
    #[error(
        "not enough disk space{} (disk.refuse_below): new tasks are rejected until space is \
         freed; outcomes and cancels are still accepted",
        on_nodes(full)
    )]
    DiskFull {
        retry_after: Span,
        /// The nodes known to be low on disk space, as text.
        full: String,
    },
    #[error(
        "this needs feature level {needs}, and the cluster is at {reached}: the level rises \
         automatically once every member supports it and none is pinned by \
         cluster.feature_level; GET /v1/cluster shows each node's level"
    )]
    Level { needs: Level, reached: Level },
    #[error("the outcome is unknown: check whether the request took effect, or send it again")]
    Unknown,
    #[error("this node cannot read its store")]
    Fault,
}

fn on_nodes(full: &str) -> String {
    match full {
        "" => String::new(),
        full => format!(" on {full}"),
    }
}

/// A `Result<T, Busy>` as sent between nodes. The error is reduced to one flag: `true` if the
/// request may have taken effect, `false` if it certainly has not.
pub(crate) type WireResult<T> = Result<T, bool>;

/// Converts a local result to its wire form.
pub(crate) fn to_wire<T>(result: Result<T, Busy>) -> WireResult<T> {
    result.map_err(|busy| !matches!(busy, Busy::NoLeader))
}

/// Converts a peer's response, or the failure of the RPC, to a local result.
pub(crate) fn from_wire<T>(response: Result<WireResult<T>, CallError>) -> Result<T, Busy> {
    match response.unwrap_or_else(|e| Err(e.is_lost())) {
        Ok(result) => Ok(result),
        Err(true) => Err(Busy::Unknown),
        Err(false) => Err(Busy::NoLeader),
    }
}
