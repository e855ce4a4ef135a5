//! Tells from the requests of other paths how much of a backlog's latency is spent in a queue.

use std::time::Duration;

use super::WAIT_TARGET;
use crate::bugs::{self, Bug};
use crate::executor::flow::key::ScopeId;

/// A guest says something about the queue for this long.
const RECENT_FOR: Duration = Duration::from_secs(30);

/// A success of a path that keeps up with its tasks, beside a backlog. Times are on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow) struct Guest {
    pub path: ScopeId,
    pub started: Duration,
    pub took: Duration,
    /// How much longer it took than the fastest success of the path.
    pub delay: Duration,
    /// The same for the quicker of it and the previous success, which a single slow job does not raise.
    pub repeated_delay: Duration,
}

impl Guest {
    /// Returns whether even the fastest job of its path would make others wait noticeably.
    pub fn is_slow(self) -> bool {
        self.took - self.delay >= WAIT_TARGET
    }

    pub fn is_recent(self, now: Duration) -> bool {
        now < self.started + self.took + RECENT_FOR
    }
}

/// What one backlog has learned from its guests.
#[derive(Debug, Default)]
pub(super) struct Guests {
    /// The backlog's fastest success since the last useless cut.
    pub lowest_latency: Duration,
    /// What the latency of a sample would be without a queue, according to the latest guest.
    own_latency: Duration,
    /// When that guest started.
    measured_at: Option<Duration>,
    /// When the first delivery since the last change started. Earlier guests have met the queue from before it.
    settled_at: Option<Duration>,
    /// The guest that the next sample will be compared with.
    chosen: Option<Guest>,
}

impl Guests {
    pub fn new(lowest_latency: Duration) -> Guests {
        Guests {
            lowest_latency,
            settled_at: Some(Duration::ZERO),
            ..Guests::default()
        }
    }

    pub fn on_change(&mut self) {
        self.settled_at = None;
        self.chosen = None;
    }

    /// Takes note of the latest guest when a delivery joins the sample. With unequal backends, only some guests
    /// meet the queue, so the slowest is kept.
    pub fn offer(&mut self, guest: Option<Guest>, sampled_start: Duration, is_unequal: bool) {
        let settled_at = *self.settled_at.get_or_insert(sampled_start);
        let guest = guest
            .filter(|guest| guest.started >= settled_at && Some(guest.started) != self.measured_at);

        let took = |guest: Option<Guest>| guest.map(|guest| guest.took);
        if !is_unequal || took(guest) > took(self.chosen) {
            self.chosen = guest;
        }
    }

    /// Returns how long the chosen guest has waited in a queue that it shares with a sample of this latency.
    /// `is_proven` says whether a cut has shown that there is such a queue.
    pub fn measure_wait(
        &mut self,
        latency: Duration,
        is_proven: bool,
        is_unequal: bool,
    ) -> Option<Duration> {
        let guest = self.chosen.take()?;

        // Either path may never have seen the queue empty, so the rise in the latency of one is enough.
        let mut wait = guest.took.min(latency.saturating_sub(self.lowest_latency));
        let mut longest_wait = wait;
        if !bugs::on(Bug::LateNodeKeepsQueue) {
            longest_wait = wait.max(guest.delay.min(latency));
            wait = wait.max(guest.repeated_delay.min(latency));
        }

        // A quick guest may just have gone to another backend.
        if !is_unequal || longest_wait > WAIT_TARGET {
            self.own_latency = latency - longest_wait;
            self.measured_at = Some(guest.started);
        }
        Some(if is_proven { longest_wait } else { wait })
    }

    /// Returns what the latency of a sample would be without a queue.
    pub fn own_latency(&self, now: Duration) -> Duration {
        if self.measured_at.is_some_and(|at| now < at + RECENT_FOR) {
            self.own_latency
        } else {
            self.lowest_latency
        }
    }
}
