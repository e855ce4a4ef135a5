//! The simulator's faults, and their random generation from the seed.

use std::io::ErrorKind;

use horolog::raft::{ControlLoop, TimingProfile};
use horolog::rng::SplitMix64;

use crate::disk::Termination;
use crate::machine::{CrashPoint, LostFiles, Machine, STEPS};
use crate::network::SimNetwork;
use crate::webhook_sink::RouteFault;

/// Faults, each with its start and its duration in microseconds.
pub type FaultScript = Vec<(u64, u64, Fault)>;

/// In the lost-files fault, how long one node misses writes before another node loses its files.
const LAG_US: u64 = 1_000_000;

/// A simulated fault. Nodes are given by id, links as `(from, to)`, and times in microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Kills the nodes' processes, or cuts their power.
    Terminate(Termination, Vec<u64>),
    /// Shuts the node down gracefully, and restarts it.
    GracefulStop(u64),
    /// Pauses the process (`false`) or suspends the whole machine (`true`).
    Pause(u64, bool),
    /// Blocks these directed links. The string is the fault's name in `faults.ndjson`.
    Partition(Vec<(u64, u64)>, &'static str),
    /// Adds latency to these links, by this much on average.
    SlowLinks(Vec<(u64, u64)>, u64),
    /// Flips bits in some of the writes on these links.
    CorruptLinks(Vec<(u64, u64)>),
    /// Resets all connections between two nodes.
    ResetConnections(u64, u64),
    /// Offsets the node's wall clock.
    ClockSkew(u64, i64),
    /// Blocks all disk operations of the node until the fault ends.
    DiskStall(u64),
    /// `(node, bytes, error)`: the node's disks fail with `error` after `bytes` more bytes.
    DiskError(u64, u64, ErrorKind),
    /// Cuts the node's power at a given disk operation.
    Crash(u64, CrashPoint),
    /// Requests a leadership transfer to this node.
    TransferLeadership(u64),
    /// Requests a change of the cluster's timing.
    SetTiming(TimingProfile),
    /// Drains the node until the fault ends.
    Drain(u64),
    /// Writes block until the fault ends, also across restarts, as they do on a real full disk.
    DiskFull(u64),
    /// The node is killed and restarts without these files.
    LoseFiles(u64, LostFiles),
    /// All nodes are killed when a worker next receives a lease, which leaves that lease in the
    /// tail of the log that a restarted node has not applied yet.
    KillAfterLease,
    /// Adds this constant latency to the links.
    Distance(Vec<(u64, u64)>, u64),
    /// These links drop packets above this many bytes.
    WrongMtu(Vec<(u64, u64)>, usize),
    /// Blocks the connections that the first node of each pair dials to the second.
    Firewall(Vec<(u64, u64)>),
    /// Each sync on the node takes this much longer.
    SlowDisk(u64, u64),
    /// The node cannot connect to any receiver.
    NoRoute(u64, RouteFault),
    /// One of the node's control loops hangs.
    HungLoop(u64, ControlLoop),
}

