//! Shares the state between the apply thread and readers, behind a briefly held mutex.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::model::Key;
use crate::state::apply::State;
use crate::state::queries::{ListScan, TaskFilter, TaskListPage};
use crate::state::store::StoreFault;

/// A shared handle to the state. One thread applies entries, and readers take the lock between
/// batches. The lock must not be held across a wait.
#[derive(Clone)]
pub struct SharedState(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    /// Number of threads waiting for the lock. The mutex is not fair, so they would starve if a
    /// long scan released and immediately retook it.
    waiting: AtomicUsize,
    /// Notified when the lock is released.
    released: Condvar,
}

/// Maximum time that a long scan yields the lock to other threads between two of its steps.
const MAX_YIELD: Duration = Duration::from_millis(5);

impl SharedState {
    pub fn new(state: State) -> SharedState {
        SharedState(Arc::new(Inner {
            state: Mutex::new(state),
            waiting: AtomicUsize::new(0),
            released: Condvar::new(),
        }))
    }

    /// Runs `f` under the lock. Keep `f` short, because it blocks the state machine.
    pub fn read<T>(&self, f: impl FnOnce(&State) -> T) -> T {
        self.with(|state| f(state))
    }

    /// Runs `f` with mutable access, to apply entries or to load or evict records. Only for callers
    /// that control the order of the log.
    pub fn write<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        self.with(f)
    }

    /// Lists one page of tasks after a key, releasing the lock between batches.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn list(
        &self,
        filter: &TaskFilter,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<TaskListPage, StoreFault> {
        let mut listing = ListScan::new(filter, after, limit);
        self.run_in_steps(|state| state.list_step(&mut listing))?;
        Ok(listing.into_page())
    }

    /// Calls `step` until it returns `true`, yielding the lock to waiting threads between calls.
    ///
    /// # Errors
    /// The first error that `step` returns.
    pub fn run_in_steps<E>(
        &self,
        mut step: impl FnMut(&mut State) -> Result<bool, E>,
    ) -> Result<(), E> {
        let mut state = self.lock();
        while !step(&mut state)? {
            let has_waiters = |_: &mut State| self.0.waiting.load(Ordering::Relaxed) > 0;
            let wait = self
                .0
                .released
                .wait_timeout_while(state, MAX_YIELD, has_waiters);
            state = wait.unwrap_or_else(PoisonError::into_inner).0;
        }
        drop(state);
        self.0.released.notify_one();
        Ok(())
    }

    fn with<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = f(&mut state);
        drop(state);
        self.0.released.notify_one();
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.waiting.fetch_add(1, Ordering::Relaxed);
        // A panic in the state machine ends the process. Until then, readers see the state as it
        // was left.
        let state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
        state
    }
}
