//! The cluster page: nodes, shard ownership and membership changes.

use axum::response::Response;
use maud::{Markup, html};
use std::collections::BTreeMap;

use crate::api::response_types::{ClusterDto, NodeDto, StoreSizeDto};
use crate::console::durations::format_duration;
use crate::console::error::PageResult;
use crate::console::layout::components::{
    ActionButton, count_cell, icon, optional, panel, status_badge, summary_list, table,
};
use crate::console::layout::page;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::{NodeId, Span};

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Cluster", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let cluster: ClusterDto = visitor.client.get("/v1/cluster").await?;
    let hashes = compare_state_hashes(&cluster);
    let summary = [
        (
            "Leader",
            html! { @match cluster.leader { Some(node) => { "node " (node) }, None => span.bad { "no leader" } } },
        ),
        ("Term", html! { (cluster.term) }),
        (
            "Timing",
            html! { (cluster.timing.as_deref().unwrap_or("set per node")) },
        ),
        ("Feature level", html! { (cluster.feature_level) }),
        (
            "Replicas consistent",
            html! {
                @match hashes {
                    Some((index, true)) => { "yes, at log index " (index) },
                    Some((index, false)) => span.bad { "no, at log index " (index) },
                    None => "not compared yet",
                }
            },
        ),
        ("Store", optional(cluster.store.as_ref().map(store_size))),
    ];
    Ok(html! {
        (summary_list(&summary))
        (panel("Nodes", None, &nodes(&cluster, visitor)))
        (panel("Shards", None, &shards(&cluster)))
        @if visitor.is_allowed(VisitorRole::Operate, None) { div.panels { (add_node_form()) (replace_node_form(&cluster)) } }
    })
}

fn store_size(store: &StoreSizeDto) -> Markup {
    html! {
        (store.summary()) " on node " (store.node)
        @if store.outgrows_disk { div { span.bad { "projected to outgrow the disk" } } }
    }
}

/// Compares the state hashes of all live nodes at their latest common log index. Returns that index
/// and whether they match.
fn compare_state_hashes(cluster: &ClusterDto) -> Option<(u64, bool)> {
    let hashes = cluster.nodes.iter().filter(|node| node.alive).map(|node| {
        let pairs = node
            .state_hashes
            .iter()
            .map(|entry| (entry.index, entry.hash.as_str()));
        pairs.collect::<BTreeMap<_, _>>()
    });
    let hashes: Vec<_> = hashes.collect();
    let (first, others) = hashes.split_first()?;
    let shared = first.iter().rev();
    let mut shared =
        shared.filter(|(index, _)| others.iter().all(|other| other.contains_key(index)));
    let (index, hash) = shared.next()?;
    Some((
        *index,
        others.iter().all(|other| other.get(index) == Some(hash)),
    ))
}

/// Returns the fraction of the shards that a node owns, and its label.
fn shard_share(cluster: &ClusterDto, id: &str) -> (f64, String) {
    let total = cluster.shards.total.max(1);
    let owned = cluster.shards.owned.get(id).copied().unwrap_or_default();
    (
        owned as f64 / f64::from(total),
        format!("{owned} of {total}"),
    )
}

fn bar(fraction: f64, class: &str) -> Markup {
    html! {
        svg.bar viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true" {
            rect.track width="100" height="8" {}
            rect.{ (class) } width=(format!("{:.1}", fraction * 100.0)) height="8" {}
        }
    }
}

fn node_state(node: &NodeDto) -> &'static str {
    match (node.alive, &node.stalled, &node.problem) {
        (false, ..) => "unreachable",
        (_, Some(_), _) => "stalled",
        (.., Some(_)) => "not ready",
        _ => "ready",
    }
}

fn nodes(cluster: &ClusterDto, visitor: &Visitor) -> Markup {
    let rows = cluster.nodes.iter().map(|node| {
        let id = node.id.to_string();
        let (fraction, label) = shard_share(cluster, &id);
        let load = node.load;
        let queue_age = Span(node.queue_age_ms);
        vec![
            html! { strong { (id) } div.soft { (node.role) } },
            html! {
                (status_badge(node_state(node)))
                @if let Some(problem) = &node.problem { div.soft { "Node " (id) " " (problem) } }
            },
            html! { (bar(fraction, "busy")) span.soft { (label) " shards" } },
            html! { (bar(load, if load > 0.8 { "warn" } else { "busy" })) span.soft { (format!("{:.0} %", load * 100.0)) @if queue_age.0 > 0 { ", queue age " (format_duration(queue_age)) } } },
            html! { (node.http) div.soft { "peers: " (node.peer) } },
            html! { (node.version) @if let Some(timing) = node.timing.as_ref().filter(|_| cluster.timing.is_none()) { div.soft { "timing: " (timing) } } },
            count_cell(node.last_applied),
            buttons(visitor, node, &id),
        ]
    });
    let headers = [
        "Node",
        "State",
        "Shards",
        "Load",
        "~Address",
        "~Version",
        "#Log index",
        "",
    ];
    table(&headers, rows.collect(), "")
}

