//! Log entries and their binary encoding.
//!
//! Format 1, little-endian:
//!
//! ```text
//!  0       4      5     6      14     22      30       34     38
//!  | "hlge" | fmt  | kind | term | node | index | length | crc  | payload … |
//!  |   4    | 1    | 1    | 8    | 8    | 8     | 4      | 4    | length    |
//! ```
//!
//! The CRC-32C covers the rest of the header and the payload, so any bit flip is detected before
//! the entry is used. Kind codes are explicit, so that reordering the enum cannot change the
//! format.

use bytes::{BufMut, Bytes, BytesMut};

use crate::bugs::{self, Bug};
use crate::log::error::LogFault;

const MAGIC: [u8; 4] = *b"hlge";
const FORMAT: u8 = 1;
const CRC_OFFSET: usize = 34;

/// Size of an entry's header, in bytes.
pub const HEADER_BYTES: usize = 38;

/// Maximum payload size of an entry. Far larger than any proposed batch; stops a corrupt length
/// field from causing a huge allocation.
pub const PAYLOAD_BYTES_MAX: usize = 256 << 20;

/// A position in the log: the term and node id of the leader that wrote the entry, and its index.
///
/// Positions are ordered by their fields, as in Raft: a later term sorts later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    pub term: u64,
    /// The id of the leader that wrote the entry. Together, the term and this id identify a leader.
    pub node: u64,
    pub index: u64,
}

/// The Raft type of an entry. The log does not interpret payloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEntryKind {
    /// The empty entry that a new leader appends first.
    Blank,
    /// A batch of events.
    Batch,
    /// A cluster membership change.
    Membership,
}

impl LogEntryKind {
    fn code(self) -> u8 {
        match self {
            LogEntryKind::Blank => 1,
            LogEntryKind::Batch => 2,
            LogEntryKind::Membership => 3,
        }
    }

    fn from_code(code: u8) -> Option<LogEntryKind> {
        match code {
            1 => Some(LogEntryKind::Blank),
            2 => Some(LogEntryKind::Batch),
            3 => Some(LogEntryKind::Membership),
            _ => None,
        }
    }
}

/// A log entry. Clones share the payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub at: LogPosition,
    pub kind: LogEntryKind,
    pub payload: Bytes,
}

impl Entry {
    /// Encodes the entry in format 1.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::zeroed(self.encoded_len());
        self.encode_into(&mut out);
        out.freeze()
    }

    /// Returns the length of the output of [`Entry::encode`].
    pub fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.payload.len()
    }

    /// Encodes the entry into `out`, which must be exactly [`Entry::encoded_len`] bytes long. Saves
    /// a copy for engines that can reserve space in their own pages.
    pub fn encode_into(&self, out: &mut [u8]) {
        assert_eq!(
            out.len(),
            self.encoded_len(),
            "the buffer must have the entry's encoded length"
        );
        let (header, payload) = out.split_at_mut(HEADER_BYTES);
        payload.copy_from_slice(&self.payload);
        header.copy_from_slice(&self.header());
    }

    /// Returns the bytes that precede the payload in the entry's encoding.
    pub fn header(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        let mut fields = &mut header[..];
        fields.put_slice(&MAGIC);
        fields.put_u8(FORMAT);
        fields.put_u8(self.kind.code());
        fields.put_u64_le(self.at.term);
        fields.put_u64_le(self.at.node);
        fields.put_u64_le(self.at.index);
        fields.put_u32_le(self.payload.len() as u32);
        let crc = crc32c::crc32c_append(crc32c::crc32c(&header[..CRC_OFFSET]), &self.payload);
        header[CRC_OFFSET..].copy_from_slice(&crc.to_le_bytes());
        header
    }

    /// Decodes an entry. The payload shares memory with `bytes`.
    ///
    /// # Errors
    /// [`LogFault::Corrupt`] if any byte differs from the output of [`Entry::encode`].
    pub fn decode(bytes: &Bytes) -> Result<Entry, LogFault> {
        let corrupt = |reason: &str| Err(LogFault::corrupt(describe_entry(bytes), reason));
        if bytes.len() < HEADER_BYTES {
            return corrupt("it is shorter than an entry header");
        }
        if bytes[..4] != MAGIC {
            return corrupt("it has the wrong magic bytes");
        }
        if read_le(bytes, 30, 4) as usize != bytes.len() - HEADER_BYTES {
            return corrupt("its length does not match its header");
        }
        let crc =
            crc32c::crc32c_append(crc32c::crc32c(&bytes[..CRC_OFFSET]), &bytes[HEADER_BYTES..]);
        if u64::from(crc) != read_le(bytes, CRC_OFFSET, 4) && !bugs::on(Bug::ChecksumUnchecked) {
            return corrupt("its checksum does not match");
        }
        if bytes[4] != FORMAT {
            return corrupt("its format is unknown; a newer version wrote it");
        }
        let Some(kind) = LogEntryKind::from_code(bytes[5]) else {
            return corrupt("its kind is unknown; a newer version wrote it");
        };
        let at = LogPosition {
            term: read_le(bytes, 6, 8),
            node: read_le(bytes, 14, 8),
            index: read_le(bytes, 22, 8),
        };
        Ok(Entry {
            at,
            kind,
            payload: bytes.slice(HEADER_BYTES..),
        })
    }
}

