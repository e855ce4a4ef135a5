//! Tokens, queue settings and the other kinds of memo have separate limits.

use serde_json::{Map, json};

use crate::support::node_process::Node;

#[test]
fn full_queue_settings_name_their_limit_and_block_no_other_kind() {
    let node = Node::single(&[]);
    let overrides = |key_bytes: usize| {
        let entry = |n| (format!("{n:0key_bytes$}"), json!({ "concurrency": 1 }));
        json!({ "per_key": { "overrides": Map::from_iter((0..500).map(entry)) } })
    };
    let put = |n: usize, settings| node.send("PUT", &format!("/v1/queues/q{n}"), &[], settings);
    let large = overrides(100);
    let too_large = overrides(128);
    let detail = put(0, &too_large).problem(422);
    assert!(detail.contains("make it smaller"), "{detail}");

    let mut responses = (0..100).map(|n| put(n, &large));
    let detail = responses
        .find(|response| !response.is_ok())
        .unwrap()
        .problem(422);
    assert!(detail.contains("4 MiB for all queues"), "{detail}");

    let empty = json!({});
    put(0, &empty).expect(200);
    put(100, &large).expect(200);
    node.post("/v1/apps/shop/keys", &empty).expect(201);
}
