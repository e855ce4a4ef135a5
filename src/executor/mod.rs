//! The executor: turns "triggered" into an HTTP call or that of a handler, and its end into an event.
//!
//! The fold hands over its changes; those that name this node as owner become attempts here.
//!
//! ```text
//! changed ─► hold (until the wall clock ≥ at) ─► look up, queue per flow ─► begin ─► call ─► outcome
//!             a thread of its own, a heap          places, breaker, turns     test-and-set
//! ```
//!
//! What it promises:
//!
//! * **Never early.** An attempt begins only while `clock.wall() ≥ at`, read again at the last
//!   moment. Waiting is on a monotonic clock in sleeps of at most a second, so that a wall clock
//!   that jumps neither fires the future nor freezes the present.
//! * **Begun or withdrawn, never both.** Beginning and withdrawing are decided under one lock
//!   (`core.rs`); what was withdrawn stays so until the log tells.
//! * **Only under the lease.** An owner that has not heard of a leader for `lease` starts nothing;
//!   what is due waits, and goes on when the lease is renewed unless the log closed it by then.
//! * **Nothing is lost.** Memory holds references, and no more than `held_max` of them; what does
//!   not fit is read again from the state, in order of due instants.
//! * **A slow or failing target delays itself only, a hot application itself.** Each application
//!   has a queue for each of its targets; targets have places and a breaker; permits are handed
//!   out in turns (`flows.rs`).
//! * **Bounded to the end.** A call keeps its permit until the channel of outcomes took its
//!   event: when the log is slow, fewer calls are started.
//!
//! Another node may carry an attempt out for its owner (`core/placement.rs`, `away.rs`); the owner begins
//! it, under its lease and its fence, and reports what came of it.
//!
//! From below: `client.rs` makes requests, `flows.rs` has the queues, `core.rs` decides under the one
//! lock, `inner.rs` has what all the others share. `run.rs` sees an attempt through, `dispatch.rs` says
//! which one is next and who carries it out, `hold.rs` waits. Each knows only what is below it, but for
//! one thing: an attempt that ends hands its permit on.
//!
//! Delivery is at least once. The pause between `begin` and the first byte on the wire cannot be
//! closed from here; the fence that goes with each request lets the receiver close it.

mod away;
mod broadcast;
mod call;
mod client;
mod core;
mod deliver;
mod dispatch;
mod flows;
mod guests;
mod handlers;
mod hold;
mod inner;
mod look_up;
mod metrics;
mod report;
mod rim;
mod run;
pub mod signing;
#[cfg(feature = "otlp")]
pub mod spans;
#[cfg(test)]
mod tests;
mod verdict;

use prometheus_client::metrics::histogram::Histogram;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::model::{Clock, Event, Fence, NodeId, Placement, Seq, Time};
use crate::state::Open;
use crate::supervisor::{essential, guarded_blocking};

pub(crate) use client::{Connector, Trust};
pub use client::{Guard, HttpDelivery, Proxy, Rule};
pub use deliver::{Call, Delivered, Delivery, Failure, FailureKind};
pub use flows::{BreakerSettings, BreakerState, TargetView};
pub use handlers::{FromArgument, HandlerError, Handlers, Invocation, RegisterError, Reply};
pub use inner::Others;
pub use look_up::target_of;
pub use metrics::AttemptResult;

use inner::Inner;
use signing::Keyring;

/// Who waits for due instants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Hold {
    /// A thread of its own: to a tenth of a millisecond.
    #[default]
    Thread,
    /// A task of the runtime: as fine as its timers.
    Task,
}

/// The executor's part of a node's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    pub node: NodeId,
    /// Concurrent calls to one target (scheme, host and port).
    pub per_target: usize,
    /// Concurrent calls in all.
    pub total: usize,
    /// Bytes of the tasks that are being called at once.
    pub bytes: usize,
    pub breaker: BreakerSettings,
    /// References to attempts kept in memory; the rest is read again when there is room.
    pub held_max: usize,
    /// How long after the last contact with a leader attempts may begin.
    pub lease: Duration,
    /// The `user-agent` of callbacks that do not bring their own.
    pub user_agent: String,
    pub guard: Guard,
    /// What calls go through, where they may not go out by themselves.
    pub proxy: Option<Proxy>,
    /// Authorities that https receivers are trusted by, beside the public ones and the system's.
    pub ca_file: Option<PathBuf>,
    /// The keys that calls are signed with.
    pub keyring: Arc<Keyring>,
    /// Who is told of attempts.
    #[cfg(feature = "otlp")]
    pub spans: Option<Arc<spans::Spans>>,
    /// What the embedding program does by name.
    pub handlers: Handlers,
    /// Where attempts are carried out whose task says nothing.
    pub placement: Placement,
    /// A node with this load (0…1) gives work away, if another has less to do.
    pub placement_threshold: f64,
    /// Who waits for due instants.
    pub hold: Hold,
}

