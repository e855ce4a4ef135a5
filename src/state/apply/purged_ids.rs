//! Keeps what outlives a purge: an id's fencing tokens never fall, and its group counts it once.

use crate::bugs::{self, Bug};
use crate::model::{Epoch, Fence, Key, Level, Seq};
use crate::state::apply::State;
use crate::state::record::purged_ids::{PurgeFloor, Tombstone};
use crate::state::record::{CompletionMark, EntryContext};

/// Why a task is purged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PurgeCause {
    Retention,
    Request,
}

impl State {
    /// Records a finished task that is about to be purged. The caller must store `floor` afterwards.
    pub(super) fn remember_purged(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        cause: PurgeCause,
        floor: &mut PurgeFloor,
    ) {
        let task = self.table.task(seq);
        let Some(task) = task.filter(|_| self.core.level >= Level::WORK_ITEMS) else {
            return;
        };
        floor.index = floor.index.max(task.index);
        let group = self.waiting_group_of(task);
        let has_token = task.fence.attempt > 0;
        if group.is_some() || (has_token && cause == PurgeCause::Request) {
            let tombstone = Tombstone {
                fence: task.fence.number(),
                group: group.map(|group| group.seq.0),
                stage: task.stage as u8,
            };
            let at = group.map_or(entry.now, |group| group.at.max(entry.now));
            self.table.put_mark(task.key.clone(), tombstone.to_mark(at));
        } else {
            raise_above(floor, task.fence);
        }
    }

    /// Deletes the mark of `key`. If it is a tombstone, `floor` takes over its fencing token.
    pub(super) fn forget_mark(&mut self, key: &Key, floor: &mut PurgeFloor) {
        if let Some(tombstone) = self.table.take_mark(key).as_ref().and_then(Tombstone::of) {
            raise_above(floor, Fence::from_number(tombstone.fence));
        }
    }

    /// Takes the mark of a task that is being created: an early completion, or a tombstone.
    pub(super) fn take_mark(&mut self, key: &Key) -> (Option<CompletionMark>, Option<Tombstone>) {
        let mark = self.table.take_mark(key);
        match mark.as_ref().and_then(Tombstone::of) {
            Some(tombstone) => (None, Some(tombstone)),
            None => (mark, None),
        }
    }

    /// Covers the tasks that were purged before the feature level rose.
    pub(super) fn raise_floor_above_all_tokens(&mut self, entry: EntryContext) {
        let floor = PurgeFloor {
            epoch: self.core.epoch.0.saturating_add(1),
            index: entry.index,
            first_seq: self.core.next_seq,
        };
        self.store_purge_floor(entry, floor);
    }

    pub(super) fn store_purge_floor(&mut self, entry: EntryContext, floor: PurgeFloor) {
        if floor != self.memos.purge_floor() {
            // The next shard assignment must exceed every token, or its owner would not renew them.
            self.core.epoch = self.core.epoch.max(Epoch(floor.epoch));
            self.memos
                .insert(PurgeFloor::MEMO.into(), floor.to_memo(entry.index));
        }
    }

    /// Returns the highest epoch that a fencing token can have now.
    pub fn epoch(&self) -> Epoch {
        self.core.epoch
    }
}

fn raise_above(floor: &mut PurgeFloor, fence: Fence) {
    if fence.attempt > 0 && !bugs::on(Bug::FenceFallsAfterPurge) {
        floor.epoch = floor.epoch.max(fence.epoch.0.saturating_add(1));
    }
}
