//! Turns the death of an essential task or thread into a node fault.
//!
//! A node that has lost one of its loops still responds to heartbeats, so no other node would take
//! over its work. Every such loop is therefore wrapped in [`essential`], [`guarded`] or
//! [`guarded_blocking`]. Requests, connections and handlers are not: their panics affect only
//! themselves.
//!
//! The supervisor is task-local, and the wrappers pass it on. That reaches the tasks that openraft
//! spawns through a static function, and keeps several nodes in one process apart without a panic
//! hook. Outside a [`Supervisor::scope`], as in offline tools, the wrappers report nothing.

use futures::FutureExt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Receives the reason why a node cannot continue.
pub(crate) type FaultHandler = Arc<dyn Fn(String) + Send + Sync>;

tokio::task_local! {
    static CURRENT: Option<Arc<Supervisor>>;
}

/// Watches one node's async tasks and threads, and reports a fault if one dies.
pub(crate) struct Supervisor {
    handler: FaultHandler,
    /// Whether a fault has been reported. Tasks that die afterwards are not reported, because they
    /// die as a result of that fault.
    reported: AtomicBool,
    /// A token that is cancelled after a fault has been reported and the fault handler has
    /// returned.
    failed: CancellationToken,
    stopping: CancellationToken,
}

impl Supervisor {
    pub(crate) fn new(handler: FaultHandler) -> Arc<Supervisor> {
        Arc::new(Supervisor {
            handler,
            reported: AtomicBool::new(false),
            failed: CancellationToken::new(),
            stopping: CancellationToken::new(),
        })
    }

    /// Runs `start` under this supervisor, which then watches every task that `start` or its
    /// descendants wrap in [`essential`] or [`guarded`].
    pub(crate) async fn scope<F: Future>(self: &Arc<Self>, start: F) -> F::Output {
        CURRENT.scope(Some(self.clone()), start).await
    }

    /// Returns a guard to hold while the node runs. Dropping it marks the start of shutdown, after
    /// which an essential task that returns no longer counts as a fault.
    pub(crate) fn running(&self) -> DropGuard {
        self.stopping.clone().drop_guard()
    }

    /// Returns the handler for faults that the node detects itself.
    pub(crate) fn fault_handler(self: &Arc<Self>) -> FaultHandler {
        let supervisor = self.clone();
        Arc::new(move |reason| supervisor.fail(reason))
    }

    fn fail(&self, reason: String) {
        self.reported.store(true, Ordering::SeqCst);
        (self.handler)(reason);
        self.failed.cancel();
    }

    fn task_died(&self, reason: String) {
        if !self.reported.swap(true, Ordering::SeqCst) {
            self.fail(reason);
        }
    }
}

fn current() -> Option<Arc<Supervisor>> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Returns a token that is cancelled when the node has failed but its host process keeps running.
pub(crate) fn failure() -> CancellationToken {
    current().map_or_else(CancellationToken::new, |s| s.failed.child_token())
}

/// Wraps a task that must run until shutdown: the node fails if it panics or returns earlier.
pub(crate) fn essential(
    name: &'static str,
    task: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    let task = task.map(move |()| {
        if let Some(supervisor) = current().filter(|s| !s.stopping.is_cancelled()) {
            supervisor.task_died(format!("{name} ended unexpectedly"));
        }
    });
    guarded(name, task)
}

/// Wraps a task that may finish: the node fails if it panics.
pub(crate) fn guarded<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    let task = AssertUnwindSafe(Box::pin(task)).catch_unwind();
    CURRENT.scope(
        current(),
        task.map(move |result| report_panic(name, result)),
    )
}

/// Wraps the body of a thread or a blocking job: the node fails if it panics.
pub(crate) fn guarded_blocking<T>(
    name: &'static str,
    work: impl FnOnce() -> T,
) -> impl FnOnce() -> T {
    let supervisor = current();
    let work = move || report_panic(name, catch_unwind(AssertUnwindSafe(work)));
    move || CURRENT.sync_scope(supervisor, work)
}

/// Reports a panic to the supervisor and resumes it, so that joining the task still observes the
/// panic.
fn report_panic<T>(name: &str, result: std::thread::Result<T>) -> T {
    result.unwrap_or_else(|panic| {
        if let Some(supervisor) = current() {
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
            supervisor.task_died(format!(
                "{name} panicked: {}",
                message.unwrap_or("no message")
            ));
        }
        resume_unwind(panic)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, channel};

    fn supervisor() -> (Arc<Supervisor>, Receiver<String>) {
        let (sender, faults) = channel();
        (
            Supervisor::new(Arc::new(move |reason| sender.send(reason).unwrap())),
            faults,
        )
    }

    #[tokio::test]
    async fn reports_only_the_first_essential_task_that_returns() {
        let (supervisor, faults) = supervisor();
        let tasks = async {
            guarded("job", async {}).await;
            assert!(!failure().is_cancelled());
            essential("first", async {}).await;
            essential("second", async {}).await;
            assert!(failure().is_cancelled());
        };
        supervisor.scope(tasks).await;
        assert_eq!(
            faults.try_iter().collect::<Vec<_>>(),
            ["first ended unexpectedly"]
        );
    }

    #[tokio::test]
    async fn tasks_may_return_during_shutdown() {
        let (supervisor, faults) = supervisor();
        drop(supervisor.running());
        supervisor
            .scope(async { essential("loop", async {}).await })
            .await;
        assert!(faults.try_recv().is_err());
    }

    #[tokio::test]
    async fn reports_the_panic_of_a_thread_started_by_a_task() {
        let (supervisor, faults) = supervisor();
        let parent = async {
            let thread = std::thread::spawn(guarded_blocking("writer", || panic!("boom")));
            assert!(thread.join().is_err());
        };
        let start = async { tokio::spawn(guarded("parent", parent)).await };
        supervisor.scope(start).await.unwrap();
        assert_eq!(faults.try_recv().unwrap(), "writer panicked: boom");
    }
}
