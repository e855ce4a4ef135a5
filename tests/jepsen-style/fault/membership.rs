//! Cluster operations under load: adding, removing and replacing nodes, transferring leadership,
//! and draining.

use serde_json::{Value, json};
use std::time::Duration;

use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::support::{deadline, now_ms, sleep_for};
use crate::test_cluster::TestCluster;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the role of node `id` as node `observer` reports it.
fn role_of(cluster: &TestCluster, observer: u64, id: u64) -> Option<String> {
    let view = cluster.get(observer, "/v1/cluster")?.json();
    let nodes = view["nodes"].as_array()?;
    let role = nodes.iter().find(|node| node["id"] == id)?["role"].as_str();
    role.map(str::to_owned)
}

/// Sends a request to a running node other than `id`.
fn request_via_other(
    cluster: &TestCluster,
    id: u64,
    method: &str,
    path: &str,
    body: &Value,
) -> Option<(u16, Value)> {
    let mut others = cluster
        .nodes
        .iter()
        .filter(|node| node.id != id && node.is_started());
    let mut client = cluster.access.client(others.next()?.http, deadline());
    let text = body.to_string();
    let text = if body.is_null() { "" } else { &text };
    let response = client.send(method, path, "application/json", text.as_bytes());
    response
        .ok()
        .map(|response| (response.status, response.json()))
}

/// Asks the cluster to make node `to` its leader, and describes the response.
pub fn request_leader(cluster: &TestCluster, to: u64) -> Value {
    let body = json!({ "node": to });
    match request_via_other(cluster, 0, "POST", "/v1/cluster/lead", &body) {
        Some((200, _)) => json!(200),
        Some((status, body)) => json!([status, body["detail"]]),
        None => Value::Null,
    }
}

fn start_new_node(cluster: &mut TestCluster) -> (u64, String) {
    let id = cluster.next_id();
    cluster.new_node(id);
    let list = cluster.peer_list();
    let node = cluster.node(id);
    node.args = vec!["--cluster".into(), list];
    node.start();
    (id, cluster.peer(id).to_string())
}

fn add_voter(cluster: &mut TestCluster, id: u64, peer: &str) -> Result<(), String> {
    let body = json!({ "id": id, "peer": peer, "promote": true });
    let added = cluster.wait(|cluster| {
        if matches!(
            role_of(cluster, id, id).as_deref(),
            Some("follower" | "leader")
        ) {
            return Some(());
        }
        // Retrying is safe: the request names the node, so it is idempotent.
        request_via_other(cluster, id, "POST", "/v1/cluster/nodes", &body);
        None
    });
    added.ok_or(format!("node {id} did not become a voter in time"))
}

pub fn add(cluster: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    let (id, peer) = start_new_node(cluster);
    let detail = json!({ "peer": peer });
    Ok(ActiveFault::new(vec![id], detail, move |cluster| {
        add_voter(cluster, id, &peer).map(|()| json!("a voter"))
    }))
}

/// Adds a node, then permanently removes an existing one.
pub fn remove(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let leaving = *rng.pick(&cluster.running());
    let (id, peer) = start_new_node(cluster);
    add_voter(cluster, id, &peer).map_err(FaultError::Failed)?;
    let detail = json!({ "comes": id, "goes": leaving, "leader": cluster.leader() });
    Ok(ActiveFault::new(
        vec![leaving, id],
        detail,
        move |cluster| {
            let path = format!("/v1/cluster/nodes/{leaving}");
            let end = now_ms() + deadline().as_millis() as u64;
            // Repeat the request until the removal is confirmed. Send it through another node,
            // because the removed node may exit as soon as it learns of its removal.
            loop {
                let response = request_via_other(cluster, leaving, "DELETE", &path, &Value::Null);
                let removed = response.is_some_and(|(status, _)| status == 200);
                if removed
                    || role_of(cluster, id, id).is_some() && role_of(cluster, id, leaving).is_none()
                {
                    break;
                }
                if now_ms() > end {
                    return Err(format!("node {leaving} was not removed in time"));
                }
                sleep_for(POLL_INTERVAL);
            }
            cluster.remove_node(leaving);
            Ok(json!("removed"))
        },
    ))
}

/// Kills a node and replaces it with a new one in a single request.
pub fn replace(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let dead = *rng.pick(&cluster.running());
    let detail = json!({ "leader": cluster.leader() });
    cluster.node(dead).kill();
    let (id, peer) = start_new_node(cluster);
    Ok(ActiveFault::new(vec![dead, id], detail, move |cluster| {
        let path = format!("/v1/cluster/nodes/{dead}/replace");
        let body = json!({ "id": id, "peer": peer });
        let replaced = cluster.wait(|cluster| {
            let is_voter = matches!(
                role_of(cluster, id, id).as_deref(),
                Some("follower" | "leader")
            );
            if is_voter && role_of(cluster, id, dead).is_none() {
                return Some(());
            }
            // Retrying is safe: the request names both nodes, so it is idempotent.
            request_via_other(cluster, dead, "POST", &path, &body);
            None
        });
        replaced.ok_or(format!("node {id} did not replace node {dead} in time"))?;
        cluster.remove_node(dead);
        Ok(json!("replaced"))
    }))
}

/// Transfers leadership to another node.
pub fn transfer_leadership(
    cluster: &mut TestCluster,
    rng: &mut Rng,
) -> Result<ActiveFault, FaultError> {
    let old_leader = cluster.leader();
    let mut others = cluster.running();
    others.retain(|id| Some(*id) != old_leader);
    let to = *rng.pick(&others);
    let result = request_leader(cluster, to);
    let detail = json!({ "from": old_leader, "to": to, "answered": result });
    Ok(ActiveFault::new(vec![to], detail, move |cluster| {
        // If the target does not take over in time, a normal election follows, so accept any
        // leader.
        match cluster.wait(|cluster| cluster.agreed_leader()) {
            Some(leader) => Ok(json!({ "leads": leader })),
            None => Err("the cluster has no leader".into()),
        }
    }))
}

/// Drains a node, and undrains it when the fault ends.
pub fn drain(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let id = *rng.pick(&cluster.running());
    let set_drained = move |cluster: &mut TestCluster, drain: bool| {
        let body = json!({ "node": id, "drain": drain });
        cluster.wait(|cluster| {
            let response = request_via_other(cluster, id, "POST", "/v1/cluster/drain", &body);
            response.filter(|(status, _)| *status == 200).map(drop)
        })
    };
    let drained = set_drained(cluster, true);
    let message = format!("node {id} was not drained in time");
    drained.ok_or(FaultError::Failed(message))?;
    Ok(ActiveFault::new(
        vec![id],
        json!("drained"),
        move |cluster| {
            let undrained = set_drained(cluster, false).map(|()| json!("undrained"));
            undrained.ok_or(format!("node {id} was not undrained in time"))
        },
    ))
}
