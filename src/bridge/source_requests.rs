//! The requests that a source makes to the node's own API. All are idempotent, so one without a
//! definite result can be sent again.

use axum::body::{Body, Bytes};
use axum::http::{Request, header, request};
use http_body_util::BodyExt as _;
use serde_json::Value;
use std::collections::BTreeMap;
use tower::ServiceExt as _;
use xxhash_rust::xxh3::xxh3_64;

use super::claim::{BridgeClaim, StopReason};
use super::error::{BridgeApiError, RecordError};
use super::imported_jobs::find_schedule;
use super::record::id::{IdentifiedRecord, RecordId};
use super::record::json::{field, raw};
use super::record::mapping::MappedRun;
use crate::api::record_batch::{Predecessors, RecordBatch, RecordLine, RecordOrder};
use crate::api::{CHUNK_LINES, RawFields};
use crate::model::encode;
use crate::model::limits::TASK_BYTES_MAX;

/// A request ends once its tasks have this many bytes, which keeps it far below the API's limit.
pub const REQUEST_BYTES: usize = 8 << 20;

/// A record that has been read, and has no result yet.
pub struct WaitingRecord {
    pub record: IdentifiedRecord,
    pub request: RecordRequest,
    /// Whether the request may have taken effect: before a restart, or without a response.
    pub may_have_effect: bool,
    /// A number that is consecutive for consecutive records of a partition.
    pub ordinal: u64,
}

/// What a record asks for.
pub struct RecordRequest {
    pub order: RecordOrder,
    action: Action,
}

enum Action {
    Submit(Submit),
    Run(MappedRun),
}

struct Submit {
    body: String,
    /// The value of `replace`.
    replace: Option<String>,
    idempotency_key: Option<String>,
    /// Whether an older version may have submitted the record, with re-encoded JSON.
    may_be_reencoded: bool,
}

/// The result of a request. A string says why the request must be sent again.
pub enum Reply {
    Created,
    Accepted,
    Rejected(RecordError),
    /// The request was changed after a conflict, and must be sent again.
    Amended,
    /// The request would create a task, so it has never taken effect.
    QueueFull(String),
    /// This try had no effect.
    Unavailable(String),
    Unknown(String),
}

impl RecordRequest {
    /// `keys_final` is whether `"replace": "final"` gets an idempotency key, as `always` does.
    pub fn submit(
        record: &IdentifiedRecord,
        fields: &RawFields,
        keys_final: bool,
    ) -> Result<RecordRequest, RecordError> {
        let body = String::from(Box::<str>::from(raw(fields)));
        if body.len() > TASK_BYTES_MAX {
            return Err(RecordError::TooLarge);
        }
        let text = |name| field::<String>(fields, name);
        let app = text("app");
        let target: RawFields = field(fields, "target").unwrap_or_default();
        let lane = ["queue", "key"].map(|name| field::<String>(&target, name));
        let task = |id: String| xxh3_64(&encode(&("task", &app, id)));
        let order = RecordOrder {
            lane: xxh3_64(&encode(&("lane", &app, lane))),
            task: task(text("id").unwrap_or_default()),
            group: text("part_of").map(task),
        };
        let replace = text("replace");
        let has_key = (replace.as_deref()).is_some_and(|policy| policy == "always" || keys_final);
        let action = Action::Submit(Submit {
            body,
            replace,
            idempotency_key: has_key.then(|| record.idempotency_key()),
            may_be_reencoded: record.id == RecordId::Old,
        });
        Ok(RecordRequest { order, action })
    }

    pub fn run(run: MappedRun) -> RecordRequest {
        let job = xxh3_64(run.job.as_bytes());
        let order = RecordOrder {
            lane: job,
            task: job,
            group: None,
        };
        let action = Action::Run(run);
        RecordRequest { order, action }
    }

    pub fn replaces(&self) -> bool {
        matches!(&self.action, Action::Submit(submit) if submit.replace.is_some())
    }

    /// Changes a submit that met a conflict, if the existing task may still be this record's.
    fn amend(&mut self) -> bool {
        let Action::Submit(submit) = &mut self.action else {
            return false;
        };
        // Only without a key does `final` take an unfinished task with equal content for a repeat.
        if submit.replace.as_deref() == Some("final") && submit.idempotency_key.take().is_some() {
            return true;
        }
        if std::mem::take(&mut submit.may_be_reencoded)
            && let Ok(reencoded) = serde_json::from_str::<Value>(&submit.body)
        {
            submit.body = reencoded.to_string();
            return true;
        }
        false
    }
}

