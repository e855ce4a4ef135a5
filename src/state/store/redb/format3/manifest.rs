//! The manifest: the segments of every tree, stored as one row and replaced by each checkpoint.

use bincode::{Decode, Encode};
use redb::{ReadTransaction, WriteTransaction};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::super::errors::{corrupt, write_error};
use super::super::lsm::{BLOCKS, Tree};
use super::schema::TreeId;
use crate::state::store::redb::rows::{FORMAT, META, encode_checked, read_meta};
use crate::state::store::{StoreFault, StoreFormat, StoreResult};

/// Key in [`META`] for the manifest.
const MANIFEST: &str = "manifest";
/// Key in [`META`] for the manifest's version, so that a reader need not decode an unchanged one.
const MANIFEST_VERSION: &str = "manifest-version";

#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Manifest {
    /// Incremented by each checkpoint.
    pub(super) version: u64,
    pub(super) next_segment: u64,
    /// By [`TreeId`].
    pub(super) trees: BTreeMap<u8, Tree>,
}

impl Manifest {
    pub(super) fn store(&self, txn: &WriteTransaction) -> StoreResult<()> {
        let mut meta = txn.open_table(META).map_err(write_error)?;
        for (key, value) in [
            (MANIFEST, encode_checked(self)),
            (MANIFEST_VERSION, encode_checked(&self.version)),
        ] {
            meta.insert(key, &*value).map_err(write_error)?;
        }
        Ok(())
    }
}

/// The newest manifest that was read or written. Read transactions share it, and with it the Bloom
/// filters that are already loaded.
#[derive(Default)]
pub struct ManifestCache(Mutex<Option<Arc<Manifest>>>);

impl ManifestCache {
    pub(super) fn get(&self, txn: &ReadTransaction) -> StoreResult<Arc<Manifest>> {
        const SUBJECT: &str = "the store's manifest";
        let version: Option<u64> = read_meta(txn, MANIFEST_VERSION, SUBJECT)?;
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = cached.as_ref().filter(|m| Some(m.version) == version) {
            return Ok(cached.clone());
        }
        let manifest = read_meta::<Manifest>(txn, MANIFEST, SUBJECT)?;
        let manifest = manifest.filter(|manifest| Some(manifest.version) == version);
        let manifest = Arc::new(manifest.ok_or_else(|| corrupt(SUBJECT, "missing"))?);
        let is_known = |number: &&u8| TreeId::ALL.iter().any(|id| *id as u8 == **number);
        if let Some(number) = manifest.trees.keys().find(|number| !is_known(number)) {
            return Err(StoreFault(format!(
                "unsupported table {number}, written by a newer version"
            )));
        }
        // Only the writer replaces a cached manifest, because its copy has the loaded filters.
        cached.get_or_insert_with(|| manifest.clone());
        Ok(manifest)
    }

    /// Records a manifest that was just committed.
    pub fn set(&self, manifest: Manifest) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(manifest));
    }
}

/// Creates the tables of an empty store.
pub fn create_tables(txn: &WriteTransaction) -> StoreResult<()> {
    txn.open_table(BLOCKS).map_err(write_error)?;
    Manifest::default().store(txn)?;
    let format = encode_checked(&(StoreFormat::SortedRuns as u8));
    let mut meta = txn.open_table(META).map_err(write_error)?;
    meta.insert(FORMAT, &*format).map_err(write_error)?;
    Ok(())
}
