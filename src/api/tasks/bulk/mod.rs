//! `POST /v1/tasks/bulk`: applies one action to every task that matches a filter.
//!
//! Each request scans a bounded number of tasks. To continue, resend the body with the response's
//! `next` as `cursor`. Each task gets its own event, conditional on the version that matched; a
//! task that has changed in the meantime is read again. With `as_of`, the request is limited to the
//! tasks that a dry run has counted.

mod edit;
mod scan;
mod url_rewrite;

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;

use self::edit::TaskAction;
use self::scan::BulkScan;
use self::url_rewrite::UrlRewrite;
use super::filter::TaskFilterDto;
use super::patch::TaskPatch;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::{json, with_index_header};
use crate::api::types::body::Json;
use crate::api::types::bulk_bound::{BulkActionSchema, BulkBound};
use crate::api::types::problem::ApiResult;
use crate::model::Span;

/// An action and the tasks to apply it to.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BulkRequest {
    /// Selects the tasks; `{}` matches all of them.
    filter: TaskFilterDto,
    #[schema(value_type = BulkActionSchema)]
    action: TaskAction,
    /// If the action is `change` or `retry`: the JSON Merge Patch to apply to each task.
    #[schema(value_type = Option<TaskPatch>)]
    change: Option<Box<RawValue>>,
    /// If the action is `change` or `retry`: corrects each task's URL.
    rewrite_url: Option<UrlRewrite>,
    /// If the action is `retry`: each run of a schedule starts from that schedule's current definition.
    #[serde(default)]
    current_definition: bool,
    /// If `change` sets a due time, each task becomes due this much later than the previous one,
    /// such as `10ms`.
    #[serde(default)]
    spread: Span,
    /// Report what would happen, based on the tasks' stages, without changing anything.
    #[serde(default)]
    dry_run: bool,
    /// The `next` value of the previous response.
    cursor: Option<String>,
    /// The `as_of` value of the dry run's latest response. Tasks that it did not count are skipped.
    /// The filter, action, change and token must be those of the dry run.
    #[schema(value_type = Option<String>)]
    as_of: Option<BulkBound>,
}

/// The progress made by one bulk request.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BulkProgress {
    /// The number of tasks scanned.
    pub examined: usize,
    /// The number of tasks that matched the filter.
    pub matched: usize,
    /// The number of tasks changed, or that a dry run would change.
    pub changed: usize,
    /// The number of matching tasks that were left unchanged, by reason: the task stage that
    /// prevents the action, `newer` (not counted by the dry run), `changed` (modified concurrently),
    /// `unknown`, `invalid`, `forbidden`, `unmatched` (by `rewrite_url`) or `secrets` (it has a secret
    /// header, which `change` must set again for another host).
    pub skipped: BTreeMap<Cow<'static, str>, usize>,
    /// Resend the request with this as `cursor` to continue; null when finished.
    pub next: Option<String>,
    pub dry_run: bool,
    /// After a dry run: send this with its next page, and the last one with the real request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
    /// After a dry run: the first task that would change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<BulkExample>,
    /// Why the first of the tasks that were skipped as `invalid` cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invalid: Option<String>,
    /// Side effects of `rewrite_url`, such as tasks that leave their endpoint.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub warnings: BTreeSet<String>,
}

/// A task that a bulk action would change.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BulkExample {
    pub app: String,
    pub id: String,
    pub url: Option<String>,
    /// Its URL afterwards, if that differs.
    pub new_url: Option<String>,
}

/// Applies one action to every task that matches a filter.
#[utoipa::path(post, path = "/v1/tasks/bulk", operation_id = "bulk_tasks", tag = "tasks", responses(
    (status = 200, description = "The progress made by this request", body = BulkProgress),
    (status = 504, description = "The outcome is unknown; resend the same request"),
))]
pub async fn bulk(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Json(request): Json<BulkRequest>,
) -> ApiResult {
    let mut scan = BulkScan::new(&api, request, by)?;
    scan.run().await?;
    Ok(with_index_header(scan.index, json(&scan.progress)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::types::body;
    use crate::api::types::problem::Problem;

    fn request(text: &str) -> Result<BulkRequest, Problem> {
        body::parse(text.as_bytes())
    }

    #[test]
    fn rejects_invalid_requests() {
        let text = r#"{"filter":{"stage":"asleep"},"action":"run"}"#;
        let problem = request(text).unwrap().filter.validate().unwrap_err();
        assert_eq!(problem.status().as_u16(), 422);
        for bad in [
            r#"{"action":"run"}"#,
            r#"{"filter":{}}"#,
            r#"{"filter":{},"action":"delete"}"#,
            r#"{"filter":{"ap":"x"},"action":"run"}"#,
            r#"{"filter":{"due_from":1893456000},"action":"cancel"}"#,
        ] {
            assert!(request(bad).is_err(), "{bad}");
        }
    }
}
