//! Dispatch: picks the next attempt to start and the node that executes it.
//!
//! An attempt needs a concurrency permit to start. If none is available when it falls due, it joins
//! the queue of its flow, and each released permit goes to the next attempt in
//! line. Once it has a permit, the attempt runs locally, on another node or on all nodes, or waits
//! if no node is eligible. An overloaded node also offloads queued attempts to other nodes.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use super::context::{ExecutorContext, LOOKUP_BATCH_SIZE};
use super::core::{Batch, Core, PlacementChoice};
use super::flow::{AttemptRef, DeliveryPermit, FlowKey, TargetFeedback};
use super::prepare::{Lookup, LookupRequest, SharedKeys};
use super::prepared_attempt::PreparedAttempt;
use super::slot::{AttemptSlot, PlacedAttempt, StartAttempt};
use crate::model::{NodeId, Placement, Time};
use crate::raft::LiveNodes;

/// Queueing delay after which attempts are offloaded to other nodes regardless of this node's load.
const OFFLOAD_AFTER: Duration = Duration::from_secs(1);
/// Minimum interval between checks whether queued attempts should move to other nodes. Each check
/// scans all targets.
const OFFLOAD_INTERVAL: Duration = Duration::from_millis(20);

impl ExecutorContext {
    /// Reads the due attempts from the replicated state. Starts those for which a concurrency
    /// permit is available immediately, and queues the rest.
    pub fn dispatch_due(self: &Arc<Self>, due: Vec<AttemptRef>) {
        let generation = self.lock().policy_generation;
        let mut found = self.prepare(due.into_iter().map(|r| (None, r)).collect());
        let view = self.cluster_view_for(found.iter().flatten().map(Box::as_ref));
        // Declare this before taking the lock, so that it is dropped after the lock is released. It
        // holds `AttemptSlot`s, whose `Drop` takes the same lock.
        let mut placed = Vec::new();
        let mut core = self.lock();
        let now = self.clock.steady();

        // All are counted first, so that even the first tasks of a burst can get the flow of their URL.
        let mut url_keys = SharedKeys::default();
        for prepared in found.iter_mut().flatten() {
            if let Some(url) = core.flows.separate_named_url(&prepared.key) {
                prepared.key = url_keys.share(url);
            }
            core.flows.count_due(&prepared.key, now);
        }

        let mut class_keys = SharedKeys::default();
        for found in found {
            match found {
                Ok(prepared) if core.policy_generation != generation => {
                    let AttemptRef { id, at, .. } = prepared.reference;
                    core.hold_until(id, at);
                }
                Ok(mut prepared) => {
                    let PreparedAttempt { key, reference, .. } = &mut *prepared;
                    reference.url = key.own_url();
                    if let Some(class) = core.flows.route_due(key, now) {
                        *key = class_keys.share(class);
                    }
                    placed.extend(self.place_attempt(&mut core, (prepared, None), view.as_ref()));
                }
                Err(stale) => core.attempts.remove(stale.1.id),
            }
        }
        drop(core);
        // Start local attempts first.
        placed.sort_by_key(|(_, slot)| slot.is_remote());
        for attempt in placed {
            self.spawn(attempt);
        }
    }

    /// Grants permits to queued attempts until there are no more permits or no more attempts.
    pub fn dispatch_queued(self: &Arc<Self>) {
        let now = (self.clock.wall(), self.clock.steady());
        self.dispatch_queued_locked(self.lock(), now, &mut Self::spawn);
    }

    /// Like `dispatch_queued`, for a caller that holds the lock and has read the clocks. Releases the lock.
    pub fn dispatch_queued_locked(
        self: &Arc<Self>,
        core: MutexGuard<'_, Core>,
        now: (Time, Duration),
        start: &mut StartAttempt<'_>,
    ) {
        let mut has_more = self.dispatch_batch(core, now, start);
        while has_more {
            let now = (self.clock.wall(), self.clock.steady());
            has_more = self.dispatch_batch(self.lock(), now, start);
        }
    }

