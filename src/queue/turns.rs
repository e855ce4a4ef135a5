//! Whose turn it is: what each worker that waits may have, within the limits of queues and keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::questions::Fetch;
use super::rounds::WAKEUP_TIMEOUT;
use super::settings::{QueueSettings, settings_of};
use super::{AttemptId, Known};
use crate::bugs::{self, Bug};
use crate::model::{Epoch, NodeId, Seq, Span, Time};
use crate::state::{InQueue, Lane, Ready, State};

/// A worker that waits gets a task so long before its instant into the log, and holds its answer back.
pub(super) const AHEAD: Span = Span::millis(50);
/// Tasks whose instants lie no further apart than this are one answer.
const TOGETHER: Span = Span::millis(1);
/// The tasks of one answer have no more bytes than that, unless a single one is larger.
const FETCH_BYTES_MAX: usize = 8 << 20;

/// Tasks that the log is about to lease: the state does not count them yet.
#[derive(Default)]
pub(super) struct Pending {
    taken: BTreeSet<Seq>,
    /// How many there are of a queue, and of each lane in it.
    counts: BTreeMap<(Arc<str>, Option<Lane>), usize>,
}

impl Pending {
    pub fn contains(&self, seq: Seq) -> bool {
        self.taken.contains(&seq)
    }

    fn count(&self, queue: &Arc<str>, lane: Option<&Lane>) -> usize {
        let place = (queue.clone(), lane.cloned());
        self.counts.get(&place).copied().unwrap_or(0)
    }

    fn add(&mut self, chosen: &Chosen) {
        self.taken.insert(chosen.ready.seq);
        for place in chosen.places() {
            *self.counts.entry(place).or_default() += 1;
        }
    }

    pub fn remove(&mut self, chosen: &Chosen) {
        self.taken.remove(&chosen.ready.seq);
        for place in chosen.places() {
            if let Some(count) = self.counts.get_mut(&place) {
                *count -= 1;
                if *count == 0 {
                    self.counts.remove(&place);
                }
            }
        }
    }
}

/// A task that a worker is to have.
pub(super) struct Chosen {
    pub queue: Arc<str>,
    lane: Lane,
    pub ready: Ready,
    /// The queue's ownership when the limits were checked.
    pub epoch: Epoch,
    pub first_lease: Span,
}

impl Chosen {
    pub fn id(&self) -> AttemptId {
        (self.ready.seq, self.ready.fence)
    }

    fn places(&self) -> [(Arc<str>, Option<Lane>); 2] {
        let lanes = [None, Some(self.lane.clone())];
        lanes.map(|lane| (self.queue.clone(), lane))
    }
}

/// One round, as it is being made.
pub(super) struct Turn<'a> {
    state: &'a State,
    pub known: &'a mut Known,
    now: (Time, Duration),
    node: NodeId,
    settings: BTreeMap<Arc<str>, QueueSettings>,
    next: Next,
}

/// After which time there may be more, if nothing happens before.
#[derive(Clone, Copy, Default)]
pub(super) struct Next(Option<Duration>);

impl Next {
    pub fn within(&mut self, pause: Duration) {
        self.0 = Some(self.0.map_or(pause, |next| next.min(pause)));
    }

    pub fn or(self, most: Duration) -> Duration {
        self.0.unwrap_or(most).min(most)
    }
}

