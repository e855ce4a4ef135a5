//! The load generator: one async task per keep-alive connection, with prebuilt requests and no HTTP
//! library.
//!
//! In a closed loop, a connection sends its next request when the previous response arrives, which
//! measures throughput. In an open loop, each request has a planned time regardless of the server,
//! and latency is measured from that time. This avoids coordinated omission: a server pause counts
//! against every request that should have been sent during it.

pub mod http_parser;
pub mod request_template;
pub mod sample;
pub mod timer;
pub mod token_issuer;
pub mod workload;

use anyhow::{Context as _, Result, bail};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::http_parser::{ParsedResponse, ResponseParser};
use self::request_template::{RequestSpec, RequestTemplate};
use self::sample::Sample;
use self::token_issuer::TokenIssuer;
use self::workload::BACKLOG_DELAY_MS;
use super::histogram::{LatencyHistogram, new_histogram, record_duration};
use horolog::model::Clock;
use horolog::node::SystemClock;
use timer::{Pacer, offset};

/// Number of connections used to submit a large backlog quickly.
const FILL_CONNECTIONS: usize = 4;
/// Batch size used to submit a large backlog quickly.
const FILL_BATCH_SIZE: usize = 1_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// How due times are assigned to the generated tasks.
#[derive(Clone, Copy, Debug)]
pub enum DueTimes {
    /// All due when the load starts.
    Immediately,
    /// Due in the order that the workload prescribes, starting at this time in epoch milliseconds.
    Backlog(u64),
    /// All due at this time, in epoch milliseconds.
    Exactly(u64),
    /// Due times are spread evenly between `from` and `to` milliseconds after each task's planned
    /// submit time.
    Within { from: u64, to: u64 },
    /// Due times are spread evenly between `from` and `to` milliseconds after the load starts.
    Between { from: u64, to: u64 },
    /// The tasks of the sample are due within its period, and the others are a later backlog.
    Sample(Sample),
}

impl DueTimes {
    /// Each task is due `ms` milliseconds after its planned submit time.
    pub fn after(ms: u64) -> DueTimes {
        DueTimes::Within {
            from: ms,
            to: ms + 1,
        }
    }
}

/// Cancels a share of the submitted tasks, on the connections that submitted them.
#[derive(Clone, Copy, Debug)]
pub struct Cancellation {
    pub percent: u8,
    /// Time from a task's submit to its cancel.
    pub after: Duration,
}

/// Configuration of one load run.
#[derive(Clone)]
pub struct Load {
    pub servers: Vec<SocketAddr>,
    pub connections: usize,
    pub spec: RequestSpec,
    /// If set, requests carry their application's stored token instead of the one in `spec`.
    pub issuer: Option<Arc<TokenIssuer>>,
    pub due: DueTimes,
    /// Cancels that are not yet due when the load ends are not sent.
    pub cancellation: Option<Cancellation>,
    /// How long requests are sent and measured.
    pub duration: Duration,
    /// Initial period in which requests are sent but not measured, to warm connections and caches.
    pub warm_up: Duration,
    /// Requests per second, sent on a fixed timetable (open loop). `None` sends each request when
    /// the previous response arrives (closed loop).
    pub rate: Option<f64>,
    /// The load ends early after this many tasks.
    pub tasks_max: u64,
    /// The counter from which task ids are numbered. All load runs for one application share it, so
    /// that ids are unique.
    pub numbers: Arc<AtomicU64>,
}

/// Results of a load run.
#[derive(Debug)]
pub struct LoadStats {
    /// Request latency. If the load has a fixed rate, it is measured from the planned send time.
    /// Otherwise it is measured from the actual send time.
    pub latency: LatencyHistogram,
    /// Tasks that the server created, including during the warm-up.
    pub created: u64,
    /// Tasks that the server did not create.
    pub rejected: u64,
    /// Tasks created after the warm-up.
    pub counted: u64,
    /// Tasks whose submit was acknowledged after their due time.
    pub too_late: u64,
    pub cancelled: u64,
    /// Cancels that the server did not accept.
    pub cancels_rejected: u64,
    pub seconds: f64,
    /// In a fixed-rate run, the number of requests that should have been sent after the warm-up.
    pub intended: u64,
    /// In a fixed-rate run, how many of the requests planned after the warm-up were actually sent.
    pub sent: u64,
}

