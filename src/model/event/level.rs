//! Feature levels, which gate new event kinds and rules during rolling upgrades.
//!
//! A node that cannot apply an entry must stop, so the leader only writes events that every member
//! supports. The cluster's level is part of the replicated state. A new cluster starts at the level
//! of its first leader. The level rises once every member has reported a higher one, and never
//! falls. New features therefore become available when the last node has been upgraded.
//! CockroachDB's `cluster version` and Kafka's `metadata.version` work the same way.

use bincode::{Decode, Encode};
use serde::Serialize;

/// A version number for the set of cluster features. Each node supports levels up to some maximum,
/// and the cluster enables a level only once every node supports it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize,
)]
pub struct Level(pub u16);

impl Level {
    /// The first level: the task lifecycle and shard ownership.
    pub const TASKS: Level = Level(1);
    /// Adds schedules, task partitions for consumers (shard sets) and pausing applications.
    pub const SCHEDULES: Level = Level(2);
    /// Adds signed frames on connections between nodes, and undoing schedule occurrences that were
    /// processed too early because a clock was ahead.
    pub const GUARDED: Level = Level(3);
    /// Changes defaults and rules for tasks and schedules, such as how cron expressions are
    /// interpreted, and lets a submit replace a finished task.
    pub const DEFAULTS: Level = Level(4);
    /// Adds small replicated key-value entries (memos), in which, for example, bridges to message
    /// brokers store their offsets.
    pub const MEMOS: Level = Level(5);
    /// Adds named calendars for schedules.
    pub const CALENDARS: Level = Level(6);
    /// Adds worker queues.
    pub const QUEUES: Level = Level(7);
    /// Stricter rules for worker leases, expiry and restored clusters.
    pub const SAFETY: Level = Level(8);
    /// Replicates the Raft timing, and lets each node migrate its store to format 3.
    pub const SCALE: Level = Level(9);
    /// Indexes waiting tasks by flow and triggers each flow only as far as it has credit. Adds
    /// endpoints, upserts, and a separate limit for each kind of memo.
    pub const FLOWS: Level = Level(10);
    /// Adds what imported jobs need: schedule descriptions, intervals in local time, creation in
    /// the paused state and manual runs with parameters. Bridges derive task ids that cannot
    /// collide.
    pub const IMPORTS: Level = Level(11);
    /// Lets a worker postpone a task without spending an attempt.
    pub const SNOOZE: Level = Level(12);
    /// Adds schedule limits and options, make-up working days in calendars, changes to dead tasks
    /// and tokens with restricted reads.
    pub const OPERATIONS: Level = Level(13);
    /// Adds notification rules.
    pub const NOTIFICATIONS: Level = Level(14);
    /// Gives each piece of work its own `webhook-id`, back-off, follow-up and place in an ordered
    /// key. Adds conditional submits, alerts per target and the names of a calendar's days, and
    /// removes the cap on flows.
    pub const WORK_ITEMS: Level = Level(15);
    /// Keeps the retries of deliveries in flows of their own, and adds an application's settings.
    /// Spreads large path classes over buckets. The rejections of a crowded receiver cost no attempt.
    pub const ISOLATION: Level = Level(16);
    /// The highest level that this version supports.
    pub const NEWEST: Level = Level::ISOLATION;
}

impl std::fmt::Display for Level {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}
