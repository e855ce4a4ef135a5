//! Limits how many notifications go to each webhook. Chat bots drop the excess, or block the sender.
//!
//! The leader holds back the change of an alert, not its task, so messages stay in order and a later
//! evaluation sends whatever still applies. A new leader starts with no history.

use std::collections::{BTreeMap, VecDeque};

use crate::model::{Rate, Span, Time};

/// The longest period of a rate, plus its margin.
const HISTORY: Span = Span::minutes(63);

/// The times of the recent notifications to each URL, oldest first.
#[derive(Default)]
pub(super) struct NotificationPacer(BTreeMap<String, VecDeque<Time>>);

impl NotificationPacer {
    /// Returns whether a notification may go to `url` now, and if so counts it.
    pub fn admit(&mut self, url: &str, rate: Option<Rate>, now: Time) -> bool {
        let sent = self.0.entry(url.to_owned()).or_default();
        let is_full = rate.is_some_and(|rate| {
            // The receiver counts arrivals, which vary in their delay.
            let period = Span(rate.per.0 + rate.per.0 / 20);
            let recent = sent.iter().rev().take_while(|at| now.since(**at) < period);
            recent.count() >= rate.count as usize
        });
        if !is_full {
            sent.push_back(now);
        }
        !is_full
    }

    /// Forgets the notifications that no rate covers, also after the clock was set back.
    pub fn expire(&mut self, now: Time) {
        self.0.retain(|_, sent| {
            sent.retain(|at| *at <= now && now.since(*at) < HISTORY);
            !sent.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_each_url_in_every_period() {
        let mut pacer = NotificationPacer::default();
        let rate = "2/m".parse().ok();
        for (url, at, expected) in [
            ("a", 0, true),
            ("a", 30_000, true),
            ("a", 60_000, false),
            ("b", 60_000, true),
            ("a", 63_000, true),
            ("a", 64_000, false),
        ] {
            pacer.expire(Time(at));
            assert_eq!(pacer.admit(url, rate, Time(at)), expected, "{url} at {at}");
        }
        assert!(pacer.admit("a", None, Time(64_000)));
    }
}
