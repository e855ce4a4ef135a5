//! Expires worker leases that were not extended in time, and tasks that are still waiting for a
//! worker past their `expires_at` or `max_age`.

use std::time::Duration;

use super::grant::release_event;
use super::lease_table::Lease;
use super::settings::settings_of;
use super::{AttemptId, Inner, OwnerState, sleep};
use crate::model::{
    AttemptEnd, Failed, LogEvent, NodeId, Outcome, Progress, Span, Spec, Stage, Task, Time,
    Verdict, Wait,
};
use crate::raft::{Cluster, ProposalClass};
use crate::state::{State, UNFETCHED_ERROR};

const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of expiry events per proposal.
const BATCH_MAX: usize = 256;

impl Inner {
    pub(super) async fn run_expiry(&self) {
        while let Some(cluster) = self.cluster.upgrade() {
            let more = self.expire(&cluster).await;
            let reports = self.lock().leases.progress_due(self.clock.steady());
            self.store_progress(&cluster, reports).await;
            drop(cluster);
            if !more {
                sleep(EXPIRY_INTERVAL).await;
            }
        }
    }

    /// Proposes one batch of expiries, and returns whether more may be due.
    async fn expire(&self, cluster: &Cluster) -> bool {
        let owns_tasks = |state: &State| state.queues_of(self.node).next().is_some();
        // Take a read barrier first: a lagging node may no longer own the queue, and would not know
        // of leases extended at the new owner.
        let synced_at = if cluster.state().read(owns_tasks) {
            self.sync(cluster).await
        } else {
            None
        };
        let events = {
            let now = (self.clock.wall(), self.clock.steady());
            let mut owner_state = self.lock();
            owner_state.workers.sweep(now.1);
            owner_state.rate_limiter.sweep(now.1);
            cluster.state().read(|state| {
                owner_state.leases.reconcile(state, self.node, now);
                synced_at.map_or_else(Vec::new, |at| {
                    self.expired(&mut owner_state, state, (now.0, at))
                })
            })
        };
        let count = events.len();
        if count == 0 {
            return false;
        }
        let traced: Vec<_> = events
            .iter()
            .map(|event| self.traced_expiry(cluster, event))
            .collect();
        let results = cluster.propose(ProposalClass::Cancel, events).await;
        for (result, traced) in results.iter().zip(traced) {
            if let Some((tracer, (task, failed))) = self.tracer.as_ref().zip(traced)
                && result
                    .as_ref()
                    .is_ok_and(|committed| committed.outcome == Outcome::Folded)
            {
                tracer.attempt_ended(&task, failed.fence, &failed.end, "lease_expired");
            }
        }
        results.iter().all(Result::is_ok) && count >= BATCH_MAX
    }

    /// If attempts are traced and `event` ends one that a worker held, returns it with its task.
    fn traced_expiry(&self, cluster: &Cluster, event: &LogEvent) -> Option<(Task, Failed)> {
        let (Some(_), LogEvent::Failed(failed)) = (&self.tracer, event) else {
            return None;
        };
        let task = cluster.read(|state| state.task_by_seq(failed.seq)).ok()??;
        (task.stage == Stage::Running).then(|| (task, failed.clone()))
    }

    fn expired(
        &self,
        owner_state: &mut OwnerState,
        state: &State,
        now: (Time, Duration),
    ) -> Vec<LogEvent> {
        let mut events = Vec::new();
        let overdue = owner_state
            .leases
            .owned()
            .filter(|(_, lease)| lease.deadline <= now.1);
        for (id, lease) in overdue.take(BATCH_MAX) {
            if state.lease_of(&lease.queue, id.0, id.1).is_none() {
                // The lease was revoked earlier, for example by a cancel, but still counts against
                // the queue's concurrency limit. Release it to free that slot.
                events.push(release_event(vec![*id]));
            } else if state.is_held_by_restore(&lease.app) {
                lease.deadline = now.1 + settings_of(state, &lease.queue).0.lease().std();
            } else {
                lease.ending = true;
                events.extend(lease.progress(*id).map(LogEvent::from));
                events.push(lease_expired(*id, lease, now.0, self.node));
            }
        }
        let unfetched = state
            .queues_of(self.node)
            .flat_map(|(_, queue)| queue.expired(now.0))
            .filter(|(seq, app)| {
                !owner_state.pending.contains(*seq) && !state.is_held_by_restore(app)
            })
            .take(BATCH_MAX)
            .filter_map(|(seq, _)| state.task_by_seq(seq).ok().flatten());
        events.extend(unfetched.map(|task| ended_unfetched(&task, now.0, self.node)));
        events
    }

    /// Commits workers' progress reports to the log. Reports that fail to commit stay buffered.
    pub(super) async fn store_progress(&self, cluster: &Cluster, reports: Vec<Progress>) {
        for batch in reports.chunks(BATCH_MAX) {
            let events = batch.iter().cloned().map(LogEvent::from).collect();
            let results = cluster.propose(ProposalClass::Cancel, events).await;
            let now = self.clock.steady();
            let mut owner_state = self.lock();
            for (report, _) in batch
                .iter()
                .zip(results)
                .filter(|(_, result)| result.is_ok())
            {
                owner_state.leases.progress_saved(report, now);
            }
        }
    }
}

fn ended_unfetched(task: &Task, now: Time, node: NodeId) -> LogEvent {
    let spec = Spec::decode(&task.spec).ok();
    let expires = spec.and_then(|spec| spec.expires_at);
    let expired = expires.filter(|at| task.may_expire() && *at <= now);
    let (verdict, error) = match expired {
        Some(at) => (Verdict::Expired, format!("not started by {at}")),
        None => (retry(), UNFETCHED_ERROR.to_owned()),
    };
    let end = AttemptEnd {
        started: now,
        ended: now,
        queued: now.since(task.at),
        waited_for: Wait::Turn,
        error: Some(error.into()),
        ..AttemptEnd::default()
    };
    Failed {
        seq: task.seq,
        fence: task.fence,
        node,
        verdict,
        end,
    }
    .into()
}

fn retry() -> Verdict {
    Verdict::Retry {
        not_before: Span::ZERO,
    }
}

fn lease_expired((seq, fence): AttemptId, lease: &Lease, now: Time, node: NodeId) -> LogEvent {
    let worker = lease.worker.as_deref().unwrap_or("its worker");
    let error = format!("{worker} has fallen silent");
    let end = AttemptEnd {
        started: lease.started.0,
        ended: now,
        error: Some(error.into()),
        ..AttemptEnd::default()
    };
    let failed = Failed {
        seq,
        fence,
        node,
        verdict: retry(),
        end,
    };
    failed.into()
}
