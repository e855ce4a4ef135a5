//! Hashes and verifies schedules.

use crate::model::{Schedule, encode};
use crate::state::records::state_hash::StateHash;

/// Computes a schedule's contribution to the state hash. Definitions and run history are covered
/// through their stored hashes.
pub(crate) fn schedule_hash(s: &Schedule) -> StateHash {
    let versions: Vec<_> = s
        .versions
        .iter()
        .map(|v| {
            let span = (v.number, v.digest, v.from, v.until, v.at, v.index);
            (span, (&v.by, &v.why, v.taken, v.proof, v.runs))
        })
        .collect();
    let identity = (&s.id, s.created, s.born, s.index, versions);
    let status = (
        s.watermark,
        &s.paused,
        &s.pauses,
        &s.deleted,
        s.totals,
        s.next,
    );
    let open = (&s.running, &s.queue, s.catch_until, &s.held);
    let run_history = (s.first, s.lost, s.fires.len() as u64, s.chain);
    StateHash::of(&encode(&(identity, status, open, run_history)))
}

/// Returns whether the schedule has a version and every definition matches its digest.
pub(crate) fn is_intact(s: &Schedule) -> bool {
    !s.versions.is_empty() && s.versions.iter().all(|v| v.digest == v.definition.digest())
}
