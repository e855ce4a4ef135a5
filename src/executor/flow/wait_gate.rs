//! The gate at which a backlog waits so that its receiver's queue stays short (`wait_limit/`).

use std::time::Duration;

use super::controller::{Admission, LIGHT_LATENCY};
use super::gates::{Gate, Gates, Scope};
use super::key::{GateId, GateKind};
use super::place_gates::is_beside_backlog;
use super::slots::Pool;
use super::wait_limit::{KeyRecord, REVIEW_INTERVAL, WATCHED_FROM, WaitLimit, Waiting};
use super::{FlowKey, FlowState, Flows};
use crate::bugs::{self, Bug};
use crate::model::Time;

/// The gate's timers are rounded up to this, so that there is not one for each delivery.
const TIMER_STEP: Duration = Duration::from_millis(250);

/// Returns the first multiple of `step` after `time`.
fn next_multiple(time: Duration, step: Duration) -> Duration {
    let millis = time.as_millis() as u64 + 1;
    Duration::from_millis(millis.next_multiple_of(step.as_millis() as u64))
}

impl Gates {
    /// Returns how many deliveries the flow's path may have in flight, if it has made other paths wait.
    pub fn wait_limit(&self, key: &FlowKey, now: Duration) -> Option<u32> {
        self.scopes.get(&key.path())?.wait_limit.as_ref()?.size(now)
    }

    /// Returns whether that is only because the path has just begun to send beside another backlog.
    pub fn is_newcomer(&self, key: &FlowKey) -> bool {
        let path = self.scopes.get(&key.path());
        path.and_then(|path| path.wait_limit.as_ref())
            .is_some_and(|limit| limit.is_newcomer())
    }

    /// Returns the record of a flow's key, if it has one, for a task that was due at the given time.
    pub(super) fn key_record(&self, key: &FlowKey, due: Time, now: Duration) -> Option<KeyRecord> {
        key.key.as_ref()?;

        let (wall, steady) = self.last_result_at;
        let wall = wall.plus(now.saturating_sub(steady).into());
        let untried = KeyRecord {
            lateness: wall.since(due).std(),
            is_idle: true,
            ..KeyRecord::default()
        };
        let Some(scope) = self.scopes.get(&key.scopes()[0]) else {
            return Some(untried);
        };

        Some(KeyRecord {
            is_idle: scope.in_flight == 0,
            is_tried: scope.slots.has_history(),
            is_latency_known: scope.key_latency.is_known,
            has_slowed: scope.key_latency.has_risen,
            last_timeout: scope.controller.last_timeout,
            ..untried
        })
    }

    fn is_exempt(&self, key: &FlowKey, due: Time, now: Duration) -> bool {
        self.wait_limit(key, now).is_some() && self.wait_gate(key, due, now).is_none()
    }

    /// Returns the gate of that limit, unless a task that was due at the given time is exempt from it.
    pub fn wait_gate(&self, key: &FlowKey, due: Time, now: Duration) -> Option<Gate> {
        let path = self.scopes.get(&key.path())?;
        let limit = path.wait_limit.as_ref()?;
        let size = limit.size(now)?;

        let record = self.key_record(key, due, now);
        if record.is_some_and(|record| limit.exempts(record, now)) {
            return None;
        }

        // Other keys may have filled the limit with deliveries that hang.
        let is_idle_key = record.is_some_and(|record| record.is_idle)
            && !bugs::on(Bug::StuckRequestsFillWaitLimit);

        let may_pass = is_idle_key && now >= limit.next_pass();
        let admission = if path.in_flight - path.exempt < size as usize || may_pass {
            Admission::Now
        } else if limit.is_newcomer() {
            Admission::At(next_multiple(now, REVIEW_INTERVAL))
        } else if is_idle_key {
            Admission::At(limit.next_pass())
        } else {
            Admission::At(next_multiple(limit.next_rise(now), TIMER_STEP))
        };
        let id = GateId {
            is_main_line: !is_idle_key,
            ..key.path().gate(GateKind::Wait)
        };
        Some(Gate { id, admission })
    }

