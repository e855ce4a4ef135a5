//! A webhook receiver that measures the rate and concurrency of its requests, and responds with 429
//! beyond a rate of its own.

use anyhow::{Context as _, Result};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::receiver::{OK_RESPONSE, request_length};
use super::server_thread::ServerThread;
use super::wait::sleep_until;

const REJECTION: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\ncontent-length: 0\r\n\r\n";

/// A running receiver. Stops when dropped.
pub struct CountingReceiver {
    address: SocketAddr,
    state: Arc<Mutex<ReceiverState>>,
    _server: ServerThread,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RequestCounts {
    pub requests: u64,
    pub accepted: u64,
    /// The most accepted requests in any interval of one second.
    pub per_second_max: usize,
    pub in_flight_max: usize,
}

#[derive(Default)]
struct ReceiverState {
    counts: RequestCounts,
    /// When the accepted requests of the last second arrived.
    recent: VecDeque<Instant>,
    in_flight: usize,
}

impl ReceiverState {
    /// Counts a request, and returns whether it is within `rate`.
    fn admit(&mut self, now: Instant, rate: usize) -> bool {
        while self
            .recent
            .front()
            .is_some_and(|at| now - *at >= Duration::from_secs(1))
        {
            self.recent.pop_front();
        }
        self.counts.requests += 1;
        if self.recent.len() >= rate {
            return false;
        }
        self.recent.push_back(now);
        self.in_flight += 1;
        let counts = &mut self.counts;
        counts.accepted += 1;
        counts.per_second_max = counts.per_second_max.max(self.recent.len());
        counts.in_flight_max = counts.in_flight_max.max(self.in_flight);
        true
    }
}

impl CountingReceiver {
    /// Starts a receiver that accepts `rate` requests per second, and takes `response_time` for each.
    pub fn start(rate: usize, response_time: Duration) -> Result<CountingReceiver> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").context("cannot listen")?;
        let address = listener.local_addr()?;
        let state = Arc::<Mutex<ReceiverState>>::default();
        let shared = state.clone();
        let handler = move |stream| receive(stream, rate, response_time, shared.clone());
        Ok(CountingReceiver {
            address,
            state,
            _server: ServerThread::start("bench-counter", [(listener, handler)])?,
        })
    }

    pub fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    pub fn counts(&self) -> RequestCounts {
        self.state.lock().counts
    }
}

async fn receive(
    mut stream: TcpStream,
    rate: usize,
    response_time: Duration,
    state: Arc<Mutex<ReceiverState>>,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut buffer = bytes::BytesMut::new();
    while stream.read_buf(&mut buffer).await? > 0 {
        while let Some(length) = request_length(&buffer) {
            let _ = buffer.split_to(length);
            let now = Instant::now();
            let is_accepted = state.lock().admit(now, rate);
            if is_accepted {
                sleep_until(now + response_time).await;
                state.lock().in_flight -= 1;
            }
            stream
                .write_all(if is_accepted { OK_RESPONSE } else { REJECTION })
                .await?;
        }
    }
    Ok(())
}
