//! HTTP client for the commands that talk to a running server.

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use clap::{Args, Subcommand};
use futures::future::{BoxFuture, FutureExt as _};
use http::{Method, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::flag_and_file_input::parse_pairs;
use super::print_table::enable_wide;
use super::problem_message::{describe_problem, without_json_position};
use super::terminal_output::print_data;
use crate::api::response_types::ProblemView;
use crate::executor::{Connector, Guard, TrustStore};
use crate::model::Span;

/// Request timeout, excluding any time that the request asks the server to wait.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum response size; enough for a page of 1,000 large tasks.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Characters that are percent-encoded in path segments and query values.
const PERCENT_ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'-');

/// A subcommand together with the options for reaching the server.
#[derive(Debug, Args)]
pub struct RemoteCommand<V: Subcommand> {
    #[command(subcommand)]
    pub verb: V,
    #[command(flatten)]
    pub remote: ClientArgs,
}

/// Server connection and output options.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Server and output")]
pub struct ClientArgs {
    /// URL of any node of the cluster. Of several, separated by commas, the first that accepts a
    /// connection is used.
    #[arg(
        long,
        global = true,
        value_name = "URL",
        env = "HOROLOG_SERVER",
        default_value = "http://127.0.0.1:7400"
    )]
    pub server: String,
    /// API token, if the server requires one.
    #[arg(
        long,
        global = true,
        value_name = "TOKEN",
        env = "HOROLOG_TOKEN",
        hide_env_values = true
    )]
    pub token: Option<String>,
    /// PEM file with a CA to trust for HTTPS, in addition to the public and system CAs.
    #[arg(long, global = true, value_name = "FILE", env = "HOROLOG_CA")]
    pub ca: Option<PathBuf>,
    /// Print the server's response as JSON.
    #[arg(long, global = true)]
    pub json: bool,
    /// Print all table columns, even if they exceed the terminal width.
    #[arg(long, global = true)]
    pub wide: bool,
}

impl ClientArgs {
    /// Returns default options for the server at `url`.
    pub fn for_url(url: &str, token: Option<String>) -> ClientArgs {
        ClientArgs {
            server: url.to_owned(),
            token,
            ca: None,
            json: false,
            wide: false,
        }
    }
}

/// A client for the HTTP API. It uses one node, until that cannot be reached.
pub struct ApiClient {
    /// The nodes' URLs; never empty.
    bases: Vec<String>,
    /// The index in `bases` of the node in use.
    current: AtomicUsize,
    token: Option<String>,
    client: Client<Connector, Full<Bytes>>,
    /// Whether responses are printed as raw JSON (`--json`).
    pub as_json: bool,
}

/// A request builder. Awaiting it sends the request.
pub struct ApiRequest<'a> {
    server: &'a ApiClient,
    method: Method,
    target: String,
    body: Option<(&'static str, Vec<u8>)>,
    idempotency_key: Option<http::HeaderValue>,
    if_match: Option<u64>,
    extra_timeout: Span,
    keep_positions: bool,
}

/// The server rejected the request with a 4xx status, so a retry is not expected to succeed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct RequestRejected {
    pub status: StatusCode,
    message: String,
}

/// A streaming response body.
pub struct BodyStream(Incoming);

impl BodyStream {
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
    as_json: bool,
}

impl ApiClient {
    /// Creates a client. As a side effect, `--wide` turns off the width limit for every table that
    /// this process prints afterwards.
    ///
    /// # Errors
    /// Fails if the URL or the CA file is invalid.
    pub fn new(remote: &ClientArgs) -> Result<ApiClient> {
        if remote.wide {
            enable_wide();
        }
        let urls = remote
            .server
            .split(',')
            .map(str::trim)
            .filter(|url| !url.is_empty());
        let bases = urls.map(parse_base).collect::<Result<Vec<_>>>()?;
        if bases.is_empty() {
            bail!("--server {:?}: expected a URL", remote.server);
        }
        let trust = TrustStore::new("--ca", remote.ca.clone());
        if remote.ca.is_some() {
            trust.reload().map_err(|e| anyhow!(e))?;
        }
        let connector = Connector::new(Guard::none(), trust.into(), None);
        Ok(ApiClient {
            bases,
            current: AtomicUsize::new(0),
            token: remote.token.clone(),
            client: Client::builder(TokioExecutor::new()).build(connector),
            as_json: remote.json,
        })
    }

