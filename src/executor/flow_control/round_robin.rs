//! Round-robin scheduling of delivery permits: across applications, across the targets of one
//! application, and across the applications that wait for one target.

use std::time::Duration;

use super::{App, AttemptRef, DeliveryPermit, FlowKey, FlowState, Flows, TargetKey};
use crate::executor::AttemptId;
use crate::model::Time;

/// Maximum number of (application, target) queues examined per dequeue, which bounds its cost when
/// permits are scarce.
const MAX_FLOWS_SCANNED: usize = 128;
/// How many entries from the head of a queue are searched for an attempt that may run on another
/// node.
const OFFLOAD_SCAN_DEPTH: usize = 64;

impl Flows {
    /// Returns whether a dequeue might succeed. A cheap check that can give false positives.
    pub fn is_ready(&self) -> bool {
        !self.ring.is_empty() && self.free_permits() > 0
    }

    /// Dequeues the next attempt in round-robin order, with a permit.
    pub fn dequeue(
        &mut self,
        monotonic: Duration,
    ) -> Option<(FlowKey, AttemptRef, DeliveryPermit)> {
        self.poll_breakers(monotonic);
        for _ in 0..MAX_FLOWS_SCANNED {
            if self.free_permits() == 0 {
                return None;
            }
            let name = self.ring.pop_front()?;
            let Some(app) = self.apps.get_mut(&name) else {
                continue;
            };
            app.in_ring = false;
            let Some(target) = app.ring.pop_front() else {
                continue;
            };
            let key = FlowKey { app: name, target };
            let flow = app.flows.get(&key.target);
            let Some(next) = flow.and_then(|flow| flow.queue.front()).copied() else {
                self.end_offer(&key);
                continue;
            };
            if self.exceeds_fair_share(&key.target) {
                self.app(&key.app).ring.push_back(key.target.clone());
                self.join_ring(&key.app);
                continue;
            }
            if !self.fits(next) {
                // The in-flight byte limit is reached. Keep this queue first in line until running
                // deliveries free enough bytes.
                let app = self.app(&key.app);
                app.ring.push_front(key.target);
                app.in_ring = true;
                self.ring.push_front(key.app);
                return None;
            }
            let permit = self.issue_permit(&key, next);
            self.app(&key.app).flow(&key.target).queue.pop_front();
            self.adjust_queued(&key, false);
            self.end_offer(&key);
            return Some((key, next, permit));
        }
        None
    }

    /// Releases the concurrency slot that the target had reserved for this queue, whether or not it
    /// was used, and offers any free slot to the next queue that waits for that target.
    fn end_offer(&mut self, key: &FlowKey) {
        self.join_ring(&key.app);
        self.app(&key.app).flow(&key.target).state = FlowState::Idle;
        let target = self.target(&key.target);
        target.offered = target.offered.saturating_sub(1);
        self.request_capacity(key);
    }

    /// Dequeues an attempt to send to another node, without taking a local permit. It is picked
    /// from near the front of the queue that has waited longest. Targets whose circuit breaker is
    /// not closed are skipped, because another node could not reach them either.
    pub fn dequeue_for_offload(&mut self) -> Option<(FlowKey, AttemptRef)> {
        let mut first: Option<((Time, AttemptId), &App, &TargetKey, usize)> = None;
        for (name, app) in &self.apps {
            for (target, flow) in &app.flows {
                let Some(head) = flow.queue.front().map(|head| (head.at, head.id)) else {
                    continue;
                };
                let later = first.as_ref().is_some_and(|(oldest, ..)| *oldest <= head);
                if later || self.is_tripped(target) {
                    continue;
                }
                let mut front = flow.queue.iter().take(OFFLOAD_SCAN_DEPTH);
                if let Some(index) = front.position(|reference| reference.offloadable) {
                    first = Some((head, name, target, index));
                }
            }
        }
        let (_, app, target, index) = first?;
        let (app, target) = (app.clone(), target.clone());
        let key = FlowKey { app, target };
        let reference = self.app(&key.app).flow(&key.target).queue.remove(index)?;
        self.adjust_queued(&key, false);
        self.deactivate_if_empty(&key);
        self.evict_idle(&key.app);
        Some((key, reference))
    }

    /// If the queue is now empty, removes it from the round-robin order and from its target's wait
    /// list. Needed after an attempt has been removed outside the normal round-robin dequeue.
    pub(super) fn deactivate_if_empty(&mut self, key: &FlowKey) {
        let app = self.app(&key.app);
        let flow = app.flow(&key.target);
        if flow.queue.is_empty() {
            match std::mem::take(&mut flow.state) {
                FlowState::Idle => {}
                FlowState::Blocked => {
                    let target = self.target(&key.target);
                    target.blocked.retain(|app| *app != key.app);
                }
                FlowState::Offered => {
                    app.ring.retain(|target| *target != key.target);
                    if app.ring.is_empty() && std::mem::take(&mut app.in_ring) {
                        self.ring.retain(|name| *name != key.app);
                    }
                    let target = self.target(&key.target);
                    target.offered = target.offered.saturating_sub(1);
                }
            }
        }
        self.request_capacity(key);
    }

    /// Puts a non-empty queue on its target's wait list for a concurrency slot, unless it is
    /// already waiting.
    ///
    /// Deletes an empty queue, unless it has attempts that were dropped from memory and must be
    /// reloaded.
    pub(super) fn request_capacity(&mut self, key: &FlowKey) {
        let Some(app) = self.apps.get_mut(&key.app) else {
            return;
        };
        let Some(flow) = app.flows.get_mut(&key.target) else {
            return;
        };
        if flow.state == FlowState::Idle && !flow.queue.is_empty() {
            flow.state = FlowState::Blocked;
            let app = key.app.clone();
            self.target(&key.target).blocked.push_back(app);
        } else if flow.state == FlowState::Idle && flow.spilled.is_none() {
            app.flows.remove(&key.target);
        }
        self.offer_capacity(&key.target);
    }

    pub(super) fn join_ring(&mut self, name: &App) {
        if let Some(app) = self.apps.get_mut(name)
            && !app.in_ring
            && !app.ring.is_empty()
        {
            app.in_ring = true;
            self.ring.push_back(name.clone());
        }
    }
}
