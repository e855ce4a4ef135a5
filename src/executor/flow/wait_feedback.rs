//! Tells the limit for a long queue (`wait_limit/`) about the results of deliveries, and about the decisions of
//! other nodes.

use std::net::Ipv4Addr;
use std::time::Duration;

use bincode::{Decode, Encode};
use tokio::sync::mpsc;

use super::controller::LIGHT_LATENCY;
use super::gates::{Gates, Scope};
use super::key::{GateId, GateKind, ScopeId};
use super::place_gates::is_beside_backlog;
use super::target_feedback::Signal;
use super::wait_gate::is_blameless;
use super::wait_limit::{Decision, Ending, Guest, WAIT_MAX};
use super::{FlowKey, Flows, TargetFeedback};
use crate::bugs::{self, Bug};

/// A path counts as late for this many round trips after a late delivery. Its retries are on time, for example.
const LATE_FOR_ROUNDS: u32 = 2;
/// A path shows its usual latency only while the other paths have fewer deliveries than this in flight.
const BUSY_FROM: usize = 16;

/// A decision about the limit of a path, for the other nodes. Paths have the same ids on all of them.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(in crate::executor) struct Announcement {
    path: u64,
    decision: Decision,
}

/// Returns whether the origin is slow to accept connections. A cut would leave some of the open ones idle until
/// they close, and all paths need them.
fn is_short_of_connections(origin: &Scope, now: Duration) -> bool {
    let Some(queue) = &origin.accept_queue else {
        return false;
    };
    (queue.limit(now).is_some() || queue.may_be_long(now))
        && !bugs::on(Bug::WaitLimitClosesConnections)
}

/// Returns whether an origin such as `http://localhost:80` is on the host that sends to it.
fn is_loopback(origin: &str) -> bool {
    let authority = origin.split_once("://").map_or("", |(_, rest)| rest);
    let host = authority.rsplit_once(':').map_or("", |(host, _)| host);
    matches!(host, "localhost" | "[::1]") || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback())
}

impl Flows {
    /// Sets where the announcements for the other nodes go. Those that do not fit are dropped.
    pub fn announce_to(&mut self, sender: mpsc::Sender<Announcement>) {
        self.announcements = Some(sender);
    }

    pub fn set_peers_share_host(&mut self, share_host: bool) {
        self.gates.peers_share_host = share_host;
    }

    /// Applies another node's announcement. `wins_ties` says whether that node goes before this one.
    pub fn follow(&mut self, announcement: Announcement, wins_ties: bool, now: Duration) {
        let path = ScopeId(announcement.path);
        let Some(scope) = self.gates.scopes.get_mut(&path) else {
            return;
        };
        if let Some(limit) = &mut scope.wait_limit {
            limit.follow(
                announcement.decision,
                wins_ties,
                scope.in_flight as u32,
                now,
            );
        }

        for is_main_line in [false, true] {
            self.wake(GateId {
                is_main_line,
                ..path.gate(GateKind::Wait)
            });
        }
    }

    /// Records a result before its scopes do. The delivery has started `lateness` after it was due.
    pub(super) fn watch_waits(
        &mut self,
        key: &FlowKey,
        url: Option<ScopeId>,
        lateness: Duration,
        feedback: &TargetFeedback,
        now: Duration,
    ) {
        // The timeouts of one key or URL say nothing about the queue that the others of its path would find.
        let mut signal = feedback.signal();
        if signal == Signal::TimedOut
            && ((key.key.is_some() && self.gates.keeps_failing(key))
                || self.has_left_class(key, url, now))
            && !bugs::on(Bug::HangingKeyShowsQueue)
        {
            signal = Signal::Inconclusive;
        }
        if signal == Signal::Success {
            self.gates.watch_key(key, feedback.took, now);
        }

        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return;
        };

        // The requests of a burst time out on new connections in an ordinary queue too.
        path.wait_limit.take_if(|limit| {
            limit.is_outdated(now)
                || (is_short_of_connections(origin, now) && !limit.holds_burst(now))
        });

        let took = feedback.took;
        if signal == Signal::Success || signal == Signal::TimedOut {
            let queued = self.flows.get(&key.hash).map_or(0, |flow| flow.queue.len());
            let mut waiting = queued.max(path.controller.throttle.backlogs() as usize);
            if bugs::on(Bug::KeyedBacklogTakenForGuest) {
                waiting = queued;
            }

            let is_overdue =
                lateness >= took.max(WAIT_MAX) && !bugs::on(Bug::KeyedBacklogTakenForGuest);
            if waiting >= path.in_flight || is_overdue {
                path.late_until = now + LATE_FOR_ROUNDS * took;
            }
        }

        let is_late = now < path.late_until;
        if signal == Signal::Success {
            report_guest(key, path, origin, took, is_late, now);
        }
        if path.wait_limit.is_none() {
            return;
        }

        // Each node has a sidecar of its own there, which may or may not pass requests on to a common receiver.
        let has_peers = self.gates.has_peers;
        let decides_alone = has_peers
            && ((!self.gates.peers_share_host && is_loopback(&key.target))
                || bugs::on(Bug::NodesCutAlone));

