//! The leader's progress through the catalog's lines (`record/flow_row.rs`), and the flows in memory
//! that wait for room. Not replicated.
//!
//! A line's turn opens the lines of its next children, and a group's turn reads its next flows into
//! memory. Open lines take turns, so applications share the leader equally, and so do an application's
//! groups.
//!
//! Invariant: a flow that is not in memory is ahead of the cursor in its group's line, or that line is
//! not open and is itself ahead of the cursor in its parent's. A line therefore stays open until all
//! cursors are rewound, which happens whenever the catalog changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::policies::queue_groups;
use super::room::PolledQueue;
use super::run_queue::Wakeup;
use super::{Flow, FlowMap, FlowTable};
use crate::model::{Span, Time};
use crate::state::record::catalog_key::LinePosition;
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_row::{LineKind, NEVER};
use crate::state::record::flow_scope::{FlowClass, FlowGroup, FlowScope, queue_destination};

pub(crate) type LineId = (FlowScope, LineKind);

pub(crate) struct Line {
    /// A lower bound on the next stored entry, or `None` if there is none. The default position
    /// stands for a line that has not been read yet.
    pub cursor: Option<LinePosition>,
    /// While the line is behind, the time from which entries that are still on time are read.
    pub ahead: Time,
    /// A group's flows in memory that wait for room. An entry is valid only while its flow's wakeup
    /// is [`Wakeup::Room`].
    pub waiting: VecDeque<FlowId>,
    /// Whether the last turn went to `waiting`, which alternates with the stored entries.
    pub served_waiting: bool,
    pub recheck_delay: Span,
    wakeup: Wakeup,
}

impl Line {
    fn new(from: Time) -> Line {
        Line {
            cursor: Some(LinePosition::before(from)),
            ahead: Time(0),
            waiting: VecDeque::new(),
            served_waiting: false,
            recheck_delay: Span::ZERO,
            wakeup: Wakeup::Task,
        }
    }

    pub fn has_stored(&self, until: Time) -> bool {
        self.cursor.as_ref().is_some_and(|next| next.at <= until)
    }
}

#[derive(Default)]
pub(crate) struct Lines {
    open: BTreeMap<LineId, Line>,
    turns: VecDeque<LineId>,
    timers: BTreeSet<(Time, LineId)>,
    /// Whether the lines that have no open parent have been opened since the last rewind.
    has_roots: bool,
}

impl Lines {
    /// Gives a line a turn. If it is not open yet, its first entry is not before `from`.
    pub fn open(&mut self, id: LineId, from: Time) {
        (self.open.entry(id.clone())).or_insert_with(|| Line::new(from));
        self.set_wakeup(id, Wakeup::Turn);
    }

    /// Puts a flow in line for room. The caller must set its wakeup to [`Wakeup::Room`].
    pub fn join(&mut self, group: FlowGroup, flow: FlowId) {
        let id = (FlowScope::Group(group), LineKind::Ready);
        let line = self.open.entry(id.clone());
        line.or_insert_with(|| Line::new(Time(0)))
            .waiting
            .push_back(flow);
        self.set_wakeup(id, Wakeup::Turn);
    }

    /// Returns whether flows of a group that are due by `now` wait for their turn.
    pub fn is_queueing(&self, group: &FlowGroup, now: Time) -> bool {
        let line = self
            .open
            .get(&(FlowScope::Group(group.clone()), LineKind::Ready));
        line.is_some_and(|line| !line.waiting.is_empty() || line.has_stored(now))
    }

    /// A line stays in the queue of turns until it is taken from it.
    pub fn set_wakeup(&mut self, id: LineId, wakeup: Wakeup) {
        let Some(line) = self
            .open
            .get_mut(&id)
            .filter(|line| line.wakeup != Wakeup::Turn)
        else {
            return;
        };
        if let Wakeup::Time(at) = std::mem::replace(&mut line.wakeup, wakeup) {
            self.timers.remove(&(at, id.clone()));
        }
        match wakeup {
            Wakeup::Turn => self.turns.push_back(id),
            Wakeup::Time(at) => drop(self.timers.insert((at, id))),
            _ => {}
        }
    }

    /// Gives a turn to up to `max` of the lines whose time has come.
    pub fn expire(&mut self, now: Time, max: usize) {
        let due = self
            .timers
            .iter()
            .take_while(|(at, _)| *at <= now)
            .take(max);
        for id in Vec::from_iter(due.map(|(_, id)| id.clone())) {
            self.set_wakeup(id, Wakeup::Turn);
        }
    }

