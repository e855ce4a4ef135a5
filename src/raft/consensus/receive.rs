//! A snapshot on its way in, piece by piece.
//!
//! Pieces are taken in order, and written by a task beside, so that a caller has its answer soon
//! however long the disk takes. It is told to go on when its piece is written, or after a while even
//! so; and behind the last piece it asks, with an empty one, whether the whole is installed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use super::network::CHUNK_WITHIN;
use super::replica::Replica;
use super::snapshots::{Incoming, SnapshotData, Snapshots};
use super::types::{Vote, VoteBytes};
use super::wire::{Chunk, Chunked};
use crate::raft::base::own::Own;
use crate::raft::base::runner::blocking;

/// A caller waits for its piece to be written for so long at most: well within its own patience.
const ANSWER_WITHIN: Duration = CHUNK_WITHIN.checked_div(6).unwrap();
/// A sender that was not heard for so long does not go on.
const NEXT_WITHIN: Duration = CHUNK_WITHIN.saturating_mul(2);
/// So many pieces may wait for a disk that stands still; then the transfer is given up.
const PIECES_MAX: usize = 64;
/// Between two looks whether there is room again.
const ROOM_EVERY: Duration = Duration::from_secs(1);
const SAY_EVERY: Duration = Duration::from_secs(10);
/// What writes is called this, for whoever looks at a node's work.
const INSTALLING: &str = "installing a snapshot";

/// See the module.
pub(crate) struct Receiving {
    replica: Arc<Replica>,
    own: Arc<Own>,
    snapshots: Snapshots,
    /// The transfer that is under way, or was last.
    transfer: Mutex<Option<Transfer>>,
}

struct Transfer {
    from: Vote,
    /// The log index of the snapshot.
    index: u64,
    /// Where the next piece begins.
    offset: u64,
    /// The hash that came with the last piece.
    ended: Option<[u8; 32]>,
    pieces: mpsc::Sender<Piece>,
    reached: watch::Receiver<Reached>,
}

struct Piece {
    bytes: Vec<u8>,
    last: Option<[u8; 32]>,
}

/// How far the writing is.
#[derive(Clone, Debug)]
enum Reached {
    /// So many bytes are written.
    Bytes(u64),
    Installed(VoteBytes),
}

impl Receiving {
    pub(crate) fn new(
        replica: Arc<Replica>,
        own: Arc<Own>,
        snapshots: Snapshots,
    ) -> Arc<Receiving> {
        Arc::new(Receiving {
            replica,
            own,
            snapshots,
            transfer: Mutex::default(),
        })
    }

    /// Takes a piece, and answers when it is written, or after a while.
    pub(crate) async fn take(self: &Arc<Self>, chunk: Chunk) -> Chunked {
        let (is_last, upto) = (
            chunk.last.is_some(),
            chunk.offset + chunk.bytes.len() as u64,
        );
        // The sender keeps the log behind the snapshot from the first answer on.
        let is_first = chunk.offset == 0 && !is_last;
        let Some(mut reached) = self.accept(chunk) else {
            return Chunked::Restart;
        };
        if is_first {
            return Chunked::Next;
        }
        let done = reached.wait_for(|reached| match reached {
            Reached::Bytes(bytes) => !is_last && *bytes >= upto,
            Reached::Installed(_) => true,
        });
        match timeout(ANSWER_WITHIN, done).await {
            Ok(Ok(reached)) => match &*reached {
                Reached::Installed(vote) => Chunked::Installed(*vote),
                Reached::Bytes(_) => Chunked::Next,
            },
            // It was no snapshot, or the disk did not take it; the log says what it was.
            Ok(Err(_)) => Chunked::Restart,
            Err(_) => Chunked::Next,
        }
    }

    /// Puts a piece into the queue of its transfer; `None`: it belongs to none.
    fn accept(self: &Arc<Self>, chunk: Chunk) -> Option<watch::Receiver<Reached>> {
        let under_way = self.transfer.lock();
        let mut under_way = under_way.unwrap_or_else(PoisonError::into_inner);
        let from: Vote = chunk.vote.into();
        // A leader may count an acknowledged snapshot towards its lease.
        self.replica.record_append(from.leader_id().term);
        if chunk.offset == 0 {
            // A leader that is none any more does not push another one's snapshot aside.
            if under_way.as_ref().is_some_and(|before| before.from > from) {
                return None;
            }
            *under_way = Some(self.begin(from, chunk.index));
        }
        let transfer = under_way.as_mut()?;
        if (transfer.from, transfer.index, transfer.offset) != (from, chunk.index, chunk.offset) {
            return None;
        }
        if transfer.ended.is_some() {
            let asks = chunk.bytes.is_empty() && chunk.last == transfer.ended;
            return asks.then(|| transfer.reached.clone());
        }
        transfer.offset += chunk.bytes.len() as u64;
        transfer.ended = chunk.last;
        let (bytes, last) = (chunk.bytes, chunk.last);
        transfer.pieces.try_send(Piece { bytes, last }).ok()?;
        Some(transfer.reached.clone())
    }