        let guest = guest_for(key, path, origin, took).filter(|_| is_late);
        let ending = Ending {
            took,
            in_flight: path.in_flight as u32,
            is_late,
            is_blameless: guest.is_none() && is_blameless(path, origin),
            has_rivals: decides_alone || is_beside_backlog(path, origin),
            has_followers: has_peers && !decides_alone,
            now,
        };
        let last_success = path.controller.last_success;
        let is_overtaken = last_success.is_some_and(|success| success.has_overtaken(took, now));

        let Some(limit) = &mut path.wait_limit else {
            return;
        };
        match signal {
            Signal::Success => {
                limit.release_if_unrelated(&origin.witnesses, now);
                limit.on_success(ending, feedback.timeout, guest);
            }
            Signal::TimedOut => limit.on_timeout(ending, is_overtaken),
            _ => limit.on_error(ending),
        }

        if is_late && signal == Signal::Success {
            limit.report_success(&mut origin.witnesses, ending);
        } else if is_late && signal == Signal::TimedOut && !is_overtaken {
            limit.report_timeout(&mut origin.witnesses, ending);
        }

        if ending.has_followers
            && let Some(sender) = &self.announcements
            && let Some(decision) = limit.announce(ending.in_flight, now)
        {
            let path = key.path().0;
            let _ = sender.try_send(Announcement { path, decision });
        }
    }
}

impl Gates {
    /// Records how long a success of a flow's key has taken.
    fn watch_key(&mut self, key: &FlowKey, took: Duration, now: Duration) {
        if key.scopes()[0] == key.path() {
            return;
        }

        let ids = [&key.scopes()[0], &key.path()];
        let [Some(scope), Some(path)] = self.scopes.get_disjoint_mut(ids) else {
            return;
        };
        let first_success = scope.controller.first_success;
        let is_among_first = first_success.is_none_or(|first| now < first + took);
        let limit = path.wait_limit.as_deref();
        scope.key_latency.record(took, is_among_first, limit);

        let Some(limit) = &mut path.wait_limit else {
            return;
        };
        if first_success.is_none() {
            limit.on_first_success_of_key(took, now);
        } else if !is_among_first {
            limit.on_success_of_key(scope.key_latency.has_risen, now);
        }
    }
}

fn fastest_success(path: &Scope, took: Duration) -> Duration {
    let fastest = path.controller.fastest_success;
    fastest.map_or(took, |fastest| fastest.min(took))
}

/// Tells the origin about a success that may have waited behind a backlog, or else remembers it as a usual one.
fn report_guest(
    key: &FlowKey,
    path: &mut Scope,
    origin: &mut Scope,
    took: Duration,
    is_late: bool,
    now: Duration,
) {
    origin.guest.take_if(|guest| !guest.is_recent(now));

    if !is_beside_backlog(path, origin) {
        if origin.in_flight < path.in_flight + BUSY_FROM && !bugs::on(Bug::UsualLatencyUnknown) {
            path.usual_latency.record(took);
        }
        return;
    }

    // A quick path may have workers of its own, so it replaces only its own report.
    let is_news = took > WAIT_MAX || origin.guest.is_some_and(|guest| guest.path == key.path());
    let is_on_time = !is_late && !key.kind.is_retry();
    if is_news && is_on_time && !bugs::on(Bug::BacklogFillsReceiversQueue) {
        origin.guest = Some(Guest {
            path: key.path(),
            started: now.saturating_sub(took),
            took,
            fastest: fastest_success(path, took),
            usual: path.usual_latency.upper_bound(),
        });
    }
}

/// Returns the latest guest, if the path may be cut for it.
fn guest_for(key: &FlowKey, path: &Scope, origin: &Scope, took: Duration) -> Option<Guest> {
    let guest = origin.guest.filter(|guest| guest.path != key.path())?;

    // A light path is not cut for a slow one, whose jobs are what it waits for itself.
    let is_light = fastest_success(path, took) < LIGHT_LATENCY;
    if is_light && guest.is_slow() && !bugs::on(Bug::QuickPathCutForSlowOne) {
        return None;
    }
    Some(guest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_origins_are_recognised() {
        for origin in [
            "http://localhost:80",
            "http://127.0.0.2:3500",
            "https://[::1]:443",
        ] {
            assert!(is_loopback(origin), "{origin}");
        }
        for origin in [
            "http://127.example:80",
            "http://10.0.0.1:80",
            "handler:localhost",
        ] {
            assert!(!is_loopback(origin), "{origin}");
        }
    }

    #[test]
    fn light_path_is_not_cut_for_a_guest_with_slow_jobs() {
        let millis = Duration::from_millis;
        let is_cut = |own_job, guest_job| {
            let key = FlowKey::new(
                "shop".into(),
                ("t".into(), 0),
                None,
                super::super::AttemptKind::First,
            );
            let mut origin = Scope::default();
            origin.guest = Some(Guest {
                path: ScopeId(1),
                started: Duration::ZERO,
                took: millis(2_000),
                fastest: millis(guest_job),
                usual: None,
            });
            guest_for(&key, &Scope::default(), &origin, millis(own_job)).is_some()
        };

        assert!(!is_cut(24, 250));

        assert!(is_cut(25, 250));
        assert!(is_cut(24, 249));
    }
}
