//! The interface between the source loop and an external system.

use super::claim::{BridgeClaim, StopReason};
use super::record::id::IdentifiedRecord;
use super::record::source::SourceRecord;

/// An invalid record, and the reason.
pub type DeadLetter<'a> = (&'a SourceRecord, String);

/// An external system whose records become tasks.
pub trait Source: Send {
    /// Whether committing deletes the records. Such a source has no offsets, and dead-letters the
    /// records that it would skip, because no other reader could see them.
    const DELETES_RECORDS: bool;

    /// Returns the next batch, which is empty if no record arrives within a few seconds.
    fn next(
        &mut self,
        claim: &mut BridgeClaim,
    ) -> impl Future<Output = Result<Vec<IdentifiedRecord>, StopReason>> + Send;

    /// Stores dead letters, no later than the next commit.
    fn reject(
        &mut self,
        letters: &[DeadLetter<'_>],
    ) -> impl Future<Output = Result<(), StopReason>> + Send;

    /// Acknowledges the last batch, whose tasks are in the Raft log.
    fn commit(
        &mut self,
        claim: &mut BridgeClaim,
    ) -> impl Future<Output = Result<(), StopReason>> + Send;

    /// Returns the number of unread records, if known.
    fn lag(&self) -> Option<u64>;
}
