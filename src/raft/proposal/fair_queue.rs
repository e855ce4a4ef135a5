//! Fair queueing of submits: deficit round robin over applications, with a bounded share of the
//! queue and an optional rate limit for each.
//!
//! An application's share may not exceed the queue's remaining free space (the "dynamic threshold"
//! policy for shared buffers). So one application alone can fill half of the queue. Several that
//! flood it get equal shares and still leave room for newcomers. Deficits are counted in bytes,
//! because log entries are limited by size.
//!
//! The queue performs no I/O; callers pass in the monotonic time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::model::Span;

/// Bytes that an application may dequeue per round.
const QUANTUM: usize = 32 << 10;
/// Maximum number of per-application token buckets for rate limiting. When it is exceeded, all
/// buckets are reset.
const MAX_BUCKETS: usize = 10_000;
/// An application that has at most this many events queued, none of them from a larger batch, is
/// *light*. One that submits in batches or over many connections soon has more.
pub(super) const LIGHT_EVENTS_MAX: usize = 128;
const LIGHT_BYTES_MAX: usize = 256 << 10;

/// The size of a request or a queue, in events and bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestSize {
    pub events: usize,
    pub bytes: usize,
    /// How many of the events are part of a batch of more than [`LIGHT_EVENTS_MAX`].
    pub bulk_events: usize,
}

impl RequestSize {
    pub fn add(&mut self, other: RequestSize) {
        self.events += other.events;
        self.bytes += other.bytes;
        self.bulk_events += other.bulk_events;
    }

    pub fn sub(&mut self, other: RequestSize) {
        self.events -= other.events;
        self.bytes -= other.bytes;
        self.bulk_events -= other.bulk_events;
    }
}

/// Why a request was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FairQueueError {
    /// The application's share of the queue is full.
    ShareFull,
    /// The application exceeded its rate limit.
    RateLimited { retry_after: Span },
}

struct AppQueue<T> {
    waiting: VecDeque<(RequestSize, T)>,
    size: RequestSize,
    deficit: usize,
}

/// A bounded queue that serves applications round-robin.
pub(crate) struct FairQueue<T> {
    queues: BTreeMap<Arc<str>, AppQueue<T>>,
    /// Applications with queued requests, in service order.
    ring: VecDeque<Arc<str>>,
    size: RequestSize,
    max_events: usize,
    max_bytes: usize,
    /// Rate limit per application in events per second; 0 disables it.
    rate: u32,
    /// Each application's token bucket: remaining tokens and the time of the last refill.
    buckets: BTreeMap<Arc<str>, (f64, Duration)>,
}

impl<T> FairQueue<T> {
    pub fn new(max_events: usize, max_bytes: usize, rate: u32) -> FairQueue<T> {
        FairQueue {
            queues: BTreeMap::new(),
            ring: VecDeque::new(),
            size: RequestSize::default(),
            max_events,
            max_bytes,
            rate,
            buckets: BTreeMap::new(),
        }
    }

    /// Queues a request. An empty queue accepts a request of any size, subject to the rate limit.
    pub fn push(
        &mut self,
        app: &Arc<str>,
        size: RequestSize,
        item: T,
        now: Duration,
    ) -> Result<(), FairQueueError> {
        let used = self
            .queues
            .get(app)
            .map_or(RequestSize::default(), |app_queue| app_queue.size);
        // Accept the request only if the application would then hold no more of the queue than is
        // currently free, which leaves capacity for other applications.
        let fits = |used: usize, more: usize, all: usize, max: usize| {
            used + more <= max.saturating_sub(all) && all + more <= max
        };
        let has_capacity = fits(used.events, size.events, self.size.events, self.max_events)
            && fits(used.bytes, size.bytes, self.size.bytes, self.max_bytes);
        if !has_capacity && self.size.events > 0 {
            return Err(FairQueueError::ShareFull);
        }
        self.take_tokens(app, size.events, now)?;
        let app_queue = self.queues.entry(app.clone()).or_insert_with(|| {
            self.ring.push_back(app.clone());
            AppQueue {
                waiting: VecDeque::new(),
                size: RequestSize::default(),
                deficit: 0,
            }
        });
        app_queue.waiting.push_back((size, item));
        app_queue.size.add(size);
        self.size.add(size);
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.ring.is_empty()
    }

    /// Charges `events` against the application's rate limit, a token bucket that holds one
    /// second's worth of tokens. A request larger than the bucket leaves it in debt, which delays
    /// later requests.
    fn take_tokens(
        &mut self,
        app: &Arc<str>,
        events: usize,
        now: Duration,
    ) -> Result<(), FairQueueError> {
        if self.rate == 0 {
            return Ok(());
        }
        let rate = f64::from(self.rate);
        if self.buckets.len() >= MAX_BUCKETS && !self.buckets.contains_key(app) {
            self.buckets.clear();
        }
        let (left, at) = self.buckets.entry(app.clone()).or_insert((rate, now));
        let elapsed = now.saturating_sub(*at).as_secs_f64();
        *left = (*left + elapsed * rate).min(rate);
        *at = now;
        if *left < 1.0 {
            let millis = ((1.0 - *left) / rate * 1000.0).ceil() as u64;
            return Err(FairQueueError::RateLimited {
                retry_after: Span(millis.max(1)),
            });
        }
        *left -= events as f64;
        Ok(())
    }

