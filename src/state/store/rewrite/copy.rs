//! The copying phase of a store rewrite: what to copy next, and which changes concern the part that
//! is already copied.

use std::sync::Arc;

use super::{READ_BATCH, STEP_BYTES, STEP_ROWS};
use crate::bugs::{self, Bug};
use crate::model::{Seq, Time};
use crate::state::record::catalog_key::CatalogWrites;
use crate::state::record::layer::Layer;
use crate::state::record::schedule_index::indexed_id;
use crate::state::store::{Catalog, StoreImage, StoreResult};

/// How much of the store has been copied. Tasks precede the archive, because archiving a task
/// reads its history from the same store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CopyProgress {
    Nothing,
    /// All marks, and the catalog up to this key.
    Catalog(Option<Vec<u8>>),
    /// The whole catalog too, and the schedules up to this id.
    Schedules(Option<Arc<str>>),
    /// All schedules too, and the tasks up to this sequence number.
    Tasks(Option<Seq>),
    /// All tasks too, and the archive up to this position.
    Archive(Option<(Time, Seq)>),
    All,
}

impl CopyProgress {
    /// Returns the next rows of `image`, and advances past them.
    pub(super) fn advance(&mut self, image: &dyn StoreImage, floor: Time) -> StoreResult<Layer> {
        let mut layer = Layer::default();
        let mut bytes = 0;
        let mut catalog_rows = 0;
        while layer.deltas.len() + layer.schedule_weight + catalog_rows < STEP_ROWS
            && bytes < STEP_BYTES
        {
            *self = match *self {
                CopyProgress::Nothing => {
                    let marks = image.marks()?.into_iter();
                    layer.marks = marks.map(|(key, mark)| (key, Some(mark))).collect();
                    CopyProgress::Catalog(None)
                }
                CopyProgress::Catalog(ref after) => {
                    let rows = Catalog(image).rows_after(after.as_deref(), READ_BATCH)?;
                    let last = rows.last().map(|(key, _)| key.clone());
                    catalog_rows += rows.len();
                    bytes += rows.iter().map(|(_, value)| value.len()).sum::<usize>();
                    layer.import_catalog(rows);
                    match last {
                        Some(_) => CopyProgress::Catalog(last),
                        None => CopyProgress::Schedules(None),
                    }
                }
                CopyProgress::Schedules(ref after) => {
                    let mut next = CopyProgress::Tasks(None);
                    let level = image.checkpoint_meta()?.map(|meta| meta.core.level);
                    for schedule in image.schedules_after(after.as_deref(), READ_BATCH)? {
                        next = CopyProgress::Schedules(Some(schedule.id.clone()));
                        bytes += schedule.bytes();
                        layer.import_schedule(Arc::new(schedule), level.unwrap_or_default());
                    }
                    next
                }
                CopyProgress::Tasks(after) => {
                    let mut next = CopyProgress::Archive(None);
                    for (record, rows) in image.records_after(after, READ_BATCH)? {
                        next = CopyProgress::Tasks(Some(record.task.seq));
                        bytes += record.task.spec.len();
                        layer.import_task(record, rows);
                    }
                    next
                }
                CopyProgress::Archive(after) => {
                    let mut next = CopyProgress::All;
                    for entry in image.unexpired_archived_after(floor, after, READ_BATCH)? {
                        next = CopyProgress::Archive(Some(entry.0.position()));
                        layer.import_archived(entry);
                    }
                    next
                }
                CopyProgress::All => break,
            };
        }
        Ok(layer)
    }

    /// Returns the changes in `layer` that affect copied rows. Later steps pick up the others.
    pub(super) fn part_of(&self, layer: &Layer) -> Layer {
        let (last_task, last_archived) = match *self {
            CopyProgress::Nothing => return Layer::default(),
            CopyProgress::Catalog(_) | CopyProgress::Schedules(_) => (None, None),
            CopyProgress::Tasks(last) => (last, None),
            CopyProgress::Archive(last) => (Some(Seq(u64::MAX)), last),
            CopyProgress::All => (Some(Seq(u64::MAX)), Some((Time(u64::MAX), Seq(u64::MAX)))),
        };
        let is_copied = |seq: &Seq| Some(*seq) <= last_task;
        let deltas = layer.deltas.iter().take_while(|(seq, _)| is_copied(seq));
        // An index entry of a task that is not copied yet becomes a deletion, because it may
        // replace the entry of a purged task with the same key.
        let labels = layer.labels.iter();
        let labels = labels.map(|(key, seq)| (key.clone(), seq.filter(is_copied)));
        let has_schedule = |id: &str| match self {
            CopyProgress::Catalog(_) => false,
            CopyProgress::Schedules(last) => Some(id) <= last.as_deref(),
            _ => true,
        };
        let schedules = layer.schedules.iter().filter(|(id, _)| has_schedule(id));
        let index = layer.schedule_index.iter();
        let index = index.filter(|(key, _)| has_schedule(indexed_id(key)));
        let catalog = layer.catalog_rows().take_while(|(key, _)| match self {
            CopyProgress::Catalog(last) => Some(*key) <= last.as_ref(),
            _ => true,
        });
        let catalog: CatalogWrites = catalog.map(|(k, v)| (k.clone(), v.clone())).collect();
        let mut part = Layer {
            catalog_writes: catalog.into(),
            deltas: deltas.map(|(seq, delta)| (*seq, delta.clone())).collect(),
            labels: labels.collect(),
            flow_index: layer.flow_index.filtered(is_copied),
            marks: layer.marks.clone(),
            erased_keys: layer.erased_keys.clone(),
            schedules: schedules.map(|(id, s)| (id.clone(), s.clone())).collect(),
            schedule_index: index.map(|(k, v)| (k.clone(), v.clone())).collect(),
            ..Layer::default()
        };
        if !bugs::on(Bug::RewriteMissesIds) {
            for (key, seq) in layer.ids.by_key() {
                part.ids.insert(key.clone(), seq.filter(is_copied));
            }
        }
        for (position, archived) in &layer.archived {
            if Some(*position) <= last_archived {
                part.add_archived(archived.clone());
            }
        }
        part
    }
}
