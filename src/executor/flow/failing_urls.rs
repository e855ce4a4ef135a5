//! Recognises URLs that are always rejected while others of their path class succeed.
//!
//! Tenants whose URLs differ only in an id share a scope. If one of them is down, its 503s say nothing
//! about the load, and must not throttle the others.

use std::time::Duration;

use crate::bugs::{self, Bug};

/// A scope remembers this many URLs. A new one replaces that with the fewest rejections.
const URLS_MAX: usize = 16;
/// A URL is suspected after this many rejections in a row, which is more than one task has by default.
const SUSPECT_REJECTIONS: u32 = 20;
/// A URL counts as healthy for this long after a success. An overloaded receiver serves each now and then.
const TRUSTED_FOR: Duration = Duration::from_secs(10);
/// If the deliveries in flight exceed the usual number by more than this, they may be jobs that a suspected
/// URL has accepted. They get some time to show that.
const SPARE_DELIVERIES: u64 = 2;
const PATIENCE: Duration = Duration::from_secs(10);
/// A URL is forgotten after this long without a rejection.
const MEMORY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct FailingUrls {
    urls: Vec<Url>,
    /// The URL and the time of the latest success.
    last_success: Option<(u64, Duration)>,
    /// How many deliveries have started, and how many of them have ended.
    started: u64,
    ended: u64,
    /// How many were in flight at the latest success.
    usual_in_flight: u64,
}

#[derive(Debug, Default)]
struct Url {
    hash: u64,
    rejections: u32,
    last_rejection: Duration,
    trusted_until: Duration,
    suspicion: Option<Suspicion>,
}

#[derive(Debug)]
struct Suspicion {
    since: Duration,
    /// How many deliveries had started by then, and how many of those are still in flight.
    started: u64,
    in_flight: u64,
    /// Up to this many of them are probably those of the other URLs.
    others_in_flight: u64,
    may_be_busy: bool,
    /// Whether another URL has succeeded shortly before, or since.
    is_another_healthy: bool,
    /// Whether [`FailingUrls::on_success`] has said that the URL is down.
    is_reported: bool,
}

impl Suspicion {
    fn is_confirmed(&self, now: Duration) -> bool {
        let has_no_jobs = !self.may_be_busy
            || self.in_flight <= self.others_in_flight
            || now >= self.since + PATIENCE
            || bugs::on(Bug::BusyTenantTakenForDown);
        self.is_another_healthy && has_no_jobs
    }
}

impl FailingUrls {
    /// Records the start of a delivery, and returns its position.
    pub fn on_start(&mut self) -> u64 {
        self.started += 1;
        self.started
    }

    /// Records the end of a delivery. This comes before its result.
    pub fn on_end(&mut self, position: u64) {
        self.ended += 1;
        for suspicion in self.urls.iter_mut().flat_map(|url| &mut url.suspicion) {
            suspicion.in_flight -= u64::from(position <= suspicion.started);
        }
    }

    /// Records the rejection of the delivery at `position`, and returns whether the URL is down.
    pub fn on_rejection(&mut self, hash: u64, position: u64, now: Duration) -> bool {
        self.forget_old(now);

        // Rejections return first, so the deliveries that this one has overtaken have been accepted.
        let overtaken = position.saturating_sub(self.ended);
        let others_in_flight = self.usual_in_flight + SPARE_DELIVERIES;
        let suspicion = Suspicion {
            since: now,
            started: self.started,
            in_flight: self.started - self.ended,
            others_in_flight,
            may_be_busy: overtaken > others_in_flight,
            is_another_healthy: self
                .last_success
                .is_some_and(|(other, at)| other != hash && now < at + TRUSTED_FOR),
            is_reported: false,
        };

        let url = self.get_or_insert(hash);
        url.rejections = url.rejections.saturating_add(1);
        url.last_rejection = now;

        let is_suspect = url.rejections >= SUSPECT_REJECTIONS && now >= url.trusted_until;
        is_suspect && url.suspicion.get_or_insert(suspicion).is_confirmed(now)
    }

