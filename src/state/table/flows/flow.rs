//! A flow in memory.

use std::collections::{BTreeMap, BTreeSet};

use super::credit::CreditHistory;
use super::read_ahead::ReadAhead;
use super::run_queue::{Wakeup, trigger_time};
use crate::model::limits::DEFERRAL_MAX;
use crate::model::{Seq, Span, Time};
use crate::state::record::flow_descriptor::{FlowDescriptor, FlowGroupKind};
use crate::state::record::flow_index::{FIRST_POSITION, FlowId, Position};
use crate::state::record::flow_row::{FlowRow, KeyHolder};
use crate::state::record::flow_scope::{FlowClass, FlowGroup, FlowTotals};

/// A flow counts as stalled if a triggered attempt has been due for this long. A start is recorded
/// only after a little more than a second.
const STALLED_AFTER: Span = Span::millis(1_500);

/// The flows are boxed because ascending keys leave the map's nodes half empty.
pub(crate) type FlowMap = BTreeMap<FlowId, Box<Flow>>;

#[derive(Debug)]
pub(crate) struct Flow {
    pub descriptor: FlowDescriptor,
    /// See [`FlowGroup::layout`].
    pub layout: u64,
    /// The attempts that are triggered and not known to have started.
    pub triggered: BTreeSet<Position>,
    /// The number of running and accepted tasks.
    pub in_progress: usize,
    /// Those tasks, if the group is ordered.
    pub ordered_in_progress: BTreeSet<Seq>,
    /// See `key_holders.rs`.
    pub holder: Option<KeyHolder>,
    pub deferred_until: Time,

    // The remaining fields are local to this node.
    pub ahead: ReadAhead,
    pub wakeup: Wakeup,
    pub history: CreditHistory,
    /// What the flow's scopes have counted of it, as of the end of the last log entry.
    pub(super) counted: FlowTotals,
    pub(super) is_touched: bool,
}

impl Flow {
    pub(super) fn new(descriptor: FlowDescriptor, layout: u64) -> Flow {
        Flow {
            ahead: ReadAhead::starting_at((descriptor.waiting > 0).then_some(FIRST_POSITION)),
            descriptor,
            layout,
            triggered: BTreeSet::new(),
            in_progress: 0,
            ordered_in_progress: BTreeSet::new(),
            holder: None,
            deferred_until: Time(0),
            wakeup: Wakeup::Task,
            history: CreditHistory::default(),
            counted: FlowTotals::default(),
            is_touched: false,
        }
    }

    /// The caller must add the flow's open attempts.
    pub(super) fn from_row(row: FlowRow, retired: bool) -> Flow {
        let descriptor = FlowDescriptor {
            group: row.group.key,
            lane: row.lane,
            destination: row.group.destination,
            retired,
            waiting: row.waiting,
            backlog: row.backlog,
        };
        let mut flow = Flow::new(descriptor, row.group.layout);
        flow.holder = row.holder;
        flow.deferred_until = row.deferred_until;
        flow.counted = flow.totals();
        if let Some(head) = row.head {
            flow.ahead = ReadAhead::starting_at(Some((head.sorted_at, Seq(0))));
        }
        flow
    }

    /// Returns the flow's row without its head.
    pub(super) fn to_row(&self) -> FlowRow {
        FlowRow {
            group: self.group(),
            lane: self.descriptor.lane,
            waiting: self.descriptor.waiting,
            backlog: self.descriptor.backlog,
            holder: self.holder,
            deferred_until: self.deferred_until,
            has_attempts: self.has_attempts(),
            head: None,
        }
    }

    pub fn group(&self) -> FlowGroup {
        FlowGroup {
            destination: self.descriptor.destination,
            layout: self.layout,
            key: self.descriptor.group.clone(),
        }
    }

    pub(super) fn totals(&self) -> FlowTotals {
        FlowTotals {
            flows: 1,
            waiting: self.descriptor.waiting as i64,
            backlog: self.descriptor.backlog as i64,
        }
    }

    /// Returns whether the flow triggers one task at a time.
    pub fn is_ordered(&self) -> bool {
        self.takes_attempts() && self.descriptor.group.is_ordered()
    }

    /// Returns whether tasks are triggered from this flow, instead of moving to another first.
    pub fn takes_attempts(&self) -> bool {
        self.descriptor.lane.is_some() && !self.descriptor.retired
    }

    pub fn has_attempts(&self) -> bool {
        !self.triggered.is_empty() || self.in_progress > 0
    }

    /// Returns whether the flow takes up room; see `room.rs`.
    pub(super) fn is_active(&self) -> bool {
        !self.triggered.is_empty()
            && self.in_progress == 0
            && self.descriptor.group.class() != FlowClass::Internal
    }

    /// A deferral that ends too far ahead was made by a wrong clock, and is ignored.
    pub fn is_deferred(&self, now: Time) -> bool {
        now < self.deferred_until && self.deferred_until <= now.plus(DEFERRAL_MAX)
    }

    /// Returns whether an attempt should have started by `now`.
    pub fn is_stalled(&self, now: Time) -> bool {
        (self.triggered.first()).is_some_and(|(at, _)| now.since(*at) > STALLED_AFTER)
    }

    /// Returns the number of tasks that use up the flow's credit.
    pub fn load(&self) -> usize {
        self.triggered.len()
            + if self.is_ordered() {
                self.in_progress
            } else {
                0
            }
    }

    /// Returns when the leader has to act on a task whose position has the time `at`.
    pub fn wakeup_time(&self, at: Time) -> Time {
        // An ordered flow gets no lead, since a task that is due earlier may still arrive.
        if self.is_ordered() || self.descriptor.group.kind == FlowGroupKind::Expiry {
            at
        } else {
            trigger_time(at)
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.descriptor.waiting == 0 && !self.has_attempts() && self.holder.is_none()
    }
}
