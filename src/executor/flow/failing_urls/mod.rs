//! Recognises URLs that are always rejected while others of their path class succeed.
//!
//! Tenants whose URLs differ only in an id share a scope. If one of them is down, its 503s say nothing
//! about the load, and must not throttle the others. But a tenant whose queue is full of slow jobs looks the
//! same for a while, so at first only attempts that their tasks can spare are sent at full speed.

use std::time::Duration;

use super::key::AttemptKind;
use crate::bugs::{self, Bug};

/// A scope remembers this many URLs. A new one replaces that with the fewest rejections.
const URLS_MAX: usize = 16;
/// A URL is suspected after this many rejections in a row, which is more than one task has by default.
const SUSPECT_REJECTIONS: u32 = 20;
/// Those would take long under a throttle, so this many are enough there if another URL seems down already.
const THROTTLED_SUSPECT_REJECTIONS: u32 = 5;
/// A success after this many shows an overloaded receiver, whose other URLs may share its workers.
const BUSY_REJECTIONS: u32 = 10;
/// A URL counts as healthy for this long after a success. An overloaded receiver serves each now and then.
const TRUSTED_FOR: Duration = Duration::from_secs(10);
/// If the deliveries in flight exceed the usual number by more than this, they may be jobs that a suspected
/// URL has accepted. They get some time to show that.
const SPARE_DELIVERIES: u64 = 2;
const PATIENCE: Duration = Duration::from_secs(10);
/// If a suspected URL may have been busy, with the jobs of this node or of others, it has this long to succeed.
const DOUBTED_FOR: Duration = Duration::from_secs(30);
/// A URL is forgotten after this long without a rejection.
const MEMORY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct FailingUrls {
    urls: Vec<Url>,
    /// The URL and the time of the latest success.
    last_success: Option<(u64, Duration)>,
    /// How many deliveries have started, ended and succeeded.
    started: u64,
    ended: u64,
    succeeded: u64,
    /// How many were in flight at the latest success, as far as the successes account for them.
    usual_in_flight: u64,
    /// Until when last retries are spared, because a suspected URL has turned out to work.
    mistaken_until: Duration,
    /// Until when no further URL is taken for down, because one has succeeded after a long run of rejections.
    busy_until: Duration,
}

/// How many of the scope's deliveries had started, including this one, and how many had succeeded by then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    started: u64,
    succeeded: u64,
}

/// A delivery that got a 502 or 503, or whose connection broke.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rejection {
    pub url: u64,
    pub position: Position,
    /// Whether it is a first attempt that a throttle has held.
    pub is_throttled: bool,
    /// Whether other nodes send to the same receivers.
    pub has_peers: bool,
}

#[derive(Debug, Default)]
struct Url {
    hash: u64,
    rejections: u32,
    last_rejection: Duration,
    trusted_until: Duration,
    suspicion: Option<Suspicion>,
    verdict: Verdict,
}

/// What a URL's rejections are put down to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    #[default]
    Overloaded,
    /// Its first attempts are no signs of overload, unless their tasks allow no retry.
    SeemsDown,
    /// None of its attempts is.
    Down,
}

#[derive(Debug)]
struct Suspicion {
    since: Duration,
    /// How many deliveries had started by then, and how many of those are still in flight.
    started: u64,
    in_flight: u64,
    /// Up to this many of them are probably those of the other URLs.
    others_in_flight: u64,
    /// Whether the receiver had accepted more than that number.
    may_be_busy: bool,
    /// How many of the deliveries that were in flight have not been rejected, and may have filled the receiver.
    unrejected: u64,
    /// Whether other nodes may have filled it.
    has_peers: bool,
    /// Whether another URL has succeeded shortly before, or since.
    is_another_healthy: bool,
}

impl Suspicion {
    /// Returns whether the URL may yet turn out to be overloaded, although another is healthy.
    fn is_in_doubt(&self, now: Duration) -> bool {
        let may_be_full = self.unrejected > SPARE_DELIVERIES || self.has_peers;
        self.is_another_healthy && may_be_full && now < self.since + DOUBTED_FOR
    }

    fn verdict(&self, now: Duration) -> Verdict {
        let may_have_jobs = self.may_be_busy
            && self.in_flight > self.others_in_flight
            && now < self.since + PATIENCE
            && !bugs::on(Bug::BusyTenantTakenForDown);

        if !self.is_another_healthy || may_have_jobs {
            Verdict::Overloaded
        } else if self.is_in_doubt(now) && !bugs::on(Bug::BusyTenantLosesRetries) {
            Verdict::SeemsDown
        } else {
            Verdict::Down
        }
    }
}

impl FailingUrls {
    pub fn on_start(&mut self) -> Position {
        self.started += 1;
        Position {
            started: self.started,
            succeeded: self.succeeded,
        }
    }

    /// Records the end of a delivery. This comes before its result.
    pub fn on_end(&mut self, position: Position) {
        self.ended += 1;
        for suspicion in self.urls.iter_mut().flat_map(|url| &mut url.suspicion) {
            suspicion.in_flight -= u64::from(position.started <= suspicion.started);
        }
    }

