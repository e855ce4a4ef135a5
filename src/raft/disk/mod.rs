//! This node's disk: where submits are refused for want of room, checkpoints and purges, and the
//! search for rot.

pub(crate) mod checkpoints;
mod damage;
mod margin;
pub(crate) mod room;
pub(crate) mod scrub;
mod stall;
mod window;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Notify;

use crate::raft::base::cadence::Cadence;
use crate::raft::base::here::Here;
use crate::raft::base::own::Own;
use crate::raft::consensus::replica::Replica;
use crate::raft::entry::proposer::Proposer;
use crate::raft::nodes::Nodes;

use damage::Damage;
use room::{Room, Watermark};
use scrub::{ScrubPace, Scrubbing};

/// See the module.
pub(crate) struct Disk {
    here: Arc<Here>,
    own: Arc<Own>,
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    nodes: Arc<Nodes>,
    /// Below it no submits are taken.
    watermark: Watermark,
    room: Room,
    cadence: Cadence,
    /// A checkpoint is wanted that covers this log index.
    wanted: AtomicU64,
    /// Wakes whoever makes checkpoints.
    wake: Notify,
    pace: ScrubPace,
    scrub: Scrubbing,
    damage: Damage,
    /// When the last pass of the scrub ended, or this node started: ms of the steady clock.
    scrubbed_at_ms: AtomicU64,
}

impl Disk {
    pub(crate) fn new(
        own: Arc<Own>,
        replica: Arc<Replica>,
        proposer: Arc<Proposer>,
        nodes: Arc<Nodes>,
        watermark: Watermark,
        cadence: Cadence,
        pace: ScrubPace,
    ) -> Disk {
        let here = replica.here.clone();
        Disk {
            damage: Damage::of(&here.dir),
            scrubbed_at_ms: AtomicU64::new(here.now().as_millis() as u64),
            here,
            own,
            replica,
            proposer,
            nodes,
            watermark,
            room: Room::default(),
            cadence,
            wanted: AtomicU64::new(0),
            wake: Notify::new(),
            pace,
            scrub: Scrubbing::default(),
        }
    }
}
