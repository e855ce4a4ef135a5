//! Models of receivers, which record every request.
//!
//! A random choice depends only on the task and on the number of its request. A task is therefore
//! treated alike in a run with neighbours and in one without.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use horolog::executor::{
    ConnectionAge, Delivery, DeliveryRequest, DeliveryResult, FailureKind, RouteError,
};
use horolog::model::NodeId;
use horolog::rng::SplitMix64;
use tokio::time::Instant;

use crate::host::Host;
use crate::workload::{Affected, Capacity, Failure, Latency, SECOND, Stream};

/// How long a receiver takes to turn a request away.
const REJECTION_LATENCY: u64 = 3;
/// The seconds after which Linux sends a connection's first packet, until one is answered.
const SYN_TIMES: [u64; 10] = [0, 1, 2, 3, 4, 5, 7, 11, 19, 35];

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub start: u64,
    pub end: u64,
    pub node: NodeId,
    pub succeeded: bool,
}

/// The receivers of all streams.
pub struct Receivers {
    start: Instant,
    by_stream: Vec<Arc<Mutex<Receiver>>>,
}

struct Receiver {
    stream: Stream,
    host: Host,
    seed: u64,
    /// Chooses the connections that are ignored.
    connections: SplitMix64,
    /// The requests of each task.
    requests: Vec<Vec<Request>>,
    pool: Arc<Mutex<Pool>>,
}

#[derive(Default)]
struct Pool {
    /// When each busy worker will have finished the requests that wait for it.
    workers: BinaryHeap<Reverse<u64>>,
    /// When each request that waits for a worker will get one.
    queue: Vec<u64>,
    /// How much of a rate or quota was in use at `used_at`.
    used: f64,
    used_at: u64,
    /// The backends of a load balancer, of which the first gets the next request.
    backends: VecDeque<(u64, Pool)>,
    sidecars: BTreeMap<NodeId, Pool>,
}

impl Receivers {
    pub fn new(streams: &[Stream], seed: u64) -> Receivers {
        let mut seeds = SplitMix64::new(seed);
        let mut hosts: BTreeMap<u64, Host> = BTreeMap::new();
        let receiver = |stream: &Stream| Receiver {
            stream: stream.clone(),
            host: hosts.entry(stream.host).or_default().clone(),
            seed: seeds.next_u64(),
            connections: SplitMix64::new(seed),
            requests: vec![Vec::new(); stream.task_count() as usize],
            pool: Arc::default(),
        };
        let mut receivers = Vec::from_iter(streams.iter().map(receiver));

        for (index, stream) in streams.iter().enumerate() {
            if let Some(Capacity::PoolOf(owner)) = stream.capacity {
                receivers[index].pool = receivers[owner].pool.clone();
                receivers[index].stream.capacity = streams[owner].capacity;
            }
        }

        Receivers {
            start: Instant::now(),
            by_stream: receivers
                .into_iter()
                .map(Mutex::new)
                .map(Arc::new)
                .collect(),
        }
    }

    pub fn requests(&self, stream: usize, task: u64) -> Vec<Request> {
        self.by_stream[stream].lock().unwrap().requests[task as usize].clone()
    }
}

