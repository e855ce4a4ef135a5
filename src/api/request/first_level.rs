//! Keeps a write from being prepared before the node knows its cluster's feature level.
//!
//! Such a write would get the defaults of the oldest release, and be stored with them once a leader
//! is elected.

use axum::extract::Request;

use super::ApiState;
use crate::api::types::problem::Problem;
use crate::raft::Cluster;

/// These routes store no defaults, and an operator may need them to get a cluster started.
const EXEMPT_ROUTES: [&str; 3] = ["/v1/cluster", "/v1/lifecycle", "/v1/sessions"];

/// Returns whether the request must [`wait`] for the level.
pub(crate) fn is_awaited_by(api: &ApiState, request: &Request) -> bool {
    if api.cluster.get().is_some_and(Cluster::has_level) {
        return false;
    }

    let path = request.uri().path();
    let is_exempt = EXEMPT_ROUTES.iter().any(|route| path.starts_with(route));
    !is_exempt && !request.method().is_safe()
}

/// Waits for the level. A node that has not joined its cluster refuses at once. That cannot be left
/// to the handler, because the node may join while the request's body is being read.
pub(crate) async fn wait(api: &ApiState) -> Result<(), Problem> {
    Ok(api.cluster()?.wait_for_level().await?)
}
