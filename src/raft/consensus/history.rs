//! Recent cluster events (leader changes, shard moves, pauses), used to explain why a task was
//! late.
//!
//! Each node builds the history in memory from the entries that it applies, including those
//! replayed at startup. It is therefore identical on all nodes, as far back as each one's history
//! reaches.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::model::{By, LogBatch, LogEvent, NodeId, Shard, Time};

/// Number of most recent events retained: a few hundred kB at most. A stable cluster records a few
/// per day.
const MAX_EVENTS: usize = 4_096;

/// An event that affects the cluster or a whole application rather than one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterEvent {
    /// A node became the leader.
    LeaderElected {
        node: NodeId,
        term: u64,
    },
    /// Shards moved between nodes. `from` is 0 if they had no owner.
    Assigned {
        from: NodeId,
        to: NodeId,
        /// Why the shards moved: `start`, `lease`, `drain` or `balance`.
        cause: Arc<str>,
    },
    Paused {
        app: Arc<str>,
        reason: Option<Arc<str>>,
        by: By,
    },
    Resumed {
        app: Arc<str>,
        by: By,
    },
}

#[derive(Default)]
struct Inner {
    /// All cluster events from this time on are recorded. `None` until a log entry has been
    /// applied.
    since: Option<Time>,
    events: VecDeque<(Time, ClusterEvent)>,
    /// The leader and term of the latest election, until it is added to the history. That happens
    /// when the term's first batch of events is applied and supplies a timestamp.
    new_term: Option<(NodeId, u64)>,
}

/// A bounded in-memory log of [`ClusterEvent`]s.
#[derive(Default)]
pub(crate) struct ClusterHistory(Mutex<Inner>);

impl ClusterHistory {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the start of a term.
    pub(crate) fn record_term(&self, node: NodeId, term: u64) {
        self.lock().new_term = Some((node, term));
    }

    /// Records the cluster events in a batch that is about to be applied. `owners` returns the
    /// owner of each shard before the batch.
    pub(crate) fn record_batch(&self, batch: &LogBatch, owners: impl FnOnce() -> Vec<NodeId>) {
        let assigns = |event: &LogEvent| matches!(event, LogEvent::Assign(_));
        let owners = if batch.events.iter().any(assigns) {
            owners()
        } else {
            Vec::new()
        };
        let mut inner = self.lock();
        inner.since.get_or_insert(batch.stamp);
        let election = inner.new_term.take();
        let election = election.map(|(node, term)| ClusterEvent::LeaderElected { node, term });
        let from_batch = batch
            .events
            .iter()
            .flat_map(|event| cluster_events(event, &owners));
        for item in election.into_iter().chain(from_batch) {
            if inner.events.len() == MAX_EVENTS {
                let oldest = inner.events.pop_front();
                inner.since = oldest.map(|(at, _)| Time(at.0 + 1));
            }
            inner.events.push_back((batch.stamp, item));
        }
    }

    /// Discards the history, which has a gap after a snapshot is installed.
    pub(crate) fn reset(&self) {
        *self.lock() = Inner::default();
    }

    /// Returns the time since which the history is complete (`None` if nothing has been applied),
    /// and the events in `from..=to`.
    pub(crate) fn between(
        &self,
        from: Time,
        to: Time,
    ) -> (Option<Time>, Vec<(Time, ClusterEvent)>) {
        let inner = self.lock();
        let within = inner
            .events
            .iter()
            .filter(|(at, _)| (from..=to).contains(at));
        (inner.since, within.cloned().collect())
    }
}

fn cluster_events(event: &LogEvent, owners: &[NodeId]) -> Vec<ClusterEvent> {
    vec![match event {
        LogEvent::Assign(e) => {
            let owner = |shard: &Shard| owners.get(usize::from(shard.0)).copied();
            let from: BTreeSet<NodeId> = e.shards.iter().filter_map(owner).collect();
            let assigned = |from| ClusterEvent::Assigned {
                from,
                to: e.node,
                cause: e.cause.clone(),
            };
            return from.into_iter().map(assigned).collect();
        }
        LogEvent::Pause(e) => ClusterEvent::Paused {
            app: e.app.clone(),
            reason: e.reason.clone(),
            by: e.by.clone(),
        },
        LogEvent::Resume(e) => ClusterEvent::Resumed {
            app: e.app.clone(),
            by: e.by.clone(),
        },
        _ => return Vec::new(),
    }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Assign, ResumeApp};

    #[test]
    fn keeps_newest_events_and_reports_coverage() {
        let history = ClusterHistory::default();
        assert_eq!(history.between(Time(0), Time::MAX), (None, Vec::new()));
        history.record_term(3, 7);
        let resume = |stamp| LogBatch {
            stamp: Time(stamp),
            now: Time(stamp),
            events: vec![
                ResumeApp {
                    app: "shop".into(),
                    by: "test".into(),
                }
                .into(),
            ],
        };
        history.record_batch(&resume(5), || unreachable!("no shard moves"));
        let (since, events) = history.between(Time(5), Time(5));
        assert_eq!((since, events.len()), (Some(Time(5)), 2));
        assert_eq!(
            events[0].1,
            ClusterEvent::LeaderElected { node: 3, term: 7 }
        );
        (10..10 + MAX_EVENTS as u64)
            .for_each(|stamp| history.record_batch(&resume(stamp), Vec::new));
        let (since, events) = history.between(Time(0), Time::MAX);
        assert_eq!((since, events.len()), (Some(Time(6)), MAX_EVENTS));

        let lost = Assign {
            shards: vec![Shard(0), Shard(2)],
            node: 3,
            boot: 1,
            cause: "lease".into(),
            kept: Vec::new(),
        };
        let lost = LogBatch {
            events: vec![lost.into()],
            ..resume(9_000)
        };
        history.record_batch(&lost, || vec![1, 2, 1]);
        let (_, events) = history.between(Time(9_000), Time(9_000));
        let [(_, ClusterEvent::Assigned { from: 1, to: 3, .. })] = &events[..] else {
            panic!("{events:?}")
        };
    }
}
