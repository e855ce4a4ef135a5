//! Bounds the memory of the delivery queues. Attempts that do not fit are spilled: dropped from
//! memory and reloaded from the replicated state later. Only the position of the earliest spilled
//! attempt is recorded, and the reload starts there.
//!
//! Queue limits shrink as memory fills up, so that some capacity remains for healthy targets,
//! however many others are unresponsive:
//!
//! * An application's limit is the free capacity, capped at half of the total capacity.
//! * An application has one queue per target. That queue's limit is the unused part of the
//!   application's limit, capped at a quarter of the total capacity.

use std::collections::BTreeSet;

use super::{App, AppFlows, AttemptRef, FlowKey, FlowLimits, FlowState, Flows};
use crate::model::{Seq, Time};

/// One application may use at most half of the queue capacity.
const APP_SHARE_DIVISOR: usize = 2;
/// One application's queue for one target may use at most a quarter of the total queue capacity.
const FLOW_SHARE_DIVISOR: usize = 4;

/// An attempt's position when attempts are sorted by due time, then by task sequence number.
type DuePosition = (Time, Seq);

/// Records that an attempt was dropped from memory, by lowering `first` to the attempt's position
/// if that is earlier. The later reload starts at `first`.
fn spill(first: &mut Option<DuePosition>, reference: AttemptRef) {
    let position = (reference.at, reference.id.0);
    *first = Some(first.map_or(position, |first| first.min(position)));
}

impl FlowLimits {
    /// Returns the length limit of one target's queue, given its application's limit and current
    /// usage.
    fn flow_queue_limit(&self, app_limit: usize, queued: usize) -> usize {
        app_limit
            .saturating_sub(queued)
            .min(self.queued / FLOW_SHARE_DIVISOR)
    }
}

impl Flows {
    /// Returns the current queue limit of an application.
    fn app_queue_limit(&self) -> usize {
        let free = self.limits.queued.saturating_sub(self.queued);
        free.min(self.limits.queued / APP_SHARE_DIVISOR)
    }

    /// Queues an attempt. Returns false if it was dropped from memory instead, to be reloaded
    /// later.
    pub fn push(&mut self, key: &FlowKey, reference: AttemptRef) -> bool {
        let (limits, app_limit) = (self.limits, self.app_queue_limit());
        let app = self.app(&key.app);
        if app.paused || app.queued >= app_limit {
            spill(&mut app.spilled, reference);
            return false;
        }
        let max = limits.flow_queue_limit(app_limit, app.queued);
        let flow = app.flow(&key.target);
        if flow.queue.len() >= max {
            spill(&mut flow.spilled, reference);
            return false;
        }
        flow.queue.push_back(reference);
        self.adjust_queued(key, true);
        self.request_capacity(key);
        true
    }

    /// Puts a dequeued attempt that could not start back at the front of its queue. The caller
    /// releases its permit. If the application has been paused, the attempt is dropped from memory
    /// instead and the result is false.
    pub fn put_back(&mut self, key: &FlowKey, reference: AttemptRef) -> bool {
        if self.is_paused(&key.app) {
            return self.push(key, reference);
        }
        let flow = self.app(&key.app).flow(&key.target);
        flow.queue.push_front(reference);
        self.adjust_queued(key, true);
        self.request_capacity(key);
        true
    }

    /// Attempts that overflow a queue are dropped from memory. Once this queue or its application
    /// has enough free capacity to make reloading them worthwhile, returns the position to reload
    /// from.
    pub fn unspill(&mut self, key: &FlowKey) -> Option<DuePosition> {
        let from_app = self.unspill_app(&key.app);
        let from_flow = self.unspill_flow(key);
        from_app.into_iter().chain(from_flow).min()
    }

    fn unspill_app(&mut self, name: &App) -> Option<DuePosition> {
        let app_limit = self.app_queue_limit();
        let app = self.apps.get_mut(name)?;
        let has_capacity = !app.paused && app.queued < app_limit && app.queued <= app_limit * 7 / 8;
        let first = app.spilled.filter(|_| has_capacity)?;
        app.spilled = None;
        Some(first)
    }

