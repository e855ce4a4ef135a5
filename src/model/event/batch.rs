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

use std::sync::Arc;

use super::properties::Handling;
use super::{Event, LogEvent, Submit};
use crate::model::primitives::codec::{self, CodecError};
use crate::model::primitives::ids::{Digest, Key};
use crate::model::primitives::time::Time;
use crate::model::spec::When;

const MAGIC: [u8; 2] = *b"HB";
const SCHEMA: u8 = 1;
const SUBMIT_KIND: u16 = 1;
const HEADER_BYTES: usize = 2 + 1 + 8 + 8 + 4;
const EVENT_HEADER_BYTES: usize = 2 + 4;

/// The events of one log entry, as of feature level 7.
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
    /// Encodes the batch as the log stores it.
    pub fn encode(&self) -> Vec<u8> {
        let events = self.events.iter().cloned().map(LogEvent::from).collect();
        let stamp = self.stamp;
        let now = self.now;
        LogBatch { stamp, now, events }.encode()
    }

    /// Decodes the output of [`Batch::encode`]. Fails on an event that a later feature level added.
    pub fn decode(bytes: &[u8]) -> Result<Batch, CodecError> {
        let LogBatch { stamp, now, events } = LogBatch::decode(bytes)?;
        let events = events.into_iter().map(LogEvent::into_public);
        let events = events.collect::<Result<_, _>>()?;
        Ok(Batch { stamp, now, events })
    }
}

/// The events of one log entry.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBatch {
    /// The log timestamp. Never decreases, even across leader changes.
    pub stamp: Time,
    /// The leader's wall-clock time, from which delays and deadlines are computed. May go
    /// backwards.
    pub now: Time,
    pub events: Vec<LogEvent>,
}

/// Consecutive events of a batch, in their encoded form.
#[derive(Debug, Default)]
pub(crate) struct EncodedEvents {
    count: usize,
    bytes: Vec<u8>,
}

impl EncodedEvents {
    pub(crate) fn new<'a>(
        events: impl IntoIterator<Item = &'a LogEvent, IntoIter: Clone>,
    ) -> EncodedEvents {
        let events = events.into_iter();
        let mut bytes = Vec::with_capacity(events.clone().map(estimated_size).sum());
        let mut count = 0;
        for event in events {
            bytes.extend_from_slice(&event.kind().to_le_bytes());
            let length_offset = bytes.len();
            bytes.extend_from_slice(&[0; 4]);
            event.encode_body(&mut bytes);
            let length = (bytes.len() - length_offset - 4) as u32;
            bytes[length_offset..length_offset + 4].copy_from_slice(&length.to_le_bytes());
            count += 1;
        }
        EncodedEvents { count, bytes }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }
}

/// Estimates the encoded size of an event, so that the buffer seldom has to grow.
fn estimated_size(event: &LogEvent) -> usize {
    const SMALL: usize = 160;
    match event.properties().handling {
        Handling::NewTask { submit, .. } => submit.spec.len() + SMALL,
        _ => SMALL,
    }
}

impl LogBatch {
    /// Returns whether any event deletes a memo.
    pub(crate) fn removes_memo(&self) -> bool {
        let removes =
            |event: &LogEvent| matches!(event, LogEvent::KeepMemo(memo) if memo.text.is_none());
        self.events.iter().any(removes)
    }

    /// Encodes the batch for storage and replication.
    pub fn encode(&self) -> Vec<u8> {
        let events = EncodedEvents::new(&self.events);
        LogBatch::encode_parts(self.stamp, self.now, &[events])
    }

    /// Encodes a batch whose events are already encoded.
    pub(crate) fn encode_parts(stamp: Time, now: Time, parts: &[EncodedEvents]) -> Vec<u8> {
        let bytes: usize = parts.iter().map(EncodedEvents::bytes).sum();
        let count: usize = parts.iter().map(EncodedEvents::count).sum();
        let mut out = Vec::with_capacity(HEADER_BYTES + bytes);
        out.extend_from_slice(&MAGIC);
        out.push(SCHEMA);
        out.extend_from_slice(&stamp.0.to_le_bytes());
        out.extend_from_slice(&now.0.to_le_bytes());
        out.extend_from_slice(&(count as u32).to_le_bytes());
        for part in parts {
            out.extend_from_slice(&part.bytes);
        }
        out
    }

    /// Decodes the output of [`LogBatch::encode`].
    pub fn decode(bytes: &[u8]) -> Result<LogBatch, CodecError> {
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
            let submit = (kind == SUBMIT_KIND).then(|| decode_submit(body, events.last()));
            events.push(match submit.flatten() {
                Some(submit) => LogEvent::Submit(submit),
                None => LogEvent::decode_body(kind, body)?,
            });
            rest = &rest[EVENT_HEADER_BYTES + length..];
        }
        if !rest.is_empty() {
            return Err(CodecError::Malformed(format!(
                "{} trailing bytes after the batch",
                rest.len()
            )));
        }
        Ok(LogBatch { stamp, now, events })
    }
}

/// Decodes a submit like [`LogEvent::decode_body`], with a quarter of the allocations: it copies
/// each field once, and shares the application and principal with the previous submit if they are
/// equal. Returns `None` if the body is malformed.
fn decode_submit(body: &[u8], previous: Option<&LogEvent>) -> Option<Submit> {
    let (app, id, when, spec, digest, by): (&str, &str, When, &[u8], Digest, &str) =
        codec::decode_borrowed(body)?;
    let previous = previous.and_then(|event| match event {
        LogEvent::Submit(submit) => Some(submit),
        _ => None,
    });
    let share = |text: &str, earlier: Option<&Arc<str>>| match earlier {
        Some(earlier) if **earlier == *text => earlier.clone(),
        _ => text.into(),
    };
    Some(Submit {
        key: Key {
            app: share(app, previous.map(|submit| &submit.key.app)),
            id: id.into(),
        },
        when,
        spec: spec.into(),
        digest,
        by: share(by, previous.map(|submit| &submit.by)),
    })
}

fn to_array<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let mut array = [0; N];
    array.copy_from_slice(bytes);
    array
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submits_decode_like_other_events_and_share_equal_names() {
        let submit = |app: &str, by: &str| Submit {
            key: Key::new(app, "id").unwrap(),
            when: When::At(Time(5)),
            spec: [1, 2, 3].into(),
            digest: [7; 16],
            by: by.into(),
        };
        let submits = [submit("a", "x"), submit("a", "y"), submit("b", "y")];
        let batch = LogBatch {
            stamp: Time(1),
            now: Time(2),
            events: submits.clone().map(LogEvent::from).into(),
        };
        let decoded = LogBatch::decode(&batch.encode()).unwrap();
        assert_eq!(decoded, batch);
        let [
            LogEvent::Submit(a),
            LogEvent::Submit(b),
            LogEvent::Submit(c),
        ] = &decoded.events[..]
        else {
            panic!("{decoded:?}")
        };
        assert!(Arc::ptr_eq(&a.key.app, &b.key.app) && Arc::ptr_eq(&b.by, &c.by));

        let body = codec::encode(&submits[0]);
        let truncated = (0..body.len()).map(|length| body[..length].to_vec());
        let flipped = (0..body.len()).map(|at| {
            let mut body = body.clone();
            body[at] ^= 0x81;
            body
        });
        for body in truncated.chain(flipped).chain([[&body[..], &[0]].concat()]) {
            let expected = LogEvent::decode_body(SUBMIT_KIND, &body).ok();
            assert_eq!(decode_submit(&body, None).map(LogEvent::from), expected);
        }
    }
}
