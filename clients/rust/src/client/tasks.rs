//! Submits, reads and changes single tasks.

use std::time::Duration;

use http::Method;
use serde::Serialize;
use tokio::time::{Instant, sleep_until};

use super::{Call, Client};
use crate::error::Origin;
use crate::model::{Completion, Patch, Replace};
use crate::timing::after;
use crate::transport::{Request, Response, SUBMIT_PATH, escape};
use crate::{Error, ErrorKind, Submission, Task, new_id};

/// The interval at which `wait` reads the task grows from the first of these to the second.
const WAIT_INTERVAL_MIN: Duration = Duration::from_millis(50);
const WAIT_INTERVAL_MAX: Duration = Duration::from_secs(2);

impl Client {
    /// Submits a task. Repeating a submit with the same id and content changes nothing.
    ///
    /// Concurrent submits share requests. Each keeps its own result, deadline and trace context.
    pub fn submit(&self, mut task: Submission) -> Call<Task> {
        task.id.get_or_insert_with(new_id);
        let mut request = Request::new(Method::POST, SUBMIT_PATH);
        request.trace = self.trace_context();
        request.idempotency_key = (task.replace == Some(Replace::Always)).then(new_id);
        Call::new(self, request.json(&task), decode_task)
    }

    /// Reads a task.
    pub async fn get(&self, app: &str, id: &str) -> Result<Task, Error> {
        let request = Request::new(Method::GET, task_path(app, id));
        self.send(&request, decode_task).await
    }

    /// Cancels a task. No attempt starts after a successful cancellation.
    pub fn cancel(&self, app: &str, id: &str) -> Call<Task> {
        let request = Request::new(Method::DELETE, task_path(app, id));
        Call::new(self, Ok(request), decode_task)
    }

    /// Changes a task that has not started.
    pub fn change(&self, app: &str, id: &str, patch: &Patch) -> Call<Task> {
        let request = Request::new(Method::PATCH, task_path(app, id));
        Call::new(self, request.json(patch), decode_task)
    }

    /// Completes a task from outside, such as after its webhook has responded with 202.
    pub async fn done(&self, app: &str, id: &str, completion: &Completion) -> Result<Task, Error> {
        #[derive(Serialize)]
        struct Body<'a> {
            ok: bool,
            #[serde(flatten)]
            completion: &'a Completion,
        }
        let ok = completion.error.is_none();
        let request = Request::new(Method::POST, task_path(app, id) + "/done");
        self.send(&request.json(&Body { ok, completion })?, decode_task)
            .await
    }

    /// Waits until a task is done, dead or cancelled, even through an outage of the cluster.
    ///
    /// After `timeout` it fails with [`ErrorKind::TimedOut`]. During an outage, the source of that
    /// error says what is wrong.
    pub async fn wait(&self, app: &str, id: &str, timeout: Duration) -> Result<Task, Error> {
        let deadline = after(timeout);
        let mut interval = WAIT_INTERVAL_MIN;
        loop {
            let client = self.with_timeout(deadline - Instant::now());
            let outage = match client.get(app, id).await {
                Ok(task) if task.stage.is_final() => return Ok(task),
                Ok(_) => None,
                Err(error) if self.is_transient(&error) => Some(error),
                Err(error) => return Err(error),
            };
            sleep_until(deadline.min(after(interval))).await;
            interval = WAIT_INTERVAL_MAX.min(interval * 3 / 2);
            if Instant::now() >= deadline {
                let message = format!("the task {app}/{id} has not finished after {timeout:?}");
                let error = Error::new(ErrorKind::TimedOut, Origin::Local, message);
                return Err(outage.into_iter().fold(error, Error::with_source));
            }
        }
    }
}

fn task_path(app: &str, id: &str) -> String {
    format!("/v1/tasks/{}/{}", escape(app), escape(id))
}

pub(super) fn decode_task(response: &Response) -> Result<Task, String> {
    let mut task: Task = response.json()?;
    task.etag = response.etag.clone().unwrap_or_default();
    Ok(task)
}
