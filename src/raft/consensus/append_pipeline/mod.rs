//! Pipelined replication to one follower: sends appends without waiting for earlier responses.
//!
//! The requests share one connection, the follower hands them to Raft in order of arrival
//! (`rpc/server.rs`), and the responses are reported in the same order. The first failure or
//! conflict ends the pipeline; openraft then probes the follower and starts a new one.
//!
//! A request is taken from openraft only if nothing is in flight or the log has entries that were not
//! sent yet. Under load, the commit index thus travels with the next entries instead of on its own.

use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use std::collections::VecDeque;
use tokio::sync::watch;

use super::messages::AppendRange;
use super::types::{LogId, Types, to_log};

/// Maximum number of unanswered appends per follower.
pub(crate) const MAX_APPENDS_IN_FLIGHT: usize = 16;
/// No append is sent to a follower while its unanswered ones hold this many bytes of entries.
pub(crate) const MAX_APPEND_BYTES_IN_FLIGHT: usize = 8 << 20;

type Request = AppendEntriesRequest<Types>;
type Response = Result<AppendResult<Types>, RPCError<Types>>;

/// The response to a request that has been sent. It is first polled when all earlier responses have
/// arrived. Its timeout must start then, or a full window would time out on a slow link.
pub(super) type PendingResponse = BoxFuture<'static, Response>;

/// The connection to a follower. Implemented over peer RPC, and by the tests.
pub(super) trait AppendTransport: Sync {
    /// Returns whether the follower handles concurrent requests in order.
    fn is_ordered(&self) -> bool;
    /// Queues a request behind the earlier ones, within a deadline.
    fn send(
        &self,
        request: &Request,
    ) -> impl Future<Output = Result<PendingResponse, RPCError<Types>>> + Send;
}

struct InFlight {
    /// The id of the entry with which the request ends.
    last: Option<LogId>,
    bytes: usize,
    response: PendingResponse,
}

struct Pipeline<'a, T, S> {
    transport: &'a T,
    /// `None` once the requests have ended or one could not be sent.
    requests: Option<S>,
    /// The index of the last entry in the leader's log.
    appended: watch::Receiver<u64>,
    in_flight: VecDeque<InFlight>,
}

/// Sends `requests` and returns their results in order, up to the first that is not a success.
pub(super) fn pipeline(
    transport: &impl AppendTransport,
    requests: impl Stream<Item = Request> + Send + Unpin,
    appended: watch::Receiver<u64>,
) -> impl Stream<Item = Response> + Send {
    let pipeline = Pipeline {
        transport,
        requests: Some(requests),
        appended,
        in_flight: VecDeque::new(),
    };
    futures::stream::unfold(pipeline, |mut pipeline| async move {
        Some((pipeline.next_result().await?, pipeline))
    })
}

impl<T: AppendTransport, S: Stream<Item = Request> + Unpin> Pipeline<'_, T, S> {
    async fn next_result(&mut self) -> Option<Response> {
        loop {
            let has_room = self.has_room();
            let Some(newest) = self.in_flight.back() else {
                let request = self.requests.as_mut()?.next().await;
                self.send(request).await;
                continue;
            };
            let sent = newest.last.map_or(0, |id| id.index());
            let requests = &mut self.requests;
            let appended = &mut self.appended;
            let next_request = async {
                let requests = requests.as_mut().filter(|_| has_room)?;
                appended.wait_for(|last| *last > sent).await.ok()?;
                Some(requests.next().await)
            };
            let oldest = self.in_flight.front_mut()?;
            tokio::select! {
                biased;
                response = &mut oldest.response => {
                    self.complete_oldest(&response);
                    return Some(response);
                }
                Some(request) = next_request => self.send(request).await,
            }
        }
    }

    fn has_room(&self) -> bool {
        let bytes: usize = self.in_flight.iter().map(|request| request.bytes).sum();
        self.transport.is_ordered()
            && self.in_flight.len() < MAX_APPENDS_IN_FLIGHT
            && bytes < MAX_APPEND_BYTES_IN_FLIGHT
    }

    /// Sends a request, or notes the end of the requests. A failure to send is reported in its
    /// turn, after the earlier responses.
    async fn send(&mut self, request: Option<Request>) {
        let Some(request) = request else {
            self.requests = None;
            return;
        };
        let response = self.transport.send(&request).await.unwrap_or_else(|error| {
            self.requests = None;
            Box::pin(std::future::ready(Err(error)))
        });
        self.in_flight.push_back(InFlight {
            last: AppendRange::from(&request).last,
            bytes: request
                .entries
                .iter()
                .map(|e| to_log(e).encoded_len())
                .sum(),
            response,
        });
    }

    /// Removes the oldest request. Anything but a success ends the pipeline.
    fn complete_oldest(&mut self, response: &Response) {
        self.in_flight.pop_front();
        if !matches!(response, Ok(Ok(_))) {
            self.requests = None;
            self.in_flight.clear();
        }
    }
}

#[cfg(test)]
mod tests;
