//! The workload's HTTP client. It sends each operation once and records its completion as ok, fail
//! or unknown, as classified by `support/classify_api_responses.rs`.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::WorkloadState;
use super::contended_tasks::HotTasks;
use crate::access::Access;
use crate::history_recorder::{Completion, OpInfo};
use crate::rng::Rng;
use crate::support::classify_api_responses::classify_response;
use crate::support::http_client::{Client, HttpResponse};
use crate::support::wait_for;

pub use crate::support::classify_api_responses::checked_fields;

/// Time after which a request is abandoned, and its outcome is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Added to a client's Jepsen process id after an operation with an unknown outcome, because that
/// id must not be reused.
const PROCESS_INCREMENT: u64 = 1_000;

/// A client that runs on one thread, acts as one Jepsen process at a time, and keeps a connection
/// to each node.
pub struct WorkloadClient {
    pub shared: Arc<WorkloadState>,
    pub access: Access,
    pub rng: Rng,
    pub hot_tasks: Arc<HotTasks>,
    pub process: u64,
    connections: BTreeMap<SocketAddr, Client>,
}

/// The completion of an operation, with its response if it succeeded.
pub enum OpResult {
    Ok(HttpResponse),
    Fail,
    Unknown,
}

impl OpResult {
    pub fn is_ok(&self) -> bool {
        matches!(self, OpResult::Ok(_))
    }
}

/// An HTTP request to send.
pub struct Request {
    method: &'static str,
    path: String,
    media_type: &'static str,
    body: Vec<u8>,
}

impl Request {
    pub fn new(method: &'static str, path: impl Into<String>) -> Request {
        Request {
            method,
            path: path.into(),
            media_type: "",
            body: Vec::new(),
        }
    }

    pub fn json(mut self, body: &Value) -> Request {
        self.media_type = "application/json";
        self.body = body.to_string().into_bytes();
        self
    }

    pub fn lines(mut self, lines: &[Value]) -> Request {
        self.media_type = "application/x-ndjson";
        self.body = lines
            .iter()
            .flat_map(|l| format!("{l}\n").into_bytes())
            .collect();
        self
    }
}

impl WorkloadClient {
    pub fn new(
        shared: Arc<WorkloadState>,
        process: u64,
        rng: Rng,
        hot_tasks: Arc<HotTasks>,
    ) -> WorkloadClient {
        WorkloadClient {
            access: shared.access.clone(),
            shared,
            rng,
            hot_tasks,
            process,
            connections: BTreeMap::new(),
        }
    }

    /// Returns a random node and its HTTP address.
    pub fn random_endpoint(&mut self) -> (u64, SocketAddr) {
        let endpoints = self.shared.endpoints.read().unwrap();
        *self.rng.pick(&endpoints)
    }

    /// Sends a request without recording it. After an error, the outcome is unknown.
    pub fn exchange(
        &mut self,
        endpoint: SocketAddr,
        request: &Request,
    ) -> std::io::Result<HttpResponse> {
        let client = self
            .connections
            .entry(endpoint)
            .or_insert_with(|| self.access.client(endpoint, REQUEST_TIMEOUT));
        client.token = self.access.token();
        client.send(
            request.method,
            &request.path,
            request.media_type,
            &request.body,
        )
    }

    /// Sends a request to a random node without recording it.
    pub fn call(&mut self, request: &Request) -> Option<HttpResponse> {
        let (_, endpoint) = self.random_endpoint();
        self.exchange(endpoint, request).ok()
    }

    /// Repeats a DELETE, without recording it, until the resource is gone.
    pub fn delete(&mut self, path: &str) {
        wait_for(&format!("{path} to be deleted"), || {
            let response = self.call(&Request::new("DELETE", path));
            response.filter(|response| response.is_ok() || response.status == 404)
        });
    }

    /// Continues under a new process number. As in Jepsen, a process whose operation has an unknown
    /// outcome is never reused.
    pub fn next_process(&mut self) {
        self.process += PROCESS_INCREMENT;
    }

    /// Performs and records an operation on one task, through a random node.
    pub fn perform_on_task(
        &mut self,
        f: &'static str,
        (app, id): (&str, &str),
        invocation: Value,
        request: Request,
    ) -> OpResult {
        let (node, endpoint) = self.random_endpoint();
        self.perform_at(
            node,
            endpoint,
            f,
            (Some(app), Some(id)),
            invocation,
            request,
        )
    }