    pub fn get(&self, path: impl Into<String>) -> ApiRequest<'_> {
        self.request(Method::GET, path)
    }

    pub fn post(&self, path: impl Into<String>) -> ApiRequest<'_> {
        self.request(Method::POST, path)
    }

    pub fn request(&self, method: Method, path: impl Into<String>) -> ApiRequest<'_> {
        ApiRequest {
            server: self,
            method,
            target: path.into(),
            body: None,
            idempotency_key: None,
            if_match: None,
            extra_timeout: Span::ZERO,
            keep_positions: false,
        }
    }

    fn base(&self) -> &str {
        &self.bases[self.current.load(Ordering::Relaxed)]
    }

    /// Sends a request whose URI is a path, and returns as soon as the response headers arrive. Tries
    /// the next node only if no connection was made, so no request is sent twice.
    async fn send_streaming(
        &self,
        request: http::Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>> {
        let first = self.current.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for index in (first..self.bases.len()).chain(0..first) {
            self.current.store(index, Ordering::Relaxed);
            let base = &self.bases[index];
            let mut attempt = request.clone();
            *attempt.uri_mut() = format!("{base}{}", request.uri()).parse()?;
            let error = match self.client.request(attempt).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let was_sent = !error.is_connect();
            // The outer errors only name layers of the HTTP client.
            let cause = anyhow!(error).root_cause().to_string();
            failures.push(format!("{base} cannot be reached ({cause})"));
            if was_sent {
                break;
            }
        }
        let hint = match self.base().starts_with("https") {
            true => {
                "check that the server is running, uses TLS, and has a certificate from a public \
                 CA or the CA in --ca"
            }
            false => "is the server running?",
        };
        bail!("{}; {hint}", failures.join("; "))
    }

    async fn send_buffered(
        &self,
        request: http::Request<Full<Bytes>>,
        keep_positions: bool,
    ) -> Result<ApiResponse> {
        let response = self.send_streaming(request).await?;
        let status = response.status();
        let text = read_body(response).await?;
        match status.is_success() {
            true => Ok(ApiResponse {
                text,
                as_json: self.as_json,
            }),
            false => Err(problem_to_error(status, &text, keep_positions)),
        }
    }
}

/// Validates a node's URL, and removes a trailing slash.
fn parse_base(url: &str) -> Result<String> {
    let base = url.trim_end_matches('/');
    let uri: Uri = base.parse().with_context(|| format!("--server {base:?}"))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.authority().is_none() {
        bail!("--server {base:?}: expected http://HOST:PORT or https://HOST:PORT");
    }
    Ok(base.to_owned())
}

/// Reads a whole response body as text.
async fn read_body(response: Response<Incoming>) -> Result<String> {
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect();
    let bytes = body
        .await
        .map_err(|error| anyhow!("connection lost while reading the response: {error}"))?;
    let text = String::from_utf8(bytes.to_bytes().into());
    text.context("the response is not valid UTF-8")
}

/// Converts an error response (problem details) into an error.
fn problem_to_error(status: StatusCode, body: &str, keep_positions: bool) -> anyhow::Error {
    let message = match serde_json::from_str(body) {
        Ok(ProblemView { title, detail, .. }) => {
            let detail = match keep_positions {
                true => &*detail,
                false => without_json_position(&detail),
            };
            describe_problem(&title, status.as_u16(), detail)
        }
        // The body is not one of the API's JSON errors, perhaps because a proxy sent it, so report
        // only the status.
        Err(_) => format!("the server returned {status}"),
    };
    match status.is_client_error() {
        true => RequestRejected { status, message }.into(),
        false => anyhow!(message),
    }
}

