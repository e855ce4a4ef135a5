//! The executor: runs triggered attempts (HTTP deliveries or handler calls) and turns their results
//! into events.
//!
//! The state machine reports its changes to the executor. Each trigger that names this node as
//! owner becomes an attempt.
//!
//! ```text
//! trigger ─► wait until due ─► look up, queue per target ─► start ─► deliver ─► outcome
//!            timer heap        limits, circuit breaker      test-and-set
//! ```
//!
//! Guarantees:
//!
//! * **Never early.** An attempt starts only if `clock.wall() ≥ at`, which is checked again
//!   immediately before the start. The timer sleeps on a monotonic clock for at most a second, so a
//!   wall-clock jump neither fires an attempt early nor stalls a due one.
//! * **Started or withdrawn, never both.** Both are decided under one lock (`core/`). A
//!   withdrawn attempt stays withdrawn until the log closes it or the withdrawal is undone.
//! * **Only under the dispatch lease.** An attempt starts only before the lease ends on the
//!   monotonic clock, a short time after the last contact with a leader that had a quorum. Due
//!   attempts wait for a renewal, unless the log closes them first.
//! * **Nothing is lost.** Memory holds at most `held_max` attempt references. The rest are reloaded
//!   from the state in order of due time.
//! * **Isolation.** A slow or failing target delays only itself, and so does a busy application.
//!   There is one queue per flow. Each passes limits and circuit breakers of its own, and permits
//!   are granted round-robin (`flow/`).
//! * **Backpressure.** A delivery keeps its permit until the outcome channel accepts its event, so
//!   fewer deliveries start when the log is slow.
//!
//! Another node may execute an attempt for its owner (`core/placement.rs`,
//! `remote/`). The owner still starts the attempt under its own
//! lease and fencing token, and proposes the outcome.
//!
//! Layers, from the bottom: `http/` sends requests, `flow/` has the queues,
//! `core/` decides under the lock, and `context.rs` ties them together.
//! `attempt.rs` drives one attempt, `dispatch.rs` picks the next attempt and its node,
//! and `timer.rs` waits for due times. Each uses only lower layers, except that a finished attempt
//! passes its permit on.
//!
//! Delivery is at least once. No lease can cover a process pause between the last check and the
//! first byte on the wire, so each request carries a fencing token with which the receiver can
//! reject stale attempts.

mod announcements;
mod attempt;
mod context;
mod core;
pub mod credentials;
mod delivery;
mod dispatch;
mod excuse;
mod flow;
mod handlers;
mod hooks;
mod http;
mod local;
mod metrics;
mod outcome;
mod prepare;
mod prepared_attempt;
mod pushback;
mod remote;
mod remote_nodes;
pub(crate) mod rule_secrets;
mod settings;
pub mod signing;
mod slot;
#[cfg(feature = "otlp")]
pub mod spans;
mod state_reader;
#[cfg(test)]
mod tests;
mod timer;
mod upkeep;

use prometheus_client::metrics::histogram::Histogram;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::model::{Clock, Fence, LogEvent, Seq, Time};
use crate::raft::LoopMonitor;
use crate::supervisor::{essential, guarded_blocking};

pub use delivery::{
    ConnectionAge, Delivery, DeliveryFailure, DeliveryRequest, DeliveryResult, FailureKind,
    RouteError,
};
pub(crate) use flow::reachable_concurrency;
pub use flow::{BreakerSettings, BreakerState, TargetView};
pub use handlers::{FromArgument, HandlerError, Handlers, Invocation, RegisterError, Reply};
pub use http::Connector;
pub(crate) use http::InvalidProxy;
pub use http::TrustStore;
pub use http::{Guard, HttpDelivery, Proxy, Rule};
pub(crate) use local::UNSENT_CAUSE;
pub use metrics::AttemptResult;
pub use prepare::target_of;
pub use remote_nodes::RemoteNodes;
pub use settings::{Settings, TimerMode};
pub use state_reader::{ListOpenFn, LookupFn, StateReader};

use context::ExecutorContext;

/// Identifies an attempt: the task's sequence number and the attempt's fencing token.
type AttemptId = (Seq, Fence);

/// Handle to the executor; clones share one instance. The Raft layer calls it through
/// [`ExecutorHooks`](crate::raft::ExecutorHooks).
#[derive(Clone)]
pub struct Executor {
    context: Arc<ExecutorContext>,
}

impl Executor {
    /// Starts the executor's timer and background tasks. Must be called inside a tokio runtime,
    /// which also runs the deliveries. No attempt starts until the first contact with a leader has
    /// been reported.
    pub fn start(
        settings: Settings,
        clock: Arc<dyn Clock>,
        source: StateReader,
        delivery: Arc<dyn Delivery>,
        outcomes: tokio::sync::mpsc::Sender<LogEvent>,
    ) -> Executor {
        let context = Arc::new(ExecutorContext::new(
            settings, clock, source, delivery, outcomes,
        ));
        let timer_inner = context.clone();
        match context.settings.timer_mode {
            TimerMode::Thread => {
                #[allow(clippy::expect_used)]
                // A node that cannot spawn its timer thread cannot run.
                let thread = std::thread::Builder::new()
                    .name("horolog-hold".into())
                    .spawn(guarded_blocking("the executor", move || {
                        timer_inner.run_timer_thread()
                    }))
                    .expect("cannot spawn the executor's timer thread");
                store_handle(&context.timer_thread, thread);
            }
            TimerMode::Task => store_handle(
                &context.timer_task,
                context
                    .runtime
                    .spawn(essential("the executor", timer_inner.run_timer_task())),
            ),
        }
        let reporter_inner = context.clone();
        let reporter = context
            .runtime
            .spawn(essential("the attempt reporter", async move {
                tokio::select! {
                    () = reporter_inner.abandon.cancelled() => {}
                    () = reporter_inner.run_reporter() => {}
                    () = reporter_inner.run_sweeper() => {}
                    () = reporter_inner.run_announcer() => {}
                }
            }));
        store_handle(&context.reporter, reporter);
        Executor { context }
    }

