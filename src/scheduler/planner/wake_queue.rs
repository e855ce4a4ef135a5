//! The schedules that the planner must look at soon, and the order in which it does.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::model::{Span, Time, split_schedule_id};

/// A schedule that should have been planned this long ago counts as catching up.
const CATCH_UP_THRESHOLD: Span = Span::seconds(5);
/// An application with more schedules due than this is in a burst. A million hourly schedules that are
/// spread evenly stay well below it.
const BURST_THRESHOLD: usize = 1_024;

/// A time at which to look at a schedule. It is only a hint: the schedule may have changed since.
pub(super) type Wake = (Time, Arc<str>);

/// Applications take turns, so that one with many schedules due does not delay the others.
#[derive(Default)]
pub(super) struct WakeQueue {
    by_app: BTreeMap<Arc<str>, BTreeSet<Wake>>,
    /// The earliest wake of each application.
    heads: BTreeSet<(Time, Arc<str>)>,
    /// The application after which the next batch starts.
    last_served: Option<Arc<str>>,
}

impl WakeQueue {
    pub(super) fn next(&self) -> Option<Time> {
        self.heads.first().map(|(at, _)| *at)
    }

    pub(super) fn insert(&mut self, at: Time, id: Arc<str>) {
        let (app, _) = split_schedule_id(&id);
        let known = self.by_app.get_key_value(app).map(|(app, _)| app.clone());
        self.edit(&known.unwrap_or_else(|| app.into()), |wakes| {
            wakes.insert((at, id))
        });
    }

    fn edit<T>(&mut self, app: &Arc<str>, f: impl FnOnce(&mut BTreeSet<Wake>) -> T) -> T {
        let wakes = self.by_app.entry(app.clone()).or_default();
        let head = |wakes: &BTreeSet<Wake>| wakes.first().map(|(at, _)| *at);
        let old = head(wakes);
        let result = f(wakes);
        let new = head(wakes);
        if old != new {
            old.map(|at| self.heads.remove(&(at, app.clone())));
            self.heads.extend(new.map(|at| (at, app.clone())));
        }
        if new.is_none() {
            self.by_app.remove(app);
        }
        result
    }

    /// Removes up to `max` wakes that are due at `now`. An application in a burst gets none if
    /// `skip_bursts` is set.
    ///
    /// Within an application, schedules that are on time alternate with those that are catching up.
    pub(super) fn take_due(&mut self, now: Time, max: usize, skip_bursts: bool) -> Vec<Wake> {
        let due = self.heads.iter().take_while(|(at, _)| *at <= now);
        let mut apps: Vec<Arc<str>> = due.map(|(_, app)| app.clone()).collect();
        apps.sort_by(|a, b| {
            let was_served = |app| Some(app) <= self.last_served.as_ref();
            (was_served(a), a).cmp(&(was_served(b), b))
        });
        if skip_bursts {
            apps.retain(|app| {
                self.by_app[app]
                    .iter()
                    .nth(BURST_THRESHOLD)
                    .is_none_or(|(at, _)| *at > now)
            });
        }
        let mut taken = Vec::new();
        let mut prefer_on_time = true;
        while !apps.is_empty() && taken.len() < max {
            apps.retain(|app| {
                if taken.len() == max {
                    return false;
                }
                let wake = self.edit(app, |wakes| pop_due(wakes, now, prefer_on_time));
                self.last_served = Some(app.clone());
                wake.map(|wake| taken.push(wake)).is_some()
            });
            prefer_on_time = !prefer_on_time;
        }
        taken
    }
}

fn pop_due(wakes: &mut BTreeSet<Wake>, now: Time, prefer_on_time: bool) -> Option<Wake> {
    let is_due = |wake: &&Wake| wake.0 <= now;
    let first = wakes.first().filter(is_due)?;
    let behind = Time(now.0.saturating_sub(CATCH_UP_THRESHOLD.0));
    let on_time = (prefer_on_time && first.0 < behind).then(|| {
        let from = Bound::Included((behind, Arc::from("")));
        wakes.range((from, Bound::Unbounded)).next().filter(is_due)
    });
    let wake = on_time.flatten().unwrap_or(first).clone();
    wakes.take(&wake)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(wakes: impl IntoIterator<Item = (u64, String)>) -> WakeQueue {
        let mut queue = WakeQueue::default();
        for (at, id) in wakes {
            queue.insert(Time(at), id.into());
        }
        queue
    }

    fn ids(wakes: Vec<Wake>) -> Vec<String> {
        wakes.into_iter().map(|(_, id)| id.to_string()).collect()
    }

    #[test]
    fn burst_of_one_application_does_not_delay_another() {
        let burst = (0..BURST_THRESHOLD + 3).map(|n| (1_000, format!("bulk.{n:03}")));
        let others = [(1_500, "shop.now".into()), (2_001, "shop.later".into())];
        let mut queue = queue(burst.chain(others));
        assert_eq!(
            ids(queue.take_due(Time(2_000), 3, false)),
            ["bulk.000", "shop.now", "bulk.001"]
        );
        assert_eq!(ids(queue.take_due(Time(2_001), 16, true)), ["shop.later"]);
        assert_eq!(
            queue.take_due(Time(2_001), 2_000, false).len(),
            BURST_THRESHOLD + 1
        );
        assert_eq!(queue.next(), None);
    }

    #[test]
    fn every_application_gets_a_turn() {
        let wakes = ["a.1", "a.2", "b.1", "b.2", "c.1", "c.2"];
        let mut queue = queue(wakes.map(|id| (0, id.to_owned())));
        assert_eq!(ids(queue.take_due(Time(0), 2, false)), ["a.1", "b.1"]);
        assert_eq!(ids(queue.take_due(Time(0), 2, false)), ["c.1", "a.2"]);
    }

    #[test]
    fn backlog_does_not_delay_punctual_schedules() {
        let behind = (0..9).map(|n| (5_500, format!("shop.behind-{n}")));
        let mut queue = queue(behind.chain([(89_900, "shop.now".into())]));
        assert_eq!(
            ids(queue.take_due(Time(90_000), 2, false)),
            ["shop.now", "shop.behind-0"]
        );
    }
}
