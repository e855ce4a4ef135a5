//! A program that embeds a node submits tasks through `Node::client`.

use horolog::node::settings::Settings;
use horolog::node::{Config, Handlers, Node, SubmitError};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;

use crate::support::deadline;
use crate::support::ports::free_address;

async fn start(dir: &Path, handlers: Handlers) -> Node {
    let flags = vec![
        ("node.id", "1".to_owned()),
        ("node.dir", dir.display().to_string()),
        ("http", free_address().to_string()),
        ("peer", free_address().to_string()),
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
    let node = start(dir.path(), handlers.unwrap()).await;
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
