//! A transport for unit tests, whose responses and delays a test controls under a paused clock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::transport::{Request, Response, Transport};
use crate::{BoxFuture, Client, Error, lock};

/// Longer than any test waits.
pub const NEVER: Duration = Duration::from_secs(86_400);

/// A request that the transport has got.
#[derive(Clone)]
pub struct Sent {
    pub node: String,
    pub path: String,
    pub body: Value,
    pub bytes: usize,
    /// The time since the transport was made.
    pub at: Duration,
}

type Script = Box<dyn FnMut(&Sent) -> (Duration, Response) + Send>;

pub struct Scripted {
    script: Mutex<Script>,
    sent: Mutex<Vec<Sent>>,
    start: Instant,
}

impl Scripted {
    /// `script` returns the delay and the response for each request.
    pub fn new(script: impl FnMut(&Sent) -> (Duration, Response) + Send + 'static) -> Arc<Self> {
        Arc::new(Self {
            script: Mutex::new(Box::new(script)),
            sent: Mutex::default(),
            start: Instant::now(),
        })
    }

    pub fn client(self: &Arc<Self>, nodes: &[&str]) -> Client {
        let nodes = nodes.iter().map(|node| node.to_string()).collect();
        Client::with_transport(nodes, self.clone(), None)
    }

    pub fn sent(&self, path: &str) -> Vec<Sent> {
        let sent = lock(&self.sent);
        sent.iter().filter(|it| it.path == path).cloned().collect()
    }
}

impl Transport for Scripted {
    fn send(&self, node: &str, request: &Request) -> BoxFuture<Result<Response, Error>> {
        let sent = Sent {
            node: node.to_owned(),
            path: request.path.clone(),
            body: serde_json::from_slice(&request.body).unwrap_or_default(),
            bytes: request.body.len(),
            at: self.start.elapsed(),
        };
        let (delay, response) = lock(&self.script)(&sent);
        lock(&self.sent).push(sent);
        Box::pin(async move {
            sleep(delay).await;
            Ok(response)
        })
    }
}

pub fn ok(body: Value) -> Response {
    Response::new(200, body.to_string())
}

pub fn problem(status: u16) -> Response {
    Response::new(
        status,
        json!({ "type": "/problems/test", "detail": "no" }).to_string(),
    )
}

pub fn html(status: u16) -> Response {
    Response::new(status, format!("<html>\n{}</html>", "x".repeat(9_999)))
}

pub fn task(id: &Value) -> Value {
    let time = "2030-01-01T00:00:00Z";
    json!({
        "app": "a", "id": id, "stage": "scheduled", "attempt": 0, "shard": 0, "index": 1, "target": {},
        "due_at": time, "created_at": time,
    })
}
