//! The URLs whose failures a path class has seen, as long as they are few.
//!
//! Once all of them have been set apart, nothing speaks against the rest of the class.

use std::time::Duration;

use crate::executor::flow::key::ScopeId;

/// If more URLs than this fail, the trouble is probably common to all of them.
const CULPRITS_MAX: usize = 8;
/// A failure is remembered for this long, and then for as long as the class is throttled.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct Culprit {
    url: ScopeId,
    last_failure: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Culprits {
    known: Vec<Culprit>,
    /// The latest failure of a URL that did not fit into that list.
    last_other_failure: Option<Duration>,
}

impl Culprits {
    /// Records the failure of an attempt that was sent within the class, or the first of a URL outside it.
    pub fn record(&mut self, url: ScopeId, is_class_throttled: bool, now: Duration) {
        let is_over = |failure: Duration| now >= failure + REMEMBERED_FOR && !is_class_throttled;
        self.last_other_failure.take_if(|failure| is_over(*failure));
        self.known
            .retain(|culprit| culprit.url != url && !is_over(culprit.last_failure));

        if self.known.len() < CULPRITS_MAX {
            let last_failure = now;
            self.known.push(Culprit { url, last_failure });
        } else {
            self.last_other_failure = Some(now);
        }
    }

    pub fn are_few(&self) -> bool {
        self.last_other_failure.is_none()
    }

    pub fn are_few_but_some(&self) -> bool {
        self.are_few() && !self.known.is_empty()
    }

    /// Returns whether there are some, and all of them satisfy `predicate`.
    pub fn are_all(&self, predicate: impl Fn(ScopeId) -> bool) -> bool {
        let mut urls = self.known.iter().map(|culprit| culprit.url);
        self.are_few_but_some() && urls.all(predicate)
    }
}
