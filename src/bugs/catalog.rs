//! The names and descriptions of the seeded bugs.

use super::flow_control::with_flow_control_bugs;
use super::wait_limit::with_wait_limit_bugs;

/// Declares each seeded bug with its name and a description. The description must be a single `///`
/// line.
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

with_flow_control_bugs! {
    // The log and its disk.
    /// Seeded bug: the log writer acknowledges a write without waiting for fsync.
    AckBeforeSync = "ack-before-sync",
    /// Seeded bug: the checksum of a log record is not verified when the record is read.
    ChecksumUnchecked = "checksum-unchecked",
    /// Seeded bug: a Raft vote is only kept in memory, so a restart loses it.
    VoteNotSaved = "vote-not-saved",
    /// Seeded bug: the log is purged up to the applied index, past the last checkpoint.
    PurgeBeyondCheckpoint = "purge-beyond-checkpoint",
    /// Seeded bug: a node whose log was deleted starts with an empty log and votes.
    MissingLogAccepted = "missing-log-accepted",
    /// Seeded bug: a node whose disk is full keeps its shards instead of giving them up.
    StallIgnored = "stall-ignored",

    // Checkpoints and snapshots.
    /// Seeded bug: a checkpoint's log index is one too high, so a restart skips an entry.
    CheckpointIndex = "checkpoint-index",
    /// Seeded bug: checkpoints omit finished tasks' ids, so duplicate submits are accepted.
    DedupLost = "dedup-lost",
    /// Seeded bug: a merge of the store's newer runs drops tombstones, so deleted rows return.
    MergeDropsTombstones = "merge-drops-tombstones",
    /// Seeded bug: a store rewrite misses the id changes of checkpoints written while it runs.
    RewriteMissesIds = "rewrite-misses-ids",
    /// Seeded bug: a restart does not load waiting tasks from disk into the timing wheel.
    WheelNotRebuilt = "wheel-not-rebuilt",
    /// Seeded bug: snapshots omit completions reported for tasks not yet submitted.
    SnapshotDropsMarks = "snapshot-drops-marks",
    /// Seeded bug: a snapshot omits the histories of purged tasks.
    SnapshotDropsHistory = "snapshot-drops-history",
    /// Seeded bug: a record read without the lock is kept although a checkpoint ended meanwhile.
    PreloadOutlivesCheckpoint = "preload-outlives-checkpoint",
    /// Seeded bug: a record read without the lock is kept although its task is now in memory.
    PreloadIgnoresChange = "preload-ignores-change",

    // Work items.
    /// Seeded bug: a task keeps its `webhook-id` when its content is edited or it is run again.
    EditKeepsWebhookId = "edit-keeps-webhook-id",
    /// Seeded bug: the fencing tokens of an id start afresh after retention has purged its task.
    FenceFallsAfterPurge = "fence-falls-after-purge",
    /// Seeded bug: a purge leaves the history of the earlier tasks with the same id.
    PurgeKeepsHistory = "purge-keeps-history",
    /// Seeded bug: a submit that is repeated after a lost response is applied even after a purge.
    RepeatUnchecked = "repeat-unchecked",
    /// Seeded bug: a task with an earlier due time overtakes one that waits for a retry.
    KeyNotHeld = "key-not-held",
    /// Seeded bug: a retried dead task loses its place in its ordered key.
    DeadLetterLosesPlace = "dead-letter-loses-place",
    /// Seeded bug: the success of an `on_failure` task ends a streak of failures.
    HandlerEndsStreak = "handler-ends-streak",

    // Worker leases.
    /// Seeded bug: a restarted node leases tasks to workers before applying its whole log.
    LeaseGrantedTwice = "lease-granted-twice",
    /// Seeded bug: a queue's concurrency limit per fairness key is not checked.
    KeyLimitIgnored = "key-limit-ignored",
    /// Seeded bug: a cancelled task frees its concurrency slot while a worker still runs it.
    CancelFreesKey = "cancel-frees-key",
    /// Seeded bug: a snoozed task runs again at once.
    SnoozeDelayIgnored = "snooze-delay-ignored",

    // The change feed and backups.
    /// Seeded bug: a change-feed reader resuming within a log entry misses its later events.
    FeedResumeSkips = "feed-resume-skips",
    /// Seeded bug: checkpoints do not flush the change feed; a restart ignores lost events.
    FeedGapHidden = "feed-gap-hidden",
    /// Seeded bug: a backup reuses the last checkpoint instead of making a new one.
    BackupStale = "backup-stale",
    /// Seeded bug: a restored cluster keeps the backup's epoch and so reuses fencing tokens.
    RestoreKeepsEpoch = "restore-keeps-epoch",

    // The state machine.
    /// Seeded bug: the state machine depends on hash map order, which differs between nodes.
    HashedOrder = "hash-map-order",
    /// Seeded bug: the state machine reads the local clock instead of the log entry's time.
    OwnClock = "own-clock",
    /// Seeded bug: the state machine draws retry jitter from a local RNG.
    RandomJitter = "random-jitter",
    /// Seeded bug: an attempt's outcome is accepted without checking its fencing token.
    FenceUnchecked = "fence-unchecked",
    /// Seeded bug: a submit that reuses a task id with other content counts as a duplicate.
    ContentIgnored = "content-ignored",
    /// Seeded bug: a task's deferred digest is not computed before its spec is changed.
    DigestStaysDeferred = "digest-stays-deferred",
    /// Seeded bug: a task reported as complete before it was submitted is run anyway.
    MarkIgnored = "mark-ignored",
    /// Seeded bug: a task gets one more attempt than its retry policy allows.
    OneRetryTooMany = "one-retry-too-many",
    /// Seeded bug: a retry is due immediately instead of after its back-off.
    BackoffIgnored = "backoff-ignored",
    /// Seeded bug: a task that should be retried is not queued again.
    RetryLost = "retry-lost",
    /// Seeded bug: an attempt whose outcome never arrives stays in flight forever.
    DeadlineIgnored = "deadline-ignored",
    /// Seeded bug: an attempt that is dispatched again does not get a new attempt number.
    SameAttempt = "same-attempt",
    /// Seeded bug: a request to run a task reruns a done one even without the `again` flag.
    DoneRevived = "done-revived",
    /// Seeded bug: cancelling a task reports success, but the task stays queued.
    CancelledFires = "cancelled-fires",
    /// Seeded bug: a task is cancelled without asking the node about to deliver it to stop.
    OwnerNotAsked = "owner-not-asked",
    /// Seeded bug: a finished task is purged although it has since been set to run again.
    RetireDropsPending = "retire-drops-pending",
    /// Seeded bug: the label index is not updated when a task's labels change.
    LabelIndexForgotten = "label-index-forgotten",
    /// Seeded bug: listing tasks omits those that are only on disk and not in memory.
    ListSkipsFar = "list-skips-far",
    /// Seeded bug: a dead task is retried without the correction that the request carries.
    CorrectionLost = "correction-lost",
    /// Seeded bug: an alert is not recorded as firing, so the leader reports it again.
    AlertRepeated = "alert-repeated",
    /// Seeded bug: a success does not reset a notification rule's count of failures.
    StreakNotReset = "streak-not-reset",
    /// Seeded bug: a notification rule does not count a failed task that is replaced before its retry.
    ReplacedFailureIgnored = "replaced-failure-ignored",

    // Flows, endpoints and upserts.
    /// Seeded bug: resuming an application does not wake the flows that its pause has blocked.
    BacklogNotWoken = "backlog-not-woken",
    /// Seeded bug: a task does not expire while it waits in a backlog.
    BacklogNeverExpires = "backlog-never-expires",
    /// Seeded bug: a change of policy leaves the stored tasks in their old flows.
    ReindexSkipped = "reindex-skipped",
    /// Seeded bug: a task that waits for a retry loses its place in an ordered flow.
    RetryLosesOrder = "retry-loses-order",
    /// Seeded bug: a lane's flow is not read from the store before a task joins it.
    LaneNotLoaded = "lane-not-loaded",
    /// Seeded bug: `prepare` does not read the bucket that a task of a large path class joins.
    BucketNotLoaded = "bucket-not-loaded",
    /// Seeded bug: a flow is evicted from memory before a checkpoint has written its changes.
    UnsavedFlowEvicted = "unsaved-flow-evicted",
    /// Seeded bug: the leader does not go back in a line for a flow that was evicted from memory.
    EvictedFlowForgotten = "evicted-flow-forgotten",
    /// Seeded bug: a flow keeps its place in line when its first task changes.
    FlowHeadStale = "flow-head-stale",
    /// Seeded bug: a queue that workers poll gets no room while idle queues hold all of it.
    DemandIgnored = "demand-ignored",
    /// Seeded bug: a trigger counts the due tasks of other flows despite backpressure.
    ThrottledTriggerCounts = "throttled-trigger-counts",
    /// Seeded bug: each node applies an endpoint's limits to its own share of the tasks.
    LimitPerNode = "limit-per-node",
    /// Seeded bug: an endpoint's new node starts attempts before the old one has finished its own.
    HandoverIgnored = "handover-ignored",
    /// Seeded bug: a submit that would replace a running task is acknowledged and then dropped.
    SuccessorLost = "successor-lost",
    /// Seeded bug: a repeated request with the same idempotency key counts as new work.
    RequestForgotten = "request-forgotten",

    // Schedules.
    /// Seeded bug: a new leader resumes schedules from now, losing the occurrences before.
    OccurrenceLost = "occurrence-lost",
    /// Seeded bug: a schedule's occurrences are accepted even if already processed.
    PlannedTwice = "planned-twice",
    /// Seeded bug: when one version of a schedule ends, the planner is not told of the next.
    VersionNotTold = "version-not-told",
    /// Seeded bug: the end of a run is not recorded if its schedule is only on disk.
    RunEndMissed = "run-end-missed",
    /// Seeded bug: the run history still shows a run as dead after a retry has succeeded.
    RetriedRunStaysDead = "retried-run-stays-dead",
    /// Seeded bug: a schedule with `pause_after_failures` pauses one failure too late.
    PausesOneFailureLate = "pauses-one-failure-late",
    /// Seeded bug: a schedule set to skip overlapping runs starts them anyway.
    OverlapIgnored = "overlap-ignored",
    /// Seeded bug: all missed occurrences run, although they should be merged into one run.
    CatchUpAll = "catch-up-all",
    /// Seeded bug: a paused schedule fires.
    PauseIgnored = "pause-ignored",
    /// Seeded bug: a schedule that is created with `catch_up_from` begins at its creation.
    CatchUpFromIgnored = "catch-up-from-ignored",
    /// Seeded bug: a manual run loses its parameters if it waits for an earlier run.
    RunParamsLost = "run-params-lost",
    /// Seeded bug: a local time that DST repeats fires twice, although the policy is `once`.
    ClockTwice = "clock-twice",

    // The leader and request forwarding.
    /// Seeded bug: a linearizable read skips the read barrier and can return stale data.
    StaleRead = "stale-read",
    /// Seeded bug: a request joins a read barrier that has already asked for its read index.
    BarrierJoinedLate = "barrier-joined-late",
    /// Seeded bug: a non-idempotent request is retried after its response was lost.
    BlindRepeat = "blind-repeat",
    /// Seeded bug: a new leader with a slow clock makes log timestamps go backwards.
    StampGoesBack = "stamp-goes-back",
    /// Seeded bug: a bulk change also affects one waiting task outside its filter.
    BulkOneTooMany = "bulk-one-too-many",
    /// Seeded bug: a new timing applies at once, while leases of the old one are still valid.
    TimingSwitchedAtOnce = "timing-switched-at-once",

    // Elections and health.
    /// Seeded bug: a candidate gives up on votes that are still being synced.
    ElectionOutrunsVote = "election-outruns-vote",
    /// Seeded bug: a Raft heartbeat times out after one heartbeat interval.
    HeartbeatTimeoutShort = "heartbeat-timeout-short",
    /// Seeded bug: a leader that cannot commit counts as healthy.
    CommitStallIgnored = "commit-stall-ignored",
    /// Seeded bug: a node with a hung control loop counts as healthy.
    HungLoopIgnored = "hung-loop-ignored",
    /// Seeded bug: a node whose disk is much slower than the others' counts as healthy.
    SlowDiskIgnored = "slow-disk-ignored",
    /// Seeded bug: a node that falls ever further behind the log counts as healthy.
    LagIgnored = "lag-ignored",
    /// Seeded bug: the deadlines for progress do not grow when all disks are slow.
    SlownessNotShared = "slowness-not-shared",
    /// Seeded bug: links are probed with small packets only.
    ProbeTooSmall = "probe-too-small",
    /// Seeded bug: a node whose links are much slower than the others' counts as healthy.
    SlowLinkIgnored = "slow-link-ignored",
    /// Seeded bug: a stalled leader that cannot transfer leadership keeps sending heartbeats.
    ResignationSkipped = "resignation-skipped",
    /// Seeded bug: an owner that does not release its shards keeps getting leases.
    ReleaseAwaitedForever = "release-awaited-forever",
    /// Seeded bug: an attempt that one node cannot send is not tried from another.
    RerouteSkipped = "reroute-skipped",
    /// Seeded bug: a request that one node's network loses spends a retry.
    LostRequestCounted = "lost-request-counted",
    /// Seeded bug: an unsent attempt is queued again although the log shows it as running.
    RunningRequeued = "running-requeued",
    /// Seeded bug: a node that cannot report the outcomes of its attempts keeps its lease.
    LeaseOutlivesOutcomes = "lease-outlives-outcomes",
    /// Seeded bug: a stalled node campaigns as early as the healthy ones.
    HeadStartSkipped = "head-start-skipped",

    // The executor and the rest of the I/O layer.
    /// Seeded bug: replaying the log after a restart dispatches old attempts again.
    ReplayFires = "replay-fires",
    /// Seeded bug: a node starts deliveries without checking its lease from the leader.
    LeaseIgnored = "lease-ignored",
    /// Seeded bug: a task is delivered as soon as it is dispatched, shortly before it is due.
    EarlyDispatch = "early-dispatch",
    /// Seeded bug: a node confirms that it prevented an attempt that has already started.
    BegunWithdrawn = "begun-withdrawn",
    /// Seeded bug: if several requests hold back an attempt, undoing one undoes them all.
    RestoredForAll = "restored-for-all",
    /// Seeded bug: an attempt's outcome is dropped, not retried, if no leader accepts it.
    OutcomeDropped = "outcome-dropped",
    /// Seeded bug: a shard's owner is declared lost while its dispatch lease is still valid.
    DeniedWithLease = "denied-with-lease",
    /// Seeded bug: rebalancing gives spare shards to the emptiest nodes, causing extra moves.
    MoreMoves = "more-moves",
    /// Seeded bug: tasks of a paused application are delivered.
    PausedAppCalled = "paused-app-called",
    /// Seeded bug: a shard's owner omits its epoch when it has another node deliver a task.
    RemoteAttemptWithoutEpoch = "errand-without-epoch",
    /// Seeded bug: a jump of the wall clock is trusted immediately.
    ClockBelieved = "clock-believed",
}
