//! Workers that have polled recently, and workers that have deregistered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::fetch::Fetch;
use super::messages::RecentWorker;
use crate::model::Time;

/// How long polls under the name of a deregistered worker are rejected.
const DEREGISTERED_TTL: Duration = Duration::from_secs(60);
/// How long a worker is listed after its last poll.
const SEEN_TTL: Duration = Duration::from_secs(120);

/// The applications that a token may act on; empty means all.
pub(super) type Scope = Vec<Arc<str>>;

/// Returns whether the list of permitted applications `outer` includes every application that
/// `inner` permits. An empty list permits all.
pub(super) fn covers(outer: &[Arc<str>], inner: &[Arc<str>]) -> bool {
    outer.is_empty() || (!inner.is_empty() && inner.iter().all(|app| outer.contains(app)))
}

struct LastPoll {
    queues: Vec<Arc<str>>,
    scope: Scope,
    at: (Time, Duration),
}

#[derive(Default)]
pub(super) struct Workers {
    seen: BTreeMap<Arc<str>, LastPoll>,
    /// When each deregistered worker deregistered. Keyed by the worker's name and then by the
    /// applications that its token may access, because two applications may use the same worker
    /// name.
    deregistered: BTreeMap<Arc<str>, BTreeMap<Scope, Duration>>,
}

impl Workers {
    pub fn record_poll(&mut self, fetch: &Fetch, at: (Time, Duration)) {
        let queues = fetch.queues.clone();
        let scope = fetch.apps.clone();
        let poll = LastPoll { queues, scope, at };
        self.seen.insert(fetch.worker.clone(), poll);
    }

    pub fn deregister(&mut self, worker: &Arc<str>, scope: &[Arc<str>], now: Duration) {
        let scopes = self.deregistered.entry(worker.clone()).or_default();
        scopes.insert(scope.to_vec(), now);
        let last = self.seen.get(worker);
        if last.is_some_and(|poll| covers(scope, &poll.scope)) {
            self.seen.remove(worker);
        }
    }

    pub fn is_deregistered(&self, fetch: &Fetch) -> bool {
        let scopes = self.deregistered.get(&fetch.worker);
        scopes.is_some_and(|scopes| scopes.keys().any(|scope| covers(scope, &fetch.apps)))
    }

    pub fn sweep(&mut self, now: Duration) {
        self.seen.retain(|_, poll| now < poll.at.1 + SEEN_TTL);
        self.deregistered.retain(|_, scopes| {
            scopes.retain(|_, at| now < *at + DEREGISTERED_TTL);
            !scopes.is_empty()
        });
    }

    /// Returns all recent workers sorted by name. `leased` gives the number of leases that each
    /// holds.
    pub fn list(&self, leased: &BTreeMap<&str, u32>) -> Vec<RecentWorker> {
        let view = |(name, poll): (&Arc<str>, &LastPoll)| RecentWorker {
            worker: name.clone(),
            queues: poll.queues.clone(),
            at: poll.at.0,
            leased: leased.get(&**name).copied().unwrap_or(0),
        };
        self.seen.iter().map(view).collect()
    }
}
