//! A program that embeds a node submits tasks through `Node::client`.

use horolog::node::settings::Settings;
use horolog::node::{Config, Handlers, Node, SubmitError};
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;

use crate::support::deadline;
use crate::support::http_client::Client;
use crate::support::ports::free_address;

/// Starts node `id` of a cluster whose nodes have the addresses `peers`.
async fn start(dir: &Path, id: usize, peers: &[SocketAddr], handlers: Handlers) -> Node {
    let members = (1..).zip(peers).map(|(id, peer)| format!("{id}={peer}"));
    let flags = vec![
        ("node.id", id.to_string()),
        ("node.dir", dir.display().to_string()),
        ("http", free_address().to_string()),
        ("peer", peers[id - 1].to_string()),
        ("cluster.nodes", Vec::from_iter(members).join(",")),
    ];

    let (settings, options) = Settings::read_with_options(None, flags).unwrap();
    let mut config = Config::new(&settings).unwrap();
    config.handlers = handlers;
    let fault = Arc::new(|reason| panic!("{reason}"));
    Node::start_with(config, options, fault).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_client_submits_until_the_node_stops() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, mut calls) = mpsc::unbounded_channel();
    let handlers = Handlers::default().handler("stock.take", move |call| {
        let sender = sender.clone();
        async move {
            let count: i64 = call.argument(0)?;
            sender.send(count).unwrap();
            Ok(String::new())
        }
    });
    let node = start(dir.path(), 1, &[free_address()], handlers.unwrap()).await;
    let client = node.client();

    let mut task = json!({ "app": "shop", "target": { "invoke": "stock.take(3)" } });
    let submitted = client.submit(&task).await.unwrap();
    assert!(submitted.is_new);
    let call = tokio::time::timeout(deadline(), calls.recv()).await;
    assert_eq!(call.unwrap(), Some(3));

    task["id"] = submitted.id.into();
    assert!(!client.submit(&task).await.unwrap().is_new);
    let other = json!({ "app": "shop", "id": task["id"], "target": { "invoke": "stock.take(4)" } });
    for (task, expected) in [
        (other, 409),
        (json!({ "app": "shop" }), 422),
        (json!([]), 422),
    ] {
        let error = client.submit(&task).await.unwrap_err();
        let is_expected =
            matches!(error, SubmitError::Rejected { status, .. } if status == expected);
        assert!(is_expected, "{task}: {error:?}");
    }

    node.stop().await;
    let error = client.submit(&task).await.unwrap_err();
    assert!(matches!(error, SubmitError::Unavailable(_)), "{error:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_submitted_right_after_the_first_start_get_the_current_defaults() {
    let dir = tempfile::tempdir().unwrap();
    let peers = [free_address(), free_address(), free_address()];

    let start_and_submit = async |id: usize| {
        let dir = dir.path().join(id.to_string());
        let node = start(&dir, id, &peers, Handlers::default()).await;

        let task = json!({ "app": "shop", "delay": "1h", "target": { "invoke": "stock.take(3)" } });
        let submitted = node.client().submit(&task).await.unwrap();
        (node, submitted.id)
    };
    let started = futures::future::join_all([1, 2, 3].map(start_and_submit)).await;

    for (node, id) in &started {
        let path = format!("/v1/tasks/shop/{id}");
        let stored = Client::new(node.http()).query(&path).json();
        assert_eq!(stored["retry"]["attempts"], 10, "{stored}");
    }
    futures::future::join_all(started.into_iter().map(|(node, _)| node.stop())).await;
}
