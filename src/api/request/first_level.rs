//! Keeps a write from being prepared before the node knows its cluster's feature level.
//!
//! Such a write would get the defaults of the oldest release, and be stored with them once a leader
//! is elected.

use axum::extract::Request;

use super::ApiState;
use crate::raft::Cluster;

/// These routes store no defaults, and an operator may need them to get a cluster started.
const EXEMPT_ROUTES: [&str; 3] = ["/v1/cluster", "/v1/lifecycle", "/v1/sessions"];

/// Returns the cluster if the request has to wait for its level.
pub(crate) fn awaited_by<'a>(api: &'a ApiState, request: &Request) -> Option<&'a Cluster> {
    let cluster = api.cluster.get().filter(|cluster| !cluster.has_level())?;

    let path = request.uri().path();
    let is_exempt = EXEMPT_ROUTES.iter().any(|route| path.starts_with(route));
    (!is_exempt && !request.method().is_safe()).then_some(cluster)
}
