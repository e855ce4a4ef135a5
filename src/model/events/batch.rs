//! Event batches. A batch is the payload of one log entry, with the same encoding on disk and on
//! the wire.
//!
//! ```text
//! "HB" | schema u8 = 1 | stamp u64 | now u64 | count u32 | count × ( kind u16 | length u32 | body )
//! ```
//!
//! `stamp` is the log timestamp, `now` is the leader's wall-clock time, and `count` is the number
//! of events. Integers are little-endian, and bodies use bincode's legacy format. The log adds the
//! checksum.

use super::event::Event;
use crate::model::primitives::codec::CodecError;
use crate::model::primitives::time::Time;

const MAGIC: [u8; 2] = *b"HB";
const SCHEMA: u8 = 1;
const HEADER_BYTES: usize = 2 + 1 + 8 + 8 + 4;
const EVENT_HEADER_BYTES: usize = 2 + 4;

/// The events of one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The log timestamp. Never decreases, even across leader changes.
    pub stamp: Time,
    /// The leader's wall-clock time, from which delays and deadlines are computed. May go
    /// backwards.
    pub now: Time,
    pub events: Vec<Event>,
}

impl Batch {
    /// Returns whether any event deletes a metadata entry.
    pub(crate) fn removes_memo(&self) -> bool {
        let removes = |event: &Event| matches!(event, Event::KeepMemo(memo) if memo.text.is_none());
        self.events.iter().any(removes)
    }

    /// Encodes the batch for storage and replication.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES + self.events.len() * 256);
        out.extend_from_slice(&MAGIC);
        out.push(SCHEMA);
        out.extend_from_slice(&self.stamp.0.to_le_bytes());
        out.extend_from_slice(&self.now.0.to_le_bytes());
        out.extend_from_slice(&(self.events.len() as u32).to_le_bytes());
        for event in &self.events {
            out.extend_from_slice(&event.kind().to_le_bytes());
            let length_offset = out.len();
            out.extend_from_slice(&[0; 4]);
            event.encode_body(&mut out);
            let length = (out.len() - length_offset - 4) as u32;
            out[length_offset..length_offset + 4].copy_from_slice(&length.to_le_bytes());
        }
        // The buffer stays in the log's cache for a while, so release spare capacity.
        out.shrink_to_fit();
        out
    }

    /// Decodes the output of [`Batch::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Batch, CodecError> {
        let truncated = || CodecError::Malformed("the batch is truncated".into());
        let header = bytes.get(..HEADER_BYTES).ok_or_else(truncated)?;
        if header[..2] != MAGIC {
            return Err(CodecError::Malformed(
                "not an event batch: wrong magic bytes".into(),
            ));
        }
        if header[2] != SCHEMA {
            return Err(CodecError::UnknownSchema(header[2]));
        }
        let stamp = Time(u64::from_le_bytes(to_array(&header[3..11])));
        let now = Time(u64::from_le_bytes(to_array(&header[11..19])));
        let count = u32::from_le_bytes(to_array(&header[19..23]));
        let mut events = Vec::with_capacity((count as usize).min(bytes.len() / EVENT_HEADER_BYTES));
        let mut rest = &bytes[HEADER_BYTES..];
        for _ in 0..count {
            let head = rest.get(..EVENT_HEADER_BYTES).ok_or_else(truncated)?;
            let kind = u16::from_le_bytes(to_array(&head[..2]));
            let length = u32::from_le_bytes(to_array(&head[2..])) as usize;
            let body = rest
                .get(EVENT_HEADER_BYTES..EVENT_HEADER_BYTES + length)
                .ok_or_else(truncated)?;
            events.push(Event::decode_body(kind, body)?);
            rest = &rest[EVENT_HEADER_BYTES + length..];
        }
        if !rest.is_empty() {
            return Err(CodecError::Malformed(format!(
                "{} trailing bytes after the batch",
                rest.len()
            )));
        }
        Ok(Batch { stamp, now, events })
    }
}

fn to_array<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let mut array = [0; N];
    array.copy_from_slice(bytes);
    array
}