    /// Dequeues the next request in round-robin order if `fits` accepts its size. Otherwise returns
    /// `None`, and that request stays next in line.
    pub fn next(&mut self, fits: impl Fn(RequestSize) -> bool) -> Option<T> {
        loop {
            let app = self.ring.front()?.clone();
            let app_queue = self.queues.get_mut(&app)?;
            let size = app_queue.waiting.front().map(|(size, _)| *size)?;
            if app_queue.deficit < size.bytes {
                app_queue.deficit += QUANTUM;
                // A large request waits until its application has saved up enough byte credit over
                // several rounds.
                self.ring.rotate_left(1);
                continue;
            }
            if !fits(size) {
                return None;
            }
            app_queue.deficit -= size.bytes;
            return self.pop(0);
        }
    }

    /// Like [`FairQueue::next`], but skips the applications that are not light.
    pub fn next_light(&mut self, fits: impl Fn(RequestSize) -> bool) -> Option<T> {
        if self.size.events == self.size.bulk_events {
            return None;
        }
        let is_next = |queue: &AppQueue<T>| {
            queue.size.bulk_events == 0
                && queue.size.events <= LIGHT_EVENTS_MAX
                && queue.size.bytes <= LIGHT_BYTES_MAX
                && queue.waiting.front().is_some_and(|(size, _)| fits(*size))
        };
        let mut ring = self.ring.iter();
        let position = ring.position(|app| self.queues.get(app).is_some_and(is_next))?;
        self.pop(position)
    }

    /// Dequeues the first request of the application at `position` in the ring.
    fn pop(&mut self, position: usize) -> Option<T> {
        let app = self.ring.get(position)?;
        let app_queue = self.queues.get_mut(app)?;
        let (size, item) = app_queue.waiting.pop_front()?;
        app_queue.size.sub(size);
        self.size.sub(size);
        if app_queue.waiting.is_empty() {
            self.queues.remove(app);
            self.ring.remove(position);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NOW: Duration = Duration::from_secs(10);
    const MAX_EVENTS: usize = 1_000;
    const MAX_BYTES: usize = 1 << 30;

    fn size(events: usize, bytes: usize) -> RequestSize {
        RequestSize {
            events,
            bytes,
            bulk_events: 0,
        }
    }

    fn drain(queue: &mut FairQueue<char>, limit: usize) -> String {
        std::iter::from_fn(|| queue.next(|_| true))
            .take(limit)
            .collect()
    }

    #[test]
    fn round_robin_is_weighted_by_bytes() {
        let mut queue = FairQueue::new(MAX_EVENTS, MAX_BYTES, 0);
        let hot = "hot".into();
        let cold = "cold".into();
        for _ in 0..100 {
            queue.push(&hot, size(1, QUANTUM), 'h', NOW).unwrap();
        }
        for _ in 0..4 {
            queue.push(&cold, size(1, QUANTUM / 2), 'c', NOW).unwrap();
        }
        assert_eq!(drain(&mut queue, 8), "hcchcchh");
    }

    #[test]
    fn flooding_application_leaves_capacity_for_others() {
        let mut queue = FairQueue::new(MAX_EVENTS, MAX_BYTES, 0);
        let hot: Arc<str> = "hot".into();
        let accepted = (0..2_000).filter(|_| queue.push(&hot, size(1, 1), 'h', NOW).is_ok());
        assert_eq!(accepted.count(), 500);
        for n in 0..10 {
            let cold: Arc<str> = format!("cold-{n}").into();
            for _ in 0..20 {
                queue.push(&cold, size(1, 1), 'c', NOW).unwrap();
            }
        }
        assert_eq!(
            queue.push(&hot, size(1, 1), 'h', NOW),
            Err(FairQueueError::ShareFull)
        );
        assert_eq!(drain(&mut queue, 1_000).len(), 700);
        let large = size(5_000, 1 << 31);
        queue.push(&hot, large, 'h', NOW).unwrap();
        assert_eq!(drain(&mut queue, 9), "h", "an empty queue accepts any size");
    }

    #[test]
    fn rate_limit_reports_retry_after() {
        let mut queue = FairQueue::new(MAX_EVENTS, MAX_BYTES, 100);
        let a = "a".into();
        let b = "b".into();
        queue.push(&a, size(140, 1), 'a', NOW).unwrap();
        let limited = queue.push(&a, size(1, 1), 'a', NOW);
        assert_eq!(
            limited,
            Err(FairQueueError::RateLimited {
                retry_after: Span(410)
            })
        );
        queue.push(&b, size(1, 1), 'b', NOW).unwrap();
        let later = NOW + Duration::from_millis(410);
        queue.push(&a, size(1, 1), 'a', later).unwrap();
        assert!(queue.push(&a, size(1, 1), 'a', later).is_err());
    }

    proptest! {
        #![proptest_config(crate::test_config::cases(200))]

        /// While two applications both have requests queued, the difference in bytes served is
        /// bounded by the quantum and the size of one request.
        #[test]
        fn unfairness_is_bounded(
            sizes in prop::collection::vec((any::<bool>(), 1usize..80_000), 1..200),
        ) {
            let mut queue = FairQueue::new(10_000, 1 << 40, 0);
            let names: [Arc<str>; 2] = ["a".into(), "b".into()];
            let mut left = [0usize; 2];
            for (which, bytes) in &sizes {
                let which = usize::from(*which);
                queue.push(&names[which], size(1, *bytes), (which, *bytes), NOW).unwrap();
                left[which] += 1;
            }
            let mut got = [0isize; 2];
            while left.iter().all(|left| *left > 0) {
                let (which, bytes) = queue.next(|_| true).unwrap();
                got[which] += bytes as isize;
                left[which] -= 1;
                let ahead = (got[0] - got[1]).unsigned_abs();
                prop_assert!(ahead <= 2 * QUANTUM + 80_000, "{ahead}");
            }
            let rest = std::iter::from_fn(|| queue.next(|_| true)).count();
            prop_assert_eq!(rest, left.iter().sum::<usize>());
            prop_assert_eq!(queue.size, RequestSize::default());
        }
    }
}
