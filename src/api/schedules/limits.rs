//! `/v1/cluster/schedule-limits`: how many schedules the cluster and each application may have.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::auth::scope::Scope;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::propose::{json, unexpected_outcome, with_index_header};
use crate::api::types::body::Json;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::limits::SCHEDULES_MAX;
use crate::model::{Level, NameKind, ScheduleLimits, split_schedule_id};

/// The limits on the number of schedules. Deleted schedules do not count.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ScheduleLimits)]
pub struct ScheduleLimitsView {
    /// The limit for the cluster.
    pub total: u64,
    /// The limit for each application that is not in `apps`.
    pub per_app: u64,
    pub apps: BTreeMap<String, u64>,
    /// The number of schedules in the cluster.
    pub schedules: u64,
}

/// How many more schedules may be created. Negative if a limit is below the current number.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
pub struct ScheduleHeadroom {
    /// Under the limit for the group.
    pub group: i64,
    /// Under the limit for the cluster. For an isolated token, null until that limit is reached.
    pub cluster: Option<i64>,
}

/// A change of the limits on the number of schedules. Omitted limits stay as they are.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleLimitsChange {
    total: Option<u64>,
    per_app: Option<u64>,
    /// Limits that override `per_app`. `null` removes one.
    #[serde(default)]
    apps: BTreeMap<String, Option<u64>>,
}

fn view(limits: ScheduleLimits, schedules: u64) -> ScheduleLimitsView {
    ScheduleLimitsView {
        total: limits.total,
        per_app: limits.per_app,
        apps: limits.apps,
        schedules,
    }
}

/// Returns the limits on the number of schedules.
#[utoipa::path(get, path = "/v1/cluster/schedule-limits", operation_id = "read_schedule_limits", tag = "cluster",
    responses((status = 200, description = "The limits", body = ScheduleLimitsView)))]
pub async fn read(State(api): State<Arc<ApiState>>) -> ApiResult {
    let state = api.read_barrier(false).await?.state();
    let view = state.read(|state| {
        let mut limits = state.schedule_limits().clone();
        if state.level() < Level::OPERATIONS {
            limits.total = SCHEDULES_MAX as u64;
            limits.per_app = SCHEDULES_MAX as u64;
        }
        view(limits, state.schedule_stats().counts.live)
    });
    Ok(json(&view))
}

/// Changes the limits on the number of schedules.
///
/// A limit below the current number deletes nothing, and only prevents new schedules. Needs feature
/// level 13.
#[utoipa::path(patch, path = "/v1/cluster/schedule-limits", operation_id = "change_schedule_limits", tag = "cluster",
    responses((status = 200, description = "The new limits", body = ScheduleLimitsView)))]
pub async fn change(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Json(change): Json<ScheduleLimitsChange>,
) -> ApiResult {
    api.authorize_cluster_wide(&by)?;
    let prepare = || async {
        let cluster = api.read_barrier(false).await?;
        api.require_level(Level::OPERATIONS)?;
        let (mut limits, version, schedules) = cluster.state().read(|state| {
            let version = state
                .memo(ScheduleLimits::MEMO)
                .map_or(0, |memo| memo.version);
            (
                state.schedule_limits().clone(),
                version,
                state.schedule_stats().counts.live,
            )
        });
        limits.total = change.total.unwrap_or(limits.total);
        limits.per_app = change.per_app.unwrap_or(limits.per_app);
        for (app, limit) in &change.apps {
            NameKind::App
                .check(app)
                .map_err(|e| Problem::invalid(format!("`apps`: {e}")))?;
            match limit {
                Some(limit) => limits.apps.insert(app.clone(), *limit),
                None => limits.apps.remove(app),
            };
        }
        let text = serde_json::to_string(&limits).map_err(|_| unexpected_outcome())?;
        let write = MemoWrite::new(ScheduleLimits::MEMO, version, Some(text));
        Ok((Some(write), view(limits, schedules)))
    };
    let (index, view) = api.update_memo(OnConflict::Fail, prepare).await?;
    Ok(with_index_header(index, json(&view)))
}

impl ApiState {
    pub(super) fn schedule_headroom(
        &self,
        group: &str,
        scope: &Scope,
    ) -> Result<ScheduleHeadroom, Problem> {
        let remaining = |limit: u64, count: u64| {
            i64::try_from(limit)
                .unwrap_or(i64::MAX)
                .saturating_sub_unsigned(count)
        };
        Ok(self.cluster()?.state().read(|state| {
            let limits = state.schedule_limits();
            let stats = state.schedule_stats();
            let (of_group, total) = if state.level() < Level::OPERATIONS {
                (SCHEDULES_MAX as u64, SCHEDULES_MAX as u64)
            } else {
                (limits.of_app(group), limits.total)
            };
            let cluster = remaining(total, stats.counts.live);
            ScheduleHeadroom {
                group: remaining(of_group, stats.of_app(group)),
                cluster: (cluster <= 0 || !scope.is_isolated()).then_some(cluster),
            }
        }))
    }

    /// Returns the error for creating the schedule `id`, if a limit on their number is reached.
    pub(super) fn schedule_limit_problem(&self, id: &str) -> Result<Option<Problem>, Problem> {
        let (app, _) = split_schedule_id(id);
        let detail = self.cluster()?.state().read(|state| {
            let refusal = state.check_schedule_limits(id, true, 0)?;
            if state.level() < Level::OPERATIONS {
                return Some(refusal.to_string());
            }
            let limits = state.schedule_limits();
            let limit = if state.schedule_stats().of_app(app) >= limits.of_app(app) {
format!("{} schedules for the application {app}", limits.of_app(app))
} else {
format!("{} schedules for the cluster", limits.total)
};
            Some(format!(
                "limit of {limit} reached; delete schedules, or raise it with `horolog cluster schedule-limits`"
            ))
        });
        Ok(detail.map(|detail| Problem::new(Kind::SchedulesFull, detail)))
    }
}
