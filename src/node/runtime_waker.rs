//! Keeps a node's sockets and timers working while one task holds its thread for long.
//!
//! Only an idle tokio worker polls for I/O and timers. If that worker picks up a slow task, such as a
//! request that waits for the disk, no other worker wakes to replace it
//! (<https://github.com/tokio-rs/tokio/issues/4730>). The node would then miss its heartbeats, and
//! lose its shards or its leadership. Spawning a task from outside wakes a worker, which takes over
//! the polling when it goes idle again.

use std::convert::Infallible;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tokio::runtime::Handle;

/// Half the shortest heartbeat interval.
const WAKE_INTERVAL: Duration = Duration::from_millis(25);

/// A thread that regularly wakes one of the runtime's workers, until this value is dropped.
pub(super) struct RuntimeWaker {
    _stop: mpsc::Sender<Infallible>,
}

impl RuntimeWaker {
    pub(super) fn start(runtime: Handle) -> io::Result<RuntimeWaker> {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::Builder::new().name("runtime-waker".into());
        thread.spawn(move || {
            while stopped.recv_timeout(WAKE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                runtime.spawn(async {});
            }
        })?;
        Ok(RuntimeWaker { _stop: stop })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep_until};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn timers_fire_while_a_task_blocks_its_worker() {
        let _waker = RuntimeWaker::start(Handle::current()).unwrap();
        let (fired, has_fired) = mpsc::channel();
        let start = Instant::now();
        tokio::spawn(async move {
            sleep_until(start + Duration::from_millis(400)).await;
            fired.send(())
        });
        let blocking = tokio::spawn(async move {
            // The worker that polls the timers resumes this task.
            sleep_until(start + Duration::from_millis(200)).await;
            has_fired.recv_timeout(Duration::from_secs(60))
        });
        assert_eq!(blocking.await.unwrap(), Ok(()));
    }
}