    /// Starts one batch of queued attempts. Returns whether more may be able to start.
    fn dispatch_batch(
        self: &Arc<Self>,
        mut core: MutexGuard<'_, Core>,
        (wall, monotonic): (Time, Duration),
        start: &mut StartAttempt<'_>,
    ) -> bool {
        let mut taken = Batch::from_vec(core.dequeue_overdue(LOOKUP_BATCH_SIZE, wall, monotonic));
        let was_overdue = !taken.is_empty();
        if !was_overdue {
            taken = core.dequeue(LOOKUP_BATCH_SIZE, monotonic);
        }
        let wake = core.needs_reload() | core.flows.take_earlier_timer();
        let mut has_more = core.flows.is_ready() || was_overdue;
        let mut cached = Batch::new();
        for (_, reference, _) in &taken {
            cached.push(core.prepared.take(reference.id));
        }
        drop(core);

        if wake {
            self.timer.wake();
        }
        if taken.is_empty() {
            return false;
        }

        let found = self.prepare_dequeued(&taken, &mut cached);
        // Two kinds of attempt skip node selection. An `offloadable` attempt would go to
        // another node only under overload; it has a local permit, so it runs here. An
        // `overdue` attempt has expired and is not delivered at all.
        let runs_locally = |r: &AttemptRef| r.offloadable || r.overdue;
        let placed = found.iter().flatten().map(Box::as_ref);
        let mut placed = placed.filter(|p| !runs_locally(&p.reference)).peekable();
        let view = placed
            .peek()
            .is_some()
            .then(|| self.cluster_view_for(placed))
            .flatten();

        for (found, (_, _, permit)) in found.into_iter().zip(taken) {
            match found {
                Ok(prepared) => {
                    let placed = if runs_locally(&prepared.reference) {
                        Some(self.with_slot(prepared, PlacementChoice::Local, Some(permit)))
                    } else {
                        has_more = true;
                        let mut core = self.lock();
                        self.place_attempt(&mut core, (prepared, Some(permit)), view.as_ref())
                    };
                    if let Some(attempt) = placed {
                        start(self, attempt);
                    }
                }
                Err(request) => {
                    let (key, stale) = *request;
                    let now = (self.clock.wall(), self.clock.steady());
                    has_more = true;
                    let mut core = self.lock();
                    core.attempts.remove(stale.id);
                    key.iter().for_each(|key| {
                        core.release_permit(key, permit, TargetFeedback::NONE, now)
                    });
                }
            }
        }
        has_more
    }

    /// Completes dequeued attempts with their `cached` tasks, and reads the other tasks.
    fn prepare_dequeued(
        &self,
        taken: &[(Arc<FlowKey>, AttemptRef, DeliveryPermit)],
        cached: &mut [Option<Box<PreparedAttempt>>],
    ) -> Batch<Lookup> {
        let missing = taken
            .iter()
            .zip(&*cached)
            .filter(|(_, cached)| cached.is_none());
        let missing: Vec<LookupRequest> = missing
            .map(|((key, r, _), _)| (Some(key.clone()), *r))
            .collect();
        let mut read = if missing.is_empty() {
            Vec::new().into_iter()
        } else {
            self.prepare(missing).into_iter()
        };

        let mut found = Batch::new();
        for ((key, reference, _), cached) in taken.iter().zip(cached) {
            found.push(match cached.take() {
                Some(mut prepared) => {
                    // The attempt may have moved to the flow of its URL meanwhile.
                    if !prepared.key.is_same_flow(key) {
                        prepared.key = key.clone();
                    }
                    prepared.reference = *reference;
                    Ok(prepared)
                }
                None => read
                    .next()
                    .unwrap_or_else(|| Err(Box::new((Some(key.clone()), *reference)))),
            });
        }
        found
    }

