//! Typed reads of the catalog; see `record/catalog_key.rs`.

use bincode::Decode;
use std::sync::Arc;

use super::fault::{StoreFault, StoreResult};
use crate::model::Time;
use crate::state::record::catalog_key::*;
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_row::{FlowRow, LineKind, ScopeRow};
use crate::state::record::flow_scope::{FlowGroup, FlowScope};

/// Read access to the catalog of one checkpoint. It is empty below feature level 15.
pub trait CatalogReader {
    fn catalog_row(&self, key: &[u8]) -> StoreResult<Option<Vec<u8>>>;
    /// Returns up to `max` rows with keys from `from` to `to`, both inclusive. `from` must not be
    /// above `to`.
    fn catalog_rows(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<CatalogRow>>;
}

#[derive(Clone, Copy)]
pub(crate) struct Catalog<'a>(pub &'a dyn CatalogReader);

pub(crate) fn corrupt_row() -> StoreFault {
    StoreFault("a row of the store's catalog is corrupt".into())
}

fn decode<T: Decode<()>>(value: &[u8]) -> StoreResult<T> {
    decode_value(value).ok_or_else(corrupt_row)
}

impl Catalog<'_> {
    fn get<T: Decode<()>>(self, key: &[u8]) -> StoreResult<Option<T>> {
        self.0.catalog_row(key)?.map(|row| decode(&row)).transpose()
    }

    pub fn flow(self, id: FlowId) -> StoreResult<Option<FlowRow>> {
        self.get(&flow_key(id))
    }

    pub fn all_flows(self) -> StoreResult<Vec<(FlowId, FlowRow)>> {
        let section = CatalogSection::Flows;
        let rows = (self.0).catalog_rows(&section.key([]), &section.end(), usize::MAX)?;
        let decode_row = |(key, value): CatalogRow| {
            let id = section.rest(&key).and_then(decode_flow_id);
            Ok((id.ok_or_else(corrupt_row)?, decode(&value)?))
        };
        rows.into_iter().map(decode_row).collect()
    }

    pub fn flow_of_lane(self, group: &FlowGroup, lane: Option<u64>) -> StoreResult<Option<FlowId>> {
        self.get(&lane_key(group, lane))
    }

    pub fn scope(self, scope: &FlowScope) -> StoreResult<ScopeRow> {
        Ok(self.get(&scope_key(scope))?.unwrap_or_default())
    }

    /// Returns up to `max` scopes of the queues after the name `after`, in order.
    pub fn queues_after(
        self,
        after: Option<&str>,
        max: usize,
    ) -> StoreResult<Vec<(FlowScope, ScopeRow)>> {
        let section = CatalogSection::Queues;
        let from =
            section.key(after.map_or_else(Vec::new, |name| [name.as_bytes(), &[1]].concat()));
        let rows = self.0.catalog_rows(&from, &section.end(), max)?;
        let decode_row = |(key, value): CatalogRow| {
            let scope = decode_queue_key(&key).ok_or_else(corrupt_row)?;
            Ok((scope, decode(&value)?))
        };
        rows.into_iter().map(decode_row).collect()
    }

    /// Returns up to `max` entries of a line, from the position `from` up to the time `until`.
    pub fn line(
        self,
        (scope, kind): (&FlowScope, LineKind),
        from: &LinePosition,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<LinePosition>> {
        if from.at > until {
            return Ok(Vec::new());
        }
        let prefix = line_prefix(scope, kind);
        let rows = (self.0).catalog_rows(&from.key(&prefix), &line_end(&prefix, until), max)?;
        let decode_row = |(key, _): CatalogRow| {
            let position = key.strip_prefix(&*prefix).and_then(LinePosition::decode);
            position.ok_or_else(corrupt_row)
        };
        rows.into_iter().map(decode_row).collect()
    }

    pub fn task_counts(self, app: &str) -> StoreResult<[u64; 8]> {
        let key = CatalogSection::TaskCounts.key(app);
        Ok(self.get(&key)?.unwrap_or_default())
    }

    /// Returns up to `max` rows of a section that is keyed by name, after the name `after`.
    pub fn named_after<T: Decode<()>>(
        self,
        section: CatalogSection,
        after: Option<&str>,
        max: usize,
    ) -> StoreResult<Vec<(Arc<str>, T)>> {
        let from =
            section.key(after.map_or_else(Vec::new, |name| [name.as_bytes(), &[0]].concat()));
        let rows = self.0.catalog_rows(&from, &section.end(), max)?;
        let decode_row = |(key, value): CatalogRow| {
            let name = section
                .rest(&key)
                .and_then(|name| str::from_utf8(name).ok());
            Ok((name.ok_or_else(corrupt_row)?.into(), decode(&value)?))
        };
        rows.into_iter().map(decode_row).collect()
    }

    /// Returns up to `max` rows of any section, after the key `after`.
    pub fn rows_after(self, after: Option<&[u8]>, max: usize) -> StoreResult<Vec<CatalogRow>> {
        let from = after.map_or_else(Vec::new, |key| [key, &[0]].concat());
        self.0.catalog_rows(&from, &[u8::MAX], max)
    }
}
