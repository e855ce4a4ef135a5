//! The HTTP receiver of all deliveries. Its log, `sink.ndjson`, is the ground truth for the
//! checkers.
//!
//! The sink is stateless, because the target's path selects the response: `/ok`, `/fail/2` (the
//! first two attempts fail), `/later` (202), `/gone` (410), `/slow/300`. While a receiver fault is
//! active, half of all requests get a faulty response instead.

use serde_json::json;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

use crate::history_recorder::DeliveryLog;
use crate::rng::Rng;
use crate::signatures::Verifier;
use crate::support::now_us;

/// A way in which the receiver misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiverFault {
    /// Responds normally after 900 ms.
    Slow,
    /// Never responds.
    Hang,
    /// Responds with 500.
    Broken,
    /// Responds with 429 and `Retry-After`.
    Busy,
    /// Redirects to a path that must never be requested.
    Redirect,
    /// Responds with 200 and a truncated body.
    Half,
    /// Responds with 200 and a practically endless body.
    Huge,
    /// Closes the connection without a response.
    Mute,
}

pub const RECEIVER_FAULTS: [ReceiverFault; 8] = [
    ReceiverFault::Slow,
    ReceiverFault::Hang,
    ReceiverFault::Broken,
    ReceiverFault::Busy,
    ReceiverFault::Redirect,
    ReceiverFault::Half,
    ReceiverFault::Huge,
    ReceiverFault::Mute,
];

/// How long the receiver keeps a request waiting when it simulates a hang. Nodes are expected to
/// time out before this.
const MAX_HANG: Duration = Duration::from_secs(30);

/// Number of 64 KiB chunks in a deliberately oversized response. It announces more, so the attempt
/// times out or breaks off.
const HUGE_CHUNKS: u32 = 500;

const BODY_BYTES_KEPT: usize = 16;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type Connection = BufReader<Box<dyn Stream>>;

struct SinkState {
    log: DeliveryLog,
    faults: Mutex<Vec<ReceiverFault>>,
    rng: Mutex<Rng>,
    faults_injected: AtomicU64,
    arrived: AtomicUsize,
    /// Number of requests that followed a redirect.
    followed_redirects: AtomicU64,
    /// Number of requests that were not deliveries.
    foreign_requests: AtomicU64,
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
    verifier: Verifier,
}

/// The HTTP server that receives and records deliveries.
pub struct Sink {
    shared: Arc<SinkState>,
    runtime: Option<Runtime>,
}

impl Sink {
    pub fn start(dir: &Path, host: IpAddr, tls: Option<TlsAcceptor>, rng: Rng) -> Sink {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("sink")
            .enable_all()
            .build()
            .unwrap();
        let listener = runtime.block_on(TcpListener::bind((host, 0))).unwrap();
        let shared = Arc::new(SinkState {
            log: DeliveryLog::create(dir),
            faults: Mutex::default(),
            rng: Mutex::new(rng),
            faults_injected: AtomicU64::new(0),
            arrived: AtomicUsize::new(0),
            followed_redirects: AtomicU64::new(0),
            foreign_requests: AtomicU64::new(0),
            address: listener.local_addr().unwrap(),
            tls,
            verifier: Verifier::default(),
        });
        let accepting = shared.clone();
        runtime.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.expect("cannot accept");
                let _ = stream.set_nodelay(true);
                // Errors are expected: the node may be killed or may time out.
                tokio::spawn(serve_connection(accepting.clone(), stream));
            }
        });
        Sink {
            shared,
            runtime: Some(runtime),
        }
    }

    /// Returns a webhook URL on this receiver. `script` is the path that selects the response:
    /// `fail/2`, for example, fails the first two attempts.
    pub fn url(&self, script: &str) -> String {
        let scheme = self.shared.tls.as_ref().map_or("http", |_| "https");
        format!("{scheme}://{}/{script}", self.shared.address)
    }

    pub fn verifier(&self) -> &Verifier {
        &self.shared.verifier
    }

    /// Applies one of `faults` to half of all requests from now on; an empty list restores normal
    /// responses. Returns the number of faulty responses since the previous call.
    pub fn set_faults(&self, faults: Vec<ReceiverFault>) -> u64 {
        *self
            .shared
            .faults
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = faults;
        self.shared.faults_injected.swap(0, Ordering::Relaxed)
    }

    pub fn arrived(&self) -> usize {
        self.shared.arrived.load(Ordering::Relaxed)
    }

    /// Returns the number of followed redirects, and of requests that were not deliveries.
    pub fn unexpected_requests(&self) -> (u64, u64) {
        (
            self.shared.followed_redirects.load(Ordering::Relaxed),
            self.shared.foreign_requests.load(Ordering::Relaxed),
        )
    }

    /// Aborts open connections and flushes the delivery log.
    pub fn close(mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(Duration::from_secs(5));
        }
        self.shared.log.flush();
    }
}

/// A received delivery. It is logged when dropped, whether or not a response was sent.
struct Delivery {
    shared: Arc<SinkState>,
    arrived_us: u64,
    head: RequestHead,
    /// The start of the body.
    body: Vec<u8>,
    status: u16,
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let due: jiff::Timestamp = self.head.header("horolog-due").parse().unwrap_or_default();
        let number = |name: &str| self.head.header(name).parse().unwrap_or(0u64);
        self.shared.log.record(&json!({
            "t": self.arrived_us,
            "app": self.head.header("horolog-app"),
            "id": self.head.header("horolog-task"),
            "attempt": number("horolog-attempt"),
            "fence": number("horolog-fence"),
            "due": due.as_millisecond(),
            "webhook_id": self.head.header("webhook-id"),
            "body": String::from_utf8_lossy(&self.body),
            "answer": self.status,
            "end": now_us(),
        }));
    }
}

