//! Keeps a write from being prepared before the node knows its cluster's feature level.
//!
//! Such a write would get the defaults of the oldest release, and be stored with them once a leader
//! is elected.

use axum::extract::Request;

use super::ApiState;
use crate::raft::Cluster;

/// These routes store no defaults, and an operator may need them to get a cluster started.
const EXEMPT_ROUTES: [&str; 3] = ["/v1/cluster", "/v1/lifecycle", "/v1/sessions"];

tokio::task_local! {
    static IS_EARLY: bool;
}

fn needs_level(request: &Request) -> bool {
    let path = request.uri().path();
    let is_exempt = EXEMPT_ROUTES.iter().any(|route| path.starts_with(route));
    !is_exempt && !request.method().is_safe()
}

/// Returns the cluster if the request has to wait for its level.
pub(crate) fn awaited_by<'a>(api: &'a ApiState, request: &Request) -> Option<&'a Cluster> {
    let cluster = api.cluster.get().filter(|cluster| !cluster.has_level())?;
    needs_level(request).then_some(cluster)
}

/// Returns whether a write begins before the node has joined its cluster, and so cannot wait for the
/// level. It must be refused even if the node joins while its body is being read.
///
/// Call this before [`awaited_by`], so that a node which joins in between is covered by one of them.
pub(crate) fn is_early(api: &ApiState, request: &Request) -> bool {
    api.cluster.get().is_none() && needs_level(request)
}

/// Runs a handler, to which [`ApiState::cluster`] shows no cluster if its request `is_early`.
pub(crate) fn scope<F: Future>(is_early: bool, handler: F) -> impl Future<Output = F::Output> {
    IS_EARLY.scope(is_early, handler)
}

pub(crate) fn is_in_early_request() -> bool {
    IS_EARLY.try_with(|is_early| *is_early).unwrap_or(false)
}
