//! The records that a source has read but not finished, and the choice of those to submit next.
//!
//! A record that the cluster refuses for now waits here while reading goes on. It holds back only
//! later records of its *lane* (its application, queue and key), of its task id, and of the group
//! that it creates.

pub mod positions;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;
use tokio::time::Instant;

use self::positions::{Position, PositionRun};
use super::error::RecordError;
use super::record::id::IdentifiedRecord;
use super::source_requests::{Reply, WaitingRecord};
use crate::api::record_batch::Predecessors;
use crate::model::limits::REQUEST_IDS_KEPT;

/// A source stops reading while its waiting records have this many bytes.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// A smaller record counts as this size, which also bounds the number of waiting records.
const RECORD_BYTES_MIN: usize = 1 << 10;
/// A source stops reading while the saved positions have this many bytes: half of a status.
const POSITIONS_BYTES_MAX: usize = 32 << 10;
/// Maximum number of submits with `replace` for one task between two commits. After a crash they
/// are repeated, and the task must still remember all their idempotency keys.
const REPLACEMENTS_MAX: usize = REQUEST_IDS_KEPT / 2;
/// Maximum number of records that one lane submits between two commits.
const WINDOW_MAX: usize = 1_000;
/// Delay before a refused lane is tried again.
pub const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A lane that is refused for this long is shown as the bridge's error. Longer than a failover.
const STALL_AFTER: Duration = Duration::from_secs(10);

/// A lane that was refused, and still has waiting records.
struct Throttle {
    /// How many records to submit at once. It restarts from one after a refusal.
    window: usize,
    refusal: Option<Refusal>,
}

struct Refusal {
    reason: String,
    since: Instant,
    retry_at: Instant,
}

/// A record, and the reason if it is a dead letter.
pub type FinishedRecord = (IdentifiedRecord, Result<(), RecordError>);

#[derive(Default)]
pub struct Backlog {
    /// In the order in which they were read.
    pub records: Vec<WaitingRecord>,
    throttles: HashMap<u64, Throttle>,
}

impl Backlog {
    /// Returns the indices of the records that may be submitted now, in order.
    pub fn ready(&self, now: Instant) -> Vec<usize> {
        let mut held = Predecessors::default();
        let mut taken: HashMap<u64, usize> = HashMap::new();
        let mut take = |of: u64, max: usize| {
            let count = taken.entry(of).or_default();
            *count += 1;
            *count <= max
        };
        let mut ready = Vec::new();
        for (index, WaitingRecord { request, .. }) in self.records.iter().enumerate() {
            let order = request.order;
            let window = match self.throttles.get(&order.lane) {
                Some(lane) if lane.refusal.as_ref().is_some_and(|it| now < it.retry_at) => 0,
                Some(lane) => lane.window,
                None => WINDOW_MAX,
            };
            if !held.precede(order)
                && take(order.lane, window)
                && (!request.replaces() || take(order.task, REPLACEMENTS_MAX))
            {
                ready.push(index);
            } else {
                held.insert(order);
            }
        }
        ready
    }

    /// Returns whether records are ready whose lane has not just been refused.
    pub fn is_flowing(&self, now: Instant) -> bool {
        self.ready(now).into_iter().any(|index| {
            let lane = self.throttles.get(&self.records[index].request.order.lane);
            lane.is_none_or(|lane| lane.refusal.is_none())
        })
    }

