//! Aborts running requests whose credential is revoked or expires.
//!
//! Authentication yields a [`Grant`], and every handler runs under [`Grant::guard`]. When the
//! credential becomes invalid, a running handler is dropped and the client gets 401, or 504 for a
//! submit; a streaming body is aborted.
//!
//! The grant is checked *after* a response or a chunk has been produced. The log is applied in
//! order, so if the token is still in the local state, everything read from that state precedes its
//! removal. Data from another node may be newer than the local state, so:
//!
//! * writes and leases pass a read barrier ([`Grant::confirm`]);
//! * the change feed waits until this node has applied the events that it relays.

use axum::body::{Body, HttpBody as _};
use axum::http::Method;
use axum::response::Response;
use futures::StreamExt as _;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

use crate::api::request::ApiState;
use crate::api::request::credential::Credential;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::Time;
use crate::raft::Cluster;

/// How often a running request checks whether its session has expired. A single timer is not
/// enough, because sessions expire by the wall clock, which can jump.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where the credential of a request is stored.
pub enum GrantSource {
    /// A token from the node's settings. `offered` is the hash of the value that the client
    /// presented.
    Setting {
        credential: Credential,
        offered: blake3::Hash,
    },
    /// An API token stored in the replicated state. `memo` is the name that it is stored under,
    /// which derives from a hash of the secret, so a new token with the same name is not mistaken
    /// for it.
    Token { cluster: Cluster, memo: String },
    /// No stored credential: a browser session on a node that requires no token.
    Anonymous,
}

/// The credential that authenticated a request. Handlers find it in the request's extensions.
pub struct Grant {
    pub api: Arc<ApiState>,
    pub source: GrantSource,
    /// The expiry of the session, if the credential was presented as one.
    pub expires: Option<Time>,
}

/// Whether a request that uses a stored API token first waits for this node to catch up with the
/// leader, so that any revocation of the token is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationBarrier {
    Never,
    /// Catch up before running the handler, so that a lagging node does not forward writes from a
    /// revoked token.
    Before,
    /// Catch up before running the handler, but do not check the token again afterwards, so that a
    /// token can revoke itself.
    BeforeOnly,
    /// Like `Before`, but a revocation during the handler is an unknown outcome. After a 401, a
    /// producer would submit its task again under another id.
    BeforeSubmit,
}

impl RevocationBarrier {
    pub fn for_route(method: &Method, path: &str) -> RevocationBarrier {
        match (method, path) {
            (&Method::GET | &Method::HEAD, _) => RevocationBarrier::Never,
            // Do not wait to catch up with the leader on these routes: they must keep working
            // without a leader, and they return no task data.
            (_, "/v1/sessions" | "/v1/leases/extend") => RevocationBarrier::Never,
            _ if path.starts_with("/v1/lifecycle/") => RevocationBarrier::Never,
            (&Method::DELETE, _) if path.starts_with("/v1/tokens/") => {
                RevocationBarrier::BeforeOnly
            }
            (&Method::POST, "/v1/tasks" | "/v1/tasks/submits") => RevocationBarrier::BeforeSubmit,
            _ => RevocationBarrier::Before,
        }
    }
}

/// Why a credential is no longer valid.
#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Revoked {
    #[error("this token has been removed")]
    Removed,
    #[error("this session has expired; sign in again")]
    Expired,
}

impl From<Revoked> for Problem {
    fn from(revoked: Revoked) -> Problem {
        Problem::new(Kind::Unauthorized, revoked.to_string())
    }
}

impl Grant {
    /// Runs a handler, and then its response body, for as long as the credential is valid.
    pub async fn guard(
        self: Arc<Self>,
        barrier: RevocationBarrier,
        handler: impl Future<Output = Response>,
    ) -> ApiResult {
        if barrier != RevocationBarrier::Never {
            self.confirm().await?;
        }
        if barrier == RevocationBarrier::BeforeOnly {
            return Ok(handler.await);
        }
        let response = match self.while_valid(handler).await {
            Err(revoked) if barrier == RevocationBarrier::BeforeSubmit => {
                let detail = format!("the submit may have taken effect, but {revoked}");
                return Err(Problem::new(Kind::Outcome, detail));
            }
            response => response?,
        };
        Ok(response.map(|body| match body.size_hint().exact() {
            Some(_) => body,
            None => self.guard_stream(body),
        }))
    }

    /// Catches up with the leader and checks the credential again, so that a revocation
    /// acknowledged by any node is seen.
    ///
    /// # Errors
    /// 401 if the credential is no longer valid, 503 if this node cannot catch up with a leader.
    pub async fn confirm(&self) -> Result<(), Problem> {
        if matches!(self.source, GrantSource::Token { .. }) {
            // Boxed to keep the futures of all other requests small.
            Box::pin(self.api.read_barrier(false)).await?;
        }
        Ok(self.check()?)
    }

    /// Aborts a streaming body when the credential becomes invalid. The stream fails instead of
    /// ending, so that a truncated download does not look complete.
    fn guard_stream(self: Arc<Self>, body: Body) -> Body {
        let state = (self, body.into_data_stream());
        let chunks = futures::stream::try_unfold(state, |(grant, mut chunks)| async move {
            let chunk = grant.while_valid(chunks.next()).await;
            let chunk = chunk.map_err(axum::Error::new)?.transpose()?;
            Ok::<_, axum::Error>(chunk.map(|chunk| (chunk, (grant, chunks))))
        });
        Body::from_stream(chunks)
    }

    async fn while_valid<T>(&self, work: impl Future<Output = T>) -> Result<T, Revoked> {
        tokio::select! {
            biased;
            revoked = self.revoked() => Err(revoked),
            output = work => self.check().map(|()| output),
        }
    }

    /// Completes when the credential becomes invalid on this node.
    async fn revoked(&self) -> Revoked {
        loop {
            // Subscribe before checking, so that no change is missed in between.
            let notified = self.changes().map(Notify::notified);
            if let Err(revoked) = self.check() {
                return revoked;
            }
            let changed = async {
                match notified {
                    Some(notified) => notified.await,
                    None => pending().await,
                }
            };
            match self.expires {
                Some(expires) => {
                    let left = expires.since(self.api.clock.wall()).std();
                    let _ = tokio::time::timeout(left.min(SESSION_CHECK_INTERVAL), changed).await;
                }
                None => changed.await,
            }
        }
    }

    fn changes(&self) -> Option<&Notify> {
        match &self.source {
            GrantSource::Setting { credential, .. } => Some(credential.renewals()),
            GrantSource::Token { cluster, .. } => Some(cluster.memo_removals()),
            GrantSource::Anonymous => None,
        }
    }

    fn check(&self) -> Result<(), Revoked> {
        if self.expires.is_some_and(|at| at <= self.api.clock.wall()) {
            return Err(Revoked::Expired);
        }
        let exists = match &self.source {
            GrantSource::Setting {
                credential,
                offered,
            } => credential.contains(offered),
            GrantSource::Token { cluster, memo } => cluster.published_memos().contains(memo),
            GrantSource::Anonymous => true,
        };
        exists.then_some(()).ok_or(Revoked::Removed)
    }
}
