//! Checks the feed files of a stopped node.

use std::io;
use std::path::Path;

use super::block;
use super::position::FeedPosition;
use crate::log::Segments;

/// Reads every block of the change feed in `dir`, and returns a message for each place where events
/// are missing. Changes nothing.
///
/// The files must contain all events up to the log index `checkpoint`. An incomplete write after
/// that index is not a loss, because replaying the log produces those events again. A feed without
/// files is valid: it starts at the checkpoint.
///
/// # Errors
/// The files cannot be opened.
pub fn verify(dir: &Path, checkpoint: u64) -> io::Result<Vec<String>> {
    if !dir.exists() {
        return Ok(Vec::new());
    }
    let scan = Segments::scan(dir)?;
    let mut findings = scan.corruption;
    let mut end = FeedPosition::after_entry(0);
    for location in &scan.locations {
        let bytes = location.read().map_err(block::BlockError::Io);
        match bytes.and_then(|bytes| block::decode_block(&bytes)) {
            Ok((header, _)) => end = header.upto,
            Err(reason) => {
                findings.push(format!("a block after position {end} is corrupt: {reason}"))
            }
        }
    }
    if scan.files > 0 && end < FeedPosition::after_entry(checkpoint) {
        findings.push(format!(
            "it is corrupt or stale: it ends at position {end}, before the checkpoint at log index \
             {checkpoint}"
        ));
    }
    Ok(findings)
}
