//! The requests that a source makes to the node's own API. Each is retried until it has a definite
//! result, which is safe because all are idempotent.

use axum::body::{Body, Bytes};
use axum::http::{Request, header, request};
use http_body_util::BodyExt as _;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tower::ServiceExt as _;

use super::claim::{BridgeClaim, StopReason, poll_delay};
use super::error::{BridgeApiError, RecordError};
use super::imported_jobs::find_schedule;
use super::record::id::{IdentifiedRecord, RecordId};
use super::record::json::{field, raw};
use super::record::mapping::MappedRun;

use crate::api::{BatchDelimiter, RawFields};
use crate::model::limits::TASK_BYTES_MAX;

/// A request ends once its tasks have this many bytes, which keeps it far below the API's limit.
pub const REQUEST_BYTES: usize = 8 << 20;
/// Delay before retrying requests that failed transiently.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// After retrying for this long, the bridge shows the reason as its error. Longer than a failover.
const STALL_AFTER: Duration = Duration::from_secs(10);
/// Separates the tasks of a batch. Unlike a newline, it cannot occur in JSON.
const RECORD_SEPARATOR: u8 = 0x1e;

/// Whether a request succeeded, or why its record is dead-lettered.
type RecordResult = Result<(), RecordError>;

/// A submit and its result, once that is known.
struct Submit {
    body: String,
    is_upsert: bool,
    key: (String, String),
    /// Whether an older version may have submitted the record, with re-encoded JSON.
    may_be_reencoded: bool,
    result: Option<RecordResult>,
}

impl Submit {
    fn new(record: &IdentifiedRecord, fields: &RawFields) -> Submit {
        let text = |name| field::<String>(fields, name).unwrap_or_default();
        let body = String::from(Box::<str>::from(raw(fields)));
        let key = (text("app"), text("id"));
        Submit {
            result: (body.len() > TASK_BYTES_MAX).then_some(Err(RecordError::TooLarge)),
            is_upsert: text("replace") == "always",
            may_be_reencoded: record.id == RecordId::Old,
            key,
            body,
        }
    }

    fn record_response(&mut self, response: &Value) {
        self.result = definite_result(response);
        if response["status"] == 409
            && std::mem::take(&mut self.may_be_reencoded)
            && let Ok(reencoded) = serde_json::from_str::<Value>(&self.body)
        {
            // The existing task may be this record's. If so, the old encoding matches it.
            self.body = reencoded.to_string();
            self.result = None;
        }
    }
}

/// Submits tasks in order, and returns one result for each.
pub async fn submit_tasks(
    claim: &mut BridgeClaim,
    tasks: &[(&IdentifiedRecord, RawFields)],
) -> Result<Vec<RecordResult>, StopReason> {
    let mut submits: Vec<Submit> = tasks
        .iter()
        .map(|(record, fields)| Submit::new(record, fields))
        .collect();
    let mut progressed_at = Instant::now();
    while submits.iter().any(|submit| submit.result.is_none()) {
        let mut body = Vec::new();
        let mut sent = Vec::new();
        for submit in submits.iter_mut().filter(|submit| submit.result.is_none()) {
            body.extend_from_slice(submit.body.as_bytes());
            body.push(RECORD_SEPARATOR);
            sent.push(submit);
            if body.len() >= REQUEST_BYTES {
                break;
            }
        }
        let request = Request::post("/v1/tasks/batch")
            .header(header::CONTENT_TYPE, "application/x-ndjson")
            .extension(BatchDelimiter(RECORD_SEPARATOR));
        let (is_ok, response) = send(claim, request, body).await?;
        let mut lines = response.split(|byte| *byte == b'\n');
        let mut obstacle = None;
        for submit in &mut sent {
            let line = if is_ok {
                lines.next().unwrap_or_default()
            } else {
                &response
            };
            let line: Value = serde_json::from_slice(line).unwrap_or_default();
            // An error for the whole request says nothing about a single record.
            if is_ok {
                submit.record_response(&line);
            }
            if submit.result.is_none() && line["status"] != 409 {
                obstacle.get_or_insert(line);
            }
        }
        repeat_dependent_submits(&mut sent);
        if sent.first().is_some_and(|first| first.result.is_some()) {
            progressed_at = Instant::now();
        }
        if let Some(problem) = obstacle {
            back_off(claim, progressed_at, &problem).await?;
        }
    }
    Ok(submits
        .into_iter()
        .filter_map(|submit| submit.result)
        .collect())
}