    fn unspill_flow(&mut self, key: &FlowKey) -> Option<DuePosition> {
        let app_limit = self.app_queue_limit();
        let limits = self.limits;
        let app = self.apps.get_mut(&key.app)?;
        let max = limits.flow_queue_limit(app_limit, app.queued);
        let flow = app.flows.get_mut(&key.target)?;
        let has_capacity = flow.queue.len() < max && flow.queue.len() <= max / 2;
        let first = flow.spilled.filter(|_| has_capacity)?;
        flow.spilled = None;
        self.request_capacity(key);
        Some(first)
    }

    /// Returns the position from which to reload attempts that were dropped from memory, if any
    /// queue now has capacity for them. All queues are checked, because they share memory: one
    /// queue draining may free capacity for another.
    pub fn unspill_all(&mut self) -> Option<DuePosition> {
        let (mut apps, mut flows) = (Vec::new(), Vec::new());
        for (name, app) in &self.apps {
            apps.extend(app.spilled.map(|_| name.clone()));
            let spilled = app.flows.iter().filter(|(_, flow)| flow.spilled.is_some());
            flows.extend(spilled.map(|(target, _)| FlowKey {
                app: name.clone(),
                target: target.clone(),
            }));
        }
        let apps = apps.iter().filter_map(|name| self.unspill_app(name)).min();
        let flows = flows.iter().filter_map(|key| self.unspill_flow(key)).min();
        apps.into_iter().chain(flows).min()
    }

    /// Returns the earliest (due time, task sequence number) of any attempt that a full queue
    /// dropped from memory.
    pub fn first_spilled(&self) -> Option<DuePosition> {
        let of_app = |app: &AppFlows| {
            let flows = app.flows.values().filter_map(|flow| flow.spilled);
            flows.chain(app.spilled).min()
        };
        self.apps.values().filter_map(of_app).min()
    }

    /// Returns whether this queue may have dropped the attempt at `position` from memory.
    pub fn has_spilled(&self, key: &FlowKey, position: DuePosition) -> bool {
        let before = |spilled: Option<DuePosition>| spilled.is_some_and(|first| first <= position);
        self.apps.get(&key.app).is_some_and(|app| {
            let flow = app.flows.get(&key.target);
            before(app.spilled) || flow.is_some_and(|flow| before(flow.spilled))
        })
    }

    pub fn is_paused(&self, app: &str) -> bool {
        self.apps.get(app).is_some_and(|app| app.paused)
    }

    /// Sets the paused applications. Returns the queued attempts dropped from newly paused
    /// applications, and the position from which to reload the attempts of resumed ones.
    pub fn set_paused(
        &mut self,
        paused: &BTreeSet<App>,
        wall: Time,
    ) -> (Vec<AttemptRef>, Option<DuePosition>) {
        let mut dropped = Vec::new();
        for name in paused {
            if !self.is_paused(name) {
                dropped.extend(self.pause(name));
            }
        }
        let if_resumed = |(name, app): (&App, &AppFlows)| {
            (app.paused && !paused.contains(name)).then(|| name.clone())
        };
        let resumed: Vec<App> = self.apps.iter().filter_map(if_resumed).collect();
        let reload_from = resumed.iter().filter_map(|name| {
            let app = self.app(name);
            app.paused = false;
            app.resumed = Some(wall);
            let first = app.spilled.take();
            if first.is_none() {
                // The resumed application has no attempts to reload, so nothing needs its state any
                // more, not even the time at which it was resumed. Forget it if it is idle.
                self.evict_idle(name);
            }
            first
        });
        let reload_from = reload_from.min();
        (dropped, reload_from)
    }

    fn pause(&mut self, name: &App) -> Vec<AttemptRef> {
        let app = self.app(name);
        app.paused = true;
        app.ring.clear();
        let flows = std::mem::take(&mut app.flows);
        let queued = std::mem::take(&mut app.queued);
        let mut first = app.spilled.take();
        self.queued -= queued;
        let mut dropped = Vec::with_capacity(queued);
        for (key, flow) in flows {
            let target = self.target(&key);
            target.queued -= flow.queue.len();
            match flow.state {
                FlowState::Offered => target.offered = target.offered.saturating_sub(1),
                FlowState::Blocked => target.blocked.retain(|app| app != name),
                FlowState::Idle => {}
            }
            self.offer_capacity(&key);
            first = first.into_iter().chain(flow.spilled).min();
            dropped.extend(flow.queue);
        }
        dropped
            .iter()
            .for_each(|reference| spill(&mut first, *reference));
        self.app(name).spilled = first;
        dropped
    }
}
