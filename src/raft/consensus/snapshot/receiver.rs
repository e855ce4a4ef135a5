//! Receives a snapshot from the leader, chunk by chunk.
//!
//! Chunks are accepted in order and written by a background task, so the sender can send the next
//! one meanwhile. The receiver responds as soon as its queue has room, or after a timeout if the
//! disk is slow. After the last chunk, the sender polls with empty chunks until the snapshot is
//! installed.

use openraft::errors::Fatal;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use super::sender::{CHUNK_BYTES, CHUNK_TIMEOUT};
use super::store::{IncomingSnapshot, SnapshotData, SnapshotStore};
use crate::raft::common::local_status::LocalStatus;
use crate::raft::common::runner::{WorkAborted, blocking};
use crate::raft::consensus::messages::{ChunkResponse, SnapshotChunk};
use crate::raft::consensus::replica::Replica;
use crate::raft::consensus::types::{Types, Vote, VoteBytes};

/// The response to a chunk is delayed while more bytes than this are waiting to be written.
const MAX_BACKLOG_BYTES: u64 = 8 * CHUNK_BYTES as u64;
/// Longest delay of the response to a chunk. Well below the sender's timeout.
const RESPONSE_TIMEOUT: Duration = CHUNK_TIMEOUT.checked_div(6).unwrap();
/// A transfer is abandoned if no chunk arrives for this long.
const IDLE_TIMEOUT: Duration = CHUNK_TIMEOUT.saturating_mul(2);
/// A transfer is abandoned if more chunks than this are waiting for the disk.
const MAX_QUEUED_CHUNKS: usize = 64;
/// How often to check whether disk space is available again.
const SPACE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The name by which error messages refer to the background work that writes a received snapshot.
const INSTALLING: &str = "installing a snapshot";

/// The receiving side of snapshot transfers. Handles one transfer at a time.
pub(crate) struct SnapshotReceiver {
    replica: Arc<Replica>,
    local: Arc<LocalStatus>,
    snapshots: SnapshotStore,
    /// The current or most recent transfer.
    transfer: Mutex<Option<InboundTransfer>>,
}

struct InboundTransfer {
    from: Vote,
    /// The log index of the snapshot.
    index: u64,
    /// The offset of the next expected chunk.
    offset: u64,
    /// The snapshot's hash, set when the last chunk arrives.
    final_hash: Option<[u8; 32]>,
    chunks: mpsc::Sender<QueuedChunk>,
    progress: watch::Receiver<WriteProgress>,
}

struct QueuedChunk {
    bytes: Vec<u8>,
    last: Option<[u8; 32]>,
}

/// Progress of the background writer.
#[derive(Clone, Debug)]
enum WriteProgress {
    /// Number of bytes written.
    Bytes(u64),
    Installed(VoteBytes),
}

