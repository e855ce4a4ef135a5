//! A high-resolution timer for sending requests at a fixed rate. Tokio's 1 ms resolution is too
//! coarse at thousands of requests per second.

use std::io;
use std::time::Duration;
use tokio::time::Instant;

#[cfg(target_os = "linux")]
pub use linux::Pacer;
#[cfg(not(target_os = "linux"))]
pub use portable::Pacer;

#[cfg(target_os = "linux")]
mod linux {
    use super::*;
    use rustix::fd::OwnedFd;
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::unix::AsyncFd;

    /// A timer backed by `timerfd`.
    pub struct Pacer {
        timer: AsyncFd<OwnedFd>,
    }

    impl Pacer {
        pub fn new() -> io::Result<Pacer> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
            // `AsyncFd::new` is deprecated because other code could close the descriptor, but this
            // one is not shared.
            #[allow(deprecated)]
            let timer = AsyncFd::new(timer)?;
            Ok(Pacer { timer })
        }

        /// Sleeps until `at`. Returns immediately if that time has passed.
        pub async fn until(&self, at: Instant) -> io::Result<()> {
            loop {
                let remaining = at.saturating_duration_since(Instant::now());
                if remaining.is_zero() {
                    return Ok(());
                }
                timerfd_settime(
                    self.timer.get_ref(),
                    TimerfdTimerFlags::empty(),
                    &one_shot(remaining),
                )?;
                let mut ready = self.timer.readable().await?;
                // Reading resets the timer's readiness; the expiration count is not needed.
                let _ = rustix::io::read(self.timer.get_ref(), &mut [0; 8]);
                ready.clear_ready();
            }
        }
    }

    fn one_shot(remaining: Duration) -> Itimerspec {
        let zero = Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        Itimerspec {
            it_interval: zero,
            it_value: Timespec {
                tv_sec: remaining.as_secs() as i64,
                tv_nsec: remaining.subsec_nanos().into(),
            },
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod portable {
    use super::*;

    /// Fallback on Tokio's timer, with 1 ms resolution.
    pub struct Pacer;

    impl Pacer {
        pub fn new() -> io::Result<Pacer> {
            Ok(Pacer)
        }

        /// Sleeps until `at`. Returns immediately if that time has passed.
        pub async fn until(&self, at: Instant) -> io::Result<()> {
            tokio::time::sleep_until(at).await;
            Ok(())
        }
    }
}

/// Returns the planned offset of event `n` from the first event, at `rate` events per second.
pub fn offset(n: u64, rate: f64) -> Duration {
    Duration::from_secs_f64(n as f64 / rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pacer_never_wakes_early() {
        let pacer = Pacer::new().unwrap();
        for micros in [0, 50, 700, 3_000] {
            let at = Instant::now() + Duration::from_micros(micros);
            pacer.until(at).await.unwrap();
            assert!(Instant::now() >= at);
        }
    }

    #[test]
    fn events_are_evenly_spread() {
        assert_eq!(offset(0, 2_000.0), Duration::ZERO);
        assert_eq!(offset(3, 2_000.0), Duration::from_micros(1_500));
    }
}
