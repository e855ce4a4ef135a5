//! The log's metadata row (the *head*), which is saved as part of every write.
//!
//! The bounds, the vote and the committed position share one row and one checksum. An entry's own
//! checksum cannot reveal that the entry is *missing*, but the head can. If the storage engine
//! loses the last entry, the vote or a whole commit, the head and the entries disagree and the log
//! fails to open. Otherwise the node could vote twice or serve a shorter log.
//!
//! Format 1, little-endian: `"hlgh"`, format u8, flags u8 (1 purged, 2 last, 4 committed, 8 vote),
//! frame number u64, swept u64, three positions of 24 bytes (zero if absent), vote length u32,
//! vote, CRC-32C of the preceding bytes. `swept` is the index below which purged entries have been
//! deleted from disk.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::bounds::LogBounds;
use super::entry::LogPosition;
use crate::log::error::LogFault;

const MAGIC: [u8; 4] = *b"hlgh";
const FORMAT: u8 = 1;
/// Encoded size without the vote and the checksum.
const FIXED_BYTES: usize = 4 + 1 + 1 + 8 + 8 + 3 * 24 + 4;

/// The log's metadata (bounds, vote and committed position), which is saved with every write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogHead {
    /// The write counter. Increases by one with each atomic write (frame).
    pub frame: u64,
    pub bounds: LogBounds,
    /// Purged entries are deleted from disk gradually. All entries below this index have been
    /// deleted so far.
    pub swept: u64,
    pub committed: Option<LogPosition>,
    pub vote: Option<Bytes>,
}

impl LogHead {
    pub fn encode(&self) -> Bytes {
        let vote = self.vote.as_deref().unwrap_or_default();
        let positions = [self.bounds.purged, self.bounds.last, self.committed];
        let mut flags = u8::from(self.vote.is_some()) << 3;
        for (bit, position) in positions.iter().enumerate() {
            flags |= u8::from(position.is_some()) << bit;
        }
        let mut out = BytesMut::with_capacity(FIXED_BYTES + vote.len() + 4);
        out.put_slice(&MAGIC);
        out.put_u8(FORMAT);
        out.put_u8(flags);
        out.put_u64_le(self.frame);
        out.put_u64_le(self.swept);
        for position in positions {
            let position = position.unwrap_or(LogPosition {
                term: 0,
                node: 0,
                index: 0,
            });
            out.put_u64_le(position.term);
            out.put_u64_le(position.node);
            out.put_u64_le(position.index);
        }
        out.put_u32_le(vote.len() as u32);
        out.put_slice(vote);
        let crc = crc32c::crc32c(&out);
        out.put_u32_le(crc);
        out.freeze()
    }

    /// Decodes the log's metadata record.
    ///
    /// # Errors
    /// [`LogFault::Corrupt`] if any byte differs from the output of [`LogHead::encode`].
    pub fn decode(bytes: &Bytes) -> Result<LogHead, LogFault> {
        let corrupt = |reason: &str| Err(LogFault::corrupt("the log's head", reason));
        if bytes.len() < FIXED_BYTES + 4 {
            return corrupt("it is too short");
        }
        let (body, mut crc) = bytes.split_at(bytes.len() - 4);
        if crc32c::crc32c(body) != crc.get_u32_le() {
            return corrupt("its checksum does not match");
        }
        if body[..4] != MAGIC || body[4] != FORMAT {
            return corrupt("its format is unknown to this version");
        }
        let flags = body[5];
        let mut rest = &body[6..];
        let frame = rest.get_u64_le();
        let swept = rest.get_u64_le();
        let mut read_position = |bit: u8| {
            let term = rest.get_u64_le();
            let node = rest.get_u64_le();
            let at = LogPosition {
                term,
                node,
                index: rest.get_u64_le(),
            };
            (flags & bit != 0).then_some(at)
        };
        let bounds = LogBounds {
            purged: read_position(1),
            last: read_position(2),
        };
        let committed = read_position(4);
        if rest.get_u32_le() as usize != rest.len() {
            return corrupt("the length of its vote is wrong");
        }
        let vote = (flags & 8 != 0).then(|| Bytes::copy_from_slice(rest));
        Ok(LogHead {
            frame,
            bounds,
            swept,
            committed,
            vote,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full_head() -> LogHead {
        let at = |index| LogPosition {
            term: 7,
            node: 3,
            index,
        };
        LogHead {
            frame: 99,
            bounds: LogBounds {
                purged: Some(at(10)),
                last: Some(at(20)),
            },
            swept: 5,
            committed: Some(at(15)),
            vote: Some(Bytes::from_static(b"a vote")),
        }
    }

    #[test]
    fn format_1_never_changes() {
        let hex: String = full_head()
            .encode()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let golden = "686c6768010f630000000000000005000000000000000700000000000000030000000000\
             00000a000000000000000700000000000000030000000000000014000000000000000700\
             00000000000003000000000000000f00000000000000060000006120766f7465eec3468f";
        assert_eq!(hex, golden);
    }

    #[test]
    fn round_trips_with_and_without_optional_fields() {
        for head in [
            full_head(),
            LogHead::default(),
            LogHead {
                vote: Some(Bytes::new()),
                ..full_head()
            },
        ] {
            assert_eq!(LogHead::decode(&head.encode()).unwrap(), head);
        }
    }

    #[test]
    fn detects_bit_flips_and_truncation() {
        let bytes = full_head().encode();
        for bit in 0..bytes.len() * 8 {
            let mut corrupted = bytes.to_vec();
            corrupted[bit / 8] ^= 1 << (bit % 8);
            assert!(LogHead::decode(&corrupted.into()).is_err(), "bit {bit}");
        }
        for length in 0..bytes.len() {
            assert!(
                LogHead::decode(&bytes.slice(..length)).is_err(),
                "length {length}"
            );
        }
    }
}
