//! The ways to break one node for good. None of them filters the node's API port, so Prometheus
//! can still scrape it and an alert must come from what the nodes report.

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, prlimit};
use serde_json::json;

use super::disk::Disk;
use super::hung_loop::HungLoop;
use super::log_pipe::LogPipe;
use super::network::{DIALLED, Network};
use super::workload::incompressible;
use super::{BROKEN, HEALTHY};
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::node_process::Node;
use crate::support::seconds;

const LARGE: &str = "meta length > 1400";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Packets(Loss),
    /// Every fsync takes this many milliseconds longer.
    SlowDisk(u64),
    /// Standard error is a full pipe.
    BlockedLog,
    /// The loop with this name, or the next one to log from this module, blocks its thread.
    Hung(&'static str),
    /// `callbacks.allow` has lacked the receiver since the node started.
    StaleAllowList,
    /// The node can open no file or connection, but keeps those that are open.
    NoDescriptors,
    /// An operator drains a healthy follower, which gives the leader work to do and to log.
    Drain,
}

/// The packets that are lost, on established connections as well as new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Peers cannot dial the node, but it can dial them.
    Inbound,
    /// The node cannot dial its peers, but they can dial it.
    Outbound,
    /// The node can send its peers only 16 kB per second.
    Congestion,
    LargeFromPeers,
    LargeToPeers,
    LargeToReceiver,
    /// Packets to the receiver are answered with a reset.
    ReceiverRejected,
    ReceiverDropped,
}

impl Loss {
    fn apply(self, network: &Network, cluster: &mut Cluster, receiver: u16) {
        let own = cluster.node(BROKEN).peer.port();
        let [first, second] = HEALTHY.map(|id| cluster.node(id).peer.port());
        let peers = format!("{{ {first}, {second} }}");
        let to_receiver = format!("{DIALLED} tcp dport {receiver}");
        let discard = |packets: String| network.filter(&packets, "drop");
        match self {
            Loss::Inbound => discard(format!("tcp dport {own}")),
            Loss::Outbound => discard(format!("{DIALLED} tcp dport {peers}")),
            Loss::Congestion => {
                let excess = "limit rate over 8 kbytes/second";
                discard(format!("tcp sport {own} {excess}"));
                discard(format!("{DIALLED} tcp dport {peers} {excess}"));
            }
            Loss::LargeFromPeers => {
                discard(format!("{LARGE} tcp dport {own}"));
                discard(format!("{LARGE} {DIALLED} tcp sport {peers}"));
            }
            Loss::LargeToPeers => {
                discard(format!("{LARGE} tcp sport {own}"));
                discard(format!("{LARGE} {DIALLED} tcp dport {peers}"));
            }
            Loss::LargeToReceiver => discard(format!("{LARGE} {to_receiver}")),
            Loss::ReceiverRejected => network.filter(&to_receiver, "reject with tcp reset"),
            Loss::ReceiverDropped => discard(to_receiver),
        }
    }
}

/// Injects a set of faults into node [`BROKEN`].
#[derive(Default)]
pub struct Injector {
    faults: Vec<Fault>,
    network: Option<Network>,
    disk: Option<Disk>,
    log: Option<LogPipe>,
    hung_loop: Option<HungLoop>,
}

impl Injector {
    /// Prepares a cluster that has not started yet, or reports the test as skipped. This may call
    /// [`Network::enter`], so start all servers afterwards.
    pub fn attach(cluster: &mut Cluster, faults: &[Fault]) -> Option<Injector> {
        let mut injector = Injector {
            faults: faults.to_vec(),
            ..Injector::default()
        };
        for fault in faults {
            let node = cluster.node(BROKEN);
            match fault {
                Fault::Packets(_) if injector.network.is_none() => {
                    injector.network.insert(Network::enter()?).mark(node);
                }
                Fault::Packets(_) | Fault::NoDescriptors | Fault::Drain => {}
                Fault::SlowDisk(_) => injector.disk = Some(Disk::attach(cluster, &[BROKEN])),
                Fault::BlockedLog => injector.log = Some(LogPipe::attach(node)),
                Fault::Hung(_) => injector.hung_loop = Some(HungLoop::attach(node)),
                Fault::StaleAllowList => node.env.extend([
                    ("HOROLOG_CALLBACKS_PRIVATE".into(), "false".into()),
                    ("HOROLOG_CALLBACKS_ALLOW".into(), "127.0.0.2".into()),
                ]),
            }
        }
        Some(injector)
    }

    pub fn inject(&self, cluster: &mut Cluster, receiver_port: u16) {
        for fault in &self.faults {
            match *fault {
                Fault::Packets(loss) => {
                    loss.apply(self.network.as_ref().unwrap(), cluster, receiver_port)
                }
                Fault::SlowDisk(ms) => self.disk.as_ref().unwrap().delay(ms),
                Fault::BlockedLog => self.log.as_ref().unwrap().block(),
                Fault::Hung(name) => self.hung_loop.as_ref().unwrap().hang(name),
                Fault::StaleAllowList => {}
                Fault::NoDescriptors => limit_descriptors(cluster.node(BROKEN), Some(3)),
                Fault::Drain => drain(cluster, HEALTHY[1]),
            }
        }
        if self.faults.contains(&Fault::Packets(Loss::LargeToPeers)) {
            submit_large_task(cluster.node(BROKEN).client());
        }
    }

    /// Makes a node with a blocked log write to it: a reload always logs its result.
    pub fn provoke_logging(&self, cluster: &mut Cluster) {
        if self.log.is_some() {
            cluster.node(BROKEN).signal(Signal::HUP);
        }
    }

    /// Returns false if a packet filter, a slow disk or a hung loop was never hit.
    pub fn had_effect(&self) -> bool {
        self.network.as_ref().is_none_or(Network::has_filtered)
            && self.disk.as_ref().is_none_or(Disk::has_delayed)
            && self.hung_loop.as_ref().is_none_or(HungLoop::has_hung)
    }
}

/// Sets a running node's limit on open files. `None` restores the hard limit.
pub fn limit_descriptors(node: &Node, limit: Option<u64>) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = limit.or(maximum);
    let pid = Pid::from_raw(node.pid() as i32);
    prlimit(pid, Resource::Nofile, Rlimit { current, maximum }).unwrap();
}

/// Makes a node send large packets, which a follower does only when it forwards a large request.
/// The guarantee does not cover this submit, so its outcome is ignored.
fn submit_large_task(mut client: Client) {
    let target = json!({ "queue": "unused", "payload": incompressible("forwarded") });
    let task = json!({ "app": "other", "target": target });
    std::thread::spawn(move || client.post("/v1/tasks", &task));
}

/// Starts a drain without waiting for it, because a broken leader may never finish it.
fn drain(cluster: &mut Cluster, id: u64) {
    let mut client = Client::with_timeout(cluster.node(id).http, seconds(2));
    if let Ok(response) = client.post("/v1/cluster/drain", &json!({ "node": id })) {
        assert!(
            response.is_ok() || !response.is_definite(),
            "{}",
            response.text()
        );
    }
}
