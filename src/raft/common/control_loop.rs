//! Counts the rounds of the loops that deliveries depend on, so that a hung one is noticed.
//!
//! A watched loop calls [`LoopMonitor::beat`] at least every [`BEAT_INTERVAL`], also when it is idle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;

/// The longest that an idle loop sleeps.
pub(crate) const BEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A loop without which some tasks do not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ControlLoop {
    Proposer,
    Leader,
    Lease,
    Trigger,
    Planner,
    Delivery,
    Outcomes,
    Queue,
}

impl ControlLoop {
    /// All loops, each before those that wait for it.
    pub const ALL: &[ControlLoop] = &[
        Self::Proposer,
        Self::Leader,
        Self::Lease,
        Self::Trigger,
        Self::Planner,
        Self::Delivery,
        Self::Outcomes,
        Self::Queue,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Proposer => "the proposer",
            Self::Leader => "the leader loop",
            Self::Lease => "the lease loop",
            Self::Trigger => "the trigger loop",
            Self::Planner => "the schedule planner",
            Self::Delivery => "the delivery timer",
            Self::Outcomes => "the outcome proposer",
            Self::Queue => "the queue loop",
        }
    }
}

#[derive(Default)]
struct Counter {
    is_running: AtomicBool,
    rounds: AtomicU64,
    is_suspended: watch::Sender<bool>,
}

/// The round counters of one node's loops.
#[derive(Default)]
pub struct ControlLoops([Arc<Counter>; ControlLoop::ALL.len()]);

impl ControlLoops {
    /// Watches a loop until the returned value is dropped.
    pub(crate) fn watch(&self, which: ControlLoop) -> LoopMonitor {
        let counter = self.0[which as usize].clone();
        counter.is_running.store(true, Relaxed);
        LoopMonitor { which, counter }
    }

    /// Records progress within a round that has many steps.
    pub(crate) fn record_step(&self, which: ControlLoop) {
        self.0[which as usize].rounds.fetch_add(1, Relaxed);
    }

    /// Returns the number of rounds so far, or `None` if the loop is not running.
    pub(crate) fn rounds(&self, which: ControlLoop) -> Option<u64> {
        let counter = &self.0[which as usize];
        counter
            .is_running
            .load(Relaxed)
            .then(|| counter.rounds.load(Relaxed))
    }

    /// Makes a loop hang at its next beat, or lets it continue. For the simulator, which cannot
    /// block a thread.
    pub fn suspend(&self, which: ControlLoop, is_suspended: bool) {
        self.0[which as usize]
            .is_suspended
            .send_replace(is_suspended);
    }
}

/// A running loop's handle to its counter.
pub(crate) struct LoopMonitor {
    which: ControlLoop,
    counter: Arc<Counter>,
}

impl LoopMonitor {
    /// Records a round of an async loop.
    pub(crate) async fn beat(&self) {
        self.beat_on_thread();
        let is_suspended = &self.counter.is_suspended;
        if *is_suspended.borrow() {
            // Cannot fail: `self` holds the sender.
            let _ = is_suspended.subscribe().wait_for(|on| !on).await;
        }
    }

    /// Stops watching the loop.
    pub(crate) fn finish(&self) {
        self.counter.is_running.store(false, Relaxed);
    }

    /// Records a round of a loop that has its own thread.
    pub(crate) fn beat_on_thread(&self) {
        tracing::trace!(target: "horolog::progress", name = self.which.name(), "a round begins");
        self.counter.rounds.fetch_add(1, Relaxed);
    }
}

impl Drop for LoopMonitor {
    fn drop(&mut self) {
        self.finish();
    }
}

/// Returns a timer that does not make up for missed ticks.
pub(crate) fn ticker(period: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks
}
