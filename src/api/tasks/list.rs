//! Lists and counts.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::order::{Cursor, Listed, Order, page};
use crate::api::base::params::Params;
use crate::api::base::problem::{Answer, INDEX_HEADER, Problem};
use crate::api::base::view::{TaskPage, TaskView};
use crate::api::request::Api;
use crate::api::request::write::json;
use crate::model::limits::{LABELS_MAX, PAGE_MAX};
use crate::model::{Key, Stage, Time, check_label};
use crate::state::Filter;

/// Which tasks; all that is said must hold.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BulkFilter {
    app: Option<String>,
    #[schema(value_type = Option<String>)]
    stage: Option<String>,
    labels: BTreeMap<String, String>,
    /// Inclusive.
    due_from: Option<Time>,
    /// Exclusive.
    due_to: Option<Time>,
    /// Only tasks that wait for an attempt that is due before this time. Unlike `due_to`, this
    /// judges a retrying task by its next attempt.
    next_attempt_to: Option<Time>,
    /// Only dead tasks with this mistake: an `id` of `GET /v1/mistakes`.
    mistake: Option<String>,
}

/// How many tasks are in which stage.
#[derive(Debug, Serialize, ToSchema)]
pub struct Stats {
    /// The log index at which the counts are exact.
    index: u64,
    tasks: BTreeMap<&'static str, u64>,
    /// How many tasks all applications have ever had.
    submitted: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    apps: Option<Vec<AppStats>>,
}

/// The tasks of an application.
#[derive(Debug, Serialize, ToSchema)]
struct AppStats {
    #[schema(value_type = String)]
    app: Arc<str>,
    tasks: BTreeMap<&'static str, u64>,
}

/// Lists tasks in the order of their applications and ids, or of their instants.
#[utoipa::path(get, path = "/v1/tasks", operation_id = "list_tasks", tag = "tasks", params(
    ("app" = Option<String>, Query),
    ("stage" = Option<String>, Query, description = "only tasks in this stage"),
    ("label.KEY" = Option<String>, Query),
    ("due_from" = Option<String>, Query, description = "due at this instant or later"),
    ("due_to" = Option<String>, Query, description = "due before this instant"),
    ("mistake" = Option<String>, Query, description = "only dead tasks with this mistake, an `id` of `GET /v1/mistakes`"),
    ("id" = Option<String>, Query, description = "only tasks whose id begins with this; they are listed as far as one page goes"),
    ("order" = Option<String>, Query, description = "`name`, or `time`: of the `stage` asked for, the soonest due first, or the latest ended"),
    ("limit" = Option<u32>, Query), ("cursor" = Option<String>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "One page", body = TaskPage)))]
pub async fn list(State(api): State<Arc<Api>>, params: Params) -> Answer {
    let filter = BulkFilter::asked(&params)?;
    let limit = params.limit()?;
    let order = match params.get("order") {
        None | Some("name") => Order::Name,
        Some("time") => Order::Time,
        Some(other) => {
            let detail = format!("`order`: {other:?} is neither name nor time");
            return Err(Problem::invalid(detail));
        }
    };
    let after = params.get("cursor").map(|text| Cursor::read(order, text));
    let after = after.transpose()?;
    let cluster = api.reading(params.local_read()?).await?;
    // As of before the list: what happened meanwhile is told again to whoever goes on from there.
    let (index, shards) = cluster.read(|state| Ok((state.applied(), state.shard_total())))?;
    let page = match params.get("id") {
        Some(prefix) => Listed {
            tasks: cluster.read(|state| state.named(&filter, prefix, limit))?,
            examined: 0,
            next: None,
        },
        None => page(cluster, &filter, order, after.as_ref(), limit)?,
    };
    let tasks: Result<_, _> = page
        .tasks
        .iter()
        .map(|task| TaskView::new(task, shards))
        .collect();
    let page = TaskPage {
        tasks: tasks?,
        next: page.next.as_ref().map(Cursor::write),
    };
    let mut answer = json(&page);
    answer.headers_mut().insert(INDEX_HEADER, index.into());
    Ok(answer)
}

/// Counts the tasks in each stage, of one application or of all.
#[utoipa::path(get, path = "/v1/stats", tag = "tasks", params(
    ("app" = Option<String>, Query),
    ("apps" = Option<u32>, Query, description = "counts so many applications one by one: those that have the most tasks under way"),
    ("read" = Option<String>, Query),
), responses((status = 200, description = "The counts", body = Stats)))]
pub async fn stats(State(api): State<Arc<Api>>, params: Params) -> Answer {
    let app = BulkFilter::asked(&params)?.app;
    let cluster = api.reading(params.local_read()?).await?;
    let most = params.number("apps", 1, PAGE_MAX)?;
    let stats = cluster.state().read(|state| Stats {
        index: state.applied(),
        tasks: by_stage(&state.stats(app.as_deref())),
        submitted: state.submitted(),
        apps: most.map(|most| busiest(state.stats_by_app(), most)),
    });
    Ok(json(&stats))
}

