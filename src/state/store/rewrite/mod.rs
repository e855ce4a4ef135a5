//! Copies the store into a new file while the node keeps running, and switches to the copy.
//!
//! The copy has the format that the feature level allows and no free pages, so a rewrite both
//! migrates and shrinks the store.
//!
//! 1. Each step copies the next rows of the latest checkpoint. Meanwhile, each checkpoint is also
//!    written to the copy, limited to the rows copied so far. Steps and checkpoints exclude each
//!    other, so the copy is always a prefix of the latest checkpoint.
//! 2. Further steps read the copy back and compare it with the state hash.
//! 3. The caller renames the copy over the store. From then on checkpoints go only to the copy.
//! 4. Reads switch to the copy at the next moment when no checkpoint is in progress.
//!
//! Until step 3 the old store is complete and the copy is a temporary file, so a crash or an error
//! costs only the work done.

mod copy;
mod verify;

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use self::copy::CopyProgress;
use self::verify::RewriteVerification;
use super::catalog_update::catalog_writes;
use crate::state::record::layer::Layer;
use crate::state::store::{
    CheckpointMeta, CheckpointWriter, Store, StoreFault, StoreImage, StoreResult,
};

/// A step handles this many rows at a time, which delays a checkpoint by a few tenths of a second.
/// Small in tests, so that checkpoints fall between steps.
const STEP_ROWS: usize = if cfg!(test) { 2 } else { 32_768 };
/// A step also writes what it has read after this many bytes of specs.
const STEP_BYTES: usize = 32 << 20;
/// A step handles at least this many rows for each row that checkpoints have added since the last
/// step. Under heavy load only one step fits between two checkpoints, and a fixed size would never
/// catch up.
const CATCH_UP_FACTOR: u64 = 3;
/// Rows read at a time. With the largest tasks, one batch takes 64 MiB.
const READ_BATCH: usize = if cfg!(test) { 2 } else { 64 };

/// The rewrite of one state's store; idle most of the time. Clones share it.
#[derive(Clone, Default)]
pub struct StoreRewrite(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// Held during each step and each checkpoint write. Locked before `copy`.
    progress: Mutex<Progress>,
    /// The new store, or the old one after the switch. Never held during a write, so that a write
    /// that waits for disk space can be aborted.
    copy: Mutex<Option<Box<dyn Store>>>,
    /// Whether the copy has replaced the store on disk, but reads have not switched yet.
    installed: AtomicBool,
    /// Whether the store was replaced by other means. Set while holding `progress`.
    closed: AtomicBool,
    percent: AtomicU8,
}

#[derive(Default)]
struct Progress {
    phase: Phase,
    /// Counts checkpoint writes, to detect an image that is out of date.
    checkpoints: u64,
    /// Rows copied or verified.
    rows: u64,
    /// The least number of rows that the next step must handle; see [`CATCH_UP_FACTOR`].
    rows_owed: u64,
    /// Whether an install failed, so that it is unknown which file is the store.
    poisoned: bool,
}

#[derive(Default)]
enum Phase {
    #[default]
    Idle,
    Copying(CopyProgress),
    Verifying(Box<RewriteVerification>),
    Verified,
    /// A checkpoint could not be written to the copy.
    Failed(StoreFault),
}

/// The result of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RewriteProgress {
    Running,
    /// The copy is complete and verified, and can be installed.
    Ready,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn cancelled() -> StoreFault {
    StoreFault("the rewrite was cancelled".into())
}

/// Computes the catalog's rows that `layer` changes in the store behind `writer`.
fn resolve_catalog(writer: &dyn CheckpointWriter, layer: &Layer) -> StoreResult<()> {
    if !layer.catalog.is_empty() {
        let writes = catalog_writes(layer, &*writer.previous()?)?;
        layer.catalog_writes.get_or_init(|| writes);
    }
    Ok(())
}

impl StoreRewrite {
    /// Starts a rewrite into the empty store `copy`. Any previous one must have ended.
    pub fn begin(&self, copy: Box<dyn Store>) {
        let mut progress = lock(&self.0.progress);
        progress.phase = Phase::Copying(CopyProgress::Nothing);
        progress.rows = 0;
        progress.rows_owed = 0;
        *lock(&self.0.copy) = Some(copy);
    }

    /// Copies or verifies the next rows. `latest` returns an image of the store's latest checkpoint.
    ///
    /// # Errors
    /// A store failed, the copy is wrong, or the rewrite was ended or closed.
    pub fn step(
        &self,
        latest: impl FnOnce() -> StoreResult<Box<dyn StoreImage>>,
    ) -> StoreResult<RewriteProgress> {
        // `latest` takes the state lock, which must not be requested while holding `progress`.
        let checkpoints = lock(&self.0.progress).checkpoints;
        let image = latest()?;
        let progress = &mut *lock(&self.0.progress);
        if self.is_closed() {
            return Err(cancelled());
        }
        if progress.checkpoints != checkpoints {
            return Ok(RewriteProgress::Running);
        }
        let meta = image.checkpoint_meta()?;
        let meta = meta.ok_or_else(|| StoreFault("the store has no checkpoint".into()))?;
        let goal = progress.rows + std::mem::take(&mut progress.rows_owed);
        loop {
            if self.advance(progress, &*image, &meta)? == RewriteProgress::Ready {
                return Ok(RewriteProgress::Ready);
            }
            if progress.rows >= goal {
                break;
            }
        }
        let tasks: u64 = meta.tasks().iter().sum();
        let total = 2 * (tasks + meta.schedules.counts.live) + image.archive_size()?.tasks;
        let percent = (progress.rows * 100 / total.max(1)).clamp(1, 99);
        self.0.percent.store(percent as u8, Ordering::Relaxed);
        Ok(RewriteProgress::Running)
    }

