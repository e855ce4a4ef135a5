//! The source loop: turns records from an external system into tasks, at least once.
//!
//! Each batch of records is first submitted as tasks, then its offsets are saved in the Raft log,
//! and only then is it acknowledged to the external system. Submits are idempotent, so repeating a
//! batch after a crash creates no duplicate tasks.

use axum::body::{Body, Bytes};
use axum::http::{Request, header};
use http_body_util::BodyExt as _;
use serde_json::Value;
use std::time::Duration;
use tower::ServiceExt as _;

use super::error::{ApiError, BridgeError, RecordError};
use super::node_services::BridgeContext;
use super::ownership_and_offsets::{BridgeClaim, StopReason, poll_delay};
use super::record_to_task::{RecordAction, Records, SourceRecord};

/// Header with the id of the cluster that wrote a record. A source skips its own cluster's records.
pub const CLUSTER_ID_HEADER: &str = "horolog-cluster";
/// Delay before retrying requests that failed transiently.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// An external system whose records become tasks.
pub trait Source: Send {
    type Error: Into<BridgeError> + Send;

    /// Waits for the next non-empty batch of records.
    fn next(&mut self) -> impl Future<Output = Result<Vec<SourceRecord>, Self::Error>> + Send;
    /// Dead-letters an invalid record, unchanged and with the reason.
    fn reject(
        &mut self,
        record: &SourceRecord,
        reason: &str,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
    /// Acknowledges records to the external system. Called after their tasks and offsets are in the
    /// Raft log.
    fn commit(
        &mut self,
        records: &[SourceRecord],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
    /// Returns the number of unread records, if known.
    fn lag(&self) -> Option<u64>;
}

/// Consumes records until another node takes over or an error occurs.
pub async fn run(
    claim: &mut BridgeClaim,
    source: &mut impl Source,
    mapping: &Records,
) -> Result<(), StopReason> {
    let cluster_id = format!("{:032x}", claim.context.cluster.id());
    loop {
        let batch = source.next().await?;
        let is_own = |record: &SourceRecord| {
            let mut headers = record.headers.iter();
            headers
                .any(|(name, value)| name == CLUSTER_ID_HEADER && *value == cluster_id.as_bytes())
        };
        let read = |record| mapping.action(record, &claim.context.compat);
        let read: Vec<(&SourceRecord, Result<RecordAction, RecordError>)> = batch
            .iter()
            .filter(|record| !is_own(record))
            .map(|record| (record, read(record)))
            .filter(|(_, read)| !matches!(read, Ok(RecordAction::Skip)))
            .collect();
        let mut results = submit(&claim.context, &read).await?.into_iter();
        for (record, read) in read {
            let rejection = match read {
                Ok(RecordAction::Submit(_)) => results.next().flatten(),
                Ok(RecordAction::Run(schedule)) => run_now(&claim.context, &schedule).await?,
                Ok(RecordAction::Skip) => None,
                Err(reason) => Some(reason),
            };
            match rejection {
                None => claim.status.passed += 1,
                Some(reason) => {
                    tracing::warn!(
                        bridge = claim.name,
                        record = record.name,
                        "record dead-lettered: {reason}"
                    );
                    source.reject(record, &reason.to_string()).await?;
                    claim.status.rejected += 1;
                }
            }
        }
        let offsets = batch.iter().map(|record| record.offset.clone());
        let offsets = offsets.filter(|(name, _)| !name.is_empty());
        claim.status.places.extend(offsets);
        claim.status.lag = source.lag();
        claim.status.error = None;
        claim.save_status().await?;
        source.commit(&batch).await?;
    }
}

/// Submits the parsed records, retrying until each has a definite result: `None` for success, or
/// the reason for its rejection.
async fn submit(
    context: &BridgeContext,
    read: &[(&SourceRecord, Result<RecordAction, RecordError>)],
) -> Result<Vec<Option<RecordError>>, ApiError> {
    let submits = read.iter().filter_map(|(_, read)| match read {
        Ok(RecordAction::Submit(submit)) => Some(submit),
        _ => None,
    });
    let submits: Vec<&Value> = submits.collect();
    let mut results: Vec<Option<Option<RecordError>>> = submits.iter().map(|_| None).collect();
    loop {
        let pending: Vec<usize> = (0..submits.len())
            .filter(|n| results[*n].is_none())
            .collect();
        if pending.is_empty() {
            return Ok(results.into_iter().flatten().collect());
        }
        let lines: String = pending
            .iter()
            .map(|n| format!("{}\n", submits[*n]))
            .collect();
        let body = post(context, "/v1/tasks/batch", lines).await?;
        let lines = body.split(|byte| *byte == b'\n');
        for (n, line) in pending.into_iter().zip(lines) {
            let response: Value = serde_json::from_slice(line).unwrap_or_default();
            results[n] = match response["status"].as_u64() {
                Some(200 | 201) => Some(None),
                // The submit failed or its outcome is unknown. Retrying is safe, because submits
                // are idempotent.
                None | Some(429 | 500..) => None,
                Some(_) => Some(Some(rejection(&response))),
            };
        }
        if results.iter().any(Option::is_none) {
            repeat_later_upserts(&submits, &mut results);
            poll_delay(RETRY_DELAY).await;
        }
    }
}

/// Discards the result of each `"replace": "always"` that follows an unresolved submit for the same
/// task. Retrying only the earlier submit could overwrite the newer content.
fn repeat_later_upserts<T>(submits: &[&Value], results: &mut [Option<T>]) {
    let mut unresolved = std::collections::BTreeSet::new();
    for (submit, result) in submits.iter().zip(results) {
        let key = (submit["app"].as_str(), submit["id"].as_str());
        if result.is_none() {
            unresolved.insert(key);
        } else if submit["replace"] == "always" && unresolved.contains(&key) {
            *result = None;
        }
    }
}

/// Starts a manual run of a schedule. Returns the reason if it is rejected.
async fn run_now(context: &BridgeContext, schedule: &str) -> Result<Option<RecordError>, ApiError> {
    loop {
        let path = format!("/v1/schedules/{schedule}/run");
        let response = post(context, &path, String::new()).await?;
        let response: Value = serde_json::from_slice(&response).unwrap_or_default();
        match response["status"].as_u64() {
            None => return Ok(None),
            Some(429 | 500..) => poll_delay(RETRY_DELAY).await,
            Some(_) => return Ok(Some(rejection(&response))),
        }
    }
}

fn rejection(problem: &Value) -> RecordError {
    let field = |name: &str| problem[name].as_str().unwrap_or_default().to_owned();
    RecordError::Rejected {
        title: field("title"),
        detail: field("detail"),
    }
}

/// Sends a POST request to the in-process API and returns the response body.
async fn post(context: &BridgeContext, path: &str, body: String) -> Result<Bytes, ApiError> {
    let request = Request::post(path)
        .header(header::CONTENT_TYPE, "application/x-ndjson")
        .body(Body::from(body))?;
    let Ok(response) = context.api.clone().oneshot(request).await;
    Ok(response.into_body().collect().await?.to_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn upserts_after_an_unresolved_one_are_repeated() {
        let submit = |id, replace| json!({ "app": "shop", "id": id, "replace": replace });
        let (a, b) = (submit("a", "always"), submit("b", "always"));
        let other = submit("a", "final");
        let mut results = [Some(()), None, Some(()), Some(()), Some(())];
        repeat_later_upserts(&[&a, &a, &b, &other, &a], &mut results);
        assert_eq!(results, [Some(()), None, Some(()), Some(()), None]);
    }
}
