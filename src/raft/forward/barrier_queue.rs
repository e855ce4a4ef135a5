//! Lets concurrent requests share one read barrier.
//!
//! Safety argument. A barrier covers the writes that were acknowledged before it asks for its read
//! index. It takes its waiters from the queue before it asks, so it covers every write that was
//! acknowledged before any of them arrived. A request that arrives later waits for the next barrier.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::oneshot;

use crate::bugs::{self, Bug};

/// How long a barrier collects waiters while the previous one asks for its read index. This bounds
/// the delay that a distant or silent leader adds.
const COLLECT_MAX: Duration = Duration::from_millis(10);

/// The requests that wait for a barrier with the result `T`.
pub(super) struct BarrierQueue<T> {
    waiters: Mutex<Vec<oneshot::Sender<T>>>,
    /// Held while a barrier asks for its read index.
    asking: tokio::sync::Mutex<()>,
}

impl<T: Copy> BarrierQueue<T> {
    pub fn new() -> BarrierQueue<T> {
        BarrierQueue {
            waiters: Mutex::default(),
            asking: tokio::sync::Mutex::default(),
        }
    }

    /// Waits for the next barrier. The first waiter calls `start`, which must spawn a task that runs
    /// [`BarrierQueue::serve`] to its end: the others depend on it, even if this request is dropped.
    pub fn join(&self, start: impl FnOnce()) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let mut waiters = self.waiters.lock();
        waiters.push(sender);
        let is_first = waiters.len() == 1;
        drop(waiters);
        if is_first {
            start();
        }
        receiver
    }

    /// Runs one barrier: asks for the `read_index`, and tells the waiters the result of `catch_up`.
    pub async fn serve<CatchUp: Future<Output = T>>(
        &self,
        read_index: impl Future<Output = u64>,
        catch_up: impl FnOnce(u64) -> CatchUp,
    ) {
        let asking = tokio::time::timeout(COLLECT_MAX, self.asking.lock()).await;
        // Let the requests join that have arrived but not run yet.
        tokio::task::yield_now().await;
        let take_waiters = || std::mem::take(&mut *self.waiters.lock());
        let waiters = (!bugs::on(Bug::BarrierJoinedLate)).then(take_waiters);
        let index = read_index.await;
        let waiters = waiters.unwrap_or_else(take_waiters);
        drop(asking);
        let result = catch_up(index).await;
        for waiter in waiters {
            // The request may have been dropped.
            let _ = waiter.send(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::sync::mpsc;
    use tokio::time::Instant;

    /// A queue whose barriers each ask the test for their read index, and return it.
    struct Barriers {
        queue: Arc<BarrierQueue<u64>>,
        ask: mpsc::UnboundedSender<oneshot::Sender<u64>>,
        asked: mpsc::UnboundedReceiver<oneshot::Sender<u64>>,
    }

    impl Barriers {
        fn new() -> Barriers {
            let (ask, asked) = mpsc::unbounded_channel();
            let queue = Arc::new(BarrierQueue::new());
            Barriers { queue, ask, asked }
        }

        fn join(&self) -> oneshot::Receiver<u64> {
            let queue = self.queue.clone();
            let ask = self.ask.clone();
            let read_index = async move {
                let (reply, index) = oneshot::channel();
                ask.send(reply).unwrap();
                index.await.unwrap()
            };
            let serve = async move { queue.serve(read_index, std::future::ready).await };
            self.queue.join(|| drop(tokio::spawn(serve)))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_share_a_barrier_that_starts_after_they_arrive() {
        let mut barriers = Barriers::new();
        let early = [barriers.join(), barriers.join()];
        let first = barriers.asked.recv().await.unwrap();
        drop(barriers.join());
        let late = [barriers.join(), barriers.join()];
        first.send(1).unwrap();
        for request in early {
            assert_eq!(request.await, Ok(1));
        }
        let second = tokio::time::timeout(COLLECT_MAX / 2, barriers.asked.recv()).await;
        let second = second.expect("I-31: late requests need a barrier of their own");
        second.unwrap().send(2).unwrap();
        for request in late {
            assert_eq!(request.await, Ok(2));
        }
        assert!(barriers.asked.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn silent_leader_does_not_hold_up_later_barriers() {
        let mut barriers = Barriers::new();
        let _stuck = barriers.join();
        let _unanswered = barriers.asked.recv().await.unwrap();
        let started = Instant::now();
        let request = barriers.join();
        let second = tokio::time::timeout(2 * COLLECT_MAX, barriers.asked.recv()).await;
        second.unwrap().unwrap().send(2).unwrap();
        assert_eq!(request.await, Ok(2));
        assert_eq!(started.elapsed(), COLLECT_MAX);
    }
}
