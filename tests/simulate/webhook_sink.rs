//! The simulated receivers. Their record of deliveries is the ground truth for the checkers.
//!
//! The path of the target URL selects the response: `/ok`, `/slow/<ms>`, `/fail/<times>`, `/later`
//! (202), `/gone` (410), `/hang`, `/break`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use horolog::executor::{Delivery, DeliveryRequest, DeliveryResult, FailureKind, RouteError};
use horolog::rng::SplitMix64;
use serde_json::{Value, json};

use crate::machine::{EPOCH_US, TrueTime};

/// How long the real client waits for a request to be acknowledged.
const ACK_TIMEOUT: Duration = Duration::from_secs(4);

/// A delivery that a receiver got.
#[derive(Clone, Debug)]
pub struct ReceivedDelivery {
    pub node: u64,
    pub t_us: u64,
    pub app: String,
    pub id: String,
    pub attempt: u32,
    pub fence: u64,
    pub due_ms: u64,
    pub webhook_id: String,
    pub body: String,
    pub status: u16,
    /// Whether the connection breaks before the node has read the response.
    pub is_response_lost: bool,
    pub end_us: Option<u64>,
}

impl ReceivedDelivery {
    pub fn to_json(&self) -> Value {
        json!({
            "t": EPOCH_US + self.t_us, "app": self.app, "id": self.id, "attempt": self.attempt,
            "fence": self.fence, "due": self.due_ms, "answer": self.status,
            "webhook_id": self.webhook_id, "body": self.body,
            "end": EPOCH_US + self.end_us.unwrap_or(self.t_us),
        })
    }
}

/// How a node fails to reach the receivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteFault {
    Refused,
    /// Packets vanish, so connecting never ends.
    Dropped,
    /// Connections open, but requests vanish.
    Lossy,
}

struct SinkState {
    route_faults: BTreeMap<u64, RouteFault>,
    deliveries: Vec<ReceivedDelivery>,
    /// Set once the faults have ended. Receivers that would otherwise hang, break the connection or
    /// return 202 then return 200.
    recovered: bool,
    rng: SplitMix64,
}

/// A cloneable handle to all receivers of a run.
#[derive(Clone)]
pub struct Sink {
    true_time: TrueTime,
    state: Arc<Mutex<SinkState>>,
}

impl Sink {
    pub fn new(true_time: TrueTime, seed: u64) -> Sink {
        let state = SinkState {
            route_faults: BTreeMap::new(),
            deliveries: Vec::new(),
            recovered: false,
            rng: SplitMix64::new(seed),
        };
        Sink {
            true_time,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Returns the delivery client for `node`.
    pub fn client_for(&self, node: u64) -> SinkClient {
        SinkClient(self.clone(), node)
    }

    pub fn set_route_fault(&self, node: u64, fault: Option<RouteFault>) {
        let faults = &mut self.state().route_faults;
        faults.remove(&node);
        faults.extend(fault.map(|fault| (node, fault)));
    }

    fn route_fault(&self, node: u64) -> Option<RouteFault> {
        self.state().route_faults.get(&node).copied()
    }

    /// Returns all deliveries so far.
    pub fn deliveries(&self) -> Vec<ReceivedDelivery> {
        self.state().deliveries.clone()
    }

    /// Returns the delivery with this number, once it has ended.
    pub fn ended(&self, number: usize) -> Option<ReceivedDelivery> {
        let state = self.state();
        let delivery = state.deliveries.get(number)?;
        delivery.end_us.map(|_| delivery.clone())
    }

    pub fn count(&self) -> usize {
        self.state().deliveries.len()
    }

    /// Makes every simulated receiver that hangs, breaks connections or returns 202 respond with
    /// 200 from now on. Without this, tasks held up by such a receiver's circuit breaker, or by an
    /// unfinished schedule run, would not finish before the simulation ends.
    pub fn recover(&self) {
        self.state().recovered = true;
    }

    /// Ends the in-flight deliveries of a node that has terminated.
    pub fn node_terminated(&self, node: u64) {
        let now_us = self.true_time.us();
        let mut state = self.state();
        let open = state
            .deliveries
            .iter_mut()
            .filter(|delivery| delivery.node == node);
        open.for_each(|delivery| delivery.end_us = delivery.end_us.or(Some(now_us)));
    }

    fn state(&self) -> MutexGuard<'_, SinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, at: usize, status: u16) {
        let now_us = self.true_time.us();
        let mut state = self.state();
        state.deliveries[at].status = status;
        state.deliveries[at].end_us = Some(now_us);
    }
}

/// A node's simulated HTTP client, which delivers directly to the sink.
pub struct SinkClient(Sink, u64);

impl Delivery for SinkClient {
    fn deliver_or_give_up(
        &self,
        call: DeliveryRequest,
        connect_timeout: Duration,
    ) -> BoxFuture<'static, Result<DeliveryResult, RouteError>> {
        let (timeout, error) = match self.0.route_fault(self.1) {
            Some(RouteFault::Dropped) => (connect_timeout, RouteError::ConnectTimeout),
            Some(RouteFault::Lossy) => (ACK_TIMEOUT, RouteError::Unacknowledged),
            _ => return self.deliver(call).map(Ok).boxed(),
        };
        #[allow(clippy::disallowed_methods)] // Simulates the timeout.
        let waiting = tokio::time::sleep(timeout.min(call.timeout.std()));
        waiting.map(move |()| Err(error)).boxed()
    }

