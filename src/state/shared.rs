//! Shares the state between the apply thread and readers, behind a briefly held mutex.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::model::{Key, Seq};
use crate::state::apply::State;
use crate::state::preload::RecordName;
use crate::state::query::{ListScan, TaskFilter, TaskListPage};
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
    long_wait: LongWait,
}

/// Runs a closure that may block for a long time.
type LongWait = fn(&mut dyn FnMut());

/// A wait for the lock that lasts longer than this continues inside the [`LongWait`] function.
const SHORT_WAIT: Duration = Duration::from_millis(20);

/// A scan that needs more steps than this continues inside the [`LongWait`] function. Otherwise a
/// few scans at once would occupy all threads of the async runtime.
const SHORT_SCAN_STEPS: usize = 8;

/// Maximum time that a long scan yields the lock to other threads between two of its steps.
const MAX_YIELD: Duration = Duration::from_millis(5);

impl SharedState {
    pub fn new(state: State) -> SharedState {
        SharedState::with_long_wait(state, |wait| wait())
    }

    /// Like [`SharedState::new`], but passes long scans and long waits for the lock to `long_wait`,
    /// which can first move the thread's other work elsewhere.
    pub(crate) fn with_long_wait(state: State, long_wait: LongWait) -> SharedState {
        SharedState(Arc::new(Inner {
            state: Mutex::new(state),
            waiting: AtomicUsize::new(0),
            released: Condvar::new(),
            long_wait,
        }))
    }

    /// Runs `f` under the lock. Keep `f` short, because it blocks the state machine.
    pub fn read<T>(&self, f: impl FnOnce(&State) -> T) -> T {
        self.with(|state| f(state))
    }

    /// Like [`SharedState::read`], for an `f` that looks at the tasks `seqs`. Those that are not in
    /// memory are read first, on this thread but without the lock.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub(crate) fn read_records<T>(
        &self,
        seqs: impl Iterator<Item = Seq> + Clone,
        f: impl Fn(&State) -> T,
    ) -> Result<T, StoreFault> {
        let first_try = self.read(|state| {
            let names = seqs.clone().map(RecordName::Seq);
            let missing: Vec<RecordName> = names.filter(|name| state.is_missing(name)).collect();
            if missing.is_empty() {
                ControlFlow::Break(f(state))
            } else {
                ControlFlow::Continue(state.begin_preload(missing))
            }
        });
        let records = match first_try {
            ControlFlow::Break(result) => return Ok(result),
            ControlFlow::Continue(preload) => preload.read(|_| true)?,
        };
        Ok(self.write(|state| {
            state.finish_preload(records);
            let result = f(state);
            // If there is room, the records stay for the outcomes of their attempts.
            if state.preload_room() == 0 {
                seqs.for_each(|seq| drop(state.table.preloaded.take(seq)));
            }
            result
        }))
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
        let mut is_done = self.run_steps(SHORT_SCAN_STEPS, &mut step);
        if matches!(is_done, Ok(false)) {
            (self.0.long_wait)(&mut || is_done = self.run_steps(usize::MAX, &mut step));
        }
        is_done.map(drop)
    }

    /// Calls `step` up to `max` times, and returns whether it has returned `true`.
    fn run_steps<E>(
        &self,
        max: usize,
        mut step: impl FnMut(&mut State) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let mut state = self.lock();
        let mut is_done = false;
        for _ in 0..max {
            is_done = step(&mut state)?;
            if is_done {
                break;
            }
            let has_waiters = |_: &mut State| self.0.waiting.load(Ordering::Relaxed) > 0;
            (self.0.released).wait_while_for(&mut state, has_waiters, MAX_YIELD);
        }
        drop(state);
        self.0.released.notify_one();
        Ok(is_done)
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
        let mut state = self.0.state.try_lock_for(SHORT_WAIT);
        if state.is_none() {
            (self.0.long_wait)(&mut || state = Some(self.0.state.lock()));
        }
        let state = state.unwrap_or_else(|| self.0.state.lock());
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::MemoryStore;
    use std::cell::Cell;

    thread_local! {
        static IS_IN_LONG_WAIT: Cell<bool> = const { Cell::new(false) };
    }

    #[test]
    fn only_a_long_scan_continues_in_the_long_wait() {
        let state = State::new(Box::new(MemoryStore::default()));
        let state = SharedState::with_long_wait(state, |wait| {
            IS_IN_LONG_WAIT.set(true);
            wait();
            IS_IN_LONG_WAIT.set(false);
        });
        // Returns for each step whether it ran in the long wait.
        let scan = |steps: usize| {
            let mut ran = Vec::new();
            let result = state.run_in_steps(|_| {
                ran.push(IS_IN_LONG_WAIT.get());
                Ok::<bool, StoreFault>(ran.len() == steps)
            });
            result.unwrap();
            ran
        };
        assert_eq!(scan(SHORT_SCAN_STEPS), [false; SHORT_SCAN_STEPS]);
        assert_eq!(scan(SHORT_SCAN_STEPS + 2)[SHORT_SCAN_STEPS..], [true; 2]);

        let fail_late = |_: &mut State| {
            if IS_IN_LONG_WAIT.get() {
                Err(())
            } else {
                Ok(false)
            }
        };
        assert_eq!(state.run_in_steps(fail_late), Err(()));
    }
}
