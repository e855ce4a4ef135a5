//! Totals over all schedules. They are updated with each change, and saved with each checkpoint from
//! feature level 13.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::{Schedule, split_schedule_id};

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ScheduleStats {
    pub counts: ScheduleCounts,
    /// The number of schedules that are not deleted, for each application that has any.
    pub by_app: BTreeMap<Arc<str>, u64>,
}

/// The sums over a set of schedules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ScheduleCounts {
    /// Schedules that are not deleted, including paused and finished ones.
    pub live: u64,
    pub paused: u64,
    pub deleted: u64,
    /// Unfinished runs.
    pub running: u64,
    /// Occurrences that wait for an earlier run.
    pub queued: u64,
    /// The size of all retained definitions.
    pub bytes: u64,
    /// Occurrences by outcome, as in [`Schedule::totals`].
    pub outcomes: [u64; 9],
}

impl ScheduleCounts {
    pub(crate) fn of(s: &Schedule) -> ScheduleCounts {
        let is_live = s.deleted.is_none();
        ScheduleCounts {
            live: is_live.into(),
            paused: (is_live && s.paused.is_some()).into(),
            deleted: (!is_live).into(),
            running: s.running.len() as u64,
            queued: s.queue.len() as u64,
            bytes: s.bytes() as u64,
            outcomes: s.totals,
        }
    }
}

impl ScheduleStats {
    pub(crate) fn add(&mut self, s: &Schedule) {
        self.replace(&s.id, ScheduleCounts::default(), ScheduleCounts::of(s));
    }

    /// Replaces the contribution of the schedule `id`.
    pub(crate) fn replace(&mut self, id: &str, old: ScheduleCounts, new: ScheduleCounts) {
        let update = |sum: &mut u64, old: u64, new| *sum = sum.wrapping_sub(old).wrapping_add(new);
        let sums = &mut self.counts;
        update(&mut sums.live, old.live, new.live);
        update(&mut sums.paused, old.paused, new.paused);
        update(&mut sums.deleted, old.deleted, new.deleted);
        update(&mut sums.running, old.running, new.running);
        update(&mut sums.queued, old.queued, new.queued);
        update(&mut sums.bytes, old.bytes, new.bytes);
        for (n, sum) in sums.outcomes.iter_mut().enumerate() {
            update(sum, old.outcomes[n], new.outcomes[n]);
        }
        if old.live != new.live {
            let (app, _) = split_schedule_id(id);
            let count = self.by_app.entry(app.into()).or_default();
            update(count, old.live, new.live);
            if *count == 0 {
                self.by_app.remove(app);
            }
        }
    }

    pub fn of_app(&self, app: &str) -> u64 {
        self.by_app.get(app).copied().unwrap_or(0)
    }
}
