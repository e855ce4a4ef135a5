//! Actions on many items: counts them for the confirmation, runs the action, and reports the
//! result.

use axum::http::Method;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::bulk_report::BulkReport;
use super::client::{ConsoleClient, parse_response};
use super::counts::plural;
use super::error::PageResult;
use super::url::build_url;
use super::visitor::Visitor;
use crate::api::response_types::{BulkExample, BulkProgress, ScheduleBulkProgress};

/// Time limit for counting the items that a bulk action would affect.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// An API route that applies an action to many items. Each request handles one page of them and
/// returns a cursor for the next.
#[derive(Clone, Copy)]
pub enum BulkRoute {
    Tasks,
    Schedules,
}

/// The result of a dry run.
#[derive(Default)]
pub struct BulkCount {
    pub items: u64,
    /// The number and kind of the items, such as `3 tasks`.
    pub text: String,
    /// Limits the real request to the items that matched during the dry run.
    pub as_of: Option<String>,
    /// The items that match, but would be left alone, by reason.
    pub skipped: BTreeMap<String, u64>,
    /// Why the first of the invalid ones is.
    pub invalid: Option<String>,
    pub warnings: BTreeSet<String>,
    pub example: Option<BulkExample>,
}

impl BulkRoute {
    pub fn of(method: &Method, path: &str) -> Option<BulkRoute> {
        let routes = [BulkRoute::Tasks, BulkRoute::Schedules].into_iter();
        let mut routes = routes.filter(|_| method == Method::POST);
        routes.find(|route| route.path() == path)
    }

    fn path(self) -> &'static str {
        match self {
            BulkRoute::Tasks => "/v1/tasks/bulk",
            BulkRoute::Schedules => "/v1/schedules/bulk",
        }
    }

    fn noun(self) -> &'static str {
        match self {
            BulkRoute::Tasks => "task",
            BulkRoute::Schedules => "schedule",
        }
    }

    async fn send(self, client: &ConsoleClient, body: &Value) -> PageResult<BulkProgress> {
        let response = client.request(Method::POST, self.path(), Some(body));
        let response = response.await?;
        match self {
            BulkRoute::Tasks => parse_response(&response),
            BulkRoute::Schedules => {
                parse_response(&response).map(|page: ScheduleBulkProgress| BulkProgress {
                    changed: page.changed,
                    skipped: page.skipped,
                    next: page.next,
                    as_of: page.as_of,
                    ..BulkProgress::default()
                })
            }
        }
    }

    /// Counts the items that the request `body` would affect.
    pub async fn count(self, visitor: &Visitor, mut body: Value) -> PageResult<BulkCount> {
        body["dry_run"] = true.into();
        let mut count = BulkCount::default();
        loop {
            let page = self.send(&visitor.client, &body).await?;
            add_skipped(&mut count.skipped, &page);
            count.items += page.changed as u64;
            count.invalid = count.invalid.or(page.invalid);
            count.warnings.extend(page.warnings);
            count.example = count.example.or(page.example);
            if page.next.is_none() || visitor.elapsed() >= COUNT_TIMEOUT {
                let prefix = page.next.map_or("", |_| "at least ");
                count.text = format!("{prefix}{}", plural(count.items, self.noun()));
                count.as_of = page.as_of;
                return Ok(count);
            }
            body["cursor"] = page.next.into();
            body["as_of"] = page.as_of.into();
        }
    }

    /// Sends the request once per page, and adds each page's result to `report`.
    pub async fn run(
        self,
        client: &ConsoleClient,
        mut body: Value,
        report: &mut BulkReport,
    ) -> PageResult<()> {
        loop {
            let page = self.send(client, &body).await?;
            report.changed += page.changed as u64;
            add_skipped(&mut report.skipped, &page);
            match page.next {
                Some(cursor) => body["cursor"] = cursor.into(),
                None => return Ok(()),
            }
        }
    }
}

fn add_skipped(skipped: &mut BTreeMap<String, u64>, page: &BulkProgress) {
    for (reason, count) in &page.skipped {
        *skipped.entry(reason.to_string()).or_default() += *count as u64;
    }
}

/// Returns the page of the schedules that were paused with this reason, which can resume just those.
pub fn paused_together_url(reason: &str) -> String {
    build_url(
        "/ui/schedules",
        [("state", "paused"), ("pause_reason", reason)],
    )
}

/// Builds the filter of a bulk request from the fields that are not empty.
pub fn bulk_filter<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Map<String, Value> {
    let non_empty = fields.into_iter().filter(|(_, value)| !value.is_empty());
    non_empty
        .map(|(name, value)| (name.to_owned(), json!(value)))
        .collect()
}
