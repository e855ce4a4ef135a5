//! A task list query in progress, and the page that it produces.

use super::task_filter::TaskFilter;
use crate::model::{Key, Task};
use crate::state::record::label_index::LabelHash;

/// A list query in progress. It runs in steps, between which log entries are applied, so each task
/// appears as it was when it was read.
#[derive(Debug)]
pub struct ListScan<'a> {
    pub(super) filter: &'a TaskFilter,
    pub(super) limit: usize,
    pub(super) from: Option<Key>,
    /// Which of the filter's labels is used to find candidate tasks through the label index. `None`
    /// until the query's first step has chosen one; `Some(None)` if no label is used and all tasks
    /// are scanned.
    pub(super) label: Option<Option<LabelHash>>,
    pub(super) page: TaskListPage,
}

impl<'a> ListScan<'a> {
    /// Starts a query for up to `limit` tasks after the key `after`.
    pub fn new(filter: &'a TaskFilter, after: Option<&Key>, limit: usize) -> ListScan<'a> {
        ListScan {
            filter,
            limit,
            from: after.cloned().max(filter.start_key()),
            label: None,
            page: TaskListPage::default(),
        }
    }

    /// Returns the page. Call this after the last step of the query.
    pub fn into_page(self) -> TaskListPage {
        self.page
    }
}

/// One page of a list, in (app, id) order.
#[derive(Clone, Debug, Default)]
pub struct TaskListPage {
    pub tasks: Vec<Task>,
    /// Number of records examined.
    pub examined: usize,
    /// The next page starts after this key. `None` on the last page.
    pub next: Option<Key>,
}
