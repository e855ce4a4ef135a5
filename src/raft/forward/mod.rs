//! Requests that must be served by a particular node. Proposals and read barriers go to the leader.
//! A request to withdraw a dispatched attempt goes to the owner of its shard. Delegated attempts,
//! queries and change-feed reads are also forwarded here.

mod announcement;
mod barrier_queue;
pub(crate) mod delivery_problems;
pub(crate) mod feed;
pub(crate) mod proposals;
pub(crate) mod query;
mod read_barrier;
pub(crate) mod remote_attempt;
mod reply_detail;
pub(crate) mod withdraw;

use std::sync::{Arc, OnceLock};

use super::common::context::NodeContext;
use super::common::executor_hooks::ExecutorHooks;
use super::common::local_status::LocalStatus;
use super::consensus::replica::Replica;
use super::disk::DiskManager;
use super::peers::Peers;
use super::proposal::proposer::Proposer;
use crate::model::{CodecError, EncodedEvents, LogBatch, LogEvent, Time};

/// Routes requests to the responsible node, and serves those that peers route here.
pub(crate) struct Forwarder {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    peers: Arc<Peers>,
    disk: Arc<DiskManager>,
    executor: Arc<dyn ExecutorHooks>,
    query_handler: OnceLock<Arc<dyn query::QueryHandler>>,
    barriers: barrier_queue::BarrierQueue<read_barrier::BarrierEnd>,
}

/// A forwarded request that cannot be decoded. It has had no effect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MalformedRequest {
    #[error("unknown proposal class")]
    UnknownClass,
    #[error("the request contains no event")]
    NoEvent,
    #[error(transparent)]
    LogBatch(#[from] CodecError),
}

impl Forwarder {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        replica: Arc<Replica>,
        proposer: Arc<Proposer>,
        peers: Arc<Peers>,
        disk: Arc<DiskManager>,
        executor: Arc<dyn ExecutorHooks>,
    ) -> Forwarder {
        Forwarder {
            ctx: replica.ctx.clone(),
            local,
            replica,
            proposer,
            peers,
            disk,
            executor,
            query_handler: OnceLock::new(),
            barriers: barrier_queue::BarrierQueue::new(),
        }
    }
}

/// Encodes events for an RPC by wrapping them in a `LogBatch`, whose timestamps the receiver ignores.
fn encode_events(events: impl AsRef<[LogEvent]>) -> Vec<u8> {
    LogBatch::encode_parts(Time(0), Time(0), &[EncodedEvents::new(events.as_ref())])
}

/// Decodes a single event encoded by [`encode_events`].
fn decode_event(batch: &[u8]) -> Option<LogEvent> {
    LogBatch::decode(batch).ok()?.events.pop()
}
