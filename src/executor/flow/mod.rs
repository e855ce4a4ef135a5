//! Flow control for deliveries: queues, limits, circuit breakers and fair queueing. Here a *flow*
//! is the queue of due attempts with the same application, origin, path, endpoint, key and
//! kind of attempt. A *permit* allows one delivery to run, and each node has a fixed number of them.
//!
//! ```text
//! due attempt ─► flow's queue ─► round-robin over applications and their flows ─► gates ─► permit
//! ```
//!
//! * A flow starts a delivery only if all its *gates* are open (`gates/`). Otherwise it waits in
//!   line at the first closed one, and costs nothing until that gate wakes it.
//! * What a node learns about receivers is kept by one kind of controller, which every key, path,
//!   application and origin has (`controller/`).
//! * URLs that differ only in ids count as one path, unless one of them stands out (`tenants/`). They
//!   take turns in its queue (`url_rounds.rs`).
//! * Applications are served round-robin, one delivery each. An application with 100,000 due tasks
//!   delays another by one delivery, not by its whole queue.
//! * An attempt that another node delivers for this one (outbound) counts against the gates here,
//!   but holds no permit. One that this node delivers for another (inbound) counts against the
//!   gates on that other node, and takes a permit from a second pool of the same size.
//! * The state machine's flows bound the number of queued attempts. Below feature level 10 it
//!   triggers every due task, so attempts that do not fit are *spilled*: dropped from memory and
//!   later reloaded from the replicated state (`overflow.rs`).

mod accept_queue;
mod attempt_ref;
mod connection_gate;
mod controller;
mod crowd;
mod drops;
mod gates;
mod handover;
mod handover_gates;
mod holds;
mod key;
mod listen_queue;
mod offload;
mod ordered_keys;
mod overflow;
mod permit;
mod place_gates;
mod places;
mod rate_limiter;
mod recent;
mod reserves;
mod round_robin;
mod slot_gates;
mod slots;
mod status;
mod target_feedback;
mod tenants;
mod trials;
mod turn_gates;
mod turns;
mod url_rounds;
mod wait_feedback;
mod wait_gate;
mod wait_limit;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use crate::model::{Seq, Time};
use controller::Throttle;
use gates::Gates;
use key::GateId;
use offload::Offers;
use tenants::Tenants;
use url_rounds::UrlRounds;

pub(super) use attempt_ref::AttemptRef;
pub use controller::{BreakerSettings, BreakerState};
pub use gates::reachable_concurrency;
pub(super) use key::{AttemptKind, FlowHash, FlowKey, ScopeId};
pub(super) use offload::OffloadCandidate;
pub(super) use permit::DeliveryPermit;
pub use status::TargetView;
pub(super) use target_feedback::TargetFeedback;
pub(super) use wait_feedback::Announcement;

/// An application's name.
pub(super) type App = Arc<str>;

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlowState {
    /// The queue is empty, or its application or endpoint is paused.
    Idle,
    /// In line at a gate.
    Waiting(GateId),
    /// In its application's round-robin order. If a gate woke the flow, the next one in line there
    /// is woken after this one's turn.
    Ready { woken_by: Option<GateId> },
}

struct Flow {
    key: Arc<FlowKey>,
    queue: VecDeque<AttemptRef>,
    /// Only the flow of a path class with ids uses them.
    url_rounds: UrlRounds,
    state: FlowState,
    /// Whether the newest attempt starts next instead of the oldest, while most of them fail.
    probes_newest: bool,
    /// How many turns in a row the flow has had ahead of a main line.
    early_turns: u8,
    /// Whether the flow has had to wait for more than a place, and so counts as a backlog of its scopes.
    is_backlog: bool,
    /// When the flow first had to wait for a place or a turn in its receiver (`handover.rs`).
    awaits_handover_since: Option<Duration>,
    /// Its place in a line that is not in the order of arrival. The earliest goes first.
    rank: Duration,
    offers: Offers,
    /// A lower bound on the deadlines in the queue.
    first_deadline: Option<Time>,
    /// Attempts that do not fit into this queue are dropped from memory and reloaded later. This is
    /// the (due time, task sequence number) of the earliest one, where the reload starts.
    spilled: Option<(Time, Seq)>,
}

