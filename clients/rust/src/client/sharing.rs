//! Lets concurrent submits to one node share a request.
//!
//! Sharing is below the retry loop: it handles single tries, and gives each the response that a
//! request of its own would have got. A shared request runs as a tokio task, so that no caller's
//! cancellation affects the others.

use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::shared_request::{SHARED_PATH, encode_item, join, split};
use crate::timing::after;
use crate::transport::{Request, Response, Transport};
use crate::{Error, lock};

/// A submit waits only while this many submit requests are in flight.
pub(super) const IN_FLIGHT_MAX: usize = 2;
/// The longest wait, so that a hung connection or a long round trip does not limit the rate.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(50);
/// The server's limit for one request.
pub(super) const SUBMITS_MAX: usize = 256;
/// Half of the server's limit for one request.
pub(super) const REQUEST_BYTES_MAX: usize = 512 << 10;
/// A larger task goes alone.
pub(super) const TASK_BYTES_MAX: usize = 256 << 10;
/// How long submits go singly after a node has refused a shared request.
pub(super) const REFUSAL_MEMORY: Duration = Duration::from_secs(60);

pub(super) struct Node {
    pub url: String,
    transport: Arc<dyn Transport>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    /// The number of `InFlight` values.
    in_flight: usize,
    waiting: Vec<Waiter>,
    bytes: usize,
    /// Counts how often the waiting submits have left. A submit waits until this changes.
    departures: u64,
    refused_until: Option<Instant>,
}

struct Waiter {
    /// The submit's element of a shared request.
    item: Vec<u8>,
    deadline: Instant,
    /// Closed if the caller has given up.
    reply: oneshot::Sender<Reply>,
}

enum Reply {
    SendAlone(InFlight),
    Answered(Result<Response, Error>),
}

/// Counts one submit request. Dropping it, even by cancellation, lets the waiting submits leave.
struct InFlight(Arc<Node>);

/// Submits that leave together, with the count of their request.
struct Departure(Vec<Waiter>, InFlight);

impl Node {
    pub fn new(url: String, transport: Arc<dyn Transport>) -> Self {
        Self {
            url,
            transport,
            queue: Mutex::default(),
        }
    }

    /// Makes one try.
    pub async fn send(
        self: &Arc<Self>,
        request: &Request,
        deadline: Instant,
    ) -> Result<Response, Error> {
        let _in_flight = if request.is_submit() {
            match self.take_turn(request, deadline).await {
                Reply::SendAlone(in_flight) => Some(in_flight),
                Reply::Answered(result) => return result,
            }
        } else {
            None
        };
        self.send_alone(request, deadline).await
    }

    async fn send_alone(&self, request: &Request, deadline: Instant) -> Result<Response, Error> {
        if Instant::now() >= deadline {
            return Err(request.timed_out(&self.url, false));
        }
        let response = timeout_at(deadline, self.transport.send(&self.url, request)).await;
        response.unwrap_or_else(|_| Err(request.timed_out(&self.url, true)))
    }

    async fn take_turn(self: &Arc<Self>, request: &Request, deadline: Instant) -> Reply {
        let (mut reply, turn, full) = {
            let mut queue = lock(&self.queue);
            if queue.in_flight < IN_FLIGHT_MAX
                || request.if_match.is_some()
                || request.body.len() > TASK_BYTES_MAX
                || queue.refused_until.is_some_and(|end| Instant::now() < end)
            {
                return Reply::SendAlone(self.count(&mut queue));
            }
            let item = encode_item(request);
            let overflows = queue.bytes + item.len() > REQUEST_BYTES_MAX;
            let mut full = overflows.then(|| self.depart(&mut queue)).flatten();
            let (sender, reply) = oneshot::channel();
            let turn = queue.departures;
            queue.bytes += item.len();
            queue.waiting.push(Waiter {
                item,
                deadline,
                reply: sender,
            });
            if queue.waiting.len() == SUBMITS_MAX {
                full = self.depart(&mut queue);
            }
            (reply, turn, full)
        };
        Departure::start(full);

        // Every waiter keeps the time, because the oldest may be cancelled.
        let mut answer = timeout_at(deadline.min(after(WAIT_MAX)), &mut reply).await;
        if answer.is_err() {
            let overdue = {
                let mut queue = lock(&self.queue);
                let is_waiting = queue.departures == turn;
                if is_waiting && Instant::now() >= deadline {
                    reply.close();
                    return Reply::Answered(Err(request.timed_out(&self.url, false)));
                }
                is_waiting.then(|| self.depart(&mut queue)).flatten()
            };
            Departure::start(overdue);
            answer = timeout_at(deadline, reply).await;
        }
        match answer {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => {
                let reason = "the runtime that sent the request has shut down";
                Reply::Answered(Err(request.unanswered(&self.url, true, reason)))
            }
            Err(_) => Reply::Answered(Err(request.timed_out(&self.url, true))),
        }
    }