    /// Lets the executor send attempts to other nodes. Until this is called, all attempts run
    /// locally.
    pub fn set_remote_nodes(&self, remote_nodes: Arc<dyn RemoteNodes>) {
        let share_host = remote_nodes.share_host();
        self.context.lock().flows.set_peers_share_host(share_host);

        // Ignore the "already set" error: this is called only once, after the node has joined the
        // cluster.
        let _ = self.context.remote_nodes.set(remote_nodes);
        self.context.refresh_has_peers();
    }

    /// Makes the timer loop report its rounds.
    pub(crate) fn watch_timer(&self, monitor: LoopMonitor) {
        // Called only once, like `set_remote_nodes`.
        let _ = self.context.timer_monitor.set(monitor);
    }

    /// Returns the number of deliveries that are in flight, or have finished and are waiting to
    /// hand over their outcome.
    pub fn in_flight(&self) -> usize {
        self.context.lock().flows.in_flight()
    }

    /// Returns since when the oldest attempt has been waiting that no pause, breaker or endpoint
    /// limit holds back. The time is in the future if none is due.
    pub(crate) fn oldest_runnable(&self) -> Option<Time> {
        let steady = self.context.clock.steady();
        let core = self.context.lock();
        let queued = core.flows.oldest_queued(steady);
        queued.into_iter().chain(core.next_at()).min()
    }

    /// Returns the targets that this node is delivering to or has delivered to recently.
    pub fn targets(&self) -> Vec<TargetView> {
        let steady = self.context.clock.steady();
        self.context.lock().flows.target_views(steady)
    }

    /// Returns the number of attempts that flow control holds, by scope and cause.
    pub(crate) fn held_counts(&self) -> BTreeMap<(&'static str, &'static str), usize> {
        // One series is always there, so that a sum over the metric is 0 and not absent.
        let mut counts = BTreeMap::from([(("origin", "per_target"), 0)]);
        let now = self.context.clock.steady();
        for (scope, cause, queued) in self.context.lock().flows.held_counts(now) {
            *counts.entry((scope, cause)).or_default() += queued;
        }
        counts
    }

    /// Returns the number of paths whose receiver fails only this node's requests.
    pub(crate) fn refused_paths(&self) -> usize {
        self.context.lock().refusals.holds().count()
    }

    /// Returns how many attempts had this result since the executor started.
    pub fn result_count(&self, result: AttemptResult) -> u64 {
        self.context.metrics.result_count(result)
    }

    /// Returns how many attempts another node has sent because this one could not.
    pub(crate) fn rerouted_count(&self) -> u64 {
        self.context.metrics.rerouted.get()
    }

    /// Returns the span export counters, if an OTLP collector is configured.
    #[cfg(feature = "otlp")]
    pub fn span_counts(&self) -> Option<[(&'static str, u64); 2]> {
        let spans = self.context.settings.spans.as_ref();
        spans.map(|spans| spans.counted())
    }

    /// Returns the histogram of delays between due time and attempt start, in seconds.
    pub fn lateness(&self) -> Histogram {
        self.context.metrics.lateness.clone()
    }

    /// Shuts down gracefully: starts no more attempts, joins the timer, waits up to `grace` for
    /// deliveries in flight to hand over their outcomes, then abandons the rest.
    ///
    /// Abandoned attempts have no outcome. The cluster dispatches them again once this node's
    /// dispatch lease (its time-limited right to start attempts) has expired.
    pub async fn stop(&self, grace: Duration) {
        let context = &self.context;
        context.lock().stopping = true;
        context
            .timer_monitor
            .get()
            .inspect(|monitor| monitor.finish());
        context.timer.wake();
        if let Some(thread) = take_handle(&context.timer_thread) {
            // A panic in the thread has already been reported.
            let _ = tokio::time::timeout(grace, tokio::task::spawn_blocking(move || thread.join()))
                .await;
        }
        if let Some(timer_task) = take_handle(&context.timer_task) {
            let _ = tokio::time::timeout(grace, timer_task).await;
        }
        context.deliveries.close();
        let _ = tokio::time::timeout(grace, context.deliveries.wait()).await;
        context.abandon.cancel();
        context.deliveries.wait().await;
        if let Some(reporter) = take_handle(&context.reporter) {
            let _ = reporter.await;
        }
        #[cfg(feature = "otlp")]
        if let Some(spans) = &context.settings.spans {
            spans.stop().await;
        }
    }
}

fn store_handle<T>(slot: &Mutex<Option<T>>, handle: T) {
    *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(handle);
}

fn take_handle<T>(slot: &Mutex<Option<T>>) -> Option<T> {
    slot.lock().unwrap_or_else(PoisonError::into_inner).take()
}