    /// The transfer before it, if there is one, finds that nothing more comes, and clears up.
    fn begin(self: &Arc<Self>, from: Vote, index: u64) -> Transfer {
        let (pieces, queue) = mpsc::channel(PIECES_MAX);
        let (tell, reached) = watch::channel(Reached::Bytes(0));
        let receiving = self.clone();
        tokio::spawn(async move {
            let stop = &receiving.replica.here.stop;
            let written = tokio::select! {
                () = stop.cancelled() => return,
                written = receiving.write(from, queue, &tell) => written,
            };
            if let Err(why) = written {
                tracing::warn!(index, "a snapshot was not taken in: {why}");
            }
        });
        Transfer {
            from,
            index,
            offset: 0,
            ended: None,
            pieces,
            reached,
        }
    }

    /// Writes the pieces as they come, and installs the whole.
    async fn write(
        &self,
        from: Vote,
        mut pieces: mpsc::Receiver<Piece>,
        tell: &watch::Sender<Reached>,
    ) -> Result<(), String> {
        let (runner, snapshots) = (&*self.replica.here.runner, self.snapshots.clone());
        let begun = blocking(runner, INSTALLING, move || snapshots.receive()).await;
        let mut incoming: Incoming = begun.map_err(text)?.map_err(text)?;
        let (mut hasher, mut written) = (blake3::Hasher::new(), 0);
        let mut said = Instant::now();
        loop {
            let Ok(Some(Piece { bytes, last })) = timeout(NEXT_WITHIN, pieces.recv()).await else {
                let _ = blocking(runner, "dropping a snapshot", move || drop(incoming)).await;
                return Err(format!("its sender gave it up after {written} bytes"));
            };
            hasher.update(&bytes);
            written += bytes.len() as u64;
            if last.is_some_and(|hash| hasher.finalize().as_bytes() != &hash) {
                let _ = blocking(runner, "dropping a snapshot", move || drop(incoming)).await;
                return Err("it was changed on its way".into());
            }
            self.wait_for_room().await;
            let take = move || incoming.take(&bytes).map(|()| incoming);
            incoming = blocking(runner, INSTALLING, take)
                .await
                .map_err(text)?
                .map_err(text)?;
            if last.is_some() {
                break;
            }
            if said.elapsed() >= SAY_EVERY {
                said = Instant::now();
                tracing::info!(mib = written >> 20, "taking in a snapshot");
            }
            tell.send_replace(Reached::Bytes(written));
        }
        let vote = self.install(from, incoming).await?;
        tell.send_replace(Reached::Installed(vote));
        Ok(())
    }

    /// A store that fills the disk would take the log with it.
    async fn wait_for_room(&self) {
        if self.own.is_low() {
            tracing::warn!("the disk is nearly full: a snapshot waits for room");
        }
        while self.own.is_low() {
            #[allow(clippy::disallowed_methods)] // Until somebody makes room.
            tokio::time::sleep(ROOM_EVERY).await;
        }
    }

    async fn install(&self, from: Vote, incoming: Incoming) -> Result<VoteBytes, String> {
        let raft = self.replica.raft().ok_or("Raft is not running yet")?;
        let runner = &*self.replica.here.runner;
        let whole = blocking(runner, INSTALLING, move || incoming.finish()).await;
        let (received, attachment) = whole.map_err(text)?.map_err(text)?;
        let snapshot = openraft::storage::Snapshot {
            meta: openraft::storage::SnapshotMeta {
                last_log_id: attachment.applied(),
                last_membership: attachment.members(),
            },
            snapshot: SnapshotData::Received(received.clone()),
        };
        let installed = raft.install_full_snapshot(from, snapshot).await;
        // What Raft had no use for.
        let _ = blocking(runner, "dropping a snapshot", move || drop(received)).await;
        Ok((&installed.map_err(text)?.vote).into())
    }
}

fn text(e: impl ToString) -> String {
    e.to_string()
}
