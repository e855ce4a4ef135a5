//! `POST /v1/tasks/batch`: NDJSON in, NDJSON out, in the same order, a line at a time.
//!
//! Lines are gathered into chunks, and a few chunks are on their way to the log at once, so that
//! one client fills the pipeline. Answers are kept aside up to a bound: a client that sends all
//! before it reads anything must not wait for itself.

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use serde::Serialize;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::batch_lines::{Lines, Piece};
use crate::api::base::body;
use crate::api::base::dto::Submission;
use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::request::Api;
use crate::api::request::grant::Grant;
use crate::api::request::sender::Sender;
use crate::api::request::write::{Submittal, Written, accepted, written};
use crate::model::limits::BATCH_BODY_BYTES_MAX;
use crate::model::{Key, without_comma};
use crate::raft::{Busy, Class};

/// Lines that go to the log together.
const CHUNK_LINES: usize = 500;
/// Chunks of one request that are on their way at once.
const CHUNKS_IN_FLIGHT: usize = 4;
/// Chunks of answers that wait for the client to read them.
const CHUNKS_KEPT: usize = 256;

/// The answer to one line: this, or a problem.
#[derive(Debug, Serialize, utoipa::ToSchema)]
pub struct BatchLine {
    /// 201 when new, 200 when it existed with the same content.
    status: u16,
    id: String,
    index: u64,
}

/// A line, read and checked, or what is wrong with it.
type Checked = Result<Submittal, Problem>;

/// Submits many tasks, one per line.
#[utoipa::path(post, path = "/v1/tasks/batch", tag = "tasks",
    request_body(content = Submission, content_type = "application/x-ndjson",
        description = "one task per line, up to 1 MiB each and 64 MiB together"),
    responses((status = 200, description = "A `BatchLine` or a problem for each line, in order",
        body = BatchLine, content_type = "application/x-ndjson")))]
pub async fn batch(
    State(api): State<Arc<Api>>,
    from: Sender,
    grant: Option<Extension<Arc<Grant>>>,
    headers: HeaderMap,
    mut body: Body,
) -> Answer {
    if let Err(problem) = body::media_type(&headers, body::NDJSON) {
        body::drain(&mut body).await;
        return Err(problem);
    }
    if body.size_hint().lower() > BATCH_BODY_BYTES_MAX as u64 {
        body::drain(&mut body).await;
        return Err(too_large());
    }
    let (sender, receiver) = mpsc::channel(CHUNKS_KEPT);
    let grant = grant.map(|Extension(grant)| grant);
    let work = AbortOnDropHandle::new(tokio::spawn(work(api, from, grant, body, sender)));
    let answers = futures::stream::unfold((receiver, work), |(mut receiver, work)| async move {
        let answer = receiver.recv().await?;
        Some((Ok::<_, Infallible>(answer), (receiver, work)))
    });
    let media = [(header::CONTENT_TYPE, body::NDJSON.0)];
    Ok((media, Body::from_stream(answers)).into_response())
}

pub fn too_large() -> Problem {
    let detail = format!("a batch has at most {BATCH_BODY_BYTES_MAX} bytes");
    Problem::new(Kind::TooLarge, detail)
}

/// Reads, decides and answers until the body ends or the client is gone.
async fn work(
    api: Arc<Api>,
    from: Sender,
    grant: Option<Arc<Grant>>,
    body: Body,
    sender: mpsc::Sender<Bytes>,
) {
    let chunks = chunks(&api, from, body).then(move |chunk| authorize(grant.clone(), chunk));
    let mut answers = pin!(
        chunks
            .map(|chunk| decide(&api, chunk))
            .buffered(CHUNKS_IN_FLIGHT)
    );
    while let Some(answer) = answers.next().await {
        if sender.send(answer).await.is_err() {
            return;
        }
    }
}