    /// Performs and records an operation through the given node.
    pub fn perform_at(
        &mut self,
        node: u64,
        endpoint: SocketAddr,
        f: &'static str,
        (app, id): (Option<&str>, Option<&str>),
        invocation: Value,
        request: Request,
    ) -> OpResult {
        let op = OpInfo {
            process: self.process,
            node,
            f,
            app: app.map(str::to_owned),
            id: id.map(str::to_owned),
        };
        let shared = self.shared.clone();
        let number = shared.history.invoke(&op, &invocation);
        let (end, value, result) = classify(self.exchange(endpoint, &request));
        shared.history.end(number, &op, end, &value);
        if end == Completion::Unknown {
            self.next_process();
        }
        if let (OpResult::Ok(_), Some(app), Some(id), "submit") = (&result, app, id, f) {
            shared.remember(app, id);
        }
        result
    }

    pub fn submit(&mut self, body: &Value) -> OpResult {
        let name = |field: &str| body[field].as_str().unwrap_or_default().to_owned();
        let app = name("app");
        let id = name("id");
        let request = Request::new("POST", "/v1/tasks").json(body);
        self.perform_on_task("submit", (&app, &id), body.clone(), request)
    }

    pub fn cancel(&mut self, app: &str, id: &str) -> OpResult {
        let request = Request::new("DELETE", path(app, id, ""));
        self.perform_on_task("cancel", (app, id), json!({}), request)
    }

    pub fn change(&mut self, app: &str, id: &str, change: Value) -> OpResult {
        let request = Request::new("PATCH", path(app, id, "")).json(&change);
        self.perform_on_task("change", (app, id), change, request)
    }

    pub fn run(&mut self, app: &str, id: &str, again: bool) -> OpResult {
        let body = if again {
            json!({ "again": true })
        } else {
            json!({})
        };
        let request = Request::new("POST", path(app, id, "/run")).json(&body);
        self.perform_on_task("run", (app, id), body, request)
    }

    pub fn complete(&mut self, app: &str, id: &str, body: Value) -> OpResult {
        let request = Request::new("POST", path(app, id, "/done")).json(&body);
        self.perform_on_task("complete", (app, id), body, request)
    }

    pub fn read(&mut self, app: &str, id: &str, local: bool) -> OpResult {
        let (query, invocation) = if local {
            ("?read=local", json!({ "read": "local" }))
        } else {
            ("", json!({}))
        };
        let request = Request::new("GET", path(app, id, query));
        self.perform_on_task("read", (app, id), invocation, request)
    }
}

fn path(app: &str, id: &str, rest: &str) -> String {
    format!("/v1/tasks/{app}/{id}{rest}")
}

/// Classifies an HTTP result as ok, fail or unknown, and returns it with the value for the history.
pub fn classify(received: std::io::Result<HttpResponse>) -> (Completion, Value, OpResult) {
    let response = match received {
        Ok(response) => response,
        Err(error) => {
            let value = json!({ "error": error.to_string() });
            return (Completion::Unknown, value, OpResult::Unknown);
        }
    };
    let decided = response.headers.get("horolog-index");
    let decided = decided.and_then(|index| index.parse().ok());
    match classify_response(response.status, decided, &response.json()) {
        ("ok", value) => (Completion::Ok, value, OpResult::Ok(response)),
        ("fail", value) => (Completion::Fail, value, OpResult::Fail),
        (_, value) => (Completion::Unknown, value, OpResult::Unknown),
    }
}

#[test]
fn classifies_responses_by_status() {
    let response = |status: u16| HttpResponse {
        status,
        headers: [("horolog-index".to_owned(), "7".to_owned())].into(),
        body: br#"{"stage":"done","due_at":"1970-01-01T00:00:01Z","index":5}"#.to_vec(),
    };
    for (status, end) in [
        (200, Completion::Ok),
        (201, Completion::Ok),
        (404, Completion::Fail),
        (409, Completion::Fail),
        (429, Completion::Fail),
        (503, Completion::Fail),
        (500, Completion::Unknown),
        (504, Completion::Unknown),
        (302, Completion::Unknown),
    ] {
        assert_eq!(classify(Ok(response(status))).0, end, "{status}");
    }
    let value = classify(Ok(response(200))).1;
    let expected =
        json!({ "status": 200, "decided": 7, "index": 5, "stage": "done", "due_at": 1000 });
    assert_eq!(value, expected);
    let lost = std::io::Error::from(std::io::ErrorKind::TimedOut);
    assert_eq!(classify(Err(lost)).0, Completion::Unknown);
}
