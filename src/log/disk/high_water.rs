//! High-water mark files: two small files that record how far the log has been durably written, so
//! that lost writes are detected at startup.
//!
//! The log is written in numbered atomic batches, called frames. Its storage engine cannot tell a
//! corrupt last frame from a torn write, nor an older copy of its file from the current one. A node
//! that accepted either would forget acknowledged entries, or a vote.
//!
//! Both files are written after a frame is durable and before it is acknowledged, so they can lag
//! behind the log but are never ahead of it. There are two so that one remains if all `log.*` files
//! are lost or restored together. A missing or unreadable file proves nothing and is recreated.
//! `log.witness` is synced for a vote and on close; otherwise both rely on the kernel's writeback.
//!
//! ```text
//! log.witness  "hlgw" | format u8 = 1 | frame u64 | checksum u32
//! high-water   "hlgm" | format u8 = 1 | frame u64 | boot u64 | term u64 | next index u64 | vote u64 | checksum u32
//! ```
//!
//! Integers are little-endian. `checksum` is the CRC-32C of the preceding bytes, and `vote` is the
//! CRC-32C of the vote. `term` is the last entry's term, and `boot` is the start counter of the
//! node that wrote the frame.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::atomic;
use crate::log::error::LogFault;
use crate::log::format::LogHead;

const FRAME_FILE: MarkFormat<1> = MarkFormat {
    name: "log.witness",
    magic: *b"hlgw\x01",
};
const HIGH_WATER_FILE: MarkFormat<5> = MarkFormat {
    name: "high-water",
    magic: *b"hlgm\x01",
};

/// The two files in a data directory that record how far the log has been durably written, so that
/// lost writes are detected at startup.
pub(crate) struct HighWaterMark {
    file: File,
    /// The `high-water` file and the node's start counter, which is written to it. Only a running
    /// node writes this file; offline tools do not.
    high_water: Option<(File, u64)>,
}

impl HighWaterMark {
    pub(crate) const FILES: [&str; 2] = [FRAME_FILE.name, HIGH_WATER_FILE.name];

    /// Checks a recovered log against the high-water mark files, and opens them for writing. `boot`
    /// is the node's start counter, or `None` for an offline tool.
    ///
    /// # Errors
    /// The log is behind one of the files. They are then left unchanged.
    pub(crate) fn open(
        dir: &Path,
        head: &LogHead,
        boot: Option<u64>,
    ) -> Result<HighWaterMark, LogFault> {
        let recorded_frame = FRAME_FILE.read(dir).map(|[frame]| frame);
        let mark = HIGH_WATER_FILE
            .read(dir)
            .filter(|mark| !covers(head, *mark));
        let written = recorded_frame
            .max(mark.map(|[frame, ..]| frame))
            .unwrap_or(0);
        if head.frame < written {
            let reason = format!(
                "its end was lost, or it is an older copy: it reaches frame {}, but {written} were written",
                head.frame
            );
            return Err(LogFault::corrupt("the log", reason));
        }
        if recorded_frame.is_none() && head.frame > 0 {
            tracing::warn!(
                "{} is missing or unreadable; recreating it",
                FRAME_FILE.name
            );
        }
        let file = FRAME_FILE.open(dir, [head.frame])?;
        let open = |boot: u64| match HIGH_WATER_FILE
            .open(dir, high_water_fields(head, boot.saturating_sub(1)))
        {
            // If the disk is too full to create this file, continue without it, because a node must
            // be able to start on a full disk.
            Err(LogFault::Io { source, .. }) if atomic::is_disk_full(&source) => {
                tracing::warn!(
                    "cannot create {} until the next start: {source}",
                    HIGH_WATER_FILE.name
                );
                None
            }
            opened => Some(opened.map(|file| (file, boot))),
        };
        let high_water = boot.and_then(open).transpose()?;
        Ok(HighWaterMark { file, high_water })
    }

    /// Returns the value that the node's start counter had at the last log write recorded in the
    /// `high-water` file.
    pub(crate) fn last_boot(dir: &Path) -> u64 {
        HIGH_WATER_FILE.read(dir).map_or(0, |[_, boot, ..]| boot)
    }

    /// Records that the log write described by `head` is durable.
    pub(crate) fn record(&self, head: &LogHead) -> io::Result<()> {
        if let Some((file, boot)) = &self.high_water {
            file.write_all_at(&HIGH_WATER_FILE.encode(high_water_fields(head, *boot)), 0)?;
        }
        self.file.write_all_at(&FRAME_FILE.encode([head.frame]), 0)
    }

