//! Builds and signs the HTTP request of a delivery.

use std::io::Write as _;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{
    CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT,
};
use http::{Method, Uri};
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Frame, SizeHint};

use super::proxy::Proxy;
use crate::executor::delivery::DeliveryRequest;
use crate::executor::signing::{Keyring, KeyringError};
use crate::model::{Body, Time};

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
/// Enough for the content length and the values of [`HEADER_NAMES`], apart from the application and the task id.
const HEADER_VALUES_BYTES: usize = 160;

/// The parts of a request that stay the same if it is resent. They share one allocation, because
/// allocating each of them takes a twentieth of a delivery's CPU time.
pub(super) struct RequestContent {
    bytes: Bytes,
    url: Range<usize>,
    content_length: Range<usize>,
    /// A copy, because all cores would contend for the reference count of a shared value.
    user_agent: Option<Range<usize>>,
    body: Range<usize>,
    header_values: [Range<usize>; HEADER_NAMES.len()],
    signatures: Option<String>,
}

impl RequestContent {
    /// # Errors
    /// Fails if the application has signing keys that this node cannot use.
    pub fn signed(
        call: &DeliveryRequest,
        user_agent: Option<&HeaderValue>,
        keyring: &Keyring,
    ) -> Result<RequestContent, KeyringError> {
        let url = call.http.called_url();
        let key = &call.key;
        let body = match &call.http.body {
            Body::Empty => &[],
            Body::Text(text) | Body::Json(text) => text.as_bytes(),
            Body::Bytes(bytes) => &bytes[..],
        };
        let header_bytes = key.app.len()
            + key.id.len()
            + user_agent.map_or(0, HeaderValue::len)
            + HEADER_VALUES_BYTES;
        let mut buffer = Buffer(Vec::with_capacity(url.len() + header_bytes + body.len()));

        let header_values = [
            buffer.push_webhook_id(call),
            buffer.push_number(call.started.0 / 1000),
            buffer.push(&*key.app),
            buffer.push(&*key.id),
            buffer.push_number(call.fence.attempt),
            buffer.push_time(call.due),
            buffer.push_number(call.fence.number()),
            buffer.push_number(call.node),
        ];
        let text =
            |n: usize| str::from_utf8(&buffer.0[header_values[n].clone()]).unwrap_or_default();
        let signatures = keyring.signatures(&key.app, call.started, (text(0), text(1)), body)?;

        Ok(RequestContent {
            url: buffer.push(&*url),
            content_length: buffer.push_number(body.len()),
            user_agent: user_agent.map(|value| buffer.push(value)),
            body: buffer.push(body),
            bytes: buffer.0.into(),
            header_values,
            signatures,
        })
    }

    /// Builds the request, with the task's headers and horolog's own.
    pub fn to_request(
        &self,
        call: &DeliveryRequest,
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
        if let Some(user_agent) = &self.user_agent {
            let user_agent = HeaderValue::from_maybe_shared(part(user_agent))?;
            headers.entry(USER_AGENT).or_insert(user_agent);
        }
        if send_length {
            headers.insert(
                CONTENT_LENGTH,
                HeaderValue::from_maybe_shared(part(&self.content_length))?,
            );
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

/// Collects the parts of a request. Each method returns the position of what it has appended.
struct Buffer(Vec<u8>);

impl Buffer {
    fn push(&mut self, part: impl AsRef<[u8]>) -> Range<usize> {
        let start = self.0.len();
        self.0.extend_from_slice(part.as_ref());
        start..self.0.len()
    }

    fn push_number(&mut self, number: impl itoa::Integer) -> Range<usize> {
        self.push(itoa::Buffer::new().format(number))
    }

    fn push_time(&mut self, time: Time) -> Range<usize> {
        let start = self.0.len();
        // Writing to memory cannot fail.
        let _ = write!(self.0, "{time}");
        start..self.0.len()
    }

    /// Appends the value of the `webhook-id` header, which receivers use as an idempotency key. It is
    /// the same for all attempts of a work item and differs between work items, even across clusters
    /// and restores. It contains no dot, because the signature format uses dots as separators.
    fn push_webhook_id(&mut self, call: &DeliveryRequest) -> Range<usize> {
        // Hashing one slice is much cheaper than setting up an incremental hasher.
        let start = self.push(&*call.key.app).start;
        self.push([0]);
        self.push(&*call.key.id);
        let hash = blake3::hash(&self.0[start..]);
        self.0.truncate(start);

        self.push("task_");
        self.push(&hash.to_hex()[..16]);
        self.push("_");
        self.push_number(call.seq.0);
        if call.work > 0 {
            self.push("_");
            self.push_number(call.work);
        }
        start..self.0.len()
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
