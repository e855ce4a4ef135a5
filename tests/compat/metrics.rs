//! Checks that the names, types and labels of metrics are compatible with the release.

use serde_json::json;
use std::net::TcpListener;

use crate::interface_compatibility_rules::{Item, assert_compatible, breaking_changes, is_built};
use crate::support::node_process::binary;

const SPANS: &str = "horolog_spans";
/// A metric whose label values are left out of the compatibility check. It has a sample only for
/// the maintenance jobs that have already run, so its label values depend on timing.
const JOB_AGE: &str = "horolog_lifecycle_last_age_seconds";

fn describe(exposition: &str) -> Item {
    let mut root = Item::default();
    let mut family = "";
    for line in exposition.lines() {
        if let Some((name, kind)) = line
            .strip_prefix("# TYPE ")
            .and_then(|rest| rest.split_once(' '))
        {
            family = name;
            root.child(family).add(kind);
        } else if let Some(labels) = line.split(['{', '}']).nth(1)
            && !line.starts_with('#')
        {
            for (name, value) in labels.split(',').filter_map(|label| label.split_once('=')) {
                let label = root.child(family).child(name);
                if family != JOB_AGE {
                    label.add(value);
                }
            }
        }
    }
    if let Some(spans) = root.children.get_mut(SPANS) {
        spans.add("feature=otlp");
    }
    root
}

#[test]
fn metrics_are_compatible() {
    // Some metrics exist only with backups, peer TLS, a trace collector or a queue.
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().display();
    let certs = binary()
        .args(["cluster", "certs", "--nodes", "1", "--dir"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(certs.status.success(), "{certs:?}");
    let mut config = format!(
        "backup.dir = '{root}/backups'\n\
         cluster.tls = {{ ca = '{root}/ca.pem', cert = '{root}/node-1.pem', key = '{root}/node-1-key.pem' }}\n"
    );
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    if is_built("otlp") {
        config += &format!(
            "telemetry.otlp.url = 'http://{}'",
            collector.local_addr().unwrap()
        );
    }
    let node = crate::start_node(dir.path(), &config);
    let mut client = node.client();
    for path in ["/v1/queues/mail/pause", "/v1/lifecycle/checkpoint"] {
        let response = client.post(path, &json!({})).unwrap();
        assert!(response.is_ok(), "{path}: {}", response.text());
    }
    let exposition = client.get("/metrics").unwrap().text();
    assert_compatible("metrics", |_| describe(&exposition));
}

#[test]
fn detects_breaking_changes_only() {
    let old = "# HELP tasks Tasks.\n# TYPE tasks gauge\ntasks{stage=\"done\"} 1\n";
    for (from, to, expected) in [
        ("Tasks.", "Reworded {a=b}.", ""),
        (" 1\n", " 2\n# TYPE new counter\nnew_total 1\n", ""),
        ("{", "{app=\"shop\",", ""),
        ("tasks", "jobs", "tasks was removed"),
        ("gauge", "counter", "tasks lost `gauge`"),
        ("stage", "status", "tasks stage was removed"),
        ("done", "ok", "tasks stage lost `\"done\"`"),
    ] {
        let new = describe(&old.replace(from, to));
        assert_eq!(breaking_changes(&describe(old), &new).join("; "), expected);
    }
}
