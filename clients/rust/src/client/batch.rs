//! Submits many tasks in batches.

use std::fmt;

use http::Method;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::Client;
use crate::model::Replace;
use crate::timing::after;
use crate::transport::{Media, Problem, Request, Response, encode};
use crate::{Error, ErrorKind, Submission, new_id};

/// The most tasks in one request.
const BATCH_TASKS_MAX: usize = 1_000;
/// The size of a request with several tasks. It is below the default limit of common gateways.
const BATCH_BYTES_MAX: usize = 768 << 10;

/// A task that [`Client::submit_many`] has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Submitted {
    /// The task's id.
    pub id: String,
    /// The log index of the task's last change.
    pub index: u64,
    /// False if the task existed already.
    pub is_new: bool,
}

/// Some tasks of [`Client::submit_many`] have failed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BatchError {
    /// One result per task, in the order of the input. An error names its task.
    pub results: Vec<Result<Submitted, Error>>,
}

struct Line {
    id: String,
    json: String,
    is_upsert: bool,
    /// `None` before the first try.
    result: Option<Result<Submitted, Error>>,
}

impl Client {
    /// Submits tasks in batches, and returns one result per task, in order. A rejected task does
    /// not affect the others. The client's timeout applies to each batch.
    pub async fn submit_many(
        &self,
        tasks: impl IntoIterator<Item = Submission>,
    ) -> Result<Vec<Submitted>, BatchError> {
        let mut lines: Vec<Line> = tasks.into_iter().map(Line::new).collect();
        let mut batch = Vec::new();
        let mut bytes = 0;
        for line in lines.iter_mut().filter(|line| line.result.is_none()) {
            if batch.len() == BATCH_TASKS_MAX || bytes + line.json.len() > BATCH_BYTES_MAX {
                self.submit_batch(std::mem::take(&mut batch)).await;
                bytes = 0;
            }
            bytes += line.json.len();
            batch.push(line);
        }
        self.submit_batch(batch).await;

        let results: Vec<_> = lines.into_iter().map(Line::into_result).collect();
        if results.iter().any(Result::is_err) {
            return Err(BatchError { results });
        }
        Ok(results.into_iter().flatten().collect())
    }

    /// Repeats the lines that have no definite result, until the timeout.
    async fn submit_batch(&self, mut pending: Vec<&mut Line>) {
        let deadline = after(self.timeout);
        let mut rounds = 0;
        while !pending.is_empty() {
            let body: String = pending.iter().map(|line| line.json.as_str()).collect();
            let mut request =
                Request::new(Method::POST, "/v1/tasks/batch").body("application/x-ndjson", body);
            request.trace = self.trace_context();
            request.idempotency_key = pending.iter().any(|line| line.is_upsert).then(new_id);
            let count = pending.len();
            let client = self.with_timeout(deadline - Instant::now());
            let results = match client.send(&request, |it| decode_lines(it, count)).await {
                Ok(results) => results,
                Err(error) => {
                    for line in pending {
                        line.record(Err(error.clone()));
                    }
                    return;
                }
            };

            rounds += 1;
            let mut pause = std::time::Duration::ZERO;
            let mut results = results.into_iter();
            pending.retain_mut(|line| {
                let result = results.next().expect("one result per line");
                let retry = result.as_ref().err().filter(|error| line.can_repeat(error));
                let delay = retry.map(|error| error.pause(rounds));
                pause = pause.max(delay.unwrap_or_default());
                line.record(result);
                delay.is_some()
            });
            if pending.is_empty() || Instant::now() + pause >= deadline {
                return;
            }
            sleep(pause).await;
        }
    }
}

impl Line {
    fn new(mut task: Submission) -> Self {
        let id = task.id.get_or_insert_with(new_id).clone();
        // A raw payload may have line breaks between its tokens. Those in strings are escaped.
        let json = encode(&task).map(|json| json.replace('\n', " ") + "\n");
        Self {
            id,
            is_upsert: task.replace == Some(Replace::Always),
            result: json.as_ref().err().cloned().map(Err),
            json: json.unwrap_or_default(),
        }
    }

    /// An idempotency key covers only an unchanged batch, so an upsert could take effect twice.
    fn can_repeat(&self, error: &Error) -> bool {
        error.is_retryable() && !(self.is_upsert && error.kind() == ErrorKind::Unknown)
    }

    /// Stores the result, unless it would hide that an earlier try may have taken effect.
    fn record(&mut self, result: Result<Submitted, Error>) {
        let is_unknown = matches!(&self.result, Some(Err(it)) if it.kind() == ErrorKind::Unknown);
        if !(is_unknown && result.as_ref().is_err_and(Error::is_retryable)) {
            self.result = Some(result);
        }
    }

    fn into_result(self) -> Result<Submitted, Error> {
        let result = self.result.expect("every line has been tried");
        result.map_err(|error| error.about(format_args!("task {}", self.id)))
    }
}

fn decode_lines(
    response: &Response,
    count: usize,
) -> Result<Vec<Result<Submitted, Error>>, String> {
    if response.media != Media::JsonLines {
        return Err("not JSON lines".to_owned());
    }
    let lines = response.body.trim_ascii().split(|byte| *byte == b'\n');
    match lines.map(decode_line).collect::<Option<Vec<_>>>() {
        Some(results) if results.len() == count => Ok(results),
        _ => Err("not one result per task".to_owned()),
    }
}

fn decode_line(line: &[u8]) -> Option<Result<Submitted, Error>> {
    #[derive(Deserialize)]
    struct Fields {
        status: u16,
        id: Option<String>,
        index: Option<u64>,
    }
    let Fields { status, id, index } = serde_json::from_slice(line).ok()?;
    if status >= 400 {
        let problem: Problem = serde_json::from_slice(line).ok()?;
        return problem.into_error(status).map(Err);
    }
    Some(Ok(Submitted {
        id: id?,
        index: index?,
        is_new: status == 201,
    }))
}

impl BatchError {
    /// The errors of the tasks that have failed.
    pub fn errors(&self) -> impl Iterator<Item = &Error> {
        self.results.iter().filter_map(|it| it.as_ref().err())
    }
}

impl fmt::Display for BatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} tasks failed",
            self.errors().count(),
            self.results.len()
        )?;
        match self.errors().next() {
            Some(first) => write!(f, ", such as {first}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for BatchError {}