impl Delivery for Receivers {
    fn deliver(&self, call: DeliveryRequest) -> BoxFuture<'static, DeliveryResult> {
        let connect_timeout = call.timeout.std();
        let delivery = self.deliver_or_give_up(call, connect_timeout);
        Box::pin(delivery.unwrap_or_else(|_| DeliveryResult {
            connection: ConnectionAge::Unaccepted,
            ..DeliveryResult::failed(FailureKind::Timeout, "timed out while connecting")
        }))
    }

    fn deliver_or_give_up(
        &self,
        call: DeliveryRequest,
        connect_timeout: Duration,
    ) -> BoxFuture<'static, Result<DeliveryResult, RouteError>> {
        let (stream, task) = call.key.id.split_once('-').unwrap();
        let stream: usize = stream.parse().unwrap();
        let task: usize = task.parse().unwrap();

        let start = self.start;
        let receiver = self.by_stream[stream].clone();
        let transit = receiver.lock().unwrap().transit(task);
        let capacity = receiver.lock().unwrap().stream.capacity;
        if let Some(Capacity::ListenQueue { backlog }) = capacity {
            return Box::pin(async move {
                tokio::time::sleep(transit).await;
                Receiver::listen(receiver, backlog, task, call, connect_timeout, start).await
            });
        }

        if let Some(wait) = receiver.lock().unwrap().ignored_for(start.elapsed()) {
            let receiver = receiver.clone();
            return Box::pin(async move {
                tokio::time::timeout(connect_timeout, tokio::time::sleep(wait))
                    .await
                    .map_err(|_| RouteError::ConnectTimeout)?;
                Ok(Receiver::serve(receiver, task, call, start).await)
            });
        }

        if receiver.lock().unwrap().stream.blocks_for > 0 {
            return Box::pin(Receiver::block_and_serve(receiver, task, call, start).map(Ok));
        }

        if transit.is_zero() {
            return Box::pin(Receiver::serve(receiver, task, call, start).map(Ok));
        }
        Box::pin(async move {
            tokio::time::sleep(transit).await;
            Ok(Receiver::serve(receiver, task, call, start).await)
        })
    }
}

impl Receiver {
    fn transit(&self, task: usize) -> Duration {
        let request = (task << 8 | self.requests[task].len()) as u64;
        let millis = SplitMix64::new(!self.seed ^ request).below(self.stream.transit + 1);
        Duration::from_millis(millis)
    }

    /// Returns how long a new connection takes, if its first packet is ignored.
    fn ignored_for(&mut self, now: Duration) -> Option<Duration> {
        let fault = self.stream.fault.as_ref()?;
        let is_faulty = |time: Duration| fault.period.contains(&(time.as_millis() as u64));
        if fault.failure != Failure::Ignore || !is_faulty(now) {
            return None;
        }
        if let Affected::Requests(percent) = fault.affects
            && self.connections.below(100) >= percent
        {
            return None;
        }

        let mut delays = SYN_TIMES.into_iter().map(Duration::from_secs);
        let accepted = delays.find(|delay| !is_faulty(now + *delay));
        Some(accepted.unwrap_or(Duration::MAX))
    }

    /// Handles a request that has just arrived. `start` is that of the run.
    fn serve(
        shared: Arc<Mutex<Receiver>>,
        task: usize,
        call: DeliveryRequest,
        start: Instant,
    ) -> BoxFuture<'static, DeliveryResult> {
        let now = start.elapsed().as_millis() as u64;
        let mut receiver = shared.lock().unwrap();
        let (mut took, mut result) = receiver.respond(task, call.node, now);
        if let Some(fault) = &receiver.stream.fault
            && let Failure::Deploy(status) = fault.failure
            && (now..now + took).contains(&fault.period.start)
        {
            took = fault.period.start - now;
            result = match status {
                Some(status) => DeliveryResult::status(status),
                None => DeliveryResult::failed(FailureKind::Broken, "connection reset"),
            };
        }
        if took >= call.timeout.0 {
            took = call.timeout.0;
            result = DeliveryResult::failed(FailureKind::Timeout, "timed out");
        }

        // An event loop's response depends on later requests, so it is recorded when it arrives.
        let accepts_slowly = matches!(receiver.stream.capacity, Some(Capacity::EventLoop));
        let is_event_loop =
            accepts_slowly || matches!(receiver.stream.capacity, Some(Capacity::Thread));
        let index = receiver.requests[task].len();
        receiver.requests[task].push(Request {
            start: now,
            end: now + took,
            node: call.node,
            succeeded: result.status == 200 && !is_event_loop,
        });

