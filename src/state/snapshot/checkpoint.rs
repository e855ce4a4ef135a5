//! Checkpoints: write the state up to a log index to the store, so that the log before that index
//! can be purged.
//!
//! 1. Begin: freeze the changes that are buffered in memory.
//! 2. Write: store them in one background transaction.
//! 3. End: keep the written changes only as a read cache.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::bugs::{self, Bug};
use crate::model::{Level, Seq, Time, split_schedule_id};
use crate::state::apply::State;
use crate::state::record::catalog_changes::CatalogSummary;
use crate::state::record::catalog_key::CatalogSection;
use crate::state::record::layer::Layer;
use crate::state::record::memo_table::MemoTable;
use crate::state::record::schedule_stats::ScheduleStats;
use crate::state::record::task::TaskRecord;
use crate::state::store::{
    CheckpointMeta, CheckpointWriter, Store, StoreFault, StoreFormat, StoreImage, StoreRewrite,
    StoreScrub,
};
use crate::state::table::app_counts::AppCounts;
use crate::state::table::cache::PrefetchProgress;
use crate::state::table::flows::FlowTable;

/// A checkpoint in progress. Write it on any thread, then call `State::end_checkpoint`.
pub struct Checkpoint {
    layer: Arc<Layer>,
    meta: CheckpointMeta,
    /// Dropped after the write, so that a finished checkpoint does not keep the store open.
    writer: Mutex<Option<Box<dyn CheckpointWriter>>>,
    rewrite: StoreRewrite,
    /// Evicted cache entries, held here so that they are not freed on the apply thread.
    _evicted: BTreeMap<Seq, Box<TaskRecord>>,
}

impl Checkpoint {
    /// Returns the last log index that the checkpoint covers.
    pub fn index(&self) -> u64 {
        self.meta.core.applied
    }

    /// Returns the number of tasks changed since the previous checkpoint.
    pub fn tasks(&self) -> usize {
        self.layer.deltas.len()
    }

    /// Writes the checkpoint durably.
    ///
    /// # Errors
    /// The store cannot be written; the node must stop.
    pub fn write(&self) -> Result<(), StoreFault> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let writer = writer.take();
        let writer =
            writer.ok_or_else(|| StoreFault("this checkpoint was already written".into()))?;
        self.rewrite
            .write_checkpoint(&*writer, &self.layer, &self.meta)
    }
}

/// A tuple of: a read-only view of a checkpoint, the opaque bytes that the Raft layer saved with
/// it, and its log index.
pub type CheckpointImage = (Box<dyn StoreImage>, Vec<u8>, u64);

