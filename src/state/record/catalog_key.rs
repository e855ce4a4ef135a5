//! The keys and values of the *catalog*. From feature level 15, this table holds everything whose
//! number depends on the users' names and keys, so that a checkpoint writes only what has changed.
//!
//! ```text
//! a | application                     its task counts by stage
//! c | application                     its number of schedules
//! f | flow id                         FlowRow
//! k | group | lane                    flow id
//! l | kind | scope | time | child     nothing; an entry in a line
//! m | name                            Memo
//! q | queue | 0 | layout              ScopeRow
//! s | scope other than a queue        ScopeRow
//! ```
//!
//! Numbers that must sort are big-endian. Everything else has bincode's varint encoding.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;

use super::flow_index::FlowId;
use super::flow_row::LineKind;
use super::flow_scope::{FlowGroup, FlowScope};
use crate::model::Time;
use crate::model::limits::DECODE_BYTES_MAX;

pub type CatalogRow = (Vec<u8>, Vec<u8>);

/// New values by key. `None` deletes the row.
pub(crate) type CatalogWrites = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The first byte of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum CatalogSection {
    TaskCounts = b'a',
    ScheduleCounts = b'c',
    Flows = b'f',
    Lanes = b'k',
    Lines = b'l',
    Memos = b'm',
    Queues = b'q',
    Scopes = b's',
}

impl CatalogSection {
    pub fn key(self, rest: impl AsRef<[u8]>) -> Vec<u8> {
        [&[self as u8], rest.as_ref()].concat()
    }

    /// Returns the rest of `key`, if it is in this section.
    pub fn rest(self, key: &[u8]) -> Option<&[u8]> {
        key.strip_prefix(&[self as u8])
    }

    /// Returns a key above all of the section's, and below those of the next.
    pub fn end(self) -> Vec<u8> {
        vec![self as u8 + 1]
    }
}

/// A place in a line.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LinePosition {
    pub at: Time,
    /// The encoded child. Empty before all children with this time.
    child: Vec<u8>,
}

impl LinePosition {
    pub fn before(at: Time) -> LinePosition {
        let child = Vec::new();
        LinePosition { at, child }
    }

    pub fn of_flow(at: Time, id: FlowId) -> LinePosition {
        let child = id.0.to_be_bytes().into();
        LinePosition { at, child }
    }

    pub fn of_scope(at: Time, scope: &FlowScope) -> LinePosition {
        let child = encode_value(scope);
        LinePosition { at, child }
    }

    /// Decodes the part of a key that follows [`line_prefix`].
    pub fn decode(bytes: &[u8]) -> Option<LinePosition> {
        let (at, child) = bytes.split_first_chunk::<8>()?;
        Some(LinePosition {
            at: Time(u64::from_be_bytes(*at)),
            child: child.into(),
        })
    }

    pub fn key(&self, prefix: &[u8]) -> Vec<u8> {
        [prefix, &self.at.0.to_be_bytes(), &self.child].concat()
    }

    /// Returns the child in a group's line.
    pub fn flow(&self) -> Option<FlowId> {
        decode_flow_id(&self.child)
    }

    /// Returns the child in the line of any other scope.
    pub fn scope(&self) -> Option<FlowScope> {
        decode_value(&self.child)
    }
}

pub(crate) fn flow_key(id: FlowId) -> Vec<u8> {
    CatalogSection::Flows.key(id.0.to_be_bytes())
}

pub(crate) fn decode_flow_id(bytes: &[u8]) -> Option<FlowId> {
    Some(FlowId(u64::from_be_bytes(bytes.try_into().ok()?)))
}

pub(crate) fn lane_key(group: &FlowGroup, lane: Option<u64>) -> Vec<u8> {
    encode_value(&(CatalogSection::Lanes as u8, group, lane))
}

pub(crate) fn scope_key(scope: &FlowScope) -> Vec<u8> {
    match scope {
        // Queues are listed in the order of their names.
        FlowScope::Queue(name, layout) => {
            CatalogSection::Queues.key([name.as_bytes(), &[0], &layout.to_be_bytes()].concat())
        }
        _ => encode_value(&(CatalogSection::Scopes as u8, scope)),
    }
}

/// Reverses [`scope_key`] for a queue.
pub(crate) fn decode_queue_key(key: &[u8]) -> Option<FlowScope> {
    let (name, layout) = CatalogSection::Queues.rest(key)?.split_last_chunk::<8>()?;
    let name = std::str::from_utf8(name.strip_suffix(&[0])?).ok()?;
    Some(FlowScope::Queue(name.into(), u64::from_be_bytes(*layout)))
}

pub(crate) fn line_prefix(scope: &FlowScope, kind: LineKind) -> Vec<u8> {
    encode_value(&(CatalogSection::Lines as u8, kind as u8, scope))
}

/// Returns a key above those of a line's entries up to `until`. No child starts with this byte.
pub(crate) fn line_end(prefix: &[u8], until: Time) -> Vec<u8> {
    [prefix, &until.0.to_be_bytes(), &[u8::MAX]].concat()
}

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<DECODE_BYTES_MAX>()
}

pub(crate) fn encode_value(value: &impl Encode) -> Vec<u8> {
    #[allow(clippy::expect_used)] // Writing to a `Vec` cannot fail.
    bincode::encode_to_vec(value, config()).expect("encoding to memory")
}

pub(crate) fn decode_value<T: Decode<()>>(bytes: &[u8]) -> Option<T> {
    let (value, used) = bincode::decode_from_slice(bytes, config()).ok()?;
    (used == bytes.len()).then_some(value)
}
