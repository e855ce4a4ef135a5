//! Files beside the log that record how far it had come.
//!
//! An engine cannot tell a corrupt last frame from a torn write, nor an older copy of its file from the
//! current one. A node that accepted either would forget acknowledged entries, or a vote.
//!
//! Both files are written after a frame is durable and before it is acknowledged, so they can lag behind
//! the log but are never ahead of it. There are two so that losing or restoring `log.*` as a whole
//! leaves one. A missing or unreadable file proves nothing and is recreated. `log.witness` is synced
//! for a vote and on close; otherwise both rely on the kernel's writeback.
//!
//! ```text
//! log.witness  "hlgw" | format u8 = 1 | frame u64 | sum u32
//! high-water   "hlgm" | format u8 = 1 | frame u64 | boot u64 | term u64 | next index u64 | vote u64 | sum u32
//! ```
//!
//! Numbers are little-endian. `sum` is the CRC-32C of all before it, `vote` that of the vote, `term` is
//! the last entry's, and `boot` is the start of the node that wrote the frame.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::files;
use crate::log::fault::LogFault;
use crate::log::rows::Head;

const WITNESS: Format<1> = Format {
    name: "log.witness",
    magic: *b"hlgw\x01",
};
const HIGH_WATER: Format<5> = Format {
    name: "high-water",
    magic: *b"hlgm\x01",
};

/// The open witness files of a directory.
pub(crate) struct Witness {
    file: File,
    /// With the current boot. Only a running node writes this file.
    high_water: Option<(File, u64)>,
}

impl Witness {
    pub(crate) const FILES: [&str; 2] = [WITNESS.name, HIGH_WATER.name];

    /// Checks a recovered log against the witness files, and opens them for writing. `boot` is the
    /// current start of the node, or `None` for an offline tool.
    ///
    /// # Errors
    /// The log is behind one of the files. They are then left as they are.
    pub(crate) fn open(dir: &Path, head: &Head, boot: Option<u64>) -> Result<Witness, LogFault> {
        let seen = WITNESS.read(dir).map(|[frame]| frame);
        let mark = HIGH_WATER.read(dir).filter(|mark| !covers(head, *mark));
        let written = seen.max(mark.map(|[frame, ..]| frame)).unwrap_or(0);
        if head.frame < written {
            let why = format!(
                "its end was lost, or it is an older copy: it reaches frame {}, but {written} were written",
                head.frame
            );
            return Err(LogFault::damaged("the log", why));
        }
        if seen.is_none() && head.frame > 0 {
            tracing::warn!("{} is missing or unreadable; recreating it", WITNESS.name);
        }
        let file = WITNESS.open(dir, [head.frame])?;
        let open = |boot: u64| match HIGH_WATER.open(dir, high_water(head, boot.saturating_sub(1)))
        {
            // A node must be able to start on a full disk.
            Err(LogFault::Io { source, .. }) if files::is_full(&source) => {
                tracing::warn!(
                    "cannot create {} until the next start: {source}",
                    HIGH_WATER.name
                );
                None
            }
            opened => Some(opened.map(|file| (file, boot))),
        };
        let high_water = boot.and_then(open).transpose()?;
        Ok(Witness { file, high_water })
    }

    /// The last start of the node that is known to have written to the log.
    pub(crate) fn last_boot(dir: &Path) -> u64 {
        HIGH_WATER.read(dir).map_or(0, |[_, boot, ..]| boot)
    }

    /// Records that the frame with this head is durable.
    pub(crate) fn note(&self, head: &Head) -> io::Result<()> {
        if let Some((file, boot)) = &self.high_water {
            file.write_all_at(&HIGH_WATER.encode(high_water(head, *boot)), 0)?;
        }
        self.file.write_all_at(&WITNESS.encode([head.frame]), 0)
    }

    /// Makes the last note survive a power cut.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        // A witness that lags is still correct.
        let _ = self.sync();
    }
}

fn high_water(head: &Head, boot: u64) -> [u64; 5] {
    let term = head.bounds.last.map_or(0, |last| last.term);
    let next = head.bounds.next_index().unwrap_or(0);
    let vote = crc32c::crc32c(head.vote.as_deref().unwrap_or_default());
    [head.frame, boot, term, next, vote.into()]
}

/// Whether the log's content has reached a high-water mark. Frame numbers alone cannot decide that:
/// `log convert` of earlier versions restarts them, and leaves the mark in place.
fn covers(head: &Head, [_, _, term, next, vote]: [u64; 5]) -> bool {
    let [_, _, log_term, log_next, log_vote] = high_water(head, 0);
    (log_term, log_next) > (term, next) || (log_term, log_next, log_vote) == (term, next, vote)
}

/// A checksummed file of `N` numbers.
struct Format<const N: usize> {
    name: &'static str,
    magic: [u8; 5],
}

impl<const N: usize> Format<N> {
    fn read(&self, dir: &Path) -> Option<[u64; N]> {
        self.decode(&fs::read(dir.join(self.name)).ok()?)
    }

    /// Opens the file for writing. If it is missing or unreadable, it is created with `initial`.
    fn open(&self, dir: &Path, initial: [u64; N]) -> Result<File, LogFault> {
        let path = dir.join(self.name);
        if self.read(dir).is_none() {
            files::write_whole(&path, &self.encode(initial))?;
        }
        let file = File::options().write(true).open(&path);
        file.map_err(|source| files::failed("opening", &path, source))
    }

    fn encode(&self, numbers: [u64; N]) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.magic.len() + 8 * N + 4);
        out.extend(self.magic);
        out.extend(numbers.map(u64::to_le_bytes).as_flattened());
        let sum = crc32c::crc32c(&out);
        out.extend(sum.to_le_bytes());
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
    use crate::log::Position;

    fn head(frame: u64, index: u64, vote: &'static str) -> Head {
        let mut head = Head {
            frame,
            vote: Some(vote.into()),
            ..Head::default()
        };
        head.bounds.append(Position {
            term: 3,
            node: 1,
            index,
        });
        head
    }

    /// A directory whose log reached frame 42 during boot 7.
    fn witnessed() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let witness = Witness::open(dir.path(), &Head::default(), Some(7)).unwrap();
        witness.note(&head(42, 9, "vote")).unwrap();
        dir
    }

    #[test]
    fn format_1_matches_golden_file() {
        let dir = witnessed();
        let hex = Witness::FILES.map(|name| {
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
        for name in Witness::FILES {
            let dir = witnessed();
            fs::remove_file(dir.path().join(name)).unwrap();
            let opens = |head| Witness::open(dir.path(), &head, Some(8)).is_ok();
            assert!(!opens(head(41, 8, "vote")), "{name}");
            assert!(!opens(head(41, 9, "earlier vote")), "{name}");
            assert!(opens(head(42, 9, "vote")), "{name}");
            assert!(opens(head(43, 5, "vote")), "{name}: truncated by a leader");
        }
    }

    #[test]
    fn accepts_a_log_converted_by_an_earlier_version() {
        for index in [9, 20] {
            let dir = witnessed();
            fs::remove_file(dir.path().join(WITNESS.name)).unwrap();
            Witness::open(dir.path(), &head(3, index, "vote"), Some(8)).unwrap();
        }
    }

    #[test]
    fn corrupt_file_is_ignored() {
        let bytes = WITNESS.encode([42]);
        for bit in 0..bytes.len() * 8 {
            let mut corrupt = bytes.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(WITNESS.decode(&corrupt), None, "bit {bit}");
            assert_eq!(WITNESS.decode(&bytes[..bit / 8]), None);
        }
    }
}