impl<'a> Turn<'a> {
    pub fn new(
        state: &'a State,
        known: &'a mut Known,
        now: (Time, Duration),
        node: NodeId,
    ) -> Turn<'a> {
        Turn {
            state,
            known,
            now,
            node,
            settings: BTreeMap::new(),
            next: Next::default(),
        }
    }

    pub fn next(&mut self) -> &mut Next {
        &mut self.next
    }

    /// What a worker gets. `None`: it is to ask again, here or elsewhere.
    pub fn serve(&mut self, fetch: &Fetch) -> Option<Vec<Chosen>> {
        let wanted = fetch.max as usize;
        let (mut chosen, mut kept) = (Vec::new(), false);
        for queue in &fetch.queues {
            if self.state.keeper(queue) != self.node {
                continue;
            }
            kept = true;
            if wanted > 0 {
                self.known.waiting.wakeups.claimed(queue);
            }
            let Some(inside) = self.state.queue(queue) else {
                continue;
            };
            let Some(until) = self.until(inside) else {
                continue;
            };
            if until > self.now.0 && !chosen.is_empty() {
                continue;
            }
            if wanted == 0 {
                if self.wakes((queue, inside), fetch, until) {
                    return None;
                }
                continue;
            }
            let left = wanted - chosen.len();
            let more = self.of_queue((queue, inside), fetch, (left, until));
            let early = until > self.now.0 && !more.is_empty();
            chosen.extend(more);
            if early || chosen.len() >= wanted {
                break;
            }
        }
        kept.then_some(chosen)
    }

    /// Whether a watch should return: there are more tasks for it than watches already woken.
    fn wakes(&mut self, queue: (&Arc<str>, &InQueue), fetch: &Fetch, until: Time) -> bool {
        let woken = self.known.waiting.wakeups.unclaimed(queue.0, self.now.1);
        let available = self.of_queue(queue, fetch, (woken + 1, until)).len();
        if available > woken {
            self.known.waiting.wakeups.add(queue.0, self.now.1);
        } else if available > 0 {
            self.next.within(WAKEUP_TIMEOUT);
        }
        available > woken
    }

    /// Up to which instant tasks are handed out now.
    fn until(&mut self, inside: &InQueue) -> Option<Time> {
        let now = self.now.0;
        let coming = inside.next(Some(now));
        if let Some(coming) = coming {
            // Looked at again, whatever is handed out now.
            let pause = coming.since(now.plus(AHEAD)).std();
            self.next.within(pause.max(Duration::from_millis(1)));
        }
        match inside.next(None)? {
            first if first <= now => Some(now),
            first if first <= now.plus(AHEAD) => Some(first.plus(TOGETHER)),
            _ => None,
        }
    }

    fn of_queue(
        &mut self,
        (queue, inside): (&Arc<str>, &InQueue),
        fetch: &Fetch,
        (wanted, until): (usize, Time),
    ) -> Vec<Chosen> {
        let (state, next) = (self.state, &mut self.next);
        let settings = self
            .settings
            .entry(queue.clone())
            .or_insert_with(|| settings_of(state, queue).0);
        let (wall, steady) = self.now;
        if let Some(hold) = settings.held_back(None, wall) {
            if let Some(end) = hold.until {
                next.within(end.since(wall).std());
            }
            return Vec::new();
        }
        let limits = settings.whole();
        let Known {
            waiting,
            pending,
            rates,
            ..
        } = &mut *self.known;
        let mut most = wanted;
        if let Some(concurrency) = limits.concurrency {
            most = most.min(
                (concurrency as usize)
                    .saturating_sub(inside.slots_used() + pending.count(queue, None)),
            );
        }
        let whole = (queue.clone(), None);
        if let Some(rate) = limits.rate {
            let (left, after) = rates.left(&whole, rate, steady);
            most = most.min(left);
            if left < wanted {
                next.within(after);
            }
        }
        if most == 0 {
            return Vec::new();
        }
        let may = |lane: &Lane, leased: usize| {
            let (app, key) = (&lane.0, lane.1.as_deref());
            let covered = fetch.apps.is_empty() || fetch.apps.contains(app);
            if !covered || state.paused(app).is_some() || settings.held_back(key, wall).is_some() {
                return 0;
            }
            let limits = settings.of_key(key);
            let mut left = usize::MAX;
            if let Some(concurrency) = limits.concurrency
                && !bugs::on(Bug::KeyLimitIgnored)
            {
                let taken = leased + pending.count(queue, Some(lane));
                left = (concurrency as usize).saturating_sub(taken);
            }
            if let Some(rate) = limits.rate {
                let place = (queue.clone(), Some(lane.clone()));
                let (allowed, after) = rates.left(&place, rate, steady);
                left = left.min(allowed);
                if allowed == 0 {
                    next.within(after);
                }
            }
            left
        };
        let after = waiting.turns.get(queue);
        let eligible =
            |ready: &Ready| ready.at <= until && until < ready.ends && !pending.contains(ready.seq);
        let (chosen, last) = inside.choose(most, after, eligible, may);
        let (epoch, first_lease) = (state.queue_owner(queue).epoch, settings.first_lease());
        let chosen = chosen.into_iter().map(|(lane, ready)| {
            let queue = queue.clone();
            Chosen {
                queue,
                lane,
                ready,
                epoch,
                first_lease,
            }
        });
        let mut bytes = 0;
        let fits = |one: &Chosen| {
            let first = bytes == 0;
            bytes += one.ready.bytes as usize;
            first || bytes <= FETCH_BYTES_MAX
        };
        let chosen: Vec<Chosen> = chosen.take_while(fits).collect();
        if fetch.max == 0 {
            // It only wants to know.
            return chosen;
        }
        if let Some(last) = last {
            waiting.turns.insert(queue.clone(), last);
        }
        rates.take(&whole, chosen.len());
        for one in &chosen {
            rates.take(&(queue.clone(), Some(one.lane.clone())), 1);
            pending.add(one);
        }
        chosen
    }
}