impl State {
    /// Opens the state in `store`. Also returns the opaque bytes that the Raft layer saved with the
    /// last checkpoint.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn open(store: Box<dyn Store>) -> Result<(State, Vec<u8>), StoreFault> {
        let mut state = State::new(store);
        let Some(mut meta) = state.table.store.checkpoint_meta()? else {
            return Ok((state, Vec::new()));
        };
        state.read_resident_rows(&mut meta)?;
        state.table.counts = AppCounts::open(meta.tasks(), std::mem::take(&mut meta.counts));
        let schedules = meta.indexes_schedules().then_some(meta.schedules);
        state.core = meta.core;
        state.memos = MemoTable::new(meta.memos);
        if (meta.catalog.as_ref()).is_some_and(|catalog| catalog.memos_hash != state.memos.hash()) {
            return Err(StoreFault("the memos do not match the checkpoint".into()));
        }
        state.load_holds();
        let has_flows = state.core.level >= Level::FLOWS;
        let summary = meta.catalog.map(|catalog| catalog.flows);
        state.table.flows = FlowTable::open(meta.flows, summary, &state.memos, has_flows);
        state.table.prefetch_all_flows()?;
        state.table.has_work_items = state.core.level >= Level::WORK_ITEMS;
        state.table.flows.has_isolation = state.core.level >= Level::ISOLATION;
        state.hashes = meta.hashes.into();
        if bugs::on(Bug::WheelNotRebuilt) {
            state.table.horizon = Some((Time(u64::MAX), Seq(u64::MAX)));
        }
        state.table.hash = meta.hash;
        state.table.open_schedules(schedules)?;
        state.load_schedule_limits();
        for seq in state.table.store.open_tasks()? {
            let missing = || StoreFault(format!("open task {} is not in the store", seq.0));
            let record = state.table.store.record(seq)?.ok_or_else(missing)?;
            if let Some(slot) = record.extras.slot {
                state.table.prefetch_flow(slot.flow)?;
            }
            state.table.index_open(&record);
        }
        state.table.flows.finish_opening(state.core.stamp);
        state.table.queues.load_revoked(&state.memos);
        state.table.queues.may_have_work = false;
        Ok((state, meta.attachment))
    }

    /// Completes `meta` with the rows of the catalog that are always in memory.
    fn read_resident_rows(&self, meta: &mut CheckpointMeta) -> Result<(), StoreFault> {
        if meta.catalog.is_some() {
            let catalog = self.table.catalog();
            let memos = catalog.named_after(CatalogSection::Memos, None, usize::MAX)?;
            meta.memos = memos.into_iter().collect();
            let counts = catalog.named_after(CatalogSection::ScheduleCounts, None, usize::MAX)?;
            meta.schedules.by_app = counts.into_iter().collect();
        }
        Ok(())
    }

    /// Moves the changes to the catalog into the dirty layer.
    fn collect_catalog_changes(&mut self) {
        let table = &mut self.table;
        let changes = &mut table.dirty.catalog;
        table.flows.take_changes(changes);
        let memos = self.memos.take_changes();
        if !table.flows.has_rows() {
            return;
        }
        changes.task_counts = std::mem::take(&mut table.counts.unsaved);
        let schedules = &table.schedules.stats;
        if std::mem::take(&mut table.is_catalog_new) {
            let all = self.memos.iter();
            changes.memos = (all.map(|(name, memo)| (name.clone(), Some(memo.clone())))).collect();
            changes.schedule_counts = schedules.by_app.clone();
        } else {
            changes.memos = memos;
            let apps = table
                .dirty
                .schedules
                .keys()
                .map(|id| split_schedule_id(id).0);
            changes.schedule_counts =
                (apps.map(|app| (app.into(), schedules.of_app(app)))).collect();
        }
    }

    /// Starts a checkpoint by freezing the changes that are buffered in memory. Returns `None` if
    /// another checkpoint is in progress.
    ///
    /// `attachment` is saved with the checkpoint, and [`State::open`] returns it after a restart.
    pub fn begin_checkpoint(&mut self, attachment: Vec<u8>) -> Option<Checkpoint> {
        if self.table.frozen.is_some() {
            return None;
        }
        let meta = self.checkpoint_meta(attachment);
        self.collect_catalog_changes();
        let (layer, evicted) = self.table.freeze();
        Some(Checkpoint {
            layer,
            meta,
            writer: Mutex::new(Some(self.table.store.writer())),
            rewrite: self.rewrite.clone(),
            _evicted: evicted,
        })
    }

    /// Writes a checkpoint on this thread, for tools with exclusive access to the state.
    ///
    /// # Errors
    /// The store cannot be written, or another checkpoint is in progress.
    pub fn checkpoint_now(&mut self, attachment: Vec<u8>) -> Result<(), StoreFault> {
        self.begin_checkpoint(attachment)
            .ok_or_else(|| StoreFault("another checkpoint is in progress".into()))?
            .write()?;
        self.end_checkpoint().map(drop)
    }

    pub(crate) fn checkpoint_meta(&self, attachment: Vec<u8>) -> CheckpointMeta {
        let mut core = self.core.clone();
        core.applied += u64::from(bugs::on(Bug::CheckpointIndex));
        let table = &self.table;
        let (flows, summary) = table.flows.stored();
        let mut meta = CheckpointMeta {
            core,
            counts: BTreeMap::new(),
            hash: table.hash,
            hashes: self.hashes.iter().copied().collect(),
            attachment,
            memos: BTreeMap::new(),
            flows,
            schedules: ScheduleStats {
                counts: table.schedules.stats.counts,
                by_app: BTreeMap::new(),
            },
            catalog: summary.map(|flows| CatalogSummary {
                tasks: table.counts.total,
                flows,
                memos_hash: self.memos.hash(),
            }),
        };
        if meta.catalog.is_none() {
            meta.counts = table.counts.by_app();
            meta.memos = self.memos.clone();
            meta.schedules = table.schedules.stats.clone();
        }
        meta
    }

    /// Completes a written checkpoint. Returns the change buffers that are no longer needed, so
    /// that the caller can free them outside the lock.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn end_checkpoint(&mut self) -> Result<Vec<Arc<Layer>>, StoreFault> {
        self.rewrite.switch(&mut self.table.store);
        let unused = self.table.settle()?;
        self.table.flows.on_checkpoint();
        self.table.evict_flows(self.core.stamp);
        Ok(unused)
    }

    /// Returns the handle through which this state's store is rewritten.
    pub fn store_rewrite(&self) -> StoreRewrite {
        self.rewrite.clone()
    }

    /// Switches reads to an installed rewrite of the store. If a checkpoint is in progress, its end
    /// does that instead.
    pub fn switch_store(&mut self) {
        if self.table.frozen.is_none() {
            self.rewrite.switch(&mut self.table.store);
        }
    }

    /// Returns an image of whatever was last written to the store.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn latest_image(&self) -> Result<Box<dyn StoreImage>, StoreFault> {
        self.table.store.image()
    }

    /// Returns the format of the store's file, or `None` before its first checkpoint.
    pub fn store_format(&self) -> Option<StoreFormat> {
        self.table.store.format()
    }

    /// Estimates the store's disk usage after a rewrite, if its format allows that.
    pub fn store_live_bytes(&self) -> Option<u64> {
        self.table.store.live_bytes()
    }

    /// Returns a read-only image of the last checkpoint, or `None` if there is no checkpoint yet.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn image(&self) -> Result<Option<CheckpointImage>, StoreFault> {
        let image = self.latest_image()?;
        let saved = image.checkpoint_meta()?;
        Ok(saved.map(|saved| (image, saved.attachment, saved.core.applied)))
    }

    /// Starts a scrub (a full integrity check) of the last checkpoint, which can run concurrently
    /// with the state machine. Returns `None` for an in-memory store.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn scrub(&self) -> Result<Option<StoreScrub>, StoreFault> {
        self.table.store.scrub()
    }

    /// Returns the store's disk usage in bytes, including free pages.
    pub fn disk_usage(&self) -> u64 {
        self.table.store.disk_usage()
    }

    /// Makes checkpoints fail on a full disk instead of waiting for free space.
    pub fn stop_waiting_for_space(&self) {
        self.table.store.stop_waiting_for_space();
        self.rewrite.stop_waiting_for_space();
    }

    /// Returns the number of changed rows that the next checkpoint must write. Adds one if that
    /// checkpoint must also delete expired task history from the archive.
    pub fn dirty(&self) -> usize {
        let dirty = &self.table.dirty;
        let more = dirty.schedule_weight + usize::from(self.has_expired_archive());
        dirty.deltas.len() + dirty.marks.len() + self.table.flows.unsaved() + more
    }

    /// Returns the number of changed or cached records and ids that stay in memory until the next
    /// checkpoint.
    pub fn buffered_records(&self) -> usize {
        let table = &self.table;
        self.dirty()
            + table.read_cache[0].len()
            + table.cached_keys.len()
            + table.schedules.cached()
    }

    /// Returns the number of task keys that were added or removed since the last checkpoint began.
    /// A changed flow counts as most of one, because it takes nearly as much memory.
    pub fn created_or_purged(&self) -> usize {
        self.table.dirty.ids.by_key().len() + self.table.flows.unsaved() * 3 / 4
    }

    /// Loads the positions of one batch of the tasks due by `until`, unless those in memory already
    /// use `budget` bytes. Tasks that are not loaded in advance are loaded when they become due.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn load_ahead(
        &mut self,
        until: Time,
        budget: usize,
    ) -> Result<PrefetchProgress, StoreFault> {
        if self.table.flows.enabled {
            return self.table.load_flows_ahead(until, budget);
        }
        if self.table.waiting.memory() >= budget {
            return Ok(PrefetchProgress {
                tasks: 0,
                done: true,
            });
        }
        self.table.advance_horizon(until)
    }
}
