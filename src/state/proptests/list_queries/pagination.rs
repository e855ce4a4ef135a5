//! Compares pages and paginated scans with the model.

use std::collections::{BTreeMap, BTreeSet};

use super::FilterSeed;
use super::model_checker::ModelChecker;
use crate::model::*;
use crate::state::TaskFilter;

/// A paginated scan that is interleaved with other steps.
pub(super) struct PagedScan {
    filter: TaskFilter,
    after: Option<Key>,
    seen: Vec<Key>,
    /// Tasks that the scan must return: they matched at its start and have matched ever since.
    required: BTreeMap<Key, u64>,
}

impl ModelChecker {
    /// Returns the task keys that a list query should return according to the reference model:
    /// those that match `filter` and sort after `after`.
    fn expected(&self, filter: &TaskFilter, after: Option<&Key>) -> Vec<Key> {
        let matching = self.model.iter().filter(|(key, known)| {
            after.is_none_or(|after| *key > after) && known.matches_filter(key, filter)
        });
        matching.map(|(key, _)| key.clone()).collect()
    }

    /// Reads one page and compares it with the model. Returns its keys and the next cursor.
    fn read(
        &mut self,
        filter: &TaskFilter,
        after: Option<&Key>,
        limit: usize,
    ) -> (Vec<Key>, Option<Key>) {
        let page = self.state().list(filter, after, limit).unwrap();
        let keys: Vec<Key> = page.tasks.iter().map(|task| task.key.clone()).collect();
        let mut expected = self.expected(filter, after);
        expected.truncate(limit);
        assert_eq!(keys, expected, "{filter:?} after {after:?}");
        for task in &page.tasks {
            let known = &self.model[&task.key];
            assert!(known.matches_task(task), "{known:?} is listed as {task:?}");
        }
        let full = keys.len() == limit;
        assert_eq!(page.next.as_ref(), keys.last().filter(|_| full));
        if !filter.labels.is_empty() {
            let labels = filter.labels.clone();
            let labelled = TaskFilter {
                labels,
                ..TaskFilter::default()
            };
            let max_examined = self.expected(&labelled, None).len();
            let one = filter.labels.len() == 1;
            assert!(
                !one || page.examined <= max_examined,
                "examined tasks without the label"
            );
        }
        (keys, page.next)
    }

    /// Reads the next page of the current scan, or starts a new scan.
    pub(super) fn page(&mut self, seed: &FilterSeed, limit: usize) {
        let mut scan = match self.scan.take() {
            Some(scan) => scan,
            None => {
                let filter = seed.filter(self.now);
                let initial = self.expected(&filter, None).into_iter();
                let required = initial
                    .map(|key| (key.clone(), self.model[&key].seq))
                    .collect();
                PagedScan {
                    filter,
                    after: None,
                    seen: Vec::new(),
                    required,
                }
            }
        };
        let filter = scan.filter.clone();
        let (keys, next) = self.read(&filter, scan.after.as_ref(), limit);
        scan.seen.extend(keys);
        scan.after = next;
        if scan.after.is_some() {
            self.scan = Some(scan);
            return;
        }
        assert!(
            scan.seen.is_sorted_by(|a, b| a < b),
            "keys must be unique and sorted"
        );
        let seen: BTreeSet<&Key> = scan.seen.iter().collect();
        for key in scan.required.keys() {
            assert!(
                seen.contains(key),
                "{key} matched throughout but was not listed"
            );
        }
        if scan.required.len() > limit {
            self.record_case("multi-page scan");
        }
    }

    /// Pages through the whole task list with no changes between pages, and asserts that the result
    /// equals the reference model's.
    pub(super) fn check_full_scan(&mut self, seed: &FilterSeed, limit: usize) {
        let filter = seed.filter(self.now);
        let mut seen = Vec::new();
        let mut after = None;
        loop {
            let (keys, next) = self.read(&filter, after.as_ref(), limit);
            seen.extend(keys);
            match next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        assert_eq!(seen, self.expected(&filter, None));
        if filter.labels.len() == 2 && !seen.is_empty() {
            self.record_case("two labels");
        }
    }

    /// Updates the set of tasks that the current paginated scan must return, by removing those that
    /// were purged or no longer match its filter.
    pub(super) fn update_required(&mut self) {
        if let Some(scan) = &mut self.scan {
            let model = &self.model;
            scan.required.retain(|key, seq| {
                let known = model.get(key).filter(|known| known.seq == *seq);
                known.is_some_and(|known| known.matches_filter(key, &scan.filter))
            });
        }
    }
}
