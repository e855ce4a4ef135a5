//! Who belongs to the cluster, changed while it runs.

use axum::extract::State;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

use super::cluster::ClusterDto;
use crate::api::base::body::Json;
use crate::api::base::params::Path;
use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::request::Api;
use crate::api::request::write::json;
use crate::model::NodeId;
use crate::raft::Cluster;

/// A node to add.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewNode {
    id: NodeId,
    /// Its peer address.
    #[schema(example = "10.0.0.4:7500")]
    peer: String,
    /// Make it a voter once it has caught up; true by default.
    promote: Option<bool>,
}

/// The node that takes another's place.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Successor {
    id: NodeId,
    /// Its peer address.
    #[schema(example = "10.0.0.4:7500")]
    peer: String,
}

/// Who is to lead.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLeader {
    /// A voter; when it is left out, the one that has the most of the log.
    node: Option<NodeId>,
}

/// Whether a node is to own shards.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    node: NodeId,
    /// False takes it back; true by default.
    drain: Option<bool>,
}

/// Adds a node: first as a learner, then as a voter.
#[utoipa::path(post, path = "/v1/cluster/nodes", tag = "cluster", responses(
    (status = 200, description = "The cluster with the node", body = ClusterDto),
    (status = 409, description = "The membership was not changed"),
))]
pub async fn add(State(api): State<Arc<Api>>, Json(node): Json<NewNode>) -> Answer {
    check(node.id, &node.peer)?;
    let cluster = api.cluster()?;
    let added = cluster.add(node.id, node.peer, node.promote.unwrap_or(true));
    shown(cluster, added.await).await
}

/// Removes a node for good: it never comes back with its directory. Its shards go to the others.
/// This is refused when those that remain would have no majority that answers.
#[utoipa::path(delete, path = "/v1/cluster/nodes/{id}", operation_id = "remove_node", tag = "cluster",
    params(("id" = u64, Path, description = "the node's number")), responses(
    (status = 200, description = "The cluster without the node", body = ClusterDto),
    (status = 409, description = "The membership was not changed"),
))]
pub async fn remove(State(api): State<Arc<Api>>, Path(id): Path<String>) -> Answer {
    let id = number(&id)?;
    let cluster = api.cluster()?;
    shown(cluster, cluster.remove(id).await).await
}

/// Takes in a node that is running and waits to be added, and removes another once it has caught up, in one
/// step: there are never fewer voters than before. This may take minutes.
#[utoipa::path(post, path = "/v1/cluster/nodes/{id}/replace", tag = "cluster",
    params(("id" = u64, Path, description = "the node that goes; it may be dead")), responses(
    (status = 200, description = "The cluster with the new node", body = ClusterDto),
    (status = 409, description = "The membership was not changed, or only so far that the new node is a learner"),
))]
pub async fn replace(
    State(api): State<Arc<Api>>,
    Path(old): Path<String>,
    Json(Successor { id, peer }): Json<Successor>,
) -> Answer {
    let old = number(&old)?;
    check(id, &peer)?;
    let cluster = api.cluster()?;
    shown(cluster, cluster.replace(old, id, peer).await).await
}

/// Moves the lead to another voter. If that one does not take it in time, the present leader takes it
/// again.
#[utoipa::path(post, path = "/v1/cluster/lead", tag = "cluster", responses(
    (status = 200, description = "The cluster with its new leader", body = ClusterDto),
    (status = 409, description = "The lead was not moved"),
))]
pub async fn lead(
    State(api): State<Arc<Api>>,
    Json(NewLeader { node }): Json<NewLeader>,
) -> Answer {
    let cluster = api.cluster()?;
    shown(cluster, cluster.move_lead(node).await.map(drop)).await
}

/// Drains a node: it gives its shards to the others and takes no more, until it is taken back or starts
/// again. The answer comes when it owns none; attempts that it has begun go on.
#[utoipa::path(post, path = "/v1/cluster/drain", tag = "cluster", responses(
    (status = 200, description = "The cluster afterwards", body = ClusterDto),
    (status = 409, description = "The node still owns shards"),
))]
pub async fn drain(State(api): State<Arc<Api>>, Json(asked): Json<Drain>) -> Answer {
    let cluster = api.cluster()?;
    let drained = cluster.drain(asked.node, asked.drain.unwrap_or(true)).await;
    shown(cluster, drained).await
}

/// The cluster as it is after a change, or why it was not changed.
async fn shown(cluster: &Cluster, changed: Result<(), String>) -> Answer {
    changed.map_err(|reason| Problem::new(Kind::Membership, reason))?;
    Ok(json(&ClusterDto::of(cluster).await))
}

fn number(id: &str) -> Result<NodeId, Problem> {
    let number = id.parse().ok().filter(|id| *id > 0);
    number.ok_or_else(|| Problem::invalid(format!("{id:?} is no node id; ids are 1, 2, 3, …")))
}

fn check(id: NodeId, peer: &str) -> Result<(), Problem> {
    if id == 0 {
        return Err(Problem::invalid("`id` is 0; node ids begin with 1"));
    }
    let port = peer.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    if !matches!(port, Some(Ok(1..))) || peer.len() > 256 {
        return Err(Problem::invalid("`peer` is no address; write host:port"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_to_add_are_checked() {
        let check = |text: &str| {
            let node: NewNode = crate::api::base::body::parse(text.as_bytes())?;
            check(node.id, &node.peer)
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
