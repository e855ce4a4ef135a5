//! The benchmark's webhook receiver: responds with 200, optionally after a delay, and records when
//! each task arrives.
//!
//! The receiver reads the due time from the task id, which the benchmark chose, so measured
//! lateness does not depend on what the server reports.

use anyhow::{Context as _, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::histogram::{LatencyHistogram, new_histogram, record_duration};
use super::load::http_parser::{head_end, header, parse_decimal};
use super::load::workload::parse_task_id;
use super::server_thread::ServerThread;
use super::wait::poll_every;
use horolog::model::Clock;
use horolog::node::SystemClock;

/// How often the number of received tasks is checked while waiting for them. It is short because
/// some benchmarks time that wait, and checking is cheap.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
pub(super) const OK_RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// A running receiver. Stops when dropped.
pub struct BenchReceiver {
    pub address: SocketAddr,
    arrivals: Arc<Mutex<Arrivals>>,
    _server: ServerThread,
}

/// Statistics of the deliveries received so far.
#[derive(Clone)]
pub struct Arrivals {
    /// Lateness of all tasks that did not arrive early.
    pub lateness: LatencyHistogram,
    pub early: u64,
    /// Number of distinct tasks.
    pub tasks: u64,
    pub duplicates: u64,
    /// Number of requests that were not for a benchmark task.
    pub unrecognised: u64,
    /// Number of distinct tasks by delivering node.
    pub by_node: BTreeMap<usize, u64>,
    seen: Vec<bool>,
    /// The schedule number and planned time of each run that has arrived.
    seen_runs: BTreeSet<(u64, u64)>,
    pub window: ReceiverWindow,
    /// The time from which the current gap between deliveries is measured, in microseconds: the
    /// latest first delivery of a task, or the last call of `start_window`.
    last_us: u64,
}

/// The longest gap between deliveries, and the maximum lateness, since `start_window` was last
/// called.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReceiverWindow {
    /// Longest interval without a new task.
    pub max_gap: Duration,
    pub max_lateness: Duration,
}

impl Default for Arrivals {
    fn default() -> Arrivals {
        Arrivals {
            lateness: new_histogram(),
            early: 0,
            tasks: 0,
            duplicates: 0,
            unrecognised: 0,
            by_node: BTreeMap::new(),
            seen: Vec::new(),
            seen_runs: BTreeSet::new(),
            window: ReceiverWindow::default(),
            last_us: 0,
        }
    }
}

impl Arrivals {
    /// Records a task that a worker has leased.
    pub fn record_lease(&mut self, id: &str, now_us: u64) {
        let request = ParsedRequest {
            id: parse_task_id(id.as_bytes()),
            run: None,
            node: 0,
            length: 0,
        };
        self.record(&request, now_us);
    }

    fn record(&mut self, request: &ParsedRequest, now_us: u64) {
        let (is_new, due_ms) = match (request.id, request.run) {
            (_, Some(run @ (_, planned_ms))) => (self.seen_runs.insert(run), planned_ms),
            (Some((number, due_ms)), _) => {
                let number = number as usize;
                self.seen.resize(self.seen.len().max(number + 1), false);
                (!std::mem::replace(&mut self.seen[number], true), due_ms)
            }
            (None, None) => return self.unrecognised += 1,
        };
        if !is_new {
            self.duplicates += 1;
            return;
        }
        self.tasks += 1;
        *self.by_node.entry(request.node).or_default() += 1;
        let late = now_us.checked_sub(due_ms * 1_000);
        match late.map(Duration::from_micros) {
            Some(late) => {
                record_duration(&mut self.lateness, late);
                self.window.max_lateness = self.window.max_lateness.max(late);
            }
            None => self.early += 1,
        }
        // Each connection reads the clock separately, so arrivals may be recorded out of order.
        let gap = Duration::from_micros(now_us.saturating_sub(self.last_us));
        self.window.max_gap = self.window.max_gap.max(gap);
        self.last_us = self.last_us.max(now_us);
    }
}

impl BenchReceiver {
    /// Starts a receiver on a free loopback port.
    pub fn start() -> Result<BenchReceiver> {
        BenchReceiver::with_delay(Duration::ZERO)
    }

    /// Starts a receiver that delays each response.
    pub fn with_delay(response_delay: Duration) -> Result<BenchReceiver> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").context("cannot listen")?;
        let address = listener.local_addr()?;
        let arrivals = Arc::<Mutex<Arrivals>>::default();
        let shared = arrivals.clone();
        let handler = move |stream| receive(stream, response_delay, shared.clone());
        Ok(BenchReceiver {
            address,
            arrivals,
            _server: ServerThread::start("bench-sink", [(listener, handler)])?,
        })
    }

    /// Returns the URL to use as the tasks' target.
    pub fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    fn lock(&self) -> MutexGuard<'_, Arrivals> {
        self.arrivals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a snapshot of the statistics.
    pub fn arrivals(&self) -> Arrivals {
        self.lock().clone()
    }

    /// Returns the lateness of the deliveries since the last call.
    pub fn take_lateness(&self) -> LatencyHistogram {
        std::mem::replace(&mut self.lock().lateness, new_histogram())
    }

    /// Resets the longest gap between deliveries and the maximum lateness, so that they are
    /// measured from now.
    pub fn start_window(&self) {
        let mut arrivals = self.lock();
        arrivals.window = ReceiverWindow::default();
        arrivals.last_us = SystemClock::default().raw_us();
    }

    /// Returns the longest gap between deliveries and the maximum lateness since `start_window` was
    /// called.
    pub fn window(&self) -> ReceiverWindow {
        self.lock().window
    }

    /// Returns the number of distinct tasks received.
    pub fn tasks(&self) -> u64 {
        self.lock().tasks
    }

    /// Waits until `tasks` distinct tasks have arrived. Returns false on timeout.
    pub async fn wait_for_tasks(&self, tasks: u64, timeout: Duration) -> bool {
        let arrived = async || Ok((self.tasks() >= tasks).then_some(()));
        matches!(
            poll_every(POLL_INTERVAL, timeout, arrived).await,
            Ok(Some(()))
        )
    }
}

