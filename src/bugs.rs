//! Seeded bugs: deliberate defects that check whether the test suite would detect them.
//!
//! A build with `--features seeded-bugs` contains all of them, and `HOROLOG_BUG=name` enables one
//! per process. Each is a plausible programming error, injected where it would really be made.
//! `just seeded-bugs` prints which tests catch which bug, and docs/testing.md records the result.
//!
//! Without the feature, [`on`] is `false` at compile time, the bugs are compiled out, and a node
//! rejects `HOROLOG_BUG` as an unknown setting. Release builds cannot contain the feature, because
//! it does not compile without debug assertions.

#[cfg(all(feature = "seeded-bugs", not(debug_assertions)))]
compile_error!(
    "the `seeded-bugs` feature breaks guarantees on purpose and is only allowed in debug builds"
);

/// The environment variable that selects a seeded bug.
pub const VARIABLE: &str = "HOROLOG_BUG";

/// Declares each seeded bug with its name and a one-line description.
macro_rules! bugs {
    ($(#[doc = $stands_for:literal] $bug:ident = $name:literal,)*) => {
        /// The seeded bugs that a build with the feature can enable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug { $(#[doc = $stands_for] $bug,)* }

        impl Bug {
            pub const ALL: &[Bug] = &[$(Bug::$bug),*];

            /// Returns the bug's name, as used in `HOROLOG_BUG`.
            pub const fn name(self) -> &'static str {
                match self { $(Bug::$bug => $name,)* }
            }

            /// Returns a one-line description of the bug.
            pub fn stands_for(self) -> &'static str {
                match self { $(Bug::$bug => $stands_for.trim_ascii(),)* }
            }
        }
    };
}