    pub fn on_rejection(&mut self, rejection: Rejection, now: Duration) {
        self.forget_old(now);
        for suspicion in self.urls.iter_mut().flat_map(|url| &mut url.suspicion) {
            suspicion.unrejected -= u64::from(rejection.position.started <= suspicion.started);
        }

        // Rejections return first, so the deliveries that this one has overtaken have been accepted.
        let overtaken = rejection.position.started.saturating_sub(self.ended);
        let others_in_flight = self.usual_in_flight + SPARE_DELIVERIES;
        let suspicion = Suspicion {
            since: now,
            started: self.started,
            in_flight: self.started - self.ended,
            others_in_flight,
            may_be_busy: overtaken > others_in_flight,
            unrejected: self.started - self.ended,
            has_peers: rejection.has_peers,
            is_another_healthy: self
                .last_success
                .is_some_and(|(other, at)| other != rejection.url && now < at + TRUSTED_FOR),
        };

        let is_any_down = self
            .urls
            .iter()
            .any(|url| url.verdict >= Verdict::SeemsDown);
        let is_hurried = rejection.is_throttled && is_any_down;
        let needed = if is_hurried && !bugs::on(Bug::ThrottleHidesDownTenant) {
            THROTTLED_SUSPECT_REJECTIONS
        } else {
            SUSPECT_REJECTIONS
        };

        let url = self.get_or_insert(rejection.url);
        url.rejections = url.rejections.saturating_add(1);
        url.last_rejection = now;
        if url.rejections >= needed && now >= url.trusted_until {
            url.suspicion.get_or_insert(suspicion);
        }
    }

    pub fn on_success(&mut self, hash: u64, position: Position, took: Duration, now: Duration) {
        self.forget_old(now);
        self.last_success = Some((hash, now));

        // Under a steady load, as many others succeed during a delivery as are in flight beside it. That does
        // not hold for a quick one in the middle of a burst, whose jobs must not seem usual.
        let mut accounted_for = self
            .usual_in_flight
            .max(self.succeeded - position.succeeded);
        if bugs::on(Bug::BurstTakenForUsualLoad) {
            accounted_for = u64::MAX;
        }
        self.usual_in_flight = accounted_for.min(self.started - self.ended);
        self.succeeded += 1;

        let started = now.saturating_sub(took);
        for url in &mut self.urls {
            if url.hash == hash {
                if url.rejections >= BUSY_REJECTIONS && !bugs::on(Bug::CrowdedTenantTakenForDown) {
                    self.busy_until = now + DOUBTED_FOR;
                }
                if let Some(suspicion) = &url.suspicion
                    && suspicion.is_another_healthy
                {
                    self.mistaken_until = now + DOUBTED_FOR;
                }
                *url = Url {
                    hash,
                    last_rejection: url.last_rejection,
                    trusted_until: now + TRUSTED_FOR,
                    ..Url::default()
                };
            } else if let Some(suspicion) = &mut url.suspicion {
                suspicion.is_another_healthy |= suspicion.since <= started;
            }
        }
    }

    /// Updates the verdicts after a result, and returns the gravest one that is new.
    pub fn review(&mut self, now: Duration) -> Option<Verdict> {
        if now < self.busy_until {
            return None;
        }

        let mut gravest = None;
        for url in &mut self.urls {
            let Some(suspicion) = &url.suspicion else {
                continue;
            };
            let verdict = suspicion.verdict(now);
            if verdict <= url.verdict {
                continue;
            }

            url.verdict = verdict;
            gravest = gravest.max(Some(verdict));
        }
        gravest
    }

    /// Returns whether the rejection of such an attempt is put down to its URL, and not to the load.
    pub fn is_down(&self, hash: u64, kind: AttemptKind) -> bool {
        let needed = if kind == AttemptKind::First {
            Verdict::SeemsDown
        } else {
            Verdict::Down
        };
        self.urls
            .iter()
            .any(|url| url.hash == hash && url.verdict >= needed)
    }

    /// Returns whether attempts may have been wasted on an overloaded URL that was taken for down.
    pub fn may_be_mistaken(&self, now: Duration) -> bool {
        let mut suspicions = self.urls.iter().flat_map(|url| &url.suspicion);
        let is_any_in_doubt = suspicions.any(|suspicion| suspicion.is_in_doubt(now));

        (is_any_in_doubt || now < self.mistaken_until)
            && !bugs::on(Bug::DoubtedTenantLosesLastRetries)
    }

    fn get_or_insert(&mut self, hash: u64) -> &mut Url {
        if let Some(index) = self.urls.iter().position(|url| url.hash == hash) {
            return &mut self.urls[index];
        }

        if self.urls.len() == URLS_MAX {
            self.urls.sort_by_key(|url| url.rejections);
            self.urls.swap_remove(0);
        }

        let index = self.urls.len();
        self.urls.push(Url {
            hash,
            ..Url::default()
        });
        &mut self.urls[index]
    }

    fn forget_old(&mut self, now: Duration) {
        self.urls.retain(|url| now < url.last_rejection + MEMORY);
    }
}

#[cfg(test)]
mod tests;
