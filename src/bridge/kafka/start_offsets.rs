//! Decides where a source reads in each partition of a topic, whatever has happened to the topic.

use std::collections::BTreeMap;

use super::probe::{KafkaProbe, Watermarks};
use crate::api::bridges::reader::ReaderAnchor;
use crate::bridge::error::KafkaBridgeError;
use crate::bridge::seek::Seek;
use crate::bridge::settings::Begin;
use crate::model::Time;

/// Where to start in a topic.
#[derive(Clone, Debug)]
pub enum StartPosition {
    /// The source has never read the topic. It continues from the consumer group's offsets if it may
    /// inherit them.
    First { begin: Begin, inherit: bool },
    /// An operator asked for `oldest`, `newest` or a time.
    Requested(Seek),
    /// The next offset in each partition that the source knows.
    Saved(BTreeMap<i32, i64>),
}

/// A topic's current state, and where to read in it.
pub struct TopicPosition {
    pub offsets: BTreeMap<i32, i64>,
    pub marks: Watermarks,
    pub anchor: Option<ReaderAnchor>,
    pub is_recreated: bool,
}

/// Blocks on broker requests.
pub fn locate(
    probe: &KafkaProbe,
    topic: &str,
    start: &StartPosition,
    known: Option<ReaderAnchor>,
) -> Result<TopicPosition, KafkaBridgeError> {
    let marks = probe.watermarks(topic)?;
    let (anchor, mut is_recreated) = probe.anchor(topic, &marks, known)?;
    let (found, otherwise) = match start {
        StartPosition::First {
            begin,
            inherit: true,
        } => (probe.committed(topic, &marks)?, *begin),
        StartPosition::First {
            begin,
            inherit: false,
        } => (BTreeMap::new(), *begin),
        StartPosition::Requested(Seek::Oldest) => (BTreeMap::new(), Begin::Oldest),
        StartPosition::Requested(Seek::Newest) => (BTreeMap::new(), Begin::Newest),
        StartPosition::Requested(Seek::To(from)) => match Time::parse(from) {
            Ok(time) => (probe.offsets_at(topic, &marks, time)?, Begin::Newest),
            Err(_) => (BTreeMap::new(), Begin::Newest),
        },
        // A partition without a saved offset was added later, so none of its records was read.
        StartPosition::Saved(saved) => {
            let is_past_end = |(partition, offset): (&i32, &i64)| {
                marks.get(partition).is_some_and(|(_, high)| offset > high)
            };
            is_recreated |= known.is_none() && saved.iter().any(is_past_end);
            (
                if is_recreated {
                    BTreeMap::new()
                } else {
                    saved.clone()
                },
                Begin::Oldest,
            )
        }
    };
    let offset = |(&partition, &(low, high)): (&i32, &(i64, i64))| {
        let offset = match (found.get(&partition).copied(), otherwise) {
            (Some(offset), _) if offset < low => {
                tracing::error!(
                    "{topic}/{partition}: records {offset} to {} were deleted before they were read",
                    low - 1
                );
                low
            }
            (Some(offset), _) if offset > high => {
                tracing::error!(
                    "{topic}/{partition} was truncated from {offset} to {high}; reading it again"
                );
                low
            }
            (Some(offset), _) => offset,
            (None, Begin::Oldest) => low,
            (None, Begin::Newest) => high,
        };
        (partition, offset)
    };
    let offsets = marks.iter().map(offset).collect();
    Ok(TopicPosition {
        offsets,
        marks,
        anchor,
        is_recreated,
    })
}
