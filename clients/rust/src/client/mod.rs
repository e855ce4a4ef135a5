//! The API client.

mod batch;
mod builder;
mod call;
mod failover;
mod management;
mod shared_request;
mod sharing;
mod tasks;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use http::Method;
use serde::de::DeserializeOwned;

pub use self::batch::{BatchError, Submitted};
pub use self::builder::ClientBuilder;
pub use self::call::Call;
use self::sharing::Node;
use crate::transport::{Request, Transport};
use crate::{Error, Json, TraceContext};

/// The time limit of a call, including its retries. It is longer than a leader election.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

type TraceSource = Arc<dyn Fn() -> Option<TraceContext> + Send + Sync>;

/// A client for one cluster. Clones are cheap, and share their connections.
///
/// A call retries, and fails over to the next node, until its [timeout](ClientBuilder::timeout).
/// Dropping its future cancels it without affecting other calls. A request that has already been
/// sent may still take effect.
#[derive(Clone)]
pub struct Client {
    cluster: Arc<Cluster>,
    timeout: Duration,
}

struct Cluster {
    /// Never empty.
    nodes: Vec<Arc<Node>>,
    /// Counts failovers. Its remainder selects the node for the next try.
    current: AtomicUsize,
    /// Whether horolog itself has ever responded.
    was_reached: AtomicBool,
    trace_source: Option<TraceSource>,
}

impl Client {
    /// Returns a client for the nodes in `HOROLOG_SERVER`, with the token in `HOROLOG_TOKEN`. It
    /// connects when it is first used, so the cluster may be down.
    pub fn from_env() -> Result<Self, Error> {
        Self::builder().build()
    }

    /// Configures a client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Returns a clone whose calls have this timeout.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            cluster: self.cluster.clone(),
            timeout,
        }
    }

    /// Calls a route that has no method of its own, and that responds with JSON. The request is
    /// repeated if a node fails. A response that does not fit `T` counts as not being horolog's.
    pub fn request<T>(&self, method: Method, path: &str, body: Option<Json>) -> Call<T>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let request = Request::new(method, path);
        let request = match body {
            _ if !path.starts_with('/') => Err(Error::invalid("the path must start with /")),
            Some(body) => request.json(&body),
            None => Ok(request),
        };
        Call::new(self, request, |response| response.json())
    }

    pub(crate) fn with_transport(
        urls: Vec<String>,
        transport: Arc<dyn Transport>,
        trace_source: Option<TraceSource>,
    ) -> Self {
        let node = |url| Arc::new(Node::new(url, transport.clone()));
        let cluster = Cluster {
            nodes: urls.into_iter().map(node).collect(),
            current: AtomicUsize::new(0),
            was_reached: AtomicBool::new(false),
            trace_source,
        };
        Self {
            cluster: Arc::new(cluster),
            timeout: TIMEOUT_DEFAULT,
        }
    }

    fn trace_context(&self) -> Option<TraceContext> {
        let source = self.cluster.trace_source.as_ref();
        source.and_then(|it| it()).or_else(TraceContext::current)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<_> = self.cluster.nodes.iter().map(|node| &node.url).collect();
        f.debug_struct("Client")
            .field("servers", &servers)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