/// Describes an encoded entry for an error message. The index in its header may itself be corrupt.
fn describe_entry(bytes: &[u8]) -> String {
    if bytes.len() < HEADER_BYTES {
        return format!("a log entry of {} bytes", bytes.len());
    }
    format!(
        "the log entry whose header has index {}",
        read_le(bytes, 22, 8)
    )
}

/// Reads a little-endian integer of `width` bytes at offset `at`. The caller must check the length.
fn read_le(bytes: &[u8], at: usize, width: usize) -> u64 {
    bytes[at..at + width]
        .iter()
        .rev()
        .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Golden encodings, which must stay readable forever.
    const GOLDEN: [(&str, &str); 3] = [
        (
            "blank",
            "686c676501010100000000000000020000000000000000000000000000000000000074d71795",
        ),
        (
            "batch",
            "686c676501020807060504030201030000000000000088776655443322110c00000024628c18\
             7468726565206576656e7473",
        ),
        (
            "membership",
            "686c67650103ffffffffffffffffffffffffffffffffffffffffffffffff04000000ef4e3e24\
             00ff01fe",
        ),
    ];

    fn golden_entry(name: &str) -> Entry {
        let (kind, at, payload) = match name {
            "blank" => (
                LogEntryKind::Blank,
                LogPosition {
                    term: 1,
                    node: 2,
                    index: 0,
                },
                &b""[..],
            ),
            "batch" => (
                LogEntryKind::Batch,
                LogPosition {
                    term: 0x0102_0304_0506_0708,
                    node: 3,
                    index: 0x1122_3344_5566_7788,
                },
                &b"three events"[..],
            ),
            _ => (
                LogEntryKind::Membership,
                LogPosition {
                    term: u64::MAX,
                    node: u64::MAX,
                    index: u64::MAX,
                },
                &[0, 255, 1, 254][..],
            ),
        };
        Entry {
            at,
            kind,
            payload: Bytes::from_static(payload),
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn format_1_never_changes() {
        for (name, bytes) in GOLDEN {
            assert_eq!(hex(&golden_entry(name).encode()), bytes, "{name}");
        }
    }

    #[test]
    fn decodes_golden_bytes() {
        for (name, bytes) in GOLDEN {
            let bytes: Vec<u8> = (0..bytes.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&bytes[at..at + 2], 16).unwrap())
                .collect();
            assert_eq!(
                Entry::decode(&bytes.into()).unwrap(),
                golden_entry(name),
                "{name}"
            );
        }
    }

    #[test]
    fn detects_every_bit_flip() {
        for (name, _) in GOLDEN {
            let frame = golden_entry(name).encode();
            for bit in 0..frame.len() * 8 {
                let mut corrupted = frame.to_vec();
                corrupted[bit / 8] ^= 1 << (bit % 8);
                let read = Entry::decode(&corrupted.into());
                assert!(
                    matches!(read, Err(LogFault::Corrupt { .. })),
                    "{name}, bit {bit}"
                );
            }
        }
    }

    #[test]
    fn detects_wrong_length() {
        for (name, _) in GOLDEN {
            let frame = golden_entry(name).encode();
            for length in 0..frame.len() {
                assert!(
                    Entry::decode(&frame.slice(..length)).is_err(),
                    "{name}, {length}"
                );
            }
            let mut longer = frame.to_vec();
            longer.push(0);
            assert!(
                Entry::decode(&longer.into()).is_err(),
                "{name}, one byte more"
            );
        }
    }

    #[test]
    fn decode_does_not_copy_payload() {
        let frame = golden_entry("batch").encode();
        let entry = Entry::decode(&frame).unwrap();
        assert_eq!(entry.payload.as_ptr(), frame[HEADER_BYTES..].as_ptr());
    }
}
