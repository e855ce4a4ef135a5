//! Proposes the executor's outcome events to the log, retrying until they are committed.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::bugs::{self, Bug};
use crate::model::LogEvent;
use crate::raft::{
    BEAT_INTERVAL, Busy, Cluster, CommittedEvent, ControlLoop, ProposalClass, ticker,
};

/// Capacity of the outcome channel. When it is full, backpressure makes the executor start fewer
/// deliveries.
pub(super) const CHANNEL_CAPACITY: usize = 8_192;
/// Maximum number of events per proposal.
const MAX_BATCH_SIZE: usize = 512;
/// Maximum number of proposals in flight, so that a slow commit does not cap the delivery rate.
const MAX_BATCHES_IN_FLIGHT: usize = 4;
/// How often to check for a full batch while a proposal is in flight.
const FILL_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(15);
/// Delay between retries while no leader accepts the events.
const RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_millis(50);

/// Proposes the outcome events of delivery attempts to Raft, retrying until each is committed. If
/// an outcome were lost, the next node to own the task's shard would repeat the delivery. Once
/// `stop` is cancelled, drains the channel and returns.
pub(super) async fn run(
    cluster: Cluster,
    mut inbox: mpsc::Receiver<LogEvent>,
    stop: CancellationToken,
) {
    let mut in_flight = FuturesUnordered::new();
    let monitor = cluster.loops().watch(ControlLoop::Outcomes);
    let mut idle = ticker(BEAT_INTERVAL);
    loop {
        if in_flight.is_empty() {
            monitor.beat().await;
        }
        let mut events = Vec::new();
        let has_room = in_flight.len() < MAX_BATCHES_IN_FLIGHT;
        // Further batches start only when they are full, so that a light load shares log entries.
        let may_start = in_flight.is_empty() || (has_room && inbox.len() >= MAX_BATCH_SIZE);
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => {
                monitor.beat().await;
                continue;
            }
            received = inbox.recv_many(&mut events, MAX_BATCH_SIZE), if may_start => {
                if received == 0 {
                    return;
                }
            }
            () = stop.cancelled(), if in_flight.is_empty() => return,
            _ = idle.tick() => continue,
            () = next_check(), if has_room && !may_start => continue,
        }
        let cluster = &cluster;
        in_flight.push(async move {
            commit_all(&mut events, |events| {
                cluster.propose(ProposalClass::Outcome, events)
            })
            .await;
        });
    }
}

async fn next_check() {
    #[allow(clippy::disallowed_methods)] // The channel cannot notify at a given length.
    tokio::time::sleep(FILL_CHECK_INTERVAL).await;
}

/// Retries until every event is committed.
async fn commit_all<F>(events: &mut Vec<LogEvent>, decide: impl Fn(Vec<LogEvent>) -> F)
where
    F: Future<Output = Vec<Result<CommittedEvent, Busy>>>,
{
    while !events.is_empty() {
        let mut results = decide(events.clone()).await.into_iter();
        // Keep the events that failed, to propose them again. That is safe even if one was in fact
        // committed, because a duplicate outcome for a finished attempt changes nothing.
        events.retain(|_| results.next().is_none_or(|result| result.is_err()));
        if bugs::on(Bug::OutcomeDropped) {
            events.clear();
        }
        if !events.is_empty() {
            #[allow(clippy::disallowed_methods)] // Retry delay while there is no leader.
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AttemptEnd, Done, Fence, Outcome, Seq};
    use std::collections::VecDeque;
    use std::sync::Mutex;

    #[tokio::test]
    async fn retries_uncommitted_outcomes() {
        let done = |seq| {
            LogEvent::from(Done {
                seq: Seq(seq),
                fence: Fence::default(),
                node: 1,
                end: AttemptEnd::default(),
            })
        };
        let decided = || {
            Ok(CommittedEvent {
                index: 1,
                outcome: Outcome::Folded,
            })
        };
        let results = Mutex::new(VecDeque::from([
            vec![decided(), Err(Busy::NoLeader)],
            vec![Err(Busy::Unknown)],
            vec![decided()],
        ]));
        let proposals = Mutex::new(Vec::new());
        let mut events = vec![done(1), done(2)];
        commit_all(&mut events, |events| {
            proposals.lock().unwrap().push(events);
            let result = results.lock().unwrap().pop_front();
            async move { result.expect("unexpected extra proposal") }
        })
        .await;
        let proposals = proposals.into_inner().unwrap();
        let expected = [vec![done(1), done(2)], vec![done(2)], vec![done(2)]];
        assert_eq!(
            proposals, expected,
            "I-16: uncommitted outcomes are proposed again"
        );
        assert!(events.is_empty());
    }
}