#[derive(Default)]
struct AppFlows {
    flows: BTreeSet<FlowHash>,
    /// The ready flows, in round-robin order.
    ring: VecDeque<FlowHash>,
    queued: usize,
    /// The (due time, task sequence number) of the earliest attempt that was dropped from memory
    /// because the application was at its queue limit. Reloading starts there.
    spilled: Option<(Time, Seq)>,
}

/// The delivery queues, their gates, and the permits.
pub(super) struct Flows {
    limits: FlowLimits,
    flows: BTreeMap<FlowHash, Flow>,
    apps: BTreeMap<App, AppFlows>,
    /// The applications that have ready flows, in round-robin order.
    ring: VecDeque<App>,
    gates: Gates,
    tenants: Tenants,
    /// The flows in line at each gate.
    waiters: BTreeMap<GateId, VecDeque<FlowHash>>,
    /// When gates that are closed for a time open again, on the monotonic clock.
    timers: BTreeSet<(Duration, GateId)>,
    /// Whether a timer was added before all others, so that the timer loop must be woken.
    has_earlier_timer: bool,
    /// Where decisions go that the other nodes should know.
    announcements: Option<mpsc::Sender<Announcement>>,
    paused: Arc<BTreeSet<App>>,
    /// When applications were last resumed. Attempts due earlier were delayed by the pause.
    resumed: BTreeMap<App, Time>,
    in_flight: usize,
    /// Number of attempts that this node is delivering for other nodes. They are limited separately
    /// from this node's own attempts.
    inbound: usize,
    bytes: usize,
    queued: usize,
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
            flows: BTreeMap::new(),
            apps: BTreeMap::new(),
            ring: VecDeque::new(),
            gates: Gates::default(),
            tenants: Tenants::default(),
            waiters: BTreeMap::new(),
            timers: BTreeSet::new(),
            has_earlier_timer: false,
            announcements: None,
            paused: Arc::default(),
            resumed: BTreeMap::new(),
            in_flight: 0,
            inbound: 0,
            bytes: 0,
            queued: 0,
        }
    }

    /// Returns the number of queued attempts.
    pub fn queued(&self) -> usize {
        self.queued
    }

    /// Returns whether the flow's application or endpoint is paused.
    pub fn is_paused(&self, key: &FlowKey) -> bool {
        self.paused.contains(&key.app) || key.policy().is_some_and(|p| p.paused.is_some())
    }

    /// Returns a flow, and creates it if necessary.
    fn flow(&mut self, key: &FlowKey) -> &mut Flow {
        self.flows.entry(key.hash).or_insert_with(|| {
            let app = self.apps.entry(key.app.clone()).or_default();
            app.flows.insert(key.hash);
            Flow {
                key: Arc::new(key.clone()),
                queue: VecDeque::new(),
                url_rounds: UrlRounds::default(),
                state: FlowState::Idle,
                probes_newest: false,
                early_turns: 0,
                is_backlog: false,
                awaits_handover_since: None,
                rank: Duration::ZERO,
                offers: Offers::UNLIMITED,
                first_deadline: None,
                spilled: None,
            }
        })
    }

    /// Takes note that `count` attempts have left the queues of `app`.
    fn count_dequeued(&mut self, app: &str, count: usize) {
        self.queued -= count;
        if let Some(app) = self.apps.get_mut(app) {
            app.queued -= count;
        }
    }

    /// Forgets a flow that is idle and has no attempts to reload, and its application if that was
    /// the last.
    fn remove_if_unused(&mut self, hash: FlowHash) {
        let is_unused = |flow: &Flow| {
            flow.state == FlowState::Idle && flow.queue.is_empty() && flow.spilled.is_none()
        };
        if !self.flows.get(&hash).is_some_and(is_unused) {
            return;
        }
        if let Some(flow) = self.flows.remove(&hash)
            && let Some(app) = self.apps.get_mut(&flow.key.app)
        {
            if flow.is_backlog {
                self.gates
                    .for_each_throttle(&flow.key, Throttle::remove_backlog);
            }
            app.flows.remove(&hash);
            if app.flows.is_empty() && app.spilled.is_none() {
                self.apps.remove(&flow.key.app);
            }
        }
    }
}

#[cfg(test)]
mod tests;