        let host = receiver.host.clone();
        let keeps_alive = receiver.stream.keeps_alive;
        drop(receiver);

        Box::pin(async move {
            let connection = host.connect(call.node);
            let took = Duration::from_millis(took);
            if is_event_loop {
                let is_accepted = connection == ConnectionAge::Reused || !accepts_slowly;
                let response = host.block_event_loop(is_accepted, took);
                if tokio::time::timeout(call.timeout.std(), response)
                    .await
                    .is_err()
                {
                    result = DeliveryResult::failed(FailureKind::Timeout, "timed out");
                }
                let request = &mut shared.lock().unwrap().requests[task][index];
                request.end = start.elapsed().as_millis() as u64;
                request.succeeded = result.status == 200;
            } else {
                tokio::time::sleep(took).await;
            }

            if result.failure.is_none() && keeps_alive {
                host.keep_alive(call.node);
            }
            DeliveryResult {
                connection,
                ..result
            }
        })
    }

    /// Handles a request that has to get through the host's event loop first, even to be rejected.
    async fn block_and_serve(
        shared: Arc<Mutex<Receiver>>,
        task: usize,
        call: DeliveryRequest,
        start: Instant,
    ) -> DeliveryResult {
        let host = shared.lock().unwrap().host.clone();
        let stream = shared.lock().unwrap().stream.clone();

        let connection = host.connect(call.node);
        let is_accepted = connection == ConnectionAge::Reused || !stream.accepts_slowly;
        host.block_event_loop(is_accepted, Duration::from_millis(stream.blocks_for))
            .await;

        // The rest of the request uses the same connection.
        host.keep_alive(call.node);
        DeliveryResult {
            connection,
            ..Receiver::serve(shared, task, call, start).await
        }
    }

    /// Handles a request for which there may be no room in the listen queue.
    async fn listen(
        shared: Arc<Mutex<Receiver>>,
        backlog: u64,
        task: usize,
        call: DeliveryRequest,
        connect_timeout: Duration,
        start: Instant,
    ) -> Result<DeliveryResult, RouteError> {
        let sent = Instant::now();
        let now = || start.elapsed().as_millis() as u64;
        let (latency, response) = shared.lock().unwrap().respond(task, call.node, now());
        let pool = shared.lock().unwrap().pool.clone();

        let connect = async {
            let delays = SYN_TIMES.into_iter().map(Duration::from_secs);
            for delay in delays.take_while(|delay| *delay < connect_timeout) {
                tokio::time::sleep_until(sent + delay).await;
                let mut pool = pool.lock().unwrap();
                if let Ok(wait) = pool.wait_for_worker(1, backlog, latency, now()) {
                    return Duration::from_millis(wait + latency);
                }
            }
            std::future::pending().await
        };
        let took = tokio::time::timeout(connect_timeout, connect)
            .await
            .map_err(|_| RouteError::ConnectTimeout)?;

        let accepted = now();
        let deadline = sent + call.timeout.std();
        let result = match tokio::time::timeout_at(deadline, tokio::time::sleep(took)).await {
            Ok(()) => response,
            Err(_) => DeliveryResult::failed(FailureKind::Timeout, "timed out"),
        };

        shared.lock().unwrap().requests[task].push(Request {
            start: accepted,
            end: now(),
            node: call.node,
            succeeded: result.status == 200,
        });
        Ok(DeliveryResult {
            connection: ConnectionAge::New,
            ..result
        })
    }

    /// Returns the time until the response, and the response.
    fn respond(&mut self, task: usize, node: NodeId, now: u64) -> (u64, DeliveryResult) {
        let mut of_task = SplitMix64::new(self.seed ^ task as u64);
        let mut of_request = SplitMix64::new(of_task.next_u64() ^ self.requests[task].len() as u64);
        let latency = match self.stream.latency {
            Latency::Fixed(latency) => latency,
            Latency::Uniform(longest) => 1 + of_request.below(longest),
            Latency::Between { shortest, longest } => {
                shortest + of_request.below(longest - shortest)
            }
            Latency::HeavyTailed(longest) => longest.div_ceil(1 + of_request.below(100)),
            Latency::Exponential(longest) => {
                let share = (1 + of_request.below(1_000)) as f64 / 1_000.0;
                longest.min(1 + (-share.ln() * longest as f64 / 5.0) as u64)
            }
            Latency::Mixed(longest) if of_request.below(100) < 30 => {
                longest - of_request.below(longest / 10)
            }
            Latency::Mixed(_) => 200,
            Latency::Degrading { from, longest } if now >= from => longest,
            Latency::Degrading { .. } => 50,
            Latency::Slowing { from, before, .. } if now < from => before,
            Latency::Slowing { longest, .. } => longest - of_request.below(longest / 3),
            Latency::Cold { until, longest } if now < until => {
                longest - of_request.below(longest / 2)
            }
            Latency::Cold { .. } => 30,
        };

        let fault = self.stream.fault.as_ref().filter(|fault| {
            let is_affected = match fault.affects {
                Affected::All => true,
                Affected::AllExcept { from, until } => !(from..until).contains(&now),
                Affected::FirstAttempts => self.requests[task].is_empty(),
                Affected::Requests(percent) => of_request.below(100) < percent,
                Affected::RequestsAfterSpike {
                    peak,
                    until,
                    percent,
                } => of_request.below(100) < if now < until { peak } else { percent },
                Affected::Tasks(percent) => of_task.below(100) < percent,
                Affected::Node(refused) => node == refused,
            };
            is_affected && fault.period.contains(&now)
        });

        let failed = |kind| DeliveryResult::failed(kind, "failed");
        if let Some(wait) = self.dropped_after(now) {
            return (wait, failed(FailureKind::Broken));
        }

        match fault.map(|fault| fault.failure) {
            Some(Failure::Status(status @ (500 | 502))) => {
                (latency, DeliveryResult::status(status))
            }
            Some(Failure::Status(status) | Failure::Deploy(Some(status))) => {
                (REJECTION_LATENCY, DeliveryResult::status(status))
            }
            Some(Failure::Reset) => (latency, failed(FailureKind::Broken)),
            Some(Failure::Hang) => (u64::MAX, failed(FailureKind::Timeout)),
            Some(Failure::Unreachable | Failure::Deploy(None)) => {
                (REJECTION_LATENCY, failed(FailureKind::Connect))
            }
            None | Some(Failure::Ignore) => match self.admit(node, latency, now) {
                Ok(wait) => (wait + latency, DeliveryResult::status(200)),
                Err(status) => (REJECTION_LATENCY, DeliveryResult::status(status)),
            },
        }
    }

    /// Returns how long a request waits until its connection is closed, unless it gets a worker.
    fn dropped_after(&self, now: u64) -> Option<u64> {
        let Some(Capacity::DroppingPool { workers, patience }) = self.stream.capacity else {
            return None;
        };

        let pool = self.pool.lock().unwrap();
        let Reverse(first_free) = *pool.workers.peek()?;
        let is_full = pool.workers.len() as u64 == workers && first_free > now + patience;
        is_full.then_some(patience)
    }

    /// Returns how long a request waits for a worker, or the status with which it is rejected.
    fn admit(&mut self, node: NodeId, latency: u64, now: u64) -> Result<u64, u16> {
        let mut pool = self.pool.lock().unwrap();

        match self.stream.capacity {
            None | Some(Capacity::EventLoop | Capacity::Thread | Capacity::ListenQueue { .. }) => {
                Ok(0)
            }
            Some(Capacity::Pool { workers, queue }) => {
                pool.wait_for_worker(workers, queue, latency, now)
            }
            Some(Capacity::Backends(workers)) => pool.wait_for_backend(workers, latency, now),
            Some(Capacity::LeastBusyBackends(workers)) => {
                pool.skip_busier_backends(now);
                pool.wait_for_backend(workers, latency, now)
            }
            Some(Capacity::Sidecars(workers)) => {
                let sidecar = pool.sidecars.entry(node).or_default();
                sidecar.wait_for_worker(workers[node as usize - 1], u64::MAX, latency, now)
            }
            Some(Capacity::Semaphore { workers }) => pool
                .wait_for_worker(workers, 0, latency, now)
                .map_err(|_| 429),
            Some(Capacity::GrowingPool { from, .. }) if now >= from => Ok(0),
            Some(
                Capacity::DroppingPool { workers, .. } | Capacity::GrowingPool { workers, .. },
            ) => pool.wait_for_worker(workers, u64::MAX, latency, now),
            Some(Capacity::PoolOf(_)) => unreachable!("it has been replaced by that pool"),
            Some(Capacity::Rate { per_second, status }) => {
                pool.refill(per_second, now);
                pool.take_token(per_second, status)
            }
            Some(Capacity::SmallBucket {
                per_second,
                burst,
                status,
            }) => {
                pool.refill(per_second, now);
                pool.take_token(burst + 1, status)
            }
            Some(Capacity::Spacing { interval }) => {
                if pool.used > 0.0 && now < pool.used_at + interval {
                    return Err(429);
                }
                pool.used = 1.0;
                pool.used_at = now;
                Ok(0)
            }
            Some(Capacity::Quota { count, period }) => {
                if now / period != pool.used_at / period {
                    pool.used = 0.0;
                }
                pool.used_at = now;
                pool.take_token(count, 429)
            }
        }
    }
}

