//! The gate at which a backlog waits so that its receiver's queue stays short (`wait_limit/`).

use std::time::Duration;

use super::controller::{Admission, LIGHT_LATENCY};
use super::gates::{Gate, Gates, Scope};
use super::key::{GateId, GateKind};
use super::place_gates::is_beside_backlog;
use super::target_feedback::Signal;
use super::wait_limit::{Guest, WAIT_MAX, WaitLimit};
use super::{FlowKey, Flows, TargetFeedback};
use crate::bugs::{self, Bug};

/// The gate's timers are rounded up to this, so that there is not one for each delivery.
const TIMER_STEP_MS: u64 = 250;
/// A path counts as late for this many round trips after a late delivery. Its retries are on time, for example.
const LATE_FOR_ROUNDS: u32 = 2;
/// The timeout of a guest counts if its path had a success at most this long before it started.
const HEALTHY_FOR: Duration = Duration::from_secs(30);

/// Returns whether successes that take this long account for at least half of a path's deliveries in flight.
/// Otherwise they are overtaking the rest, which may be long jobs or be waiting for a connection.
fn is_served_in_order(path: &Scope, took: Duration, now: Duration) -> bool {
    let per_second = path.controller.throttle.successes_per_second(now).max(1);
    let explained = f64::from(per_second) * took.as_secs_f64();

    2.0 * explained >= path.in_flight as f64 || bugs::on(Bug::StuckRequestsTakenForQueue)
}

/// Returns whether the origin is slow to accept connections. A cut would leave some of the open ones idle until
/// they close, and all paths need them.
fn is_short_of_connections(origin: &Scope, now: Duration) -> bool {
    let Some(queue) = &origin.accept_queue else {
        return false;
    };
    (queue.limit(now).is_some() || queue.is_unanswered(now))
        && !bugs::on(Bug::WaitLimitClosesConnections)
}

/// Returns whether a delivery is a first attempt of a path that keeps up with its tasks, beside a backlog.
fn is_guest(key: &FlowKey, path: &Scope, origin: &Scope, is_late: bool) -> bool {
    !is_late && !key.kind.is_retry() && is_beside_backlog(path, origin)
}

impl Gates {
    /// Returns how many deliveries the flow's path may have in flight, if it has made other paths wait.
    pub fn wait_limit(&self, key: &FlowKey, now: Duration) -> Option<u32> {
        self.scopes.get(&key.path())?.wait_limit.as_ref()?.size(now)
    }

    /// Returns the gate of that limit.
    pub fn wait_gate(&self, key: &FlowKey, now: Duration) -> Option<Gate> {
        let path = self.scopes.get(&key.path())?;
        let limit = path.wait_limit.as_ref()?;

        let size = limit.size(now)?;

        // Other keys may have filled the limit with deliveries that hang.
        let narrowest = self.scopes.get(&key.scopes()[0]);
        let is_idle_key = key.key.is_some()
            && narrowest.is_none_or(|scope| scope.in_flight == 0)
            && !bugs::on(Bug::StuckRequestsFillWaitLimit);

        let admission = if path.in_flight < size as usize {
            Admission::Now
        } else if is_idle_key {
            Admission::from_time(limit.next_pass(), now)
        } else {
            let millis = limit.next_rise(now).as_millis() as u64 + 1;
            Admission::At(Duration::from_millis(
                millis.next_multiple_of(TIMER_STEP_MS),
            ))
        };
        let id = GateId {
            is_main_line: !is_idle_key,
            ..key.path().gate(GateKind::Wait)
        };
        Some(Gate { id, admission })
    }
}

impl Flows {
    /// Records a result before its scopes do. The delivery has started `lateness` after it was due.
    pub(super) fn watch_waits(
        &mut self,
        key: &FlowKey,
        lateness: Duration,
        feedback: &TargetFeedback,
        now: Duration,
    ) {
        let (signal, took) = (feedback.signal(), feedback.took);
        if signal != Signal::Success && signal != Signal::TimedOut {
            return;
        }

        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return;
        };
        if took <= WAIT_MAX && origin.guest.is_none() && path.wait_limit.is_none() {
            return;
        }

