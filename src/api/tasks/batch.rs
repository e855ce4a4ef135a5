//! `POST /v1/tasks/batch`: streams tasks in as NDJSON, and streams one result line per task back in
//! the same order.
//!
//! Lines are grouped into chunks, and several chunks are proposed concurrently, so that a single
//! client can fill the pipeline. Results are buffered up to a limit, so that a client that sends
//! everything before it reads does not deadlock.
//!
//! Concurrent proposals can overtake each other. Chunks with `"replace": "always"` are therefore
//! proposed one at a time, so that the last line for an id wins.

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use hyper::body::Body as _;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::io::Write as _;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

use super::line_reader::{LineItem, LineReader, too_large};
use super::record_batch::{Predecessors, RecordBatch};
use crate::api::request::ApiState;
use crate::api::request::auth::revocation::Grant;
use crate::api::request::first_level;
use crate::api::request::outcome::into_outcome;
use crate::api::request::propose::{PreparedSubmit, unexpected_outcome};
use crate::api::request::replace_options::{IdempotencyKey, explain_conflict};
use crate::api::request::submitter::Submitter;
use crate::api::types::body;
use crate::api::types::problem::ProblemView;
use crate::api::types::problem::{ApiResult, Problem};
use crate::api::types::submission::{ReplacePolicy, Submission};
use crate::model::limits::BATCH_BODY_BYTES_MAX;
use crate::model::{Key, Outcome, without_comma};
use crate::raft::Busy;

/// Maximum number of lines proposed together.
pub const CHUNK_LINES: usize = 500;
/// Maximum number of chunks that one request proposes concurrently.
const CHUNKS_IN_FLIGHT: usize = 4;
/// Maximum number of result chunks buffered until the client reads them.
const MAX_BUFFERED_CHUNKS: usize = 256;

/// The response line for a task in the batch that was submitted successfully. A task that failed
/// gets an error object instead.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct BatchLine {
    /// 201 if the task is new; 200 if it already existed with the same content, or `replace` has
    /// updated it.
    pub status: u16,
    pub id: String,
    pub index: u64,
}

/// A line of a batch response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum BatchResult {
    // This variant must come first: serde tries the variants in order, and an error object can have
    // all the fields of a `BatchLine`.
    Rejected(Box<ProblemView<'static>>),
    Accepted(BatchLine),
}

/// A parsed and validated line, or its error.
type ParsedLine = Result<PreparedSubmit, Problem>;

/// Submits many tasks, one per line.
#[utoipa::path(post, path = "/v1/tasks/batch", tag = "tasks",
    params(("idempotency-key" = Option<String>, Header, description = "For lines with `replace`, tells a retried batch from new work")),
    request_body(content = Submission, content_type = "application/x-ndjson",
        description = "One task per line, up to 1 MiB per line and 64 MiB in total"),
    responses((status = 200, description = "A `BatchLine` or a problem for each line, in order",
        body = BatchLine, content_type = "application/x-ndjson")))]
pub async fn batch(
    State(api): State<Arc<ApiState>>,
    submitter: Submitter,
    grant: Option<Extension<Arc<Grant>>>,
    records: Option<Extension<RecordBatch>>,
    headers: HeaderMap,
    mut body: Body,
) -> ApiResult {
    if let Err(problem) = body::check_media_type(&headers, body::NDJSON) {
        body::drain(&mut body).await;
        return Err(problem);
    }
    if submitter.if_match.is_some() {
        body::drain(&mut body).await;
        return Err(Problem::invalid(
            "the If-Match header applies to one task, not to a batch",
        ));
    }
    if body.size_hint().lower() > BATCH_BODY_BYTES_MAX as u64 {
        body::drain(&mut body).await;
        return Err(too_large());
    }
    let (sender, receiver) = mpsc::channel(MAX_BUFFERED_CHUNKS);
    let grant = grant.map(|Extension(grant)| grant);
    let records = records.map(|Extension(records)| records);
    let delimiter = records.as_ref().map_or(b'\n', |_| RecordBatch::DELIMITER);
    let lines = LineReader::new(body).delimited_by(delimiter);
    let processing = process(api, submitter, grant, records, lines, sender);
    let processing = first_level::scope(first_level::is_in_early_request(), processing);
    let processing = AbortOnDropHandle::new(tokio::spawn(processing));
    let results = futures::stream::unfold(
        (receiver, processing),
        |(mut receiver, processing)| async move {
            let output = receiver.recv().await?;
            Some((Ok::<_, Infallible>(output), (receiver, processing)))
        },
    );
    let media = [(header::CONTENT_TYPE, body::NDJSON.0)];
    Ok((media, Body::from_stream(results)).into_response())
}

/// Reads lines, proposes them and sends the results, until the body ends or the client disconnects.
async fn process(
    api: Arc<ApiState>,
    submitter: Submitter,
    grant: Option<Arc<Grant>>,
    records: Option<RecordBatch>,
    lines: LineReader,
    sender: mpsc::Sender<Bytes>,
) {
    let chunks =
        chunks(&api, submitter, records, lines).then(move |chunk| authorize(grant.clone(), chunk));
    let upsert_turn = Semaphore::new(1);
    let mut results = pin!(
        chunks
            .map(|chunk| propose_chunk(&api, chunk, &upsert_turn))
            .buffered(CHUNKS_IN_FLIGHT)
    );
    while let Some(output) = results.next().await {
        if sender.send(output).await.is_err() {
            return;
        }
    }
}