bugs! {
    // The log and its disk.
    /// The log writer acknowledges records after writing them, without waiting for the sync.
    AckBeforeSync = "ack-before-sync",
    /// The checksum of a log record is not verified when the record is read.
    ChecksumUnchecked = "checksum-unchecked",
    /// A vote is only kept in memory, so a restart loses it.
    VoteNotSaved = "vote-not-saved",
    /// The log is purged up to the applied index instead of the checkpoint's index.
    PurgeBeyondCheckpoint = "purge-beyond-checkpoint",
    /// A node whose log was deleted starts with an empty log and votes.
    MissingLogAccepted = "missing-log-accepted",
    /// A node whose disk is full keeps its shards.
    StallIgnored = "stall-ignored",

    // Checkpoints and snapshots.
    /// A checkpoint's index is one too high, so a restart skips an entry.
    CheckpointIndex = "checkpoint-index",
    /// A checkpoint omits the ids of finished tasks, so duplicate submits are accepted.
    DedupLost = "dedup-lost",
    /// A restart does not load waiting tasks from the store into the timing wheel.
    WheelNotRebuilt = "wheel-not-rebuilt",
    /// A snapshot omits the completions that arrived before their task was submitted.
    SnapshotDropsMarks = "snapshot-drops-marks",
    /// A snapshot omits the histories of purged tasks.
    SnapshotDropsHistory = "snapshot-drops-history",

    // Worker leases.
    /// A restarted queue owner grants leases before it has applied the tail of the log.
    LeaseGrantedTwice = "lease-granted-twice",
    /// The per-key concurrency limit is not checked.
    KeyLimitIgnored = "key-limit-ignored",
    /// Cancelling a leased task frees its key while the worker may still be running it.
    CancelFreesKey = "cancel-frees-key",

    // The change feed and backups.
    /// A consumer that resumes in the middle of a log entry misses the rest of that entry.
    FeedResumeSkips = "feed-resume-skips",
    /// A checkpoint does not write the feed, and a restart does not notice the missing events.
    FeedGapHidden = "feed-gap-hidden",
    /// A backup uses the last checkpoint, if there is one, instead of making a new one.
    BackupStale = "backup-stale",
    /// A restored cluster continues with the epoch of the backup, and so reuses fencing tokens.
    RestoreKeepsEpoch = "restore-keeps-epoch",

    // The state machine.
    /// The state machine depends on hash map order, which differs between nodes.
    HashedOrder = "hash-map-order",
    /// The state machine reads the local clock instead of the entry's time.
    OwnClock = "own-clock",
    /// The state machine draws retry jitter from a local RNG.
    RandomJitter = "random-jitter",
    /// An attempt's outcome is accepted without checking its fencing token.
    FenceUnchecked = "fence-unchecked",
    /// A submit with an existing id and different content is treated as a duplicate.
    ContentIgnored = "content-ignored",
    /// A submit ignores that a completion for its task has already arrived.
    MarkIgnored = "mark-ignored",
    /// A task gets one more attempt than its retry policy allows.
    OneRetryTooMany = "one-retry-too-many",
    /// A retry is due immediately instead of after its back-off.
    BackoffIgnored = "backoff-ignored",
    /// A task that should be retried is not queued again.
    RetryLost = "retry-lost",
    /// An attempt whose outcome never arrives stays in flight forever.
    DeadlineIgnored = "deadline-ignored",
    /// A redispatched attempt keeps its attempt number.
    SameAttempt = "same-attempt",
    /// A done task is run again although the request did not set `again`.
    DoneRevived = "done-revived",
    /// A cancel succeeds, but the task stays queued.
    CancelledFires = "cancelled-fires",
    /// A triggered task is cancelled without asking its owner to withdraw the attempt.
    OwnerNotAsked = "owner-not-asked",
    /// Purging trusts stale index entries, so it removes tasks that are being re-run.
    RetireDropsPending = "retire-drops-pending",
    /// The label index is not updated when a change adds or removes labels.
    LabelIndexForgotten = "label-index-forgotten",
    /// Listing returns only tasks in memory and omits those that are only on disk.
    ListSkipsFar = "list-skips-far",

    // Schedules.
    /// A new leader plans occurrences from the current time, not from where planning stopped.
    OccurrenceLost = "occurrence-lost",
    /// A range of occurrences is accepted wherever it starts, even if it was already processed.
    PlannedTwice = "planned-twice",
    /// The planner is not told about a schedule's next version when the current one ends.
    VersionNotTold = "version-not-told",
    /// An occurrence that the overlap policy should skip runs concurrently instead.
    OverlapIgnored = "overlap-ignored",
    /// All missed occurrences run, although they should be coalesced into one.
    CatchUpAll = "catch-up-all",
    /// A paused schedule fires.
    PauseIgnored = "pause-ignored",
    /// A local time that DST repeats fires twice, although the policy is `once`.
    ClockTwice = "clock-twice",

    // The leader and request forwarding.
    /// A linearizable read skips the read barrier and can return stale data.
    StaleRead = "stale-read",
    /// A non-idempotent request is retried after its response was lost.
    BlindRepeat = "blind-repeat",
    /// A new leader uses its own clock as the log timestamp, even if the log is ahead.
    StampGoesBack = "stamp-goes-back",
    /// A bulk change also affects one waiting task that does not match its filter.
    BulkOneTooMany = "bulk-one-too-many",

    // The executor and the rest of the I/O layer.
    /// Log replay after a restart dispatches attempts as if they had just been triggered.
    ReplayFires = "replay-fires",
    /// A node starts deliveries without checking that it still holds its dispatch lease.
    LeaseIgnored = "lease-ignored",
    /// A delivery starts when its task is triggered, shortly before it is due.
    EarlyDispatch = "early-dispatch",
    /// An owner confirms that it withdrew an attempt even if the attempt has already started.
    BegunWithdrawn = "begun-withdrawn",
    /// When one of several concurrent withdrawals of an attempt is undone, all are undone.
    RestoredForAll = "restored-for-all",
    /// An outcome is dropped if no leader accepts it, instead of being retried.
    OutcomeDropped = "outcome-dropped",
    /// An owner is declared lost while its lease is still valid.
    DeniedWithLease = "denied-with-lease",
    /// Rebalancing ignores which nodes own the most shards, and so moves too many.
    MoreMoves = "more-moves",
    /// Tasks of a paused application are delivered.
    PausedAppCalled = "paused-app-called",
    /// A target's circuit breaker never opens, however many deliveries fail.
    BreakerNeverOpens = "breaker-never-opens",
    /// An attempt is sent to another node for delivery without its shard owner's epoch.
    RemoteAttemptWithoutEpoch = "errand-without-epoch",
    /// A jump of the wall clock is trusted immediately.
    ClockBelieved = "clock-believed",
}

/// Returns whether this seeded bug is enabled. Always false in a normal build.
#[cfg(not(feature = "seeded-bugs"))]
#[inline(always)]
pub const fn on(_: Bug) -> bool {
    false
}

#[cfg(not(feature = "seeded-bugs"))]
pub use disabled::*;
#[cfg(feature = "seeded-bugs")]
pub use enabled::*;

/// Stubs for normal builds, in which no seeded bug is ever enabled.
#[cfg(not(feature = "seeded-bugs"))]
mod disabled {
    use std::convert::Infallible;

