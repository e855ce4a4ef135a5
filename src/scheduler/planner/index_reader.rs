//! Fills the wake queue with the schedules that are due within the next seconds.
//!
//! The reader moves a window over the index. The state machine reports changes within the part that
//! has been read, so that none is missed.

use super::next_step::wake_time;
use super::wake_queue::WakeQueue;
use crate::model::{Span, Time};
use crate::state::{ScheduleDue, ScheduleSet, State, StoreFault};

/// The window is extended once less than this remains. It covers the planner's longest sleep and its
/// lookahead.
const WINDOW_MIN: Span = Span::seconds(8);
const WINDOW_STEP: Span = Span::seconds(4);
/// Number of index entries read each time the state lock is taken.
const BATCH_SIZE: usize = 1_024;

#[derive(Default)]
pub(super) struct IndexReader {
    /// The end of the window, once there is one.
    until: Option<Time>,
    pending: Pending,
    /// The position of the pending scan.
    after: Option<Vec<u8>>,
}

/// What has yet to be read.
#[derive(Clone, Copy, Default)]
enum Pending {
    #[default]
    Ready,
    DueFrom(Time),
    Nothing,
}

impl IndexReader {
    /// Returns whether the index will not remind the planner of a schedule that wakes at `at`.
    pub(super) fn covers(&self, at: Time) -> bool {
        Some(at) <= self.until
    }

    /// Adds changed schedules and one batch of the index to `queue`. Returns whether the whole
    /// window has been read.
    pub(super) fn read(
        &mut self,
        state: &mut State,
        queue: &mut WakeQueue,
        now: Time,
    ) -> Result<bool, StoreFault> {
        let until = self.extend_window(now);
        state.watch_schedules(Some(until));
        let mut insert = |due: Option<ScheduleDue>, id| {
            let wake = due.map(|due| wake_time(due.at, due.allows_overlap));
            queue.insert(wake.unwrap_or(now), id);
        };
        for (due, id) in state.take_schedule_wakeups() {
            insert(due, id);
        }
        let after = self.after.as_deref();
        let following = match self.pending {
            Pending::Ready => {
                let page = state.schedule_ids(ScheduleSet::Ready, after, BATCH_SIZE)?;
                page.items.into_iter().for_each(|id| insert(None, id));
                self.after = page.next;
                Pending::DueFrom(Time(0))
            }
            Pending::DueFrom(from) => {
                let page = state.due_schedules((from, until), after, BATCH_SIZE)?;
                page.items
                    .into_iter()
                    .for_each(|(due, id)| insert(Some(due), id));
                self.after = page.next;
                Pending::Nothing
            }
            Pending::Nothing => Pending::Nothing,
        };
        if self.after.is_none() {
            self.pending = following;
        }
        Ok(matches!(self.pending, Pending::Nothing))
    }

    fn extend_window(&mut self, now: Time) -> Time {
        if let Some(until) = self.until {
            if until >= now.plus(WINDOW_MIN) {
                return until;
            }
            if matches!(self.pending, Pending::Nothing) {
                self.pending = Pending::DueFrom(Time(until.0 + 1));
            }
        }
        *self.until.insert(now.plus(WINDOW_MIN).plus(WINDOW_STEP))
    }
}
