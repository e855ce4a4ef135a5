//! Finds the tasks that the task list's filter selects, within a time budget.

use serde_json::{Value, json};
use std::time::Duration;

use crate::api::response_types::{TaskPage, TaskView};
use crate::console::bulk_actions::bulk_filter;
use crate::console::error::PageResult;
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::Visitor;
use crate::model::{Span, Stage, Time};

/// Tasks per page.
pub const PAGE_SIZE: usize = 50;
/// Value of the stage filter that matches tasks in every stage.
pub const ANY: &str = "any";
/// Value of the stage filter that matches overdue tasks.
pub const LATE: &str = "late";
/// How long after its due time a task is late, as in `GET /v1/late`.
const LATE_AFTER: Span = Span::seconds(2);
/// A search sends no further request after this long, so that its first page appears at once.
const FIRST_SEARCH_TIME: Duration = Duration::from_millis(80);
/// Keeps each of those requests short when they look for a fragment, which reads whole tasks and
/// their histories. Other filters examine as many tasks as the API allows.
const EXAMINED_PER_FIRST_REQUEST: &str = "500";
/// The time limit when the visitor has asked to search further.
const FURTHER_SEARCH_TIME: Duration = Duration::from_secs(5);

/// The parsed contents of the search box.
#[derive(Clone, Copy)]
pub enum SearchTerm<'a> {
    Empty,
    Label(&'a str, &'a str),
    /// Part of an id, of a label's value, of an error or of a receiver's message.
    Fragment(&'a str),
}

impl SearchTerm<'_> {
    /// Text in double quotes is a fragment, whatever it contains.
    pub fn parse(text: &str) -> SearchTerm<'_> {
        let quoted = text
            .strip_prefix('"')
            .and_then(|text| text.strip_suffix('"'));
        let label = text
            .split_once('=')
            .filter(|(key, _)| !key.trim().contains(' '));
        match (quoted, label) {
            (Some(""), _) => SearchTerm::Empty,
            (Some(text), _) => SearchTerm::Fragment(text),
            (None, Some((key, value))) => SearchTerm::Label(key.trim(), value.trim()),
            (None, None) if text.is_empty() => SearchTerm::Empty,
            (None, None) => SearchTerm::Fragment(text),
        }
    }
}

/// What the task list shows. Empty strings select everything.
pub struct TaskSearch<'a> {
    pub term: SearchTerm<'a>,
    pub app: &'a str,
    pub stage: &'a str,
    pub queue: &'a str,
    pub schedule: &'a str,
    pub error_group: &'a str,
    pub due_from: Option<Time>,
    pub due_to: Option<Time>,
}

impl TaskSearch<'_> {
    /// Returns the conditions that the listing and the bulk API share, except labels.
    fn conditions(&self, now: Time) -> Vec<(&'static str, String)> {
        let late_before = Time(now.0.saturating_sub(LATE_AFTER.0));
        let (stage, due_to) = match self.stage {
            LATE => (
                Stage::Triggered.name(),
                Some(self.due_to.map_or(late_before, |to| to.min(late_before))),
            ),
            ANY => ("", self.due_to),
            stage => (stage, self.due_to),
        };
        let search = match self.term {
            SearchTerm::Fragment(text) => text,
            _ => "",
        };
        let time = |at: Option<Time>| at.map(|at| at.to_string()).unwrap_or_default();
        vec![
            ("app", self.app.to_owned()),
            ("stage", stage.to_owned()),
            ("queue", self.queue.to_owned()),
            ("schedule", self.schedule.to_owned()),
            ("mistake", self.error_group.to_owned()),
            ("due_from", time(self.due_from)),
            ("due_to", time(due_to)),
            ("search", search.to_owned()),
        ]
    }

    /// Returns the filter of a bulk request for the same tasks.
    pub fn bulk_filter(&self, now: Time) -> Value {
        let conditions = self.conditions(now);
        let mut filter = bulk_filter(conditions.iter().map(|(name, value)| (*name, &**value)));
        if let SearchTerm::Label(key, value) = self.term {
            filter.insert("labels".into(), json!({ key: value }));
        }
        filter.into()
    }

    fn url(&self, now: Time, more: &[(&str, &str)]) -> String {
        let conditions = self.conditions(now);
        let conditions = conditions.iter().map(|(name, value)| (*name, &**value));
        let url = build_url("/v1/tasks", conditions.chain(more.iter().copied()));
        match self.term {
            // An empty label value is a filter too, but `build_url` would leave it out.
            SearchTerm::Label(key, value) => {
                format!("{url}&label.{}={}", url_encode(key), url_encode(value))
            }
            _ => url,
        }
    }

    /// Returns the page after `cursor`, by time where the API supports that.
    pub async fn fetch(&self, visitor: &Visitor, cursor: &str) -> PageResult<TaskPage> {
        let client = &visitor.client;
        let is_by_name =
            matches!(self.term, SearchTerm::Label(..)) || matches!(self.stage, ANY | "accepted");
        let order = if is_by_name { "" } else { "time" };
        let is_first_search = cursor.is_empty() && matches!(self.term, SearchTerm::Fragment(_));
        let examine = if is_first_search {
            EXAMINED_PER_FIRST_REQUEST
        } else {
            ""
        };
        let request = async |cursor: &str, limit: usize| {
            let more = [
                ("limit", &*limit.to_string()),
                ("order", order),
                ("examine", examine),
                ("cursor", cursor),
            ];
            client
                .get_local::<TaskPage>(&self.url(client.now(), &more))
                .await
        };
        let mut page = request(cursor, PAGE_SIZE).await?;
        let budget = if cursor.is_empty() {
            FIRST_SEARCH_TIME
        } else {
            FURTHER_SEARCH_TIME
        };
        while page.tasks.len() < PAGE_SIZE
            && visitor.elapsed() < budget
            && let Some(next) = page.next.take()
        {
            tokio::task::yield_now().await;
            let more = request(&next, PAGE_SIZE - page.tasks.len()).await?;
            page.tasks.extend(more.tasks);
            page.messages.extend(more.messages);
            page.examined = page.examined.zip(more.examined).map(|(a, b)| a + b);
            page.next = more.next;
        }
        if cursor.is_empty()
            && let SearchTerm::Fragment(text) = self.term
        {
            self.add_id_matches(visitor, text, &mut page).await;
        }
        Ok(page)
    }

    /// Puts the tasks first whose id, or `app/id`, starts with `text`. The index finds those however
    /// many tasks there are.
    async fn add_id_matches(&self, visitor: &Visitor, text: &str, page: &mut TaskPage) {
        let (app, id) = match text.split_once('/') {
            Some((app, id)) if self.app.is_empty() || self.app == app => (app, id),
            _ => (self.app, text),
        };
        let search = TaskSearch {
            term: SearchTerm::Empty,
            app,
            ..*self
        };
        let url = search.url(
            visitor.client.now(),
            &[("id", id), ("limit", &PAGE_SIZE.to_string())],
        );
        // The text may be no valid id, or there may be too many applications to look in each.
        let Ok(mut found) = visitor.client.get_local::<TaskPage>(&url).await else {
            return;
        };
        let is_same = |a: &TaskView, b: &TaskView| (&a.app, &a.id) == (&b.app, &b.id);
        found
            .tasks
            .retain(|new| !page.tasks.iter().any(|old| is_same(old, new)));
        page.tasks.splice(..0, found.tasks);
        page.messages.extend(found.messages);
    }
}
