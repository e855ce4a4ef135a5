//! Positions in the change feed. They are the same on every node, and their text form sorts in feed
//! order.

use bincode::{Decode, Encode};
use std::fmt;
use std::str::FromStr;

/// The position of an event: its log index and its 1-based offset among that entry's events. Also
/// serves as a reader's cursor, meaning that all events up to it were consumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct FeedPosition {
    index: u64,
    /// The event's 1-based number within its log entry. 0 means before the entry's first event.
    offset: u32,
}

impl FeedPosition {
    pub(super) fn new(index: u64, offset: u32) -> FeedPosition {
        FeedPosition { index, offset }
    }

    /// Returns the position after all events of the log entry at `index`.
    pub fn after_entry(index: u64) -> FeedPosition {
        FeedPosition::new(index.saturating_add(1), 0)
    }

    /// Returns the index of the earliest log entry that the next event can belong to.
    pub fn index(self) -> u64 {
        self.index
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:017}-{:08}", self.index, self.offset)
    }
}

impl FromStr for FeedPosition {
    type Err = String;

    /// Parses `index-offset`, or a plain log index, which means the position after that entry.
    fn from_str(text: &str) -> Result<FeedPosition, String> {
        let invalid =
            |_| format!("{text:?} is neither a feed position nor a log index (`Horolog-Index`)");
        match text.split_once('-') {
            Some((index, offset)) => Ok(FeedPosition {
                index: index.parse().map_err(invalid)?,
                offset: offset.parse().map_err(invalid)?,
            }),
            None => text.parse().map(FeedPosition::after_entry).map_err(invalid),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_sort_as_text() {
        let positions = [
            (0, 0),
            (9, 0),
            (9, 2),
            (9, 10),
            (10, 0),
            (1 << 55, u32::MAX >> 8),
        ];
        let positions = positions.map(|(index, offset)| FeedPosition::new(index, offset));
        let texts = positions.map(|position| position.to_string());
        assert!(positions.is_sorted() && texts.is_sorted());
        assert_eq!(texts[2], "00000000000000009-00000002");
        assert_eq!(
            texts.map(|text| text.parse::<FeedPosition>().unwrap()),
            positions
        );
        assert_eq!("9".parse(), Ok(FeedPosition::new(10, 0)));
        for bad in ["", "x", "-1", "1-", "1-2-3", "now"] {
            assert!(bad.parse::<FeedPosition>().is_err(), "{bad:?}");
        }
    }
}
