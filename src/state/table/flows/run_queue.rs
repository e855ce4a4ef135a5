//! Which flows the leader has to look at, and when. Every node maintains this, so that any can take
//! over, but it is not replicated and does not affect the results of the state machine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::failing::FailingFlows;
use super::{Flow, FlowMap};
use crate::model::limits::{TRIGGER_LEAD, TRIGGER_STEP};
use crate::model::{Span, Time};
use crate::state::record::flow_index::FlowId;
use crate::wheel::Wheel;

/// Maximum number of timers that one call moves to the run queue.
const EXPIRE_MAX: usize = 8_192;
/// The run queue is compacted when deleted flows take up more entries than this.
const GARBAGE_MAX: usize = 4_096;
/// While this many flows are on time, only busy ones join them. A herd of flows that fall due
/// together then delays those by a round or two, instead of until the whole herd has had its turn.
const ON_TIME_MAX: usize = 256;
/// How many of those places one application can take at a time, so that its flood leaves some free.
const APP_ON_TIME_MAX: usize = ON_TIME_MAX / 2;
/// A flow is busy for this long after one of its attempts has ended.
const BUSY_FOR: Span = Span::seconds(10);
/// A flow that gets its turn this long after its time goes after those that are on time.
const MISSED_BY: Span = Span::millis(500);
/// The flows that are behind get at least one in this many turns.
const BEHIND_SHARE: u32 = 8;

/// Returns when the leader triggers a task that is due at `at`. Rounding to steps lets the tasks of
/// all flows share one log entry per step.
pub(crate) fn trigger_time(at: Time) -> Time {
    let ahead = at.0.saturating_sub(TRIGGER_LEAD.0);
    Time(ahead - ahead % TRIGGER_STEP.0)
}

/// Returns the latest due time whose [`trigger_time`] has come at `now`.
pub(crate) fn trigger_horizon(now: Time) -> Time {
    let step_end = Time(now.0 - now.0 % TRIGGER_STEP.0).plus(Span(TRIGGER_STEP.0 - 1));
    step_end.plus(TRIGGER_LEAD)
}

/// What a flow waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wakeup {
    /// A waiting task.
    #[default]
    Task,
    /// Its turn in the run queue.
    Turn,
    Time(Time),
    /// Its [`Flow::load`] falling to this number.
    Load(usize),
    /// The end of a pause.
    Resume,
    /// Its turn in its group's line, which moves when there is room.
    Room,
}

impl Flow {
    fn is_busy(&self, now: Time) -> bool {
        self.has_attempts() || now.since(self.history.last_progress) < BUSY_FOR
    }

    /// Never true for a queue, whose attempts start only as fast as its workers ask for them.
    fn is_failing(&self) -> bool {
        self.history.failures.is_failing
            && self.takes_attempts()
            && self.descriptor.group.queue.is_none()
    }
}

/// The flows that may have work now, and the timers of the others.
pub(crate) struct RunQueue {
    /// The flows that are on time, in round-robin order. They go first.
    on_time: VecDeque<FlowId>,
    /// The flows that work off a backlog, or whose attempts do not start.
    behind: VecDeque<FlowId>,
    pub failing: FailingFlows,
    turns: u32,
    /// An entry is valid only while it matches its flow's [`Wakeup`].
    timers: Wheel,
}

impl Default for RunQueue {
    fn default() -> RunQueue {
        RunQueue {
            on_time: VecDeque::new(),
            behind: VecDeque::new(),
            failing: FailingFlows::default(),
            turns: 0,
            timers: Wheel::new(0),
        }
    }
}

impl RunQueue {
    /// Returns the number of flows in line for [`RunQueue::pop`].
    pub fn len(&self) -> usize {
        self.on_time.len() + self.behind.len()
    }

    /// Changes what a flow waits for. A flow stays in the run queue until it is taken from it.
    pub fn set(&mut self, id: FlowId, flow: &mut Flow, wakeup: Wakeup) {
        if flow.wakeup == wakeup || flow.wakeup == Wakeup::Turn {
            return;
        }
        if let Wakeup::Time(_) = std::mem::replace(&mut flow.wakeup, wakeup) {
            self.timers.cancelled(1);
        }
        match wakeup {
            Wakeup::Turn if flow.is_failing() => self.failing.push(&flow.descriptor.group.app, id),
            Wakeup::Turn if flow.history.is_behind => self.behind.push_back(id),
            Wakeup::Turn => self.on_time.push_back(id),
            Wakeup::Time(at) => self.timers.insert(at.0, id.0),
            Wakeup::Task | Wakeup::Load(_) | Wakeup::Resume | Wakeup::Room => {}
        }
    }