    /// Returns the live nodes and their load, if any of these attempts might run on another node.
    fn cluster_view_for<'a>(
        &self,
        mut prepared: impl Iterator<Item = &'a PreparedAttempt>,
    ) -> Option<LiveNodes> {
        let remote_nodes = self.remote_nodes.get()?;
        let load = self.lock().load();
        let placed = prepared.any(|prepared| {
            prepared.handler().is_some() || *self.placement(prepared) != Placement::Owner
        });
        (placed || load >= self.settings.placement_threshold).then(|| remote_nodes.cluster_view())
    }

    /// Chooses the node that executes an attempt. `permit` is `None` for an attempt that has just
    /// become due, and set for one that was just taken from its queue. If the attempt should start
    /// now, returns it with a guard that holds its concurrency permit.
    fn place_attempt(
        self: &Arc<Self>,
        core: &mut Core,
        (mut prepared, permit): (Box<PreparedAttempt>, Option<DeliveryPermit>),
        view: Option<&LiveNodes>,
    ) -> Option<PlacedAttempt> {
        let wall = self.clock.wall();
        let monotonic = self.clock.steady();
        let is_anywhere =
            *self.placement(&prepared) == Placement::Owner && prepared.handler().is_none();
        prepared.reference.offloadable = is_anywhere;
        // Returns the attempt with a permit, or queues it.
        let acquire =
            |core: &mut Core, prepared: Box<PreparedAttempt>, permit: Option<DeliveryPermit>| {
                let key = &prepared.key;
                let reference = prepared.reference;
                match permit.or_else(|| core.acquire_or_enqueue(key, reference, monotonic)) {
                    Some(permit) => return Some((prepared, permit)),
                    None if core.is_queued(reference.id) => core.prepared.insert(prepared),
                    None => {}
                }
                None
            };
        let run_locally = |core: &mut Core, prepared, permit| {
            let (prepared, permit) = acquire(core, prepared, permit)?;
            Some(self.with_slot(prepared, PlacementChoice::Local, Some(permit)))
        };
        let empty_view = LiveNodes::default();
        let view = match view {
            Some(view) => view,
            // This node cannot execute the attempt and does not know the other nodes yet. Use an
            // empty node list, so that the attempt waits for an eligible node.
            None if !self.can_execute(&prepared) => &empty_view,
            None => return run_locally(core, prepared, permit),
        };
        // Queue the attempt locally if it may not start at the moment, or if this node's gates must
        // count it. Its node is chosen later, if at all.
        let is_gated = is_anywhere && !core.flows.may_offload(&prepared.key, monotonic);
        if !core.may_start(monotonic) || core.flows.is_paused(&prepared.key) || is_gated {
            return run_locally(core, prepared, permit);
        }
        let offloadable = prepared.reference.offloadable;
        let (prepared, permit) = if offloadable {
            (prepared, permit)
        } else {
            // Acquire a concurrency permit before choosing a node; if none is free, queue the
            // attempt and return. In this order, the node is chosen only once, just before the
            // attempt starts.
            acquire(core, prepared, permit).map(|(prepared, p)| (prepared, Some(p)))?
        };
        let query = (
            self.placement(&prepared),
            prepared.dispatch.key.hash(),
            prepared.handler(),
        );
        let threshold = (self.settings.placement_threshold, false);
        match core.choose(query, Some(&prepared.key.app), view, threshold, monotonic) {
            PlacementChoice::Local => run_locally(core, prepared, permit),
            PlacementChoice::Unavailable if offloadable => run_locally(core, prepared, permit),
            PlacementChoice::Unavailable if !self.is_past_deadline(prepared.reference) => {
                let id = prepared.reference.id;
                let key = &prepared.key;
                core.attempts.mark_waiting_for_node(id);
                core.hold_until(id, self.placement_retry_at(prepared.reference));
                permit.into_iter().for_each(|permit| {
                    core.release_permit(key, permit, TargetFeedback::NONE, (wall, monotonic))
                });
                None
            }
            choice => Some(self.assign_remote(core, prepared, choice, permit)),
        }
    }

    fn with_slot(
        self: &Arc<Self>,
        prepared: Box<PreparedAttempt>,
        choice: PlacementChoice,
        permit: Option<DeliveryPermit>,
    ) -> PlacedAttempt {
        let slot = AttemptSlot::new(self, &prepared, choice, permit);
        (prepared, slot)
    }

    /// Records that other nodes will execute the attempt: adds it to their load, and frees its
    /// share of this node's concurrency limit. It still counts against the target's concurrency
    /// limit.
    fn assign_remote(
        self: &Arc<Self>,
        core: &mut Core,
        prepared: Box<PreparedAttempt>,
        choice: PlacementChoice,
        permit: Option<DeliveryPermit>,
    ) -> PlacedAttempt {
        for node in choice.nodes() {
            core.outbound.add(*node, &prepared.key.app);
        }
        core.dispatch_requested |= permit.is_some();
        let permit = permit.map(|permit| core.flows.convert_to_outbound(permit));
        self.with_slot(prepared, choice, permit)
    }

    /// Moves queued attempts to other nodes for as long as this node is overloaded and another is
    /// not.
    pub fn offload(self: &Arc<Self>) {
        let Some(remote_nodes) = self.remote_nodes.get() else {
            return;
        };
        let threshold = self.settings.placement_threshold;
        let wall = self.clock.wall();
        let is_late;
        {
            let mut core = self.lock();
            let monotonic = self.clock.steady();
            let has_backlog = core.flows.queued() > 0 && core.may_start(monotonic);
            if !has_backlog || monotonic < core.outbound.next_offload_at {
                return;
            }
            core.outbound.next_offload_at = monotonic + OFFLOAD_INTERVAL;
            let oldest = core.flows.oldest_offloadable(monotonic);
            is_late = oldest.is_some_and(|at| wall.since(at).std() >= OFFLOAD_AFTER);
            if core.load() < threshold && !is_late {
                return;
            }
        }
        let view = remote_nodes.cluster_view();
        let mut placed = Vec::new();
        let mut core = self.lock();
        let mut offloaded = Vec::new();
        let monotonic = self.clock.steady();
        let mut candidates = core.flows.offload_candidates(monotonic);
        while offloaded.len() < LOOKUP_BATCH_SIZE {
            let query = (&Placement::Owner, 0, None);
            let choice = core.choose(query, None, &view, (threshold, is_late), monotonic);
            let PlacementChoice::Remote(node) = choice else {
                break;
            };
            let Some((key, reference)) = core.dequeue_for_offload(&mut candidates, node) else {
                break;
            };
            // Add the attempt to the chosen node's load right away, so that it is taken into
            // account when choosing a node for the next attempt.
            core.outbound.add(node, &key.app);
            offloaded.push(((node, key.app.clone()), (Some(key), reference)));
        }
        drop(core);
        let (nodes, requests): (Vec<(NodeId, _)>, Vec<_>) = offloaded.into_iter().unzip();
        let found = self.prepare(requests);
        let mut core = self.lock();
        for ((node, app), found) in nodes.into_iter().zip(found) {
            core.outbound.remove(node, &app);
            match found {
                Ok(prepared) => {
                    placed.push(self.assign_remote(
                        &mut core,
                        prepared,
                        PlacementChoice::Remote(node),
                        None,
                    ));
                }
                Err(stale) => core.attempts.remove(stale.1.id),
            }
        }
        drop(core);
        for attempt in placed {
            self.spawn(attempt);
        }
    }
}
