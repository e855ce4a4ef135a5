//! The request for an OAuth2 access token and its response (RFC 6749, 4.4.2 and 5).

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{
    ACCEPT, AUTHORIZATION, CONTENT_TYPE, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT,
};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::{HttpClient, RequestBody, Transport, describe_error, root_cause};
use crate::executor::credentials::{ClientAuth, CredentialsError, OAuth2Client};
use crate::executor::outcome::{parse_date, parse_retry_after};
use crate::model::{Http, Time};

/// Timeout of a token request, from connecting to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a token response. Servers reject far smaller headers than such a token.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The lifetime of a token without `expires_in`. Short, because some receivers report an expired
/// token with another status than 401.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(5 * 60);
/// Cap on `expires_in`.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Cap on the `Retry-After` of a token response, because all deliveries wait meanwhile.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);
/// The error codes of RFC 6749, 5.2, and others in common use. Nothing else is quoted from an error
/// response, because it may repeat the client secret.
const ERROR_CODES: [&str; 10] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
    "invalid_target",
    "access_denied",
    "server_error",
    "temporarily_unavailable",
];
/// The bytes that form encoding escapes.
const FORM_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A prepared token request. It uses the deliveries' address checks and proxy.
#[derive(Clone)]
pub(super) struct TokenRequest {
    client: Arc<HttpClient>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
}

pub(super) struct IssuedToken {
    /// The value of the `Authorization` header.
    pub authorization: HeaderValue,
    pub lifetime: Duration,
}

/// Why no token was issued. The messages contain no secrets.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    #[error("{0}")]
    Transport(String),
    #[error("the token URL did not respond within {TIMEOUT:?}")]
    Timeout,
    #[error("the token URL responded with HTTP {0}")]
    Status(u16),
    #[error("the token URL responded with HTTP {0} ({1})")]
    Rejected(u16, &'static str),
    #[error("the token URL responded with HTTP {0}, and asked to wait {1:?}")]
    Throttled(u16, Duration),
    #[error("the response is not JSON with a valid `access_token`")]
    NoOAuth2Token,
    #[error("the response's `token_type` is not Bearer")]
    TokenType,
    #[error("the response's `expires_in` is not a number of seconds")]
    Lifetime,
}

impl TokenRequest {
    pub fn new(
        transport: &Transport,
        oauth2: &OAuth2Client,
        secret: &str,
    ) -> Result<TokenRequest, CredentialsError> {
        let target = Http {
            url: oauth2.token_url.clone(),
            ..Http::default()
        };
        let uri: Uri = (target.called_url().parse()).map_err(|_| CredentialsError::Format)?;
        let mut headers = HeaderMap::new();
        let form_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        headers.insert(CONTENT_TYPE, form_type);
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        headers.extend(transport.user_agent.clone().map(|name| (USER_AGENT, name)));
        let proxy = transport.proxy.as_ref();
        let proxy_authorization = proxy.and_then(|proxy| proxy.authorization_for(&uri));
        headers.extend(proxy_authorization.map(|value| (PROXY_AUTHORIZATION, value)));

        let scope = oauth2.scopes.join(" ");
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend((!scope.is_empty()).then_some(("scope", &*scope)));
        form.extend(oauth2.params.iter().map(|(k, v)| (&**k, &**v)));
        match oauth2.client_auth {
            ClientAuth::Basic => {
                // RFC 6749, 2.3.1: both parts are form-encoded before Basic encoding.
                let pair = format!("{}:{}", form_encode(&oauth2.client_id), form_encode(secret));
                let basic = secret_header(&format!("Basic {}", STANDARD.encode(pair)));
                headers.insert(AUTHORIZATION, basic.ok_or(CredentialsError::Format)?);
            }
            ClientAuth::Body => {
                form.extend([("client_id", &*oauth2.client_id), ("client_secret", secret)]);
            }
        }
        let encode = |(name, value)| format!("{}={}", form_encode(name), form_encode(value));
        let form: Vec<String> = form.into_iter().map(encode).collect();
        Ok(TokenRequest {
            client: transport.pools.exclusive_client(),
            uri,
            headers,
            body: form.join("&").into(),
        })
    }

