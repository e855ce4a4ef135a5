//! Runs the pass over all block checksums on a view.

use super::super::integrity::IntegrityChecker;
use super::super::lsm::ChecksumScan;
use super::view::Format3View;
use crate::log::LogScrubStep;
use crate::state::store::StoreResult;

impl Format3View {
    /// Starts a pass over the segments that exist now.
    pub(in super::super) fn checksum_scan(&self) -> ChecksumScan {
        ChecksumScan::new(self.manifest.next_segment)
    }

    /// Continues `scan` for about `bytes` more bytes.
    pub(in super::super) fn check_checksums(
        &self,
        scan: &mut ChecksumScan,
        checker: &mut IntegrityChecker,
        bytes: usize,
    ) -> StoreResult<LogScrubStep> {
        scan.step(&self.blocks, bytes, |fault| checker.add_finding(fault.0))
    }
}
