//! The hierarchy above flows: groups, and the applications and queues that they belong to.
//!
//! ```text
//! class ─► application ─► group ─► flow
//!                queue ─┘
//! ```

use bincode::{Decode, Encode};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::flow_descriptor::{FlowGroupKey, FlowGroupKind};

/// The layout of the flows that were already retired when the cluster reached feature level 15.
pub(crate) const RETIRED_LAYOUT: u64 = u64::MAX;

/// The flows with one policy and one destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct FlowGroup {
    /// See `FlowDescriptor::destination`.
    pub destination: u64,
    /// Identifies the policies that have assigned tasks to these flows. The flows are retired while
    /// the current policies have another layout. Always 0 below feature level 15.
    pub layout: u64,
    pub key: Arc<FlowGroupKey>,
}

/// Classes do not compete for room, so queues without workers cannot delay deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum FlowClass {
    /// HTTP targets and handlers.
    Delivery,
    Queue,
    /// Expiry and notifications, which always have room.
    Internal,
}

/// A set of flows. Each scope sorts before its parents.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) enum FlowScope {
    Group(FlowGroup),
    /// A queue's flows with one layout.
    Queue(Arc<str>, u64),
    App(FlowClass, Arc<str>),
    Class(FlowClass),
}

/// Sums over the flows of a scope, or a change to those sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FlowTotals {
    pub flows: i64,
    pub waiting: i64,
    pub backlog: i64,
}

impl FlowClass {
    pub(crate) const ALL: [FlowClass; 3] =
        [FlowClass::Delivery, FlowClass::Queue, FlowClass::Internal];
}

impl FlowGroupKey {
    pub fn class(&self) -> FlowClass {
        match self.kind {
            FlowGroupKind::Default | FlowGroupKind::Endpoint { .. } => FlowClass::Delivery,
            FlowGroupKind::Queue { .. } | FlowGroupKind::OrderedQueue => FlowClass::Queue,
            FlowGroupKind::Expiry | FlowGroupKind::Notification => FlowClass::Internal,
        }
    }
}

impl FlowGroup {
    /// Returns a group that sorts before all others with this destination.
    pub fn first(destination: u64) -> FlowGroup {
        let key = FlowGroupKey {
            queue: None,
            app: "".into(),
            kind: FlowGroupKind::Default,
        };
        FlowGroup {
            destination,
            layout: 0,
            key: Arc::new(key),
        }
    }

    pub fn app_scope(&self) -> FlowScope {
        FlowScope::App(self.key.class(), self.key.app.clone())
    }

    pub fn queue_scope(&self) -> Option<FlowScope> {
        Some(FlowScope::Queue(self.key.queue.clone()?, self.layout))
    }

    /// Returns the scope that a change of policy retires as a whole.
    pub fn policy_scope(&self) -> FlowScope {
        self.queue_scope()
            .unwrap_or_else(|| FlowScope::Group(self.clone()))
    }

    /// Returns every scope that contains the group's flows.
    pub fn scopes(&self) -> impl Iterator<Item = FlowScope> + use<> {
        let class = FlowScope::Class(self.key.class());
        let always = [FlowScope::Group(self.clone()), self.app_scope(), class];
        always.into_iter().chain(self.queue_scope())
    }
}

impl FlowScope {
    pub fn parents(&self) -> impl Iterator<Item = FlowScope> + use<> {
        let parents = match self {
            FlowScope::Group(group) => [Some(group.app_scope()), group.queue_scope()],
            FlowScope::App(class, _) => [Some(FlowScope::Class(*class)), None],
            FlowScope::Queue(..) | FlowScope::Class(_) => [None, None],
        };
        parents.into_iter().flatten()
    }

    /// Returns the destination that the scope's flows share, if there is one.
    pub fn destination(&self) -> Option<u64> {
        match self {
            FlowScope::Group(group) => Some(group.destination),
            FlowScope::Queue(name, _) => Some(queue_destination(name)),
            FlowScope::App(..) | FlowScope::Class(_) => None,
        }
    }
}

pub(crate) fn queue_destination(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

impl std::ops::Add for FlowTotals {
    type Output = FlowTotals;

    fn add(self, other: FlowTotals) -> FlowTotals {
        FlowTotals {
            flows: self.flows + other.flows,
            waiting: self.waiting + other.waiting,
            backlog: self.backlog + other.backlog,
        }
    }
}

impl std::ops::Sub for FlowTotals {
    type Output = FlowTotals;

    fn sub(self, other: FlowTotals) -> FlowTotals {
        FlowTotals {
            flows: self.flows - other.flows,
            waiting: self.waiting - other.waiting,
            backlog: self.backlog - other.backlog,
        }
    }
}
