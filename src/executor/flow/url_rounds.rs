//! Orders the queue of a path class so that its URLs take turns.
//!
//! In each *round*, every URL with a backlog starts one attempt. A healthy URL with nothing waiting goes ahead
//! of them, so a tenant that sends little does not wait for a mailing to others. URLs that are used only once
//! stay in the order of their arrival.

use std::collections::VecDeque;

use foldhash::HashMap;

use super::{AttemptRef, ScopeId};
use crate::bugs::{self, Bug};

/// URLs whose rounds have passed are forgotten once this many more have been added than were kept last time.
const FORGET_AFTER_URLS: usize = 64;

/// An attempt's place in the queue of its class, which is sorted by it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::executor) struct Round {
    /// It counts from when the queue was last empty.
    number: u64,
    part: Part,
}

/// The parts of a round, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// The URLs that had nothing waiting, and whose last delivery has succeeded.
    Healthy,
    /// The other URLs that had nothing waiting.
    #[default]
    Unproven,
    Backlog,
}

impl Round {
    fn next(self, part: Part) -> Round {
        let number = self.number + 1;
        Round { number, part }
    }
}

/// The latest round in which each URL of a queue has an attempt.
#[derive(Default)]
pub(super) struct UrlRounds {
    latest: HashMap<ScopeId, Round>,
    kept: usize,
    /// The URL that found the queue empty. Most queues stay that short, and so need no map.
    first: Option<ScopeId>,
}

impl UrlRounds {
    /// Adds an attempt for `url` to the earliest round in which that has a turn. A URL is healthy if its last
    /// delivery has succeeded.
    pub fn insert(
        &mut self,
        queue: &mut VecDeque<AttemptRef>,
        attempt: AttemptRef,
        url: ScopeId,
        is_healthy: bool,
    ) {
        let Some(current) = queue.front().map(|first| first.round) else {
            *self = UrlRounds {
                first: Some(url),
                ..UrlRounds::default()
            };
            return push_back(queue, attempt);
        };
        if bugs::on(Bug::UrlsWaitInOneLine) {
            return push_back(queue, attempt);
        }

        if let Some(first) = self.first.take() {
            self.latest.insert(first, Round::default());
        }
        if self.latest.len() >= 2 * self.kept + FORGET_AFTER_URLS {
            self.latest.retain(|_, round| *round >= current);
            self.kept = self.latest.len();
        }

        // If new URLs joined the current round too, a stream of them would keep it from ever ending.
        let round_if_idle = if is_healthy && !bugs::on(Bug::QuietUrlWaitsForRound) {
            Round {
                part: Part::Healthy,
                ..current
            }
        } else {
            current.next(Part::Unproven)
        };
        let round = match self.latest.get(&url) {
            Some(latest) if *latest >= current => latest.next(Part::Backlog),
            _ => round_if_idle,
        };
        self.latest.insert(url, round);

        let attempt = AttemptRef { round, ..attempt };
        if queue.back().is_some_and(|last| last.round <= round) {
            queue.push_back(attempt);
        } else {
            let index = queue.partition_point(|other| other.round <= round);
            queue.insert(index, attempt);
        }
    }
}

/// Adds an attempt to the last round of a queue.
pub(super) fn push_back(queue: &mut VecDeque<AttemptRef>, attempt: AttemptRef) {
    let round = queue.back().map(|last| last.round).unwrap_or_default();
    queue.push_back(AttemptRef { round, ..attempt });
}

/// Adds an attempt to the front of a queue.
pub(super) fn push_front(queue: &mut VecDeque<AttemptRef>, attempt: AttemptRef) {
    let round = queue.front().map_or(attempt.round, |first| first.round);
    queue.push_front(AttemptRef { round, ..attempt });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Fence, Seq, Time};

    const HEALTHY_URLS: [u64; 2] = [7, 8];

    #[derive(Default)]
    struct Class {
        rounds: UrlRounds,
        queue: VecDeque<AttemptRef>,
        arrivals: u64,
    }

    impl Class {
        fn add(&mut self, urls: impl IntoIterator<Item = u64>) {
            for url in urls.into_iter().map(ScopeId) {
                self.arrivals += 1;
                let id = (Seq(self.arrivals), Fence::default());
                let attempt = AttemptRef {
                    url: Some(url),
                    ..AttemptRef::new(id, Time(0), Time(0))
                };
                let is_healthy = HEALTHY_URLS.contains(&url.0);
                self.rounds
                    .insert(&mut self.queue, attempt, url, is_healthy);
            }
        }

        fn take(&mut self, count: usize) -> Vec<u64> {
            let taken = self.queue.drain(..count);
            taken.map(|attempt| attempt.url.unwrap().0).collect()
        }
    }

    #[test]
    fn backlogs_take_turns_and_a_new_url_joins_the_next_round() {
        let mut class = Class::default();
        class.add([9, 1, 1, 1, 2, 2, 2, 3, 3, 3]);
        assert_eq!(class.take(3), [9, 1, 2]);

        class.add([4]);
        assert_eq!(class.take(8), [3, 4, 1, 2, 3, 1, 2, 3]);
    }

    #[test]
    fn healthy_url_goes_first_unless_it_has_a_backlog() {
        let mut class = Class::default();
        class.add([9, 1, 1, 1, 2, 2, 2]);
        assert_eq!(class.take(2), [9, 1]);

        class.add([7, 8, 8]);
        assert_eq!(class.take(3), [7, 8, 2]);

        class.add([7]);
        assert_eq!(class.take(6), [7, 1, 2, 8, 1, 2]);
    }

    #[test]
    fn attempt_that_finds_the_queue_empty_stays_ahead_of_its_urls_next() {
        let mut class = Class::default();
        class.add([7, 7, 7]);

        let arrivals = Vec::from_iter(class.queue.iter().map(|attempt| attempt.id.0));
        assert_eq!(arrivals, [1, 2, 3].map(Seq));
    }

    #[test]
    fn stream_of_new_urls_keeps_its_order_starves_no_backlog_and_is_forgotten() {
        let mut class = Class::default();
        class.add((100..110).chain([1; 5]));

        let mut started = Vec::new();
        for url in 110..10_000 {
            class.add([url]);
            started.extend(class.take(1));
            assert!(class.rounds.latest.len() <= 2 * FORGET_AFTER_URLS);
        }

        let (of_backlog, others): (Vec<u64>, Vec<u64>) = started.iter().partition(|url| **url == 1);
        assert_eq!(of_backlog.len(), 5);
        assert!(others.is_sorted());
    }
}