impl LoadStats {
    pub fn new() -> LoadStats {
        LoadStats {
            latency: new_histogram(),
            created: 0,
            rejected: 0,
            counted: 0,
            too_late: 0,
            cancelled: 0,
            cancels_rejected: 0,
            seconds: 0.0,
            intended: 0,
            sent: 0,
        }
    }

    /// Adds the results of a later run.
    pub fn add(&mut self, other: &LoadStats) {
        self.latency += &other.latency;
        self.created += other.created;
        self.rejected += other.rejected;
        self.counted += other.counted;
        self.too_late += other.too_late;
        self.cancelled += other.cancelled;
        self.cancels_rejected += other.cancels_rejected;
        self.seconds += other.seconds;
        self.intended += other.intended;
        self.sent += other.sent;
    }

    /// Returns tasks created per second.
    pub fn rate(&self) -> f64 {
        self.counted as f64 / self.seconds.max(f64::MIN_POSITIVE)
    }

    /// Returns true if a fixed-rate run sent at least 98% of its planned requests.
    pub fn kept_up(&self) -> bool {
        const SENT_RATIO_MIN: f64 = 0.98;
        self.sent as f64 >= self.intended as f64 * SENT_RATIO_MIN
    }
}

/// State shared by the connections of a load run.
struct LoadRun {
    load: Load,
    begin: Instant,
    begin_ms: u64,
    clock: SystemClock,
    stats: Mutex<LoadStats>,
    remaining: AtomicU64,
}

impl Load {
    /// Creates a load generator configuration that submits a backlog, due from tomorrow.
    pub fn new(servers: Vec<SocketAddr>, spec: RequestSpec) -> Load {
        Load {
            servers,
            connections: 1,
            spec,
            issuer: None,
            due: DueTimes::Backlog(SystemClock::default().wall().0 + BACKLOG_DELAY_MS),
            cancellation: None,
            duration: Duration::ZERO,
            warm_up: Duration::ZERO,
            rate: None,
            tasks_max: u64::MAX,
            numbers: Arc::default(),
        }
    }

    pub fn due(self, due: DueTimes) -> Load {
        Load { due, ..self }
    }

    /// Sends the generated tasks to a worker queue instead of a URL.
    pub fn for_queue(self, queue: &str) -> Load {
        let spec = self.spec.for_queue(queue);
        Load { spec, ..self }
    }

    /// Sends the generated tasks to a key of a worker queue instead of a URL.
    pub fn for_key(self, queue: &str, key: &str) -> Load {
        let spec = self.spec.for_key(queue, key);
        Load { spec, ..self }
    }

    /// Submits the tasks in batches of `size`.
    pub fn batched(self, size: usize) -> Load {
        let spec = self.spec.with_lines(size);
        Load { spec, ..self }
    }

    /// Submits `tasks` tasks in batches as fast as the server accepts them, for at most `timeout`.
    pub fn fill(self, tasks: u64, timeout: Duration) -> Load {
        Load {
            connections: FILL_CONNECTIONS,
            duration: timeout,
            tasks_max: tasks,
            ..self.batched(FILL_BATCH_SIZE)
        }
    }

