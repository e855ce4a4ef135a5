//! The `Delivery` trait, which separates the executor from the network, and its request and result
//! types.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::model::{Fence, Group, Http, Key, NodeId, Seq, Span, Time};

/// Sends webhook requests. Implemented over HTTP, and by fakes in tests.
pub trait Delivery: Send + Sync + 'static {
    /// Sends one request. The future must complete within the request's timeout, because the
    /// executor sets no deadline of its own.
    fn deliver(&self, call: DeliveryRequest) -> BoxFuture<'static, DeliveryResult>;
}

/// One webhook request to send.
#[derive(Clone, Debug)]
pub struct DeliveryRequest {
    pub seq: Seq,
    pub fence: Fence,
    pub key: Key,
    pub due: Time,
    /// If this is a parent task that waited for child tasks, the results of those children.
    pub group: Option<Group>,
    /// Wall-clock time at which the attempt started.
    pub started: Time,
    /// The node that sends the request.
    pub node: NodeId,
    pub http: Http,
    /// Covers the whole exchange, from connecting to the end of the response.
    pub timeout: Span,
}

/// The result of a delivery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryResult {
    /// The HTTP status, or 0 if there was no response.
    pub status: u16,
    /// The raw `Retry-After` header.
    pub retry_after: Option<String>,
    /// The start of the response body.
    pub body: Option<Arc<str>>,
    /// Set if the request could not be sent or the response was not fully received.
    pub failure: Option<DeliveryFailure>,
}

/// Why a delivery did not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryFailure {
    pub kind: FailureKind,
    /// A short, human-readable description that contains no secrets.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    Timeout,
    /// DNS lookup, TCP connect or TLS handshake failed.
    Connect,
    /// The SSRF guard denied the address.
    Denied,
    /// This node is out of file descriptors, ports or memory. Nothing was sent, and the same
    /// attempt is started again.
    ResourceExhausted,
    /// The connection failed mid-request, or the response was incomplete.
    Broken,
    /// A handler returned an error or panicked. The status says whether the failure is retryable.
    Handler,
}

impl DeliveryResult {
    /// Creates a failed result with no response.
    pub fn failed(kind: FailureKind, text: impl Into<String>) -> DeliveryResult {
        DeliveryResult {
            failure: Some(DeliveryFailure {
                kind,
                text: text.into(),
            }),
            ..DeliveryResult::default()
        }
    }

    /// Creates a result with this status and an empty body.
    pub fn status(status: u16) -> DeliveryResult {
        DeliveryResult {
            status,
            ..DeliveryResult::default()
        }
    }
}
