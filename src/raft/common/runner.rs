//! Runs blocking work off the async runtime, so that applying entries and serving requests do not
//! wait for the disk. The simulator replaces the runner.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

use crate::supervisor::guarded_blocking;

/// Executes work that may block.
pub trait BlockingRunner: Send + Sync + 'static {
    /// Starts `work` in the background. `label` describes it in error messages.
    fn run(&self, label: &'static str, work: Box<dyn FnOnce() + Send>);
}

/// A runner backed by tokio's blocking thread pool.
pub struct TokioRunner;

impl BlockingRunner for TokioRunner {
    fn run(&self, label: &'static str, work: Box<dyn FnOnce() + Send>) {
        drop(tokio::task::spawn_blocking(guarded_blocking(label, work)));
    }
}

/// The work panicked, or the runtime is shutting down.
#[derive(Debug, thiserror::Error)]
#[error("{0} did not finish")]
pub(crate) struct WorkAborted(&'static str);

/// Runs `work` on the runner and waits for its result. The work continues if the future is dropped.
pub(crate) async fn blocking<T: Send + 'static>(
    runner: &dyn BlockingRunner,
    label: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, WorkAborted> {
    let (tx, rx) = oneshot::channel();
    let work = move || {
        // Ignore a send error: the caller may have been cancelled.
        let _ = tx.send(work());
    };
    runner.run(label, Box::new(work));
    rx.await.map_err(|_| WorkAborted(label))
}

/// Runs `work` on this thread. If that is a runtime worker, another thread takes over its other tasks
/// first, so that heartbeats do not wait for `work`.
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if tokio::task::try_id().is_some() && Handle::try_current().is_ok_and(has_workers) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}
