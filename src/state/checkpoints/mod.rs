//! The store checkpoint: everything folded up to a log position goes into the store, and the log
//! below it may go.
//!
//! ```text
//! begin: freeze the dirty layer (no time)  ─►  write: one transaction, beside the fold  ─►  end: settle
//! ```

pub mod anew;
pub mod backup;
pub mod restore;
pub mod snapshot;

use std::sync::{Arc, Mutex, PoisonError};

use crate::bugs::{self, Bug};
use crate::model::{Seq, Time};
use crate::state::fold::State;
use crate::state::records::layer::Layer;
use crate::state::records::record::Record;
use crate::state::records::schedule::own_hash;
use crate::state::store::{Image, Saved, Store, StoreFault, StoreScrub, Writer};
use crate::state::table::warm::Loaded;

/// A checkpoint on its way: written on whatever thread, then handed back.
pub struct Checkpoint {
    layer: Arc<Layer>,
    saved: Saved,
    /// Gone when it is written: the store may then be one that nobody else holds.
    writer: Mutex<Option<Box<dyn Writer>>>,
    /// Given up here, off the fold's thread.
    _old: std::collections::BTreeMap<Seq, Box<Record>>,
}

impl Checkpoint {
    /// The log index it covers.
    pub fn index(&self) -> u64 {
        self.saved.core.applied
    }

    /// How many tasks have changed since the one before.
    pub fn tasks(&self) -> usize {
        self.layer.cells.len()
    }

    /// Writes it, durably.
    ///
    /// # Errors
    /// The store could not be written; the node must stop.
    pub fn write(&self) -> Result<(), StoreFault> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let writer = writer.take();
        let writer = writer.ok_or_else(|| StoreFault("this checkpoint was written".into()))?;
        writer.write(&self.layer, &self.saved)
    }
}

/// An image of the store, the attachment of its checkpoint, and its log index.
pub type Imaged = (Box<dyn Image>, Vec<u8>, u64);

impl State {
    /// Opens the state that a store holds, with what was attached to it.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn open(store: Box<dyn Store>) -> Result<(State, Vec<u8>), StoreFault> {
        let mut state = State::new(store);
        let Some(saved) = state.table.store.saved()? else {
            return Ok((state, Vec::new()));
        };
        state.core = saved.core;
        state.memos = saved.memos;
        state.load_holds();
        state.hashes = saved.hashes.into();
        if bugs::on(Bug::WheelNotRebuilt) {
            state.table.horizon = Some((Time(u64::MAX), Seq(u64::MAX)));
        }
        state.table.counts = saved.counts;
        state.table.hash = saved.hash;
        for schedule in state.table.store.schedules()? {
            let hash = own_hash(&schedule);
            state.table.load_schedule(Arc::new(schedule), hash);
        }
        for seq in state.table.store.open()? {
            let damaged = || StoreFault(format!("open task {} is not in the store", seq.0));
            let record = state.table.store.record(seq)?.ok_or_else(damaged)?;
            state.table.index_open(&record.task);
        }
        state.table.queues.load_revoked(&state.memos);
        state.table.queues.stirred = false;
        Ok((state, saved.attachment))
    }

    /// Freezes what has changed since the last checkpoint. One checkpoint at a time: `None` while
    /// another is on its way. `attachment` comes back from [`State::open`].
    pub fn begin_checkpoint(&mut self, attachment: Vec<u8>) -> Option<Checkpoint> {
        if self.table.frozen.is_some() {
            return None;
        }
        let saved = self.saved(attachment);
        let (layer, old) = self.table.freeze();
        Some(Checkpoint {
            layer,
            saved,
            writer: Mutex::new(Some(self.table.store.writer())),
            _old: old,
        })
    }

    /// Writes a checkpoint on this thread, for tools that have the state to themselves.
    ///
    /// # Errors
    /// The store cannot be written, or another checkpoint is in progress.
    pub fn checkpoint_now(&mut self, attachment: Vec<u8>) -> Result<(), StoreFault> {
        self.begin_checkpoint(attachment)
            .ok_or_else(|| StoreFault("another checkpoint is in progress".into()))?
            .write()?;
        self.end_checkpoint().map(drop)
    }

    pub(crate) fn saved(&self, attachment: Vec<u8>) -> Saved {
        let mut core = self.core.clone();
        core.applied += u64::from(bugs::on(Bug::CheckpointIndex));
        Saved {
            core,
            counts: self.table.counts.clone(),
            hash: self.table.hash,
            hashes: self.hashes.iter().copied().collect(),
            attachment,
            memos: self.memos.clone(),
        }
    }

    /// Takes a written checkpoint over. What is no longer needed is handed back, so that it is
    /// dropped outside of any lock.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn end_checkpoint(&mut self) -> Result<Vec<Arc<Layer>>, StoreFault> {
        self.table.settle()
    }

    /// The store as the last checkpoint left it, with its attachment and log index; `None`: there
    /// was none yet.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn image(&self) -> Result<Option<Imaged>, StoreFault> {
        let image = self.table.store.image()?;
        let saved = image.saved()?;
        Ok(saved.map(|saved| (image, saved.attachment, saved.core.applied)))
    }

    /// Begins a walk over the store as the last checkpoint left it, to be made beside the fold;
    /// `None`: it is not on a disk.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn scrub(&self) -> Result<Option<StoreScrub>, StoreFault> {
        self.table.store.scrub()
    }

    /// Bytes of the disk that the store takes, free pages included.
    pub fn bytes_taken(&self) -> u64 {
        self.table.store.bytes_taken()
    }

    /// A checkpoint that waits for room on a full disk fails from now on.
    pub fn wait_no_more(&self) {
        self.table.store.wait_no_more();
    }

    /// What a checkpoint would write: records changed since the last one, and histories to remove.
    pub fn dirty(&self) -> usize {
        let dirty = &self.table.dirty;
        let more = self.table.schedules_dirty() + usize::from(self.past_leaves());
        dirty.cells.len() + dirty.marks.len() + more
    }

    /// Records and ids in memory that only the next checkpoint lets go of: changed, or read.
    pub fn gathered(&self) -> usize {
        self.dirty() + self.table.clean[0].len() + self.table.known.len()
    }

    /// Puts what waits until an instant into the queue ahead of its time, a piece of it; nothing
    /// while the queue has more bytes than `budget`. What was left out is read by the triggers that
    /// need it, no more than they need.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn load_ahead(&mut self, until: Time, budget: usize) -> Result<Loaded, StoreFault> {
        if self.table.waiting.memory() >= budget {
            return Ok(Loaded {
                tasks: 0,
                done: true,
            });
        }
        self.table.reach_piece(until)
    }
}
