//! What a running worker publishes about itself.

use serde::Serialize;

use super::Shared;
use crate::{Error, lock};

/// Whether a worker can process tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Health {
    /// The worker is running and reaches the cluster, and not every slot is held by a handler that
    /// was told to stop. Use it for readiness and alerts.
    pub ok: bool,
    /// The worker has stopped for good because of an error. An outage does not cause this, so it
    /// suits a liveness probe.
    pub failed: bool,
    /// Why the worker is not `ok`.
    pub reason: Option<String>,
    /// The number of slots.
    pub slots: usize,
    /// The slots that handlers hold.
    pub slots_in_use: usize,
}

#[derive(Default)]
pub(super) struct State {
    is_running: bool,
    pub status: Status,
    pub slots_in_use: usize,
}

#[derive(Clone, Default)]
pub(super) enum Status {
    #[default]
    NotRunning,
    Connecting,
    Healthy,
    /// The latest request has failed.
    Outage(Error),
    Stuck,
    Stopping,
    Failed(Error),
}

impl State {
    pub fn health(&self, slots: usize) -> Health {
        let reason = match &self.status {
            Status::Healthy => None,
            Status::NotRunning => Some("the worker is not running".into()),
            Status::Connecting => Some("the cluster has not responded yet".into()),
            Status::Outage(error) => Some(error.to_string()),
            Status::Stuck => Some("every slot is held by a handler that was told to stop".into()),
            Status::Stopping => Some("the worker is stopping".into()),
            Status::Failed(error) => Some(format!("the worker has failed: {error}")),
        };
        Health {
            ok: reason.is_none(),
            failed: matches!(self.status, Status::Failed(_)),
            reason,
            slots,
            slots_in_use: self.slots_in_use,
        }
    }
}

/// Marks a worker as running until it is dropped, which also happens if its future is.
pub(super) struct Registration<'a>(&'a Shared);

impl<'a> Registration<'a> {
    pub fn new(worker: &'a Shared) -> Result<Self, Error> {
        let mut state = lock(&worker.state);
        if state.is_running {
            return Err(Error::invalid("the worker is running already"));
        }
        state.is_running = true;
        state.status = Status::Connecting;
        Ok(Self(worker))
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.is_running = false;
        state.slots_in_use = 0;
        if !matches!(state.status, Status::Failed(_)) {
            state.status = Status::NotRunning;
        }
    }
}
