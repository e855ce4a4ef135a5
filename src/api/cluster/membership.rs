//! Routes that change a running cluster: add, remove, replace and drain nodes, and transfer
//! leadership.

use axum::extract::State;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

use super::status::ClusterDto;
use crate::api::request::ApiState;
use crate::api::request::propose::json;
use crate::api::types::body::Json;
use crate::api::types::params::Path;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::NodeId;
use crate::raft::Cluster;

/// A node to add.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewNode {
    id: NodeId,
    /// The address at which the other cluster nodes reach this node.
    #[schema(example = "10.0.0.4:7500")]
    peer: String,
    /// Promote the node to voter once it has caught up; true by default.
    promote: Option<bool>,
}

/// The replacement node.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Successor)]
pub struct ReplacementNode {
    id: NodeId,
    /// The address at which the other cluster nodes reach this node.
    #[schema(example = "10.0.0.4:7500")]
    peer: String,
}

/// The target of a leadership transfer.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLeader {
    /// The voter to transfer leadership to. Defaults to the one with the most complete log.
    node: Option<NodeId>,
}

/// A request to drain or undrain a node.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Drain)]
pub struct DrainRequest {
    node: NodeId,
    /// `false` undrains the node; true by default.
    drain: Option<bool>,
}

/// Adds a node as a learner and, unless `promote` is false, makes it a voter once it has caught up.
#[utoipa::path(post, path = "/v1/cluster/nodes", tag = "cluster", responses(
    (status = 200, description = "The cluster after adding the node", body = ClusterDto),
    (status = 409, description = "The membership was not changed"),
))]
pub async fn add(State(api): State<Arc<ApiState>>, Json(node): Json<NewNode>) -> ApiResult {
    validate_node(node.id, &node.peer)?;
    let cluster = api.cluster()?;
    let added = cluster.add(node.id, node.peer, node.promote.unwrap_or(true));
    change_response(cluster, added.await).await
}

/// Permanently removes a node and moves its shards to the other nodes.
///
/// The node can never rejoin with the same data directory. The request is rejected if the remaining
/// nodes would have no reachable quorum.
#[utoipa::path(delete, path = "/v1/cluster/nodes/{id}", operation_id = "remove_node", tag = "cluster",
    params(("id" = u64, Path, description = "The node ID")), responses(
    (status = 200, description = "The cluster after removing the node", body = ClusterDto),
    (status = 409, description = "The membership was not changed"),
))]
pub async fn remove(State(api): State<Arc<ApiState>>, Path(id): Path<String>) -> ApiResult {
    let id = parse_node_id(&id)?;
    let cluster = api.cluster()?;
    change_response(cluster, cluster.remove(id).await).await
}

/// Replaces a node with one that is already running and waiting to join.
///
/// The old node is only removed once the new one has caught up, so the number of voters never
/// drops. This can take minutes.
#[utoipa::path(post, path = "/v1/cluster/nodes/{id}/replace", tag = "cluster",
    params(("id" = u64, Path, description = "The node to remove; it may be down")), responses(
    (status = 200, description = "The cluster after the replacement", body = ClusterDto),
    (status = 409, description = "The membership was not changed, or the new node was only added as a learner"),
))]
pub async fn replace(
    State(api): State<Arc<ApiState>>,
    Path(old): Path<String>,
    Json(ReplacementNode { id, peer }): Json<ReplacementNode>,
) -> ApiResult {
    let old = parse_node_id(&old)?;
    validate_node(id, &peer)?;
    let cluster = api.cluster()?;
    change_response(cluster, cluster.replace(old, id, peer).await).await
}

/// Transfers Raft leadership to another voter. If that node does not take over in time, the current
/// leader stays the leader.
#[utoipa::path(post, path = "/v1/cluster/lead", operation_id = "lead", tag = "cluster", responses(
    (status = 200, description = "The cluster with its new leader", body = ClusterDto),
    (status = 409, description = "Leadership was not transferred"),
))]
pub async fn transfer_leadership(
    State(api): State<Arc<ApiState>>,
    Json(NewLeader { node }): Json<NewLeader>,
) -> ApiResult {
    let cluster = api.cluster()?;
    change_response(cluster, cluster.transfer_leadership(node).await.map(drop)).await
}

/// Drains a node, moving its shards to the other nodes.
///
/// The node receives no shards until it is undrained or restarted. The response is sent once it
/// owns none. Deliveries that it has already started continue.
#[utoipa::path(post, path = "/v1/cluster/drain", tag = "cluster", responses(
    (status = 200, description = "The cluster after the change", body = ClusterDto),
    (status = 409, description = "The node still owns shards"),
))]
pub async fn drain(
    State(api): State<Arc<ApiState>>,
    Json(request): Json<DrainRequest>,
) -> ApiResult {
    let cluster = api.cluster()?;
    let drained = cluster
        .drain(request.node, request.drain.unwrap_or(true))
        .await;
    change_response(cluster, drained).await
}

/// Returns the cluster status after a membership change, or a 409 if the change failed.
async fn change_response(cluster: &Cluster, result: Result<(), String>) -> ApiResult {
    result.map_err(|reason| Problem::new(Kind::Membership, reason))?;
    Ok(json(&ClusterDto::from_cluster(cluster).await))
}

fn parse_node_id(id: &str) -> Result<NodeId, Problem> {
    let number = id.parse().ok().filter(|id| *id > 0);
    number.ok_or_else(|| {
        Problem::invalid(format!(
            "invalid node ID {id:?}: expected a positive integer"
        ))
    })
}

fn validate_node(id: NodeId, peer: &str) -> Result<(), Problem> {
    if id == 0 {
        return Err(Problem::invalid("`id` must be at least 1"));
    }
    let port = peer.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    if !matches!(port, Some(Ok(1..))) || peer.len() > 256 {
        return Err(Problem::invalid(
            "`peer` must be an address in the form host:port",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_new_node() {
        let check = |text: &str| {
            let node: NewNode = crate::api::types::body::parse(text.as_bytes())?;
            validate_node(node.id, &node.peer)
        };
        assert!(check(r#"{"id":4,"peer":"10.0.0.4:7500"}"#).is_ok());
        for bad in [
            r#"{"id":0,"peer":"a:1"}"#,
            r#"{"id":4,"peer":"a"}"#,
            r#"{"id":4,"peer":"a:0"}"#,
            r#"{"id":-4,"peer":"a:1"}"#,
            r#"{"id":4}"#,
        ] {
            assert_eq!(check(bad).unwrap_err().status().as_u16(), 422, "{bad}");
        }
    }
}
