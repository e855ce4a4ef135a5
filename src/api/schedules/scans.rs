//! Reads many schedules in batches, between which the state machine can run.

use std::sync::Arc;

use crate::model::Schedule;
use crate::raft::{Busy, Cluster};
use crate::state::ScheduleSet;

/// Number of schedules read each time the state lock is taken.
const SCHEDULES_PER_BATCH: usize = 64;
/// The same for index entries.
pub(super) const ENTRIES_PER_BATCH: usize = 1_024;

/// Calls `each` with every schedule, or `only` with one. This can take minutes, so it must not run on
/// a runtime worker.
pub(super) fn for_each_schedule(
    cluster: &Cluster,
    only: Option<&str>,
    mut each: impl FnMut(&Schedule),
) -> Result<(), Busy> {
    if let Some(id) = only {
        cluster
            .read(|state| state.schedule(id))?
            .inspect(|s| each(s));
        return Ok(());
    }
    let mut after = None;
    loop {
        let page =
            cluster.read(|state| state.schedules_after(after.as_deref(), SCHEDULES_PER_BATCH))?;
        page.items.iter().for_each(|schedule| each(schedule));
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Returns the first `max` ids of a set.
pub(super) fn first_ids(
    cluster: &Cluster,
    set: ScheduleSet<'_>,
    max: usize,
) -> Result<Vec<Arc<str>>, Busy> {
    let mut ids = Vec::new();
    let mut after = None;
    loop {
        let batch = max.clamp(SCHEDULES_PER_BATCH, ENTRIES_PER_BATCH);
        let page = cluster.read(|state| state.schedule_ids(set, after.as_deref(), batch))?;
        ids.extend(page.items);
        after = page.next;
        if after.is_none() || ids.len() >= max {
            ids.truncate(max);
            return Ok(ids);
        }
    }
}