    /// Holds a path that has just begun to send, if other backlogs have found a queue. Its latest delivery counts as
    /// in flight.
    pub(super) fn hold_newcomer(&mut self, key: &FlowKey, now: Duration) {
        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.scopes.get_disjoint_mut(ids) else {
            return;
        };

        if origin.witnesses.have_found_queue(now)
            && is_beside_backlog(path, origin)
            && !is_blameless(path, origin)
            && let Some(limit) = &mut path.wait_limit
        {
            limit.arrive_beside(&origin.witnesses, path.in_flight as u32, now);
        }
    }
}

impl Scope {
    /// Records the start of a path's delivery before it counts as in flight. Returns whether it is exempt from the limit.
    pub(super) fn watch_start(&mut self, key: Option<KeyRecord>, now: Duration) -> bool {
        self.wait_limit.take_if(|limit| limit.is_outdated(now));
        if self.wait_limit.is_none() && self.in_flight >= WATCHED_FROM {
            let last_success = self.controller.last_success;
            let ended = last_success.map_or(Duration::ZERO, |success| success.ended);
            let limit = WaitLimit::new(self.in_flight as u32, ended, now);
            self.wait_limit = Some(Box::new(limit));
        }

        let Some(limit) = &mut self.wait_limit else {
            return false;
        };

        let counted = self.in_flight - self.exempt;
        let is_exempt = key.is_some_and(|key| limit.on_start_of_key(key, counted, now));
        if is_exempt {
            limit.count_start(self.in_flight, now);
            self.exempt += 1;
        } else {
            limit.on_start(self.in_flight, self.exempt, now);
        }
        is_exempt
    }

    /// Returns whether a path has only just begun to send.
    pub(super) fn may_be_newcomer(&self) -> bool {
        self.wait_limit.as_ref().is_some_and(|limit| limit.is_new())
    }
}

impl Flows {
    /// Lets a key's flow leave the line at the gate, if its latest result has made it exempt.
    pub(super) fn release_if_exempt(&mut self, key: &FlowKey, now: Duration) {
        let Some(flow) = key.key.as_ref().and_then(|_| self.flows.get(&key.hash)) else {
            return;
        };

        if let (FlowState::Waiting(gate), Some(next)) = (flow.state, flow.queue.front())
            && gate.kind == GateKind::Wait
            && self.gates.is_exempt(key, next.at, now)
        {
            self.leave_line(key.hash);
        }
    }

    /// Decides about a flow that has to wait at the gate, if its path is a newcomer.
    pub(super) fn review_newcomer(&mut self, key: &FlowKey, now: Duration) {
        let queued = self.flows.get(&key.hash).map_or(0, |flow| flow.queue.len());

        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return;
        };

        let waiting = match path.controller.throttle.backlogs() {
            0 | 1 => Waiting::Exactly(queued),
            flows => Waiting::AtLeast(queued.max(flows as usize)),
        };
        let has_witnesses = is_beside_backlog(path, origin);
        let Some(limit) = &mut path.wait_limit else {
            return;
        };
        if !has_witnesses {
            limit.release_newcomer();
            return;
        }

        // An endpoint without a concurrency is limited only by the node's permits.
        let permits = u32::try_from(self.limits.total).unwrap_or(u32::MAX);
        let slots = Pool::of(key, &self.limits).size.min(permits);
        limit.review(&origin.witnesses, waiting, slots, now);
    }
}

/// Returns whether a path is usually so quick that the queue which it meets must be another's.
pub(super) fn is_blameless(path: &Scope, origin: &Scope) -> bool {
    let usual = path.usual_latency.upper_bound();
    usual.is_some_and(|usual| usual < LIGHT_LATENCY)
        && is_beside_backlog(path, origin)
        && !bugs::on(Bug::QuickPathCutForOthersQueue)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_that_usually_takes_under_25_ms_is_not_blamed_for_a_queue_beside_a_backlog() {
        let is_blamed = |millis, has_backlog| {
            let (mut path, mut origin) = (Scope::default(), Scope::default());
            path.usual_latency.record(Duration::from_millis(millis));
            if has_backlog {
                origin.controller.throttle.add_backlog(Duration::ZERO);
            }
            !is_blameless(&path, &origin)
        };

        assert!(!is_blamed(24, true));

        assert!(is_blamed(26, true));
        assert!(is_blamed(24, false));
    }
}
