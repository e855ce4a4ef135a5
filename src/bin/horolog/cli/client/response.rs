//! Reads, parses and prints API responses.

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::cli::output::print_data;
use crate::cli::output::problem::{describe_problem, without_json_position};
use horolog::api::response_types::ProblemView;
use horolog::model::json_line;

/// Maximum response size; enough for a page of 1,000 large tasks.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// The server rejected the request with a 4xx status, so a retry is not expected to succeed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct RequestRejected {
    pub status: StatusCode,
    message: String,
}

/// Returns whether `error` is the server's rejection of a request with `status`.
pub fn is_rejected(error: &anyhow::Error, status: StatusCode) -> bool {
    let rejected = error.downcast_ref::<RequestRejected>();
    rejected.is_some_and(|rejected| rejected.status == status)
}

/// A streaming response body.
pub struct BodyStream(pub(super) http::Response<Incoming>);

impl BodyStream {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.0.headers().get(name)?.to_str().ok()
    }

    /// Returns the next chunk, or `None` at the end of the body.
    ///
    /// # Errors
    /// Fails if the connection is lost before the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        while let Some(frame) = self.0.frame().await {
            let frame = frame.context("connection lost while reading the response")?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }
}

/// A streaming response body, split into lines.
pub struct LineStream {
    body: BodyStream,
    /// Bytes received but not yet returned as a line.
    buffer: Vec<u8>,
}

impl LineStream {
    pub(super) fn new(body: BodyStream) -> Self {
        let buffer = Vec::new();
        Self { body, buffer }
    }

    /// Returns the next line, or `None` at the end of the body or if the connection is lost.
    pub async fn next(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Some(String::from_utf8_lossy(&line[..end]).into_owned());
            }
            let chunk = self.body.next().await.ok()??;
            self.buffer.extend_from_slice(&chunk);
        }
    }
}

/// The body of a successful response.
pub struct ApiResponse {
    pub text: String,
    pub(super) as_json: bool,
}

/// Reads a whole response body as text.
pub(super) async fn read_body(response: Response<Incoming>) -> Result<String> {
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect();
    let bytes = body
        .await
        .map_err(|error| anyhow!("connection lost while reading the response: {error}"))?;
    let text = String::from_utf8(bytes.to_bytes().into());
    text.context("the response is not valid UTF-8")
}

/// Converts an error response (problem details) into an error.
pub(super) fn problem_to_error(
    status: StatusCode,
    body: &str,
    keep_positions: bool,
) -> anyhow::Error {
    let message = match serde_json::from_str(body) {
        Ok(ProblemView { title, detail, .. }) => {
            let detail = if keep_positions {
                &*detail
            } else {
                without_json_position(&detail)
            };
            describe_problem(&title, status.as_u16(), detail)
        }
        // The body is not one of the API's JSON errors, perhaps because a proxy sent it, so report
        // only the status.
        Err(_) => format!("the server returned {status}"),
    };
    if status.is_client_error() {
        RequestRejected { status, message }.into()
    } else {
        anyhow!(message)
    }
}

impl ApiResponse {
    /// Parses the response as one of the types in [`horolog::api::response_types`].
    ///
    /// # Errors
    /// Fails if the response does not have that shape.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_str(&self.text).context("cannot parse the server's response")
    }

    /// Returns the server's `warnings` about the request. Older servers send none.
    pub fn warnings(&self) -> Vec<String> {
        #[derive(Deserialize)]
        struct Warned {
            warnings: Vec<String>,
        }
        self.parse::<Warned>()
            .map(|warned| warned.warnings)
            .unwrap_or_default()
    }

    /// Prints the raw response with `--json`; otherwise parses it and calls `print_text`.
    ///
    /// # Errors
    /// Without `--json`, fails if the response is not a `T`.
    pub fn print<T: DeserializeOwned>(&self, print_text: impl FnOnce(&T)) -> Result<()> {
        if self.as_json {
            print_data(&json_line(self.text.trim_end()));
        } else {
            print_text(&self.parse()?);
        }
        Ok(())
    }

    /// Like [`ApiResponse::print`], for a command that also acts on the response.
    ///
    /// # Errors
    /// Fails if the response is not a `T`. With `--json`, it has been printed by then.
    pub fn print_and_parse<T: DeserializeOwned>(&self, print_text: impl FnOnce(&T)) -> Result<T> {
        if self.as_json {
            print_data(&json_line(self.text.trim_end()));
            return self.parse();
        }
        self.parse().inspect(print_text)
    }
}
