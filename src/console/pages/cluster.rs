//! The nodes, what each of them does, and how they come and go.

use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;

use crate::console::ask::{Asked, May, Visitor};
use crate::console::look::page;
use crate::console::look::parts::{
    Button, count, each, facts, mark, panel, span, state, table, text,
};
use crate::model::Span;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Cluster", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> Asked<Markup> {
    let found = visitor.client.get("/v1/cluster").await?;
    let leader = found["leader"].as_u64();
    let hashes = agree(&found);
    let known = [
        (
            "Leader",
            html! { @match leader { Some(node) => { "node " (node) }, None => span.bad { "none is heard" } } },
        ),
        ("Term", html! { (text(&found, "term")) }),
        ("Feature level", html! { (text(&found, "feature_level")) }),
        (
            "Same state everywhere",
            html! {
                @match hashes {
                    Some((index, true)) => { "yes, at log index " (index) },
                    Some((index, false)) => span.bad { "no, at log index " (index) },
                    None => "not compared yet",
                }
            },
        ),
    ];
    Ok(html! {
        (facts(&known))
        (panel("Nodes", None, &nodes(&found, visitor)))
        (panel("Shards", None, &shards(&found)))
        @if visitor.may(May::Operate, None) { div.panels { (add()) (replace(&found)) } }
    })
}

/// Whether all nodes that are there had the same state at the last index that they share.
fn agree(cluster: &Value) -> Option<(u64, bool)> {
    let known = each(cluster, "nodes")
        .filter(|node| node["alive"] == true)
        .map(|node| {
            let pairs = each(node, "state_hashes");
            let pairs =
                pairs.filter_map(|one| Some((one["index"].as_u64()?, one["hash"].as_str()?)));
            pairs.collect::<std::collections::BTreeMap<_, _>>()
        });
    let known: Vec<_> = known.collect();
    let (first, others) = known.split_first()?;
    let shared = first.iter().rev();
    let mut shared =
        shared.filter(|(index, _)| others.iter().all(|other| other.contains_key(index)));
    let (index, hash) = shared.next()?;
    Some((
        *index,
        others.iter().all(|other| other.get(index) == Some(hash)),
    ))
}

/// How much of the work a node has.
fn share(cluster: &Value, id: &str) -> (f64, String) {
    let total = cluster["shards"]["total"].as_f64().unwrap_or(1.0).max(1.0);
    let owned = cluster["shards"]["owned"][id].as_f64().unwrap_or_default();
    (owned / total, format!("{owned} of {total}"))
}

fn bar(part: f64, class: &str) -> Markup {
    html! {
        svg.bar viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true" {
            rect.track width="100" height="8" {}
            rect.{ (class) } width=(format!("{:.1}", part * 100.0)) height="8" {}
        }
    }
}

/// The nodes in a few words: for the overview.
pub fn shares(cluster: &Value) -> Markup {
    let rows = each(cluster, "nodes").map(|node| {
        let id = text(node, "id");
        let (part, says) = share(cluster, &id);
        vec![
            html! { (id) },
            state(if node["alive"] == true {
                "alive"
            } else {
                "gone"
            }),
            html! { (text(node, "role")) },
            html! { (bar(part, "busy")) span.soft { (says) " shards" } },
        ]
    });
    table(
        &["Node", "State", "Role", "Share of the work"],
        rows.collect(),
        "",
    )
}

fn nodes(cluster: &Value, visitor: &Visitor) -> Markup {
    let rows = each(cluster, "nodes").map(|node| {
        let id = text(node, "id");
        let (part, says) = share(cluster, &id);
        let load = node["load"].as_f64().unwrap_or_default();
        let waits = Span(node["queue_age_ms"].as_u64().unwrap_or_default());
        vec![
            html! { strong { (id) } },
            html! {
                (state(if node["alive"] == true { "alive" } else { "gone" }))
                @if node["resigns"] == true { div.soft { "takes no work" } }
                @if let Some(reason) = node["stalled"].as_str() { div.soft { "stalled: " (reason) } }
            },
            html! { (text(node, "role")) },
            html! { (bar(part, "busy")) span.soft { (says) " shards" } },
            html! { (bar(load, if load > 0.8 { "warn" } else { "good" })) span.soft { (format!("{:.0} %", load * 100.0)) @if waits.0 > 0 { ", due for " (span(waits)) } } },
            html! { (text(node, "http")) div.soft { "peers: " (text(node, "peer")) } },
            html! { (text(node, "version")) @if let Some(timing) = node["timing"].as_str() { div.soft { "timing: " (timing) } } },
            count(&node["last_applied"]),
            buttons(visitor, node, &id),
        ]
    });
    let heads = [
        "Node",
        "State",
        "Role",
        "Share of the work",
        "Load",
        "Address",
        "Version",
        "#Log index",
        "",
    ];
    table(&heads, rows.collect(), "")
}