fn by_stage(counts: &[u64; 8]) -> BTreeMap<&'static str, u64> {
    let names = Stage::ALL.iter().map(|stage| stage.name());
    names.zip(counts.iter().copied()).collect()
}

/// Those with the most tasks under way; where there are none, those with the most tasks.
fn busiest<'a>(
    apps: impl Iterator<Item = (&'a Arc<str>, &'a [u64; 8])>,
    most: usize,
) -> Vec<AppStats> {
    let rank = |counts: &[u64; 8]| {
        let stages = Stage::ALL.into_iter().zip(counts);
        let open = stages.filter(|(stage, _)| stage.is_open()).map(|(_, n)| n);
        Reverse((open.sum::<u64>(), counts.iter().sum::<u64>()))
    };
    let mut apps: Vec<_> = apps
        .map(|(app, counts)| (rank(counts), app, counts))
        .collect();
    apps.sort_unstable();
    let apps = apps.into_iter().take(most);
    let told = |(_, app, counts): (_, &Arc<str>, &[u64; 8])| AppStats {
        app: app.clone(),
        tasks: by_stage(counts),
    };
    apps.map(told).collect()
}

impl BulkFilter {
    /// What the parameters of a request say.
    pub fn asked(params: &Params) -> Result<Filter, Problem> {
        let text = |name| params.get(name).map(str::to_owned);
        let asked = BulkFilter {
            app: text("app"),
            stage: text("stage"),
            labels: params.labels(),
            due_from: params.time("due_from")?,
            due_to: params.time("due_to")?,
            next_attempt_to: None,
            mistake: text("mistake"),
        };
        asked.checked()
    }

    /// The same, if there can be such tasks.
    pub fn checked(self) -> Result<Filter, Problem> {
        if let Some(app) = &self.app {
            Key::new(app, "any")?;
        }
        let wrong = |reason: String| Problem::invalid(format!("no task has such labels: {reason}"));
        if self.labels.len() > LABELS_MAX {
            return Err(wrong(format!("at most {LABELS_MAX} are allowed")));
        }
        for (key, value) in &self.labels {
            check_label(key, value).map_err(wrong)?;
        }
        let named = self.stage.as_deref().map(stage).transpose()?;
        let mistake = self.mistake.as_deref().map(mistake).transpose()?;
        Ok(Filter {
            app: self.app,
            // Only dead tasks have one.
            stage: named.or(mistake.map(|_| Stage::Dead)),
            mistake,
            labels: self.labels.into_iter().collect(),
            due_from: self.due_from,
            due_to: self.due_to,
            next_attempt_to: self.next_attempt_to,
            ..Filter::default()
        })
    }
}

fn mistake(id: &str) -> Result<u64, Problem> {
    let wrong = |_| Problem::invalid("`mistake` is no `id` of GET /v1/mistakes");
    u64::from_str_radix(id, 16).map_err(wrong)
}

fn stage(name: &str) -> Result<Stage, Problem> {
    Stage::parse(name).ok_or_else(|| {
        let names: Vec<_> = Stage::ALL.iter().map(|stage| stage.name()).collect();
        Problem::invalid(format!("`stage`: {name:?} is none of {}", names.join(", ")))
    })
}

/// A key has no slash in either part, so that one separates them.
pub fn to_cursor(key: &Key) -> String {
    Cursor::Name(key.clone()).write()
}

pub fn from_cursor(text: &str) -> Result<Key, Problem> {
    match Cursor::read(Order::Name, text)? {
        Cursor::Name(key) => Ok(key),
        Cursor::Time(_) => Err(Problem::invalid("`cursor` is one of another order")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<Filter, Problem> {
        let known = ["app", "stage", "label.", "due_from", "due_to"];
        let uri = format!("/?{query}").parse().unwrap();
        BulkFilter::asked(&Params::read(&uri, &known)?)
    }

    #[test]
    fn filters_are_read() {
        let filter =
            read("app=shop&stage=dead&label.order=17&due_from=0&due_to=1893456000000").unwrap();
        assert_eq!(filter.app.as_deref(), Some("shop"));
        assert_eq!(filter.stage, Some(Stage::Dead));
        assert_eq!(filter.labels, [("order".into(), "17".into())]);
        assert_eq!(
            (filter.due_from, filter.due_to),
            (Some(Time(0)), Some(Time(1_893_456_000_000)))
        );
        for bad in [
            "stage=asleep",
            "app=%20",
            "label.=x",
            "due_to=later",
            "due_from=1893456000",
        ] {
            assert_eq!(read(bad).unwrap_err().status().as_u16(), 422, "{bad}");
        }
    }

    #[test]
    fn cursors_come_back() {
        let key = Key::new("shop", "order:17~x").unwrap();
        assert_eq!(from_cursor(&to_cursor(&key)).unwrap(), key);
        for bad in ["", "!", "AAAA", "c2hvcA"] {
            assert_eq!(
                from_cursor(bad).unwrap_err().status().as_u16(),
                422,
                "{bad}"
            );
        }
    }
}
