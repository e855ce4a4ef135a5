//! Spreads a large path class over several flows by the ids in its URLs, from feature level 16.
//!
//! A flow triggers its tasks in order, so one tenant's backlog would keep the tasks of the others on disk.
//! A flow for every URL would cost a row for each order instead. So the class's own flow takes only so few
//! tasks that it can trigger them all at once, and the rest go to *buckets*, which keep most tenants apart.

use super::policies::PolicyRoute;
use super::{Flow, FlowTable};
use crate::bugs::{self, Bug};
use crate::capacity::Capacity;

/// How many tasks that have not started the flow of a class takes. Smaller classes need no further flows.
pub(super) const CLASS_TASKS: Capacity = Capacity::new("tasks of a path class", 1_024, 1..=4);
/// The number of buckets of a class.
const BUCKETS: u64 = 256;

/// The top bits of a bucket's lane, by which it is recognised. The others are the class's. A flow that has
/// them by chance only gets the smaller window of a bucket.
const LANE_TAG: u64 = 0xb0c4e7 << 40;
const LANE_TAG_MASK: u64 = !0 << 40;

impl FlowTable {
    /// Returns the lane of the bucket for a route's first attempts, if its URL has an id.
    pub(super) fn bucket_lane(&self, route: &PolicyRoute) -> Option<u64> {
        if !self.has_isolation || bugs::on(Bug::UrlsShareWindow) {
            return None;
        }

        let bucket = route.id_hash? % BUCKETS;
        Some(LANE_TAG | ((route.lane ^ bucket) & !LANE_TAG_MASK))
    }

    /// Returns the same for the tasks of a flow, if that is a bucket for first attempts or for retries.
    pub(super) fn bucket_lane_of(&self, flow: &Flow) -> Option<u64> {
        let lane = flow.descriptor.lane?;
        let paired = self.paired_lane(&flow.descriptor.group, lane)?;

        [lane, paired]
            .into_iter()
            .find(|lane| lane & LANE_TAG_MASK == LANE_TAG)
    }

    pub(super) fn is_bucket(&self, flow: &Flow) -> bool {
        self.bucket_lane_of(flow).is_some()
    }

    /// Returns whether a flow may be that of a path class, whose tasks can move to buckets.
    pub(super) fn may_overflow_to_bucket(&self, flow: &Flow) -> bool {
        self.paired_lane(&flow.descriptor.group, 0).is_some() && !self.is_bucket(flow)
    }

    /// Returns whether further tasks of a class's own flow belong in its buckets.
    pub(super) fn is_class_full(&self, flow: &Flow) -> bool {
        let unstarted = flow.descriptor.waiting as usize + flow.triggered.len();
        unstarted >= CLASS_TASKS.get().min(self.window_max(flow))
    }
}