    /// Makes a flow that is not blocked wake up by `at`.
    pub fn wake_by(&mut self, id: FlowId, flow: &mut Flow, at: Time) {
        match flow.wakeup {
            Wakeup::Time(earlier) if earlier <= at => {}
            Wakeup::Time(_) | Wakeup::Task => self.set(id, flow, Wakeup::Time(at)),
            Wakeup::Turn | Wakeup::Load(_) | Wakeup::Resume | Wakeup::Room => {}
        }
    }

    /// Gives a turn to the flows whose time has come.
    pub fn expire(&mut self, flows: &mut FlowMap, now: Time) {
        let mut slots = Vec::new();
        self.timers.expire(now.0, EXPIRE_MAX, &mut slots);
        let mut on_time_of_app = BTreeMap::<Arc<str>, usize>::new();
        for slot in slots {
            let flow = flows.get_mut(&FlowId(slot.key));
            let Some(flow) = flow.filter(|flow| flow.wakeup == Wakeup::Time(Time(slot.due))) else {
                continue;
            };
            // The wheel returns entries early after the clock was set back.
            if slot.due > now.0 {
                self.timers.insert(slot.due, slot.key);
            } else {
                flow.wakeup = Wakeup::Task;
                let mut has_priority = flow.is_busy(now);
                let is_on_time = now.since(Time(slot.due)) < MISSED_BY;
                if !has_priority && is_on_time && self.on_time.len() < ON_TIME_MAX {
                    let app = flow.descriptor.group.app.clone();
                    let taken = on_time_of_app.entry(app).or_default();
                    *taken += 1;
                    has_priority = *taken <= APP_ON_TIME_MAX;
                }
                flow.history.is_behind = flow.is_stalled(now) || !has_priority;
                self.set(FlowId(slot.key), flow, Wakeup::Turn);
            }
        }
    }

    /// Takes the flow whose turn it is. The caller must [`RunQueue::set`] its next wakeup.
    pub fn pop(&mut self, flows: &mut FlowMap) -> Option<FlowId> {
        self.turns = self.turns.wrapping_add(1);
        let (first, second) = if self.turns.is_multiple_of(BEHIND_SHARE) {
            (&mut self.behind, &mut self.on_time)
        } else {
            (&mut self.on_time, &mut self.behind)
        };
        while let Some(id) = first.pop_front().or_else(|| second.pop_front()) {
            // An evicted flow leaves its entry behind, and may have been read again since.
            match flows
                .get_mut(&id)
                .filter(|flow| flow.wakeup == Wakeup::Turn)
            {
                // Its failure was recorded while it was in line.
                Some(flow) if flow.is_failing() => {
                    self.failing.push(&flow.descriptor.group.app, id)
                }
                Some(flow) => {
                    flow.wakeup = Wakeup::Task;
                    return Some(id);
                }
                None => {}
            }
        }
        None
    }

    /// Like [`RunQueue::pop`], for the failing flows.
    pub fn pop_failing(&mut self, flows: &mut FlowMap) -> Option<FlowId> {
        while let Some(id) = self.failing.pop() {
            if let Some(flow) = flows
                .get_mut(&id)
                .filter(|flow| flow.wakeup == Wakeup::Turn)
            {
                flow.wakeup = Wakeup::Task;
                return Some(id);
            }
        }
        None
    }

    /// Returns a lower bound on when a flow will next have work.
    pub fn next_wakeup(&self) -> Option<Time> {
        if self.len() > 0 {
            return Some(Time(0));
        }
        let timer = self.timers.next_due().map(Time);
        timer.into_iter().chain(self.failing.next_turn()).min()
    }

    /// Frees the entries of deleted and evicted flows if there are many. Followers never consume them.
    pub fn sweep(&mut self, flows: &FlowMap) {
        if self.len() + self.failing.len() > 2 * flows.len() + GARBAGE_MAX {
            let mut kept = BTreeSet::new();
            let mut keep = |id: &FlowId| flows.contains_key(id) && kept.insert(*id);
            self.on_time.retain(&mut keep);
            self.behind.retain(&mut keep);
            self.failing.retain(keep);
        }
        if self.timers.wants_sweep() {
            self.timers.sweep(|slot| {
                let flow = flows.get(&FlowId(slot.key));
                flow.is_some_and(|flow| flow.wakeup == Wakeup::Time(Time(slot.due)))
            });
        }
    }
}