async fn receive(
    mut stream: TcpStream,
    response_delay: Duration,
    arrivals: Arc<Mutex<Arrivals>>,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let clock = SystemClock::default();
    let mut buffer = bytes::BytesMut::with_capacity(4 << 10);
    while stream.read_buf(&mut buffer).await? > 0 {
        let now_us = clock.raw_us();
        while let Some(request) = parse_request(&buffer) {
            let _ = buffer.split_to(request.length);
            arrivals
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .record(&request, now_us);
            if !response_delay.is_zero() {
                #[allow(clippy::disallowed_methods)]
                // This sleep is the configured response delay.
                tokio::time::sleep(response_delay).await;
            }
            stream.write_all(OK_RESPONSE).await?;
        }
    }
    Ok(())
}

/// A fully received HTTP request.
#[derive(Debug, PartialEq)]
struct ParsedRequest {
    /// Number and due time of the task.
    id: Option<(u64, u64)>,
    /// For a run of a schedule: its number and the planned time.
    run: Option<(u64, u64)>,
    /// Id of the delivering node, or zero if unknown.
    node: usize,
    length: usize,
}

/// Returns the length of the first request in `bytes`, or `None` if it is incomplete.
pub(super) fn request_length(bytes: &[u8]) -> Option<usize> {
    parse_request(bytes).map(|request| request.length)
}

/// Parses the first request in `bytes`. Returns `None` if it is incomplete.
fn parse_request(bytes: &[u8]) -> Option<ParsedRequest> {
    let end = head_end(bytes)?;
    let head = &bytes[..end];
    let number = |name| header(head, name).and_then(parse_decimal);
    let length = end + number(b"content-length").unwrap_or(0);
    let request = ParsedRequest {
        id: header(head, b"horolog-task").and_then(parse_task_id),
        run: header(head, b"horolog-task").and_then(parse_run_id),
        node: number(b"horolog-node").unwrap_or(0),
        length,
    };
    (bytes.len() >= length).then_some(request)
}

/// Parses `NAME-NUMBER:VERSION:PLANNED`.
fn parse_run_id(id: &[u8]) -> Option<(u64, u64)> {
    let (name, rest) = str::from_utf8(id).ok()?.split_once(':')?;
    let number = name.rsplit_once('-')?.1;
    let planned = rest.split_once(':')?.1;
    Some((number.parse().ok()?, planned.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_for(id: Option<(u64, u64)>, node: usize) -> ParsedRequest {
        let length = 0;
        ParsedRequest {
            id,
            run: None,
            node,
            length,
        }
    }

    #[test]
    fn parses_only_complete_requests() {
        let text = b"POST / HTTP/1.1\r\nhorolog-task: t-7-9\r\nhorolog-node: 2\r\n\
                     content-length: 3\r\n\r\nabcPOST";
        for end in 0..text.len() {
            let complete = end >= text.len() - 4;
            assert_eq!(parse_request(&text[..end]).is_some(), complete, "{end}");
        }
        let complete = ParsedRequest {
            length: text.len() - 4,
            ..request_for(Some((7, 9)), 2)
        };
        assert_eq!(parse_request(text), Some(complete));
    }

    #[test]
    fn classifies_early_late_and_duplicate_arrivals() {
        let mut arrivals = Arrivals::default();
        arrivals.record(&request_for(Some((3, 10)), 1), 10_400);
        arrivals.record(&request_for(Some((3, 10)), 2), 10_500);
        arrivals.record(&request_for(Some((1, 10)), 1), 9_999);
        arrivals.record(&request_for(Some((2, 10)), 3), 10_000);
        arrivals.record(&request_for(None, 1), 0);
        let counts = (arrivals.tasks, arrivals.duplicates, arrivals.early);
        assert_eq!(counts, (3, 1, 1));
        assert_eq!(arrivals.by_node, BTreeMap::from([(1, 2), (3, 1)]));
        assert_eq!((arrivals.lateness.len(), arrivals.unrecognised), (2, 1));
        assert_eq!(arrivals.lateness.max(), 400);
    }

    #[test]
    fn max_gap_ignores_duplicates() {
        let mut arrivals = Arrivals {
            last_us: 900,
            ..Arrivals::default()
        };
        for (number, now_us) in [(1, 1_000), (2, 1_100), (1, 1_500), (4, 1_050), (3, 1_800)] {
            arrivals.record(&request_for(Some((number, 1)), 1), now_us);
        }
        let ReceiverWindow {
            max_gap: gap,
            max_lateness,
        } = arrivals.window;
        assert_eq!((gap.as_micros(), max_lateness.as_micros()), (700, 800));
    }
}
