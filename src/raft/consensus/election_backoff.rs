//! Gives an election time to finish before the next one starts.
//!
//! A vote must be synced, which on a slow disk outlasts any fixed wait. So an election is under way
//! on a node for as long as it saves a vote, and the timed wait begins only afterwards. Meanwhile
//! the node neither campaigns nor grants a pre-vote, which also holds back a candidate with a faster
//! disk. The timed wait covers the network, and doubles while elections fail.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

use crate::raft::common::timing::TimingProfile;

/// The wait after a vote that no campaign has announced, as in a leadership transfer.
const DEFAULT_WAIT: Duration = Duration::from_millis(500);

/// Tracks whether an election is under way on this node.
#[derive(Default)]
pub(crate) struct ElectionBackoff(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    length: Option<Duration>,
    until: Option<Instant>,
    is_saving_vote: bool,
}

impl Inner {
    fn restart_wait(&mut self) {
        self.until = Some(Instant::now() + self.length.unwrap_or(DEFAULT_WAIT));
    }
}

impl ElectionBackoff {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a campaign by this node or another. Rival campaigns count as one election.
    pub(crate) fn record_campaign(&self, shortest: Duration) {
        if self.is_electing() {
            return;
        }
        let now = Instant::now();
        let mut inner = self.lock();
        let is_retry = inner.until.is_some_and(|until| now < until + shortest * 2);
        let previous = inner.length.filter(|_| is_retry).unwrap_or_default();
        let length = (previous * 2).clamp(shortest, TimingProfile::SLOWEST.election_lease());
        inner.length = Some(length);
        inner.until = Some(now + length);
    }

    /// Runs `save`, which makes a vote durable, and restarts the wait after it.
    pub(crate) async fn while_saving_vote<T>(&self, save: impl Future<Output = T>) -> T {
        self.lock().is_saving_vote = true;
        let result = save.await;
        let mut inner = self.lock();
        inner.is_saving_vote = false;
        inner.restart_wait();
        result
    }

    pub(crate) fn is_saving_vote(&self) -> bool {
        self.lock().is_saving_vote
    }

    pub(crate) fn is_electing(&self) -> bool {
        let inner = self.lock();
        inner.is_saving_vote || inner.until.is_some_and(|until| Instant::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SHORTEST: Duration = Duration::from_millis(300);

    /// Advances the clock to the end of the election, and returns the milliseconds that it took.
    async fn wait_out(backoff: &ElectionBackoff) -> u128 {
        let start = Instant::now();
        while backoff.is_electing() {
            advance(Duration::from_millis(100)).await;
        }
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn wait_doubles_while_elections_fail() {
        let backoff = ElectionBackoff::default();
        for expected in [300, 600, 1_200, 2_400, 3_000] {
            backoff.record_campaign(SHORTEST);
            backoff.record_campaign(SHORTEST); // A rival in the same election.
            assert_eq!(wait_out(&backoff).await, expected);
        }
        advance(Duration::from_secs(1)).await;
        backoff.record_campaign(SHORTEST);
        assert_eq!(wait_out(&backoff).await, 300, "a later failover");
    }

    #[tokio::test(start_paused = true)]
    async fn wait_starts_once_the_vote_is_saved() {
        let backoff = ElectionBackoff::default();
        backoff.record_campaign(SHORTEST);
        let slow_sync = async {
            advance(Duration::from_secs(20)).await;
            assert!(backoff.is_electing());
        };
        backoff.while_saving_vote(slow_sync).await;
        assert_eq!(wait_out(&backoff).await, 300);
    }
}