/// Discards the results that an earlier, unresolved submit could change: a rejection, which may be
/// for a missing group, and an upsert, which a retry of the earlier submit would overwrite.
fn repeat_dependent_submits(submits: &mut [&mut Submit]) {
    let mut unresolved = BTreeSet::new();
    for submit in submits {
        match &submit.result {
            None => drop(unresolved.insert(submit.key.clone())),
            Some(Err(_)) if !unresolved.is_empty() => submit.result = None,
            Some(_) if submit.is_upsert && unresolved.contains(&submit.key) => submit.result = None,
            Some(_) => {}
        }
    }
}

/// Starts a manual run of the job that a record names.
pub async fn run_job(
    claim: &mut BridgeClaim,
    record: &IdentifiedRecord,
    run: &MappedRun,
) -> Result<RecordResult, StopReason> {
    claim.context.cluster.barrier().await?;
    let id = match find_schedule(&claim.context.cluster, &run.job)? {
        Ok(id) => id,
        Err(error) => return Ok(Err(error)),
    };
    // An old list message has no identity: two equal messages ask for two runs.
    let key = if record.id == RecordId::Old && record.data.offset.0.is_empty() {
        format!("{:x}", rand::random::<u128>())
    } else {
        blake3::hash(record.identity().as_bytes()).to_string()
    };
    let mut params = run.params.as_ref().filter(|_| claim.has_new_ids);
    let started = Instant::now();
    loop {
        let request =
            Request::post(format!("/v1/schedules/{id}/run")).header("idempotency-key", &key);
        let body = params.map(|params| format!(r#"{{"params":{params}}}"#));
        let (is_ok, response) = send(claim, request, body.unwrap_or_default().into()).await?;
        if is_ok {
            return Ok(Ok(()));
        }
        let problem: Value = serde_json::from_slice(&response).unwrap_or_default();
        let takes_no_params = problem["detail"]
            .as_str()
            .is_some_and(|detail| detail.contains("takes no parameters"));
        if takes_no_params && params.take().is_some() {
            continue;
        }
        match definite_result(&problem) {
            Some(result) => return Ok(result),
            None => back_off(claim, started, &problem).await?,
        }
    }
}

/// Returns `None` if the request failed transiently or its outcome is unknown.
fn definite_result(response: &Value) -> Option<RecordResult> {
    match response["status"].as_u64()? {
        200 | 201 => Some(Ok(())),
        429 | 500.. => None,
        _ => Some(Err(rejection(response))),
    }
}

fn rejection(problem: &Value) -> RecordError {
    let field = |name: &str| problem[name].as_str().unwrap_or_default().to_owned();
    RecordError::Rejected {
        title: field("title"),
        detail: field("detail"),
    }
}

/// Waits before a retry, and shows `problem` as the bridge's error if it persists.
async fn back_off(
    claim: &mut BridgeClaim,
    since: Instant,
    problem: &Value,
) -> Result<(), StopReason> {
    const PREFIX: &str = "the cluster does not accept the next record";
    // Details such as a retry delay keep changing, and each change would be a write to the log.
    let is_shown = claim
        .status
        .error
        .as_ref()
        .is_some_and(|error| error.starts_with(PREFIX));
    if since.elapsed() >= STALL_AFTER && !is_shown {
        claim
            .report_error(format!("{PREFIX}: {}", rejection(problem)))
            .await?;
    }
    poll_delay(RETRY_DELAY).await;
    Ok(())
}

/// Sends a request to the in-process API. Returns whether it succeeded, and the response body.
async fn send(
    claim: &BridgeClaim,
    request: request::Builder,
    body: Vec<u8>,
) -> Result<(bool, Bytes), BridgeApiError> {
    let request = request.body(Body::from(body))?;
    let Ok(response) = claim.context.api.clone().oneshot(request).await;
    let is_ok = response.status().is_success();
    Ok((is_ok, response.into_body().collect().await?.to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn results_that_depend_on_an_unresolved_submit_are_discarded() {
        let record = IdentifiedRecord::named(Default::default());
        let submit = |(id, replace, status): (&str, &str, u16)| {
            let fields = json!({ "app": "shop", "id": id, "replace": replace }).to_string();
            let mut submit = Submit::new(&record, &serde_json::from_str(&fields).unwrap());
            submit.record_response(&json!({ "status": status }));
            submit
        };
        let mut submits = [
            ("c", "", 422),
            ("a", "always", 201),
            ("a", "always", 429),
            ("b", "always", 201),
            ("a", "final", 201),
            ("a", "always", 200),
            ("d", "", 422),
        ]
        .map(submit);
        repeat_dependent_submits(&mut submits.each_mut());
        let is_resolved = submits.map(|submit| submit.result.is_some());
        assert_eq!(is_resolved, [true, true, false, true, true, false, false]);
    }
}
