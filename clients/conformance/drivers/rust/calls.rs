//! The commands whose result may be a classified failure.

use std::time::Duration;

use horolog_client::model::{Endpoint, EndpointSettings, Replace, Rule, RuleSettings};
use horolog_client::{Client, Error, ErrorKind, Submission, Target, Task, TraceContext};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Command, Fallible};

#[derive(Deserialize)]
pub struct Submit {
    id: String,
    queue: String,
    payload: Value,
    delay_ms: Option<u64>,
    replace: Option<Replace>,
    traceparent: Option<String>,
}

pub fn failure(error: Error) -> Value {
    let class = match error.kind() {
        ErrorKind::Invalid => "invalid",
        ErrorKind::Denied => "denied",
        ErrorKind::NotFound => "not_found",
        ErrorKind::Conflict => "conflict",
        ErrorKind::TooFast => "too_fast",
        ErrorKind::Unavailable => "unavailable",
        _ => "unknown",
    };
    json!({ "error": class, "type": error.problem_type() })
}

pub fn summary(result: Result<Task, Error>) -> Value {
    result.map_or_else(
        failure,
        |task| json!({ "id": task.id, "stage": task.stage, "etag": task.etag }),
    )
}

pub async fn submit_each(command: Command, client: &Client) -> Fallible<Vec<Value>> {
    let mut calls = Vec::new();
    for each in command.tasks {
        let target = Target::for_queue(each.queue).payload(each.payload);
        let mut task = Submission::new(&command.app, target).id(each.id);
        task.delay = each.delay_ms.map(Duration::from_millis);
        task.replace = each.replace;
        let client = client.clone();
        let submit = async move { client.submit(task).await };
        calls.push(match each.traceparent.and_then(TraceContext::new) {
            Some(trace) => tokio::spawn(trace.scope(submit)),
            None => tokio::spawn(submit),
        });
    }
    let mut results = Vec::new();
    for call in calls {
        results.push(summary(call.await?));
    }
    Ok(results)
}

pub async fn endpoint(command: &Command, client: &Client) -> Result<Value, Error> {
    let app = &command.app;
    let name = command.name.as_deref().unwrap_or_default();
    let show = |Endpoint {
                    settings, paused, ..
                }| {
        json!({ "url": settings.url, "concurrency": settings.concurrency, "paused": paused.is_some() })
    };
    let hide = |_| Value::Null;
    match command.action.as_str() {
        "put" => {
            let settings = EndpointSettings::new(&command.url).concurrency(command.concurrency);
            client.put_endpoint(app, name, &settings).await.map(show)
        }
        "get" => client.get_endpoint(app, name).await.map(show),
        "list" => Ok(client
            .list_endpoints(app)
            .await?
            .into_iter()
            .map(|it| it.name)
            .collect()),
        "pause" => client.pause_endpoint(app, name, None).await.map(hide),
        "resume" => client.resume_endpoint(app, name).await.map(hide),
        "delete" => client.delete_endpoint(app, name).await.map(hide),
        other => panic!("unknown action {other}"),
    }
}

pub async fn rule(command: &Command, client: &Client) -> Result<Value, Error> {
    let app = &command.app;
    let name = command.name.as_deref().unwrap_or_default();
    let show =
        |Rule { settings, .. }| json!({ "url": settings.url, "failures": settings.failures });
    match command.action.as_str() {
        "put" => {
            let settings = RuleSettings::new(&command.url).failures(command.failures);
            client.put_rule(app, name, &settings).await.map(show)
        }
        "get" => client.get_rule(app, name).await.map(show),
        "list" => Ok(client
            .list_rules(Some(app))
            .await?
            .into_iter()
            .map(|it| it.name)
            .collect()),
        "test" => client.test_rule(app, name).await.map(|_| Value::Null),
        "delete" => client.delete_rule(app, name).await.map(|_| Value::Null),
        other => panic!("unknown action {other}"),
    }
}
