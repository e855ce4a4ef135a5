//! One outbound peer connection, which multiplexes concurrent requests by id.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncWriteExt, BufReader, BufWriter};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::Duplex;
use super::call_error::CallError;
use super::frame::{BODY_BYTES_MAX, FAILED, Frame, FrameMac};
use super::handshake::{FrameMacs, legacy};
use super::rejection::PeerRejection;

/// Frames that may queue for the socket before callers block.
const OUTBOX_CAPACITY: usize = 256;

/// When a request times out and nothing has been received for this long, the connection is closed.
/// TCP's exponential backoff can delay a retransmission for much longer, whereas a new connection
/// works immediately. The value exceeds the longest silence of a peer that is merely busy.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Pending requests by id; `None` once the connection is closed. Ordered, so that callers wake
/// deterministically when it breaks.
type Pending = Arc<Mutex<Option<BTreeMap<u64, oneshot::Sender<Frame>>>>>;

/// An authenticated connection to a peer. Closed on drop.
pub(crate) struct RpcConnection {
    address: String,
    outbox: mpsc::Sender<Frame>,
    pending: Pending,
    next_id: AtomicU64,
    rejected: Arc<Mutex<Option<PeerRejection>>>,
    last_received: Arc<Mutex<Instant>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for RpcConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A request that has been queued and awaits its response.
pub(crate) struct PendingCall {
    connection: Arc<RpcConnection>,
    id: u64,
    response: oneshot::Receiver<Frame>,
}

impl PendingCall {
    /// Waits up to `timeout` for the response.
    pub(crate) async fn response(mut self, timeout: Duration) -> Result<Bytes, CallError> {
        match tokio::time::timeout(timeout, &mut self.response).await {
            Ok(Ok(frame)) if frame.kind == FAILED => Err(self.connection.failed(&frame.body)),
            Ok(Ok(frame)) => Ok(frame.body),
            Ok(Err(_)) => Err(self.connection.lost("the connection broke")),
            Err(_) => {
                self.connection.close_if_silent();
                Err(self.connection.lost("the request timed out"))
            }
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if let Some(pending) = lock(&self.connection.pending).as_mut() {
            pending.remove(&self.id);
        }
    }
}

impl RpcConnection {
    /// Wraps a stream whose handshake is complete.
    pub(crate) fn new(address: String, stream: Box<dyn Duplex>, macs: FrameMacs) -> RpcConnection {
        let (outbox, inbox) = mpsc::channel(OUTBOX_CAPACITY);
        let pending: Pending = Arc::new(Mutex::new(Some(BTreeMap::new())));
        let rejected = Arc::new(Mutex::new(None));
        let last_received = Arc::new(Mutex::new(Instant::now()));
        let shared = (pending.clone(), rejected.clone(), last_received.clone());
        let task = tokio::spawn(run_io((stream, macs), inbox, shared));
        RpcConnection {
            address,
            outbox,
            pending,
            next_id: AtomicU64::new(1),
            rejected,
            last_received,
            task,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        lock(&self.pending).is_some() && !self.outbox.is_closed()
    }

    /// Queues a request for the socket. Requests are sent in the order in which they are queued.
    pub(crate) async fn send(
        self: Arc<Self>,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> Result<PendingCall, CallError> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (tx, response) = oneshot::channel();
        match lock(&self.pending).as_mut() {
            Some(pending) => pending.insert(id, tx),
            None => return Err(self.unsent("the connection is closed")),
        };
        let call = PendingCall {
            connection: self.clone(),
            id,
            response,
        };
        match tokio::time::timeout(timeout, self.outbox.send(Frame { id, kind, body })).await {
            Ok(Ok(())) => Ok(call),
            Ok(Err(_)) => Err(self.unsent("the connection is closed")),
            Err(_) => {
                self.close_if_silent();
                Err(self.unsent("the connection is congested"))
            }
        }
    }

    /// Closes a connection that has been silent for too long, so that the next request reconnects.
    fn close_if_silent(&self) {
        if lock(&self.last_received).elapsed() >= SILENCE_TIMEOUT {
            self.task.abort();
            // Dropping the response channels makes all pending requests fail.
            lock(&self.pending).take();
        }
    }

    fn unsent(&self, reason: &str) -> CallError {
        CallError::Unsent {
            address: self.address.clone(),
            reason: reason.into(),
        }
    }

    fn failed(&self, reason: &[u8]) -> CallError {
        CallError::Failed {
            address: self.address.clone(),
            reason: String::from_utf8_lossy(reason).into_owned(),
        }
    }

    fn lost(&self, reason: &str) -> CallError {
        match lock(&self.rejected).clone() {
            Some(rejection) => CallError::rejected(&self.address, rejection),
            None => CallError::Lost {
                address: self.address.clone(),
                reason: reason.into(),
            },
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

type ConnectionState = (
    Pending,
    Arc<Mutex<Option<PeerRejection>>>,
    Arc<Mutex<Instant>>,
);

/// Sends and receives frames until either direction fails, then fails all pending requests.
async fn run_io(
    (stream, macs): (Box<dyn Duplex>, FrameMacs),
    mut inbox: mpsc::Receiver<Frame>,
    (pending, rejected, last_received): ConnectionState,
) {
    let (read, write) = tokio::io::split(stream);
    let mut read = BufReader::with_capacity(64 << 10, read);
    let mut write = BufWriter::new(write);
    let FrameMacs {
        mut outbound,
        mut inbound,
    } = macs;
    let is_legacy = matches!(inbound, FrameMac::Checksum);
    let sender = async {
        while let Some(frame) = inbox.recv().await {
            frame.write(&mut write, &mut outbound).await?;
            // Write all frames that are already queued before flushing, so that they share one
            // flush.
            while let Ok(frame) = inbox.try_recv() {
                frame.write(&mut write, &mut outbound).await?;
            }
            write.flush().await?;
        }
        Ok::<_, std::io::Error>(())
    };
    let receiver = async {
        loop {
            let frame = Frame::read(&mut read, &mut inbound, BODY_BYTES_MAX).await?;
            *lock(&last_received) = Instant::now();
            if let Some(rejection) = legacy::parse_rejection(&frame).filter(|_| is_legacy) {
                *lock(&rejected) = Some(rejection);
                return Ok(());
            }
            let waiting = lock(&pending).as_mut().and_then(|p| p.remove(&frame.id));
            if let Some(waiting) = waiting {
                // Ignore a send error: the caller may have timed out and stopped waiting for the
                // response.
                let _ = waiting.send(frame);
            }
        }
        #[allow(unreachable_code)]
        Ok::<_, std::io::Error>(())
    };
    tokio::select! {
        _ = sender => {}
        _ = receiver => {}
    }
    lock(&pending).take();
}
