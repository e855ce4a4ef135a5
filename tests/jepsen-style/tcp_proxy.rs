//! Fault-injecting TCP proxies between nodes, and between clients and nodes.
//!
//! Nodes reach each other only through proxies, one per destination node. A proxy identifies the
//! source from the first frame of a connection, which is sent in clear text and has the node id at
//! a fixed offset. A fault applies to a directed link from one node to another. It affects both
//! requests and responses, regardless of which side opened the connection.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::rng::Rng;
use crate::support::ports::{free_address, free_port};

/// Pseudo node id for all clients.
pub const CLIENTS: u64 = 0;

/// Byte offset of the sender's node id in the first frame of a peer connection. It follows the
/// frame header (length, checksum, call id, kind), the protocol version and the cluster id.
const HELLO_SOURCE_OFFSET: usize = 17 + 2 + 16;
const HELLO_KIND: u8 = 250;
/// Time allowed for a new peer connection to send its hello frame.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bytes per read.
const CHUNK_SIZE: usize = 16 << 10;
/// Maximum number of chunks in flight in each direction of a connection.
const MAX_CHUNKS_IN_FLIGHT: usize = 256;

/// How a directed link treats the bytes that cross it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkMode {
    #[default]
    Healthy,
    /// Holds all data back until the link heals, as TCP retransmission would after packet loss.
    Cut,
    /// Discards all data, while both ends still appear connected.
    Silent,
    /// Delays each chunk by this many milliseconds, with ±50% jitter.
    Late(u64),
    /// Flips one bit in this percentage of chunks.
    Corrupt(u64),
    /// Truncates this percentage of chunks and then closes the connection.
    Truncate(u64),
}

/// A directed link: (source node, destination node).
type Link = (u64, u64);

struct ProxyState {
    modes: watch::Sender<BTreeMap<Link, LinkMode>>,
    /// Number of chunks of proxied data that the current fault has affected.
    hits: AtomicU64,
    /// Number of peer connections whose source could not be identified, and to which partitions
    /// therefore could not apply.
    unidentified_peers: AtomicU64,
    rng: Mutex<Rng>,
}

impl ProxyState {
    fn mode(&self, link: Link) -> LinkMode {
        self.modes.borrow().get(&link).copied().unwrap_or_default()
    }

    fn count_hit(&self) {
        self.hits.fetch_add(1, Ordering::Relaxed);
    }

    fn rng(&self) -> MutexGuard<'_, Rng> {
        self.rng.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All proxies of a run, and the current mode of each link.
pub struct Proxies {
    shared: Arc<ProxyState>,
    runtime: Runtime,
}

impl Proxies {
    pub fn new(rng: Rng) -> Proxies {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("wires")
            .enable_all()
            .build()
            .unwrap();
        let shared = ProxyState {
            modes: watch::Sender::new(BTreeMap::new()),
            hits: AtomicU64::new(0),
            unidentified_peers: AtomicU64::new(0),
            rng: Mutex::new(rng),
        };
        Proxies {
            shared: Arc::new(shared),
            runtime,
        }
    }

    /// Starts a proxy for a node's peer port and returns its address.
    pub fn proxy_peer_port(&self, node: u64, target: SocketAddr) -> SocketAddr {
        self.listen(free_address(), node, target, true)
    }

    /// Starts a proxy for a node's HTTP port and returns its address.
    pub fn proxy_http_port(&self, node: u64, target: SocketAddr) -> SocketAddr {
        self.listen(free_address(), node, target, false)
    }

    /// Makes a server on loopback reachable at `host`, and returns its address there. No fault
    /// affects the connections.
    pub fn expose(&self, host: IpAddr, target: SocketAddr) -> SocketAddr {
        self.listen(SocketAddr::new(host, free_port()), CLIENTS, target, false)
    }

    fn listen(
        &self,
        address: SocketAddr,
        node: u64,
        target: SocketAddr,
        from_peers: bool,
    ) -> SocketAddr {
        let listener = self.runtime.block_on(TcpListener::bind(address)).unwrap();
        let shared = self.shared.clone();
        self.runtime.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.expect("cannot accept");
                // An error ends only this connection, and is expected.
                tokio::spawn(relay(shared.clone(), stream, node, target, from_peers));
            }
        });
        address
    }

    /// Sets the mode of `links`, and makes all other links healthy.
    pub fn set(&self, links: impl IntoIterator<Item = Link>, mode: LinkMode) {
        let modes = links.into_iter().map(|link| (link, mode)).collect();
        self.shared.hits.store(0, Ordering::Relaxed);
        self.shared.modes.send_replace(modes);
    }

    /// Returns whether a fault has affected any chunk since the last `set`.
    pub fn has_hit(&self) -> bool {
        self.shared.hits.load(Ordering::Relaxed) > 0
    }

    /// Makes all links healthy, and returns the number of chunks that the fault affected.
    pub fn clear(&self) -> u64 {
        self.shared.modes.send_replace(BTreeMap::new());
        self.shared.hits.swap(0, Ordering::Relaxed)
    }

    /// Returns the number of peer connections with an unidentified source. Anything but 0 is a bug
    /// in the harness.
    pub fn unidentified_peers(&self) -> u64 {
        self.shared.unidentified_peers.load(Ordering::Relaxed)
    }
}

impl LinkMode {
    pub fn to_json(self) -> Value {
        json!(format!("{self:?}").to_lowercase())
    }
}