impl Fault {
    pub fn name(&self) -> &'static str {
        match self {
            Fault::Terminate(Termination::Killed, nodes) if nodes.len() > 1 => "kill all",
            Fault::Terminate(Termination::Killed, _) => "kill",
            Fault::Terminate(Termination::PowerLost, nodes) if nodes.len() > 1 => "power lost, all",
            Fault::Terminate(Termination::PowerLost, _) => "power lost",
            Fault::GracefulStop(_) => "stop",
            Fault::Pause(_, false) => "pause",
            Fault::Pause(_, true) => "sleep",
            Fault::Partition(_, name) => name,
            Fault::SlowLinks(..) => "slow wires",
            Fault::CorruptLinks(_) => "bent bytes",
            Fault::ResetConnections(..) => "connections cut",
            Fault::ClockSkew(..) => "clock",
            Fault::DiskStall(_) => "disk stalls",
            Fault::DiskError(_, _, ErrorKind::StorageFull) => "disk full",
            Fault::DiskError(..) => "disk error",
            Fault::Crash(..) => "power lost at a step",
            Fault::TransferLeadership(_) => "lead moved",
            Fault::SetTiming(_) => "timing changed",
            Fault::Drain(_) => "drained",
            Fault::DiskFull(_) => crate::check::full_disk::FAULT,
            Fault::LoseFiles(..) => "files lost",
            Fault::KillAfterLease => "kill after a lease",
            Fault::Distance(..) => "distance",
            Fault::WrongMtu(..) => "wrong MTU",
            Fault::Firewall(_) => "firewall",
            Fault::SlowDisk(..) => "slow disk",
            Fault::NoRoute(..) => "no route",
            Fault::HungLoop(..) => "hung loop",
        }
    }

    pub fn nodes(&self) -> Vec<u64> {
        let mut nodes = match self {
            Fault::Terminate(_, nodes) => nodes.clone(),
            Fault::GracefulStop(n) | Fault::Pause(n, _) | Fault::ClockSkew(n, _) => vec![*n],
            Fault::DiskStall(n) | Fault::DiskError(n, ..) | Fault::Crash(n, _) => vec![*n],
            Fault::TransferLeadership(n) | Fault::Drain(n) => vec![*n],
            Fault::Partition(links, _)
            | Fault::SlowLinks(links, _)
            | Fault::Distance(links, _)
            | Fault::WrongMtu(links, _)
            | Fault::Firewall(links)
            | Fault::CorruptLinks(links) => {
                links.iter().flat_map(|(from, to)| [*from, *to]).collect()
            }
            Fault::DiskFull(n) | Fault::LoseFiles(n, _) => vec![*n],
            Fault::SlowDisk(n, _) | Fault::NoRoute(n, _) | Fault::HungLoop(n, _) => vec![*n],
            Fault::KillAfterLease | Fault::SetTiming(_) => Vec::new(),
            Fault::ResetConnections(one, other) => vec![*one, *other],
        };
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Returns a random fault and its duration in microseconds.
    pub fn random(rng: &mut SplitMix64, nodes: u64) -> (Fault, u64) {
        let one = 1 + rng.below(nodes);
        let other = 1 + (one + rng.below(nodes - 1)) % nodes;
        let both = |a: u64, b: u64| [(a, b), (b, a)];
        let links_of = |a: u64| -> Vec<(u64, u64)> {
            let others = (1..=nodes).filter(move |b| *b != a);
            others.flat_map(|b| both(a, b)).collect()
        };
        let all_links: Vec<(u64, u64)> = (1..=nodes)
            .flat_map(|a| (1..=nodes).map(move |b| (a, b)))
            .filter(|(a, b)| a != b)
            .collect();
        let duration_us = 200_000 + rng.below(7_000_000);
        let termination = match rng.below(2) {
            0 => Termination::Killed,
            _ => Termination::PowerLost,
        };
        let fault = match rng.below(132) {
            0..12 => Fault::Terminate(termination, vec![one]),
            12..15 => Fault::Terminate(termination, (1..=nodes).collect()),
            15..18 => Fault::Terminate(termination, (1..=nodes).filter(|n| *n != one).collect()),
            18..22 => Fault::GracefulStop(one),
            22..30 => Fault::Pause(one, rng.below(3) == 0),
            30..38 => Fault::Partition(links_of(one), "isolated"),
            38..46 => Fault::Partition(both(one, other).into(), "parted"),
            46..54 => Fault::Partition(vec![(one, other)], "parted one way"),
            54..58 => {
                let from = links_of(one).into_iter().filter(|(from, _)| *from == one);
                Fault::Partition(from.collect(), "mute")
            }
            58..62 => {
                let to = links_of(one).into_iter().filter(|(_, to)| *to == one);
                Fault::Partition(to.collect(), "deaf")
            }
            62..67 => Fault::SlowLinks(all_links, 1_000 + rng.below(150_000)),
            67..70 => Fault::SlowLinks(links_of(one), 1_000 + rng.below(400_000)),
            70..73 => Fault::CorruptLinks(all_links),
            73..76 => Fault::ResetConnections(one, other),
            76..81 => {
                let skew_us = [40_000, 300_000, 700_000, 3_600_000_000][rng.below(4) as usize];
                let sign = [1, -1][rng.below(2) as usize];
                Fault::ClockSkew(one, sign * skew_us)
            }
            81..86 => Fault::DiskStall(one),
            86..89 => Fault::DiskError(one, rng.below(40_000), ErrorKind::StorageFull),
            89..91 => Fault::DiskError(one, rng.below(40_000), ErrorKind::Other),
            91..100 => Fault::Crash(one, crash_point(rng)),
            100..104 => Fault::TransferLeadership(one),
            104..108 => Fault::Drain(one),
            108..111 => Fault::DiskFull(one),
            111..116 => Fault::LoseFiles(one, LostFiles::ALL[rng.below(4) as usize]),
            116..120 => Fault::KillAfterLease,
            _ => Fault::SetTiming(TimingProfile::ALL[rng.below(3) as usize]),
        };
        let duration_us = match fault {
            Fault::Terminate(..) | Fault::GracefulStop(_) | Fault::Crash(..) => {
                50_000 + duration_us / 2
            }
            _ => duration_us,
        };
        (fault, duration_us)
    }

    /// Expands this fault into a timed list of faults. Only `LoseFiles` expands to several, which
    /// together put data at risk:
    ///
    /// 1. Node B is killed for `LAG_US`, so it misses some writes.
    /// 2. Node A loses its files. Node C, which now has the only copy of those writes, is killed at
    ///    the same time and stays down for `duration_us`.
    pub fn script(self, at_us: u64, duration_us: u64) -> FaultScript {
        let Fault::LoseFiles(node, _) = self else {
            return vec![(at_us, duration_us, self)];
        };
        let kill =
            |offset: u64| Fault::Terminate(Termination::Killed, vec![1 + (node + offset) % 3]);
        vec![
            (at_us, LAG_US, kill(0)),
            (at_us + LAG_US, duration_us, kill(1)),
            (at_us + LAG_US, duration_us, self),
        ]
    }

    /// Turns the network, clock and disk effects of this fault on or off. `World` handles the
    /// effects on processes.
    pub fn set_active(
        &self,
        on: bool,
        network: &SimNetwork,
        machines: &mut [Machine],
        until_us: u64,
    ) {
        match self {
            Fault::Partition(links, _) => {
                links
                    .iter()
                    .for_each(|(from, to)| network.block(*from, *to, on));
            }
            Fault::SlowLinks(links, us) => {
                let us = if on { *us } else { 0 };
                links
                    .iter()
                    .for_each(|(from, to)| network.set_delay(*from, *to, us));
            }
            Fault::CorruptLinks(links) => {
                let corrupt_one_in = if on { 60 } else { 0 };
                links
                    .iter()
                    .for_each(|(from, to)| network.set_corruption(*from, *to, corrupt_one_in));
            }
            Fault::Distance(links, us) => {
                for link in links {
                    network.set_latency(*link, if on { *us } else { 0 });
                }
            }
            Fault::WrongMtu(links, mtu) => {
                for link in links {
                    network.set_mtu(*link, on.then_some(*mtu));
                }
            }
            Fault::Firewall(links) => {
                for link in links {
                    network.set_firewall(*link, on);
                }
            }
            Fault::ResetConnections(one, other) if on => network.reset_connections(*one, *other),
            _ => {}
        }
        let at = |n: &u64| (*n - 1) as usize;
        match (self, on) {
            (Fault::Pause(n, suspended), true) => {
                machines[at(n)].pause_until(until_us, *suspended);
            }
            (Fault::ClockSkew(n, us), _) => {
                machines[at(n)].set_offset(if on { *us } else { -5_000 })
            }
            (Fault::SlowDisk(n, us), _) => machines[at(n)].set_sync_delay(if on { *us } else { 0 }),
            (Fault::NoRoute(n, fault), _) => machines[at(n)].set_route_fault(on.then_some(*fault)),
            (Fault::HungLoop(n, which), _) => {
                if let Some(cluster) = machines[at(n)].cluster() {
                    cluster.loops().suspend(*which, on);
                }
            }
            (Fault::DiskFull(n), _) => machines[at(n)].set_disk_full(on),
            (Fault::DiskStall(n), true) => machines[at(n)].stall(until_us),
            (Fault::Crash(n, point), true) => machines[at(n)].arm(*point),
            (Fault::Crash(n, _), false) => machines[at(n)].disarm(),
            (Fault::DiskError(n, bytes, kind), true) => {
                let process = machines[at(n)].process.iter();
                let disks = process.flat_map(|process| process.disks.all());
                disks.for_each(|disk| disk.fail_after(*bytes, *kind));
            }
            _ => {}
        }
    }
}

fn crash_point(rng: &mut SplitMix64) -> CrashPoint {
    CrashPoint {
        step: STEPS[rng.below(STEPS.len() as u64) as usize],
        operations: rng.below(14),
    }
}