/// The path and headers of a request.
struct RequestHead {
    path: String,
    headers: Vec<(String, String)>,
}

impl RequestHead {
    fn header(&self, name: &str) -> &str {
        let found = self.headers.iter().find(|(n, _)| n == name);
        found.map_or("", |(_, value)| value)
    }
}

async fn read_head(stream: &mut Connection) -> io::Result<Option<RequestHead>> {
    let mut line = String::new();
    if stream.read_line(&mut line).await? == 0 {
        return Ok(None);
    }
    let path = line.split(' ').nth(1).unwrap_or("").to_owned();
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let Some((name, value)) = line.trim_end().split_once(':') else {
            return Ok(Some(RequestHead { path, headers }));
        };
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
}

async fn serve_connection(shared: Arc<SinkState>, stream: TcpStream) -> io::Result<()> {
    let mut stream: Connection = BufReader::new(match &shared.tls {
        Some(tls) => Box::new(tls.accept(stream).await?),
        None => Box::new(stream),
    });
    while let Some(head) = read_head(&mut stream).await? {
        let arrived_us = now_us();
        shared.arrived.fetch_add(1, Ordering::Relaxed);
        if head.path == "/astray" {
            shared.followed_redirects.fetch_add(1, Ordering::Relaxed);
        }
        if head.header("horolog-task").is_empty() {
            shared.foreign_requests.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        let length = head.header("content-length").parse().unwrap_or(0);
        let fault = shared.choose_fault();
        let mut delivery = Delivery {
            shared: shared.clone(),
            arrived_us,
            head,
            body: Vec::new(),
            status: 0,
        };
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        delivery.body = body[..length.min(BODY_BYTES_KEPT)].to_vec();
        shared
            .verifier
            .verify(|name| delivery.head.header(name), &body);
        let keep_alive = match fault {
            Some(fault) => respond_with_fault(&mut stream, fault, &mut delivery).await?,
            None => respond(&mut stream, &mut delivery).await?,
        };
        stream.flush().await?;
        if !keep_alive {
            return Ok(());
        }
    }
    Ok(())
}

impl SinkState {
    fn choose_fault(&self) -> Option<ReceiverFault> {
        let faults = self.faults.lock().unwrap_or_else(PoisonError::into_inner);
        let mut rng = self.rng.lock().unwrap_or_else(PoisonError::into_inner);
        if faults.is_empty() || !rng.percent(50) {
            return None;
        }
        self.faults_injected.fetch_add(1, Ordering::Relaxed);
        Some(*rng.pick(&faults))
    }
}

async fn write_status(stream: &mut Connection, status: u16, header: &str) -> io::Result<()> {
    let text = format!("HTTP/1.1 {status} as told\r\n{header}content-length: 0\r\n\r\n");
    stream.write_all(text.as_bytes()).await
}

/// Sleeps for `time`, or fails early if the client disconnects.
async fn sleep_while_connected(stream: &mut Connection, time: Duration) -> io::Result<()> {
    match tokio::time::timeout(time, stream.fill_buf()).await {
        Ok(Ok([])) => Err(io::ErrorKind::ConnectionAborted.into()),
        Ok(Err(error)) => Err(error),
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

/// Responds as the request path specifies. Returns whether to keep the connection open.
async fn respond(stream: &mut Connection, delivery: &mut Delivery) -> io::Result<bool> {
    let path = delivery.head.path.clone();
    let mut parts = path.trim_start_matches('/').split('/');
    let script = parts.next().unwrap_or("");
    let number: u64 = parts.next().and_then(|n| n.parse().ok()).unwrap_or(0);
    let attempt: u64 = delivery.head.header("horolog-attempt").parse().unwrap_or(0);
    let status = match script {
        "fail" if attempt <= number => 500,
        "later" => 202,
        "gone" => 410,
        "slow" => {
            sleep_while_connected(stream, Duration::from_millis(number)).await?;
            200
        }
        _ => 200,
    };
    delivery.status = status;
    write_status(stream, status, "").await?;
    Ok(true)
}

async fn respond_with_fault(
    stream: &mut Connection,
    fault: ReceiverFault,
    delivery: &mut Delivery,
) -> io::Result<bool> {
    match fault {
        ReceiverFault::Slow => {
            sleep_while_connected(stream, Duration::from_millis(900)).await?;
            return respond(stream, delivery).await;
        }
        ReceiverFault::Hang => sleep_while_connected(stream, MAX_HANG).await?,
        ReceiverFault::Broken => {
            delivery.status = 500;
            write_status(stream, 500, "").await?;
            return Ok(true);
        }
        ReceiverFault::Busy => {
            delivery.status = 429;
            write_status(stream, 429, "retry-after: 1\r\n").await?;
            return Ok(true);
        }
        ReceiverFault::Redirect => {
            delivery.status = 302;
            write_status(stream, 302, "location: /astray\r\n").await?;
            return Ok(true);
        }
        // The node may treat this response as a success or a failure, so no status is recorded.
        ReceiverFault::Half => {
            let half = b"HTTP/1.1 200 as told\r\ncontent-length: 1000\r\n\r\nonly this";
            stream.write_all(half).await?;
        }
        ReceiverFault::Huge => {
            let head = format!(
                "HTTP/1.1 200 as told\r\ncontent-length: {}\r\n\r\n",
                u64::MAX
            );
            stream.write_all(head.as_bytes()).await?;
            // Pace the writes, so that they do not starve other processes.
            for _ in 0..HUGE_CHUNKS {
                stream.write_all(&[b'x'; 1 << 16]).await?;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        ReceiverFault::Mute => {}
    }
    Ok(false)
}