    /// Applies replies, given by record index. Removes and returns the finished records.
    pub fn settle(
        &mut self,
        mut replies: BTreeMap<usize, Reply>,
        now: Instant,
    ) -> Vec<FinishedRecord> {
        let mut finished = Vec::new();
        // Records are submitted in order, so what follows an unsubmitted record is unsubmitted.
        let mut unsubmitted = Predecessors::default();
        let mut lanes = HashSet::new();
        for (index, mut waiting) in std::mem::take(&mut self.records).into_iter().enumerate() {
            let order = waiting.request.order;
            let reply = replies.remove(&index);
            if matches!(reply, Some(Reply::Created | Reply::QueueFull(_)))
                || unsubmitted.precede(order)
            {
                waiting.may_have_effect = false;
            }
            if !waiting.may_have_effect {
                unsubmitted.insert(order);
            }
            waiting.may_have_effect |= matches!(reply, Some(Reply::Unknown(_)));
            let result = match reply {
                Some(Reply::Created | Reply::Accepted) => Some(Ok(())),
                Some(Reply::Rejected(error)) => Some(Err(error)),
                Some(Reply::QueueFull(why) | Reply::Unavailable(why) | Reply::Unknown(why)) => {
                    self.refuse(order.lane, why, now);
                    None
                }
                Some(Reply::Amended) | None => None,
            };
            if let Some(result) = result {
                if let Some(lane) = self.throttles.get_mut(&order.lane) {
                    lane.window = (lane.window + 1).min(WINDOW_MAX);
                    lane.refusal = None;
                }
                finished.push((waiting.record, result));
            } else {
                lanes.insert(order.lane);
                self.records.push(waiting);
            }
        }
        self.throttles.retain(|lane, _| lanes.contains(lane));
        finished
    }

    fn refuse(&mut self, lane: u64, reason: String, now: Instant) {
        let earlier = self.throttles.remove(&lane).and_then(|lane| lane.refusal);
        // Keep the first reason: its details may keep changing, and each change is a write to the log.
        let (reason, since) = earlier.map_or((reason, now), |it| (it.reason, it.since));
        let refusal = Some(Refusal {
            reason,
            since,
            retry_at: now + RETRY_DELAY,
        });
        self.throttles.insert(lane, Throttle { window: 1, refusal });
    }

    /// Returns why the first of the stalled lanes is refused.
    pub fn stall(&self, now: Instant) -> Option<&str> {
        let lanes = self.records.iter().map(|it| it.request.order.lane);
        let mut refusals = lanes.filter_map(|lane| self.throttles.get(&lane)?.refusal.as_ref());
        let stalled = refusals.find(|refusal| now >= refusal.since + STALL_AFTER)?;
        Some(&stalled.reason)
    }

    /// Returns whether reading must stop. `positions` are those that were saved last.
    pub fn is_full(&self, positions: &BTreeMap<String, String>) -> bool {
        let size = |waiting: &WaitingRecord| {
            let value = waiting.record.data.value.as_ref();
            value.map_or(0, Vec::len).max(RECORD_BYTES_MIN)
        };
        self.records.iter().map(size).sum::<usize>() >= WAITING_BYTES_MAX
            || positions.values().map(String::len).sum::<usize>() >= POSITIONS_BYTES_MAX
    }

    /// Returns the encoded positions of the records, by partition. A run stays within one lane, so
    /// finishing records never splits it and the text never grows.
    pub fn positions(&self) -> BTreeMap<String, String> {
        let mut partitions: BTreeMap<&str, Vec<(Position, u64, u64)>> = BTreeMap::new();
        for waiting in &self.records {
            let (partition, offset) = &waiting.record.data.offset;
            let entry = |position| (position, waiting.ordinal, waiting.request.order.lane);
            let entries = partitions.entry(partition).or_default();
            entries.extend(Position::parse(offset).map(entry));
        }
        let encode = |(partition, mut entries): (&str, Vec<(Position, u64, u64)>)| {
            entries.sort_unstable();
            let runs = entries.chunk_by(|a, b| (a.1 + 1, a.2) == (b.1, b.2));
            let runs = runs.map(|run| PositionRun {
                first: run[0].0,
                last: run[run.len() - 1].0,
            });
            (
                partition.to_owned(),
                positions::encode(&Vec::from_iter(runs)),
            )
        };
        partitions.into_iter().map(encode).collect()
    }
}

#[cfg(test)]
mod tests;
