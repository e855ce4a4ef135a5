//! The wire number of each peer RPC, and the class of connection (such as urgent) that carries it.

use super::ConnectionClass;

/// Declares a constant for each RPC and the function that maps it to its connection class.
macro_rules! kinds {
    ($($name:ident = $number:literal $class:ident,)*) => {
        $(pub(crate) const $name: u8 = $number;)*

        /// Returns the connection class for a request kind.
        pub(super) const fn connection_class(kind: u8) -> ConnectionClass {
            match kind {
                $($name => ConnectionClass::$class,)*
                _ => ConnectionClass::Urgent,
            }
        }
    };
}

kinds! {
    STATUS = 1 Urgent,
    // Appends use the `Append` connection, except for Raft heartbeats, which use the `Urgent` one.
    APPEND = 2 Append,
    VOTE = 3 Urgent,
    PRE_VOTE = 4 Urgent,
    TRANSFER = 5 Urgent,
    SNAPSHOT = 6 Snapshot,
    PING = 10 Urgent,
    REPORT = 11 Urgent,
    HIGH_WATER_MARK = 12 Urgent,
    PROFILE = 14 Urgent,
    OWNERS = 15 Urgent,
    TIMED_PING = 16 Urgent,
    HEALTH = 17 Urgent,
    PROBE = 18 Probe,
    PROPOSE = 20 Forward,
    READ_INDEX = 21 Forward,
    WITHDRAW = 22 Forward,
    RELEASE = 23 Urgent,
    JOIN = 24 Urgent,
    ADMIN_COMMAND = 25 Urgent,
    REMOTE_ATTEMPT = 26 Work,
    ADDRESS_CHANGE = 27 Urgent,
    RUN_JOB = 30 Forward,
    WATCHDOG_SCAN = 31 Forward,
    DRAIN = 33 Forward,
    FEED = 34 Snapshot,
    QUERY = 35 Work,
    DELIVERY_PROBLEMS = 36 Forward,
    DELIVERY_HOLDS = 37 Forward,
    ANNOUNCEMENT = 38 Forward,
}