fn buttons(visitor: &Visitor, node: &NodeDto, id: &str) -> Markup {
    let button = |name, call: String, body: &[(&str, &str)], confirm: Option<String>| {
        let button = ActionButton {
            name,
            call,
            body,
            confirm,
            needs: VisitorRole::Operate,
            app: None,
        };
        button.render(visitor)
    };
    let drain = || "POST /v1/cluster/drain".to_owned();
    html! {
        div.actions {
            @if node.role == "follower" && node.alive {
                (button("Make leader", "POST /v1/cluster/lead".into(), &[("node", id)], None))
            }
            @if node.resigns {
                (button("Undrain", drain(), &[("node", id), ("drain", "false")], None))
            } @else if node.alive {
                (button("Drain", drain(), &[("node", id)], Some(format!("Node {id} will move its shards to the other nodes and take no new ones"))))
            }
            (button("Remove", format!("DELETE /v1/cluster/nodes/{id}"), &[], Some(format!("Node {id} will be removed permanently and cannot rejoin with its data directory"))))
        }
    }
}

/// Renders each shard with its owner and its number of open tasks.
fn shards(cluster: &ClusterDto) -> Markup {
    const SYMBOLS: [&str; 6] = ["full", "ring", "late", "failed", "hollow", "dot"];
    let nodes: Vec<NodeId> = cluster.nodes.iter().map(|node| node.id).collect();
    let owner_style = |owner: NodeId| {
        let position = nodes
            .iter()
            .position(|node| *node == owner)
            .unwrap_or(nodes.len());
        (
            format!("node-{}", position % SYMBOLS.len()),
            SYMBOLS[position % SYMBOLS.len()],
        )
    };
    html! {
        div.shards role="img" aria-label="Shards by owner; the nodes table has the counts" {
            @for shard in &cluster.shards.progress {
                @let owner = shard.owner.unwrap_or_default();
                @let (class, symbol) = owner_style(owner);
                span title={ "Shard " (shard.shard) ": node " (owner) ", " (shard.open) " open" } { (icon(&class, symbol)) }
            }
        }
        ul.legend {
            @for node in &nodes { @let (class, symbol) = owner_style(*node); li { (icon(&class, symbol)) "node " (node) } }
        }
    }
}

fn add_node_form() -> Markup {
    panel(
        "Add a node",
        None,
        &html! {
            p.hint { "A node started with " code { "horolog serve --join ADDRESS" } " adds itself. Use this form for a node that is waiting to be added." }
            form.filter method="post" action="/ui/do" {
                input type="hidden" name="call" value="POST /v1/cluster/nodes";
                input type="hidden" name="back" value="/ui/cluster";
                label { span { "Node id" } input name="json.id" inputmode="numeric" pattern="[0-9]+" size="4" required; }
                label { span { "Peer address" } input name="text.peer" placeholder="10.0.0.4:7500" required; }
                button { "Add" }
            }
        },
    )
}

fn replace_node_form(cluster: &ClusterDto) -> Markup {
    panel(
        "Replace a node",
        None,
        &html! {
            p.hint { "The new node must be running. It replaces the old one once it has caught up, \
                 which may take minutes." }
            form.filter method="post" action="/ui/sure" {
                input type="hidden" name="call" value="POST /v1/cluster/nodes/{old}/replace";
                input type="hidden" name="what" value="The old node will be removed permanently once the new one has caught up";
                input type="hidden" name="back" value="/ui/cluster";
                label { span { "Old node" } select name="path.old" {
                    @for node in &cluster.nodes { option value=(node.id) { "node " (node.id) } }
                } }
                label { span { "New node id" } input name="json.id" inputmode="numeric" pattern="[0-9]+" size="4" required; }
                label { span { "Peer address" } input name="text.peer" placeholder="10.0.0.4:7500" required; }
                button { "Replace…" }
            }
        },
    )
}