    fn deliver(&self, call: DeliveryRequest) -> BoxFuture<'static, DeliveryResult> {
        let sink = self.0.clone();
        let node = self.1;
        Box::pin(async move {
            match sink.route_fault(node) {
                Some(RouteFault::Refused) => {
                    return DeliveryResult::failed(FailureKind::Connect, "connection refused");
                }
                Some(RouteFault::Dropped | RouteFault::Lossy) => {
                    #[allow(clippy::disallowed_methods)] // Simulates the timeout.
                    tokio::time::sleep(call.timeout.std()).await;
                    return DeliveryResult::failed(FailureKind::Timeout, "timed out");
                }
                None => {}
            }
            let (at, latency_us, lost, recovered) = {
                let mut state = sink.state();
                let latency_us = 500 + state.rng.below(4_000);
                let lost = state.rng.below(100) == 0;
                let delivery = ReceivedDelivery {
                    node,
                    t_us: sink.true_time.us(),
                    app: call.key.app.to_string(),
                    id: call.key.id.to_string(),
                    attempt: call.fence.attempt,
                    fence: call.fence.number(),
                    due_ms: call.due.0,
                    webhook_id: format!("{}_{}", call.seq.0, call.work),
                    body: format!("{:.40}", json!(call.http.body).to_string()),
                    status: 0,
                    is_response_lost: lost,
                    end_us: None,
                };
                state.deliveries.push(delivery);
                let at = state.deliveries.len() - 1;
                (at, latency_us, lost, state.recovered)
            };
            let (status, delay) = match scripted_response(&call.http.url, call.fence.attempt) {
                (0 | 202, _) if recovered => (200, Some(Duration::ZERO)),
                response => response,
            };
            let delay = delay.map(|delay| delay + Duration::from_micros(latency_us));
            let timeout = call.timeout.std();
            #[allow(clippy::disallowed_methods)] // Simulates the receiver's response time.
            match delay.filter(|delay| *delay < timeout) {
                Some(delay) => tokio::time::sleep(delay).await,
                None => {
                    tokio::time::sleep(timeout).await;
                    sink.end(at, 0);
                    return DeliveryResult::failed(FailureKind::Timeout, "timed out");
                }
            }
            sink.end(at, status);
            if status == 0 || lost {
                DeliveryResult::failed(FailureKind::Broken, "the connection broke")
            } else {
                DeliveryResult::status(status)
            }
        })
    }
}

/// Returns the status (0 for a broken connection) and the delay that `url` selects. The delay is
/// `None` if the receiver never responds.
fn scripted_response(url: &str, attempt: u32) -> (u16, Option<Duration>) {
    let mut path = url
        .rsplit("//")
        .next()
        .unwrap_or_default()
        .split('/')
        .skip(1);
    let script = path.next().unwrap_or_default();
    let number = path.next();
    let number: u64 = number.and_then(|text| text.parse().ok()).unwrap_or(0);
    let immediately = Some(Duration::ZERO);
    match script {
        "slow" => (200, Some(Duration::from_millis(number))),
        "fail" if u64::from(attempt) <= number => (500, immediately),
        "later" => (202, immediately),
        "gone" => (410, immediately),
        "hang" => (0, None),
        "break" => (0, immediately),
        _ => (200, immediately),
    }
}
