//! The kinds of requests, each with the lane that it takes.

use super::Lane;

/// Declares them in one place.
macro_rules! kinds {
    ($($name:ident = $number:literal $lane:ident,)*) => {
        $(pub(crate) const $name: u8 = $number;)*

        /// On which connection a kind of request goes.
        pub(super) const fn lane(kind: u8) -> Lane {
            match kind {
                $($name => Lane::$lane,)*
                _ => Lane::Urgent,
            }
        }
    };
}

kinds! {
    STATUS = 1 Urgent,
    // Entries; a heartbeat, which has none, is urgent.
    APPEND = 2 Append,
    VOTE = 3 Urgent,
    PRE_VOTE = 4 Urgent,
    TRANSFER = 5 Urgent,
    SNAPSHOT = 6 Snapshot,
    PING = 10 Urgent,
    VIEW = 11 Urgent,
    REACHED = 12 Urgent,
    PROFILE = 14 Urgent,
    OWNERS = 15 Urgent,
    PROPOSE = 20 Forward,
    BARRIER = 21 Forward,
    WITHDRAW = 22 Forward,
    RELEASE = 23 Urgent,
    JOIN = 24 Urgent,
    ORDER = 25 Urgent,
    ERRAND = 26 Work,
    MOVED = 27 Urgent,
    DUTY = 30 Forward,
    LOOK = 31 Forward,
    DRAIN = 33 Forward,
    FEED = 34 Snapshot,
    DESK = 35 Work,
}