impl Pool {
    fn refill(&mut self, per_second: u64, now: u64) {
        let tokens = ((now - self.used_at) * per_second) as f64 / SECOND as f64;
        self.used = (self.used - tokens).max(0.0);
        self.used_at = now;
    }

    fn take_token(&mut self, tokens: u64, status: u16) -> Result<u64, u16> {
        if self.used + 1.0 > tokens as f64 {
            return Err(status);
        }

        self.used += 1.0;
        Ok(0)
    }

    fn skip_busier_backends(&mut self, now: u64) {
        let requests = |(_, backend): &(u64, Pool)| {
            let waiting = backend.queue.iter().filter(|start| **start > now);
            let running = backend.workers.iter().filter(|Reverse(free)| *free > now);
            waiting.count() + running.count()
        };

        let least_busy = (0..self.backends.len()).min_by_key(|at| requests(&self.backends[*at]));
        self.backends.rotate_left(least_busy.unwrap_or(0));
    }

    fn wait_for_backend(&mut self, workers: &[u64], latency: u64, now: u64) -> Result<u64, u16> {
        if self.backends.is_empty() {
            self.backends = workers
                .iter()
                .map(|count| (*count, Pool::default()))
                .collect();
        }

        self.backends.rotate_left(1);
        let (workers, backend) = self.backends.back_mut().unwrap();
        backend.wait_for_worker(*workers, u64::MAX, latency, now)
    }

    fn wait_for_worker(
        &mut self,
        workers: u64,
        queue: u64,
        latency: u64,
        now: u64,
    ) -> Result<u64, u16> {
        self.queue.retain(|start| *start > now);
        let has_free_worker = (self.workers.len() as u64) < workers
            || self
                .workers
                .peek()
                .is_some_and(|Reverse(free)| *free <= now);
        if self.queue.len() as u64 >= queue && !has_free_worker {
            return Err(503);
        }

        let mut start = now;
        if self.workers.len() as u64 == workers {
            start = now.max(self.workers.pop().unwrap().0);
        }
        self.workers.push(Reverse(start + latency));
        self.queue.push(start);
        Ok(start - now)
    }
}
