//! A checkpoint's metadata, and its encoding at each feature level.

use bincode::de::{Decoder, read::Reader as _};
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::Level;
use crate::state::record::catalog_changes::CatalogSummary;
use crate::state::record::flow_descriptor::StoredFlows;
use crate::state::record::schedule_stats::ScheduleStats;
use crate::state::record::state_hash::StateHash;
use crate::state::record::{CoreState, Memos};

/// The metadata that is saved with every checkpoint. From feature level 15, its size does not depend
/// on the number of flows, applications or memos: those collections are empty here, and the catalog
/// holds them.
#[derive(Clone, Debug)]
pub struct CheckpointMeta {
    pub(crate) core: CoreState,
    pub(crate) counts: BTreeMap<Arc<str>, [u64; 8]>,
    /// The sum of the hashes of all stored records.
    pub(crate) hash: StateHash,
    pub(crate) hashes: Vec<(u64, StateHash)>,
    /// Opaque bytes that the Raft layer stores with the checkpoint.
    pub(crate) attachment: Vec<u8>,
    pub(crate) memos: Memos,
    pub(crate) flows: StoredFlows,
    /// Saved only if [`CheckpointMeta::indexes_schedules`].
    pub(crate) schedules: ScheduleStats,
    /// `None` below feature level 15.
    pub(crate) catalog: Option<CatalogSummary>,
}

impl CheckpointMeta {
    /// Returns whether the checkpoint has the schedule index and totals. Older versions reject a
    /// store that has them, or would leave them stale.
    pub(crate) fn indexes_schedules(&self) -> bool {
        self.core.level >= Level::OPERATIONS
    }

    /// Returns the number of tasks in each stage.
    pub(crate) fn tasks(&self) -> [u64; 8] {
        let in_catalog = self
            .catalog
            .as_ref()
            .map_or([0; 8], |catalog| catalog.tasks);
        self.counts.values().fold(in_catalog, |sum, counts| {
            std::array::from_fn(|stage| sum[stage] + counts[stage])
        })
    }
}

impl Encode for CheckpointMeta {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.core.encode(encoder)?;
        self.counts.encode(encoder)?;
        self.hash.encode(encoder)?;
        self.hashes.encode(encoder)?;
        self.attachment.encode(encoder)?;
        if let Some(catalog) = &self.catalog {
            return (META_CATALOG_FORMAT, &self.flows, &self.schedules, catalog).encode(encoder);
        }
        if self.indexes_schedules() {
            let section = (&self.memos, &self.flows, &self.schedules);
            return (META_SCHEDULES_FORMAT, section).encode(encoder);
        }
        if self.core.level >= Level::FLOWS {
            return (META_FLOWS_FORMAT, &self.memos, &self.flows).encode(encoder);
        }
        // Omit the trailing section if there are no memos, so that older
        // horolog versions can still read such a checkpoint.
        if !self.memos.is_empty() {
            META_EXTENSION_FORMAT.encode(encoder)?;
            self.memos.encode(encoder)?;
        }
        Ok(())
    }
}

impl Decode<()> for CheckpointMeta {
    fn decode<D: Decoder<Context = ()>>(decoder: &mut D) -> Result<CheckpointMeta, DecodeError> {
        let mut meta = CheckpointMeta {
            core: Decode::decode(decoder)?,
            counts: Decode::decode(decoder)?,
            hash: Decode::decode(decoder)?,
            hashes: Decode::decode(decoder)?,
            attachment: Decode::decode(decoder)?,
            memos: Memos::new(),
            flows: StoredFlows::default(),
            schedules: ScheduleStats::default(),
            catalog: None,
        };
        if decoder.reader().peek_read(1).is_some() {
            match u8::decode(decoder)? {
                META_EXTENSION_FORMAT => meta.memos = Decode::decode(decoder)?,
                META_FLOWS_FORMAT => (meta.memos, meta.flows) = Decode::decode(decoder)?,
                META_SCHEDULES_FORMAT => {
                    (meta.memos, meta.flows, meta.schedules) = Decode::decode(decoder)?;
                }
                META_CATALOG_FORMAT => {
                    (meta.flows, meta.schedules) = Decode::decode(decoder)?;
                    meta.catalog = Some(Decode::decode(decoder)?);
                }
                newer => {
                    let message = format!("unsupported format {newer}, written by a newer version");
                    return Err(DecodeError::OtherString(message));
                }
            }
        }
        Ok(meta)
    }
}

/// Format number of the optional section at the end of a checkpoint's encoded metadata. That
/// section holds the replicated key-value entries (`Memo`).
const META_EXTENSION_FORMAT: u8 = 2;

/// The same from feature level 10, when the section also holds the flows.
const META_FLOWS_FORMAT: u8 = 3;

/// The same from feature level 13, when the section also holds the schedule totals.
const META_SCHEDULES_FORMAT: u8 = 4;

/// The same from feature level 15, when the section has a summary of the catalog instead of the memos,
/// and records can have work items.
const META_CATALOG_FORMAT: u8 = 5;