    /// Removes the line whose turn it is. The caller must [`Lines::put_back`] it.
    pub fn take_turn(&mut self) -> Option<(LineId, Line)> {
        self.open.remove_entry(&self.turns.pop_front()?)
    }

    pub fn put_back(&mut self, id: LineId, mut line: Line, wakeup: Wakeup) {
        line.wakeup = Wakeup::Task;
        self.open.insert(id.clone(), line);
        self.set_wakeup(id, wakeup);
    }

    /// Gives a turn to the blocked lines that the room of `flow` is free for.
    pub(super) fn on_room_freed(&mut self, flow: &Flow) {
        if self.timers.is_empty() {
            return;
        }
        for id in flow.group().scopes().map(|scope| (scope, LineKind::Ready)) {
            if (self.open.get(&id)).is_some_and(|line| line.recheck_delay > Span::ZERO) {
                self.set_wakeup(id, Wakeup::Turn);
            }
        }
    }

    /// Moves the cursors of a group's lines back to a flow that has just been evicted.
    pub(super) fn revisit(&mut self, id: FlowId, flow: &Flow) {
        if self.open.is_empty() {
            return;
        }
        let at = flow.ahead.lower_bound().map_or(NEVER, |(at, _)| at);
        for kind in LineKind::ALL {
            let line_id = (FlowScope::Group(flow.group()), kind);
            let position = LinePosition::of_flow(at, id);
            if let Some(line) = self.open.get_mut(&line_id) {
                line.cursor = line.cursor.take().into_iter().chain([position]).min();
                line.ahead = line.ahead.min(at);
                self.set_wakeup(line_id, Wakeup::Turn);
            }
        }
    }

    /// Closes all lines, except those in which `flows` wait, which start again.
    pub(super) fn rewind(&mut self, flows: &FlowMap) {
        let is_waiting = |id: &FlowId| flows.get(id).is_some_and(|f| f.wakeup == Wakeup::Room);
        for (id, mut line) in std::mem::take(self).open {
            line.waiting.retain(is_waiting);
            if !line.waiting.is_empty() {
                let waiting = line.waiting;
                let line = Line {
                    waiting,
                    ..Line::new(Time(0))
                };
                self.put_back(id, line, Wakeup::Turn);
            }
        }
    }

    fn wake_groups(&mut self, destination: u64) {
        let first = (
            FlowScope::Group(FlowGroup::first(destination)),
            LineKind::Ready,
        );
        let lines = self.open.range(first..).take_while(
            |((scope, _), _)| matches!(scope, FlowScope::Group(group) if group.destination == destination),
        );
        let lines = lines.filter(|(_, line)| !line.waiting.is_empty());
        for id in Vec::from_iter(lines.map(|(id, _)| id.clone())) {
            self.set_wakeup(id, Wakeup::Turn);
        }
    }
}

impl FlowTable {
    /// Opens the lines through which all others are reached, if any flow is not in memory.
    pub fn open_root_lines(&mut self) {
        if self.lines.has_roots || self.is_complete() {
            return;
        }
        self.lines.has_roots = true;
        for class in FlowClass::ALL {
            (self.lines).open((FlowScope::Class(class), LineKind::Ready), Time(0));
        }
        for scope in self.retired_scopes.iter() {
            for kind in LineKind::ALL {
                self.lines.open((scope.clone(), kind), Time(0));
            }
        }
        for queue in Vec::from_iter(self.room.polled().cloned()) {
            self.open_polled_lines(&queue);
        }
    }

    /// Returns a lower bound on when a line will next need a turn.
    pub fn next_line_turn(&self) -> Option<Time> {
        let lines = &self.lines;
        if !lines.turns.is_empty() || !(lines.has_roots || self.is_complete()) {
            return Some(Time(0));
        }
        lines.timers.first().map(|(at, _)| *at)
    }

    /// Takes note that workers poll a queue.
    pub fn add_demand(&mut self, queue: PolledQueue, now: Time) {
        self.lines.wake_groups(queue_destination(&queue.0));
        if self.lines.has_roots {
            self.open_polled_lines(&queue);
        }
        self.room.add_demand(queue, now);
    }

    fn open_polled_lines(&mut self, (queue, app): &PolledQueue) {
        let layout = self.policies.queue_layout(queue);
        let scopes = match app {
            Some(app) => Vec::from_iter(queue_groups(queue, app, layout).map(FlowScope::Group)),
            None => vec![FlowScope::Queue(queue.clone(), layout)],
        };
        for scope in scopes {
            self.lines.open((scope, LineKind::Ready), Time(0));
        }
    }
}
