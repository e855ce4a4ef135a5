//! Token-bucket rate limits on leasing tasks, for a whole queue and for each fairness key within
//! it.
//!
//! A bucket holds 100 ms worth of tokens, and at least one, so no second exceeds the rate by much.
//! A new bucket starts with one token, because a node that takes over a queue does not know how
//! many tasks the previous owner has just leased.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::Rate;
use crate::state::FairnessGroup;

/// Identifies a rate limit's token bucket: the queue's name, plus an (application, fairness key)
/// pair if the limit applies to that pair rather than to the whole queue.
type BucketKey = (Arc<str>, Option<FairnessGroup>);

/// A token bucket that has been unused for this long has refilled completely, so it can be dropped
/// from memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(7_200);
/// Idle buckets are evicted when there are more buckets than this, and more than twice as many as
/// the last eviction left.
const SWEEP_THRESHOLD: usize = 4_096;

struct TokenBucket {
    tokens: f64,
    refilled_at: Duration,
}

#[derive(Default)]
pub(super) struct QueueRateLimiter {
    buckets: HashMap<BucketKey, TokenBucket>,
    sweep_at: usize,
}

fn per_second(rate: Rate) -> f64 {
    f64::from(rate.count) / rate.per.std().as_secs_f64()
}

impl QueueRateLimiter {
    /// Refills the bucket. Returns the available tokens and the time until the next one.
    pub fn available(&mut self, key: &BucketKey, rate: Rate, now: Duration) -> (usize, Duration) {
        let refill_rate = per_second(rate);
        let capacity = (refill_rate / 10.0).max(1.0);
        let bucket = self.buckets.entry(key.clone()).or_insert(TokenBucket {
            tokens: 1.0,
            refilled_at: now,
        });
        let since = now.saturating_sub(bucket.refilled_at).as_secs_f64();
        bucket.tokens = (bucket.tokens + since * refill_rate).min(capacity);
        bucket.refilled_at = now;
        let next_token_secs = (bucket.tokens.floor() + 1.0 - bucket.tokens) / refill_rate;
        (
            bucket.tokens as usize,
            Duration::from_secs_f64(next_token_secs),
        )
    }

    /// Consumes `count` tokens.
    pub fn consume(&mut self, key: &BucketKey, count: usize) {
        if let Some(bucket) = self.buckets.get_mut(key) {
            bucket.tokens -= count as f64;
        }
    }

    /// Evicts idle buckets if there are many.
    pub fn sweep(&mut self, now: Duration) {
        if self.buckets.len() > self.sweep_at.max(SWEEP_THRESHOLD) {
            let is_recent =
                |bucket: &TokenBucket| now.saturating_sub(bucket.refilled_at) < IDLE_TIMEOUT;
            self.buckets.retain(|_, bucket| is_recent(bucket));
            self.sweep_at = self.buckets.len() * 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_exceeds_rate_by_at_most_a_tenth() {
        let mut limiter = QueueRateLimiter::default();
        let key = ("mail".into(), None);
        let rate: Rate = "500/s".parse().unwrap();
        let mut taken = Vec::new();
        for ms in 0..5_000u64 {
            let (left, _) = limiter.available(&key, rate, Duration::from_millis(ms));
            limiter.consume(&key, left);
            taken.push(left);
        }
        let worst = taken
            .windows(1_000)
            .map(|second| second.iter().sum::<usize>());
        let worst = worst.max().unwrap();
        let sum = taken.iter().sum::<usize>();
        assert!(worst <= 550, "{worst} in a second");
        assert!((2_450..=2_551).contains(&sum), "{sum} in five");
    }

    #[test]
    fn reports_time_until_next_token() {
        let mut limiter = QueueRateLimiter::default();
        let key = ("mail".into(), None);
        let rate: Rate = "6/m".parse().unwrap();
        assert_eq!(limiter.available(&key, rate, Duration::ZERO).0, 1);
        limiter.consume(&key, 1);
        let (left, after) = limiter.available(&key, rate, Duration::from_secs(4));
        assert_eq!(left, 0);
        assert!((5.9..6.1).contains(&after.as_secs_f64()), "{after:?}");
        assert_eq!(limiter.available(&key, rate, Duration::from_secs(11)).0, 1);
    }
}
