//! Counts tasks by stage and application.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;

use super::filter::TaskFilterDto;
use crate::api::request::ApiState;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::json;
use crate::api::types::params::Params;
use crate::api::types::problem::ApiResult;
use crate::model::Stage;
use crate::model::limits::PAGE_MAX;
use crate::raft::{Busy, Cluster};

/// Number of applications whose counts are read before the state lock is released.
const APPS_PER_READ: usize = 2_048;

/// The number of tasks in each stage.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Stats)]
pub struct TaskStats {
    /// The log index at which the counts are exact.
    pub index: u64,
    pub tasks: BTreeMap<Cow<'static, str>, u64>,
    /// The total number of tasks ever submitted, across all applications. 0 for an isolated token.
    #[serde(default)]
    #[schema(required = true)]
    pub submitted: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apps: Option<Vec<AppStats>>,
}

/// The task counts of one application.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AppStats {
    #[schema(value_type = String)]
    pub app: Arc<str>,
    pub tasks: BTreeMap<Cow<'static, str>, u64>,
}

/// Counts the tasks in each stage, for one application or for all.
#[utoipa::path(get, path = "/v1/stats", tag = "tasks", params(
    ("app" = Option<String>, Query),
    ("apps" = Option<u32>, Query, description = "Also return separate counts for this many applications, choosing those with the most \
         unfinished tasks"),
    ("read" = Option<String>, Query),
), responses((status = 200, description = "The counts", body = TaskStats)))]
pub async fn stats(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let filter = scope.narrow(TaskFilterDto::from_params(&params)?)?;
    let cluster = api.read_barrier(params.local_read()?).await?;
    let limit = params.number("apps", 1, PAGE_MAX)?;
    let mut stats = cluster.read(|state| {
        let counts = match (&filter.app, &filter.among_apps) {
            (None, Some(apps)) => apps.iter().try_fold([0; 8], |sum: [u64; 8], app| {
                let counts = state.stats(Some(app))?;
                Ok(std::array::from_fn(|stage| sum[stage] + counts[stage]))
            })?,
            (app, _) => state.stats(app.as_deref())?,
        };
        Ok(TaskStats {
            index: state.applied(),
            tasks: by_stage(&counts),
            submitted: if scope.is_isolated() {
                0
            } else {
                state.submitted()
            },
            apps: None,
        })
    })?;
    if let Some(limit) = limit {
        stats.apps = Some(busiest_apps(cluster, &scope, limit).await?);
    }
    Ok(json(&stats))
}

fn by_stage(counts: &[u64; 8]) -> BTreeMap<Cow<'static, str>, u64> {
    let names = Stage::ALL.iter().map(|stage| stage.name().into());
    names.zip(counts.iter().copied()).collect()
}

/// Returns the `limit` applications with the most unfinished tasks, breaking ties by total tasks.
async fn busiest_apps(
    cluster: &Cluster,
    scope: &Scope,
    limit: usize,
) -> Result<Vec<AppStats>, Busy> {
    let rank = |counts: &[u64; 8]| {
        let stages = Stage::ALL.into_iter().zip(counts);
        let open = stages.filter(|(stage, _)| stage.is_open()).map(|(_, n)| n);
        Reverse((open.sum::<u64>(), counts.iter().sum::<u64>()))
    };
    let mut busiest = BTreeSet::new();
    let mut add = |(app, counts): (Arc<str>, [u64; 8])| {
        if counts != [0; 8] && scope.has_app(&app) {
            busiest.insert((rank(&counts), app, counts));
        }
        if busiest.len() > limit {
            busiest.pop_last();
        }
    };
    if let Some(apps) = scope.apps() {
        for app in apps {
            add((
                app.as_str().into(),
                cluster.read(|state| state.stats(Some(app)))?,
            ));
        }
    } else {
        let mut after = None;
        loop {
            let page = cluster.read(|state| state.stats_by_app(after.as_deref(), APPS_PER_READ))?;
            page.items.into_iter().for_each(&mut add);
            after = page.next;
            if after.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    let to_stats = |(_, app, counts)| AppStats {
        app,
        tasks: by_stage(&counts),
    };
    Ok(busiest.into_iter().map(to_stats).collect())
}