/// Fails every line of a chunk if the credential has been revoked. The guard on the response cannot do this: it
/// is not polled while the client sends without reading.
async fn authorize(grant: Option<Arc<Grant>>, chunk: Vec<Checked>) -> Vec<Checked> {
    if let Some(grant) = grant
        && let Err(problem) = grant.confirm().await
    {
        let reject = |line: Checked| Err(problem.clone().about(&line?.key));
        return chunk.into_iter().map(reject).collect();
    }
    chunk
}

/// Lines in chunks: full ones under load, small ones when the client pauses.
fn chunks(api: &Arc<Api>, from: Sender, body: Body) -> impl Stream<Item = Vec<Checked>> {
    let (api, from) = (Arc::clone(api), Arc::new(from));
    futures::stream::unfold(Lines::new(body), move |mut lines| {
        let (api, from) = (Arc::clone(&api), Arc::clone(&from));
        async move {
            let mut chunk = Vec::new();
            while chunk.len() < CHUNK_LINES {
                let piece = match lines.next(chunk.is_empty()).await {
                    Piece::Line(line) => checked(&api, &from, &line),
                    Piece::Bad(problem) => Err(problem),
                    Piece::Pause | Piece::End => break,
                };
                chunk.push(piece);
            }
            (!chunk.is_empty()).then_some((chunk, lines))
        }
    })
}

fn checked(api: &Api, from: &Sender, line: &[u8]) -> Checked {
    let submission: Submission = body::parse(without_comma(line))?;
    let submittal = api.submittal(submission, from)?;
    let key = submittal.key.clone();
    submittal.permitted(api).map_err(|p| p.about(&key))
}

/// The answers to one chunk, as lines.
async fn decide(api: &Api, chunk: Vec<Checked>) -> Bytes {
    let mut events = Vec::with_capacity(chunk.len());
    let mut keyed = |Submittal { key, event }| {
        events.push(event);
        key
    };
    let chunk: Vec<Result<Key, Problem>> =
        chunk.into_iter().map(|line| line.map(&mut keyed)).collect();
    let answers = match api.cluster() {
        _ if events.is_empty() => Ok(Vec::new()),
        Ok(cluster) => Ok(cluster.decide(Class::Submit, events).await),
        Err(problem) => Err(problem),
    };
    let (mut answers, down) = match answers {
        Ok(answers) => (answers.into_iter(), None),
        Err(problem) => (Vec::new().into_iter(), Some(problem)),
    };
    let mut out = Vec::with_capacity(chunk.len() * 64);
    for line in chunk {
        let result = line.and_then(|key| {
            let answer = match &down {
                Some(problem) => Err(problem.clone()),
                None => accepted(answers.next().unwrap_or(Err(Busy::Unknown))).and_then(written),
            };
            match answer {
                Ok(written) => Ok((key, written)),
                Err(problem) => Err(problem.about(&key)),
            }
        });
        append(&mut out, result);
    }
    out.into()
}

fn append(out: &mut Vec<u8>, result: Result<(Key, Written), Problem>) {
    match result {
        Err(problem) => out.extend_from_slice(&problem.json()),
        Ok((key, written)) => {
            let line = BatchLine {
                status: if written.new { 201 } else { 200 },
                id: key.id.to_string(),
                index: written.index,
            };
            out.extend_from_slice(&serde_json::to_vec(&line).unwrap_or_default());
        }
    }
    out.push(b'\n');
}

/// The next frame of a body, if it is there already or `wait` says to wait for it.
pub async fn next_frame(body: &mut Body, wait: bool) -> Option<Option<Result<Bytes, Problem>>> {
    loop {
        let frame = if wait {
            body.frame().await
        } else {
            futures::FutureExt::now_or_never(body.frame())?
        };
        match frame {
            None => return Some(None),
            Some(Err(error)) => return Some(Some(Err(body::broken(error)))),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    return Some(Some(Ok(data)));
                }
            }
        }
    }
}
