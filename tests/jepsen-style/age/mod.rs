//! The ageing run (`just age`), which looks for faults that appear only with time.
//!
//! It is a run of the fault harness on a secured cluster whose retention is so short that
//! everything it stores turns over many times. The load is steady, so the cost must be too.
//!
//! | module | purpose |
//! |---|---|
//! | `pace` | durations, and the settings that follow from them |
//! | `faults` | the faults; two nodes are never restarted, so that their leaks add up |
//! | `certificates`, `credentials` | TLS everywhere; tokens and signing keys that rotate |
//! | `orders`, `tenants`, `bridge` | load in addition to the harness's own |
//! | `log_archive` | keeps the log for the checkers while the nodes purge it |
//! | `figures` | measures between faults, and compares the last third with the middle one |

mod bridge;
mod certificates;
mod credentials;
mod faults;
mod figures;
mod log_archive;
mod orders;
mod pace;
mod tenants;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio_rustls::TlsAcceptor;

use crate::access::Access;
use crate::check::Verdict;
use crate::clients::{ROLES, Role};
use crate::fault::{FaultError, request_leader};
use crate::fault_plan::Plan;
use crate::history_recorder;
use crate::network_namespaces::NetnsNetwork;
use crate::rng::Rng;
use crate::support::skip;
use crate::test_cluster::TestCluster;
use crate::workload::{WorkloadClient, WorkloadState};
use bridge::Bridge;
use certificates::Certificates;
use credentials::Credentials;
use figures::Figures;
use log_archive::LogArchive;

pub use faults::faults;
pub use pace::Pace;

/// The node that leads between faults. A leader uses more than a follower, so each node's figures
/// are comparable only if it keeps its role.
const LEADER: u64 = 1;
/// The Jepsen process id of the first client that this module adds.
const FIRST_PROCESS: u64 = 700;
const ORDER_CLIENTS: usize = 2;
/// How long the clients use the same ordering keys and replaced ids.
const GENERATION_MS: u64 = 3_000;

/// Returns whether this machine can do an ageing run. If not, reports the test as skipped.
pub fn can_run() -> bool {
    if !cfg!(feature = "redis") {
        skip("the Redis bridge", "use tests/all");
        return false;
    }
    if let Err(FaultError::Skipped(reason)) = NetnsNetwork::new() {
        skip(&reason, "apt-get install iproute2, and run as root");
        return false;
    }
    crate::support::external_servers::redis().is_some()
}

/// Returns the stateful clients. The bridge is the second feed consumer, because the checkers hold
/// each consumer's copy of the feed in memory.
pub fn roles() -> Vec<Role> {
    let is_fast_consumer = |role: &Role| matches!(role, Role::Consumer(ms) if *ms < 1_000);
    ROLES.into_iter().filter(|r| !is_fast_consumer(r)).collect()
}

/// What an ageing run adds to a run of the harness. The runner calls the methods in their order
/// here.
pub struct Ageing {
    dir: PathBuf,
    host: IpAddr,
    pace: Pace,
    certificates: Certificates,
    bridge: Bridge,
    figures: Figures,
    archive: Option<LogArchive>,
    clients: Vec<JoinHandle<()>>,
}

impl Ageing {
    pub fn new(dir: &Path, plan: &Plan, net: &Result<NetnsNetwork, FaultError>) -> Ageing {
        let net = net.as_ref();
        let host = net.expect("an ageing run needs root and iproute2").host();
        Ageing {
            dir: dir.to_owned(),
            host,
            pace: Pace::new(plan.options.seconds),
            certificates: Certificates::create(dir, host),
            bridge: Bridge::start(),
            figures: Figures::create(dir),
            archive: None,
            clients: Vec::new(),
        }
    }

    pub fn receiver_tls(&self) -> TlsAcceptor {
        self.certificates.acceptor()
    }

    /// Adds the settings. Those in `cluster.settings` also apply to nodes restored from a backup.
    pub fn configure(&self, cluster: &mut TestCluster) {
        cluster.access.tls = Some(self.certificates.client_config());
        cluster.settings.extend(self.certificates.api_settings());
        cluster.settings.push(credentials::master_key());
        let redis = cluster.proxies.expose(self.host, self.bridge.address());
        for node in &mut cluster.nodes {
            node.env.clone_from(&cluster.settings);
            node.env.extend(self.certificates.peer_settings(node.id));
            node.env.extend(self.pace.settings(&node.dir));
            node.env.extend(bridge::settings(redis));
        }
    }

    /// Returns the longest delay of a task.
    pub fn horizon_ms(&self) -> u64 {
        self.pace.period_ms
    }

