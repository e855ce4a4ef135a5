//! Bounds the memory of the delivery queues. Attempts that do not fit are spilled: dropped from
//! memory and reloaded from the replicated state later. Only the position of the earliest spilled
//! attempt is recorded, and the reload starts there.
//!
//! Queue limits shrink as memory fills up, so that some capacity remains for healthy targets,
//! however many others are unresponsive:
//!
//! * An application's limit is the free capacity, capped at half of the total capacity.
//! * A flow's limit is the unused part of the
//!   application's limit, capped at a quarter of the total capacity.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{App, AttemptRef, FlowHash, FlowKey, FlowLimits, FlowState, Flows, url_rounds};
use crate::model::{Seq, Span, Time};

/// One application may use at most half of the queue capacity.
const APP_SHARE_DIVISOR: usize = 2;
/// One flow may use at most a quarter of the total queue capacity.
const FLOW_SHARE_DIVISOR: usize = 4;

/// How long the end of a pause is remembered, to explain why attempts were late.
const RESUME_MEMORY: Span = Span::days(1);

/// An attempt's position when attempts are sorted by due time, then by task sequence number.
type DuePosition = (Time, Seq);

/// Records that an attempt was dropped from memory, by lowering `first` to the attempt's position
/// if that is earlier. The later reload starts at `first`.
fn spill(first: &mut Option<DuePosition>, reference: AttemptRef) {
    let position = (reference.at, reference.id.0);
    *first = Some(first.map_or(position, |first| first.min(position)));
}

impl FlowLimits {
    /// Returns the length limit of a flow's queue, given its application's limit and current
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

    /// Queues an attempt. Returns false if it was dropped from memory instead, to be reloaded later.
    pub fn push(&mut self, key: &FlowKey, reference: AttemptRef) -> bool {
        let limits = self.limits;
        let app_limit = self.app_queue_limit();
        let app = self.apps.entry(key.app.clone()).or_default();
        if app.queued >= app_limit {
            spill(&mut app.spilled, reference);
            return false;
        }
        let max = limits.flow_queue_limit(app_limit, app.queued);
        let url_in_class = reference.url.filter(|_| key.own_url().is_none());
        let is_healthy = url_in_class.is_some_and(|url| self.tenants.has_last_succeeded(url));

        let flow = self.flow(key);
        if flow.queue.len() >= max {
            spill(&mut flow.spilled, reference);
            return false;
        }

        match url_in_class {
            Some(url) => flow
                .url_rounds
                .insert(&mut flow.queue, reference, url, is_healthy),
            None => url_rounds::push_back(&mut flow.queue, reference),
        }
        self.on_queued(key, reference);
        true
    }

    /// Puts a dequeued attempt that could not start back at the front of its queue. The caller releases
    /// its permit.
    pub fn put_back(&mut self, key: &FlowKey, reference: AttemptRef) {
        url_rounds::push_front(&mut self.flow(key).queue, reference);
        self.on_queued(key, reference);
    }

    pub(super) fn on_queued(&mut self, key: &FlowKey, reference: AttemptRef) {
        let flow = self.flow(key);
        flow.first_deadline = flow
            .first_deadline
            .into_iter()
            .chain(reference.deadline)
            .min();
        if flow.state == FlowState::Idle && !self.is_paused(key) {
            self.make_ready(key.hash, None);
        }
        self.queued += 1;
        if let Some(app) = self.apps.get_mut(&key.app) {
            app.queued += 1;
        }
    }

    /// Attempts that overflow a queue are dropped from memory. Once this queue or its application has
    /// enough free capacity to make reloading them worthwhile, returns the position to reload from.
    pub fn unspill(&mut self, key: &FlowKey) -> Option<DuePosition> {
        let from_app = self.unspill_app(&key.app);
        from_app
            .into_iter()
            .chain(self.unspill_flow(key.hash))
            .min()
    }

    fn unspill_app(&mut self, name: &App) -> Option<DuePosition> {
        let app_limit = self.app_queue_limit();
        let app = self.apps.get_mut(name)?;
        let has_capacity = app.queued < app_limit && app.queued <= app_limit * 7 / 8;
        let first = app.spilled.take_if(|_| has_capacity)?;
        if app.flows.is_empty() {
            self.apps.remove(name);
        }
        Some(first)
    }

