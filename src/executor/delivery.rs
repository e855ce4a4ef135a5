//! The `Delivery` trait, which separates the executor from the network, and its request and result
//! types.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::model::{Fence, Group, Http, Key, NodeId, Seq, Span, Time};
use crate::state::ActiveEndpoint;

/// Sends webhook requests. Implemented over HTTP, and by fakes in tests.
pub trait Delivery: Send + Sync + 'static {
    /// Sends one request. The future must complete within the request's timeout, because the
    /// executor sets no deadline of its own.
    fn deliver(&self, call: DeliveryRequest) -> BoxFuture<'static, DeliveryResult>;

    /// Like [`Delivery::deliver`], but gives up early if packets seem not to reach the receiver, so that
    /// another node can try.
    fn deliver_or_give_up(
        &self,
        call: DeliveryRequest,
        _connect_timeout: Duration,
    ) -> BoxFuture<'static, Result<DeliveryResult, RouteError>> {
        self.deliver(call).map(Ok).boxed()
    }

    /// Returns why the endpoint's deliveries wait for credentials, if they do on this node.
    fn credentials_error(&self, _app: &str, _endpoint: &Arc<ActiveEndpoint>) -> Option<String> {
        None
    }
}

/// Packets from this node seem not to reach the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RouteError {
    /// Nothing was sent.
    #[error("timed out while connecting")]
    ConnectTimeout,
    /// The request may have arrived, if only the acknowledgements were lost.
    #[error("the receiver's host did not acknowledge the request")]
    Unacknowledged,
    /// The request may have arrived, if it was the receiver and not a firewall that reset the connection.
    #[error("the connection was reset, and no new one can be made")]
    Severed,
}

impl From<RouteError> for DeliveryResult {
    fn from(error: RouteError) -> DeliveryResult {
        let kind = match error {
            RouteError::ConnectTimeout => FailureKind::Connect,
            RouteError::Unacknowledged | RouteError::Severed => FailureKind::Broken,
        };
        DeliveryResult::failed(kind, error.to_string())
    }
}

/// One webhook request to send.
#[derive(Clone, Debug)]
pub struct DeliveryRequest {
    pub seq: Seq,
    pub fence: Fence,
    /// Tells the task's work items apart; 0 for work from before feature level 15.
    pub work: u64,
    pub key: Key,
    pub due: Time,
    /// If this is a parent task that waited for child tasks, the results of those children.
    pub group: Option<Group>,
    /// Wall-clock time at which the attempt started.
    pub started: Time,
    /// The node that sends the request.
    pub node: NodeId,
    pub http: Http,
    /// The endpoint that covers the URL.
    pub endpoint: Option<Arc<ActiveEndpoint>>,
    /// Covers the whole exchange, from connecting to the end of the response.
    pub timeout: Span,
}

/// The result of a delivery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryResult {
    /// The HTTP status, or 0 if there was no response.
    pub status: u16,
    /// The raw `Retry-After` header.
    pub retry_after: Option<Box<str>>,
    /// The raw `Horolog-Snooze` header.
    pub snooze: Option<Box<str>>,
    /// Where a redirect points.
    pub location: Option<Arc<str>>,
    /// The start of the response body.
    pub body: Option<Arc<str>>,
    /// Set if the request could not be sent or the response was not fully received.
    pub failure: Option<DeliveryFailure>,
    pub connection: ConnectionAge,
}

/// Whether a delivery's connection had carried a response before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConnectionAge {
    /// The exchange broke off, or the delivery went to a handler or through another node.
    #[default]
    Unknown,
    /// The delivery failed before the receiver's host had accepted a new connection and its request.
    Unaccepted,
    New,
    Reused,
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
    /// The endpoint's credentials are not available, or the receiver rejected its access token
    /// (`was_sent`). The same attempt is started again after `retry_in`.
    AwaitingCredentials {
        retry_in: Duration,
        was_sent: bool,
    },
    /// The URL could lead the endpoint's credentials outside its prefix. Nothing was sent, and the
    /// failure is permanent.
    AmbiguousPath,
    /// The connection failed mid-request, or the response was incomplete.
    Broken,
    /// A handler returned an error or panicked, or a chat bot reported an error in a 200. The status
    /// says whether the failure is retryable.
    Handler,
}

impl FailureKind {
    /// Returns whether the attempt has no outcome, and is started again later.
    pub fn is_deferral(self) -> bool {
        matches!(
            self,
            FailureKind::ResourceExhausted | FailureKind::AwaitingCredentials { .. }
        )
    }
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