    fn count(self: &Arc<Self>, queue: &mut Queue) -> InFlight {
        queue.in_flight += 1;
        InFlight(self.clone())
    }

    /// Takes the waiting submits. Start or drop the result only after unlocking the queue.
    fn depart(self: &Arc<Self>, queue: &mut Queue) -> Option<Departure> {
        let mut waiters = mem::take(&mut queue.waiting);
        waiters.retain(|waiter| !waiter.reply.is_closed());
        queue.bytes = 0;
        queue.departures += 1;
        (!waiters.is_empty()).then(|| Departure(waiters, self.count(queue)))
    }

    fn release_singly(self: &Arc<Self>, waiters: Vec<Waiter>) {
        for waiter in waiters {
            let in_flight = self.count(&mut lock(&self.queue));
            let _ = waiter.reply.send(Reply::SendAlone(in_flight));
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut queue = lock(&self.0.queue);
        queue.in_flight -= 1;
        let departure = self.0.depart(&mut queue);
        drop(queue);
        Departure::start(departure);
    }
}

impl Departure {
    fn start(departure: Option<Self>) {
        let Some(departure) = departure else { return };
        let Self(waiters, InFlight(node)) = &departure;
        let is_refused = lock(&node.queue).refused_until > Some(Instant::now());
        match Handle::try_current() {
            Ok(runtime) if waiters.len() > 1 && !is_refused => {
                drop(runtime.spawn(departure.send()))
            }
            _ => {
                let Self(waiters, in_flight) = departure;
                in_flight.hand_over(waiters);
            }
        }
    }

    async fn send(self) {
        let Self(mut waiters, in_flight) = self;
        let node = &in_flight.0;
        waiters.retain(|waiter| !waiter.reply.is_closed());
        let Some(deadline) = waiters.iter().map(|waiter| waiter.deadline).max() else {
            return;
        };
        let items: Vec<&[u8]> = waiters.iter().map(|waiter| &waiter.item[..]).collect();
        let request = join(&items);

        let results = match node.send_alone(&request, deadline).await {
            // An older server or a gateway does not allow sharing. Nothing has been stored.
            Ok(Response {
                status: 400..=407 | 409..=428 | 430..=499,
                ..
            }) => {
                lock(&node.queue).refused_until = Some(after(REFUSAL_MEMORY));
                return in_flight.hand_over(waiters);
            }
            Ok(response) => {
                response.interpret(&node.url, SHARED_PATH, |it| split(it, waiters.len()))
            }
            Err(error) => Err(error),
        };
        let mut results = results.map(Vec::into_iter);
        for waiter in waiters {
            let result = match &mut results {
                Ok(responses) => Ok(responses.next().expect("one response per submit")),
                Err(error) => Err(error.clone()),
            };
            let _ = waiter.reply.send(Reply::Answered(result));
        }
    }
}

impl InFlight {
    /// Tells each waiter to send a request of its own. The last one takes over this count.
    fn hand_over(self, mut waiters: Vec<Waiter>) {
        let last = waiters.pop();
        self.0.release_singly(waiters);
        if let Some(last) = last {
            let _ = last.reply.send(Reply::SendAlone(self));
        }
    }
}