impl ApiRequest<'_> {
    /// Adds a query parameter if `value` is `Some`.
    pub fn query(mut self, name: &str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            let separator = if self.target.contains('?') { '&' } else { '?' };
            let (name, value) = (encode(name), encode(&value.to_string()));
            self.target.push_str(&format!("{separator}{name}={value}"));
        }
        self
    }

    /// Adds a `label.KEY=VALUE` query parameter for each `--label` flag.
    ///
    /// # Errors
    /// Fails if a label is not of the form `KEY=VALUE`.
    pub fn with_labels(self, labels: &[String]) -> Result<Self> {
        let labels = parse_pairs("--label", '=', labels)?.into_iter();
        Ok(labels.fold(self, |request, (key, value)| {
            request.query(&format!("label.{key}"), Some(value))
        }))
    }

    pub fn json(self, body: &Value) -> Self {
        self.raw_json(body.to_string())
    }

    /// Sets a JSON body that is sent verbatim.
    pub fn raw_json(self, body: impl Into<Vec<u8>>) -> Self {
        let body = Some(("application/json", body.into()));
        Self { body, ..self }
    }

    pub fn ndjson(self, body: Vec<u8>) -> Self {
        let body = Some(("application/x-ndjson", body));
        Self { body, ..self }
    }

    /// Sets whether errors keep their line and column in the JSON body. By default they do not,
    /// because the user never sees a body that was built from flags.
    pub fn keep_error_positions(self, keep_positions: bool) -> Self {
        Self {
            keep_positions,
            ..self
        }
    }

    pub fn idempotency_key(mut self, key: Option<http::HeaderValue>) -> Self {
        self.idempotency_key = key;
        self
    }

    /// Makes the request conditional on the resource's version.
    pub fn if_match(self, version: u64) -> Self {
        let if_match = Some(version);
        Self { if_match, ..self }
    }

    /// Extends the timeout by `wait`.
    pub fn extend_timeout(self, wait: Span) -> Self {
        Self {
            extra_timeout: wait,
            ..self
        }
    }

    #[cfg(test)]
    pub fn target(&self) -> &str {
        &self.target
    }

    fn build(self) -> Result<http::Request<Full<Bytes>>> {
        let server = self.server;
        let mut request = http::Request::builder()
            .method(self.method)
            .uri(&self.target);
        if let Some(token) = &server.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if let Some(key) = self.idempotency_key {
            request = request.header("idempotency-key", key);
        }
        if let Some(version) = self.if_match {
            request = request.header(header::IF_MATCH, format!("\"{version}\""));
        }
        if let Some((media_type, _)) = &self.body {
            request = request.header(header::CONTENT_TYPE, *media_type);
        }
        let bytes = self.body.map(|(_, bytes)| bytes).unwrap_or_default();
        Ok(request.body(Full::from(bytes))?)
    }

    /// Sends the request and streams the possibly endless response line by line.
    ///
    /// # Errors
    /// Fails if the request fails; with [`RequestRejected`] if a retry would not help.
    pub async fn lines(self) -> Result<LineStream> {
        Ok(LineStream {
            body: self.stream().await?,
            buffer: Vec::new(),
        })
    }

    /// Sends the request and streams the response as raw bytes.
    ///
    /// # Errors
    /// See [`ApiRequest::lines`].
    pub async fn stream(self) -> Result<BodyStream> {
        let (server, timeout) = (self.server, REQUEST_TIMEOUT + self.extra_timeout.std());
        let keep_positions = self.keep_positions;
        let request = self.build()?;
        let result = tokio::time::timeout(timeout, server.send_streaming(request)).await;
        let response = result.map_err(|_| anyhow!("{} did not respond", server.base()))??;
        let status = response.status();
        if !status.is_success() {
            let body = read_body(response).await?;
            return Err(problem_to_error(status, &body, keep_positions));
        }
        Ok(BodyStream(response.into_body()))
    }

    async fn send(self) -> Result<ApiResponse> {
        let (server, timeout) = (self.server, REQUEST_TIMEOUT + self.extra_timeout.std());
        let keep_positions = self.keep_positions;
        let request = self.build()?;
        match tokio::time::timeout(timeout, server.send_buffered(request, keep_positions)).await {
            Ok(result) => result,
            Err(_) => Err(anyhow!(
                "{} did not respond within {timeout:?}; the request may or may not have taken \
                 effect",
                server.base()
            )),
        }
    }
}

impl<'a> IntoFuture for ApiRequest<'a> {
    type Output = Result<ApiResponse>;
    type IntoFuture = BoxFuture<'a, Result<ApiResponse>>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}

impl ApiResponse {
    /// Parses the response as one of the types in [`crate::api::response_types`].
    ///
    /// # Errors
    /// Fails if the response does not have that shape.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_str(&self.text).context("cannot parse the server's response")
    }

