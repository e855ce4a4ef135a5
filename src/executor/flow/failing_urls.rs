//! Recognises URLs that are always rejected while others of their path class succeed.
//!
//! Tenants whose URLs differ only in an id share a scope. If one of them is down, its 503s say nothing
//! about the load, and must not throttle the others.

use std::time::Duration;

/// A scope remembers this many URLs. A new one replaces that with the fewest rejections.
const URLS_MAX: usize = 16;
/// A URL is suspected after this many rejections in a row, which is more than one task has by default.
const SUSPECT_REJECTIONS: u32 = 20;
/// A URL counts as healthy for this long after a success. An overloaded receiver serves each now and then.
const TRUSTED_FOR: Duration = Duration::from_secs(10);
/// A URL is forgotten after this long without a rejection.
const MEMORY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct FailingUrls {
    urls: Vec<Url>,
    /// The URL and the time of the latest success.
    last_success: Option<(u64, Duration)>,
}

#[derive(Debug, Default)]
struct Url {
    hash: u64,
    rejections: u32,
    last_rejection: Duration,
    trusted_until: Duration,
    suspected_since: Option<Duration>,
    /// Whether another URL has succeeded shortly before it was suspected, or since.
    is_down: bool,
}

impl FailingUrls {
    /// Records a rejection, and returns whether the URL is down.
    pub fn on_rejection(&mut self, hash: u64, now: Duration) -> bool {
        self.forget_old(now);
        let is_another_healthy = self
            .last_success
            .is_some_and(|(other, at)| other != hash && now < at + TRUSTED_FOR);

        let url = self.get_or_insert(hash);
        url.rejections = url.rejections.saturating_add(1);
        url.last_rejection = now;

        let is_suspect = url.rejections >= SUSPECT_REJECTIONS && now >= url.trusted_until;
        if is_suspect && url.suspected_since.is_none() {
            url.suspected_since = Some(now);
            url.is_down = is_another_healthy;
        }
        url.is_down
    }

    /// Records a success, and returns whether it shows that another URL is down.
    pub fn on_success(&mut self, hash: u64, took: Duration, now: Duration) -> bool {
        self.forget_old(now);
        self.last_success = Some((hash, now));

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
            } else if !url.is_down && url.suspected_since.is_some_and(|since| since <= started) {
                url.is_down = true;
                has_found_one = true;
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
            urls.on_rejection(url, at(second));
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
            urls.on_rejection(DOWN, at(second))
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
            urls.on_rejection(DOWN, at(second))
        };

        assert!(!is_down_at(9));
        assert!(is_down_at(10));
    }

    #[test]
    fn url_is_forgotten_after_a_minute() {
        let is_down_at = |second| {
            let mut urls = FailingUrls::default();
            reject(&mut urls, DOWN, 20, 0);
            urls.on_success(HEALTHY, at(0), at(0));
            urls.on_rejection(DOWN, at(second))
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

        assert!(urls.on_rejection(0, at(0)));
        assert!(urls.on_rejection(16, at(0)));
        assert!(!urls.on_rejection(7, at(0)));
    }
}
