//! Hashes and verifies schedules.

use crate::model::{Schedule, encode};
use crate::state::record::state_hash::StateHash;

/// Hashes a schedule for the state hash that replicas compare. Its definitions and run history are
/// not hashed again: the hashes already stored for them are used instead.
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

/// Checks a schedule for corruption: it must have at least one version, and each version's
/// definition must match its stored digest.
pub(crate) fn is_intact(s: &Schedule) -> bool {
    !s.versions.is_empty() && s.versions.iter().all(|v| v.digest == v.definition.digest())
}
