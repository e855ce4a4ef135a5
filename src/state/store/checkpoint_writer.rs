//! Write access to the store.

use super::checkpoint_meta::CheckpointMeta;
use super::fault::StoreResult;
use super::image::StoreImage;
use crate::state::record::layer::Layer;

/// Writes a checkpoint.
pub trait CheckpointWriter: Send + Sync {
    /// Returns the checkpoint on top of which the next one is written.
    fn previous(&self) -> StoreResult<Box<dyn StoreImage>>;
    /// Writes the buffered changes in `layer` and the checkpoint's metadata, atomically and
    /// durably.
    fn write(&self, layer: &Layer, meta: &CheckpointMeta) -> StoreResult<()>;
}