    pub async fn send(self) -> Result<IssuedToken, TokenError> {
        let mut request = http::Request::new(RequestBody(Full::new(self.body)));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri;
        *request.headers_mut() = self.headers;
        let exchange = async {
            let response = self.client.request(request).await;
            let response = response.map_err(|e| TokenError::Transport(describe_error(&e).text))?;
            let (head, body) = response.into_parts();
            if let Some(delay) = requested_delay(head.status, &head.headers) {
                return Err(TokenError::Throttled(head.status.as_u16(), delay));
            }
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| {
                TokenError::Transport(format!("cannot read the response: {}", root_cause(&*error)))
            })?;
            parse_response(head.status, &body.to_bytes())
        };
        let result = tokio::time::timeout(TIMEOUT, exchange).await;
        result.unwrap_or(Err(TokenError::Timeout))
    }
}

/// Returns a header value that is left out of debug output and HTTP/2 compression tables.
pub(super) fn secret_header(value: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(value).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Returns the `Retry-After` of a 429 or 503. A date counts from the response's own `Date`.
fn requested_delay(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let value = text(RETRY_AFTER).filter(|_| matches!(status.as_u16(), 429 | 503))?;
    let sent = text(http::header::DATE)
        .and_then(parse_date)
        .unwrap_or(Time::MAX);
    Some(parse_retry_after(value, sent)?.std().min(RETRY_AFTER_MAX))
}

fn form_encode(text: &str) -> String {
    let encoded = utf8_percent_encode(text, FORM_ESCAPED).to_string();
    encoded.replace("%20", "+")
}

fn parse_response(status: StatusCode, body: &[u8]) -> Result<IssuedToken, TokenError> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    if let Some(code) = ERROR_CODES.into_iter().find(|code| json["error"] == *code) {
        return Err(TokenError::Rejected(status.as_u16(), code));
    }
    if !status.is_success() {
        return Err(TokenError::Status(status.as_u16()));
    }
    let token = json["access_token"].as_str().filter(|t| !t.is_empty());
    let authorization = token.and_then(|token| secret_header(&format!("Bearer {token}")));
    let authorization = authorization.ok_or(TokenError::NoOAuth2Token)?;
    // Contrary to the RFC, some servers omit `token_type`, or send `expires_in` as a string. Apigee
    // calls the type `BearerToken`.
    let token_type = json["token_type"].as_str().map(str::to_ascii_lowercase);
    if token_type.is_some_and(|name| !["bearer", "bearertoken"].contains(&&*name)) {
        return Err(TokenError::TokenType);
    }
    let seconds = match &json["expires_in"] {
        Value::Null => Some(LIFETIME_DEFAULT.as_secs_f64()),
        Value::String(text) => text.parse().ok(),
        other => other.as_f64(),
    };
    let seconds = seconds.filter(|s| *s >= 0.0).ok_or(TokenError::Lifetime)?;
    Ok(IssuedToken {
        authorization,
        lifetime: Duration::from_secs_f64(seconds.min(LIFETIME_MAX.as_secs_f64())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_token_responses() {
        let token = |fields: &str| format!(r#"{{"access_token":"t"{fields}}}"#);
        for (status, body, expected) in [
            (200, token(r#","token_type":"bearer""#), Ok(300)),
            (200, token(r#","token_type":"BearerToken""#), Ok(300)),
            (200, token(r#","expires_in":"3599""#), Ok(3599)),
            (200, token(r#","expires_in":1e30"#), Ok(86_400)),
            (200, token(r#","expires_in":-1"#), Err(TokenError::Lifetime)),
            (
                200,
                token(r#","token_type":"mac""#),
                Err(TokenError::TokenType),
            ),
            (200, "<html>".into(), Err(TokenError::NoOAuth2Token)),
            (302, token(""), Err(TokenError::Status(302))),
            (
                400,
                r#"{"error":"s3cret"}"#.into(),
                Err(TokenError::Status(400)),
            ),
        ] {
            let parsed = parse_response(StatusCode::from_u16(status).unwrap(), body.as_bytes());
            assert_eq!(parsed.map(|t| t.lifetime.as_secs()), expected, "{body}");
        }
    }
}
