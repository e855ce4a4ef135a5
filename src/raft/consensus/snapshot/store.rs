//! Opens the store, and stages and installs received snapshots.
//!
//! A snapshot is a checkpoint: an image of the store, streamed to a lagging node as sorted
//! key-value records. The receiver builds a new store next to the old one and renames it into place
//! once it is complete.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::raft::common::store_dir::StoreDir;
use crate::raft::consensus::checkpoint_metadata::CheckpointMetadata;
use crate::raft::consensus::checkpoint_metadata::decode_metadata;
use crate::state::{RedbStore, SnapshotEncoder, SnapshotRestorer, State, StoreFault, StoreImage};

/// Manages the database files in a node's store directory: the one in use, and temporary ones for
/// snapshots that are being received.
#[derive(Clone)]
pub(crate) struct SnapshotStore {
    store_dir: Arc<dyn StoreDir>,
    /// Counter that gives each staged snapshot a unique file name.
    next_id: Arc<AtomicU64>,
}

/// The file name of the live store.
pub(crate) const STORE_FILE: &str = "state.redb";
/// Chunk size for copying a local snapshot.
const COPY_CHUNK_BYTES: usize = 1 << 20;
/// Suffixes of temporary files, which are deleted at startup.
const TEMP_SUFFIXES: [&str; 2] = [".part", ".installing"];

/// The snapshot payload passed through openraft.
pub(crate) enum SnapshotData {
    /// A read-only view of this node's own store, from which a snapshot is sent.
    Local {
        image: Box<dyn StoreImage>,
        index: u64,
    },
    /// A completely received snapshot.
    Received(ReceivedSnapshot),
}

/// A received snapshot that is ready to install. Shared, so that the receiver can drop it on a
/// blocking thread if openraft discards it.
#[derive(Clone)]
pub(crate) struct ReceivedSnapshot(Arc<Mutex<Option<StagedStore>>>);

struct StagedStore {
    state: State,
    metadata: CheckpointMetadata,
    file: StagingFile,
}

/// The temporary file into which a received snapshot or a rewrite of the store is written. Dropping
/// this deletes the file, unless `keep` is set.
pub(crate) struct StagingFile {
    store_dir: Arc<dyn StoreDir>,
    name: String,
    keep: bool,
}

impl StagingFile {
    /// Atomically and durably renames the file over the live store. Calls `on_step` at each point
    /// where a test may simulate a crash.
    pub(crate) fn replace_store(
        &mut self,
        on_step: &mut dyn FnMut(&'static str),
    ) -> io::Result<()> {
        on_step("staged");
        self.store_dir.rename(&self.name, STORE_FILE)?;
        self.keep = true;
        on_step("renamed");
        self.store_dir.sync()?;
        on_step("synced");
        Ok(())
    }
}

impl Drop for StagingFile {
    fn drop(&mut self) {
        if !self.keep
            && let Err(e) = self.store_dir.remove(&self.name)
            && e.kind() != io::ErrorKind::NotFound
        {
            // A warning is enough, because the leftover file is deleted at the next startup.
            tracing::warn!(name = self.name, "cannot delete a temporary store: {e}");
        }
    }
}

/// A snapshot being received. Dropping it deletes its file.
pub(crate) struct IncomingSnapshot {
    // Field order matters: the file must be closed before it is deleted.
    restoring: SnapshotRestorer,
    file: StagingFile,
}

impl SnapshotStore {
    /// Opens the directory and deletes the files of interrupted transfers.
    pub(crate) fn open(store_dir: Arc<dyn StoreDir>) -> io::Result<SnapshotStore> {
        for name in store_dir.list()? {
            if TEMP_SUFFIXES.iter().any(|end| name.ends_with(end)) {
                store_dir.remove(&name)?;
            }
        }
        Ok(SnapshotStore {
            store_dir,
            next_id: Arc::default(),
        })
    }

    /// Opens the live store and returns its state and Raft metadata.
    pub(crate) fn open_state(&self) -> io::Result<(State, CheckpointMetadata)> {
        let store = self
            .store_dir
            .open_store(STORE_FILE)
            .map_err(io::Error::other)?;
        let (state, bytes) = State::open(Box::new(store)).map_err(io::Error::other)?;
        let metadata = if bytes.is_empty() {
            CheckpointMetadata::default()
        } else {
            decode_metadata(&bytes)?
        };
        Ok((state, metadata))
    }

