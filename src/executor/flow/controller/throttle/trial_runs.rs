//! Tries a lower load when errors may or may not be due to it, and keeps the limit that ends them.

use super::{Limit, LimitKind, Throttle};
use crate::executor::flow::controller::pace::Pace;
use crate::executor::flow::controller::queue_bound::QueueBound;
use crate::executor::flow::controller::rate_trial::{Cause, RateTrial};
use crate::executor::flow::controller::trial_schedule::Trial;
use crate::executor::flow::controller::{Concurrency, Observation};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

impl Throttle {
    pub(super) fn is_trying_rate(&self) -> bool {
        let kind = self.limit.as_ref().map(|limit| &limit.kind);
        matches!(kind, Some(LimitKind::Trial(_)))
    }

    pub(super) fn start_trial_if_due(&mut self, seen: &Observation, concurrency: Concurrency) {
        if seen.signal == Signal::Unavailable && seen.standing.is_task {
            self.trials.get_or_insert_default();
        }
        let Some(trials) = &mut self.trials else {
            return;
        };

        // The backlog behind a limit says nothing about the receiver.
        let limit = self.limit.as_deref();
        if limit.is_some_and(|limit| limit.coverage.includes(AttemptKind::First)) {
            trials.forget_results();
            return;
        }

        // A full queue delays every request, so it cannot explain a mix of quick and slow ones.
        let may_be_queue = self.queue.are_latencies_even();
        let awaits_peers = seen.has_peers && !trials.is_in_step(seen.now);
        let kind = match trials.record(seen, may_be_queue) {
            Some(Trial::OfRate(symptoms)) => {
                LimitKind::Trial(RateTrial::new(symptoms, awaits_peers, seen.now))
            }
            Some(Trial::OfConcurrency) => {
                let round_trip = self.queue.round_trip();
                LimitKind::Queue(QueueBound::new(concurrency, round_trip, seen.now))
            }
            None => return,
        };
        self.limit = Some(Limit::for_all_tasks(kind, seen.now));
    }

    /// Records the result of a limited delivery, and ends the trial of a rate if that has found the cause.
    pub(super) fn conclude_trial(&mut self, seen: &Observation) {
        let Some(LimitKind::Trial(trial)) = self.limit.as_mut().map(|limit| &mut limit.kind) else {
            return;
        };

        match trial.on_end(seen) {
            Some(Cause::Load) => {
                let pace = Pace::near_capacity(trial.lasting_rate(), seen);
                let mut limit = Limit::for_all_tasks(LimitKind::Rate(pace), seen.now);
                limit.may_be_starved = seen.has_peers;
                self.limit = Some(limit);
                self.trials = None;
            }
            Some(Cause::Other) => {
                // The backlog now starts in a burst, whose errors may look like a flood.
                self.queue.ignore_floods(seen.now);
                self.limit = None;
            }
            None => {}
        }
    }
}
