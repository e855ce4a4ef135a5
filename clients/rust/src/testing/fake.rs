//! A cluster in memory, behind a real client.

use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::payload_of;
use crate::model::wire::Wire;
use crate::model::{Completion, Replace};
use crate::transport::{Media, Request, Response, Transport};
use crate::{BoxFuture, Client, Definition, Error, Stage, Submission, Target, lock};

/// Records tasks in memory. It neither validates nor runs them.
///
/// Its client supports `submit`, `submit_many`, `get`, `wait`, `cancel` and `done`, without
/// `if_match`. Any other call fails as invalid.
#[derive(Clone, Debug, Default)]
pub struct Fake(Arc<Mutex<Vec<Record>>>);

/// A typed task that a [`Fake`] has recorded.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Enqueued<T> {
    /// The payload, after passing through JSON.
    pub payload: T,
    /// The whole task.
    pub submission: Submission,
}

#[derive(Debug)]
struct Record {
    submission: Submission,
    created_at: SystemTime,
    stage: Stage,
    completion: Completion,
}

impl Fake {
    /// Returns a fake without tasks.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a client that talks to the fake.
    pub fn client(&self) -> Client {
        Client::with_transport(vec!["fake:".to_owned()], Arc::new(self.clone()), None)
    }

    /// The tasks that have not been cancelled, in the order of their first submit.
    pub fn submissions(&self) -> Vec<Submission> {
        let records = lock(&self.0);
        let kept = records.iter().filter(|it| it.stage != Stage::Cancelled);
        kept.map(|record| record.submission.clone()).collect()
    }

    /// The [`submissions`](Self::submissions) of one definition.
    ///
    /// # Panics
    ///
    /// If a payload does not fit `T`.
    pub fn enqueued<T: DeserializeOwned>(&self, definition: &Definition<T>) -> Vec<Enqueued<T>> {
        let is_defined = |Submission { app, target, .. }: &Submission| {
            *app == definition.app
                && target.queue.as_ref() == Some(&definition.queue)
                && target.invoke == definition.invocation()
        };
        let typed = |submission: Submission| Enqueued {
            payload: payload_of(&submission.target)
                .parse()
                .expect("a payload does not fit"),
            submission,
        };
        self.submissions()
            .into_iter()
            .filter(is_defined)
            .map(typed)
            .collect()
    }

    fn respond(&self, request: &Request) -> Option<Response> {
        let mut records = lock(&self.0);
        let decode = |segment| percent_decode_str(segment).decode_utf8_lossy();
        let path: Vec<_> = request
            .path
            .strip_prefix("/v1/tasks")?
            .split('/')
            .map(decode)
            .collect();
        let path: Vec<&str> = path.iter().skip(1).map(AsRef::as_ref).collect();
        let (app, id, completion) = match (request.method.as_str(), &path[..]) {
            _ if request.if_match.is_some() => return None,
            ("POST", []) => return submit(&mut records, &request.body),
            ("POST", ["batch"]) => return submit_batch(&mut records, &request.body),
            ("GET" | "DELETE", [app, id]) => (app, id, None),
            ("POST", [app, id, "done"]) => (
                app,
                id,
                serde_json::from_slice::<Completion>(&request.body).ok(),
            ),
            _ => return None,
        };
        let Some(record) = records.iter_mut().find(|it| it.is(app, id)) else {
            return Some(problem(404, "unknown-task", "there is no such task"));
        };
        let stage = match &completion {
            Some(Completion { error: None, .. }) => Stage::Done,
            Some(_) => Stage::Dead,
            None if request.method == "DELETE" => Stage::Cancelled,
            None => record.stage,
        };
        if stage != record.stage {
            if record.stage.is_final() {
                return Some(problem(409, "wrong-stage", "the task has finished"));
            }
            record.stage = stage;
            record.completion = completion.unwrap_or_default();
        }
        Some(record.response(200))
    }
}

impl Transport for Fake {
    fn send(&self, _node: &str, request: &Request) -> BoxFuture<Result<Response, Error>> {
        let response = self.respond(request).unwrap_or_else(|| {
            let detail = format!(
                "the fake does not support this {} {}",
                request.method, request.path
            );
            problem(400, "invalid", &detail)
        });
        Box::pin(async { Ok(response) })
    }
}

fn submit(records: &mut Vec<Record>, body: &[u8]) -> Option<Response> {
    let new = Record {
        submission: serde_json::from_slice(body).ok()?,
        created_at: SystemTime::now(),
        stage: Stage::Scheduled,
        completion: Completion::new(),
    };
    let Submission {
        app, id, replace, ..
    } = &new.submission;
    let id = id.as_ref()?;
    let Some(old) = records.iter_mut().find(|it| it.is(app, id)) else {
        records.push(new);
        return Some(records.last()?.response(201));
    };
    let has_finished = old.stage.is_final();
    if *replace == Some(Replace::Always) || replace.is_some() && has_finished {
        *old = new;
        Some(old.response(if has_finished { 201 } else { 200 }))
    } else if old.submission == new.submission {
        Some(old.response(200))
    } else {
        Some(problem(
            409,
            "content-differs",
            "a task with this id has other content",
        ))
    }
}

fn submit_batch(records: &mut Vec<Record>, body: &[u8]) -> Option<Response> {
    let mut lines = String::new();
    for line in body.trim_ascii().split(|byte| *byte == b'\n') {
        let single = submit(records, line)?;
        let mut result: serde_json::Value = serde_json::from_slice(&single.body).ok()?;
        result["status"] = single.status.into();
        lines += &format!("{result}\n");
    }
    let mut response = Response::new(200, lines);
    response.media = Media::JsonLines;
    Some(response)
}

fn problem(status: u16, name: &str, detail: &str) -> Response {
    let problem = json!({ "type": format!("/problems/{name}"), "detail": detail });
    Response::new(status, problem.to_string())
}

impl Record {
    fn is(&self, app: &str, id: &str) -> bool {
        self.submission.app == app && self.submission.id.as_deref() == Some(id)
    }

    fn response(&self, status: u16) -> Response {
        /// Adds the target to the other fields as text, so that its payload is unchanged.
        #[derive(Serialize)]
        struct Task<'a> {
            target: &'a Target,
            #[serde(flatten)]
            rest: serde_json::Value,
        }
        let task = &self.submission;
        let delayed = self.created_at.checked_add(task.delay.unwrap_or_default());
        let result = self.completion.result.as_ref();
        let rest = json!({
            "app": task.app, "id": task.id, "stage": self.stage, "attempt": 0, "shard": 0, "index": 0,
            "due_at": task.due_at.or(delayed).encode(), "created_at": self.created_at.encode(),
            "labels": task.labels, "retry": task.retry.clone().unwrap_or_default(),
            "error": self.completion.error,
            "result": result.map(|it| it.parse().unwrap_or_else(|_| it.to_string())),
        });
        let body = serde_json::to_string(&Task {
            target: &task.target,
            rest,
        });
        Response::new(status, body.expect("a task can be encoded"))
    }
}
