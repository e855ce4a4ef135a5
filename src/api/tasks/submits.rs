//! `POST /v1/tasks/submits`: several independent submits in one request.
//!
//! The client libraries use it for calls that happen to be concurrent. Each submit runs through the
//! handler of `POST /v1/tasks` with its own headers, so a caller cannot tell that its request was
//! shared. A batch cannot do that: its lines share their headers, and it returns no tasks.

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::io::Write as _;
use std::sync::Arc;
use utoipa::ToSchema;

use super::crud;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::replace_options::IdempotencyKey;
use crate::api::request::submitter::Submitter;
use crate::api::types::body::{self, Json};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::api::types::submission::Submission;
use crate::model::limits::SUBMITS_PER_REQUEST_MAX;
use crate::model::{By, Trace};

/// The headers of a single submit, which have no meaning for several.
const PER_SUBMIT_HEADERS: [&str; 2] = ["idempotency-key", "if-match"];

/// Independent submits.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Submits {
    submits: Vec<SingleSubmit>,
}

/// The body and headers of one `POST /v1/tasks`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SingleSubmit {
    #[schema(value_type = Submission)]
    task: Box<RawValue>,
    idempotency_key: Option<String>,
    traceparent: Option<String>,
    tracestate: Option<String>,
}

/// One result for each submit, in order.
#[derive(ToSchema)]
#[expect(dead_code, reason = "describes what `write_result` writes")]
pub struct SubmitResults {
    results: Vec<SubmitResult>,
}

/// The response that `POST /v1/tasks` would give.
#[derive(ToSchema)]
#[expect(dead_code, reason = "describes what `write_result` writes")]
pub struct SubmitResult {
    status: u16,
    /// The task's `ETag`, if the submit succeeded.
    etag: Option<String>,
    /// The task, or a problem if `status` is 400 or more.
    #[schema(value_type = Object)]
    body: (),
}

/// Runs several independent submits, each exactly as `POST /v1/tasks` would.
#[utoipa::path(post, path = "/v1/tasks/submits", operation_id = "submit_tasks", tag = "tasks",
    responses((status = 200, description = "The response to each submit", body = SubmitResults)))]
pub async fn submit_each(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    headers: HeaderMap,
    Json(Submits { submits }): Json<Submits>,
) -> ApiResult {
    // Trace headers are tolerated, because proxies and HTTP instrumentation add them.
    if let Some(name) = (PER_SUBMIT_HEADERS.iter()).find(|name| headers.contains_key(**name)) {
        let detail = format!("the {name} header applies to one task, not to several submits");
        return Err(Problem::invalid(detail));
    }
    if submits.len() > SUBMITS_PER_REQUEST_MAX {
        let detail = format!("a request can have at most {SUBMITS_PER_REQUEST_MAX} submits");
        return Err(Problem::new(Kind::TooLarge, detail));
    }
    let responses = join_all(submits.iter().map(|submit| submit.run(&api, by.clone()))).await;

    let mut json = Vec::with_capacity(responses.len() * 1_024);
    json.extend_from_slice(br#"{"results":["#);
    for (position, response) in responses.into_iter().enumerate() {
        if position > 0 {
            json.push(b',');
        }
        write_result(&mut json, response.into_response()).await?;
    }
    json.extend_from_slice(b"]}");
    Ok(([(header::CONTENT_TYPE, "application/json")], json).into_response())
}

impl SingleSubmit {
    async fn run(&self, api: &Arc<ApiState>, by: By) -> ApiResult {
        let parent = self.traceparent.as_deref();
        let key = self.idempotency_key.as_deref().map(str::as_bytes);
        let submitter = Submitter {
            by,
            trace: parent
                .and_then(|parent| Trace::read(parent, self.tracestate.as_deref().into_iter())),
            idempotency_key: IdempotencyKey::from_values(key.as_slice()),
            if_match: None,
        };
        let task = body::parse(self.task.get().as_bytes())?;
        crud::submit(State(api.clone()), submitter, Json(task)).await
    }
}

/// Writes a response as the JSON of a [`SubmitResult`].
async fn write_result(json: &mut Vec<u8>, response: Response) -> Result<(), Problem> {
    let (parts, content) = response.into_parts();
    // Writing to a `Vec` cannot fail.
    let _ = write!(json, r#"{{"status":{},"#, parts.status.as_u16());
    if let Some(Ok(etag)) = parts.headers.get(header::ETAG).map(|etag| etag.to_str()) {
        json.extend_from_slice(br#""etag":"#);
        let _ = serde_json::to_writer(&mut *json, etag);
        json.push(b',');
    }
    json.extend_from_slice(br#""body":"#);
    json.extend_from_slice(&body::read(content, usize::MAX).await?);
    json.push(b'}');
    Ok(())
}
