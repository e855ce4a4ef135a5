//! The interface between the source loop and an external system.

use super::backlog::positions::PositionRun;
use super::claim::{BridgeClaim, StopReason};
use super::record::id::IdentifiedRecord;
use super::record::source::SourceRecord;

/// An invalid record, and the reason.
pub type DeadLetter<'a> = (&'a SourceRecord, String);

/// An external system whose records become tasks.
///
/// Records are read in order, but may finish in another, because some wait for room.
pub trait Source: Send {
    /// Whether committing deletes the records. Such a source has no offsets, and dead-letters the
    /// records that it would skip, because no other reader could see them.
    const DELETES_RECORDS: bool;

    /// Returns the records that were waiting in a partition when its offset was saved, as far as
    /// they still exist. A source that deletes its records finds them with `next` instead.
    fn reread(
        &mut self,
        _: &BridgeClaim,
        _partition: &str,
        _: &[PositionRun],
    ) -> impl Future<Output = Result<Vec<IdentifiedRecord>, StopReason>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// Returns the next batch, which is empty if no record arrives within a few seconds.
    fn next(
        &mut self,
        claim: &mut BridgeClaim,
    ) -> impl Future<Output = Result<Vec<IdentifiedRecord>, StopReason>> + Send;

    /// Gives a record that has waited the id that it would get if it were read now. Returns whether
    /// that is another id.
    fn renew_id(&self, _: &BridgeClaim, _: &mut IdentifiedRecord) -> bool {
        false
    }

    /// Stores dead letters, no later than the next commit.
    fn reject(
        &mut self,
        letters: &[DeadLetter<'_>],
    ) -> impl Future<Output = Result<(), StopReason>> + Send;

    /// Acknowledges records whose tasks are in the Raft log, or that need none.
    fn commit(
        &mut self,
        claim: &mut BridgeClaim,
        finished: &[&IdentifiedRecord],
    ) -> impl Future<Output = Result<(), StopReason>> + Send;

    /// Called after a commit, if no record that is still waiting can have been submitted. Their ids
    /// may then change.
    fn end_generation(&mut self, _: &mut BridgeClaim) {}

    /// Updates `lag` without reading.
    fn measure_lag(
        &mut self,
        claim: &mut BridgeClaim,
    ) -> impl Future<Output = Result<(), StopReason>> + Send;

    /// Returns the number of unread records, if known.
    fn lag(&self) -> Option<u64>;
}
