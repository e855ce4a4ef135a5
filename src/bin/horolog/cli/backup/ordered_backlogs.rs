//! Finds the overdue tasks whose order `backup resume --pace` would break by rescheduling them.

use anyhow::Result;
use http::StatusCode;
use serde_json::Value;

use crate::cli::client::{ApiClient, RequestRejected, api_path};
use horolog::api::response_types::{EndpointPage, QueueView, Queues};
use horolog::model::limits::PAGE_MAX;

/// Names an endpoint or a queue with ordered keys in which `app` has due tasks, if there is one.
pub async fn find(server: &ApiClient, app: &str) -> Result<Option<String>> {
    match find_endpoint(server, app).await {
        Ok(None) => find_queue(server, app).await,
        // Older servers have neither endpoints nor ordered queues.
        Err(error) if error.downcast_ref().is_some_and(is_not_found) => Ok(None),
        result => result,
    }
}

fn is_not_found(rejection: &RequestRejected) -> bool {
    rejection.status == StatusCode::NOT_FOUND
}

async fn find_endpoint(server: &ApiClient, app: &str) -> Result<Option<String>> {
    let mut cursor = None;
    loop {
        let request = server.get(api_path(["apps", app, "endpoints"]));
        let page: EndpointPage = request.query("cursor", cursor).await?.parse()?;
        for endpoint in page.endpoints {
            if endpoint.backlog > 0 && endpoint.settings.per_key.is_some_and(|key| key.ordered) {
                return Ok(Some(format!("the endpoint {}", endpoint.name)));
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(None);
        }
    }
}

async fn ordered_queues(server: &ApiClient) -> Result<Vec<QueueView>> {
    let mut ordered = Vec::new();
    let mut after = None;
    loop {
        let request = server.get("/v1/queues").query("after", after);
        let page: Queues = request.await?.parse()?;
        let queues = page.queues.into_iter();
        ordered.extend(queues.filter(|queue| queue.settings.per_key.ordered));
        after = page.next;
        if after.is_none() {
            return Ok(ordered);
        }
    }
}

async fn find_queue(server: &ApiClient, app: &str) -> Result<Option<String>> {
    let queues = ordered_queues(server).await?;
    if queues.is_empty() {
        return Ok(None);
    }
    let mut cursor = None;
    loop {
        let request = server.get("/v1/tasks").query("app", Some(app));
        let request = request
            .query("stage", Some("triggered"))
            .query("limit", Some(PAGE_MAX));
        let page: Value = request.query("cursor", cursor).await?.parse()?;
        let targets = page["tasks"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|task| &task["target"]);
        for target in targets.filter(|target| target["key"].is_string()) {
            if let Some(queue) = queues.iter().find(|queue| target["queue"] == queue.queue) {
                return Ok(Some(format!("the queue {}", queue.queue)));
            }
        }
        cursor = page["next"].as_str().map(str::to_owned);
        if cursor.is_none() {
            return Ok(None);
        }
    }
}
