//! The lasting faults of the progress mode, in which one node is broken and the others are healthy.

use std::mem::discriminant;

use horolog::raft::ControlLoop;
use horolog::rng::SplitMix64;

use crate::faults::Fault;
use crate::links_of;
use crate::webhook_sink::RouteFault;

/// The role of a node at the moment when it breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Inbound,
    Outbound,
}

/// One thing that is wrong with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    DropsPackets(Direction),
    DropsLargePackets(Direction),
    /// Drops outbound packets that are larger than the probes of the links, so that only the log shows
    /// the fault.
    DropsLargeEntries,
    DropsConnections(Direction),
    /// Packets queue for most of an election lease.
    Congested(Direction),
    SlowDisk {
        sync_ms: u64,
    },
    HungDisk,
    NoRoute(RouteFault),
    HungLoop(ControlLoop),
}

impl Defect {
    pub fn all() -> Vec<Defect> {
        let directions = [Direction::Inbound, Direction::Outbound];
        let mut all = vec![Defect::HungDisk, Defect::DropsLargeEntries];
        all.extend(directions.map(Defect::DropsPackets));
        all.extend(directions.map(Defect::DropsLargePackets));
        all.extend(directions.map(Defect::DropsConnections));
        all.extend(directions.map(Defect::Congested));
        all.extend([700, 2_500, 4_000].map(|sync_ms| Defect::SlowDisk { sync_ms }));
        all.extend(
            [RouteFault::Refused, RouteFault::Dropped, RouteFault::Lossy].map(Defect::NoRoute),
        );
        all.extend(ControlLoop::ALL.iter().copied().map(Defect::HungLoop));
        all
    }

    /// Returns the fault that gives `node` this defect.
    pub fn on(self, node: u64) -> Fault {
        let links = |direction| {
            let mut links = links_of(node);
            links.retain(|(from, _)| (*from == node) == (direction == Direction::Outbound));
            links
        };
        match self {
            Defect::DropsPackets(direction) => Fault::Partition(links(direction), "parted one way"),
            Defect::DropsLargePackets(direction) => Fault::WrongMtu(links(direction), 1_400),
            Defect::DropsLargeEntries => Fault::WrongMtu(links(Direction::Outbound), 4_000),
            Defect::DropsConnections(direction) => Fault::Firewall(links(direction)),
            Defect::Congested(direction) => Fault::Distance(links(direction), 700_000),
            Defect::SlowDisk { sync_ms } => Fault::SlowDisk(node, sync_ms * 1_000),
            Defect::HungLoop(which) => Fault::HungLoop(node, which),
            Defect::HungDisk => Fault::DiskStall(node),
            Defect::NoRoute(fault) => Fault::NoRoute(node, fault),
        }
    }

    /// Returns whether a node with this defect must end up unready and without shards.
    pub fn disables(self) -> bool {
        match self {
            Defect::SlowDisk { sync_ms } => sync_ms >= 1_500,
            Defect::DropsLargeEntries | Defect::NoRoute(_) => false,
            // These loops end with the term.
            Defect::HungLoop(ControlLoop::Leader | ControlLoop::Trigger | ControlLoop::Planner) => {
                false
            }
            _ => true,
        }
    }
}

/// Which node breaks, and how.
#[derive(Clone, Debug)]
pub struct Breakage {
    pub role: Role,
    pub defects: Vec<Defect>,
}

impl Breakage {
    /// Picks a role and up to three defects of different kinds.
    pub fn random(seed: u64) -> Breakage {
        let mut rng = SplitMix64::new(!seed);
        let role = [Role::Leader, Role::Follower][rng.below(2) as usize];
        let mut choices = Defect::all();
        let mut defects = Vec::new();
        for _ in 0..=rng.below(3) {
            let defect = choices[rng.below(choices.len() as u64) as usize];
            choices.retain(|other| discriminant(other) != discriminant(&defect));
            defects.push(defect);
        }
        // A link has one MTU, and the larger one must not replace the smaller.
        if defects.contains(&Defect::DropsLargePackets(Direction::Outbound)) {
            defects.retain(|defect| *defect != Defect::DropsLargeEntries);
        }
        Breakage { role, defects }
    }
}
