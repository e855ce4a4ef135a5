//! A test cluster of node processes.

use serde_json::Value;
use std::path::Path;
use tempfile::TempDir;

use super::http_client::Client;
use super::node_process::{Node, TIMING};
use super::wait_for;

/// A cluster of local node processes. Node ids start at 1, as on the command line.
pub struct Cluster {
    pub nodes: Vec<Node>,
    root: Option<TempDir>,
}

impl Cluster {
    /// Configures `count` nodes as one cluster without starting them.
    pub fn new(count: u64) -> Cluster {
        let root = TempDir::with_prefix("horolog-test-").unwrap();
        let mut nodes: Vec<Node> = (1..=count).map(|id| Node::new(root.path(), id)).collect();
        if count > 1 {
            let list: Vec<String> = nodes
                .iter()
                .map(|node| format!("{}={}", node.id, node.peer))
                .collect();
            for node in &mut nodes {
                node.args = vec!["--cluster".into(), list.join(",")];
            }
        }
        Cluster {
            nodes,
            root: Some(root),
        }
    }

    /// Sets an environment variable on every node.
    pub fn set(mut self, name: &str, value: impl ToString) -> Cluster {
        for node in &mut self.nodes {
            node.env.push((name.into(), value.to_string()));
        }
        self
    }

    /// Selects the `fast` Raft timing, which fails over in half a second. A busy machine can then
    /// cause an election at any point, so the test must tolerate that.
    pub fn fast(self) -> Cluster {
        self.set(TIMING, "fast")
    }

    /// Starts all nodes and waits until they are ready.
    pub fn start(mut self) -> Cluster {
        self.nodes.iter_mut().for_each(Node::start);
        self.wait_ready();
        self
    }

    pub fn root(&self) -> &Path {
        self.root.as_ref().unwrap().path()
    }

    pub fn node(&mut self, id: u64) -> &mut Node {
        let found = self.nodes.iter_mut().find(|node| node.id == id);
        found.expect("no node with this id")
    }

    pub fn client(&self, id: u64) -> Client {
        let found = self.nodes.iter().find(|node| node.id == id);
        found.expect("no node with this id").client()
    }

    /// Returns a client for each running node.
    pub fn clients(&self) -> Vec<Client> {
        let running = self.nodes.iter().filter(|node| node.is_started());
        running.map(Node::client).collect()
    }

    /// Waits until all running nodes are ready and agree on a leader. Returns the leader's id.
    #[track_caller]
    pub fn wait_ready(&self) -> u64 {
        wait_for("a leader that all agree on", || {
            let ready = |node: &&Node| node.client().get("/readyz").is_ok_and(|a| a.status == 200);
            let running = || self.nodes.iter().filter(|node| node.is_started());
            running().all(|node| ready(&node)).then_some(())?;
            self.agreed_leader()
        })
    }

    /// Returns the leader's id if all running nodes agree on it.
    pub fn agreed_leader(&self) -> Option<u64> {
        let running = self.nodes.iter().filter(|node| node.is_started());
        let mut leaders: Vec<Option<u64>> = running.map(reported_leader).collect();
        leaders.dedup();
        // Do not accept a leader whose process is down. Followers keep reporting it until their
        // election timeout.
        let is_down = |id| {
            self.nodes
                .iter()
                .any(|node| node.id == id && !node.is_started())
        };
        match leaders[..] {
            [Some(leader)] if !is_down(leader) => Some(leader),
            _ => None,
        }
    }

    /// Waits until node `observer` reports node `id` as not alive.
    #[track_caller]
    pub fn wait_seen_down(&self, observer: u64, id: u64) {
        wait_for(&format!("node {id} to be reported down"), || {
            let view = self.view(observer);
            let mut nodes = view["nodes"].as_array()?.iter();
            nodes
                .any(|node| node["id"] == id && node["alive"] == false)
                .then_some(())
        });
    }

    /// Runs `horolog cluster ARGS` against a node until it succeeds, and returns its JSON output.
    #[track_caller]
    pub fn operate(&self, id: u64, args: &[&str]) -> Value {
        let node = self.nodes.iter().find(|node| node.id == id).unwrap();
        wait_for(&args.join(" "), || {
            let output = node.cli(&[&["cluster", "--json"], args].concat());
            eprint!("{}", output.stderr);
            (output.code == Some(0)).then(|| output.json())
        })
    }

    /// Returns the response of node `id` to `GET /v1/cluster`.
    pub fn view(&self, id: u64) -> Value {
        let response = self.client(id).get("/v1/cluster").unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()
    }
}

fn reported_leader(node: &Node) -> Option<u64> {
    let response = node.client().get("/v1/cluster").ok()?;
    response.json()["leader"].as_u64()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Kill the processes first, so that none writes to the directory while it is being removed.
        self.nodes.clear();
        if std::thread::panicking()
            && let Some(root) = self.root.take()
        {
            eprintln!(
                "--- directories and logs are kept in {}",
                root.keep().display()
            );
        }
    }
}
