//! The positions of the records that wait in one partition, as the bridge's status stores them.
//!
//! The text lists runs of consecutive records, as `FIRST` or `FIRST+LAST`. Each position is written
//! as its distance from the one before it, to keep the status small.

use std::fmt::Write as _;

use crate::api::bridges::reader::ReaderState;

/// A record's `offset` as numbers: a stream entry's id, or 0 and the Kafka offset after the record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(pub u64, pub u64);

/// Consecutive records, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PositionRun {
    pub first: Position,
    pub last: Position,
}

impl Position {
    pub fn parse(offset: &str) -> Option<Position> {
        Position::default().advance(offset)
    }

    fn advance(self, distance: &str) -> Option<Position> {
        let add = |base: u64, text: &str| base.checked_add(text.parse().ok()?);
        Some(match distance.split_once('-') {
            Some((major, minor)) => Position(add(self.0, major)?, minor.parse().ok()?),
            None => Position(self.0, add(self.1, distance)?),
        })
    }

    fn write_distance(self, to: Position, text: &mut String) {
        // Writing to a `String` cannot fail.
        let _ = match to.0.saturating_sub(self.0) {
            0 => write!(text, "{}", to.1.saturating_sub(self.1)),
            major => write!(text, "{major}-{}", to.1),
        };
    }
}

/// Writes runs that are in ascending order.
pub fn encode(runs: &[PositionRun]) -> String {
    let mut text = String::new();
    let mut previous = Position::default();
    for run in runs {
        if !text.is_empty() {
            text.push(' ');
        }
        previous.write_distance(run.first, &mut text);
        if run.last != run.first {
            text.push('+');
            run.first.write_distance(run.last, &mut text);
        }
        previous = run.last;
    }
    text
}

fn decode(text: &str) -> impl Iterator<Item = PositionRun> {
    text.split(' ').scan(Position::default(), |previous, run| {
        let (first, last) = run.split_once('+').unwrap_or((run, "0"));
        let first = previous.advance(first)?;
        let last = first.advance(last)?;
        *previous = last;
        Some(PositionRun { first, last })
    })
}

/// Returns the saved runs of a partition, in order.
pub fn waiting_in(reader: &ReaderState, partition: &str) -> impl Iterator<Item = PositionRun> {
    decode(reader.waiting.get(partition).map_or("", String::as_str))
}

/// Returns the index of the run that contains `position`.
pub fn run_of(runs: &[PositionRun], position: Position) -> Option<usize> {
    let index = runs.partition_point(|run| run.last < position);
    (runs.get(index)?.first <= position).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_survive_encoding() {
        let run = |first, last| PositionRun {
            first: Position::parse(first).unwrap(),
            last: Position::parse(last).unwrap(),
        };
        let offsets = [run("1000", "1000"), run("1002", "1900")];
        let entries = [
            run("17-3", "17-5"),
            run("17-9", "20-0"),
            run("21-4", "21-4"),
        ];
        for (runs, text) in [
            (&offsets[..], "1000 2+898"),
            (&entries, "17-3+2 4+3-0 1-4"),
            (&[], ""),
        ] {
            assert_eq!(encode(runs), text);
            assert_eq!(decode(text).collect::<Vec<_>>(), runs);
        }
        let found = [999, 1000, 1001, 1900, 1901].map(|n| run_of(&offsets, Position(0, n)));
        assert_eq!(found, [None, Some(0), None, Some(1), None]);
    }
}
