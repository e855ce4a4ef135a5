//! Checks that this build is compatible with earlier releases. See "Compatibility" in
//! `docs/internals/testing.md`.

use horolog_test_support as support;

mod cli;
mod interface_compatibility_rules;
mod metrics;
mod openapi;
mod rust_api;
mod settings;

use std::path::Path;

use support::node_process::Node;

/// Starts a single node with a settings file, which is written to `dir`.
fn start_node(dir: &Path, config: &str) -> Node {
    let file = dir.join("horolog.toml");
    std::fs::write(&file, config).unwrap();
    Node::single(&[("HOROLOG_CONFIG", file.to_str().unwrap())])
}
