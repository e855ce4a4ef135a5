//! The line of failing flows. They share a rate limit, because a failure is often instant and costs
//! a new connection, so that they could otherwise use up the CPU. Applications take turns, so one
//! with thousands of failing flows does not starve those of another.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::model::limits::{FAILING_TRIGGERS_PER_SECOND, TRIGGER_STEP};
use crate::model::{Span, Time};
use crate::state::record::flow_index::FlowId;

/// How far the failing flows may get ahead of [`FAILING_TRIGGERS_PER_SECOND`].
const BURST: Span = TRIGGER_STEP;
/// The most tasks of failing flows that one event triggers.
pub(crate) const FAILING_BATCH: usize = (FAILING_TRIGGERS_PER_SECOND * BURST.0 / 1_000) as usize;

/// The failing flows that may have work now.
#[derive(Default)]
pub(crate) struct FailingFlows {
    /// No queue is empty.
    by_app: BTreeMap<Arc<str>, VecDeque<FlowId>>,
    /// The keys of `by_app`, in round-robin order.
    apps: VecDeque<Arc<str>>,
    len: usize,
    /// The time up to which the rate limit is used.
    used_until: Time,
}

impl FailingFlows {
    pub fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, app: &Arc<str>, id: FlowId) {
        let queue = self.by_app.entry(app.clone()).or_default();
        if queue.is_empty() {
            self.apps.push_back(app.clone());
        }
        queue.push_back(id);
        self.len += 1;
    }

    pub(super) fn pop(&mut self) -> Option<FlowId> {
        let app = self.apps.pop_front()?;
        let queue = self.by_app.get_mut(&app)?;
        let id = queue.pop_front()?;
        if queue.is_empty() {
            drop(self.by_app.remove(&app))
        } else {
            self.apps.push_back(app)
        }
        self.len -= 1;
        Some(id)
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&FlowId) -> bool) {
        self.by_app.retain(|_, queue| {
            queue.retain(&mut keep);
            !queue.is_empty()
        });
        self.apps.retain(|app| self.by_app.contains_key(app));
        self.len = self.by_app.values().map(VecDeque::len).sum();
    }

    /// Returns when the rate limit allows the next turn, unless no flow is in line.
    pub fn next_turn(&self) -> Option<Time> {
        (self.len > 0).then(|| Time((self.used_until.0 + 1).saturating_sub(BURST.0)))
    }

    /// Charges up to [`FAILING_BATCH`] triggered tasks to the rate limit.
    pub fn charge(&mut self, tasks: usize, now: Time) {
        let cost = (tasks as u64 * 1_000).div_ceil(FAILING_TRIGGERS_PER_SECOND);
        // The upper bound only has an effect if the clock was set back.
        let latest = now.plus(BURST).plus(BURST);
        self.used_until = self.used_until.max(now).plus(Span(cost)).min(latest);
    }
}