    /// Sends the requests and waits for all responses.
    ///
    /// # Errors
    /// Fails if a connection breaks, because the outcome of its request is then unknown.
    pub async fn run(mut self) -> Result<LoadStats> {
        if let Some(issuer) = &self.issuer {
            self.spec.token = Some(issuer.token_of(&self.spec.app).await?);
        }
        let mut streams = Vec::new();
        for k in 0..self.connections {
            let server = self.servers[k % self.servers.len()];
            let stream = TcpStream::connect(server).await;
            let stream = stream.with_context(|| format!("cannot connect to {server}"))?;
            stream.set_nodelay(true)?;
            streams.push(stream);
        }
        let clock = SystemClock::default();
        let run = Arc::new(LoadRun {
            begin: Instant::now(),
            begin_ms: clock.wall().0,
            clock,
            stats: Mutex::new(LoadStats::new()),
            remaining: AtomicU64::new(self.tasks_max),
            load: self,
        });
        let mut connections = JoinSet::new();
        for (k, stream) in streams.into_iter().enumerate() {
            connections.spawn(LoadConnection::new(run.clone(), k, stream).run());
        }
        while let Some(result) = connections.join_next().await {
            result??;
        }
        let run = Arc::into_inner(run).context("a connection outlived its run")?;
        Ok(run.finish())
    }
}

impl LoadRun {
    fn finish(self) -> LoadStats {
        let elapsed = self.begin.elapsed().min(self.end() - self.begin);
        let mut stats = self
            .stats
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner);
        stats.seconds = elapsed.saturating_sub(self.load.warm_up).as_secs_f64();
        if let Some(rate) = self.load.rate {
            stats.intended = (stats.seconds * rate) as u64;
        }
        stats
    }

    fn end(&self) -> Instant {
        self.begin + self.load.warm_up + self.load.duration
    }

    /// Reserves up to `tasks` tasks from the total that this run may still submit, and returns how
    /// many were reserved.
    fn claim(&self, tasks: u64) -> u64 {
        let take = |remaining: u64| Some(remaining.saturating_sub(tasks));
        let before = self
            .remaining
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        before.unwrap_or_default().min(tasks)
    }

    fn due_ms(&self, number: u64, intended: Instant) -> u64 {
        match self.load.due {
            DueTimes::Immediately => self.begin_ms,
            DueTimes::Backlog(from) => self.load.spec.workload.backlog_due(number, from),
            DueTimes::Exactly(ms) => ms,
            DueTimes::Within { from, to } => {
                let since = intended.saturating_duration_since(self.begin);
                let spread = (to - from).max(1);
                self.begin_ms + since.as_millis() as u64 + from + scatter(number) % spread
            }
            DueTimes::Between { from, to } => {
                self.begin_ms + from + scatter(number) % (to - from).max(1)
            }
            DueTimes::Sample(sample) => sample.due_ms(number).unwrap_or_else(|| {
                let from = sample.from_ms + sample.span_ms + BACKLOG_DELAY_MS;
                self.load.spec.workload.backlog_due(number, from)
            }),
        }
    }

    fn record(&self, tasks: u64, response: ParsedResponse, intended: Instant, due_ms: u64) {
        let now = Instant::now();
        let created = match self.load.spec.lines {
            None => u64::from(response.status == 201),
            Some(_) => response.created,
        };
        let mut stats = self.stats.lock().unwrap_or_else(PoisonError::into_inner);
        stats.created += created;
        stats.rejected += tasks - created.min(tasks);
        if !matches!(self.load.due, DueTimes::Immediately) && self.clock.wall().0 >= due_ms {
            stats.too_late += tasks;
        }
        if intended >= self.begin + self.load.warm_up && now <= self.end() {
            stats.counted += created;
            stats.sent += 1;
            record_duration(&mut stats.latency, now.saturating_duration_since(intended));
        }
    }
}

struct LoadConnection {
    run: Arc<LoadRun>,
    number: usize,
    stream: TcpStream,
    responses: ResponseParser,
    template: RequestTemplate,
    /// Cancel requests with their send times, oldest first.
    cancels: VecDeque<(Instant, String)>,
}

impl LoadConnection {
    fn new(run: Arc<LoadRun>, number: usize, stream: TcpStream) -> LoadConnection {
        let template = run.load.spec.template();
        LoadConnection {
            run,
            number,
            stream,
            responses: ResponseParser::default(),
            template,
            cancels: VecDeque::new(),
        }
    }