    /// Fsyncs the last recorded high-water mark, so that it survives power loss.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

impl Drop for HighWaterMark {
    fn drop(&mut self) {
        // Ignore errors: a high-water mark that lags behind the log is still correct.
        let _ = self.sync();
    }
}

fn high_water_fields(head: &LogHead, boot: u64) -> [u64; 5] {
    let term = head.bounds.last.map_or(0, |last| last.term);
    let next = head.bounds.next_index().unwrap_or(0);
    let vote = crc32c::crc32c(head.vote.as_deref().unwrap_or_default());
    [head.frame, boot, term, next, vote.into()]
}

/// Returns whether the log has reached the term, index and vote recorded in a high-water mark file.
/// The file's frame number is not compared, because `horolog log convert` in earlier releases reset
/// the log's frame number without updating the file.
fn covers(head: &LogHead, [_, _, term, next, vote]: [u64; 5]) -> bool {
    let [_, _, log_term, log_next, log_vote] = high_water_fields(head, 0);
    (log_term, log_next) > (term, next) || (log_term, log_next, log_vote) == (term, next, vote)
}

/// The format of a checksummed file that holds `N` integers.
struct MarkFormat<const N: usize> {
    name: &'static str,
    magic: [u8; 5],
}

impl<const N: usize> MarkFormat<N> {
    fn read(&self, dir: &Path) -> Option<[u64; N]> {
        self.decode(&fs::read(dir.join(self.name)).ok()?)
    }

    /// Opens the file for writing. If it is missing or unreadable, it is created with `initial`.
    fn open(&self, dir: &Path, initial: [u64; N]) -> Result<File, LogFault> {
        let path = dir.join(self.name);
        if self.read(dir).is_none() {
            atomic::write_atomically(&path, &self.encode(initial))?;
        }
        let file = File::options().write(true).open(&path);
        file.map_err(|source| atomic::io_fault("opening", &path, source))
    }

    fn encode(&self, numbers: [u64; N]) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.magic.len() + 8 * N + 4);
        out.extend(self.magic);
        out.extend(numbers.map(u64::to_le_bytes).as_flattened());
        let checksum = crc32c::crc32c(&out);
        out.extend(checksum.to_le_bytes());
        out
    }

    fn decode(&self, bytes: &[u8]) -> Option<[u64; N]> {
        let mut rest = bytes.strip_prefix(&self.magic)?;
        let mut numbers = [0; N];
        for number in &mut numbers {
            *number = bytes::Buf::try_get_u64_le(&mut rest).ok()?;
        }
        (bytes == self.encode(numbers)).then_some(numbers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogPosition;

    fn head(frame: u64, index: u64, vote: &'static str) -> LogHead {
        let mut head = LogHead {
            frame,
            vote: Some(vote.into()),
            ..LogHead::default()
        };
        head.bounds.append(LogPosition {
            term: 3,
            node: 1,
            index,
        });
        head
    }

    /// Creates a directory whose high-water mark records 42 log writes and start counter 7.
    fn marked_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let mark = HighWaterMark::open(dir.path(), &LogHead::default(), Some(7)).unwrap();
        mark.record(&head(42, 9, "vote")).unwrap();
        dir
    }

    #[test]
    fn format_1_matches_golden_file() {
        let dir = marked_dir();
        let hex = HighWaterMark::FILES.map(|name| {
            let bytes = fs::read(dir.path().join(name)).unwrap();
            bytes
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        });
        assert_eq!(hex.join("\n"), include_str!("witness-1.hex").trim_end());
    }

    #[test]
    fn either_file_detects_a_lost_entry_or_vote() {
        for name in HighWaterMark::FILES {
            let dir = marked_dir();
            fs::remove_file(dir.path().join(name)).unwrap();
            let opens = |head| HighWaterMark::open(dir.path(), &head, Some(8)).is_ok();
            assert!(!opens(head(41, 8, "vote")), "{name}");
            assert!(!opens(head(41, 9, "earlier vote")), "{name}");
            assert!(opens(head(42, 9, "vote")), "{name}");
            assert!(opens(head(43, 5, "vote")), "{name}: truncated by a leader");
        }
    }

    #[test]
    fn accepts_a_log_converted_by_an_earlier_version() {
        for index in [9, 20] {
            let dir = marked_dir();
            fs::remove_file(dir.path().join(FRAME_FILE.name)).unwrap();
            HighWaterMark::open(dir.path(), &head(3, index, "vote"), Some(8)).unwrap();
        }
    }

    #[test]
    fn corrupt_file_is_ignored() {
        let bytes = FRAME_FILE.encode([42]);
        for bit in 0..bytes.len() * 8 {
            let mut corrupt = bytes.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(FRAME_FILE.decode(&corrupt), None, "bit {bit}");
            assert_eq!(FRAME_FILE.decode(&bytes[..bit / 8]), None);
        }
    }
}
