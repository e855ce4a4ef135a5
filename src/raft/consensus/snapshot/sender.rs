//! Sends a snapshot to a follower, chunk by chunk.
//!
//! Three stages overlap: this node reads ahead, one chunk is on the network, and the receiver
//! writes the chunks that it has queued (`receiver.rs`). The receiver delays its response
//! while its queue is full, which in turn stops the reader.

use openraft::raft::SnapshotResponse;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::transfers::SnapshotTransfers;
use crate::raft::common::runner::{BlockingRunner, blocking};
use crate::raft::consensus::messages::{ChunkResponse, SnapshotChunk};
use crate::raft::consensus::rpc_error::{RaftRpcError, failed};
use crate::raft::consensus::types::{Types, Vote};
use crate::state::{SnapshotEncoder, SnapshotError};

/// Size of one snapshot chunk.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of chunks that have been read and wait to be sent.
const READ_AHEAD_CHUNKS: usize = 4;
/// Timeout for sending one snapshot chunk. A slow disk does not trigger it, because the receiver
/// responds in time even if its queue is still full.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// The slowest snapshot install rate assumed, in bytes per second.
const MIN_INSTALL_RATE: u64 = 1 << 20;

/// A chunk's bytes and, for the last chunk, the hash of the whole snapshot.
type Chunk = (Vec<u8>, Option<[u8; 32]>);

/// Sends the snapshot at log index `index` and waits until it is installed. `call` sends one chunk
/// with a timeout.
pub(crate) async fn send<F: Future<Output = Result<ChunkResponse, RaftRpcError>>>(
    runner: &dyn BlockingRunner,
    transfers: &Arc<SnapshotTransfers>,
    (vote, index): (Vote, u64),
    encoder: SnapshotEncoder,
    call: impl Fn(SnapshotChunk, Duration) -> F,
) -> Result<SnapshotResponse<Types>, RaftRpcError> {
    let transfer = transfers.begin(index);
    let (queue, mut chunks) = mpsc::channel(READ_AHEAD_CHUNKS);
    let send_chunks = async {
        let mut offset = 0;
        let mut final_hash = None;
        loop {
            // After the last chunk, poll with empty ones until the install has finished.
            let (bytes, last) = chunks.recv().await.unwrap_or((Vec::new(), final_hash));
            final_hash = last;
            let length = bytes.len() as u64;
            let timeout = match last {
                None => CHUNK_TIMEOUT,
                Some(_) => last_chunk_timeout(offset + length),
            };
            let chunk = SnapshotChunk {
                vote: (&vote).into(),
                index,
                offset,
                bytes,
                last,
            };
            if offset > 0 {
                transfer.record_progress(offset, timeout);
            }
            offset += length;
            match call(chunk, timeout).await? {
                ChunkResponse::Next => {}
                ChunkResponse::Installed(vote) => {
                    transfer.record_progress(offset, CHUNK_TIMEOUT);
                    return Ok(SnapshotResponse::new(vote.into()));
                }
                ChunkResponse::Restart => {
                    return Err(failed(
                        "the receiver asked to restart the snapshot transfer",
                    ));
                }
            }
        }
    };
    tokio::select! {
        // Check the reader first: its failure also closes the queue.
        biased;
        Err(error) = read_chunks(runner, encoder, queue) => Err(error),
        sent = send_chunks => sent,
    }
}

/// Reads and hashes the chunks on a blocking thread, as fast as `queue` accepts them.
async fn read_chunks(
    runner: &dyn BlockingRunner,
    encoder: SnapshotEncoder,
    queue: mpsc::Sender<Chunk>,
) -> Result<(), RaftRpcError> {
    let mut reader = Box::new((encoder, blake3::Hasher::new()));
    while let Ok(slot) = queue.reserve().await {
        let started = Instant::now();
        let read = move || {
            let (encoder, hasher) = &mut *reader;
            let bytes = encoder.next_chunk(CHUNK_BYTES)?;
            hasher.update(&bytes);
            let last = (bytes.len() < CHUNK_BYTES).then(|| *hasher.finalize().as_bytes());
            Ok::<_, SnapshotError>((reader, bytes, last))
        };
        let read = blocking(runner, "reading a snapshot", read).await;
        let (returned, bytes, last) = read.map_err(failed)?.map_err(failed)?;
        reader = returned;
        slot.send((bytes, last));
        if last.is_some() {
            break;
        }
        // Pause for as long as reading took. That leaves half of the disk's bandwidth to the Raft
        // log and other work.
        tokio::time::sleep_until(Instant::now() + started.elapsed()).await;
    }
    Ok(())
}

/// Returns the timeout for sending the last chunk of a snapshot of size `bytes`. It allows for
/// installing the whole snapshot, because nodes on older releases respond only after that.
fn last_chunk_timeout(bytes: u64) -> Duration {
    CHUNK_TIMEOUT + Duration::from_secs(bytes / MIN_INSTALL_RATE)
}