    /// Creates the credentials, and starts the log archive and the additional clients.
    pub fn start(&mut self, cluster: &TestCluster, shared: &Arc<WorkloadState>, mut rng: Rng) {
        let period_ms = self.pace.period_ms;
        let mut next_process = FIRST_PROCESS;
        let mut client = |access: &Access| {
            next_process += 1;
            let mut client =
                WorkloadClient::new(shared.clone(), next_process, rng.fork(), Arc::default());
            client.access = access.clone();
            client
        };
        self.archive = Some(LogArchive::start(cluster, &self.pace));

        let shop = cluster.access.fork();
        let mut credentials = Credentials::create(client(&cluster.access), shop.clone(), period_ms);
        self.repeat(client(&shared.access), move |client| {
            client.shared.sleep(period_ms);
            credentials.rotate();
        });
        for _ in 0..ORDER_CLIENTS {
            let mut orders = orders::Orders::default();
            self.repeat(client(&shop), move |client| orders.run(client));
        }
        self.repeat(client(&shared.access), tenants::run);
        self.repeat(client(&shared.access), self.bridge.client());
        self.repeat(client(&shared.access), |client| {
            client.shared.sleep(GENERATION_MS);
            let generation = &client.shared.load.generation;
            generation.fetch_add(1, Ordering::Relaxed);
        });
    }

    /// Calls `round` on a new thread until the workload stops.
    fn repeat(
        &mut self,
        mut client: WorkloadClient,
        mut round: impl FnMut(&mut WorkloadClient) + Send + 'static,
    ) {
        self.clients.push(thread::spawn(move || {
            while !client.shared.is_stopping() {
                round(&mut client);
            }
        }));
    }

    /// Spends the time between two faults: lets the cluster recover, then measures it.
    pub fn rest(&mut self, cluster: &mut TestCluster) {
        // The runner fails the run if the cluster is not ready afterwards.
        cluster.wait(|cluster| {
            let leader = cluster.agreed_leader()?;
            if leader != LEADER {
                request_leader(cluster, LEADER);
            }
            (leader == LEADER).then_some(())
        });
        cluster.sleep(Duration::from_millis(self.pace.recovery_ms), &[]);
        let quiet_ms = self.pace.rest_ms - self.pace.recovery_ms;
        self.figures.measure(cluster, quiet_ms);
    }

    /// Waits for the clients, which stop with the workload, and until all their tasks are due.
    pub fn drain(&mut self, cluster: &mut TestCluster) {
        for client in self.clients.drain(..) {
            client.join().expect("a client panicked");
        }
        let deleted = cluster.wait(|cluster| tenants::delete_schedules(cluster));
        deleted.expect("cannot delete the tenants' schedules");
        cluster.sleep(Duration::from_millis(self.horizon_ms()), &[]);
    }

    /// Stops the log archive, and returns the verdicts that need running nodes.
    pub fn stop(&mut self, cluster: &mut TestCluster) -> Vec<Verdict> {
        let archive = self.archive.take().expect("the run has started");
        vec![
            self.bridge.check_outcomes(cluster),
            cluster.sink.verifier().verdict(),
            self.check_turnover(cluster),
            archive.stop(),
        ]
    }

    /// Checks that the run was conclusive: tasks and log entries were purged, and backups written.
    fn check_turnover(&self, cluster: &TestCluster) -> Verdict {
        let stats = &cluster.status(LEADER)["stats"];
        let submitted = stats["submitted"].as_u64().unwrap_or(0);
        let counts = stats["tasks"].as_object().into_iter().flatten();
        let stored: u64 = counts.filter_map(|(_, count)| count.as_u64()).sum();
        let mut violations = Vec::new();
        if stored * 2 >= submitted {
            violations.push(format!("{stored} of {submitted} tasks are still stored"));
        }
        for node in &cluster.nodes {
            let backups = pace::backup_dir(&node.dir).read_dir();
            if backups.map_or(0, Iterator::count) == 0 {
                violations.push(format!("node {} has no periodic backup", node.id));
            }
        }
        let summary = format!("{stored} of {submitted} tasks are left");
        Verdict::from_violations("turnover", submitted, violations, summary)
    }

    /// Returns the verdicts that need the complete list of deliveries.
    pub fn verdicts(self) -> Vec<Verdict> {
        let deliveries = history_recorder::read(&self.dir.join("sink.ndjson"));
        vec![
            self.bridge.check_deliveries(&deliveries),
            self.figures
                .verdict(&deliveries, self.pace.compares_figures),
        ]
    }
}
