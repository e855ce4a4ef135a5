//! The leader's proposal queue: one queue per priority class, bounded in events and bytes.
//!
//! Entries are filled in priority order. Submits come last and are queued fairly per application
//! (`fair_queue.rs`). To prevent starvation, they get a share of the next entry first if the
//! previous entry had no space for them. Only submits are rejected on a full disk; all other
//! classes finish work or free space.
//!
//! No client waits for the executor's outcome reports, so these linger briefly in order to share an
//! entry with other events.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

use super::fair_queue::{FairQueue, FairQueueError, LIGHT_EVENTS_MAX, RequestSize};
use super::result::ProposalResult;
use crate::model::limits::{BATCH_BYTES_MAX, BATCH_EVENTS_MAX};
use crate::model::{EncodedEvents, Handling, LogEvent, Span};
use crate::raft::consensus::dirty_state::DirtyThrottle;

/// The priority of a proposal, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProposalClass {
    Trigger = 0,
    Outcome = 1,
    /// Cancels and other operations on existing tasks.
    Cancel = 2,
    /// Purges of finished tasks.
    Retire = 3,
    Submit = 4,
}

impl ProposalClass {
    pub(crate) const ALL: [ProposalClass; 5] = [
        ProposalClass::Trigger,
        ProposalClass::Outcome,
        ProposalClass::Cancel,
        ProposalClass::Retire,
        ProposalClass::Submit,
    ];

    pub(crate) fn from_number(number: u8) -> Option<ProposalClass> {
        ProposalClass::ALL.get(usize::from(number)).copied()
    }
}

/// Maximum events queued per class.
const MAX_QUEUED_EVENTS: usize = 65_536;
/// Maximum bytes queued per class.
const MAX_QUEUED_BYTES: usize = 128 << 20;
/// If higher-priority events left no space for submits in one log entry, this many events of the
/// next entry (and at least one request) are reserved for submits. Even under a flood of other
/// events, submits thus get between a quarter and half of the log.
const STARVED_SUBMIT_SHARE: usize = BATCH_EVENTS_MAX / 2;
/// How long the outcome of a task attempt may wait so that it can share a log entry with other
/// events. If the node is killed meanwhile, the task is delivered again, just as if the attempt had
/// still been running.
const LINGER: Duration = Duration::from_millis(10);
/// Attempt outcomes normally wait briefly to share a log entry with other events. Once more than
/// this many are queued, they are appended immediately.
const MAX_LINGERING: usize = 64;
/// The retry delay suggested to a client when the queue is full.
const RETRY_AFTER: Span = Span::seconds(1);
/// The retry delay suggested while a disk is nearly full, which is unlikely to change soon.
const RETRY_AFTER_DISK_FULL: Span = Span::seconds(30);

/// Events that must go into the same entry, and the channel for their results.
pub(crate) struct Proposal {
    pub events: EncodedEvents,
    pub reply: oneshot::Sender<Vec<ProposalResult>>,
    /// The request's size, stored separately because `events` is emptied when the events are moved
    /// into a log entry.
    size: RequestSize,
    /// The request may wait until this time to be batched with others.
    linger_until: Duration,
}

impl Proposal {
    pub fn new<'a>(
        events: impl Iterator<Item = &'a LogEvent> + Clone,
        now: Duration,
    ) -> (Proposal, oneshot::Receiver<Vec<ProposalResult>>) {
        let (reply, receiver) = oneshot::channel();
        let may_linger = events
            .clone()
            .all(|event| event.properties().handling == Handling::Report);
        let events = EncodedEvents::new(events);
        let size = RequestSize {
            events: events.count(),
            bytes: events.bytes(),
            bulk_events: 0,
        };
        let request = Proposal {
            events,
            reply,
            size,
            linger_until: if may_linger { now + LINGER } else { now },
        };
        (request, receiver)
    }

    /// Marks the proposal as one part of a batch of `events` events. A large batch is bulk work,
    /// however many applications it is spread over.
    pub fn part_of(mut self, events: usize) -> Proposal {
        if events > LIGHT_EVENTS_MAX {
            self.size.bulk_events = self.size.events;
        }
        self
    }

    /// Returns how many events the proposal was created with, even after they have been moved into
    /// a log entry.
    pub fn count(&self) -> usize {
        self.size.events
    }
}

#[derive(Default)]
struct ClassQueue {
    requests: VecDeque<Proposal>,
    size: RequestSize,
}

/// The requests selected so far for one log entry.
struct EntryBuilder {
    requests: Vec<Proposal>,
    size: RequestSize,
    /// Maximum number of events in the entry.
    max_events: usize,
}

impl EntryBuilder {
    /// Returns whether a request of this size fits into the log entry. An empty entry accepts a
    /// request of any size, because requests are never split.
    fn fits(&self, size: RequestSize) -> bool {
        let fits = self.size.events + size.events <= self.max_events
            && self.size.bytes + size.bytes <= BATCH_BYTES_MAX;
        fits || self.requests.is_empty()
    }

    fn push(&mut self, request: Proposal) {
        self.size.add(request.size);
        self.requests.push(request);
    }
}

/// Proposals waiting for a log entry.
pub(crate) struct ProposalQueue {
    /// One FIFO queue for each priority class that ranks higher than task submits.
    urgent: [ClassQueue; ProposalClass::Submit as usize],
    submits: FairQueue<Proposal>,
    /// Whether submits were waiting but none fitted into the previous log entry. If so, the next
    /// entry reserves space for them.
    submits_starved: bool,
    /// Whether submits are rejected for lack of disk space.
    pub disk_full: bool,
}