    fn unspill_flow(&mut self, hash: FlowHash) -> Option<DuePosition> {
        let app_limit = self.app_queue_limit();
        let flow = self
            .flows
            .get_mut(&hash)
            .filter(|flow| flow.spilled.is_some())?;
        let max = self
            .limits
            .flow_queue_limit(app_limit, self.apps.get(&flow.key.app)?.queued);
        let has_capacity = flow.queue.len() < max && flow.queue.len() <= max / 2;
        let first = flow.spilled.take_if(|_| has_capacity)?;
        self.remove_if_unused(hash);
        Some(first)
    }

    /// Returns the position from which to reload attempts that were dropped from memory, if any queue
    /// now has capacity for them. All queues are checked, because they share memory: one queue
    /// draining may free capacity for another.
    pub fn unspill_all(&mut self) -> Option<DuePosition> {
        let apps = self.apps.iter().filter(|(_, app)| app.spilled.is_some());
        let apps: Vec<App> = apps.map(|(name, _)| name.clone()).collect();
        let flows = self.flows.iter().filter(|(_, flow)| flow.spilled.is_some());
        let flows: Vec<FlowHash> = flows.map(|(hash, _)| *hash).collect();
        let apps = apps.iter().filter_map(|name| self.unspill_app(name)).min();
        let flows = flows
            .into_iter()
            .filter_map(|hash| self.unspill_flow(hash))
            .min();
        apps.into_iter().chain(flows).min()
    }

    /// Returns the earliest (due time, task sequence number) of any attempt that a full queue dropped
    /// from memory.
    pub fn first_spilled(&self) -> Option<DuePosition> {
        let flows = self.flows.values().filter_map(|flow| flow.spilled);
        flows
            .chain(self.apps.values().filter_map(|app| app.spilled))
            .min()
    }

    /// Returns whether this queue, or that of its URL's class, may have dropped the attempt at `position`
    /// from memory.
    pub fn has_spilled(&self, key: &FlowKey, position: DuePosition) -> bool {
        let of_flow = |hash| self.flows.get(&hash).and_then(|flow| flow.spilled);
        let of_class = key.own_url().and_then(|_| of_flow(key.for_class().hash));
        let of_app = self.apps.get(&key.app).and_then(|app| app.spilled);

        [of_flow(key.hash), of_class, of_app]
            .into_iter()
            .flatten()
            .any(|first| first <= position)
    }

    /// Sets the paused applications, and returns those that were resumed. Their flows stay idle until
    /// the caller has dropped them.
    pub fn set_paused(&mut self, paused: Arc<BTreeSet<App>>, wall: Time) -> Vec<App> {
        let resumed: Vec<App> = self.paused.difference(&paused).cloned().collect();
        self.resumed.retain(|_, at| wall.since(*at) < RESUME_MEMORY);
        self.resumed
            .extend(resumed.iter().map(|app| (app.clone(), wall)));
        self.paused = paused;
        resumed
    }

    /// Returns the applications that have queued or spilled attempts.
    pub fn apps(&self) -> Vec<App> {
        self.apps.keys().cloned().collect()
    }

    /// Empties an application's queues. Returns their attempts, and the position from which to reload
    /// them and the spilled ones.
    pub fn drop_app(&mut self, name: &str) -> (Vec<AttemptRef>, Option<DuePosition>) {
        let Some(app) = self.apps.get_mut(name) else {
            return (Vec::new(), None);
        };
        let hashes = app.flows.clone();
        let mut first = app.spilled.take();
        if hashes.is_empty() {
            self.apps.remove(name);
        }
        let mut dropped = Vec::new();
        let mut gates = BTreeSet::new();
        for hash in &hashes {
            let Some(flow) = self.flows.get_mut(hash) else {
                continue;
            };
            dropped.extend(flow.queue.drain(..));
            first = first.into_iter().chain(flow.spilled.take()).min();
            if let FlowState::Waiting(gate) = flow.state {
                flow.state = FlowState::Idle;
                gates.insert(gate);
            }
        }
        for gate in gates {
            if let Some(line) = self.waiters.get_mut(&gate) {
                line.retain(|hash| !hashes.contains(hash));
                if line.is_empty() {
                    self.waiters.remove(&gate);
                }
            }
        }
        self.count_dequeued(name, dropped.len());
        hashes
            .into_iter()
            .for_each(|hash| self.remove_if_unused(hash));
        dropped
            .iter()
            .for_each(|reference| spill(&mut first, *reference));
        (dropped, first)
    }
}