impl Settings {
    /// The defaults for one node: 256 calls a target, 4,096 and 256 MiB in all, 262,144 references.
    pub fn new(node: NodeId, guard: Guard) -> Settings {
        Settings {
            node,
            per_target: 256,
            total: 4096,
            bytes: 256 << 20,
            breaker: BreakerSettings::default(),
            held_max: 1 << 18,
            lease: Duration::from_millis(1500),
            user_agent: concat!("horolog/", env!("CARGO_PKG_VERSION")).into(),
            guard,
            proxy: None,
            ca_file: None,
            keyring: Arc::default(),
            #[cfg(feature = "otlp")]
            spans: None,
            handlers: Handlers::default(),
            placement: Placement::Owner,
            placement_threshold: 0.8,
            hold: Hold::default(),
        }
    }
}

/// An attempt's name.
type Id = (Seq, Fence);

/// Looks attempts up under one short lock of the state; `None` for one that is not current.
pub type LookUp = Box<dyn Fn(&[(Seq, Fence)]) -> Vec<Option<crate::state::Dispatch>> + Send + Sync>;

/// This node's open attempts after a place, in (at, seq) order, no more than so many.
pub type OpenAfter = Box<dyn Fn(Option<(Time, Seq)>, usize) -> Vec<Open> + Send + Sync>;

/// The executor's view of the state. It is never called while the executor holds its own lock,
/// because the fold calls `changed` while it may hold the state's.
pub struct Source {
    pub dispatch: LookUp,
    pub open_after: OpenAfter,
}

/// A handle; clones share one executor. Replication tells it and asks it by [`Rim`](crate::raft::Rim).
#[derive(Clone)]
pub struct Executor {
    inner: Arc<Inner>,
}

impl Executor {
    /// Starts the holding thread and the tasks that report. Call it inside a tokio runtime; the
    /// calls run there too. Nothing begins before the first lease.
    pub fn start(
        settings: Settings,
        clock: Arc<dyn Clock>,
        source: Source,
        delivery: Arc<dyn Delivery>,
        outcomes: tokio::sync::mpsc::Sender<Event>,
    ) -> Executor {
        let inner = Arc::new(Inner::new(settings, clock, source, delivery, outcomes));
        let holds = inner.clone();
        match inner.settings.hold {
            Hold::Thread => {
                #[allow(clippy::expect_used)] // A node that cannot have one thread cannot run.
                let thread = std::thread::Builder::new()
                    .name("horolog-hold".into())
                    .spawn(guarded_blocking("the executor", move || holds.hold()))
                    .expect("the holding thread starts");
                keep(&inner.thread, thread);
            }
            Hold::Task => keep(
                &inner.holder,
                inner
                    .runtime
                    .spawn(essential("the executor", holds.hold_as_task())),
            ),
        }
        let reports = inner.clone();
        let reporter = inner
            .runtime
            .spawn(essential("the attempt reporter", async move {
                tokio::select! {
                    () = reports.abandon.cancelled() => {}
                    () = reports.report() => {}
                    () = reports.sweep() => {}
                }
            }));
        keep(&inner.reporter, reporter);
        Executor { inner }
    }

    /// Tells of the other nodes; before that everything is carried out here.
    pub fn meet(&self, others: Arc<dyn Others>) {
        // Set once, when the node has become a member.
        let _ = self.inner.others.set(others);
    }

    /// Calls that hold a permit: under way, or waiting for their outcome to be taken.
    pub fn in_flight(&self) -> usize {
        self.inner.lock().targets.in_flight()
    }

    /// The targets that this node calls, or has called lately.
    pub fn targets(&self) -> Vec<TargetView> {
        let steady = self.inner.clock.steady();
        self.inner.lock().targets.view(steady)
    }

    /// How many attempts came to this since the start.
    pub fn counted(&self, result: AttemptResult) -> u64 {
        self.inner.metrics.counted(result)
    }

    /// What became of the spans of attempts, if there is a collector.
    #[cfg(feature = "otlp")]
    pub fn spans(&self) -> Option<[(&'static str, u64); 2]> {
        let spans = self.inner.settings.spans.as_ref();
        spans.map(|spans| spans.counted())
    }

    /// How long after their due instants attempts began, in seconds.
    pub fn lateness(&self) -> Histogram {
        self.inner.metrics.lateness.clone()
    }

    /// Starts nothing more, waits up to `grace` for what is in flight and for its outcomes to be
    /// taken, gives up what is left, and joins the thread. What was given up has no outcome; the
    /// log hands it out again when this node's lease has run out.
    pub async fn stop(&self, grace: Duration) {
        let inner = &self.inner;
        inner.lock().stopping = true;
        inner.due.ring();
        if let Some(thread) = taken(&inner.thread) {
            // A panic of the thread has been reported where it happened.
            let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        }
        if let Some(holder) = taken(&inner.holder) {
            let _ = holder.await;
        }
        inner.calls.close();
        let _ = tokio::time::timeout(grace, inner.calls.wait()).await;
        inner.abandon.cancel();
        inner.calls.wait().await;
        if let Some(reporter) = taken(&inner.reporter) {
            let _ = reporter.await;
        }
        #[cfg(feature = "otlp")]
        if let Some(spans) = &inner.settings.spans {
            spans.stop().await;
        }
    }
}

fn keep<T>(place: &Mutex<Option<T>>, handle: T) {
    *place.lock().unwrap_or_else(PoisonError::into_inner) = Some(handle);
}

fn taken<T>(place: &Mutex<Option<T>>) -> Option<T> {
    place.lock().unwrap_or_else(PoisonError::into_inner).take()
}