    /// Copies or verifies one batch of rows.
    fn advance(
        &self,
        progress: &mut Progress,
        image: &dyn StoreImage,
        meta: &CheckpointMeta,
    ) -> StoreResult<RewriteProgress> {
        match &mut progress.phase {
            Phase::Idle => return Err(cancelled()),
            Phase::Failed(fault) => return Err(StoreFault(fault.0.clone())),
            Phase::Verified => return Ok(RewriteProgress::Ready),
            Phase::Copying(copied) => {
                let layer = copied.advance(image, meta.core.history_floor)?;
                self.write_copy(&layer, meta)?;
                let rows =
                    layer.deltas.len() + layer.schedules.len() + layer.catalog_rows().count();
                progress.rows += rows as u64;
                if *copied == CopyProgress::All {
                    let verification =
                        RewriteVerification::new(self.with_copy(|copy| copy.image())?)?;
                    progress.phase = Phase::Verifying(Box::new(verification));
                }
            }
            Phase::Verifying(verification) => match verification.step()? {
                0 => progress.phase = Phase::Verified,
                rows => progress.rows += rows as u64,
            },
        }
        Ok(RewriteProgress::Running)
    }

    /// Calls `replace`, which must durably rename the verified copy over the store, while no
    /// checkpoint is being written. Returns `Ok(false)` without calling it if the copy is not ready.
    ///
    /// # Errors
    /// The error of `replace`. Either file may then be the store, so checkpoints fail from then on.
    pub fn install<E>(&self, replace: impl FnOnce() -> Result<(), E>) -> Result<bool, E> {
        let mut progress = lock(&self.0.progress);
        if self.is_closed() || !matches!(progress.phase, Phase::Verified) {
            return Ok(false);
        }
        progress.phase = Phase::Idle;
        replace().inspect_err(|_| progress.poisoned = true)?;
        self.0.installed.store(true, Ordering::SeqCst);
        Ok(true)
    }

    /// Returns whether an installed copy still waits for reads to switch to it.
    pub fn awaits_switch(&self) -> bool {
        self.0.installed.load(Ordering::SeqCst)
    }

    /// Closes the store that is not in use: an unfinished copy, or the old store after the switch.
    pub fn end(&self) {
        if self.0.installed.load(Ordering::SeqCst) {
            return;
        }
        let unused = lock(&self.0.copy).take();
        drop(unused);
        lock(&self.0.progress).phase = Phase::Idle;
        self.0.percent.store(0, Ordering::Relaxed);
    }

    /// Prevents any later install. Must precede replacing the store's file by other means.
    pub fn close(&self) {
        let _progress = lock(&self.0.progress);
        self.0.closed.store(true, Ordering::SeqCst);
    }

    pub fn is_closed(&self) -> bool {
        self.0.closed.load(Ordering::SeqCst)
    }

    /// Returns the progress in percent, or 0 if no rewrite is running.
    pub fn percent(&self) -> u8 {
        self.0.percent.load(Ordering::Relaxed)
    }

    /// Writes a checkpoint through `store`, and to the copy. A failure of the copy fails only the
    /// rewrite, unless the copy is installed.
    pub(crate) fn write_checkpoint(
        &self,
        store: &dyn CheckpointWriter,
        layer: &Layer,
        meta: &CheckpointMeta,
    ) -> StoreResult<()> {
        let mut progress = lock(&self.0.progress);
        if progress.poisoned {
            return Err(StoreFault("replacing the file has failed".into()));
        }
        progress.checkpoints += 1;
        if self.0.installed.load(Ordering::SeqCst) {
            resolve_catalog(&*self.with_copy(|copy| Ok(copy.writer()))?, layer)?;
            return self.write_copy(layer, meta);
        }
        resolve_catalog(store, layer)?;
        store.write(layer, meta)?;
        if !matches!(progress.phase, Phase::Idle) {
            let added = layer.deltas.values().filter(|d| d.old_index.is_none());
            let added = added.count() + layer.archived.len() + layer.catalog_rows().count();
            progress.rows_owed += CATCH_UP_FACTOR * added as u64;
        }
        let mirrored = match &progress.phase {
            Phase::Idle | Phase::Failed(_) | Phase::Copying(CopyProgress::Nothing) => Ok(()),
            Phase::Copying(copied) => self.write_copy(&copied.part_of(layer), meta),
            Phase::Verifying(_) | Phase::Verified => self.write_copy(layer, meta),
        };
        if let Err(fault) = mirrored {
            progress.phase = Phase::Failed(fault);
        }
        Ok(())
    }

    /// Exchanges `store` for an installed copy. No checkpoint may be in progress.
    pub(crate) fn switch(&self, store: &mut Box<dyn Store>) {
        let mut copy = lock(&self.0.copy);
        if let Some(copy) = &mut *copy
            && self.0.installed.swap(false, Ordering::SeqCst)
        {
            std::mem::swap(copy, store);
        }
    }

    pub(crate) fn stop_waiting_for_space(&self) {
        if let Some(copy) = &*lock(&self.0.copy) {
            copy.stop_waiting_for_space();
        }
    }

    fn write_copy(&self, layer: &Layer, meta: &CheckpointMeta) -> StoreResult<()> {
        let writer = self.with_copy(|copy| Ok(copy.writer()))?;
        writer.write(layer, meta)?;
        self.with_copy(|copy| copy.refresh())
    }

    fn with_copy<T>(&self, f: impl FnOnce(&mut dyn Store) -> StoreResult<T>) -> StoreResult<T> {
        f(&mut **lock(&self.0.copy).as_mut().ok_or_else(cancelled)?)
    }
}
