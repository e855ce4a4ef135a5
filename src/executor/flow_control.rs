//! Flow control for deliveries: queues, concurrency limits, circuit breakers and fair queueing. A
//! *flow* is the queue of one application's deliveries to one target. A *permit* allows one
//! delivery to run, and each node has a fixed number of them.
//!
//! ```text
//! due attempt ─► flow's queue ─► target has capacity ─► round-robin over applications ─► permit
//! ```
//!
//! * A target (`target_state.rs`) accepts deliveries up to its adaptive concurrency limit
//!   (`adaptive_concurrency_limit.rs`), and none while its circuit breaker is open (`circuit_breaker.rs`).
//!   Flows that wait for the same target are served round-robin. The target *offers* its capacity
//!   to a flow by reserving a slot for it.
//! * Applications are served round-robin, one delivery each. An application with 100,000 due tasks
//!   delays another by one delivery, not by its whole queue.
//! * When permits are scarce, a target may hold at most twice the number that are still free (the
//!   "dynamic threshold" rule of network switches). Unresponsive targets therefore cannot take all
//!   permits.
//! * An attempt that another node delivers for this one (outbound) counts against the target's
//!   concurrency limit here, but holds no permit. One that this node delivers for another (inbound)
//!   counts against the target's limit on that other node, and takes a permit from a second pool of
//!   the same size.
//! * Queue memory is shared by a similar rule (`queue_overflow.rs`). Attempts that do not fit are
//!   *spilled*: dropped from memory and later reloaded from the replicated state. A paused
//!   application keeps nothing in memory.

mod adaptive_concurrency_limit;
mod circuit_breaker;
mod delivery_permits;
mod queue_overflow;
mod round_robin;
mod target_state;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::AttemptId;
use crate::model::{Seq, Time, Wait};
use crate::raft::TargetHealth;
use target_state::TargetState;

pub use circuit_breaker::{BreakerSettings, BreakerState};
pub(super) use delivery_permits::DeliveryPermit;
pub use target_state::TargetView;

/// A small handle to a due delivery attempt that is waiting for a concurrency permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AttemptRef {
    pub id: AttemptId,
    pub at: Time,
    /// When the executor's timer found the attempt due and passed it on for delivery.
    pub released_at: Time,
    /// Size of the task's encoded definition in bytes, or 0 until it has been read from the
    /// replicated state.
    pub bytes: usize,
    /// When the attempt expires (`expires_at` or `max_age`), if known.
    pub deadline: Option<Time>,
    /// True if the attempt's start deadline passed while its target's circuit breaker was open. The
    /// attempt then fails without being delivered.
    pub overdue: bool,
    /// Whether the attempt may be offloaded to another node when this one is overloaded.
    pub offloadable: bool,
}

/// Identifies a delivery target: `scheme://host:port`, in lower case.
pub(super) type TargetKey = Arc<str>;
/// An application's name.
pub(super) type App = Arc<str>;

/// Identifies a flow: the deliveries of one application to one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FlowKey {
    pub app: App,
    pub target: TargetKey,
}

/// What a delivery revealed about its target, for the circuit breaker and the concurrency limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct TargetFeedback {
    pub health: TargetHealth,
    pub took: Duration,
}

impl TargetFeedback {
    /// The value to report when an attempt sent no request, and so revealed nothing about its
    /// target's health.
    pub const NONE: TargetFeedback = TargetFeedback {
        health: TargetHealth {
            succeeded: None,
            has_capacity: None,
        },
        took: Duration::ZERO,
    };
}

/// The concurrency and memory limits of flow control.
#[derive(Clone, Copy, Debug)]
pub(super) struct FlowLimits {
    pub per_target: usize,
    pub total: usize,
    /// Maximum total size of the tasks in flight, in bytes.
    pub bytes: usize,
    /// Maximum number of attempts in all queues together.
    pub queued: usize,
    pub breaker: BreakerSettings,
}

/// Once more targets than this are tracked, idle ones are forgotten, along with their circuit
/// breaker and concurrency limit.
const MAX_IDLE_TARGETS: usize = 4096;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FlowState {
    #[default]
    Idle,
    /// This queue is on its target's wait list, because the target cannot take another delivery
    /// yet.
    Blocked,
    /// The target has reserved a concurrency slot for this queue, which now waits for its
    /// round-robin turn among its application's queues.
    Offered,
}