/// Why a snapshot was not installed. The sender starts the transfer again.
#[derive(Debug, thiserror::Error)]
enum ReceiveError {
    #[error("the sender abandoned the transfer after {written} bytes")]
    Abandoned { written: u64 },
    #[error("checksum mismatch")]
    Checksum,
    #[error("Raft is not running yet")]
    NotRunning,
    #[error(transparent)]
    Store(#[from] io::Error),
    #[error(transparent)]
    Aborted(#[from] WorkAborted),
    #[error(transparent)]
    Raft(#[from] Box<Fatal<Types>>),
}

impl SnapshotReceiver {
    pub(crate) fn new(
        replica: Arc<Replica>,
        local: Arc<LocalStatus>,
        snapshots: SnapshotStore,
    ) -> Arc<SnapshotReceiver> {
        Arc::new(SnapshotReceiver {
            replica,
            local,
            snapshots,
            transfer: Mutex::default(),
        })
    }

    /// Accepts a chunk and responds once there is room for the next, or after [`RESPONSE_TIMEOUT`].
    pub(crate) async fn receive_chunk(self: &Arc<Self>, chunk: SnapshotChunk) -> ChunkResponse {
        let is_last = chunk.last.is_some();
        let upto = chunk.offset + chunk.bytes.len() as u64;
        let Some(mut progress) = self.accept(chunk) else {
            return ChunkResponse::Restart;
        };
        // The first chunk always fits. That matters, because the sender starts retaining the log
        // entries after the snapshot only when it gets the first response.
        let done = progress.wait_for(|progress| match progress {
            WriteProgress::Bytes(bytes) => !is_last && *bytes + MAX_BACKLOG_BYTES >= upto,
            WriteProgress::Installed(_) => true,
        });
        match timeout(RESPONSE_TIMEOUT, done).await {
            Ok(Ok(progress)) => match &*progress {
                WriteProgress::Installed(vote) => ChunkResponse::Installed(*vote),
                WriteProgress::Bytes(_) => ChunkResponse::Next,
            },
            // The writer failed on invalid data or a disk error, and has logged the reason.
            Ok(Err(_)) => ChunkResponse::Restart,
            Err(_) => ChunkResponse::Next,
        }
    }

    /// Queues a chunk for writing. Returns `None` if it does not continue the current transfer.
    fn accept(self: &Arc<Self>, chunk: SnapshotChunk) -> Option<watch::Receiver<WriteProgress>> {
        let current = self.transfer.lock();
        let mut current = current.unwrap_or_else(PoisonError::into_inner);
        let from: Vote = chunk.vote.into();
        // Like an AppendEntries request, a chunk makes this node withhold its votes for a while,
        // because the leader may extend its leader lease on the strength of this node's
        // acknowledgement.
        self.replica.record_append(&from);
        if chunk.offset == 0 {
            // A deposed leader must not abort a newer leader's transfer.
            if current.as_ref().is_some_and(|before| before.from > from) {
                return None;
            }
            *current = Some(self.begin(from, chunk.index));
        }
        let transfer = current.as_mut()?;
        if (transfer.from, transfer.index, transfer.offset) != (from, chunk.index, chunk.offset) {
            return None;
        }
        if transfer.final_hash.is_some() {
            let is_poll = chunk.bytes.is_empty() && chunk.last == transfer.final_hash;
            return is_poll.then(|| transfer.progress.clone());
        }
        transfer.offset += chunk.bytes.len() as u64;
        transfer.final_hash = chunk.last;
        let bytes = chunk.bytes;
        let last = chunk.last;
        transfer.chunks.try_send(QueuedChunk { bytes, last }).ok()?;
        Some(transfer.progress.clone())
    }

    /// Starts a transfer and its writer task. The previous writer, if any, sees its channel close
    /// and cleans up.
    fn begin(self: &Arc<Self>, from: Vote, index: u64) -> InboundTransfer {
        let (chunks, queue) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let (progress_tx, progress) = watch::channel(WriteProgress::Bytes(0));
        let receiver = self.clone();
        tokio::spawn(async move {
            let stop = &receiver.replica.ctx.stop;
            let written = tokio::select! {
                () = stop.cancelled() => return,
                written = receiver.write(from, queue, &progress_tx) => written,
            };
            if let Err(error) = written {
                tracing::warn!(index, "failed to receive a snapshot: {error}");
            }
        });
        InboundTransfer {
            from,
            index,
            offset: 0,
            final_hash: None,
            chunks,
            progress,
        }
    }

    /// Writes chunks as they arrive, verifies the hash and installs the snapshot.
    async fn write(
        &self,
        from: Vote,
        mut chunks: mpsc::Receiver<QueuedChunk>,
        progress_tx: &watch::Sender<WriteProgress>,
    ) -> Result<(), ReceiveError> {
        let runner = &*self.replica.ctx.runner;
        let snapshots = self.snapshots.clone();
        let created = blocking(runner, INSTALLING, move || snapshots.receive()).await;
        let mut incoming: IncomingSnapshot = created??;
        let mut hasher = blake3::Hasher::new();
        let mut written = 0;
        let mut last_logged = Instant::now();
        loop {
            let Ok(Some(QueuedChunk { bytes, last })) = timeout(IDLE_TIMEOUT, chunks.recv()).await
            else {
                let _ = blocking(runner, "dropping a snapshot", move || drop(incoming)).await;
                return Err(ReceiveError::Abandoned { written });
            };
            hasher.update(&bytes);
            written += bytes.len() as u64;
            if last.is_some_and(|hash| hasher.finalize().as_bytes() != &hash) {
                let _ = blocking(runner, "dropping a snapshot", move || drop(incoming)).await;
                return Err(ReceiveError::Checksum);
            }
            self.wait_for_space().await;
            let write_chunk = move || incoming.write_chunk(&bytes).map(|()| incoming);
            incoming = blocking(runner, INSTALLING, write_chunk).await??;
            if last.is_some() {
                break;
            }
            if last_logged.elapsed() >= PROGRESS_LOG_INTERVAL {
                last_logged = Instant::now();
                tracing::info!(mib = written >> 20, "receiving a snapshot");
            }
            progress_tx.send_replace(WriteProgress::Bytes(written));
        }
        let vote = self.install(from, incoming).await?;
        progress_tx.send_replace(WriteProgress::Installed(vote));
        Ok(())
    }

    /// Waits while disk space is low: a snapshot that filled the disk would also stop the log.
    async fn wait_for_space(&self) {
        if self.local.is_disk_low() {
            tracing::warn!(
                "the disk is nearly full: the snapshot transfer is paused until space is freed"
            );
        }
        while self.local.is_disk_low() {
            #[allow(clippy::disallowed_methods)] // Polls for free disk space.
            tokio::time::sleep(SPACE_POLL_INTERVAL).await;
        }
    }

    async fn install(
        &self,
        from: Vote,
        incoming: IncomingSnapshot,
    ) -> Result<VoteBytes, ReceiveError> {
        let raft = self.replica.raft().ok_or(ReceiveError::NotRunning)?;
        let runner = &*self.replica.ctx.runner;
        let finished = blocking(runner, INSTALLING, move || incoming.finish()).await;
        let (received, metadata) = finished??;
        let snapshot = openraft::storage::Snapshot {
            meta: openraft::storage::SnapshotMeta {
                last_log_id: metadata.applied(),
                last_membership: metadata.members(),
            },
            snapshot: SnapshotData::Received(received.clone()),
        };
        let installed = raft.install_full_snapshot(from, snapshot).await;
        // Dropping the received snapshot deletes its file if Raft did not install it, so do that on
        // a blocking thread.
        let _ = blocking(runner, "dropping a snapshot", move || drop(received)).await;
        Ok((&installed.map_err(Box::new)?.vote).into())
    }
}
