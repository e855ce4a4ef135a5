//! The timer loop: holds attempts until they are due, accurate to about 0.1 ms.
//!
//! tokio's timers are a millisecond late, and more under load. This thread instead sleeps on a
//! condition variable until just before the next due time and then spins on the clock. It sleeps
//! for at most a second at a time, because the wall clock may jump.
//!
//! In single-threaded setups such as the simulator, the same loop runs as a tokio task.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use super::context::{ExecutorContext, LOOKUP_BATCH_SIZE};
use super::core::Core;
use super::flow::AttemptRef;
use crate::model::Time;
use crate::raft::BEAT_INTERVAL;

/// Maximum sleep, which bounds how late a wall-clock jump is noticed.
const SLEEP_MAX: Duration = BEAT_INTERVAL;
/// How long before the due time the thread wakes up to spin. Sleeps overshoot by 50 to 100 µs.
const SPIN_MARGIN: Duration = Duration::from_micros(150);
/// Maximum number of clock reads per spin, in case the clock stands still.
const MAX_SPINS: u32 = 4096;
/// Number of attempts reloaded from the state per batch.
const RELOAD_BATCH_SIZE: usize = 1024;
/// Number of iterations of a busy timer loop between two reloads. Each reload fetches a batch of
/// the attempts that did not fit into memory. Attempts in memory thus have priority, but the others
/// do not starve.
const RELOAD_EVERY: u32 = 8;

/// The next step of the timer loop.
enum TimerStep {
    DispatchDue(Vec<AttemptRef>),
    DispatchQueued,
    Spin(Time),
    Reload,
    Sleep(Duration),
    Stop,
}

impl ExecutorContext {
    /// Runs the timer loop on the current thread until the executor stops.
    pub fn run_timer_thread(self: Arc<Self>) {
        let mut busy = 0u32;
        loop {
            if let Some(monitor) = self.timer_monitor.get() {
                monitor.beat_on_thread();
            }
            busy = busy.wrapping_add(1);
            let mut core = self.lock();
            match self.next_step(&mut core) {
                TimerStep::Sleep(sleep) => {
                    busy = 0;
                    let slept = self.timer.thread.wait_timeout(core, sleep);
                    drop(slept.unwrap_or_else(PoisonError::into_inner));
                }
                TimerStep::Spin(at) => {
                    drop(core);
                    self.spin_until(at);
                }
                TimerStep::Stop => return,
                step => self.step(core, step, &mut busy),
            }
            if busy.is_multiple_of(RELOAD_EVERY) {
                self.reload_missing();
            }
        }
    }

    /// Runs the timer loop as a tokio task. A wake-up that arrives before the sleep is not lost.
    pub async fn run_timer_task(self: Arc<Self>) {
        let mut busy = 0u32;
        loop {
            if let Some(monitor) = self.timer_monitor.get() {
                monitor.beat().await;
            }
            busy = busy.wrapping_add(1);
            let sleep = {
                let mut core = self.lock();
                match self.next_step(&mut core) {
                    TimerStep::Sleep(sleep) => sleep,
                    TimerStep::Spin(_) => SPIN_MARGIN,
                    TimerStep::Stop => return,
                    step => {
                        self.step(core, step, &mut busy);
                        Duration::ZERO
                    }
                }
            };
            if !sleep.is_zero() {
                busy = 0;
                // Sleep until woken or until the time is up. Both are normal, so ignore the result.
                let _ = tokio::time::timeout(sleep, self.timer.task.notified()).await;
            }
            if busy.is_multiple_of(RELOAD_EVERY) {
                self.reload_missing();
            }
        }
    }

    fn step(self: &Arc<Self>, core: MutexGuard<'_, Core>, step: TimerStep, busy: &mut u32) {
        drop(core);
        match step {
            TimerStep::DispatchDue(due) => self.dispatch_due(due),
            TimerStep::DispatchQueued => {
                self.dispatch_queued();
                self.offload();
            }
            _ => *busy = 0,
        }
    }

    /// Chooses the timer loop's next step, under the executor's lock.
    fn next_step(&self, core: &mut Core) -> TimerStep {
        if core.stopping {
            return TimerStep::Stop;
        }
        let monotonic = self.clock.steady();
        if core.should_dispatch(monotonic) {
            return TimerStep::DispatchQueued;
        }
        let now_us = self.clock.wall_us();
        let due = core.pop_due(Time(now_us / 1000), LOOKUP_BATCH_SIZE);
        if !due.is_empty() {
            return TimerStep::DispatchDue(due);
        }
        if core.needs_reload() {
            return TimerStep::Reload;
        }
        let sleep = match core.next_at() {
            None => SLEEP_MAX,
            Some(at) => {
                let left = Duration::from_micros(at.0.saturating_mul(1000).saturating_sub(now_us));
                if left <= SPIN_MARGIN {
                    return TimerStep::Spin(at);
                }
                (left - SPIN_MARGIN).min(SLEEP_MAX)
            }
        };
        let gate_opens_in = core
            .flows
            .next_timer()
            .map(|at| at.saturating_sub(monotonic));
        TimerStep::Sleep(gate_opens_in.map_or(sleep, |opens_in| sleep.min(opens_in)))
    }

    /// Spins until the wall clock reaches `at`, yielding the CPU between reads.
    fn spin_until(&self, at: Time) {
        for _ in 0..MAX_SPINS {
            if self.clock.wall_us() >= at.0.saturating_mul(1000) {
                return;
            }
            std::thread::yield_now();
        }
    }

    /// Reloads from the state one batch of attempts that did not fit into memory, if there is
    /// capacity now.
    fn reload_missing(&self) {
        let mut core = self.lock();
        if !core.needs_reload() {
            return;
        }
        let Some((after, limit)) = core.start_reload(RELOAD_BATCH_SIZE) else {
            return;
        };
        drop(core);
        let batch = (self.source.open_after)(Some(after), limit);
        self.lock().finish_reload(&batch, limit);
    }
}