/// Fails every task in a chunk of the batch if the caller's credential has been revoked. Revocation
/// is normally detected while the response body is sent, but that does not happen while the client
/// keeps uploading without reading.
async fn authorize(grant: Option<Arc<Grant>>, chunk: Vec<ParsedLine>) -> Vec<ParsedLine> {
    if let Some(grant) = grant
        && let Err(problem) = grant.confirm().await
    {
        let reject = |line: ParsedLine| Err(problem.clone().with_task(&line?.key));
        return chunk.into_iter().map(reject).collect();
    }
    chunk
}

/// Groups lines into chunks: full ones under load, and smaller ones when the client pauses.
fn chunks(
    api: &Arc<ApiState>,
    submitter: Submitter,
    records: Option<RecordBatch>,
    lines: LineReader,
) -> impl Stream<Item = Vec<ParsedLine>> {
    let api = Arc::clone(api);
    let submitter = Arc::new(submitter);
    futures::stream::unfold((lines, 0_u64), move |(mut lines, mut number)| {
        let api = Arc::clone(&api);
        let submitter = Arc::clone(&submitter);
        let records = records.clone();
        async move {
            let mut chunk = Vec::new();
            let mut refused = Predecessors::default();
            while chunk.len() < CHUNK_LINES {
                let parsed = match lines.next(chunk.is_empty()).await {
                    LineItem::Line(line) => {
                        let parse = |key| parse_line(&api, &submitter, &line, key);
                        match records.as_ref().and_then(|all| all.0.get(number as usize)) {
                            Some(record) => record.admit_in_order(&mut refused, parse),
                            None => parse(submitter.idempotency_key.for_line(number)),
                        }
                    }
                    LineItem::Invalid(problem) => Err(problem),
                    LineItem::Pending | LineItem::End => break,
                };
                chunk.push(parsed);
                number += 1;
            }
            (!chunk.is_empty()).then_some((chunk, (lines, number)))
        }
    })
}

fn parse_line(
    api: &ApiState,
    submitter: &Submitter,
    line: &[u8],
    key: IdempotencyKey,
) -> ParsedLine {
    let submission: Submission = body::parse(without_comma(line))?;
    let prepared = api.prepare_submit(submission, submitter, key)?;
    match (api.admit(&prepared.event)).and_then(|()| api.authorize(&prepared.event)) {
        Ok(()) => Ok(prepared),
        Err(problem) => Err(problem.with_task(&prepared.key)),
    }
}

/// Proposes one chunk and returns its results as NDJSON.
async fn propose_chunk(api: &ApiState, chunk: Vec<ParsedLine>, upsert_turn: &Semaphore) -> Bytes {
    let is_upsert = |line: &PreparedSubmit| line.replace == Some(ReplacePolicy::Always);
    // Chunks are first polled in order, and the semaphore is fair.
    let _turn = if chunk.iter().flatten().any(is_upsert) {
        upsert_turn.acquire().await.ok()
    } else {
        None
    };
    let mut events = Vec::with_capacity(chunk.len());
    let mut keyed = |line: PreparedSubmit| {
        events.push(line.event);
        (line.key, line.replace)
    };
    let chunk: Vec<_> = chunk.into_iter().map(|line| line.map(&mut keyed)).collect();
    let results = match api.cluster() {
        _ if events.is_empty() => Ok(Vec::new()),
        Ok(cluster) => Ok(cluster.submit_all(events).await),
        Err(problem) => Err(problem),
    };
    let (mut results, unavailable) = match results {
        Ok(results) => (results.into_iter(), None),
        Err(problem) => (Vec::new().into_iter(), Some(problem)),
    };
    let mut out = Vec::with_capacity(chunk.len() * 96);
    for line in chunk {
        let written = line.and_then(|(key, replace)| {
            let outcome = match &unavailable {
                Some(problem) => Err(problem.clone()),
                None => into_outcome(results.next().unwrap_or(Err(Busy::Unknown))),
            };
            let written = outcome.and_then(|outcome| write_accepted(&mut out, &key, outcome));
            written.map_err(|problem| explain_conflict(problem, replace).with_task(&key))
        });
        if let Err(problem) = written {
            out.extend_from_slice(&problem.json());
        }
        out.push(b'\n');
    }
    out.into()
}

/// Writes the JSON of a [`BatchLine`].
fn write_accepted(
    out: &mut Vec<u8>,
    key: &Key,
    (index, outcome): (u64, Outcome),
) -> Result<(), Problem> {
    let status = match outcome {
        Outcome::Counted { count: 0, .. } => "200",
        Outcome::Counted { .. } => "201",
        _ => return Err(unexpected_outcome()),
    };
    // A valid id needs no escaping, and writing to a `Vec` cannot fail.
    let id = &key.id;
    let _ = write!(out, r#"{{"status":{status},"id":"{id}","index":{index}}}"#);
    Ok(())
}
