//! The interface between the sink loop and an external system.

use super::claim::StopReason;
use super::error::BridgeError;
use crate::model::{News, Task};
use crate::raft::Cluster;

/// A change-feed event, ready to publish.
pub struct SinkEvent {
    /// The event's id, which stays the same when the event is resent.
    pub id: String,
    /// The event as the change feed serialises it.
    pub json: String,
    /// The log index of the event.
    pub index: u64,
    pub news: News,
}

/// An external system that receives change-feed events.
pub trait Sink: Send {
    type Error: Into<BridgeError> + Send;

    /// Whether the sink keeps the current state of every task, and so must copy all existing tasks
    /// before it follows the change feed.
    const MIRRORS_TASKS: bool = false;

    /// Returns a number that changes when a replica, which may lack the latest writes, replaces the
    /// server.
    fn epoch(&self) -> Option<u64> {
        None
    }

    /// Fails if the server has been replaced. Called even while there is nothing to send.
    fn check_server(&mut self) -> impl Future<Output = Result<(), Self::Error>> + Send {
        std::future::ready(Ok(()))
    }

    /// Sends events in order, and returns once the external system has confirmed all of them. Returns
    /// how many were skipped because the system would never accept them.
    fn send(
        &mut self,
        events: &[SinkEvent],
    ) -> impl Future<Output = Result<u64, Self::Error>> + Send;

    /// Writes one page of the initial copy of all existing tasks to the sink. The tasks are at
    /// least as recent as the given log index.
    fn copy_page(
        &mut self,
        _: &[Task],
        _: u64,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        std::future::ready(Ok(()))
    }

    /// Called after all existing tasks have been copied to the sink. The sink may now delete the
    /// tasks of `app` that are older than the given log index and no longer exist.
    fn finish_copy(
        &mut self,
        _: &Cluster,
        _app: Option<&str>,
        _index: u64,
    ) -> impl Future<Output = Result<(), StopReason>> + Send {
        std::future::ready(Ok(()))
    }

    /// Returns those of `tasks` that a mirror should have, but does not.
    fn missing<'a>(
        &mut self,
        _tasks: &'a [Task],
    ) -> impl Future<Output = Result<Vec<&'a Task>, Self::Error>> + Send {
        std::future::ready(Ok(Vec::new()))
    }
}
