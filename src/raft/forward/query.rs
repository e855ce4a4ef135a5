//! Opaque queries about another node's in-memory state. Higher layers define the encoding and
//! register the handler.

use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

use super::Forwarder;
use crate::model::NodeId;
use crate::rpc::{CallError, kind};

/// Serves queries from this node and its peers.
pub trait QueryHandler: Send + Sync + 'static {
    fn handle(&self, request: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>>;
}

/// Why a query has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("this node has just started")]
    NoHandler,
    #[error(transparent)]
    Call(#[from] CallError),
    /// The handler or the queried peer failed with this message.
    #[error("{0}")]
    Failed(String),
}

impl Forwarder {
    /// Registers the query handler. Later calls are ignored.
    pub(crate) fn set_query_handler(&self, handler: Arc<dyn QueryHandler>) {
        let _ = self.query_handler.set(handler);
    }

    /// Sends a query to `node`, which may be this node.
    pub(crate) async fn query(
        &self,
        node: NodeId,
        request: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, QueryError> {
        if node == self.ctx.node {
            return self.handle_query(request).await;
        }
        let response = self.replica.request(node, kind::QUERY, &request, timeout);
        let result: Result<_, String> = response.await?;
        result.map_err(QueryError::Failed)
    }

    pub(crate) async fn handle_query(&self, request: Vec<u8>) -> Result<Vec<u8>, QueryError> {
        match self.query_handler.get() {
            Some(handler) => handler.handle(request).await.map_err(QueryError::Failed),
            None => Err(QueryError::NoHandler),
        }
    }
}
