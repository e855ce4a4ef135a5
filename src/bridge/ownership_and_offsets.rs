//! A node's claim to run a bridge, and the bridge's replicated status and offsets.
//!
//! The status is a metadata entry in the cluster state, written by compare-and-swap. Its version
//! acts as a fencing token: once another node has written the entry, the previous owner's writes
//! fail.

use std::time::Duration;

use super::error::{ApiError, BridgeError};
use super::node_services::BridgeContext;
use crate::api::Kind;
use crate::api::bridges::{self, BridgeStatus};

/// How often a node checks whether it has become, or is no longer, the node that runs a bridge.
pub const OWNERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before retrying a status write while the cluster is unavailable.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The reason why a bridge stopped.
#[derive(Debug)]
pub enum StopReason {
    /// Another node took over the bridge, or an operator paused it, resumed it or moved it to
    /// another offset.
    ClaimLost,
    /// An error occurred. The bridge is restarted after a delay.
    Failed(BridgeError),
}

impl<E: Into<BridgeError>> From<E> for StopReason {
    fn from(error: E) -> StopReason {
        StopReason::Failed(error.into())
    }
}

/// This node's exclusive right to run a bridge (a connector to an external system), with the
/// bridge's current status.
pub struct BridgeClaim {
    pub context: BridgeContext,
    pub name: String,
    version: u64,
    pub status: BridgeStatus,
}

impl BridgeClaim {
    /// Takes over a bridge by writing its status, which makes the previous owner's further writes
    /// fail.
    pub async fn acquire(
        context: &BridgeContext,
        name: &str,
        kind: &str,
        system: &str,
    ) -> Result<BridgeClaim, StopReason> {
        context.cluster.barrier().await?;
        let (version, status) = bridges::read_status(&context.cluster, name).unwrap_or_default();
        let mut claim = BridgeClaim {
            context: context.clone(),
            name: name.to_owned(),
            version,
            status: BridgeStatus {
                kind: kind.to_owned(),
                r#type: system.to_owned(),
                node: context.cluster.node(),
                boot: context.cluster.starts(),
                ..status
            },
        };
        claim.save_status().await?;
        Ok(claim)
    }

    /// Returns a watcher that detects when this node must stop running the bridge.
    pub fn watch(&self) -> ClaimWatcher {
        ClaimWatcher {
            context: self.context.clone(),
            name: self.name.clone(),
            version: self.version,
            status: self.status.clone(),
        }
    }

    /// Saves the bridge's status by compare-and-swap, retrying until the write is committed or this
    /// node has lost its claim to run the bridge.
    pub async fn save_status(&mut self) -> Result<(), StopReason> {
        let cluster = &self.context.cluster;
        self.status.at = Some(self.context.clock.wall());
        loop {
            let status = Some(&self.status);
            match bridges::write_status(cluster, &self.name, self.version, status).await {
                Ok(version) => {
                    self.version = version;
                    return Ok(());
                }
                Err(problem) if problem.kind == Kind::Contended => {
                    // An earlier try of this same write may have succeeded without a response. Read
                    // the stored status to find out whether that caused the conflict.
                    let _ = cluster.barrier().await;
                    match bridges::read_status(cluster, &self.name) {
                        Some((version, stored)) if stored == self.status => {
                            self.version = version;
                            return Ok(());
                        }
                        _ => return Err(StopReason::ClaimLost),
                    }
                }
                Err(problem) if problem.retry_after.is_none() && problem.kind != Kind::Outcome => {
                    return Err(ApiError::SaveStatus(Box::new(problem)).into());
                }
                Err(_) => poll_delay(RETRY_DELAY).await,
            }
        }
    }
}

/// Detects that this node must stop running a bridge, by comparing the bridge's current status with
/// its status when this node took it over.
pub struct ClaimWatcher {
    context: BridgeContext,
    name: String,
    version: u64,
    status: BridgeStatus,
}

impl ClaimWatcher {
    /// Waits until another node takes over the bridge, or an operator pauses it, resumes it or
    /// moves it to another offset.
    pub async fn invalidated(&self) {
        while self.context.owns(&self.name) && self.is_unchanged() {
            poll_delay(OWNERSHIP_POLL_INTERVAL).await;
        }
    }

    fn is_unchanged(&self) -> bool {
        let Some((version, current)) = bridges::read_status(&self.context.cluster, &self.name)
        else {
            return false;
        };
        let original = &self.status;
        // Treat a stored status older than this node's own write as unchanged: this node may lag
        // behind the Raft log and not have applied that write yet.
        version < self.version
            || (current.node, current.boot) == (original.node, original.boot)
                && current.paused == original.paused
                && (current.from.is_none() || current.from == original.from)
    }
}

/// Sleeps between polls of a system that offers no notification.
pub async fn poll_delay(time: Duration) {
    #[allow(clippy::disallowed_methods)]
    // Sleeping is allowed here, because the polled system offers no event to wait for.
    tokio::time::sleep(time).await;
}