    /// Prints the raw response with `--json`; otherwise parses it and calls `print_text`.
    ///
    /// # Errors
    /// Without `--json`, fails if the response is not a `T`.
    pub fn print<T: DeserializeOwned>(&self, print_text: impl FnOnce(&T)) -> Result<()> {
        if self.as_json {
            print_data(self.text.trim_end());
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
            print_data(self.text.trim_end());
            return self.parse();
        }
        self.parse().inspect(print_text)
    }
}

/// Builds an API path under `/v1` from percent-encoded segments.
pub fn api_path<const N: usize>(segments: [&str; N]) -> String {
    let segments = segments
        .iter()
        .map(|segment| format!("/{}", encode(segment)));
    segments.fold("/v1".to_owned(), |path, segment| path + &segment)
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, PERCENT_ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_queries_are_encoded() {
        let plain = api_path(["a.b_c~d-1", "a/b c:ü"]);
        assert_eq!(plain, "/v1/a.b_c~d-1/a%2Fb%20c%3A%C3%BC");
        let server = ApiClient::new(&ClientArgs::for_url("http://a", None)).unwrap();
        let request = server
            .get("/x")
            .query("none", None::<u8>)
            .query("at", Some("+08:00"));
        let request = request.with_labels(&["order=3 1".into()]).unwrap();
        assert_eq!(request.target, "/x?at=%2B08%3A00&label.order=3%201");
    }

    /// Starts a server with canned responses, which runs until the returned sender is dropped.
    async fn serve() -> (ApiClient, tokio::sync::oneshot::Sender<()>) {
        use axum::http::{HeaderMap, StatusCode};
        use axum::routing::get;
        let problem = r#"{"type":"no-task","title":"There is no such task",
            "status":404,"detail":"look elsewhere"}"#;
        let router = axum::Router::new()
            .route(
                "/who",
                get(|headers: HeaderMap| async move {
                    format!(
                        "{{\"bearer\":{:?}}}",
                        headers["authorization"].to_str().unwrap()
                    )
                }),
            )
            .route(
                "/gone",
                get(move || async move { (StatusCode::NOT_FOUND, problem) }),
            );
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let limits = crate::api::serve::Limits::default();
        tokio::spawn(crate::api::serve::serve(listener, router, limits, async {
            let _ = stopped.await;
        }));
        let remote = ClientArgs::for_url(&server, Some("t".into()));
        (ApiClient::new(&remote).unwrap(), stop)
    }

    #[tokio::test]
    async fn returns_responses_and_problem_details() {
        let (server, _stop) = serve().await;
        let response = server.get("/who").await.unwrap();
        assert_eq!(response.parse::<Value>().unwrap()["bearer"], "Bearer t");
        let error = server.get("/gone").await.err().unwrap().to_string();
        assert_eq!(error, "There is no such task (404): look elsewhere");
    }

    #[test]
    fn error_without_problem_details_reports_the_status() {
        let error = problem_to_error(StatusCode::BAD_GATEWAY, "<html>", false);
        assert_eq!(error.to_string(), "the server returned 502 Bad Gateway");
    }

    #[tokio::test]
    async fn unexpected_response_is_an_error_unless_printed_as_json() {
        let (server, _stop) = serve().await;
        let mut response = server.get("/who").await.unwrap();
        let print_text = |_: &crate::api::response_types::Apps| unreachable!();
        let error = response.print(print_text).unwrap_err();
        assert_eq!(error.to_string(), "cannot parse the server's response");
        response.as_json = true;
        response.print(print_text).unwrap();
    }

    #[tokio::test]
    async fn connection_error_names_the_server() {
        // Bind and close a listener to get a port that nothing listens on.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        drop(listener);
        let server = ApiClient::new(&ClientArgs::for_url(&url, None)).unwrap();
        let error = server.get("/").await.err().unwrap().to_string();
        assert!(
            error.contains(&format!("{url} cannot be reached (connection refused by ")),
            "{error}"
        );
    }

    #[test]
    fn validates_server_url() {
        let server =
            |url: &str| ApiClient::new(&ClientArgs::for_url(url, None)).map(|s| s.bases.join(" "));
        assert_eq!(server("http://a:1/").unwrap(), "http://a:1");
        assert_eq!(server("https://a").unwrap(), "https://a");
        assert_eq!(
            server(" http://a, http://b/,").unwrap(),
            "http://a http://b"
        );
        assert!(server("http://a,b").is_err() && server(",").is_err());
        assert!(server("a:1").is_err() && server("ftp://a").is_err());
    }
}