#[derive(Default)]
struct Flow {
    queue: VecDeque<AttemptRef>,
    state: FlowState,
    /// Attempts that do not fit into this queue are dropped from memory and reloaded later. This is
    /// the (due time, task sequence number) of the earliest one, where the reload starts.
    spilled: Option<(Time, Seq)>,
}

#[derive(Default)]
struct AppFlows {
    flows: BTreeMap<TargetKey, Flow>,
    /// The targets that have reserved a concurrency slot for this application, in round-robin
    /// order.
    ring: VecDeque<TargetKey>,
    in_ring: bool,
    queued: usize,
    in_flight: usize,
    paused: bool,
    /// When the application was last resumed. Attempts due earlier were delayed by the pause.
    resumed: Option<Time>,
    /// The (due time, task sequence number) of the earliest attempt that was dropped from memory
    /// because the application was paused or at its queue limit. Reloading starts there.
    spilled: Option<(Time, Seq)>,
}

impl AppFlows {
    fn flow(&mut self, target: &TargetKey) -> &mut Flow {
        self.flows.entry(target.clone()).or_default()
    }

    fn is_idle(&self) -> bool {
        self.flows.is_empty()
            && self.in_flight == 0
            && !self.paused
            && !self.in_ring
            && self.spilled.is_none()
    }
}

/// The delivery queues (one per application and target), the state of each target, and the permits.
pub(super) struct Flows {
    limits: FlowLimits,
    targets: HashMap<TargetKey, TargetState>,
    apps: BTreeMap<App, AppFlows>,
    /// Round-robin order of the applications that are ready to start an attempt, because one of
    /// their targets has reserved a concurrency slot for them.
    ring: VecDeque<App>,
    /// Open circuit breakers, ordered by when they become half-open.
    open_breakers: BTreeSet<(Duration, TargetKey)>,
    in_flight: usize,
    /// Number of attempts that this node is delivering for other nodes. They are limited separately
    /// from this node's own attempts.
    inbound: usize,
    bytes: usize,
    queued: usize,
    sweep_at: usize,
}

impl Flows {
    pub fn new(limits: FlowLimits) -> Flows {
        Flows {
            limits: FlowLimits {
                per_target: limits.per_target.max(1),
                total: limits.total.max(1),
                queued: limits.queued.max(4),
                ..limits
            },
            targets: HashMap::new(),
            apps: BTreeMap::new(),
            ring: VecDeque::new(),
            open_breakers: BTreeSet::new(),
            in_flight: 0,
            inbound: 0,
            bytes: 0,
            queued: 0,
            sweep_at: MAX_IDLE_TARGETS,
        }
    }

    /// Returns the number of queued attempts.
    pub fn queued(&self) -> usize {
        self.queued
    }

    /// Returns why an attempt had to wait: a pause, an open circuit breaker or ordinary queueing.
    pub fn wait_reason(&self, key: &FlowKey, reference: AttemptRef) -> Wait {
        let app = self.apps.get(&key.app).and_then(|app| app.resumed);
        let target = self.targets.get(&key.target).and_then(|t| t.last_tripped);
        if app.is_some_and(|resumed| resumed >= reference.at) {
            Wait::Paused
        } else if target.is_some_and(|broken| broken >= reference.released_at) {
            Wait::Breaker
        } else {
            Wait::Turn
        }
    }

    fn app(&mut self, name: &App) -> &mut AppFlows {
        self.apps.entry(name.clone()).or_default()
    }

    fn adjust_queued(&mut self, key: &FlowKey, increment: bool) {
        let adjust = |n: usize| if increment { n + 1 } else { n - 1 };
        self.queued = adjust(self.queued);
        let target = self.target(&key.target);
        target.queued = adjust(target.queued);
        let app = self.app(&key.app);
        app.queued = adjust(app.queued);
    }

    /// Forgets `app` if it is idle, so that names that are used only once do not leak memory. If
    /// too many targets are tracked, also forgets all idle targets and applications.
    ///
    /// An application that has been resumed can look idle until its attempts have been reloaded, so
    /// only that full clean-up removes it.
    fn evict_idle(&mut self, app: &App) {
        let is_evictable = |app: &AppFlows| app.is_idle() && app.resumed.is_none();
        if self.apps.get(app).is_some_and(is_evictable) {
            self.apps.remove(app);
        }
        if self.targets.len() > self.sweep_at {
            self.targets.retain(|_, target| !target.is_idle());
            self.apps.retain(|_, app| !app.is_idle());
            self.sweep_at = MAX_IDLE_TARGETS.max(self.targets.len() * 2);
        }
    }
}

#[cfg(test)]
mod tests;
