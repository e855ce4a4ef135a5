//! The layouts of a store file, and the feature levels that allow them.

use crate::model::Level;

/// The layout of a store file. The discriminant is its format number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreFormat {
    /// One redb B-tree per table. Includes format 1.
    BTrees = 2,
    /// One LSM tree per table.
    SortedRuns = 3,
}

impl StoreFormat {
    pub const ALL: [StoreFormat; 2] = [StoreFormat::BTrees, StoreFormat::SortedRuns];

    /// Returns the newest format that every version which supports `level` can open.
    pub fn at_level(level: Level) -> StoreFormat {
        if level >= Level::SCALE {
            StoreFormat::SortedRuns
        } else {
            StoreFormat::BTrees
        }
    }
}