impl ProposalQueue {
    /// `rate` limits each application's submits per second; 0 disables the limit.
    pub fn new(rate: u32) -> ProposalQueue {
        ProposalQueue {
            urgent: Default::default(),
            submits: FairQueue::new(MAX_QUEUED_EVENTS, MAX_QUEUED_BYTES, rate),
            submits_starved: false,
            disk_full: false,
        }
    }

    /// Queues a request. An error guarantees that the request had no effect.
    pub fn push(
        &mut self,
        class: ProposalClass,
        app: &Arc<str>,
        request: Proposal,
        now: Duration,
    ) -> Result<(), ProposalResult> {
        let size = request.size;
        let Some(queue) = self.urgent.get_mut(class as usize) else {
            if self.disk_full {
                return Err(ProposalResult::DiskFull {
                    retry_after_ms: RETRY_AFTER_DISK_FULL.0,
                });
            }
            let pushed = self.submits.push(app, size, request, now);
            return pushed.map_err(|full| match full {
                FairQueueError::ShareFull => overloaded(),
                FairQueueError::RateLimited { retry_after } => ProposalResult::RateLimited {
                    retry_after_ms: retry_after.0,
                },
            });
        };
        let full = queue.size.events + size.events > MAX_QUEUED_EVENTS
            || queue.size.bytes + size.bytes > MAX_QUEUED_BYTES;
        if full && !queue.requests.is_empty() {
            return Err(overloaded());
        }
        queue.size.add(size);
        queue.requests.push_back(request);
        Ok(())
    }

    /// Returns how much longer the queued requests may wait to be batched, or `None` if the queue
    /// is empty or must be written now.
    pub fn linger_time(&self, now: Duration) -> Option<Duration> {
        let outcomes = &self.urgent[ProposalClass::Outcome as usize];
        let queued = self
            .urgent
            .iter()
            .map(|queue| queue.size.events)
            .sum::<usize>();
        let only_outcomes = queued == outcomes.size.events && self.submits.is_empty();
        if !only_outcomes || outcomes.size.events > MAX_LINGERING {
            return None;
        }
        let until = outcomes.requests.iter().map(|request| request.linger_until);
        until.min()?.checked_sub(now).filter(|left| !left.is_zero())
    }

    /// Dequeues whole requests for one entry of up to `max_events` events, in priority order. Under
    /// backpressure, submits and purges stay queued so that due tasks are not delayed.
    pub fn next_batch(&mut self, throttle: DirtyThrottle, max_events: usize) -> Vec<Proposal> {
        let throttled = throttle != DirtyThrottle::None;
        let mut entry = EntryBuilder {
            requests: Vec::new(),
            size: RequestSize::default(),
            max_events,
        };
        let mut submits = 0;
        if self.submits_starved && !throttled {
            submits += self.fill_with_submits(&mut entry, STARVED_SUBMIT_SHARE);
        }
        // These go first, because a flood of outcomes could otherwise starve them.
        while throttle == DirtyThrottle::Bulk
            && entry.size.events < STARVED_SUBMIT_SHARE
            && let Some(request) = self.submits.next_light(|size| entry.fits(size))
        {
            entry.push(request);
        }
        if self.fill_with_urgent(&mut entry, throttled) && !throttled {
            submits += self.fill_with_submits(&mut entry, BATCH_EVENTS_MAX);
        }
        self.submits_starved = !throttled && submits == 0 && !self.submits.is_empty();
        entry.requests
    }

    /// Adds queued requests of every class except submits to the log entry, in priority order.
    /// Returns whether all eligible requests fitted.
    fn fill_with_urgent(&mut self, entry: &mut EntryBuilder, throttled: bool) -> bool {
        let classes = if throttled {
            ProposalClass::Retire as usize
        } else {
            self.urgent.len()
        };
        for queue in &mut self.urgent[..classes] {
            while let Some(next) = queue.requests.front() {
                if !entry.fits(next.size) {
                    return false;
                }
                let Some(request) = queue.requests.pop_front() else {
                    break;
                };
                queue.size.sub(request.size);
                entry.push(request);
            }
        }
        true
    }

    /// Adds submits until the entry has `events` events. Returns the number of requests added.
    fn fill_with_submits(&mut self, entry: &mut EntryBuilder, events: usize) -> usize {
        let before = entry.requests.len();
        while entry.size.events < events
            && let Some(request) = self.submits.next(|size| entry.fits(size))
        {
            entry.push(request);
        }
        entry.requests.len() - before
    }
}

fn overloaded() -> ProposalResult {
    ProposalResult::Overloaded {
        retry_after_ms: RETRY_AFTER.0,
    }
}

/// Returns the positions of the submit events of each application. Events of any other class form a
/// single group.
pub(crate) fn group_by_app(
    class: ProposalClass,
    events: &[LogEvent],
) -> BTreeMap<Arc<str>, Vec<usize>> {
    let app_of = |position: usize| match class {
        ProposalClass::Submit => events[position].properties().fair_share_app(),
        _ => None,
    };
    let mut parts: BTreeMap<Arc<str>, Vec<usize>> = BTreeMap::new();
    let mut start = 0;
    while start < events.len() {
        let app = app_of(start);
        let end = (start + 1..events.len()).find(|next| app_of(*next) != app);
        let end = end.unwrap_or(events.len());
        let part = parts.entry(app.unwrap_or_default().into()).or_default();
        part.extend(start..end);
        start = end;
    }
    parts
}

#[cfg(test)]
mod tests;
