//! Describes the tasks of a run, and how their receivers behave. Times are in milliseconds since the
//! start of the run.

use std::ops::Range;

use horolog::model::{Backoff, NodeId};

pub const SECOND: u64 = 1_000;
pub const MINUTE: u64 = 60 * SECOND;
pub const FOREVER: Range<u64> = 0..u64::MAX;

/// The default of `callbacks.per_target`.
pub const PER_TARGET: u64 = 64;

#[derive(Clone, Debug)]
pub struct Workload {
    pub nodes: NodeId,
    pub streams: Vec<Stream>,
    /// An endpoint that covers the first stream's application and host.
    pub endpoint: Option<KeyPolicy>,
    /// The run ends then, whatever its tasks are doing.
    pub duration: u64,
}

/// What an endpoint does with the key of its tasks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum KeyPolicy {
    RatePerSecond(u64),
    Concurrency(u64),
    Ordered,
    /// The key is ignored, and the rate is that of the whole endpoint.
    SharedRatePerSecond(u64),
    SharedConcurrency(u64),
}

/// A series of similar tasks.
#[derive(Clone, Debug)]
pub struct Stream {
    pub app: u64,
    pub host: u64,
    /// The tasks use these paths in turn.
    pub paths: Range<u64>,
    /// Whether the task's key is also an id at the end of its path, which does not change the class.
    pub has_ids: bool,
    /// Whether it is a name there instead. Different names share a class only by chance.
    pub has_names: bool,
    /// The tasks use these keys in turn.
    pub keys: Range<u64>,
    pub period: Range<u64>,
    /// The time between two batches.
    pub interval: u64,
    /// The number of tasks that are due together.
    pub batch: u64,
    pub attempts: u32,
    pub backoff: Option<Backoff>,
    pub timeout: u64,
    /// The longest time that a request takes to reach the receiver. It mixes the bursts of several nodes.
    pub transit: u64,
    /// How long each request blocks the event loop of its host before it is accepted or rejected.
    pub blocks_for: u64,
    /// Whether that loop accepts only one new connection in each turn.
    pub accepts_slowly: bool,
    pub latency: Latency,
    /// Whether the receiver keeps a connection open for further requests.
    pub keeps_alive: bool,
    pub capacity: Option<Capacity>,
    pub fault: Option<Fault>,
}

impl Stream {
    /// Returns one healthy task a second, with the default retry policy and timeout.
    pub fn healthy(period: Range<u64>) -> Stream {
        Stream {
            app: 0,
            host: 0,
            paths: 0..1,
            has_ids: false,
            has_names: false,
            keys: 0..1,
            period,
            interval: SECOND,
            batch: 1,
            attempts: 10,
            backoff: None,
            timeout: 10 * SECOND,
            transit: 0,
            blocks_for: 0,
            accepts_slowly: false,
            latency: Latency::Fixed(20),
            keeps_alive: true,
            capacity: None,
            fault: None,
        }
    }

    /// Returns the same, for one tenant of a path class.
    pub fn of_tenant(tenant: u64, period: Range<u64>) -> Stream {
        Stream {
            has_ids: true,
            keys: tenant..tenant + 1,
            ..Stream::healthy(period)
        }
    }

    pub fn task_count(&self) -> u64 {
        (self.period.end - self.period.start).div_ceil(self.interval) * self.batch
    }

    pub fn due(&self, task: u64) -> u64 {
        self.period.start + task / self.batch * self.interval
    }

    pub fn path(&self, task: u64) -> u64 {
        self.paths.start + task % self.path_count()
    }

    pub fn path_count(&self) -> u64 {
        self.paths.end - self.paths.start
    }

    pub fn key(&self, task: u64) -> u64 {
        self.keys.start + task % self.key_count()
    }

    pub fn key_count(&self) -> u64 {
        self.keys.end - self.keys.start
    }

    pub fn per_second(&self) -> f64 {
        (self.batch * SECOND) as f64 / self.interval as f64
    }

    pub fn failure(&self) -> Option<Failure> {
        self.fault.as_ref().map(|fault| fault.failure)
    }

