//! Makes `object_store` use this crate's HTTP client, configured by the `AWS_` variables that
//! `object_store` defines. Those that the client cannot honour are reported.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream;
use http::header::{PROXY_AUTHORIZATION, USER_AGENT};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::TokioExecutor;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

use crate::executor::{Connector, Guard, Proxy, TrustStore};
use crate::model::Span;

/// Default timeout for sending one request, such as a part, and receiving the response headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Default timeout for each read of a response body.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The standard environment variable that names a CA file.
const CA_BUNDLE_VAR: &str = "AWS_CA_BUNDLE";
/// The client options that are implemented here.
const SUPPORTED: [&str; 6] = [
    "AWS_ALLOW_HTTP",
    "AWS_PROXY_EXCLUDES",
    "AWS_PROXY_URL",
    "AWS_READ_TIMEOUT",
    "AWS_TIMEOUT",
    "AWS_USER_AGENT",
];

#[allow(clippy::disallowed_methods)] // reason: S3 is configured through the environment by convention
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn duration(name: &str, default: Duration) -> io::Result<Duration> {
    let parsed = variable(name).map(|text| Span::parse(&text.replace(' ', "")));
    let parsed = parsed
        .transpose()
        .map_err(|error| io::Error::other(format!("{name}: {error}")))?;
    Ok(parsed.map_or(default, Span::std))
}

#[derive(Clone, Debug)]
pub(super) struct S3Connector {
    allows_http: bool,
    proxy: Option<Arc<Proxy>>,
    request_timeout: Duration,
    read_timeout: Duration,
}

impl S3Connector {
    pub fn from_env() -> io::Result<S3Connector> {
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let mut options = names.filter(|name| {
            name.strip_prefix("AWS_")
                .is_some_and(|key| key.to_lowercase().parse::<ClientConfigKey>().is_ok())
        });
        if let Some(name) = options.find(|name| !SUPPORTED.contains(&name.as_str())) {
            tracing::warn!("{name} is not supported and has no effect");
        }
        let has_credentials = [
            "AWS_ACCESS_KEY_ID",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ];
        if variable("AWS_PROFILE").is_some()
            && has_credentials
                .into_iter()
                .all(|name| variable(name).is_none())
        {
            return Err(io::Error::other(
                "AWS_PROFILE is not supported; export its keys with `aws configure export-credentials --format env`, or unset it",
            ));
        }
        let bypass = variable("AWS_PROXY_EXCLUDES").unwrap_or_default();
        let bypass: Vec<String> = bypass
            .split(',')
            .filter(|host| !host.is_empty())
            .map(str::to_owned)
            .collect();
        let proxy = variable("AWS_PROXY_URL")
            .map(|url| Proxy::parse(&url, &bypass, true))
            .transpose();
        let proxy = proxy.map_err(|error| {
            io::Error::other(
                error
                    .replace("callbacks.proxy", "AWS_PROXY_URL")
                    .replace("callbacks.no_proxy", "AWS_PROXY_EXCLUDES"),
            )
        })?;
        let is_off = |value: String| {
            ["false", "0", "no", "n", "off"].contains(&value.to_lowercase().as_str())
        };
        Ok(S3Connector {
            allows_http: !variable("AWS_ALLOW_HTTP").is_some_and(is_off),
            proxy: proxy.map(Arc::new),
            request_timeout: duration("AWS_TIMEOUT", REQUEST_TIMEOUT)?,
            read_timeout: duration("AWS_READ_TIMEOUT", READ_TIMEOUT)?,
        })
    }
}

impl HttpConnector for S3Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // The library asks for plain HTTP itself only to fetch an instance's credentials.
        let is_metadata = options
            .get_config_value(&ClientConfigKey::AllowHttp)
            .as_deref()
            == Some("true")
            && !self.allows_http;
        let settings = S3Connector {
            allows_http: self.allows_http || is_metadata,
            ..self.clone()
        };
        let trust = TrustStore::new(CA_BUNDLE_VAR, variable(CA_BUNDLE_VAR).map(Into::into));
        let connector = Connector::new(Guard::none(), trust.into(), self.proxy.clone());
        Ok(HttpClient::new(HyperService {
            client: Client::builder(TokioExecutor::new()).build(connector),
            user_agent: options
                .get_config_value(&ClientConfigKey::UserAgent)
                .and_then(|text| text.parse().ok()),
            settings,
        }))
    }
}

#[derive(Debug)]
struct HyperService {
    client: Client<Connector, HttpRequestBody>,
    user_agent: Option<http::HeaderValue>,
    settings: S3Connector,
}

#[async_trait]
impl HttpService for HyperService {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.uri().scheme_str() == Some("http") && !self.settings.allows_http {
            return Err(HttpError::new(
                HttpErrorKind::Unknown,
                io::Error::other("AWS_ALLOW_HTTP forbids an endpoint without TLS"),
            ));
        }
        let login = self
            .settings
            .proxy
            .as_ref()
            .and_then(|proxy| proxy.authorization_for(request.uri()));
        request
            .headers_mut()
            .extend(login.map(|login| (PROXY_AUTHORIZATION, login)));
        request
            .headers_mut()
            .extend(self.user_agent.clone().map(|agent| (USER_AGENT, agent)));
        let to_http_error = |error: Error| {
            let kind = if error.is_connect() {
                HttpErrorKind::Connect
            } else {
                HttpErrorKind::Request
            };
            HttpError::new(kind, error)
        };
        let response = timeout(self.settings.request_timeout, self.client.request(request)).await;
        let response =
            response.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?;
        Ok(response
            .map_err(to_http_error)?
            .map(|body| with_read_timeout(body, self.settings.read_timeout)))
    }
}

/// Wraps a response body with a read timeout.
fn with_read_timeout(from: Incoming, limit: Duration) -> HttpResponseBody {
    let next = move |mut body: Incoming| async move {
        let frame = timeout(limit, body.frame()).await;
        let frame = frame.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?;
        let frame = frame.transpose();
        let frame = frame.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
        Ok(frame.map(|frame: Frame<Bytes>| (frame, body)))
    };
    HttpResponseBody::new(StreamBody::new(stream::try_unfold(from, next)))
}
