//! What nodes tell each other, and what follows: who is there, who leads, who holds a lease.
//!
//! ```text
//! heartbeat.rs  each asks every other one; facts.rs  what they say, and what is known by it
//! clock.rs      whose clock is off            voices.rs   who falls silent, and answers again
//! lead.rs       who leads                     lease.rs    who may begin attempts; quorum.rs  until when
//! hearing.rs    who is answered, and to what  rewound.rs  who is an older copy of itself
//! picture.rs    who could carry something out
//! profile.rs    timing and stall state         ownership.rs  shard owners, also on a stalled node
//! ```

pub(crate) mod clock;
pub(crate) mod facts;
pub(crate) mod hearing;
pub(crate) mod heartbeat;
pub(crate) mod lead;
pub(crate) mod lease;
mod ownership;
pub(crate) mod picture;
pub(crate) mod profile;
pub(crate) mod quorum;
pub(crate) mod rewound;
pub(crate) mod voices;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

use crate::model::NodeId;
use crate::model::limits::HASHES_KEPT;
use crate::raft::base::here::Here;
use crate::raft::base::own::Own;
use crate::raft::base::rim::{HandlerNames, Rim};
use crate::raft::consensus::replica::Replica;
use crate::raft::entry::proposer::Proposer;

use facts::{Facts, Registry};
use lead::Lead;
use lease::Leases;
use profile::Profiles;
use rewound::Memory;

/// The other nodes, as this one knows them.
pub(crate) struct Nodes {
    here: Arc<Here>,
    own: Arc<Own>,
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    rim: Arc<dyn Rim>,
    /// What this node is set to be called, for placement.
    labels: BTreeMap<String, String>,
    handlers: HandlerNames,
    pub(crate) registry: Registry,
    pub(crate) leases: Leases,
    lead: Lead,
    memory: Memory,
    profiles: Profiles,
    /// When a member last led this node: µs of the steady clock.
    led_us: AtomicU64,
    /// When this node was first told that it is no member any more, on the steady clock.
    removed: OnceLock<Duration>,
    /// How far this node's clock is ahead of the others'.
    skew_us: AtomicI64,
    /// Heartbeats go out at once.
    beat: Notify,
    /// This node has begun to lead: it grants leases at once.
    leads: Notify,
}

impl Nodes {
    pub(crate) fn new(
        own: Arc<Own>,
        replica: Arc<Replica>,
        proposer: Arc<Proposer>,
        rim: Arc<dyn Rim>,
        labels: BTreeMap<String, String>,
        handlers: HandlerNames,
    ) -> Nodes {
        Nodes {
            here: replica.here.clone(),
            own,
            replica,
            proposer,
            rim,
            labels,
            handlers,
            registry: Registry::default(),
            leases: Leases::default(),
            lead: Lead::default(),
            memory: Memory::default(),
            profiles: Profiles::default(),
            led_us: AtomicU64::new(0),
            removed: OnceLock::new(),
            skew_us: AtomicI64::new(0),
            beat: Notify::new(),
            leads: Notify::new(),
        }
    }

    /// What this node says of itself; `all` with every hash it keeps.
    pub(crate) fn facts(&self, all: bool) -> Facts {
        let kept = if all { HASHES_KEPT } else { 3 };
        let (applied, mut hashes) = self.replica.state.read(|state| {
            let mut hashes: Vec<_> = state.hashes().collect();
            if all {
                hashes.push((state.applied(), state.hash()));
                hashes.dedup_by_key(|(index, _)| *index);
            }
            (state.applied(), hashes)
        });
        let surplus = hashes.len().saturating_sub(kept + usize::from(all));
        hashes.drain(..surplus);
        // What is folded and not handed out yet does not count: a lease depends on it.
        let applied = applied.min(self.replica.applied());
        // Nor does what a crash would take: the others remember how far this node has come.
        let applied = applied.min(self.replica.durable());
        Facts {
            node: self.here.node,
            boot: self.here.boot,
            version: env!("CARGO_PKG_VERSION").into(),
            load: (self.rim.load() * 1_000.0) as u16,
            applied,
            checkpoint: self.replica.checkpoint(),
            hashes,
            scrub: self.own.scrubbed(),
            low: self.own.is_low(),
            resigns: self.own.resigns() || self.own.is_clock_off() || self.own.is_on_probation(),
            queue_age_ms: self.rim.queue_age().as_millis() as u64,
            steady_us: self.here.now().as_micros() as u64,
            level: self.replica.folded.levels.own(),
            labels: self.labels.clone(),
            handlers: self.handlers.clone(),
        }
    }

    /// Whether a node is this one, or was heard of within the last few heartbeats.
    pub(crate) fn is_heard(&self, id: NodeId) -> bool {
        let fresh = self.here.timing.heartbeat() * 8;
        let silent = self.registry.silent_for(id, self.here.now());
        id == self.here.node || silent.is_some_and(|silent| silent <= fresh)
    }

    /// Whether a node is drained, or about to stop, by what it told this one last: when it asked for
    /// its lease, or when it was asked.
    pub(crate) fn resigns(&self, id: NodeId) -> bool {
        let told = self.leases.asked(id).map(|asked| asked.facts);
        let told = told.or_else(|| self.registry.facts(id).map(|(facts, _)| facts));
        told.is_some_and(|facts| facts.resigns)
    }

    /// Tells the leader at once what has changed here.
    pub(crate) fn speak(&self) {
        self.beat.notify_one();
        self.replica.folded.owners.notify_one();
    }

    /// Whether this node was told that it is no member any more.
    pub(crate) fn is_removed(&self) -> bool {
        self.removed.get().is_some()
    }
}