    /// Returns the longest time that one request can take.
    pub fn longest_request(&self) -> u64 {
        match (self.failure(), self.latency) {
            (Some(Failure::Hang | Failure::Ignore), _) => self.timeout,
            (_, Latency::Fixed(longest) | Latency::Uniform(longest) | Latency::Mixed(longest)) => {
                longest
            }
            (_, Latency::Between { longest, .. } | Latency::Exponential(longest)) => longest,
            (_, Latency::Cold { longest, .. } | Latency::Slowing { longest, .. }) => longest,
            (_, Latency::HeavyTailed(longest) | Latency::Degrading { longest, .. }) => longest,
        }
    }

    /// Returns the most first attempts that can be in flight if all start on time.
    pub fn concurrency(&self) -> u64 {
        self.longest_request().div_ceil(self.interval) * self.batch
    }
}

/// How long a receiver takes. Each variant holds the longest time.
#[derive(Clone, Copy, Debug)]
pub enum Latency {
    Fixed(u64),
    Uniform(u64),
    Between {
        shortest: u64,
        longest: u64,
    },
    HeavyTailed(u64),
    /// Exponentially distributed, with a mean of a fifth of the longest.
    Exponential(u64),
    /// 200 ms, except for 30 % of the requests, which take from nine tenths of the longest to all of it.
    Mixed(u64),
    /// 50 ms at first, and `longest` for the requests that start at `from` or later.
    Degrading {
        from: u64,
        longest: u64,
    },
    /// `before` at first, and from two thirds of `longest` to all of it for the requests that start at `from` or later.
    Slowing {
        from: u64,
        before: u64,
        longest: u64,
    },
    /// Up to `longest` for the requests that start before `until`, and then 30 ms.
    Cold {
        until: u64,
        longest: u64,
    },
}

/// What a receiver can handle of one stream.
#[derive(Clone, Copy, Debug)]
pub enum Capacity {
    /// A token bucket that holds one second's worth. Further requests get `status`.
    Rate { per_second: u64, status: u16 },
    /// A token bucket that lets only `burst` requests come early, like nginx's `limit_req` with `nodelay`.
    SmallBucket {
        per_second: u64,
        burst: u64,
        status: u16,
    },
    /// One request in any interval of this length. Further requests get 429.
    Spacing { interval: u64 },
    /// A count that starts again in every period. Further requests get 429.
    Quota { count: u64, period: u64 },
    /// Workers that also process the requests whose caller has given up. A request that finds
    /// `queue` others waiting gets 503.
    Pool { workers: u64, queue: u64 },
    /// A load balancer that uses its backends in turn. Each has this many workers, and an endless queue.
    Backends(&'static [u64]),
    /// The same, but each request goes to a backend with the fewest requests, as with nginx's `least_conn`.
    LeastBusyBackends(&'static [u64]),
    /// Each node has a receiver of its own, with this many workers and an endless queue.
    Sidecars(&'static [u64]),
    /// Workers with an endless queue. From the given time, there are enough for all requests.
    GrowingPool { workers: u64, from: u64 },
    /// Workers without a queue. A request that finds them all busy gets 429.
    Semaphore { workers: u64 },
    /// The pool or the rate limit of the stream with this index.
    PoolOf(usize),
    /// Workers whose server closes the connection of a request that has waited for `patience`.
    DroppingPool { workers: u64, patience: u64 },
    /// One thread that each request blocks. The streams of one host share it.
    EventLoop,
    /// The same, but it accepts all connections at once, and so serves the requests in order.
    Thread,
    /// One worker whose host drops a connection's first packet while `backlog` others wait to be accepted.
    ListenQueue { backlog: u64 },
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub failure: Failure,
    pub affects: Affected,
    pub period: Range<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Failure {
    Status(u16),
    Reset,
    Hang,
    /// The host ignores new connections until the fault ends.
    Ignore,
    /// The host name does not resolve, or the connection is refused.
    Unreachable,
    /// The same, but the requests that are running when it begins also end then. They get this
    /// status from a proxy, or else a broken connection.
    Deploy(Option<u16>),
}

/// The requests that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Affected {
    All,
    /// Every request, apart from those in this break.
    AllExcept {
        from: u64,
        until: u64,
    },
    FirstAttempts,
    /// This percentage of the requests.
    Requests(u64),
    /// `peak` percent of the requests until the given time, and then `percent`.
    RequestsAfterSpike {
        peak: u64,
        until: u64,
        percent: u64,
    },
    /// Every request of this percentage of the tasks.
    Tasks(u64),
    /// Every request from this node.
    Node(NodeId),
}