    async fn run(mut self) -> Result<()> {
        let pacer = Pacer::new()?;
        let end = self.run.end();
        for turn in 0.. {
            let intended = match self.run.load.rate {
                None => Instant::now(),
                Some(rate) => {
                    let position = turn * self.run.load.connections + self.number;
                    let at = self.run.begin + offset(position as u64, rate);
                    pacer.until(at.min(end)).await?;
                    at
                }
            };
            // Stop when the benchmark's time is up, even if a fixed-rate load has fallen behind and
            // still has requests to send.
            if intended >= end || Instant::now() >= end {
                return Ok(());
            }
            let spec = &self.run.load.spec;
            let tasks = self.run.claim(spec.tasks());
            if tasks == 0 {
                return Ok(());
            }
            if tasks < spec.tasks() {
                self.template = spec.clone().with_lines(tasks as usize).template();
            }
            self.submit(tasks, intended).await?;
            self.send_due_cancels().await?;
        }
        Ok(())
    }

    async fn submit(&mut self, tasks: u64, intended: Instant) -> Result<()> {
        let run = &self.run;
        let first = run.load.numbers.fetch_add(tasks, Ordering::Relaxed);
        let due = |number| run.due_ms(number, intended);
        let request = self.template.fill(first, due);
        let response = exchange(&mut self.stream, request, &mut self.responses).await?;
        run.record(tasks, response, intended, due(first));
        if let Some(Cancellation { percent, after }) = run.load.cancellation {
            for number in (first..first + tasks).filter(|n| scatter(*n) % 100 < percent.into()) {
                let request = run.load.spec.cancel_request(number, due(number));
                self.cancels.push_back((intended + after, request));
            }
        }
        Ok(())
    }

    async fn send_due_cancels(&mut self) -> Result<()> {
        while let Some((at, request)) = self.cancels.front()
            && *at <= Instant::now()
        {
            let response = exchange(&mut self.stream, request.as_bytes(), &mut self.responses);
            let accepted = response.await?.status == 200;
            self.cancels.pop_front();
            let mut stats = self
                .run
                .stats
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            stats.cancelled += u64::from(accepted);
            stats.cancels_rejected += u64::from(!accepted);
        }
        Ok(())
    }
}

async fn exchange(
    stream: &mut TcpStream,
    request: &[u8],
    responses: &mut ResponseParser,
) -> Result<ParsedResponse> {
    let exchange = async {
        stream.write_all(request).await?;
        loop {
            if let Some(response) = responses.next()? {
                return Ok(response);
            }
            if stream.read_buf(responses.buffer()).await? == 0 {
                bail!("the server closed a connection");
            }
        }
    };
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await;
    response.context("a request timed out")?
}

/// Deterministically scatters consecutive numbers over a wide range.
fn scatter(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_open_loop_falling_behind() {
        let mut stats = LoadStats::new();
        stats.intended = 1_000;
        stats.sent = 981;
        assert!(stats.kept_up());
        stats.sent = 900;
        assert!(!stats.kept_up());
    }

    #[test]
    fn last_batch_takes_the_remainder() {
        let spec = RequestSpec::new(Default::default(), "a", "http://a/", None);
        let run = LoadRun {
            load: Load::new(Vec::new(), spec),
            begin: Instant::now(),
            begin_ms: 0,
            clock: SystemClock::default(),
            stats: Mutex::new(LoadStats::new()),
            remaining: AtomicU64::new(25),
        };
        assert_eq!([10; 4].map(|tasks| run.claim(tasks)), [10, 10, 5, 0]);
    }

    #[test]
    fn due_times_are_spread_evenly() {
        let mut seconds = [0; 10];
        (0..10_000).for_each(|n| seconds[(scatter(n) % 10_000 / 1_000) as usize] += 1);
        assert!(
            seconds.iter().all(|n| (900..1_100).contains(n)),
            "{seconds:?}"
        );
    }
}
