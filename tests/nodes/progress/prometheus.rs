//! A real Prometheus that scrapes a cluster and evaluates the shipped alert rules.

use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::File;
use std::net::SocketAddr;
use std::process::Command;

use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::node_process::Node;
use crate::support::{skip, wait_for};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/alerts.yaml");
const INTERVAL: &str = "2s";
/// Has a result for each node with enough samples for `rate` to have been evaluated.
const SCRAPED: &str = "/api/v1/query?query=sum_over_time(up%5B1m%5D)%3E2";

pub struct Prometheus {
    address: SocketAddr,
    _process: Process,
}

impl Prometheus {
    /// Starts Prometheus and waits until it has scraped every node, or reports the test as skipped.
    pub fn start(cluster: &Cluster, address: SocketAddr) -> Option<Prometheus> {
        let target = |node: &Node| json!({ "targets": [node.http], "labels": { "instance": format!("node-{}", node.id) } });
        let targets: Vec<Value> = cluster.nodes.iter().map(target).collect();
        let config = json!({
            "global": { "scrape_interval": INTERVAL, "evaluation_interval": INTERVAL },
            "rule_files": [RULES],
            "scrape_configs": [{ "job_name": "horolog", "static_configs": targets }],
        });
        std::fs::write(cluster.root().join("prometheus.json"), config.to_string()).unwrap();
        let spawned = Command::new("prometheus")
            .current_dir(cluster.root())
            .args([
                "--config.file=prometheus.json",
                "--storage.tsdb.path=prometheus",
            ])
            .arg(format!("--web.listen-address={address}"))
            .stderr(File::create(cluster.root().join("prometheus.log")).unwrap())
            .spawn_guarded();
        let Ok(process) = spawned else {
            skip("prometheus", "apt-get install prometheus");
            return None;
        };
        wait_for("Prometheus to scrape every node", || {
            let response = Client::new(address).get(SCRAPED).ok()?.json();
            (response["data"]["result"].as_array()?.len() == cluster.nodes.len()).then_some(())
        });
        Some(Prometheus {
            address,
            _process: process,
        })
    }

    /// Returns the pending and firing alerts, as `NAME` or `NAME@INSTANCE`.
    pub fn alerts(&self) -> BTreeSet<String> {
        let response = Client::new(self.address)
            .query("/api/v1/alerts")
            .expect(200)
            .json();
        let describe = |alert: &Value| {
            let labels = ["alertname", "instance"].map(|name| alert["labels"][name].as_str());
            Vec::from_iter(labels.into_iter().flatten()).join("@")
        };
        response["data"]["alerts"]
            .as_array()
            .unwrap()
            .iter()
            .map(describe)
            .collect()
    }
}
