//! HTTP client for the commands that talk to a running server.

mod args;
mod request;
mod response;

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use http::{Method, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::output::table::enable_wide;
use horolog::executor::{Connector, Guard, TrustStore};
use horolog::model::Span;
use response::{problem_to_error, read_body};

pub use args::{ClientArgs, RemoteCommand};
pub use request::{ApiRequest, api_path};
pub use response::{ApiResponse, BodyStream, LineStream, RequestRejected, is_rejected};

/// The additional timeout of a request that reads every schedule.
pub const SCAN_TIMEOUT: Span = Span::minutes(10);
/// How long a node may take to show that it is alive, if there is another to try.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// No node could be reached.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreachable(String);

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
        ApiRequest::new(self, method, path.into())
    }

    /// Returns the URL of the node in use.
    pub fn base(&self) -> &str {
        &self.bases[self.current.load(Ordering::Relaxed)]
    }

    /// Sends a request whose URI is a path, and returns as soon as the response headers arrive. Tries
    /// the next node only if the request was not sent, so it never takes effect twice.
    async fn send_streaming(
        &self,
        request: http::Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>> {
        let first = self.current.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for index in (first..self.bases.len()).chain(0..first) {
            self.current.store(index, Ordering::Relaxed);
            let base = &self.bases[index];
            let is_last = failures.len() + 1 == self.bases.len();
            if !is_last && self.is_hung(base).await? {
                failures.push(format!("{base} did not respond within {PROBE_TIMEOUT:?}"));
                continue;
            }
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
        let hint = if self.base().starts_with("https") {
            "check that the server is running, uses TLS, and has a certificate from a public \
                 CA or the CA in --ca"
        } else {
            "is the server running?"
        };
        Err(Unreachable(format!("{}; {hint}", failures.join("; "))).into())
    }

    /// The kernel accepts connections for a frozen process, so only a request can tell.
    async fn is_hung(&self, base: &str) -> Result<bool> {
        let response = self.client.get(format!("{base}/livez").parse()?);
        // Reading the body frees the connection for the real request, which reports any error.
        let probe = async { read_body(response.await?).await };
        Ok(tokio::time::timeout(PROBE_TIMEOUT, probe).await.is_err())
    }

    async fn send_buffered(
        &self,
        request: http::Request<Full<Bytes>>,
        keep_positions: bool,
    ) -> Result<ApiResponse> {
        let response = self.send_streaming(request).await?;
        let status = response.status();
        let text = read_body(response).await?;
        if status.is_success() {
            Ok(ApiResponse {
                text,
                as_json: self.as_json,
            })
        } else {
            Err(problem_to_error(status, &text, keep_positions))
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

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;
    use serde_json::Value;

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
        assert_eq!(request.target(), "/x?at=%2B08%3A00&label.order=3%201");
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
        let limits = horolog::api::serve::Limits::default();
        tokio::spawn(horolog::api::serve::serve(
            listener,
            router,
            limits,
            async {
                let _ = stopped.await;
            },
        ));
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
        let print_text = |_: &horolog::api::response_types::Apps| unreachable!();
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
