//! A node's claim to run a bridge, and the bridge's replicated status and offsets.
//!
//! The status is a memo in the cluster state, written by compare-and-swap. Its version
//! acts as a fencing token: once another node has written the memo, the previous owner's writes
//! fail.

use std::time::Duration;

use super::context::BridgeContext;
use super::error::{BridgeApiError, BridgeError};
use crate::api::Kind;
use crate::api::bridges::{self, BridgeStatus};
use crate::model::Level;

/// How often a node checks whether it has become, or is no longer, the node that runs a bridge.
pub const OWNERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before retrying a status write while the cluster is unavailable.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Whether a bridge reads from an external system or writes to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BridgeKind {
    Source,
    Sink,
}

impl BridgeKind {
    /// Returns the `kind` that is stored in the bridge's status.
    fn name(self) -> &'static str {
        match self {
            BridgeKind::Source => "source",
            BridgeKind::Sink => "sink",
        }
    }
}

/// The reason why a bridge stopped.
#[derive(Debug)]
pub enum StopReason {
    /// Another node took over the bridge, or an operator paused it, resumed it or moved it to
    /// another offset.
    ClaimLost,
    /// What the bridge holds in memory no longer matches the external system. It is restarted at once.
    Outdated,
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
    /// Whether the cluster had reached [`Level::IMPORTS`] when the claim was made.
    pub has_new_ids: bool,
    /// Whether the bridge has made progress under this claim.
    pub progressed: bool,
}

impl BridgeClaim {
    /// Takes over a bridge by writing its status, which makes the previous owner's further writes
    /// fail.
    pub async fn acquire(
        context: &BridgeContext,
        name: &str,
        kind: BridgeKind,
        system: &str,
    ) -> Result<BridgeClaim, StopReason> {
        context.cluster.barrier().await?;
        let (version, mut status) =
            bridges::read_status(&context.cluster, name).unwrap_or_default();
        let has_new_ids = context.cluster.is_at(Level::IMPORTS);
        if version == 0 && has_new_ids && kind == BridgeKind::Source {
            status.reader.generation = Some(context.clock.wall().0);
            status.reader.keys_final = context.cluster.is_at(Level::WORK_ITEMS);
        }
        let mut claim = BridgeClaim {
            context: context.clone(),
            name: name.to_owned(),
            version,
            status: BridgeStatus {
                kind: kind.name().to_owned(),
                r#type: system.to_owned(),
                node: context.cluster.node(),
                boot: context.cluster.starts(),
                ..status
            },
            has_new_ids,
            progressed: false,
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
            has_new_ids: self.has_new_ids,
        }
    }

    /// Fails if the bridge has been paused or moved. Checking between reading and writing ensures that
    /// nothing that happened after a pause gets through. An idle bridge checks too, because its
    /// watcher cannot tell a repeated seek from the one that started it.
    pub fn ensure_current(&self) -> Result<(), StopReason> {
        self.watch()
            .is_unchanged()
            .then_some(())
            .ok_or(StopReason::ClaimLost)
    }

    /// Records that the bridge has done work, or has none. Nothing else clears its error, so a
    /// bridge that fails at the same record after every restart keeps showing why.
    pub async fn report_progress(&mut self, lag: Option<u64>) -> Result<(), StopReason> {
        self.progressed = true;
        if self.status.error.is_none() && self.status.lag == lag {
            return Ok(());
        }
        self.status.error = None;
        self.status.lag = lag;
        self.save_status().await
    }

    /// Shows why the bridge makes no progress.
    pub async fn report_error(&mut self, error: String) -> Result<(), StopReason> {
        if self.status.error.as_ref() == Some(&error) {
            return Ok(());
        }
        self.status.error = Some(error);
        self.save_status().await
    }

    /// Checks with a linearizable read that nobody else has written the status.
    pub async fn confirm(&self) -> Result<(), StopReason> {
        self.context.cluster.barrier().await?;
        match bridges::read_status(&self.context.cluster, &self.name) {
            Some((version, _)) if version == self.version => Ok(()),
            _ => Err(StopReason::ClaimLost),
        }
    }

    /// Starts a new generation of task ids, if the feature level allows it. The caller must save the
    /// status before it uses them.
    pub fn next_generation(&mut self) {
        let generation = &mut self.status.reader.generation;
        // The clock keeps generations distinct after the status was deleted or restored from a backup.
        let next = generation
            .map_or(0, |last| last + 1)
            .max(self.context.clock.wall().0);
        *generation = self.has_new_ids.then_some(next);
    }

    /// Returns whether another source mirrors its offset `place` to the consumer group `group`. The
    /// group's position then says nothing about this source.
    pub async fn shares_group(&self, group: &str, place: &str) -> Result<bool, StopReason> {
        self.context.cluster.barrier().await?;
        let mut all = bridges::all_statuses(&self.context.cluster).into_iter();
        Ok(all.any(|(name, other)| {
            name != self.name
                && other.places.contains_key(place)
                && other.reader.group.is_none_or(|other| other == group)
        }))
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
                    return Err(BridgeApiError::SaveStatus(Box::new(problem)).into());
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
    has_new_ids: bool,
}

impl ClaimWatcher {
    /// Waits until another node takes over the bridge, or an operator pauses it, resumes it or
    /// moves it to another offset, or the feature level changes how it derives task ids.
    pub async fn invalidated(&self) {
        while self.context.owns(&self.name)
            && self.is_unchanged()
            && self.context.cluster.is_at(Level::IMPORTS) == self.has_new_ids
        {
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
