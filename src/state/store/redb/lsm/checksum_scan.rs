//! Verifies the checksums of all blocks and filters, in the order of their table and without
//! decoding them.

use redb::ReadableTable;

use super::super::errors::{corrupt, read_error};
use super::block_table::{BlockReader, row_key, verified};
use crate::log::LogScrubStep;
use crate::state::store::{StoreFault, StoreResult};

/// A pass over the block table. Each step may read a newer checkpoint.
pub struct ChecksumScan {
    /// The row key to continue from.
    from: Vec<u8>,
    /// The id of the first segment that was written after the scan started. The scan ends there, so
    /// that it does not chase the writer.
    end_segment: u64,
}

impl ChecksumScan {
    pub fn new(next_segment: u64) -> ChecksumScan {
        ChecksumScan {
            from: row_key(0, &[]),
            end_segment: next_segment,
        }
    }

    /// Returns the segment that the scan has reached.
    pub fn segment(&self) -> u64 {
        segment_of(&self.from)
    }

    /// Verifies about `bytes` more bytes, and reports each corrupt row.
    pub fn step(
        &mut self,
        blocks: &BlockReader,
        bytes: usize,
        mut report: impl FnMut(StoreFault),
    ) -> StoreResult<LogScrubStep> {
        let end = row_key(self.end_segment, &[]);
        let rows = ReadableTable::range(blocks.table(), &*self.from..&*end);
        let mut checked = 0;
        let mut resume = None;
        for row in rows.map_err(read_error)? {
            let (key, value) = row.map_err(read_error)?;
            let key = key.value();
            checked += key.len() + value.value().len();
            if verified(key, value.value()).is_none() {
                let subject = format!("a block of segment {}", segment_of(key));
                report(corrupt(&subject, "checksum mismatch"));
            } else if checked >= bytes && *key >= *self.from {
                // Only an intact key that is in order is certain to advance the scan.
                resume = Some([key, &[0]].concat());
                break;
            }
        }
        let done = resume.is_none();
        self.from = resume.unwrap_or(end);
        Ok(LogScrubStep {
            bytes: checked as u64,
            done,
        })
    }
}

fn segment_of(row_key: &[u8]) -> u64 {
    row_key
        .first_chunk()
        .map_or(0, |id| u64::from_be_bytes(*id))
}
