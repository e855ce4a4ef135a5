//! The lock around the log's in-memory state, and the condition variables between callers and the
//! writer.

use std::sync::{Condvar, Mutex, MutexGuard, OnceLock};

use super::state::LogState;

/// State shared between the log's callers and its writer.
pub(crate) struct SharedLogState {
    state: Mutex<LogState>,
    work_available: Condvar,
    /// Called when there is something new to write. Used instead of waking a thread when the caller
    /// drives the writer itself, as simulations do.
    pub(crate) work_callback: OnceLock<WorkCallback>,
    pub(crate) queue_space_available: Condvar,
}

/// A callback that signals pending writes. Used when the log has no writer thread and its user runs
/// the writer.
type WorkCallback = Box<dyn Fn() + Send + Sync>;

impl SharedLogState {
    pub(crate) fn new(state: LogState) -> SharedLogState {
        SharedLogState {
            state: Mutex::new(state),
            work_available: Condvar::new(),
            work_callback: OnceLock::new(),
            queue_space_available: Condvar::new(),
        }
    }

    /// Locks the state, ignoring poisoning. Every critical section leaves the state consistent, so
    /// it stays usable after a panic.
    pub(crate) fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state
            .lock()
            .unwrap_or_else(|poison| poison.into_inner())
    }

    /// Wakes the writer, because there is new work or the log is closing.
    pub(crate) fn wake_writer(&self) {
        // Waking one waiter is enough, because there is only one writer.
        self.work_available.notify_one();
        if let Some(work_callback) = self.work_callback.get() {
            work_callback();
        }
    }

    pub(crate) fn wait_for_work(&self) {
        let state = self.lock();
        let idle = |state: &mut LogState| state.queue.is_empty() && !state.closing;
        drop(self.work_available.wait_while(state, idle));
    }
}