    /// Records a success, and returns whether it is the first since another URL has been found down.
    pub fn on_success(&mut self, hash: u64, took: Duration, now: Duration) -> bool {
        self.forget_old(now);
        self.last_success = Some((hash, now));
        self.usual_in_flight = self.started - self.ended;

        let started = now.saturating_sub(took);
        let mut has_found_one = false;

        for url in &mut self.urls {
            if url.hash == hash {
                *url = Url {
                    hash,
                    last_rejection: url.last_rejection,
                    trusted_until: now + TRUSTED_FOR,
                    ..Url::default()
                };
            } else if let Some(suspicion) = &mut url.suspicion {
                suspicion.is_another_healthy |= suspicion.since <= started;
                if suspicion.is_confirmed(now) && !suspicion.is_reported {
                    suspicion.is_reported = true;
                    has_found_one = true;
                }
            }
        }
        has_found_one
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
mod tests {
    use super::*;

    const HEALTHY: u64 = 10_000;
    const DOWN: u64 = 10_001;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn reject(urls: &mut FailingUrls, url: u64, count: u32, second: u64) {
        for _ in 0..count {
            urls.on_rejection(url, urls.started, at(second));
        }
    }

    #[test]
    fn url_is_down_if_another_succeeds_after_twenty_rejections() {
        let is_down = |rejections, took| {
            let mut urls = FailingUrls::default();
            reject(&mut urls, DOWN, rejections, 5);
            urls.on_success(HEALTHY, at(took), at(6))
        };

        assert!(is_down(20, 1));

        assert!(!is_down(19, 1));
        assert!(!is_down(20, 2));
    }

    #[test]
    fn url_is_down_at_once_if_another_has_succeeded_in_the_last_ten_seconds() {
        let is_down = |succeeded, second| {
            let mut urls = FailingUrls::default();
            urls.on_success(succeeded, at(0), at(0));
            reject(&mut urls, DOWN, 19, second);
            urls.on_rejection(DOWN, urls.started, at(second))
        };

        assert!(is_down(HEALTHY, 9));

        assert!(!is_down(HEALTHY, 10));
        assert!(!is_down(DOWN, 9));
    }

    #[test]
    fn url_is_trusted_for_ten_seconds_after_a_success() {
        let is_down_at = |second| {
            let mut urls = FailingUrls::default();
            reject(&mut urls, DOWN, 20, 0);
            urls.on_success(HEALTHY, at(0), at(0));
            urls.on_success(DOWN, at(0), at(0));

            reject(&mut urls, DOWN, 20, second);
            urls.on_success(HEALTHY, at(0), at(second));
            urls.on_rejection(DOWN, urls.started, at(second))
        };

        assert!(!is_down_at(9));
        assert!(is_down_at(10));
    }

    #[test]
    fn three_unusual_deliveries_get_ten_seconds_to_show_that_a_url_is_only_busy() {
        let is_down = |ended: u64, second| {
            let mut urls = FailingUrls::default();
            urls.on_start();
            urls.on_success(HEALTHY, at(0), at(0));

            for _ in 0..3 {
                urls.on_start();
            }
            reject(&mut urls, DOWN, 20, 0);

            let later = urls.on_start();
            urls.on_end(later);
            (1..=ended).for_each(|position| urls.on_end(position));
            urls.on_rejection(DOWN, urls.started, at(second))
        };

        assert!(is_down(1, 0));
        assert!(is_down(0, 10));

        assert!(!is_down(0, 9));
    }

    #[test]
    fn url_is_forgotten_after_a_minute() {
        let is_down_at = |second| {
            let mut urls = FailingUrls::default();
            reject(&mut urls, DOWN, 20, 0);
            urls.on_success(HEALTHY, at(0), at(0));
            urls.on_rejection(DOWN, urls.started, at(second))
        };

        assert!(is_down_at(59));
        assert!(!is_down_at(60));
    }

    #[test]
    fn seventeenth_url_replaces_the_one_with_the_fewest_rejections() {
        let mut urls = FailingUrls::default();
        for id in 0..17 {
            let rejections = if id == 7 { 20 } else { 21 };
            reject(&mut urls, id, rejections, 0);
        }
        urls.on_success(HEALTHY, at(0), at(0));

        assert!(urls.on_rejection(0, urls.started, at(0)));
        assert!(urls.on_rejection(16, urls.started, at(0)));
        assert!(!urls.on_rejection(7, urls.started, at(0)));
    }
}