    /// Creates an empty store in a temporary file.
    pub(crate) fn create_staging_store(&self) -> Result<(RedbStore, StagingFile), StoreFault> {
        let number = self.next_id.fetch_add(1, Ordering::Relaxed);
        let file = StagingFile {
            store_dir: self.store_dir.clone(),
            name: format!("state-{number}.installing"),
            keep: false,
        };
        Ok((self.store_dir.open_store(&file.name)?, file))
    }

    /// Creates a temporary database file into which an incoming snapshot is written.
    pub(crate) fn receive(&self) -> io::Result<IncomingSnapshot> {
        let (store, file) = self.create_staging_store().map_err(io::Error::other)?;
        Ok(IncomingSnapshot {
            restoring: SnapshotRestorer::new(Box::new(store)),
            file,
        })
    }

    /// Copies a snapshot of this node's own store into a temporary database file, as if it had been
    /// received from a peer.
    pub(crate) fn copy(&self, image: Box<dyn StoreImage>) -> io::Result<ReceivedSnapshot> {
        let mut outgoing = SnapshotEncoder::new(image);
        let mut incoming = self.receive()?;
        loop {
            let chunk = outgoing
                .next_chunk(COPY_CHUNK_BYTES)
                .map_err(io::Error::other)?;
            incoming.write_chunk(&chunk)?;
            if chunk.len() < COPY_CHUNK_BYTES {
                return incoming.finish().map(|(received, _)| received);
            }
        }
    }

    /// Atomically replaces the live store with a received snapshot. The old store's space is freed
    /// when the state that has it open is dropped.
    pub(crate) fn install(
        &self,
        received: &ReceivedSnapshot,
    ) -> io::Result<(State, CheckpointMetadata)> {
        self.install_by_steps(received, &mut |_| {})
    }

    /// Like [`SnapshotStore::install`], but calls `on_step` at each point where a test may simulate
    /// a crash.
    fn install_by_steps(
        &self,
        received: &ReceivedSnapshot,
        on_step: &mut dyn FnMut(&'static str),
    ) -> io::Result<(State, CheckpointMetadata)> {
        let staged = received.lock().take();
        let mut staged =
            staged.ok_or_else(|| io::Error::other("the snapshot is already installed"))?;
        staged.file.replace_store(on_step)?;
        Ok((staged.state, staged.metadata))
    }
}

impl IncomingSnapshot {
    /// Writes the next chunk.
    pub(crate) fn write_chunk(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.restoring.push(bytes).map_err(io::Error::other)
    }

    /// Verifies that the snapshot is complete, and returns it with its Raft metadata.
    pub(crate) fn finish(self) -> io::Result<(ReceivedSnapshot, CheckpointMetadata)> {
        let IncomingSnapshot { restoring, file } = self;
        let (state, bytes) = restoring.finish().map_err(io::Error::other)?;
        let raft_metadata = decode_metadata(&bytes)?;
        let staged = StagedStore {
            state,
            metadata: raft_metadata.clone(),
            file,
        };
        Ok((
            ReceivedSnapshot(Arc::new(Mutex::new(Some(staged)))),
            raft_metadata,
        ))
    }
}

impl ReceivedSnapshot {
    fn lock(&self) -> std::sync::MutexGuard<'_, Option<StagedStore>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{
        By, Http, Key, LogBatch, LogEvent, Spec, Submit, Target, Time, When, encode,
    };
    use crate::raft::common::store_dir::FsStoreDir;
    use crate::raft::consensus::types::log_id;
    use crate::state::StateHash;
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::Path;

    fn open_at(dir: &Path) -> SnapshotStore {
        SnapshotStore::open(Arc::new(FsStoreDir::open(dir.to_owned()).unwrap())).unwrap()
    }

    fn submit(n: u64) -> LogEvent {
        let http = Http {
            url: "http://a/".into(),
            ..Http::default()
        };
        let spec = Spec {
            target: Target::Http(http),
            retry: None,
            accept_timeout: None,
            expires_at: None,
            labels: BTreeMap::new(),
            placement: None,
            next: Default::default(),
        };
        let spec = spec.encode();
        let when = When::At(Time(10_000_000 + n));
        LogEvent::from(Submit {
            key: Key::new("shop", &format!("order-{n}")).unwrap(),
            when,
            digest: Spec::digest(&spec, when),
            spec,
            by: By::from("test"),
        })
    }

