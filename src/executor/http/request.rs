//! Builds and signs the HTTP request of a delivery.

use std::fmt::{Display, Write as _};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::header::{
    CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT,
};
use http::{Method, Uri};
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Frame, SizeHint};

use super::proxy::Proxy;
use crate::executor::delivery::DeliveryRequest;
use crate::executor::signing::{Keyring, KeyringError};
use crate::model::Body;

/// The headers that every request has, in the order of [`RequestContent::header_values`].
static HEADER_NAMES: [HeaderName; 8] = [
    HeaderName::from_static("webhook-id"),
    HeaderName::from_static("webhook-timestamp"),
    HeaderName::from_static("horolog-app"),
    HeaderName::from_static("horolog-task"),
    HeaderName::from_static("horolog-attempt"),
    HeaderName::from_static("horolog-due"),
    HeaderName::from_static("horolog-fence"),
    HeaderName::from_static("horolog-node"),
];
/// The usual number of further headers: the content type and length, the user agent and the host.
/// One more, because hyper grows a full map even to look a header up.
const STANDARD_HEADERS: usize = 5;
/// Enough for the values of [`HEADER_NAMES`], apart from the application and the task id.
const HEADER_VALUES_BYTES: usize = 160;

/// The parts of a request that stay the same if it is resent. They share one allocation, because
/// allocating each of them takes a twentieth of a delivery's CPU time.
pub(super) struct RequestContent {
    bytes: Bytes,
    url: Range<usize>,
    body: Range<usize>,
    header_values: [Range<usize>; HEADER_NAMES.len()],
    signatures: Option<String>,
}

impl RequestContent {
    /// # Errors
    /// Fails if the application has signing keys that this node cannot use.
    pub fn signed(
        call: &DeliveryRequest,
        keyring: &Keyring,
    ) -> Result<RequestContent, KeyringError> {
        let url = call.http.called_url();
        let key = &call.key;
        let body = match &call.http.body {
            Body::Empty => &[],
            Body::Text(text) | Body::Json(text) => text.as_bytes(),
            Body::Bytes(bytes) => &bytes[..],
        };
        let length = url.len() + body.len() + key.app.len() + key.id.len() + HEADER_VALUES_BYTES;
        let mut bytes = BytesMut::with_capacity(length);
        bytes.extend_from_slice(body);
        let mut append = |value: &dyn Display| {
            let start = bytes.len();
            // Writing to memory cannot fail.
            let _ = write!(bytes, "{value}");
            start..bytes.len()
        };
        let url = append(&url);
        let header_values = [
            append(&WebhookId(call)),
            append(&(call.started.0 / 1000)),
            append(&key.app),
            append(&key.id),
            append(&call.fence.attempt),
            append(&call.due),
            append(&call.fence.number()),
            append(&call.node),
        ];
        let text = |n: usize| String::from_utf8_lossy(&bytes[header_values[n].clone()]);
        let signatures = keyring.signatures(&key.app, call.started, (&text(0), &text(1)), body)?;
        Ok(RequestContent {
            bytes: bytes.freeze(),
            url,
            body: 0..body.len(),
            header_values,
            signatures,
        })
    }

    /// Builds the request, with the task's headers and horolog's own.
    pub fn to_request(
        &self,
        call: &DeliveryRequest,
        user_agent: Option<HeaderValue>,
        proxy: Option<&Proxy>,
    ) -> Result<http::Request<RequestBody>, http::Error> {
        let target = &call.http;
        let part = |at: &Range<usize>| self.bytes.slice(at.clone());
        let mut request = http::Request::builder()
            .method(target.method())
            .uri(Uri::from_maybe_shared(part(&self.url))?)
            .body(RequestBody(Full::new(part(&self.body))))?;
        let send_length = !self.body.is_empty() || !omits_content_length(request.method());
        let authorization = proxy.and_then(|proxy| proxy.authorization_for(request.uri()));
        let headers = request.headers_mut();
        headers.try_reserve(target.headers.len() + HEADER_NAMES.len() + STANDARD_HEADERS)?;
        for (name, value) in &target.headers {
            let name = HeaderName::from_bytes(name.as_bytes())?;
            headers.append(name, HeaderValue::from_str(value)?);
        }
        if matches!(target.body, Body::Json(_)) {
            let json = const { HeaderValue::from_static("application/json") };
            headers.entry(CONTENT_TYPE).or_insert(json);
        }
        if let Some(user_agent) = user_agent {
            headers.entry(USER_AGENT).or_insert(user_agent);
        }
        if send_length {
            headers.insert(CONTENT_LENGTH, self.body.len().into());
        }
        if let Some(authorization) = authorization {
            headers.insert(PROXY_AUTHORIZATION, authorization);
        }
        for (name, value) in HEADER_NAMES.iter().zip(&self.header_values) {
            headers.insert(name, HeaderValue::from_maybe_shared(part(value))?);
        }
        if let Some(signatures) = &self.signatures {
            headers.insert("webhook-signature", HeaderValue::from_str(signatures)?);
        }
        if let Some(group) = call.group {
            headers.insert("horolog-group", HeaderValue::try_from(group.to_string())?);
        }
        Ok(request)
    }
}

/// The value of the `webhook-id` header, which receivers use as an idempotency key. It is the same
/// for all attempts of a work item and differs between work items, even across clusters and restores. It contains
/// no dot, because the signature format uses dots as separators.
struct WebhookId<'a>(&'a DeliveryRequest);

impl Display for WebhookId<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut hasher = blake3::Hasher::new();
        hasher
            .update(self.0.key.app.as_bytes())
            .update(&[0])
            .update(self.0.key.id.as_bytes());
        write!(
            f,
            "task_{}_{}",
            &hasher.finalize().to_hex()[..16],
            self.0.seq.0
        )?;
        match self.0.work {
            0 => Ok(()),
            work => write!(f, "_{work}"),
        }
    }
}

/// A request body that gives no size hint when empty, so that the method alone decides whether
/// `Content-Length: 0` is sent, also over HTTP/2.
pub(super) struct RequestBody(pub Full<Bytes>);

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.0).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.0.is_end_stream() {
            SizeHint::default()
        } else {
            self.0.size_hint()
        }
    }
}

/// Returns whether an empty request with this method omits `Content-Length` (RFC 9110, 8.6). Some
/// servers reject the header there.
fn omits_content_length(method: &Method) -> bool {
    [
        Method::GET,
        Method::HEAD,
        Method::DELETE,
        Method::OPTIONS,
        Method::TRACE,
    ]
    .contains(method)
}