    pub const fn as_hashed<T>(_: &mut Vec<T>) {}
    pub const fn own_clock_ms(now: u64) -> u64 {
        now
    }
    pub const fn any_number(number: u64) -> u64 {
        number
    }
    /// Does nothing, because a normal build has no seeded bugs.
    ///
    /// # Errors
    /// Never fails.
    pub const fn check() -> Result<(), Infallible> {
        Ok(())
    }
}

#[cfg(feature = "seeded-bugs")]
mod enabled {
    use std::collections::HashMap;
    use std::hash::{BuildHasher, RandomState};
    use std::sync::OnceLock;

    use super::{Bug, VARIABLE};

    /// The environment variable names no seeded bug.
    #[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
    #[error(
        "{VARIABLE}={name}: unknown seeded bug; choose one of {}",
        known_names()
    )]
    pub struct UnknownBug {
        name: String,
    }

    fn known_names() -> String {
        let names: Vec<&str> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        names.join(", ")
    }

    /// Returns the selected bug. The variable is read once, so the choice is fixed for the life of
    /// the process.
    fn chosen() -> &'static Result<Option<Bug>, UnknownBug> {
        static CHOSEN: OnceLock<Result<Option<Bug>, UnknownBug>> = OnceLock::new();
        #[allow(clippy::disallowed_methods)]
        // Read directly instead of through the settings, which the lowest layers cannot use.
        CHOSEN.get_or_init(|| match std::env::var(VARIABLE) {
            Ok(name) if !name.is_empty() => from_name(&name).map(Some),
            _ => Ok(None),
        })
    }

    /// Looks up a seeded bug by name.
    ///
    /// # Errors
    /// The name is unknown. The message lists the valid names.
    pub(super) fn from_name(name: &str) -> Result<Bug, UnknownBug> {
        let found = Bug::ALL.iter().find(|bug| bug.name() == name);
        found.copied().ok_or_else(|| UnknownBug {
            name: name.to_owned(),
        })
    }

    /// Returns whether this seeded bug is enabled.
    ///
    /// # Panics
    /// Panics if the variable names an unknown bug. Call [`check`] at startup to report that as an
    /// error instead.
    pub fn on(bug: Bug) -> bool {
        match chosen() {
            Ok(chosen) => *chosen == Some(bug),
            Err(reason) => panic!("{reason}"),
        }
    }

    /// Validates the environment variable, and prints a warning if it enables a bug.
    ///
    /// # Errors
    /// The name is unknown. The message lists the valid names.
    pub fn check() -> Result<(), UnknownBug> {
        if let Some(bug) = chosen().clone()? {
            eprintln!("seeded bug enabled: {}: {}", bug.name(), bug.stands_for());
        }
        Ok(())
    }

    /// Reorders `items` in the nondeterministic iteration order of a hash map.
    pub fn as_hashed<T>(items: &mut Vec<T>) {
        let map: HashMap<usize, T> = items.drain(..).enumerate().collect();
        items.extend(map.into_values());
    }

    /// Returns the local system time in milliseconds, ignoring the argument.
    #[allow(clippy::disallowed_methods)] // Reading the clock is the seeded bug.
    pub fn own_clock_ms(_: u64) -> u64 {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(0, |now| now.as_millis() as u64)
    }

    /// Returns a different random number on each call.
    pub fn any_number(number: u64) -> u64 {
        RandomState::new().hash_one(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bug_names_are_unique_and_well_formed() {
        let mut names: Vec<&str> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Bug::ALL.len());
        assert!(names.len() >= 22);
        let plain = |name: &str| name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        assert!(names.iter().all(|name| plain(name)));
        assert!(Bug::ALL.iter().all(|bug| bug.stands_for().ends_with('.')));
    }

    /// In a normal build `on` is a constant `false`, so the compiler removes the seeded bugs.
    #[cfg(not(feature = "seeded-bugs"))]
    #[test]
    fn normal_build_enables_no_bugs() {
        const NONE: bool = !on(Bug::AckBeforeSync);
        const { assert!(NONE) };
    }

    #[cfg(feature = "seeded-bugs")]
    #[test]
    fn unknown_name_error_lists_all_bugs() {
        let error = enabled::from_name("none-such").unwrap_err().to_string();
        assert!(error.starts_with("HOROLOG_BUG=none-such: "), "{error}");
        assert!(Bug::ALL.iter().all(|bug| error.contains(bug.name())));
        assert_eq!(enabled::from_name("own-clock"), Ok(Bug::OwnClock));
    }
}