    /// Creates and closes a store that holds the tasks of `entries` log entries. Returns its state
    /// hash.
    fn create_store(dir: &Path, entries: u64) -> StateHash {
        let snapshots = open_at(dir);
        let (mut state, _) = snapshots.open_state().unwrap();
        for index in 1..=entries {
            let events = (0..40).map(|n| submit(index * 100 + n)).collect();
            let stamp = Time(1_000);
            let now = Time(1_000);
            let batch = LogBatch { stamp, now, events };
            state.prepare(&batch).unwrap();
            state.apply(index, batch, &mut Vec::new());
        }
        let at = crate::log::LogPosition {
            term: 1,
            node: 1,
            index: entries,
        };
        let metadata = CheckpointMetadata::new(Some(&log_id(at)), &Default::default());
        let checkpoint = state.begin_checkpoint(encode(&metadata)).unwrap();
        checkpoint.write().unwrap();
        state.end_checkpoint().unwrap();
        state.hash()
    }

    fn copy(from: &Path, to: &Path) {
        fs::create_dir_all(to).unwrap();
        for file in fs::read_dir(from).unwrap() {
            let path = file.unwrap().path();
            fs::copy(&path, to.join(path.file_name().unwrap())).unwrap();
        }
    }

    /// Opens `dir` as at startup. Returns the applied index, state hash, index in the Raft metadata
    /// and number of files.
    fn reopen(dir: &Path) -> (u64, StateHash, u64, usize) {
        let snapshots = open_at(dir);
        let (state, metadata) = snapshots.open_state().unwrap();
        let raft_index = metadata.applied().map_or(0, |id| id.index());
        let files = fs::read_dir(dir).unwrap().count();
        (state.applied(), state.hash(), raft_index, files)
    }

    /// Receives a snapshot in chunks of `size` bytes, calling `on_step` after each.
    fn receive_in_chunks(
        receiver: &SnapshotStore,
        bytes: &[u8],
        size: usize,
        mut on_step: impl FnMut(usize),
    ) -> io::Result<ReceivedSnapshot> {
        let mut incoming = receiver.receive()?;
        for (n, chunk) in bytes.chunks(size).enumerate() {
            incoming.write_chunk(chunk)?;
            on_step(n);
        }
        incoming.finish().map(|(received, _)| received)
    }

    /// A node that crashes at any step of an install restarts with either the old or the new state,
    /// intact.
    #[test]
    fn install_is_atomic_across_crashes() {
        let root = tempfile::tempdir().unwrap();
        let receiver_dir = root.path().join("ours");
        let sender_dir = root.path().join("theirs");
        let old = create_store(&receiver_dir, 3);
        let new = create_store(&sender_dir, 9);
        let sender = open_at(&sender_dir);
        let (sender_state, _) = sender.open_state().unwrap();
        let (image, _, index) = sender_state.image().unwrap().unwrap();
        assert_eq!(index, 9);
        let encoded = SnapshotEncoder::new(image).next_chunk(usize::MAX).unwrap();

        let receiver = open_at(&receiver_dir);
        let live = receiver.open_state().unwrap();
        // A truncated snapshot is rejected and leaves no file behind.
        let chunk = encoded.len() / 23 + 1;
        for length in (0..encoded.len()).step_by(chunk) {
            assert!(receive_in_chunks(&receiver, &encoded[..length], chunk, |_| {}).is_err());
            assert_eq!(
                fs::read_dir(&receiver_dir).unwrap().count(),
                1,
                "{length} bytes"
            );
        }
        let received = receive_in_chunks(&receiver, &encoded, chunk, |n| {
            let killed = root.path().join(format!("piece-{n}"));
            copy(&receiver_dir, &killed);
            assert_eq!(reopen(&killed), (3, old, 3, 1), "piece {n}");
        });
        let received = received.unwrap();
        // Dropping an uninstalled snapshot deletes its file.
        drop(receive_in_chunks(&receiver, &encoded, chunk, |_| {}).unwrap());
        assert_eq!(fs::read_dir(&receiver_dir).unwrap().count(), 2);
        let mut steps = Vec::new();
        let installed = receiver.install_by_steps(&received, &mut |step| {
            copy(&receiver_dir, &root.path().join(step));
            steps.push(step);
        });
        let (state, metadata) = installed.unwrap();
        assert_eq!((state.applied(), state.hash()), (9, new));
        assert_eq!(metadata.applied().map(|id| id.index()), Some(9));
        drop((live, state));
        let renamed_at = steps.iter().position(|step| *step == "renamed");
        for (n, step) in steps.iter().enumerate() {
            let expected = if Some(n) < renamed_at {
                (3, old, 3, 1)
            } else {
                (9, new, 9, 1)
            };
            assert_eq!(reopen(&root.path().join(step)), expected, "{step}");
        }
        assert_eq!(steps.len(), 3);
    }
}
