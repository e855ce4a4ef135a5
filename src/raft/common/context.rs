//! The identity, settings and runtime services of this node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

use super::control_loop::ControlLoops;
use super::node_timing::NodeTiming;
use super::runner::BlockingRunner;
use crate::model::{Boot, Clock, NodeId};
use crate::state::StoreFault;

/// Context shared by all replication components.
pub(crate) struct NodeContext {
    pub(crate) node: NodeId,
    pub(crate) boot: Boot,
    pub(crate) dir: PathBuf,
    /// The HTTP address that this node is configured to advertise.
    pub(crate) http: String,
    pub(crate) peer: String,
    pub(crate) timing: NodeTiming,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) runner: Arc<dyn BlockingRunner>,
    pub(crate) loops: ControlLoops,
    pub(crate) stop: CancellationToken,
    /// The fatal-error callback; see [`NodeContext::fail`].
    pub(crate) fault: Arc<dyn Fn(String) + Send + Sync>,
}

impl NodeContext {
    /// Returns the current time on the monotonic clock.
    pub(crate) fn now(&self) -> Duration {
        self.clock.steady()
    }

    /// Reports a fatal error, which stops the node.
    pub(crate) fn fail(&self, reason: impl ToString) {
        (self.fault)(reason.to_string());
    }

    /// Unwraps the result of a store read. On an error, stops the node with a fatal error and
    /// returns `None`.
    pub(crate) fn ok_or_fail<T>(&self, read: Result<T, StoreFault>) -> Option<T> {
        read.map_err(|e| self.fail(e)).ok()
    }

    /// Like [`NodeContext::ok_or_fail`], but returns the default value after failing the node.
    pub(crate) fn value_or_fail<T: Default>(&self, read: Result<T, StoreFault>) -> T {
        self.ok_or_fail(read).unwrap_or_default()
    }
}