async fn relay(
    shared: Arc<ProxyState>,
    mut dialer: TcpStream,
    node: u64,
    target: SocketAddr,
    from_peers: bool,
) -> io::Result<()> {
    dialer.set_nodelay(true)?;
    let mut hello = [0; HELLO_SOURCE_OFFSET + 8];
    let from = if from_peers {
        let read = dialer.read_exact(&mut hello);
        tokio::time::timeout(HELLO_TIMEOUT, read).await??;
        if hello[16] != HELLO_KIND {
            shared.unidentified_peers.fetch_add(1, Ordering::Relaxed);
            return Err(io::Error::other("the first frame is not a hello"));
        }
        u64::from_le_bytes(
            hello[HELLO_SOURCE_OFFSET..]
                .try_into()
                .expect("eight bytes"),
        )
    } else {
        CLIENTS
    };
    let mut acceptor = TcpStream::connect(target).await?;
    acceptor.set_nodelay(true)?;
    let forward = (from, node);
    let reverse = (node, from);
    if from_peers {
        wait_until_open(&shared, forward).await;
        acceptor.write_all(&hello).await?;
    }
    let (a, b) = dialer.into_split();
    let (c, d) = acceptor.into_split();
    // Close the connection as soon as either direction ends.
    tokio::select! {
        ended = pump(&shared, a, d, forward) => ended,
        ended = pump(&shared, c, b, reverse) => ended,
    }
}

/// Waits until `link` is neither `Cut` nor `Silent`.
async fn wait_until_open(shared: &ProxyState, link: Link) {
    let mut modes = shared.modes.subscribe();
    let is_blocked =
        |mode: Option<&LinkMode>| matches!(mode, Some(LinkMode::Cut | LinkMode::Silent));
    if is_blocked(modes.borrow_and_update().get(&link)) {
        shared.count_hit();
    }
    // Waiting cannot fail, because the channel's sender lives as long as `shared`.
    let _ = modes.wait_for(|modes| !is_blocked(modes.get(&link))).await;
}

/// Forwards one direction of a connection. One future reads and applies faults, and the other
/// writes each chunk when it is due.
async fn pump(
    shared: &ProxyState,
    read: OwnedReadHalf,
    write: OwnedWriteHalf,
    link: Link,
) -> io::Result<()> {
    let (chunks, inbox) = mpsc::channel(MAX_CHUNKS_IN_FLIGHT);
    tokio::select! {
        ended = read_chunks(shared, read, chunks, link) => ended,
        ended = write_chunks(shared, write, inbox, link) => ended,
    }
}

struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
    /// Whether the stream ends after this chunk.
    last: bool,
}

async fn read_chunks(
    shared: &ProxyState,
    mut read: OwnedReadHalf,
    chunks: mpsc::Sender<Chunk>,
    link: Link,
) -> io::Result<()> {
    let mut discarded = false;
    loop {
        let mut bytes = vec![0; CHUNK_SIZE];
        let count = read.read(&mut bytes).await?;
        bytes.truncate(count);
        let mode = shared.mode(link);
        // Once data has been discarded, the rest of the stream cannot be parsed, so reset the
        // connection.
        if discarded && mode != LinkMode::Silent {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let mut chunk = Chunk {
            due: Instant::now(),
            last: count == 0,
            bytes,
        };
        match mode {
            LinkMode::Healthy | LinkMode::Cut => {}
            LinkMode::Silent => {
                shared.count_hit();
                discarded = true;
                if chunk.last {
                    return Ok(());
                }
                continue;
            }
            LinkMode::Late(ms) => {
                shared.count_hit();
                let ms = shared.rng().between(ms / 2, ms + ms / 2);
                chunk.due += Duration::from_millis(ms);
            }
            LinkMode::Corrupt(percent) => corrupt(shared, &mut chunk, percent),
            LinkMode::Truncate(percent) => truncate(shared, &mut chunk, percent),
        }
        let last = chunk.last;
        // When the reader is done, wait forever instead of returning. Returning would cancel the
        // writer before it has forwarded the chunks still queued.
        if chunks.send(chunk).await.is_err() || last {
            return std::future::pending().await;
        }
    }
}

fn corrupt(shared: &ProxyState, chunk: &mut Chunk, percent: u64) {
    let mut rng = shared.rng();
    if !chunk.bytes.is_empty() && rng.percent(percent) {
        let at = rng.below(chunk.bytes.len() as u64) as usize;
        chunk.bytes[at] ^= 1 << rng.below(8);
        shared.count_hit();
    }
}

fn truncate(shared: &ProxyState, chunk: &mut Chunk, percent: u64) {
    let mut rng = shared.rng();
    if !chunk.bytes.is_empty() && rng.percent(percent) {
        let left = rng.below(chunk.bytes.len() as u64) as usize;
        chunk.bytes.truncate(left);
        chunk.last = true;
        shared.count_hit();
    }
}

async fn write_chunks(
    shared: &ProxyState,
    mut write: OwnedWriteHalf,
    mut inbox: mpsc::Receiver<Chunk>,
    link: Link,
) -> io::Result<()> {
    while let Some(chunk) = inbox.recv().await {
        tokio::time::sleep_until(chunk.due).await;
        if shared.mode(link) == LinkMode::Cut {
            shared.count_hit();
            wait_until_open(shared, link).await;
        }
        write.write_all(&chunk.bytes).await?;
        if chunk.last {
            return Ok(());
        }
    }
    Ok(())
}
