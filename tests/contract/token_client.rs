//! A client with a bearer token, for tests of authorization.

use serde_json::{Value, json};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};

use crate::support::http_client::{HttpResponse, connect, read};
use crate::support::node_process::Node;

pub const ADMIN_TOKEN: &str = "t0ken";
pub const SETTINGS: [(&str, &str); 3] = [
    ("HOROLOG_API_TOKEN", ADMIN_TOKEN),
    ("HOROLOG_FEED_KEEP", "1h"),
    ("HOROLOG_CALLBACKS_PRIVATE", "true"),
];

#[derive(Clone)]
pub struct Caller {
    pub address: SocketAddr,
    pub token: String,
}

impl Caller {
    pub fn new(node: &Node, token: &str) -> Caller {
        Caller {
            address: node.http,
            token: token.to_owned(),
        }
    }

    pub fn admin(node: &Node) -> Caller {
        Caller::new(node, ADMIN_TOKEN)
    }

    pub fn create_token(&self, name: &str, role: &str, apps: &[&str]) -> Caller {
        let body = json!({ "name": name, "role": role, "apps": apps });
        self.with_secret(&self.send("POST /v1/tokens", &body).expect(201).json()["token"])
    }

    pub fn create_session(&self) -> Caller {
        self.with_secret(&self.call("POST /v1/sessions").expect(201).json()["session"])
    }

    fn with_secret(&self, secret: &Value) -> Caller {
        Caller {
            address: self.address,
            token: secret.as_str().unwrap().to_owned(),
        }
    }

    /// Sends a request such as `GET /v1/tasks` without a body.
    pub fn call(&self, route: &str) -> HttpResponse {
        self.send(route, &Value::Null)
    }

    pub fn send(&self, route: &str, body: &Value) -> HttpResponse {
        read(&mut self.start(route, body)).unwrap_or_else(|| panic!("no response to {route}"))
    }

    /// Sends a request without waiting for the response.
    pub fn start(&self, route: &str, body: &Value) -> TcpStream {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.start_upload(route, &body, body.len())
    }

    /// Sends the first part of a body of `length` bytes. The token is also sent as the console's
    /// cookie.
    pub fn start_upload(&self, route: &str, part: &str, length: usize) -> TcpStream {
        let Caller { address, token } = self;
        let format = if route.ends_with("/batch") {
            "x-ndjson"
        } else {
            "json"
        };
        let request = format!(
            "{route} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\
             authorization: Bearer {token}\r\ncookie: horolog={token}\r\n\
             content-type: application/{format}\r\ncontent-length: {length}\r\n\r\n{part}"
        );
        let mut stream = connect(*address);
        stream.write_all(request.as_bytes()).unwrap();
        stream
    }
}

/// Builds a queue task that is due immediately.
pub fn queue_task(app: &str, id: &str, queue: &str) -> Value {
    json!({ "app": app, "id": id, "target": { "queue": queue } })
}