impl Reply {
    fn of(response: &Value) -> Reply {
        let text = |name: &str| response[name].as_str().unwrap_or_default().to_owned();
        let error = || RecordError::Rejected {
            title: text("title"),
            detail: text("detail"),
        };
        match response["status"].as_u64() {
            Some(201) => Reply::Created,
            Some(200) => Reply::Accepted,
            Some(429) if text("detail").ends_with("limit of waiting tasks") => {
                Reply::QueueFull(error().to_string())
            }
            Some(429 | 503) => Reply::Unavailable(error().to_string()),
            Some(500..) | None => Reply::Unknown(error().to_string()),
            Some(_) => Reply::Rejected(error()),
        }
    }

    fn is_final(&self) -> bool {
        matches!(self, Reply::Created | Reply::Accepted | Reply::Rejected(_))
    }
}

/// Sends the requests of the records with the indices `ready`, in order. A record gets no reply if
/// it has to stay behind an earlier one.
pub async fn send_all(
    claim: &BridgeClaim,
    records: &mut [WaitingRecord],
    ready: Vec<usize>,
) -> Result<BTreeMap<usize, Reply>, StopReason> {
    let mut replies = BTreeMap::new();
    let mut unfinished = Predecessors::default();
    let mut ready = ready.into_iter();
    while ready.len() > 0 {
        let mut sent = Vec::new();
        let mut lines = Vec::new();
        let mut body = Vec::new();
        for index in ready.by_ref() {
            let WaitingRecord {
                record, request, ..
            } = &records[index];
            let order = request.order;
            match &request.action {
                _ if unfinished.precede(order) => unfinished.insert(order),
                Action::Run(run) => {
                    let reply = run_job(claim, record, run).await?;
                    if !reply.is_final() {
                        unfinished.insert(order);
                    }
                    replies.insert(index, reply);
                }
                Action::Submit(submit) => {
                    sent.push(index);
                    lines.push(RecordLine {
                        order,
                        idempotency_key: submit.idempotency_key.clone(),
                    });
                    body.extend_from_slice(submit.body.as_bytes());
                    body.push(RecordBatch::DELIMITER);
                }
            }
            // The chunks of a larger batch could overtake each other.
            if sent.len() == CHUNK_LINES || body.len() >= REQUEST_BYTES {
                break;
            }
        }
        for (index, response) in sent.into_iter().zip(submit(claim, lines, body).await?) {
            let request = &mut records[index].request;
            let reply = match Reply::of(&response) {
                // Such a rejection may be for a group that does not exist yet.
                Reply::Rejected(_) if unfinished.precede(request.order) => None,
                Reply::Rejected(_) if response["status"] == 409 && request.amend() => {
                    Some(Reply::Amended)
                }
                reply => Some(reply),
            };
            if !reply.as_ref().is_some_and(Reply::is_final) {
                unfinished.insert(request.order);
            }
            replies.extend(reply.map(|reply| (index, reply)));
        }
    }
    Ok(replies)
}

/// Submits one batch, and returns the response to each line.
async fn submit(
    claim: &BridgeClaim,
    lines: Vec<RecordLine>,
    body: Vec<u8>,
) -> Result<Vec<Value>, BridgeApiError> {
    let count = lines.len();
    if count == 0 {
        return Ok(Vec::new());
    }
    let request = Request::post("/v1/tasks/batch")
        .header(header::CONTENT_TYPE, "application/x-ndjson")
        .extension(RecordBatch(lines.into()));
    let (is_ok, response) = send(claim, request, body).await?;
    let parse = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap_or_default();
    if !is_ok {
        // An error for the whole request says nothing about a single record.
        let mut problem = parse(&response);
        if let Some(status) = problem.get_mut("status") {
            *status = 503.into();
        }
        return Ok(vec![problem; count]);
    }
    let mut lines = response.split(|byte| *byte == b'\n');
    let next = |_| parse(lines.next().unwrap_or_default());
    Ok((0..count).map(next).collect())
}

/// Starts a manual run of the job that a record names.
async fn run_job(
    claim: &BridgeClaim,
    record: &IdentifiedRecord,
    run: &MappedRun,
) -> Result<Reply, StopReason> {
    claim.context.cluster.barrier().await?;
    let id = match find_schedule(&claim.context.cluster, &run.job)? {
        Ok(id) => id,
        Err(error) => return Ok(Reply::Rejected(error)),
    };
    let key = record.idempotency_key();
    let mut params = run.params.as_ref().filter(|_| claim.has_new_ids);
    loop {
        let request =
            Request::post(format!("/v1/schedules/{id}/run")).header("idempotency-key", &key);
        let body = params.map(|params| format!(r#"{{"params":{params}}}"#));
        let (is_ok, response) = send(claim, request, body.unwrap_or_default().into()).await?;
        if is_ok {
            return Ok(Reply::Accepted);
        }
        let problem: Value = serde_json::from_slice(&response).unwrap_or_default();
        let takes_no_params = problem["detail"]
            .as_str()
            .is_some_and(|detail| detail.contains("takes no parameters"));
        if !takes_no_params || params.take().is_none() {
            return Ok(Reply::of(&problem));
        }
    }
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
