//! Trouble that affects all nodes alike is no reason to depose or drain one of them.

use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::runtime::Runtime;

use super::disk::Disk;
use super::network::Network;
use super::workload::Workload;
use super::{default_cluster, fault_period, wait_balanced};
use crate::support::background_load::StopOnDrop;
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::task_helpers::APP;
use crate::support::{deadline, now_ms, number_from_env, seconds, sleep_for, wait_for_count};

const SUBMITTERS_PER_NODE: usize = 2;
const BATCH_TASKS: usize = 500;
/// Submitters pause at this many undelivered tasks. The nodes stay busy, and the disk does not fill.
const MAX_BACKLOG: u64 = 100_000;
const SUBMIT_PAUSE: Duration = Duration::from_millis(50);

#[test]
#[ignore = "soak"]
fn soak_saturating_load_moves_nothing() {
    let minutes = number_from_env("SATURATION_MINUTES", 30);
    let cluster = default_cluster()
        .set("HOROLOG_RETENTION_KEEP", "failures")
        .set("HOROLOG_HISTORY_RETENTION", "0s")
        .start();
    let roles = Roles::settled(&cluster);
    let flood = Flood::new();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&flood.stop);
        for client in (0..SUBMITTERS_PER_NODE).flat_map(|_| cluster.clients()) {
            scope.spawn(|| flood.submit(client));
        }
        let end = now_ms() + minutes * 60_000;
        while now_ms() < end {
            sleep_for(seconds(1));
            roles.assert_unchanged(&cluster);
        }
    });
    let submitted = flood.submitted.load(SeqCst);
    println!(
        "saturated for {minutes} min: {submitted} tasks, backlog {}",
        flood.backlog()
    );
    assert!(submitted > 0);
    wait_for_count("deliveries", submitted, || flood.delivered.load(SeqCst));
    roles.assert_unchanged(&cluster);
}

#[test]
#[ignore = "soak"]
fn soak_receiver_that_rejects_everybody_moves_nothing() {
    assert_stable_without_receiver("reject with tcp reset");
}

#[test]
#[ignore = "soak"]
fn soak_receiver_that_is_silent_to_everybody_moves_nothing() {
    assert_stable_without_receiver("drop");
}

#[test]
#[ignore = "soak"]
fn soak_works_with_700ms_fsyncs_everywhere() {
    assert_works_with_slow_disks(700);
}

#[test]
#[ignore = "soak"]
fn soak_works_with_1500ms_fsyncs_everywhere() {
    assert_works_with_slow_disks(1_500);
}

fn assert_stable_without_receiver(verdict: &str) {
    let cluster = default_cluster();
    let Some(network) = Network::enter() else {
        return;
    };
    let receiver = Receiver::start();
    network.filter(&format!("tcp dport {}", receiver.address.port()), verdict);
    let cluster = cluster.start();
    let roles = Roles::settled(&cluster);
    Workload::prepare(&cluster, &receiver, fault_period()).run(Duration::ZERO, || {
        roles.assert_unchanged(&cluster);
        for node in &cluster.nodes {
            node.get("/readyz").expect(200);
        }
    });
    assert!(network.has_filtered());
    assert_eq!(receiver.count(), 0);
}

fn assert_works_with_slow_disks(delay_ms: u64) {
    let mut cluster = default_cluster();
    let disk = Disk::attach(&mut cluster, &[1, 2, 3]);
    let receiver = Receiver::start();
    let cluster = cluster.start();
    let before = Roles::settled(&cluster);
    let mut workload = Workload::prepare(&cluster, &receiver, fault_period());
    // A poll needs several commits, and one that the worker abandons releases its leases.
    workload.client_timeout = deadline();
    disk.delay(delay_ms);
    let tally = workload.run(deadline(), || {});
    let after = Roles::read(&cluster, before.observer);
    println!(
        "fsync +{delay_ms} ms everywhere: {tally}; {} new terms, {} shards reassigned",
        after.term - before.term,
        after.reassigned_since(&before)
    );
    assert!(disk.has_delayed());
    assert!(
        tally.missing.is_empty(),
        "never started: {:?}",
        tally.missing
    );
}

/// The term and the shard assignments, as one node sees them.
struct Roles {
    observer: u64,
    term: u64,
    /// A shard's epoch rises with each assignment, so it also reveals a move there and back.
    epochs: Vec<u64>,
}

impl Roles {
    fn settled(cluster: &Cluster) -> Roles {
        wait_balanced(cluster);
        Roles::read(cluster, cluster.wait_ready())
    }

    fn read(cluster: &Cluster, observer: u64) -> Roles {
        let view = cluster.view(observer);
        let shards = view["shards"]["progress"].as_array().unwrap();
        assert_eq!(view["shards"]["total"], shards.len());
        Roles {
            observer,
            term: view["term"].as_u64().unwrap(),
            epochs: shards
                .iter()
                .map(|shard| shard["epoch"].as_u64().unwrap())
                .collect(),
        }
    }

    fn reassigned_since(&self, earlier: &Roles) -> usize {
        self.epochs
            .iter()
            .zip(&earlier.epochs)
            .filter(|(now, then)| now != then)
            .count()
    }

    #[track_caller]
    fn assert_unchanged(&self, cluster: &Cluster) {
        let now = Roles::read(cluster, self.observer);
        assert_eq!(now.term, self.term, "the term changed");
        assert_eq!(now.reassigned_since(self), 0, "shards were reassigned");
    }
}

/// As many due tasks as the cluster accepts. Their receiver only counts them, because a
/// [`Receiver`] would keep millions of requests in memory.
struct Flood {
    batch: String,
    submitted: AtomicU64,
    delivered: Arc<AtomicU64>,
    stop: AtomicBool,
    _receiver: Runtime,
}

impl Flood {
    fn new() -> Flood {
        let runtime = Runtime::new().unwrap();
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let delivered = Arc::new(AtomicU64::new(0));
        let counter = delivered.clone();
        let router = axum::Router::new().fallback(move || {
            counter.fetch_add(1, SeqCst);
            std::future::ready(())
        });
        runtime.spawn(async { axum::serve(listener, router).await });
        let task = json!({ "app": APP, "target": { "http": { "url": url } } });
        Flood {
            batch: format!("{task}\n").repeat(BATCH_TASKS),
            submitted: AtomicU64::new(0),
            delivered,
            stop: AtomicBool::new(false),
            _receiver: runtime,
        }
    }

    fn backlog(&self) -> u64 {
        self.submitted
            .load(SeqCst)
            .saturating_sub(self.delivered.load(SeqCst))
    }

    fn submit(&self, mut client: Client) {
        let is_created = |line: &&Value| line["status"] == 201;
        while !self.stop.load(SeqCst) {
            let mut created = 0;
            if self.backlog() < MAX_BACKLOG {
                let body = self.batch.as_bytes();
                let response = client.send("POST", "/v1/tasks/batch", "application/x-ndjson", body);
                created = response.unwrap().lines().iter().filter(is_created).count();
                self.submitted.fetch_add(created as u64, SeqCst);
            }
            if created == 0 {
                sleep_for(SUBMIT_PAUSE);
            }
        }
    }
}
