//! Keeps a Bloom filter in step with the keys of tasks and completion marks.

use redb::{ReadableTable, ReadableTableMetadata};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::super::errors::{READING, catch_corruption, fault, read_error};
use super::bloom::BloomFilter;
use super::view::Format2View;
use crate::model::Key;
use crate::state::record::layer::Layer;
use crate::state::store::StoreResult;
use crate::state::store::redb::rows::decode_key;

/// Clones share the filter.
#[derive(Clone)]
pub struct KeyFilter(Arc<Shared>);

struct Shared {
    bloom: BloomFilter,
    /// Whether the filter contains every key in the file.
    ready: AtomicBool,
    stop: AtomicBool,
}

impl KeyFilter {
    /// Creates a filter and fills it from `view`. Until that finishes, no key counts as absent.
    pub fn fill(view: Box<Format2View>, in_background: bool) -> StoreResult<KeyFilter> {
        let keys = view.ids.len().map_err(read_error)? + view.marks.len().map_err(read_error)?;
        let filter = KeyFilter(Arc::new(Shared {
            bloom: BloomFilter::for_ids(keys),
            ready: AtomicBool::new(false),
            stop: AtomicBool::new(false),
        }));
        let filling = filter.clone();
        let fill = move || {
            if let Err(e) = catch_corruption(READING, || filling.add_stored(&view)) {
                // Only log the error. Without the filter, look-ups read the table directly, and
                // report any read error to their caller.
                tracing::warn!("cannot fill the Bloom filter: {e}");
            }
        };
        if in_background && keys > 0 {
            let thread = std::thread::Builder::new().name("store-filter".into());
            let spawned = thread.spawn(fill);
            spawned.map_err(|e| fault("starting a thread", e))?;
        } else {
            fill();
        }
        Ok(filter)
    }

    fn add_stored(&self, view: &Format2View) -> StoreResult<()> {
        let bloom = &self.0.bloom;
        for row in view.ids.iter().map_err(read_error)? {
            if self.0.stop.load(Ordering::Relaxed) {
                return Ok(());
            }
            bloom.add(&decode_key(row.map_err(read_error)?.0.value())?);
        }
        for row in view.marks.iter().map_err(read_error)? {
            bloom.add(&decode_key(row.map_err(read_error)?.0.value())?);
        }
        self.0.ready.store(true, Ordering::Release);
        Ok(())
    }

    /// Adds the keys of `layer`. Must precede its commit, so that a concurrent reader gets at worst
    /// a false positive.
    pub fn add(&self, layer: &Layer) {
        let keys = layer.ids.by_key().keys().chain(layer.marks.keys());
        keys.for_each(|key| self.0.bloom.add(key));
    }

    pub fn is_definitely_absent(&self, key: &Key) -> bool {
        self.0.ready.load(Ordering::Acquire) && !self.0.bloom.may_contain(key)
    }

    /// Returns whether the filter should be replaced by a larger one.
    pub fn is_full(&self) -> bool {
        self.0.ready.load(Ordering::Acquire) && self.0.bloom.is_full()
    }

    pub fn stop_filling(&self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}