fn buttons(visitor: &Visitor, node: &Value, id: &str) -> Markup {
    let button = |name, call: String, body: &[(&str, &str)], sure: Option<String>| {
        let button = Button {
            name,
            call,
            body,
            sure,
            needs: May::Operate,
            app: None,
        };
        button.show(visitor)
    };
    let drain = || "POST /v1/cluster/drain".to_owned();
    html! {
        div.actions {
            @if node["role"] == "follower" && node["alive"] == true {
                (button("Let it lead", "POST /v1/cluster/lead".into(), &[("node", id)], None))
            }
            @if node["resigns"] == true {
                (button("Give it work", drain(), &[("node", id), ("drain", "false")], None))
            } @else if node["alive"] == true {
                (button("Drain", drain(), &[("node", id)], Some(format!("Node {id} gives its work to the others, and takes no more"))))
            }
            (button("Remove", format!("DELETE /v1/cluster/nodes/{id}"), &[], Some(format!("Node {id} leaves the cluster for good: it never comes back with its directory"))))
        }
    }
}

/// Who owns which shard, and how much is open there.
fn shards(cluster: &Value) -> Markup {
    const SIGNS: [&str; 6] = ["full", "ring", "late", "failed", "hollow", "dot"];
    let nodes: Vec<u64> = each(cluster, "nodes")
        .filter_map(|node| node["id"].as_u64())
        .collect();
    let sign = |owner: u64| {
        let place = nodes
            .iter()
            .position(|node| *node == owner)
            .unwrap_or(nodes.len());
        (
            format!("node-{}", place % SIGNS.len()),
            SIGNS[place % SIGNS.len()],
        )
    };
    html! {
        div.shards role="img" aria-label="Shards by their owners; the table of nodes has the numbers" {
            @for shard in each(&cluster["shards"], "progress") {
                @let owner = shard["owner"].as_u64().unwrap_or_default();
                @let (class, sign) = sign(owner);
                span title={ "Shard " (text(shard, "shard")) ": node " (owner) ", " (text(shard, "open")) " open" } { (mark(&class, sign)) }
            }
        }
        ul.legend {
            @for node in &nodes { @let (class, sign) = sign(*node); li { (mark(&class, sign)) "node " (node) } }
        }
    }
}

fn add() -> Markup {
    panel(
        "Add a node",
        None,
        &html! {
            p.hint { "Start it with " code { "horolog serve --join ADDRESS" } ", and it adds itself. One that waits is added here." }
            form.filter method="post" action="/ui/do" {
                input type="hidden" name="call" value="POST /v1/cluster/nodes";
                input type="hidden" name="back" value="/ui/cluster";
                label { span { "Number" } input name="json.id" inputmode="numeric" pattern="[0-9]+" size="4" required; }
                label { span { "Peer address" } input name="text.peer" placeholder="10.0.0.4:7500" required; }
                button.main { "Add" }
            }
        },
    )
}

fn replace(cluster: &Value) -> Markup {
    panel(
        "Replace a node",
        None,
        &html! {
            p.hint { "The new one runs and waits. It takes the other's place when it has caught up, which may take minutes." }
            form.filter method="post" action="/ui/sure" {
                input type="hidden" name="call" value="POST /v1/cluster/nodes/{old}/replace";
                input type="hidden" name="what" value="The old node leaves the cluster for good when the new one has caught up";
                input type="hidden" name="back" value="/ui/cluster";
                label { span { "Old" } select name="path.old" {
                    @for node in each(cluster, "nodes") { option value=(text(node, "id")) { "node " (text(node, "id")) } }
                } }
                label { span { "New number" } input name="json.id" inputmode="numeric" pattern="[0-9]+" size="4" required; }
                label { span { "Peer address" } input name="text.peer" placeholder="10.0.0.4:7500" required; }
                button.main { "Replace…" }
            }
        },
    )
}