        // The requests of a burst time out on new connections in an ordinary queue too.
        let limit = path.wait_limit.as_ref();
        let holds_burst = limit.is_some_and(|limit| limit.holds_burst(now));
        if is_short_of_connections(origin, now) && !holds_burst {
            path.wait_limit = None;
            return;
        }
        path.wait_limit.take_if(|limit| now >= limit.ends_at());

        // Only tasks that are a round trip late anyway can afford a cut that may prove useless.
        let queued = self.flows.get(&key.hash).map_or(0, |flow| flow.queue.len());
        let waiting = queued.max(path.controller.throttle.backlogs() as usize);
        if waiting >= path.in_flight || lateness >= took.max(WAIT_MAX) {
            path.late_until = now + LATE_FOR_ROUNDS * took;
        }
        let is_late = if bugs::on(Bug::KeyedBacklogTakenForGuest) {
            queued >= path.in_flight
        } else {
            now < path.late_until
        };

        if signal == Signal::TimedOut {
            watch_timeout(key, path, origin, took, is_late, now);
        } else {
            watch_success(key, path, origin, feedback, is_late, now);
        }
    }
}

fn watch_success(
    key: &FlowKey,
    path: &mut Scope,
    origin: &mut Scope,
    feedback: &TargetFeedback,
    is_late: bool,
    now: Duration,
) {
    let (id, took) = (key.path(), feedback.took);
    let fastest = took.min(path.controller.fastest_success.unwrap_or(took));
    let is_light = fastest < LIGHT_LATENCY;
    let previous = path.controller.last_success.map_or(took, |last| last.took);

    // A quick path may have workers of its own, so it replaces only its own report.
    origin.guest.take_if(|guest| !guest.is_recent(now));
    let is_news = took > WAIT_MAX || origin.guest.is_some_and(|guest| guest.path == id);
    let is_guest = is_guest(key, path, origin, is_late);
    if is_news && is_guest && !bugs::on(Bug::BacklogFillsReceiversQueue) {
        origin.guest = Some(Guest {
            path: id,
            started: now.saturating_sub(took),
            took,
            delay: took - fastest,
            repeated_delay: took.min(previous).saturating_sub(fastest),
        });
    }

    // A light path is not cut for a slow one, whose jobs are what it waits for itself.
    let may_be_cut = is_late && is_served_in_order(path, took, now);
    let guest = origin
        .guest
        .filter(|guest| may_be_cut && guest.path != id)
        .filter(|guest| !(is_light && guest.is_slow()) || bugs::on(Bug::QuickPathCutForSlowOne));
    let has_backlog = is_late || path.controller.throttle.backlogs() > 0;
    if guest.is_some() || (has_backlog && took > WAIT_MAX) {
        path.wait_limit
            .get_or_insert_with(|| Box::new(WaitLimit::new(fastest, now)));
    }
    if let Some(limit) = &mut path.wait_limit {
        limit.on_success(took, feedback.timeout, path.in_flight as u32, guest, now);
    }
}

fn watch_timeout(
    key: &FlowKey,
    path: &mut Scope,
    origin: &mut Scope,
    took: Duration,
    is_late: bool,
    now: Duration,
) {
    let started = now.saturating_sub(took);
    let Some(last_success) = path.controller.last_success else {
        return;
    };

    // The timeouts of a path that has no successes say nothing about the others.
    if is_guest(key, path, origin, is_late) && last_success.ended + HEALTHY_FOR > started {
        let until = now + LATE_FOR_ROUNDS * took;
        origin.guest_timed_out_until = origin.guest_timed_out_until.max(until);
    }

    if !last_success.has_overtaken(took, now) {
        if let Some(limit) = &mut path.wait_limit {
            limit.on_timeout_in_order(took, now);
        }
    } else if is_late {
        let fastest = path.controller.fastest_success.unwrap_or(took);
        let has_guest_timed_out = now < origin.guest_timed_out_until;
        path.wait_limit
            .get_or_insert_with(|| Box::new(WaitLimit::new(fastest, now)))
            .on_overtaken_timeout(took, path.in_flight as u32, has_guest_timed_out, now);
    }
}
