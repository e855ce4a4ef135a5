//! The number of tasks of each application, by reported stage.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::merge::complete_until;
use super::{NamePage, Table};
use crate::model::Stage;
use crate::state::record::catalog_key::CatalogSection;
use crate::state::store::StoreResult;

type Differences = BTreeMap<Arc<str>, [i64; 8]>;

#[derive(Default)]
pub(crate) struct AppCounts {
    /// Over all applications.
    pub total: [u64; 8],
    /// The differences from the catalog since the latest checkpoint began. Below feature level 15 no
    /// checkpoint takes them, so they are the counts themselves.
    pub unsaved: Differences,
}

impl AppCounts {
    /// Restores the counts from a checkpoint's header, which has `by_app` below feature level 15.
    pub fn open(total: [u64; 8], by_app: BTreeMap<Arc<str>, [u64; 8]>) -> AppCounts {
        let by_app = by_app.into_iter();
        let unsaved = (by_app.map(|(app, counts)| (app, counts.map(|n| n as i64)))).collect();
        AppCounts { total, unsaved }
    }

    /// Returns the counts for a checkpoint's header below feature level 15.
    pub fn by_app(&self) -> BTreeMap<Arc<str>, [u64; 8]> {
        let by_app = self.unsaved.iter();
        (by_app.map(|(app, counts)| (app.clone(), counts.map(|n| n as u64)))).collect()
    }

    /// Moves `count` tasks between stages. `None` stands for tasks that do not exist.
    pub fn change(&mut self, app: &Arc<str>, from: Option<Stage>, to: Option<Stage>, count: usize) {
        let row = match self.unsaved.get_mut(app) {
            Some(row) => row,
            None => self.unsaved.entry(app.clone()).or_default(),
        };
        if let Some(from) = from {
            row[from as usize] -= count as i64;
            self.total[from as usize] -= count as u64;
        }
        if let Some(to) = to {
            row[to as usize] += count as i64;
            self.total[to as usize] += count as u64;
        }
        if *row == [0; 8] {
            self.unsaved.remove(app);
        }
    }
}

impl Table {
    fn count_differences(&self) -> impl Iterator<Item = &Differences> {
        let frozen = self.frozen.as_ref().map(|layer| &layer.catalog.task_counts);
        frozen.into_iter().chain([&self.counts.unsaved])
    }

    fn add_differences(&self, app: &str, stored: [u64; 8]) -> [u64; 8] {
        let differences = self
            .count_differences()
            .filter_map(|by_app| by_app.get(app));
        differences.fold(stored, |sum, difference| {
            std::array::from_fn(|stage| sum[stage].wrapping_add_signed(difference[stage]))
        })
    }

    pub(crate) fn app_counts(&self, app: &str) -> StoreResult<[u64; 8]> {
        Ok(self.add_differences(app, self.catalog().task_counts(app)?))
    }

    /// Examines up to about `max` applications after `after`, and returns those that have tasks.
    pub(crate) fn app_counts_after(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> StoreResult<NamePage<(Arc<str>, [u64; 8])>> {
        let stored = (self.catalog()).named_after(CatalogSection::TaskCounts, after, max)?;
        let stored: BTreeMap<Arc<str>, [u64; 8]> = stored.into_iter().collect();
        let range = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let changed = self.count_differences().map(|by_app| {
            let apps = by_app.range::<str, _>(range).map(|(app, _)| app);
            Vec::from_iter(apps.take(max))
        });
        let sources = Vec::from_iter(changed.chain([stored.keys().collect()]));
        let next = complete_until(&sources, max).copied();
        let apps = BTreeSet::from_iter(sources.iter().flatten().copied()).into_iter();
        let apps = apps.take_while(|app| next.is_none_or(|next| *app <= next));
        let counted = apps.map(|app| {
            let stored = stored.get(app).copied().unwrap_or_default();
            (app.clone(), self.add_differences(app, stored))
        });
        Ok(NamePage {
            items: counted.filter(|(_, counts)| *counts != [0; 8]).collect(),
            next: next.cloned(),
        })
    }
}
