//! Finds the active flows that keep others from getting room (`table/flows/room.rs`), so that the
//! nodes that hold their attempts can defer the blocked ones.

use std::time::Duration;

use crate::model::{Fence, NodeId, Seq, Span, Task, Time};
use crate::state::apply::State;
use crate::state::record::flow_index::{FlowId, Position};
use crate::state::record::flow_scope::{FlowClass, FlowScope};
use crate::state::store::StoreResult;
use crate::state::table::flows::Flow;
use crate::state::table::flows::room::RoomTier;

/// One step examines at most this many flows.
const EXAMINED_MAX: usize = 2_048;
/// One step ends once it has found this many, because it reads a record for each.
const FOUND_MAX: usize = 256;
/// The time between two steps while a class is crowded. With [`FOUND_MAX`], this bounds the rate of
/// deferrals.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The same while it is not.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Whom an active flow keeps waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crowding {
    /// Only the other keys of its queue or endpoint.
    OwnGroup,
    /// Other queues, endpoints or origins too.
    OtherGroups,
}

/// An active flow where room is short.
#[derive(Clone, Debug)]
pub struct CrowdingFlow {
    pub id: FlowId,
    pub crowding: Crowding,
    /// For how long none of its attempts has ended.
    pub stalled_for: Span,
    /// The task of its first attempt that the node holds.
    pub task: Task,
}

/// Why the flow of a task in a backlog has no attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoomWait {
    DeferredUntil(Time),
    InLine,
}

/// A node's pass over the active flows of one class.
#[derive(Clone, Copy, Debug)]
pub struct CrowdingScan {
    class: FlowClass,
    node: NodeId,
    from: FlowId,
    is_crowded: bool,
}

impl CrowdingScan {
    pub fn new(class: FlowClass, node: NodeId) -> CrowdingScan {
        CrowdingScan {
            class,
            node,
            from: FlowId::FIRST,
            is_crowded: false,
        }
    }

    /// Returns how long to wait before the next step.
    pub fn pause(&self) -> Duration {
        if self.is_crowded {
            STEP_INTERVAL
        } else {
            IDLE_INTERVAL
        }
    }
}

impl State {
    /// Returns the number of flows that have triggered attempts and none in progress.
    pub fn active_flows(&self, class: FlowClass) -> usize {
        self.table.flows.room.active(&FlowScope::Class(class))
    }

    /// Returns whether so many flows of a class are active that some may lack room. The owners of
    /// queues then have to tell the leader which ones workers poll.
    pub fn is_crowded(&self, class: FlowClass) -> bool {
        self.table.flows.has_rows() && self.table.flows.room.is_crowded(class)
    }

    /// Returns how a lack of room holds a task back, if it does.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn room_wait(&self, seq: Seq, now: Time) -> StoreResult<Option<RoomWait>> {
        let slot = self.read_record(seq, |record| {
            (record.extras.slot).filter(|_| record.task.stage.is_waiting())
        })?;
        let Some(slot) = slot.flatten() else {
            return Ok(None);
        };
        let wait = self.table.with_flow(slot.flow, |flow| {
            if flow.is_deferred(now) {
                return Some(RoomWait::DeferredUntil(flow.deferred_until));
            }
            let group = flow.group();
            let is_in_line = self.is_crowded(group.key.class())
                && !flow.has_attempts()
                && !self.is_group_paused(&group.key);
            is_in_line.then_some(RoomWait::InLine)
        })?;
        Ok(wait.flatten())
    }

    /// Runs one step of a scan, and returns the crowding flows that have attempts on its node.
    /// `has_key_limits` says whether a queue can block single keys.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn crowding_flows(
        &self,
        scan: &mut CrowdingScan,
        now: Time,
        mut has_key_limits: impl FnMut(&str) -> bool,
    ) -> StoreResult<Vec<CrowdingFlow>> {
        let flows = &self.table.flows;
        let mut found = Vec::new();
        scan.is_crowded = self.is_crowded(scan.class);
        let from = std::mem::replace(&mut scan.from, FlowId::FIRST);
        let range = (scan.class, from)..=(scan.class, FlowId(u64::MAX));
        let ids = flows
            .room
            .flows
            .range(range)
            .take_while(|_| scan.is_crowded);
        for (examined, (_, id)) in ids.enumerate() {
            if examined == EXAMINED_MAX || found.len() == FOUND_MAX {
                scan.from = *id;
                break;
            }
            if let Some(flow) = flows.flows.get(id)
                && let Some((_, seq)) = self.held_attempts(flow, scan.node).next()
                && let Some(crowding) = self.crowding(flow, &mut has_key_limits)
                && let Some(task) = self.task_by_seq(seq)?
            {
                found.push(CrowdingFlow {
                    id: *id,
                    crowding,
                    stalled_for: now.since(flow.history.last_progress),
                    task,
                });
            }
        }
        Ok(found)
    }

    /// Returns the unstarted attempts of a flow that `node` holds.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn attempts_to_defer(&self, id: FlowId, node: NodeId) -> StoreResult<Vec<(Seq, Fence)>> {
        let flow = self.table.flows.flows.get(&id).into_iter();
        let mut attempts = Vec::new();
        for (_, seq) in flow.flat_map(|flow| self.held_attempts(flow, node)) {
            attempts.extend(self.read_record(seq, |record| (seq, record.task.fence))?);
        }
        Ok(attempts)
    }

    fn held_attempts(&self, flow: &Flow, node: NodeId) -> impl Iterator<Item = Position> {
        let queue = flow.descriptor.group.queue.as_ref();
        let queue_owner = queue.map(|queue| self.queue_owner_node(queue));
        let positions = flow.triggered.iter().copied();
        let positions = positions.take_while(move |_| queue_owner.is_none_or(|of| of == node));
        positions.filter(move |position| {
            let open = self.table.open().get(position);
            open.is_none_or(|open| open.owner == node)
        })
    }

    fn crowding(&self, flow: &Flow, has_key_limits: impl FnOnce(&str) -> bool) -> Option<Crowding> {
        let room = &self.table.flows.room;
        let group = flow.group();
        let key = &flow.descriptor.group;
        let is_full = |scope| room.free(&scope, RoomTier::InLine) == 0;
        let crowds_others = match key.queue {
            // Room that idle queues hold costs the polled ones nothing, up to a point.
            Some(_) => room.is_overdrawn() && !room.is_polled(&group),
            None => is_full(group.app_scope()),
        };
        if crowds_others {
            return Some(Crowding::OtherGroups);
        }
        let has_key_limits = || match (&key.queue, key.endpoint()) {
            (Some(queue), _) => has_key_limits(queue),
            (None, Some(name)) => {
                let endpoint = self.endpoint(&key.app, name);
                endpoint
                    .is_some_and(|e| e.policy.per_key.as_ref().is_some_and(|k| k.rate.is_some()))
            }
            (None, None) => false,
        };
        (is_full(FlowScope::Group(group)) && has_key_limits()).then_some(Crowding::OwnGroup)
    }
}
