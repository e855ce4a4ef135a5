//! Implements the hooks through which the Raft layer drives the executor.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

use super::prepare::{flow_of_attempt, flow_of_task};
use super::{AttemptId, Executor};
use crate::model::{Change, CodecError, Fence, Seq, Spec, Task};
use crate::raft::{
    AttemptRejection, DeliveryHold, ExecutorHooks, RemoteAttempt, RemoteOutcome, TargetProblem,
};
use crate::state::{ActiveEndpoint, OpenAttempt, ShardRelease};

/// Maximum number of attempts read from the replicated state per query from the lost-attempt
/// watchdog. The read tells a lost attempt from one that a full queue only dropped from memory.
const MAX_SPILL_LOOKUPS: usize = 64;

impl ExecutorHooks for Executor {
    /// Receives the attempts that the state machine has triggered or ended.
    ///
    /// This runs while the Raft log is being applied, so it takes one lock and neither reads the
    /// replicated state nor waits.
    ///
    /// Every triggered attempt must eventually be reported here as ended, whatever its outcome.
    /// Otherwise the executor would track a started attempt forever.
    fn on_changes(&self, changes: &[Change]) {
        let mut core = self.context.lock();
        let before = core.next_at();
        let wall = self.context.clock.wall();
        changes.iter().for_each(|change| core.change(change, wall));
        let dispatch_requested = core.dispatch_requested;
        let earlier = match (before, core.next_at()) {
            (Some(before), Some(now)) => now < before,
            (before, now) => before != now,
        };
        drop(core);
        if earlier || dispatch_requested {
            self.context.timer.wake();
        }
    }

    fn on_reconfigured(&self, app: Option<&str>) {
        self.context.lock().reread(app);
        self.context.timer.wake();
    }

    fn renew_lease(&self, until: Duration) {
        self.context.refresh_has_peers();
        let mut core = self.context.lock();
        core.flows.set_has_peers(self.context.has_peers());

        let renewed = core.renew_lease(until, self.context.clock.steady());
        // Wake the timer loop if this node may start attempts again. Also wake it if attempts are
        // queued, because they may now be able to move to another node and nothing else would
        // trigger that check.
        if renewed || core.flows.queued() > 0 {
            core.dispatch_requested = true;
            drop(core);
            self.context.timer.wake();
        }
    }

    /// Keeps an attempt from starting while a cancel or update of its task commits. Returns false
    /// if it is too late. Works even if the executor has not been told about the attempt yet.
    fn withdraw(&self, seq: Seq, fence: Fence) -> bool {
        let monotonic = self.context.clock.steady();
        let mut core = self.context.lock();
        core.attempts.withdraw((seq, fence), monotonic)
    }

    fn restore(&self, seq: Seq, fence: Fence) {
        self.context.lock().restore((seq, fence));
        self.context.timer.wake();
    }

    fn release(&self, release: &ShardRelease) -> Vec<AttemptId> {
        self.context.lock().release(release)
    }

    fn on_new_term(&self, term: u64) {
        self.context.lock().new_term(term);
        self.context.timer.wake();
    }

    /// Returns, for each attempt, whether the executor is still handling it or has lost it.
    ///
    /// An attempt that a full queue dropped from memory is not lost, because it will be reloaded.
    /// Confirming that takes a read of the replicated state, so each call checks only a rotating
    /// sample and assumes that the rest are fine. A lost attempt is then detected slightly later,
    /// but a long pause does not cause its whole backlog to be read.
    fn tracks(&self, open: &[OpenAttempt]) -> Vec<bool> {
        let monotonic = self.context.clock.steady();
        let core = self.context.lock();
        let mut known: Vec<bool> = open
            .iter()
            .map(|open| core.is_tracked(open, monotonic))
            .collect();
        let first = core.flows.first_spilled();
        drop(core);
        let maybe_spilled =
            |open: &OpenAttempt| first.is_some_and(|first| first <= (open.at, open.seq));
        let unsure = (0..open.len()).filter(|n| !known[*n] && maybe_spilled(&open[*n]));
        let unsure: Vec<usize> = unsure.collect();
        unsure.iter().for_each(|n| known[*n] = true);
        let sample_size = MAX_SPILL_LOOKUPS.min(unsure.len());
        let offset = monotonic.as_secs() as usize * sample_size % unsure.len().max(1);
        let sample: Vec<usize> = unsure
            .iter()
            .cycle()
            .skip(offset)
            .take(sample_size)
            .copied()
            .collect();
        let ids: Vec<AttemptId> = sample
            .iter()
            .map(|n| (open[*n].seq, open[*n].fence))
            .collect();
        let found = (self.context.source.dispatch)(&ids);
        let core = self.context.lock();
        for (n, dispatch) in sample.into_iter().zip(found) {
            // Skip an attempt that has ended in the meantime; it is not lost.
            let Some(dispatch) = dispatch else { continue };
            let key = flow_of_attempt(&dispatch, &Spec::decode(&dispatch.spec));
            let position = (open[n].at, open[n].seq);
            known[n] =
                core.flows.has_spilled(&key, position) || core.is_tracked(&open[n], monotonic);
        }
        known
    }

    fn remote_attempt(
        &self,
        attempt: RemoteAttempt,
    ) -> BoxFuture<'static, Result<Option<RemoteOutcome>, AttemptRejection>> {
        self.context.clone().attempt(attempt).boxed()
    }

    fn on_announcement(&self, message: &[u8]) -> Result<(), CodecError> {
        self.context.follow(message)
    }

    fn load(&self) -> f64 {
        self.context.lock().load()
    }

    fn queue_age(&self) -> Duration {
        let monotonic = self.context.clock.steady();
        let oldest = self.context.lock().flows.oldest_queued(monotonic);
        let now = self.context.clock.wall();
        oldest.map_or(Duration::ZERO, |at| now.since(at).std())
    }

    fn credentials_error(&self, app: &str, endpoint: &Arc<ActiveEndpoint>) -> Option<String> {
        self.context.delivery.credentials_error(app, endpoint)
    }

    fn key_rate_wait(&self, task: &Task, endpoint: Option<Arc<ActiveEndpoint>>) -> Duration {
        let key = flow_of_task(task, endpoint);
        let monotonic = self.context.clock.steady();
        self.context.lock().flows.key_rate_wait(&key, monotonic)
    }

    fn hold_of(&self, task: &Task, endpoint: Option<Arc<ActiveEndpoint>>) -> Option<DeliveryHold> {
        let key = flow_of_task(task, endpoint);
        let monotonic = self.context.clock.steady();
        let flows = &self.context.lock().flows;
        flows.hold_of(&flows.locate(key, task.seq, monotonic), monotonic)
    }

    fn holds(&self) -> Vec<DeliveryHold> {
        let monotonic = self.context.clock.steady();
        let core = self.context.lock();
        let mut holds = Vec::from_iter(core.refusals.holds().take(DeliveryHold::LISTED_MAX / 2));
        holds.extend(
            core.flows
                .holds(DeliveryHold::LISTED_MAX - holds.len(), monotonic),
        );
        holds
    }

    fn target_problem(
        &self,
        task: &Task,
        endpoint: Option<Arc<ActiveEndpoint>>,
    ) -> Option<TargetProblem> {
        let key = flow_of_task(task, endpoint);
        let monotonic = self.context.clock.steady();
        let flows = &self.context.lock().flows;
        flows.target_problem(&flows.current_flow(key, monotonic), monotonic)
    }
}
