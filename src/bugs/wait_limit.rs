//! The seeded bugs of the limit that keeps a backlog from making its receiver's queue long.

/// Declares the given bugs and those of that limit, with the macro `bugs` of `catalog.rs`.
macro_rules! with_wait_limit_bugs {
    ($($others:tt)*) => { bugs! {
        $($others)*

        /// Seeded bug: other paths wait behind all the requests of a backlog in their receiver's queue.
        BacklogFillsReceiversQueue = "backlog-fills-receivers-queue",
        /// Seeded bug: a backlog stays limited although its receiver has only become slower.
        UselessWaitLimitKept = "useless-wait-limit-kept",
        /// Seeded bug: a backlog is cut again at once after a cut that did not shorten any wait.
        UselessWaitLimitRepeated = "useless-wait-limit-repeated",
        /// Seeded bug: a node that has never seen the receiver's queue empty takes the wait for normal.
        LateNodeKeepsQueue = "late-node-keeps-queue",
        /// Seeded bug: a backlog's limit hardly grows after its receiver's queue has emptied.
        WaitLimitIgnoresIdleWorkers = "wait-limit-ignores-idle-workers",
        /// Seeded bug: a backlog fills its receiver's queue again because its last cut had little effect.
        SmallCutEndsWaitLimit = "small-cut-ends-wait-limit",
        /// Seeded bug: a throttle ends because a backlog is already held for the sake of other paths.
        WaitLimitEndsThrottle = "wait-limit-ends-throttle",
        /// Seeded bug: requests that wait for a connection are taken for a queue in front of the workers.
        StuckRequestsTakenForQueue = "stuck-requests-taken-for-queue",
        /// Seeded bug: a backlog is cut although its receiver is slow to replace the connections that this closes.
        WaitLimitClosesConnections = "wait-limit-closes-connections",
        /// Seeded bug: deliveries that hang stop a path whose concurrency has been cut for its neighbours.
        StuckRequestsFillWaitLimit = "stuck-requests-fill-wait-limit",
        /// Seeded bug: a backlog that is spread over many keys counts as being on time.
        KeyedBacklogTakenForGuest = "keyed-backlog-taken-for-guest",
        /// Seeded bug: a limit never grows while jobs that have become slower look like a short queue.
        SlowerJobsKeepWaitLimit = "slower-jobs-keep-wait-limit",
        /// Seeded bug: a quick path that is catching up is cut for the slow one whose jobs have delayed it.
        QuickPathCutForSlowOne = "quick-path-cut-for-slow-one",
        /// Seeded bug: a cut that seemed useless is not repeated although the latency has risen since it was undone.
        MisjudgedCutNotRepeated = "misjudged-cut-not-repeated",
        /// Seeded bug: the quick replies of one backend hide the queue of another.
        QuickBackendHidesQueue = "quick-backend-hides-queue",
        /// Seeded bug: any mix of short and long jobs is taken for a queue.
        VariedJobsTakenForQueue = "varied-jobs-taken-for-queue",
        /// Seeded bug: a limit grows while other paths wait in the queue of one backend.
        WaitLimitOutgrowsSlowBackend = "wait-limit-outgrows-slow-backend",
        /// Seeded bug: each success of a burst is replaced although the receiver's queue is longer than the timeout.
        BurstToppedUpPastTimeout = "burst-topped-up-past-timeout",
        /// Seeded bug: the limit for such a burst ends although its requests have begun to time out.
        BurstRepeatedAfterTimeouts = "burst-repeated-after-timeouts",
        /// Seeded bug: the queue that a burst meets is noticed only from later signs.
        BurstShowsNoQueue = "burst-shows-no-queue",
        /// Seeded bug: a queue that builds up gradually is not noticed without other paths.
        RisingLatencyIgnored = "rising-latency-ignored",
        /// Seeded bug: a backlog keeps its concurrency although a queue brings its requests close to their timeout.
        BacklogTimesOutInQueue = "backlog-times-out-in-queue",
        /// Seeded bug: the first cut of a burst counts as useless because the queue was still filling.
        FillingQueueEndsWaitLimit = "filling-queue-ends-wait-limit",
        /// Seeded bug: a limit does not grow although other paths no longer wait.
        QuickGuestsIgnored = "quick-guests-ignored",
        /// Seeded bug: the slow jobs of another path are taken for waits, whatever its past shows.
        UsualLatencyUnknown = "usual-latency-unknown",
        /// Seeded bug: a backlog is first cut only after a whole round trip through its receiver's queue.
        FirstCutAwaitsSample = "first-cut-awaits-sample",
        /// Seeded bug: tasks that hang are taken for a queue although no success has been slow.
        HangsTakenForQueue = "hangs-taken-for-queue",
        /// Seeded bug: a queue is not suspected although paths that used to be quick wait in it.
        SlowGuestsShowNoQueue = "slow-guests-show-no-queue",
        /// Seeded bug: each node of a cluster makes and judges its cuts by itself.
        NodesCutAlone = "nodes-cut-alone",
        /// Seeded bug: a node adopts the limit of another although the URL leads them to different receivers.
        WaitLimitSharedAcrossReceivers = "wait-limit-shared-across-receivers",
        /// Seeded bug: a sample ends before the deliveries at a load balancer's weakest backend have returned.
        SampleLacksSlowBackend = "sample-lacks-slow-backend",
        /// Seeded bug: a limit grows as cautiously after a useless cut as it does close to a queue.
        WaitLimitRecoversSlowly = "wait-limit-recovers-slowly",
        /// Seeded bug: a limit ends because the new connections to one backend of a load balancer have timed out.
        WeakBackendTakenForAcceptQueue = "weak-backend-taken-for-accept-queue",
        /// Seeded bug: a cut is judged by the deliveries of idle keys that have passed it and met the old queue.
        PassesHideEffectOfCut = "passes-hide-effect-of-cut",
        /// Seeded bug: a cut counts as useless although it was only too small to end the timeouts.
        TimeoutsHideSmallCut = "timeouts-hide-small-cut",
        /// Seeded bug: a limit keeps each periodic rise, even if that has only lengthened the queue.
        ProbesLengthenQueue = "probes-lengthen-queue",
        /// Seeded bug: a queue that has already outgrown the timeout is never suspected.
        FrequentTimeoutsShowNoQueue = "frequent-timeouts-show-no-queue",
        /// Seeded bug: another path's delay cuts a backlog none of whose requests has been that slow.
        GuestDelayUnconfirmed = "guest-delay-unconfirmed",
        /// Seeded bug: a quick path that is catching up is cut for its own wait in another path's queue.
        QuickPathCutForOthersQueue = "quick-path-cut-for-others-queue",
        /// Seeded bug: a limit takes a queue for the length of the jobs although many results are close to the timeout.
        QueueCreepsUpToTimeout = "queue-creeps-up-to-timeout",
        /// Seeded bug: a second backlog starts with all its slots although the first has found a queue.
        NewcomerFloodsQueue = "newcomer-floods-queue",
        /// Seeded bug: a second backlog that has yet to exceed its slots is released although it has stalled the first.
        StreamOfTasksFloodsQueue = "stream-of-tasks-floods-queue",
        /// Seeded bug: a second backlog that grows slowly is released before the first can show that it has stalled.
        SlowStreamFloodsQueue = "slow-stream-floods-queue",
        /// Seeded bug: a stall of the first backlog goes unnoticed until it has sent a request behind the second.
        EarlyStallIgnored = "early-stall-ignored",
        /// Seeded bug: a new path that has never had to wait is held when a backlog slows down long after its arrival.
        NewcomerBlamedForLaterSlowdown = "newcomer-blamed-for-later-slowdown",
        /// Seeded bug: a second backlog stays held although it does not slow the first one down.
        NewcomerIsNeverReleased = "newcomer-is-never-released",
        /// Seeded bug: a batch that fits into the slots is held for as long as a second backlog.
        NewcomerOnTimeIsHeld = "newcomer-on-time-is-held",
        /// Seeded bug: a second backlog stays held although its requests are too quick to have queued.
        QuickNewcomerIsHeld = "quick-newcomer-is-held",
        /// Seeded bug: a batch that exceeds the slots is held as a backlog although its jobs are quick enough to be on time.
        QuickBatchTakenForBacklog = "quick-batch-taken-for-backlog",
        /// Seeded bug: a path is limited for the timeouts of a key that never succeeds.
        HangingKeyShowsQueue = "hanging-key-shows-queue",
        /// Seeded bug: a node keeps to another's limit although its own requests do not wait.
        FollowerHeldToWeakestReceiver = "follower-held-to-weakest-receiver",
        /// Seeded bug: a node with a limit for a long queue gets no help from idle nodes.
        LimitedBacklogStaysOnNode = "limited-backlog-stays-on-node",
        /// Seeded bug: a node that helps with a limited backlog uses all of its slots for that.
        HelperFillsReceiversQueue = "helper-fills-receivers-queue",
        /// Seeded bug: a node keeps offering large parts of a backlog to nodes that reject them.
        FullNodesOfferedWholeBacklog = "full-nodes-offered-whole-backlog",
        /// Seeded bug: slow jobs are cut for results that met a queue long ago.
        PastQueueCutsSlowJobs = "past-queue-cuts-slow-jobs",
        /// Seeded bug: a cut counts as useless although it has ended the timeouts.
        CutThatEndsTimeoutsIsUndone = "cut-that-ends-timeouts-is-undone",
        /// Seeded bug: a key that is on time waits for a limit that other keys of its path have caused.
        PunctualKeyIsLimited = "punctual-key-is-limited",
        /// Seeded bug: a cut is compared with the latency from before the queue had finished growing.
        GrowingQueueHidesCut = "growing-queue-hides-cut",
        /// Seeded bug: keys that are on time pass the limit although most of them have slowed down.
        CommonQueueSparesKeys = "common-queue-spares-keys",
        /// Seeded bug: tasks that each have a key of their own all pass the limit while they are on time.
        EveryNewKeyIsExempt = "every-new-key-is-exempt",
    } };
}

pub(super) use with_wait_limit_bugs;
