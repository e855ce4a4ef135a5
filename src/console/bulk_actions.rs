//! Actions on many items: counts them for the confirmation, runs the action, and reports the
//! result.

use axum::http::Method;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use super::bulk_report::BulkReport;
use super::client::{ConsoleClient, parse_response};
use super::counts::plural;
use super::error::PageResult;
use super::visitor::Visitor;
use crate::api::response_types::{BulkProgress, ScheduleBulkProgress};

/// Time limit for counting the items that a bulk action would affect.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// An API route that applies an action to many items. Each request handles one page of them and
/// returns a cursor for the next.
#[derive(Clone, Copy)]
pub enum BulkRoute {
    Tasks,
    Schedules,
}

/// The fields that the responses of both routes have.
struct Progress {
    changed: usize,
    skipped: BTreeMap<Cow<'static, str>, usize>,
    next: Option<String>,
    as_of: Option<String>,
}

/// The result of a dry run.
pub struct BulkCount {
    pub items: u64,
    /// The number and kind of the items, such as `3 tasks`.
    pub text: String,
    /// Limits the real request to the items that matched during the dry run.
    pub as_of: Option<String>,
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

    async fn send(self, client: &ConsoleClient, body: &Value) -> PageResult<Progress> {
        let response = client.request(Method::POST, self.path(), Some(body));
        let response = response.await?;
        let (changed, skipped, next, as_of) = match self {
            BulkRoute::Tasks => parse_response(&response)
                .map(|page: BulkProgress| (page.changed, page.skipped, page.next, page.as_of)),
            BulkRoute::Schedules => parse_response(&response).map(|page: ScheduleBulkProgress| {
                (page.changed, page.skipped, page.next, page.as_of)
            }),
        }?;
        Ok(Progress {
            changed,
            skipped,
            next,
            as_of,
        })
    }

    /// Counts the items that the request `body` would affect.
    pub async fn count(self, visitor: &Visitor, mut body: Value) -> PageResult<BulkCount> {
        body["dry_run"] = true.into();
        let mut items = 0;
        loop {
            let page = self.send(&visitor.client, &body).await?;
            items += page.changed as u64;
            if page.next.is_none() || visitor.elapsed() >= COUNT_TIMEOUT {
                let prefix = page.next.map_or("", |_| "at least ");
                return Ok(BulkCount {
                    items,
                    text: format!("{prefix}{}", plural(items, self.noun())),
                    as_of: page.as_of,
                });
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
            for (reason, count) in page.skipped {
                *report.skipped.entry(reason.into_owned()).or_default() += count as u64;
            }
            match page.next {
                Some(cursor) => body["cursor"] = cursor.into(),
                None => return Ok(()),
            }
        }
    }
}

/// Builds the filter of a bulk request from the fields that are not empty.
pub fn bulk_filter<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Map<String, Value> {
    let non_empty = fields.into_iter().filter(|(_, value)| !value.is_empty());
    non_empty
        .map(|(name, value)| (name.to_owned(), json!(value)))
        .collect()
}
