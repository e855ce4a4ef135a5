//! Submits tasks from the program that embeds a node.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tower::ServiceExt as _;

use super::new_id;

/// The principal that these submits are attributed to.
pub(super) const EMBEDDED_ACTOR: &str = "embedded";
/// How long a submit is retried. Longer than a leader election.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Submits tasks to an embedded node, without a network connection or a token.
///
/// [`Node::client`](super::Node::client) returns one. It is cheap to clone, and does not keep
/// the node alive.
#[derive(Clone, Debug)]
pub struct LocalClient {
    api: Weak<Router>,
}

/// A task that the cluster has stored.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Submitted {
    /// The task's id: its own, or a generated one.
    pub id: String,
    /// False if the task already existed with the same content, or `replace` has updated it.
    pub is_new: bool,
}

/// Why a submit failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The task is invalid, or conflicts with an existing one. `status` is that of the HTTP API.
    #[error("{detail}")]
    #[non_exhaustive]
    Rejected { status: u16, detail: String },
    /// The cluster is overloaded or has no leader, or the node has stopped. Nothing has changed.
    #[error("{0}")]
    Unavailable(String),
    /// The task may have been stored. Submit it again with this id.
    #[error("the task {id} may have been submitted: {detail}")]
    #[non_exhaustive]
    Unknown { id: String, detail: String },
}

/// The fields of a task or problem that a submit reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ResponseBody {
    detail: String,
    retry_after: Option<u64>,
}

impl LocalClient {
    pub(super) fn new(api: &Arc<Router>) -> LocalClient {
        let api = Arc::downgrade(api);
        LocalClient { api }
    }

    /// Submits a task, which serialises to the body of `POST /v1/tasks`, and returns once it is
    /// durable. Retries for 15 seconds while the cluster is unavailable, without creating the task
    /// twice.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub async fn submit<T: Serialize + ?Sized>(&self, task: &T) -> Result<Submitted, SubmitError> {
        let (id, body) = encode(task).map_err(|error| SubmitError::Rejected {
            status: 422,
            detail: format!("the task must be a JSON object with a string as its `id`: {error}"),
        })?;
        let key = new_id();
        let deadline = Instant::now() + SUBMIT_TIMEOUT;
        let mut may_have_effect = false;
        let detail = loop {
            let Some(api) = self.api.upgrade() else {
                break "the node has stopped".to_owned();
            };
            let response = timeout_at(deadline, post(&api, &key, body.clone())).await;
            drop(api);
            let Ok(Some((status, response))) = response else {
                may_have_effect = true;
                break "the cluster did not respond".to_owned();
            };
            let detail = response.detail;
            match status {
                200 | 201 => {
                    let is_new = status == 201;
                    return Ok(Submitted { id, is_new });
                }
                429 | 503 => {}
                500.. => may_have_effect = true,
                _ => return Err(SubmitError::Rejected { status, detail }),
            }
            let delay = (response.retry_after).map_or(RETRY_INTERVAL, Duration::from_secs);
            if Instant::now() + delay >= deadline {
                break detail;
            }
            #[allow(clippy::disallowed_methods)] // A backoff has no condition to wait for.
            sleep(delay).await;
        };
        if may_have_effect {
            return Err(SubmitError::Unknown { id, detail });
        }
        Err(SubmitError::Unavailable(detail))
    }
}

/// Returns the task's id and its JSON. A missing id is generated, so that a retry repeats it.
fn encode<T: Serialize + ?Sized>(task: &T) -> serde_json::Result<(String, Bytes)> {
    let mut fields: BTreeMap<String, Box<RawValue>> =
        serde_json::from_str(&serde_json::to_string(task)?)?;
    let own_id = fields.get("id").map_or("null", |id| id.get());
    let id = serde_json::from_str::<Option<String>>(own_id)?;
    let id = id.unwrap_or_else(new_id);
    fields.insert("id".to_owned(), to_raw_value(&id)?);
    Ok((id, serde_json::to_vec(&fields)?.into()))
}

async fn post(api: &Router, key: &str, body: Bytes) -> Option<(u16, ResponseBody)> {
    let request = Request::post("/v1/tasks")
        .header(header::CONTENT_TYPE, "application/json")
        .header("idempotency-key", key)
        .body(Body::from(body));
    let response = api.clone().oneshot(request.ok()?).await.ok()?;
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), usize::MAX).await.ok()?;
    Some((status, serde_json::from_slice(&body).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::{HeaderMap, StatusCode};
    use serde_json::{Value, json};
    use std::sync::Mutex;

    /// Submits to an API that responds with `statuses` in turn, and repeats the last one. The
    /// status 0 stands for no response. Returns the result and the number of tries.
    async fn submit(statuses: &'static [u16]) -> (Result<Submitted, SubmitError>, usize) {
        let tries = Arc::new(Mutex::new(Vec::new()));
        let seen = tries.clone();
        let respond = move |headers: HeaderMap, body: Bytes| {
            let mut seen = seen.lock().unwrap();
            let status = statuses[seen.len().min(statuses.len() - 1)];
            seen.push((headers["idempotency-key"].clone(), body));
            async move {
                match StatusCode::from_u16(status) {
                    Ok(status) => (status, r#"{"detail":"no leader"}"#),
                    Err(_) => std::future::pending().await,
                }
            }
        };
        let api = Arc::new(Router::new().fallback(respond));
        let task = json!({ "app": "shop" });
        let result = LocalClient::new(&api).submit(&task).await;

        let tries = tries.lock().unwrap();
        assert!(tries.iter().all(|each| *each == tries[0]), "{tries:?}");
        if let Ok(Submitted { id, .. }) | Err(SubmitError::Unknown { id, .. }) = &result {
            let sent: Value = serde_json::from_slice(&tries[0].1).unwrap();
            assert_eq!(sent["id"], **id);
        }
        (result, tries.len())
    }

    #[tokio::test(start_paused = true)]
    async fn retries_repeat_the_id_and_the_idempotency_key() {
        let (result, tries) = submit(&[503, 429, 504, 200]).await;
        assert!(!result.unwrap().is_new);
        assert_eq!(tries, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn submit_is_unavailable_only_if_no_try_may_have_had_an_effect() {
        let start = Instant::now();
        let (result, _) = submit(&[503]).await;
        assert!(matches!(result, Err(SubmitError::Unavailable(why)) if why == "no leader"));
        assert!(start.elapsed() + RETRY_INTERVAL >= SUBMIT_TIMEOUT);

        for statuses in [&[504, 503], &[503, 0]] {
            let (result, _) = submit(statuses).await;
            let is_unknown = matches!(result, Err(SubmitError::Unknown { .. }));
            assert!(is_unknown, "{statuses:?}: {result:?}");
        }
    }
}
