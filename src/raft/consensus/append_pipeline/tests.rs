//! Tests of the append pipeline against a follower that responds when the test says so.

use futures::FutureExt;
use futures::channel::{mpsc, oneshot};
use futures::stream::BoxStream;
use openraft::EntryPayload;
use openraft::errors::NetworkError;
use openraft::raft::AppendError;
use std::sync::Mutex;

use super::*;
use crate::model::encode;
use crate::raft::consensus::messages::{AppendResponse, read_append_response};
use crate::raft::consensus::types::{Entry, Payload, Vote, from_position_bytes};

#[derive(Default)]
struct Follower {
    is_old: bool,
    /// Sending fails once this many requests are unanswered.
    accepts: Option<usize>,
    unanswered: Mutex<VecDeque<oneshot::Sender<AppendResponse>>>,
}

impl Follower {
    fn unanswered(&self) -> usize {
        self.unanswered.lock().unwrap().len()
    }

    fn respond(&self, position: usize, response: AppendResponse) {
        let reply = self.unanswered.lock().unwrap().remove(position).unwrap();
        reply.send(response).unwrap();
    }

    fn acknowledge_oldest(&self) {
        self.respond(0, AppendResponse::Success);
    }
}

impl AppendTransport for Follower {
    fn is_ordered(&self) -> bool {
        !self.is_old
    }

    async fn send(&self, request: &Request) -> Result<PendingResponse, RPCError<Types>> {
        if self.accepts == Some(self.unanswered()) {
            return Err(NetworkError::new(&std::io::Error::other("closed")).into());
        }
        let (reply, response) = oneshot::channel();
        self.unanswered.lock().unwrap().push_back(reply);
        let sent = AppendRange::from(request);
        Ok(Box::pin(async move {
            Ok(read_append_response(&encode(&response.await.unwrap()), sent).unwrap())
        }))
    }
}

struct Leader<'a> {
    requests: mpsc::UnboundedSender<Request>,
    appended: watch::Sender<u64>,
    results: BoxStream<'a, Response>,
    last: u64,
}

fn id(index: u64) -> Option<LogId> {
    Some(from_position_bytes((1, 1, index)))
}

impl Leader<'_> {
    fn new(follower: &Follower) -> Leader<'_> {
        let (requests, input) = mpsc::unbounded();
        let (appended, log) = watch::channel(0);
        Leader {
            requests,
            appended,
            results: pipeline(follower, input, log).boxed(),
            last: 0,
        }
    }

    fn request(&self, entries: Vec<Entry>) {
        let request = Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: id(self.last),
            leader_commit: None,
            entries,
        };
        self.requests.unbounded_send(request).unwrap();
    }

    /// Appends `count` entries of `bytes` bytes, each in its own request.
    fn append(&mut self, count: usize, bytes: usize) {
        for _ in 0..count {
            self.request(vec![Entry {
                log_id: id(self.last + 1).unwrap(),
                payload: EntryPayload::Normal(Payload(vec![0; bytes].into())),
            }]);
            self.last += 1;
            self.appended.send_replace(self.last);
        }
    }

    fn poll(&mut self) -> Option<Option<Response>> {
        self.results.next().now_or_never()
    }

    /// Runs the pipeline until it waits, and returns the indexes that it reported as matched.
    fn matched(&mut self) -> Vec<u64> {
        let results = std::iter::from_fn(|| self.poll());
        let ids = results.map(|result| result.unwrap().unwrap().unwrap().unwrap());
        ids.map(|id| id.index()).collect()
    }

    fn is_waiting(&mut self) -> bool {
        self.poll().is_none()
    }
}

#[test]
fn window_is_bounded_in_requests_and_bytes() {
    for (bytes, window) in [
        (10, MAX_APPENDS_IN_FLIGHT),
        (MAX_APPEND_BYTES_IN_FLIGHT / 4, 4),
        (MAX_APPEND_BYTES_IN_FLIGHT + 1, 1),
    ] {
        let follower = Follower::default();
        let mut leader = Leader::new(&follower);
        leader.append(window + 2, bytes);
        assert!(leader.is_waiting());
        assert_eq!(follower.unanswered(), window);
        follower.acknowledge_oldest();
        assert_eq!(leader.matched(), [1]);
        assert_eq!(follower.unanswered(), window);
    }
}

#[test]
fn older_follower_gets_one_request_at_a_time() {
    let follower = Follower {
        is_old: true,
        ..Follower::default()
    };
    let mut leader = Leader::new(&follower);
    leader.append(3, 10);
    assert!(leader.is_waiting());
    for index in 1..=3 {
        assert_eq!(follower.unanswered(), 1);
        follower.acknowledge_oldest();
        assert_eq!(leader.matched(), [index]);
    }
}

#[test]
fn results_keep_request_order_and_end_with_the_requests() {
    let follower = Follower::default();
    let mut leader = Leader::new(&follower);
    leader.append(3, 10);
    assert!(leader.is_waiting());
    follower.respond(1, AppendResponse::Success);
    assert!(leader.is_waiting());
    follower.acknowledge_oldest();
    assert_eq!(leader.matched(), [1, 2]);
    leader.requests.close_channel();
    follower.acknowledge_oldest();
    assert!(matches!(leader.poll(), Some(Some(Ok(Ok(last)))) if last == id(3)));
    assert!(matches!(leader.poll(), Some(None)));
}

#[test]
fn conflict_ends_the_pipeline() {
    let follower = Follower::default();
    let mut leader = Leader::new(&follower);
    leader.append(2, 10);
    assert!(leader.is_waiting());
    follower.respond(0, AppendResponse::Conflict);
    follower.acknowledge_oldest();
    let result = leader.poll().unwrap().unwrap().unwrap();
    assert!(matches!(result, Err(AppendError::Conflict { log_id, .. }) if Some(log_id) == id(0)));
    assert!(matches!(leader.poll(), Some(None)));
}

#[test]
fn send_failure_is_reported_after_earlier_responses() {
    let follower = Follower {
        accepts: Some(1),
        ..Follower::default()
    };
    let mut leader = Leader::new(&follower);
    leader.append(3, 10);
    assert!(leader.is_waiting());
    follower.acknowledge_oldest();
    assert!(matches!(leader.poll(), Some(Some(Ok(Ok(last)))) if last == id(1)));
    assert!(matches!(leader.poll(), Some(Some(Err(_)))));
    assert!(matches!(leader.poll(), Some(None)));
    assert_eq!(follower.unanswered(), 0);
}

#[test]
fn commit_update_does_not_delay_an_acknowledgement() {
    let follower = Follower::default();
    let mut leader = Leader::new(&follower);
    leader.append(1, 10);
    leader.request(Vec::new());
    assert!(leader.is_waiting());
    assert_eq!(follower.unanswered(), 1);
    follower.acknowledge_oldest();
    assert_eq!(leader.matched(), [1]);
    leader.append(1, 10);
    assert!(leader.is_waiting());
    assert_eq!(follower.unanswered(), 2, "the update and the next entry");
}
