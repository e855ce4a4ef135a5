//! The simulated network between machines: connections with latency, partitions, corruption and
//! resets.
//!
//! As with TCP, the bytes of one connection stay in order, but different connections can overtake
//! each other.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use horolog::rng::SplitMix64;
use horolog::rpc::{
    AcceptFuture, Connecting, InboundConnection, Listener, Network, PeerConnection,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes that may be in flight in one direction before the writer blocks (backpressure).
const MAX_BYTES_IN_FLIGHT: usize = 256 << 10;
/// Interval between connection attempts across a blocked link.
const DIAL_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The active faults of a directed link between two machines.
#[derive(Clone, Copy, Debug, Default)]
struct LinkState {
    blocked: bool,
    /// Mean additional latency, in microseconds.
    slow_us: u64,
    /// One in this many writes has a bit flipped; 0 disables corruption.
    corrupt_one_in: u64,
    /// Constant additional latency, in microseconds.
    latency_us: u64,
    /// Larger writes are held back, with everything behind them.
    mtu: Option<usize>,
    /// Whether the connections that are dialled in this direction are blocked, both ways.
    firewalled: bool,
}

/// One direction of a connection.
struct Pipe {
    from: u64,
    to: u64,
    /// The machine that dialled, and the one that accepted.
    dialled: (u64, u64),
    queue: VecDeque<(u64, Vec<u8>)>,
    in_flight: usize,
    last_us: u64,
    /// How many of the connection's two ends have been dropped.
    dropped: u8,
    /// Whether the writer has closed, so that end-of-file follows the queued data.
    closed: bool,
    /// Whether the connection was reset, which both ends can see.
    broken: bool,
    /// Whether one of the two machines lost power. The other end is not notified, and simply
    /// receives nothing more.
    silent: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn is_blocked(&self, links: &BTreeMap<(u64, u64), LinkState>) -> bool {
        let state = |link| links.get(&link).copied().unwrap_or_default();
        let link = state((self.from, self.to));
        let next_bytes = self.queue.front().map_or(0, |(_, bytes)| bytes.len());
        link.blocked
            || link.mtu.is_some_and(|mtu| next_bytes > mtu)
            || state(self.dialled).firewalled
    }

    fn wake_all(&mut self) {
        self.reader.take().into_iter().for_each(Waker::wake);
        self.writer.take().into_iter().for_each(Waker::wake);
    }
}

/// The accept queue of a listening machine.
#[derive(Default)]
struct AcceptQueue {
    inbox: VecDeque<SimStream>,
    waker: Option<Waker>,
}

struct NetworkState {
    now_us: u64,
    rng: SplitMix64,
    next: u64,
    pipes: BTreeMap<u64, Pipe>,
    listeners: BTreeMap<u64, AcceptQueue>,
    links: BTreeMap<(u64, u64), LinkState>,
    /// Number of writes, for the trace.
    writes: u64,
    /// Number of bytes written, for the trace.
    bytes: u64,
    /// Number of corrupted writes, for the trace.
    corrupted: u64,
}

/// A cloneable handle to the simulated network of a run.
#[derive(Clone)]
pub struct SimNetwork(Arc<Mutex<NetworkState>>);

impl SimNetwork {
    pub fn new(seed: u64) -> SimNetwork {
        SimNetwork(Arc::new(Mutex::new(NetworkState {
            now_us: 0,
            rng: SplitMix64::new(seed),
            next: 0,
            pipes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            links: BTreeMap::new(),
            writes: 0,
            bytes: 0,
            corrupted: 0,
        })))
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the counters for the trace: writes, bytes, open pipes and corrupted writes.
    pub fn counts(&self) -> (u64, u64, usize, u64) {
        let state = self.state();
        (
            state.writes,
            state.bytes,
            state.pipes.len(),
            state.corrupted,
        )
    }

    /// Returns whether no data is on its way to a reader.
    pub fn is_quiet(&self) -> bool {
        let state = self.state();
        let mut open = state.pipes.values().filter(|pipe| pipe.dropped == 0);
        open.all(|pipe| pipe.queue.is_empty())
    }

    /// Advances the time and wakes the readers whose data has arrived.
    pub fn tick(&self, now_us: u64) {
        let mut state = self.state();
        state.now_us = now_us;
        let NetworkState { pipes, links, .. } = &mut *state;
        for pipe in pipes.values_mut() {
            let due = pipe.queue.front().is_some_and(|(at, _)| *at <= now_us);
            if due && !pipe.is_blocked(links) {
                pipe.reader.take().into_iter().for_each(Waker::wake);
            }
        }
    }

    /// Blocks or unblocks a directed link. Blocked data is held back, not lost.
    pub fn block(&self, from: u64, to: u64, blocked: bool) {
        let mut state = self.state();
        state.links.entry((from, to)).or_default().blocked = blocked;
        if !blocked {
            let on_link = |pipe: &&mut Pipe| (pipe.from, pipe.to) == (from, to);
            state
                .pipes
                .values_mut()
                .filter(on_link)
                .for_each(Pipe::wake_all);
        }
    }

    pub fn set_delay(&self, from: u64, to: u64, slow_us: u64) {
        self.state().links.entry((from, to)).or_default().slow_us = slow_us;
    }

    pub fn set_latency(&self, link: (u64, u64), latency_us: u64) {
        self.state().links.entry(link).or_default().latency_us = latency_us;
    }

    pub fn set_mtu(&self, link: (u64, u64), mtu: Option<usize>) {
        self.state().links.entry(link).or_default().mtu = mtu;
    }

    pub fn set_firewall(&self, link: (u64, u64), on: bool) {
        self.state().links.entry(link).or_default().firewalled = on;
    }

    pub fn set_corruption(&self, from: u64, to: u64, corrupt_one_in: u64) {
        self.state()
            .links
            .entry((from, to))
            .or_default()
            .corrupt_one_in = corrupt_one_in;
    }

    /// Resets every connection between two machines.
    pub fn reset_connections(&self, one: u64, other: u64) {
        self.break_where(|pipe| {
            (pipe.from, pipe.to) == (one, other) || (pipe.from, pipe.to) == (other, one)
        });
    }

    /// Disconnects a terminated node. If `reset` is true, its peers see their connections reset, as
    /// after a process crash. Otherwise they notice nothing until it restarts, as after a power
    /// loss.
    pub fn disconnect(&self, node: u64, reset: bool) {
        let listener = self.state().listeners.remove(&node);
        // Drop the pending connections outside the lock, because their `Drop` takes it.
        drop(listener);
        if reset {
            self.break_where(|pipe| pipe.from == node || pipe.to == node)
        } else {
            let mut state = self.state();
            let touches_node = |pipe: &&mut Pipe| pipe.from == node || pipe.to == node;
            state
                .pipes
                .values_mut()
                .filter(touches_node)
                .for_each(|pipe| {
                    pipe.silent = true;
                    pipe.queue.clear();
                });
        }
    }

    /// Starts listening for `node`, and resets the half-open connections from before its power
    /// loss.
    pub fn listen(&self, node: u64) -> Box<dyn Listener> {
        self.break_where(|pipe| pipe.silent && (pipe.from == node || pipe.to == node));
        self.state().listeners.insert(node, AcceptQueue::default());
        Box::new(SimListener(self.clone(), node))
    }

    /// Returns the dialer for `node`.
    pub fn dialer_for(&self, node: u64) -> Arc<dyn Network> {
        Arc::new(SimDialer(self.clone(), node))
    }

    fn break_where(&self, predicate: impl Fn(&Pipe) -> bool) {
        let mut state = self.state();
        for pipe in state.pipes.values_mut().filter(|pipe| predicate(pipe)) {
            pipe.broken = true;
            pipe.queue.clear();
            pipe.wake_all();
        }
    }

    /// Tries to connect once. Returns the dialer's end, or `None` while the link is blocked.
    fn connect(&self, from: u64, to: u64) -> Option<io::Result<SimStream>> {
        let mut state = self.state();
        let link = |link| state.links.get(&link).copied().unwrap_or_default();
        if link((from, to)).blocked || link((to, from)).blocked || link((from, to)).firewalled {
            return None;
        }
        if !state.listeners.contains_key(&to) {
            return Some(Err(io::ErrorKind::ConnectionRefused.into()));
        }
        let forward = state.pipe(from, to, (from, to));
        let reverse = state.pipe(to, from, (from, to));
        let end = |reads, writes| SimStream {
            network: self.clone(),
            reads,
            writes,
        };
        if let Some(listener) = state.listeners.get_mut(&to) {
            listener.inbox.push_back(end(forward, reverse));
            listener.waker.take().into_iter().for_each(Waker::wake);
        }
        Some(Ok(end(reverse, forward)))
    }

    fn delay(&self, from: u64, to: u64) -> Duration {
        let mut state = self.state();
        Duration::from_micros(state.delay_us(from, to))
    }
}

impl NetworkState {
    fn pipe(&mut self, from: u64, to: u64, dialled: (u64, u64)) -> u64 {
        let pipe = Pipe {
            from,
            to,
            dialled,
            queue: VecDeque::new(),
            in_flight: 0,
            last_us: 0,
            dropped: 0,
            closed: false,
            broken: false,
            silent: false,
            reader: None,
            writer: None,
        };
        self.next += 1;
        self.pipes.insert(self.next, pipe);
        self.next
    }

    /// Returns a random latency: usually about a millisecond or less, and rarely up to 20 ms, plus
    /// any injected delay.
    fn delay_us(&mut self, from: u64, to: u64) -> u64 {
        let link = self.links.get(&(from, to)).copied().unwrap_or_default();
        let slow = link.slow_us;
        let jitter = match self.rng.below(200) {
            0 => self.rng.below(20_000),
            _ => self.rng.below(1_000),
        };
        200 + link.latency_us
            + jitter
            + slow.checked_ilog2().map_or(0, |_| self.rng.below(slow * 2))
    }
}

struct SimDialer(SimNetwork, u64);

impl Network for SimDialer {
    fn has_free_descriptors(&self) -> bool {
        true
    }

    fn dial(&self, address: String) -> Connecting {
        let network = self.0.clone();
        let from = self.1;
        Box::pin(async move {
            let to = address.parse::<u64>().map_err(io::Error::other)?;
            loop {
                #[allow(clippy::disallowed_methods)] // Simulates the latency of connecting.
                tokio::time::sleep(network.delay(from, to)).await;
                if let Some(end) = network.connect(from, to) {
                    return end.map(connection);
                }
                #[allow(clippy::disallowed_methods)] // Simulates SYN retransmission.
                tokio::time::sleep(DIAL_RETRY_INTERVAL).await;
            }
        })
    }
}

fn connection(end: SimStream) -> PeerConnection {
    PeerConnection {
        stream: Box::new(end),
        certificate_node: None,
    }
}

struct SimListener(SimNetwork, u64);

impl Listener for SimListener {
    fn accept(&mut self) -> AcceptFuture<'_> {
        Box::pin(std::future::poll_fn(|context| {
            let mut state = self.0.state();
            let Some(listener) = state.listeners.get_mut(&self.1) else {
                return Poll::Pending;
            };
            match listener.inbox.pop_front() {
                Some(end) => Poll::Ready(Ok(InboundConnection {
                    connection: Box::pin(std::future::ready(Ok(connection(end)))),
                    from: "a peer".into(),
                })),
                None => {
                    listener.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        }))
    }
}

/// One end of a connection.
struct SimStream {
    network: SimNetwork,
    reads: u64,
    writes: u64,
}

impl Drop for SimStream {
    fn drop(&mut self) {
        let mut state = self.network.state();
        let now_us = state.now_us;
        for id in [self.reads, self.writes] {
            let Some(pipe) = state.pipes.get_mut(&id) else {
                continue;
            };
            pipe.dropped += 1;
            if pipe.dropped == 2 {
                state.pipes.remove(&id);
                continue;
            }
            // After a crash or power loss, dropping the stream must not signal end-of-file. A power
            // loss has to stay invisible to the peer, and a kill has already reset the connection.
            // Signalling here would also make the simulation depend on the order in which tokio
            // drops tasks.
            if pipe.silent || pipe.broken {
                continue;
            }
            if id == self.reads {
                pipe.broken = true;
            } else {
                // End-of-file is queued behind the data.
                pipe.closed = true;
                pipe.queue.push_back((pipe.last_us.max(now_us), Vec::new()));
            }
            pipe.wake_all();
        }
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.network.state();
        let NetworkState {
            now_us,
            pipes,
            links,
            ..
        } = &mut *state;
        let Some(pipe) = pipes.get_mut(&self.reads) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        if pipe.broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let blocked = pipe.is_blocked(links);
        let arrived = pipe.queue.front().is_some_and(|(at, _)| at <= now_us);
        if blocked || !arrived {
            pipe.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        if let Some((at, mut bytes)) = pipe.queue.pop_front() {
            let taken = bytes.len().min(out.remaining());
            out.put_slice(&bytes[..taken]);
            pipe.in_flight -= taken;
            if taken < bytes.len() {
                pipe.queue.push_front((at, bytes.split_off(taken)));
            }
        }
        pipe.writer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.network.state();
        let state = &mut *state;
        let Some(link) = state.pipes.get(&self.writes).map(|p| (p.from, p.to)) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let delay = state.delay_us(link.0, link.1);
        let corrupt_one_in = state.links.get(&link).map_or(0, |link| link.corrupt_one_in);
        let corrupted = corrupt_one_in > 0 && state.rng.below(corrupt_one_in) == 0;
        let bit = state.rng.next_u64() as usize;
        let now_us = state.now_us;
        let Some(pipe) = state.pipes.get_mut(&self.writes) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        if pipe.broken || pipe.closed {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if pipe.in_flight >= MAX_BYTES_IN_FLIGHT {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        state.writes += 1;
        state.bytes += bytes.len() as u64;
        if pipe.silent {
            return Poll::Ready(Ok(bytes.len()));
        }
        let mut sent = bytes.to_vec();
        if corrupted && !sent.is_empty() {
            let at = bit / 8 % sent.len();
            sent[at] ^= 1 << (bit % 8);
            state.corrupted += 1;
        }
        pipe.in_flight += sent.len();
        pipe.last_us = pipe.last_us.max(now_us + delay);
        pipe.queue.push_back((pipe.last_us, sent));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
