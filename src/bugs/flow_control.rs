//! The seeded bugs of flow control, which has one for each of its rules.

/// Declares the given bugs and those of flow control, including the ones in `wait_limit.rs`.
macro_rules! with_flow_control_bugs {
    ($($others:tt)*) => { with_wait_limit_bugs! {
        $($others)*

        /// Seeded bug: a target's circuit breaker never opens, however many deliveries fail.
        BreakerNeverOpens = "breaker-never-opens",
        /// Seeded bug: the keys of a path share one controller.
        KeysShareController = "keys-share-controller",
        /// Seeded bug: the breaker of a wide scope also holds its healthy members.
        WideBreakerHoldsAll = "wide-breaker-holds-all",
        /// Seeded bug: the throttle of a wide scope also slows its healthy members.
        WideThrottleHoldsAll = "wide-throttle-holds-all",
        /// Seeded bug: a failed retry counts against the tasks that have not been tried.
        RetriesCountAsNew = "retries-count-as-new",
        /// Seeded bug: a timeout counts against its path although later deliveries have succeeded.
        EveryTimeoutCounts = "every-timeout-counts",
        /// Seeded bug: an open breaker lets first attempts through as rarely as retries.
        FirstAttemptsProbeRarely = "first-attempts-probe-rarely",
        /// Seeded bug: a task's last retry probes an outage like any other.
        LastRetryProbes = "last-retry-probes",
        /// Seeded bug: an overloaded receiver is not throttled.
        OverloadIgnored = "overload-ignored",
        /// Seeded bug: a few rejections among many successes start a throttle.
        MinorityThrottles = "minority-throttles",
        /// Seeded bug: the rate keeps falling although that does not reduce the rejections.
        UselessThrottleKept = "useless-throttle-kept",
        /// Seeded bug: the errors in a lull are put down to chance, however few requests succeed.
        FloodedLullTakenForChance = "flooded-lull-taken-for-chance",
        /// Seeded bug: the attempts of a path class start in the order of their arrival, whatever their URLs.
        UrlsWaitInOneLine = "urls-wait-in-one-line",
        /// Seeded bug: a URL that has never failed stays under the throttle that others' 429s have caused.
        HealthyUrlSharesRateLimit = "healthy-url-shares-rate-limit",
        /// Seeded bug: a healthy URL with nothing waiting goes behind a turn of each backlog in its class.
        QuietUrlWaitsForRound = "quiet-url-waits-for-round",
        /// Seeded bug: a path that has recovered stays under the limit of those that have not.
        RecoveredMemberStaysThrottled = "recovered-member-stays-throttled",
        /// Seeded bug: concurrency grows until requests time out in the receiver's queue.
        QueueingIgnored = "queueing-ignored",
        /// Seeded bug: one path can take all slots of its origin.
        SlotsNotShared = "slots-not-shared",
        /// Seeded bug: a slow path takes the slots that another has just given back.
        DemandForgotten = "demand-forgotten",
        /// Seeded bug: retries that hang have no budget of their own.
        RetriesTakeAllSlots = "retries-take-all-slots",
        /// Seeded bug: held retries fill the window of their flow, and keep its untried tasks on disk.
        RetriesFillWindow = "retries-fill-window",
        /// Seeded bug: a breaker holds untried tasks although some of them keep succeeding.
        RareSuccessesIgnored = "rare-successes-ignored",
        /// Seeded bug: a burst of rejections throttles a path on which most tasks succeed.
        EarlierSuccessesIgnored = "earlier-successes-ignored",
        /// Seeded bug: first attempts that succeed stay under the limit of retries that fail.
        FirstAttemptsStayThrottled = "first-attempts-stay-throttled",
        /// Seeded bug: the throttle that a receiver's restart has caused outlasts it.
        RestartLeavesThrottle = "restart-leaves-throttle",
        /// Seeded bug: a few 502s a second slow first attempts down.
        FewErrorsThrottle = "few-errors-throttle",
        /// Seeded bug: a breaker holds healthy paths as readily as new ones.
        HealthyHeldWithFew = "healthy-held-with-few",
        /// Seeded bug: new tasks wait behind all of a backlog that fails.
        OnlyOldestProbe = "only-oldest-probe",
        /// Seeded bug: frequent 429s are put down to chance, so a low limit is flooded.
        RateLimitTakenForChance = "rate-limit-taken-for-chance",
        /// Seeded bug: rates grow as fast after a 429 as after an error, so nodes overshoot a shared limit.
        RateLimitOvershot = "rate-limit-overshot",
        /// Seeded bug: one application may take all the room for attempts on another node.
        PeersNotShared = "peers-not-shared",
        /// Seeded bug: successes on old connections excuse the timeouts of a server that accepts no new ones.
        AcceptQueueIgnored = "accept-queue-ignored",
        /// Seeded bug: a limit on connections also holds the paths that have had no timeout.
        ConnectionLimitHoldsAll = "connection-limit-holds-all",
        /// Seeded bug: a limit on connections neither rises nor ends.
        ConnectionLimitKept = "connection-limit-kept",
        /// Seeded bug: busy connections keep a blocked server from working off its accept queue.
        AcceptQueueStarved = "accept-queue-starved",
        /// Seeded bug: a concurrency limit takes slower tasks for a queue, and stops growing.
        SlowTasksTakenForQueue = "slow-tasks-taken-for-queue",
        /// Seeded bug: a path's concurrency limit ends while a wider scope holds its backlog.
        HeldThrottleExpires = "held-throttle-expires",
        /// Seeded bug: the first successes of a burst count as a concurrency that the receiver can take.
        BurstTakenForCapacity = "burst-taken-for-capacity",
        /// Seeded bug: a quick path stays limited because of the queue that another path makes.
        LightPathBlamed = "light-path-blamed",
        /// Seeded bug: several slow paths together take the slots of a quicker one.
        SlowPathsTakeAllSlots = "slow-paths-take-all-slots",
        /// Seeded bug: a quick path waits while slow ones fill their application's share.
        SlowPathsFillShare = "slow-paths-fill-share",
        /// Seeded bug: any number of untried paths may take the slots that are reserved for others.
        UntriedPathsPassReserve = "untried-paths-pass-reserve",
        /// Seeded bug: long jobs that reach into the headroom shrink the share of a quick path.
        LongJobsShrinkShare = "long-jobs-shrink-share",
        /// Seeded bug: the long jobs of several applications take the slot that is kept for quick paths.
        ApplicationsTakeLastSlot = "applications-take-last-slot",
        /// Seeded bug: first attempts are throttled although a third of the backends work.
        BrokenBackendsThrottle = "broken-backends-throttle",
        /// Seeded bug: retries are throttled although a third of the backends work.
        BrokenBackendsHoldRetries = "broken-backends-hold-retries",
        /// Seeded bug: first attempts stay throttled after some of the backends have come back.
        PartialRecoveryIgnored = "partial-recovery-ignored",
        /// Seeded bug: a path takes the slots of its own long jobs for the demand of others.
        OwnSlotsTakenForDemand = "own-slots-taken-for-demand",
        /// Seeded bug: a concurrency limit lasts for minutes although nothing waits.
        IdleThrottleKept = "idle-throttle-kept",
        /// Seeded bug: a job with a longer timeout keeps a concurrency limit full.
        LongJobFillsWindow = "long-job-fills-window",
        /// Seeded bug: jobs with a longer timeout keep a limit on connections full.
        LongJobsFillConnections = "long-jobs-fill-connections",
        /// Seeded bug: last retries probe an outage as often as other retries.
        LastRetriesProbeOften = "last-retries-probe-often",
        /// Seeded bug: after a restart or failover, the last retries that an outage had held all start at once.
        InheritedRetriesRush = "inherited-retries-rush",
        /// Seeded bug: each path of an unreachable origin spends its own inherited last retries on probes.
        TakeoverProbesNotShared = "takeover-probes-not-shared",
        /// Seeded bug: the inherited last retries of other paths wait for a probe that has connected.
        TakeoverProbeHoldsOrigin = "takeover-probe-holds-origin",
        /// Seeded bug: after an outage, long jobs start one by one until one of them ends.
        LongProbesStaySpaced = "long-probes-stay-spaced",
        /// Seeded bug: inherited last retries probe an origin that has just refused another attempt.
        OnlyLastRetriesProbeTakeover = "only-last-retries-probe-takeover",
        /// Seeded bug: after a failover, a last retry probes before the attempts that are queued with it.
        LastRetryProbesFirst = "last-retry-probes-first",
        /// Seeded bug: URLs without ids are never told apart if their names are hashed to the same path class.
        NamedUrlsShareFate = "named-urls-share-fate",
        /// Seeded bug: one quick response stalls a concurrency limit whose tasks need over half their timeout.
        FlatLatencyTakenForQueue = "flat-latency-taken-for-queue",
        /// Seeded bug: a concurrency limit grows past the size at which slow jobs have just timed out.
        PoolSizeForgotten = "pool-size-forgotten",
        /// Seeded bug: a slow job that hangs while later ones succeed keeps the concurrency limit from growing.
        HangsTakenForFullPool = "hangs-taken-for-full-pool",
        /// Seeded bug: slow jobs of different lengths are undercounted, so their concurrency limit stops growing.
        RoundsEndEarly = "rounds-end-early",
        /// Seeded bug: the long jobs that a deploy kills count as timeouts, and start a concurrency limit.
        KilledJobsTakenForTimeouts = "killed-jobs-taken-for-timeouts",
        /// Seeded bug: after a deploy, new jobs wait until the probes have outlasted the killed ones.
        KilledJobsDelayProbes = "killed-jobs-delay-probes",
        /// Seeded bug: a receiver that closes the connections of its queue gets no concurrency limit.
        DroppedQueueIgnored = "dropped-queue-ignored",
        /// Seeded bug: a receiver whose queue is full is not throttled while it serves most requests.
        FullQueueIgnored = "full-queue-ignored",
        /// Seeded bug: errors count as a full queue although the successes are as quick as ever.
        ErrorsTakenForFullQueue = "errors-taken-for-full-queue",
        /// Seeded bug: a few errors of a receiver that has slowed down count as a full queue.
        RareErrorsTakenForFullQueue = "rare-errors-taken-for-full-queue",
        /// Seeded bug: the limit for a full queue stays although it does not end the errors.
        UselessQueueBoundKept = "useless-queue-bound-kept",
        /// Seeded bug: a concurrency limit grows far beyond its use, and floods the receiver when another limit rises.
        UnusedWindowGrows = "unused-window-grows",
        /// Seeded bug: errors that occur at any concurrency keep cutting the limit for a full queue.
        OtherErrorsCutQueueBound = "other-errors-cut-queue-bound",
        /// Seeded bug: jobs that are slow at any concurrency are taken for a queue.
        SlowdownTakenForFullQueue = "slowdown-taken-for-full-queue",
        /// Seeded bug: a queue that has been full from the start is never recognised, although tasks die.
        QueueFullFromStartIgnored = "queue-full-from-start-ignored",
        /// Seeded bug: a lower concurrency is tried although most first attempts succeed.
        MinorityStartsTrial = "minority-starts-trial",
        /// Seeded bug: a limit for a full queue counts the requests that are about to be rejected as queued.
        RejectedRequestsCountAsQueued = "rejected-requests-count-as-queued",
        /// Seeded bug: a lower concurrency is tried although many requests are too quick to have queued.
        MixedLatenciesStartTrial = "mixed-latencies-start-trial",
        /// Seeded bug: the limit for a full queue grows without bound once only retries are left.
        RetriesOverflowQueue = "retries-overflow-queue",
        /// Seeded bug: rejections in a row count as a flood, however far apart their requests have started.
        ChanceTakenForFlood = "chance-taken-for-flood",
        /// Seeded bug: the concurrency falls by a third at each overflow, although the latency shows no queue.
        RateLimitCutLikeQueue = "rate-limit-cut-like-queue",
        /// Seeded bug: a backlog that floods the receiver a second time does not start a limit.
        RepeatedFloodIgnored = "repeated-flood-ignored",
        /// Seeded bug: the errors of a burst count as a flood, although the receiver accepts many requests.
        BrokenBackendsTakenForFlood = "broken-backends-taken-for-flood",
        /// Seeded bug: a lower concurrency is tried although no task is about to die.
        HarmlessErrorsStartTrial = "harmless-errors-start-trial",
        /// Seeded bug: a lower concurrency is tried although only particular tasks fail.
        BadTasksStartTrial = "bad-tasks-start-trial",
        /// Seeded bug: a lower concurrency is tried again as soon as it has failed to help.
        FailedTrialRepeated = "failed-trial-repeated",
        /// Seeded bug: rejections use up attempts as long as nothing is throttled.
        MildOverloadCostsAttempts = "mild-overload-costs-attempts",
        /// Seeded bug: rejections cost no attempt, although only particular tasks get them.
        BadTasksExcused = "bad-tasks-excused",
        /// Seeded bug: the rejections of a backlog that a breaker has just released use up attempts.
        BacklogCostsAttempts = "backlog-costs-attempts",
        /// Seeded bug: the rejections of an outage count towards a trial of a lower concurrency.
        OutageStartsTrial = "outage-starts-trial",
        /// Seeded bug: a task that always fails never ends while its receiver is crowded.
        RejectionsExcusedForever = "rejections-excused-forever",
        /// Seeded bug: a request that has broken off in mid-work costs no attempt while the receiver is crowded.
        CrashesExcused = "crashes-excused",
        /// Seeded bug: the rejections of a path that is down cost no attempt while another path is crowded.
        DownPathExcused = "down-path-excused",
        /// Seeded bug: the few rejections under a throttle that works use up attempts.
        ThrottleCostsAttempts = "throttle-costs-attempts",
        /// Seeded bug: the bad tasks of a burst count as a backlog, because their rejections return first.
        BadTasksTakenForBacklog = "bad-tasks-taken-for-backlog",
        /// Seeded bug: a limit for a full queue leaves no place for the other paths of its origin.
        QueueKeptFull = "queue-kept-full",
        /// Seeded bug: last retries are charged although the burst that has filled the queue is still in it.
        SmallBurstCostsAttempts = "small-burst-costs-attempts",
        /// Seeded bug: one successful retry excuses many tasks that always fail.
        StraySuccessExcusesBadTasks = "stray-success-excuses-bad-tasks",
        /// Seeded bug: each rejection of a flood lets the next request start at once.
        RejectionsSpeedUpFlood = "rejections-speed-up-flood",
        /// Seeded bug: the retries that a node has inherited use up attempts when they flood their receiver.
        TakeoverCostsAttempts = "takeover-costs-attempts",
        /// Seeded bug: an origin stays crowded for minutes after its last sign of it.
        CrowdingLingers = "crowding-lingers",
        /// Seeded bug: a connection that a busy server's listen queue has dropped costs an attempt.
        FullListenQueueCostsAttempts = "full-listen-queue-costs-attempts",
        /// Seeded bug: a busy path keeps a server's listen queue full, so that other paths cannot connect.
        FullListenQueueIgnored = "full-listen-queue-ignored",
        /// Seeded bug: a path that is crowded out of a receiver does not wait for a place.
        PlacesNotHandedOver = "places-not-handed-over",
        /// Seeded bug: a busy path races for the place that it has offered to another.
        BusyPathRetakesPlace = "busy-path-retakes-place",
        /// Seeded bug: a busy path stays paused after its place has been given back.
        PauseOutlastsHandover = "pause-outlasts-handover",
        /// Seeded bug: a busy path pauses anew for each place, however many other paths claim.
        PausesFollowEachOther = "pauses-follow-each-other",
        /// Seeded bug: the tasks of an ordered key keep waiting for places, however late they are.
        OrderedKeysAwaitPlaces = "ordered-keys-await-places",
        /// Seeded bug: the backlog of a path that is shut out stops waiting for places.
        BacklogGetsNoPlaces = "backlog-gets-no-places",
        /// Seeded bug: a path that fills a receiver within its endpoint's limit hands over no places.
        OnlyCrowdsHandOver = "only-crowds-hand-over",
        /// Seeded bug: a pool of quick workers keeps a limit on the rate, which leaves many of them idle.
        PoolTakenForRateLimit = "pool-taken-for-rate-limit",
        /// Seeded bug: a path that is crowded out of a rate limit does not wait for a turn.
        TurnsNotHandedOver = "turns-not-handed-over",
        /// Seeded bug: a backlog also uses the turn that it has offered to another path.
        BacklogRetakesTurn = "backlog-retakes-turn",
        /// Seeded bug: a backlog that exceeds a rate limit offers turns for which there is no token.
        TurnsLeaveNoGap = "turns-leave-no-gap",
        /// Seeded bug: tenants with backlogs give no turns to another that they crowd out of their shared limit.
        TenantsGiveNoTurns = "tenants-give-no-turns",
        /// Seeded bug: such tenants leave a single turn empty, however soon the next one comes.
        TenantsLeaveShortGap = "tenants-leave-short-gap",
        /// Seeded bug: an endpoint that is never rejected gives turns to a path that is.
        HealthyEndpointGivesTurns = "healthy-endpoint-gives-turns",
        /// Seeded bug: a single rejection entitles a path to an endpoint's turns.
        RareErrorsTakeTurns = "rare-errors-take-turns",
        /// Seeded bug: a path keeps taking turns although they do not prevent its errors.
        UselessTurnsKept = "useless-turns-kept",
        /// Seeded bug: a path waits for the turns of a backlog that has few.
        RareTurnsAwaited = "rare-turns-awaited",
        /// Seeded bug: a limit for a pool of known size is cut as deeply as one for a queue.
        KnownPoolCutDeeply = "known-pool-cut-deeply",
        /// Seeded bug: a limit for a pool is never cut below its first size, although the pool has shrunk.
        ShrunkPoolKeepsFloor = "shrunk-pool-keeps-floor",
        /// Seeded bug: a limit for a pool grows although it has not ended the rejections.
        UnprovenPoolGrows = "unproven-pool-grows",
        /// Seeded bug: a rate limit without a burst is taken for a pool if the latency is even.
        RateLimitTakenForPool = "rate-limit-taken-for-pool",
        /// Seeded bug: a burst is not limited if its receiver accepts half of the requests once they are spaced out.
        SpacedFloodGoesOn = "spaced-flood-goes-on",
        /// Seeded bug: the nodes keep room in a large pool for a path that is not rejected any more.
        LargePoolKeptHalfEmpty = "large-pool-kept-half-empty",
        /// Seeded bug: a path waits for the turns of a backlog that has too few for it.
        BusyPathAwaitsTurns = "busy-path-awaits-turns",
        /// Seeded bug: a path whose own bursts exceed its own limit takes the turns of an endpoint.
        OwnBurstsTakeTurns = "own-bursts-take-turns",
        /// Seeded bug: the few successes of a batch that is turned away end its path's claim to places.
        BatchEndsItsOwnClaim = "batch-ends-its-own-claim",
        /// Seeded bug: a single rejection ends the first, quick growth of a rate.
        StrayRejectionStallsGrowth = "stray-rejection-stalls-growth",
        /// Seeded bug: each attempt of a flow waits for a place anew, however late it is.
        WaitsForPlacesAddUp = "waits-for-places-add-up",
        /// Seeded bug: a path that shares a pool with a backlog is not given the places that become free.
        GuestsGetNoPlaces = "guests-get-no-places",
        /// Seeded bug: the node that delivers to an endpoint leaves no places for the paths on other nodes.
        EndpointFillsPoolOfPeers = "endpoint-fills-pool-of-peers",
        /// Seeded bug: a path stays throttled because its first batch has met a pool that another had filled.
        FullPoolThrottlesGuests = "full-pool-throttles-guests",
        /// Seeded bug: a whole batch is sent to a pool that is probably full.
        WholeBatchIsTrial = "whole-batch-is-trial",
        /// Seeded bug: a path with workers of its own keeps waiting for the places of another.
        OwnWorkersUnnoticed = "own-workers-unnoticed",
        /// Seeded bug: a backlog keeps sending requests for the places that other paths are using.
        BacklogIgnoresGuests = "backlog-ignores-guests",
        /// Seeded bug: a pool that answers 429 is throttled as if it limited the rate.
        BusyPoolTakenForQuota = "busy-pool-taken-for-quota",
        /// Seeded bug: an endpoint that is never rejected leaves room for a path with errors of its own.
        HealthyEndpointLeavesRoom = "healthy-endpoint-leaves-room",
        /// Seeded bug: an endpoint keeps leaving room for a path that always fails.
        BrokenPathGetsRoom = "broken-path-gets-room",
        /// Seeded bug: after an outage, a backlog sends nothing until the long jobs of other paths have ended.
        BacklogAwaitsLongGuests = "backlog-awaits-long-guests",
        /// Seeded bug: an endpoint gives turns away because an outage has rejected all paths.
        OutageTakenForCollisions = "outage-taken-for-collisions",
        /// Seeded bug: a tenant that may run only a few requests at once gets no limit on its concurrency.
        TenantsGetOnlyRates = "tenants-get-only-rates",
        /// Seeded bug: a shared throttle keeps holding the tenants that have limits on their concurrency.
        SharedRateHoldsSlowJobs = "shared-rate-holds-slow-jobs",
        /// Seeded bug: tenants that always get 429s hold the others at the lowest rate.
        EmptyQuotaHoldsAll = "empty-quota-holds-all",
        /// Seeded bug: tenants with quick jobs leave their shared throttle for limits on their concurrency.
        QuickJobsLeaveSharedRate = "quick-jobs-leave-shared-rate",
        /// Seeded bug: a tenant that has never been rejected gets a limit because others have no quota left.
        NewTenantGetsOwnLimit = "new-tenant-gets-own-limit",
        /// Seeded bug: a few stray 429s limit the concurrency of a busy tenant.
        StrayRejectionBoundsTenant = "stray-rejection-bounds-tenant",
        /// Seeded bug: tenants with separate rate limits keep sharing one throttle.
        OwnLimitsShareThrottle = "own-limits-share-throttle",
        /// Seeded bug: a shared throttle holds all tenants to the lowest of their rate limits.
        LowestLimitHoldsAll = "lowest-limit-holds-all",
        /// Seeded bug: the tenants that a throttle is meant for keep passing its line.
        ThrottledMembersGoFirst = "throttled-members-go-first",
        /// Seeded bug: a node retakes each place in a full listen queue before its peers can.
        OneNodeKeepsListenQueue = "one-node-keeps-listen-queue",
        /// Seeded bug: a limit for a full queue makes room for a path that has errors of its own.
        OwnErrorsTakenForCrowding = "own-errors-taken-for-crowding",
        /// Seeded bug: a balancer that ignores a few connections is slowed as if its listen queue were full.
        FewIgnoredSlowDown = "few-ignored-slow-down",
        /// Seeded bug: a limit of one for a full queue is taken for useless when it has grown too far.
        SmallQueueBoundNeverProven = "small-queue-bound-never-proven",
        /// Seeded bug: each slowdown for a listen queue lowers the rate that the previous one has left.
        SlowdownsCompound = "slowdowns-compound",
        /// Seeded bug: a host that has been silent for a while is slowed as if its listen queue were full.
        SilentHostTakenForListenQueue = "silent-host-taken-for-listen-queue",
        /// Seeded bug: a node that gets little of a shared rate limit stops holding its tasks.
        StarvedNodeFloodsAgain = "starved-node-floods-again",
        /// Seeded bug: one URL's backlog stands in front of the other URLs of its path class.
        DominantUrlStaysInClass = "dominant-url-stays-in-class",
        /// Seeded bug: the successes of its path class keep a failing URL from opening a breaker.
        FailingUrlStaysInClass = "failing-url-stays-in-class",
        /// Seeded bug: a healthy URL waits with the rest of its path class while those keep failing.
        HealthyUrlStaysInClass = "healthy-url-stays-in-class",
        /// Seeded bug: URLs that share their workers are controlled separately if each has a few tasks.
        EveryBusyUrlSetApart = "every-busy-url-set-apart",
        /// Seeded bug: a URL returns to its path class while it is still failing.
        TroubledUrlRejoinsClass = "troubled-url-rejoins-class",
        /// Seeded bug: the only URL of a path class loses its history when it gets busy.
        OnlyUrlChangesScope = "only-url-changes-scope",
        /// Seeded bug: the queued attempts of a URL that is set apart still hold up its path class.
        UrlLeavesAttemptsBehind = "url-leaves-attempts-behind",
        /// Seeded bug: the last retries of a node count although the bursts of other nodes have filled the queue.
        LateBurstLosesLastRetries = "late-burst-loses-last-retries",
        /// Seeded bug: URLs that keep failing stay in their path class if there are several of them.
        ManyFailingUrlsStayInClass = "many-failing-urls-stay-in-class",
        /// Seeded bug: a new URL waits with the failing ones of its path class, although others succeed.
        NewUrlStaysInClass = "new-url-stays-in-class",
        /// Seeded bug: a URL's backlog on disk stands in front of the other tasks of its path class.
        UrlsShareWindow = "urls-share-window",
        /// Seeded bug: a tenant is taken for down while another keeps the workers that they share busy.
        BusyTenantTakenForDown = "busy-tenant-taken-for-down",
        /// Seeded bug: the failures of a few URLs hold the untried ones of their path class.
        FewFailingUrlsHoldNewOnes = "few-failing-urls-hold-new-ones",
        /// Seeded bug: a path class probes with the attempts of URLs that keep failing.
        FailingUrlsTakeAllProbes = "failing-urls-take-all-probes",
        /// Seeded bug: the URLs of a backlog are set apart because their attempts arrive in runs.
        BacklogSplitsClass = "backlog-splits-class",
        /// Seeded bug: a URL that is set apart for its failures counts as a new path.
        FailingUrlStartsAfresh = "failing-url-starts-afresh",
        /// Seeded bug: a URL that has never succeeded stays in its class until another one does.
        HopelessUrlStaysInClass = "hopeless-url-stays-in-class",
        /// Seeded bug: a path class stays held for the failures of URLs that have left it.
        ClassKeepsFailuresOfUrlsApart = "class-keeps-failures-of-urls-apart",
        /// Seeded bug: URLs that try to bypass their failing class count as so many overloaded paths.
        BypassingUrlsBlameOrigin = "bypassing-urls-blame-origin",
        /// Seeded bug: a URL returns to its path class while its failed tasks wait for their retries.
        UrlRejoinsBeforeItsRetries = "url-rejoins-before-its-retries",
        /// Seeded bug: a member's own limit holds the first attempts that the wider throttle has spared.
        OwnLimitHoldsFirstAttempts = "own-limit-holds-first-attempts",
        /// Seeded bug: the same few paths get all probes of a breaker that they share with others.
        SamePathsKeepProbing = "same-paths-keep-probing",
        /// Seeded bug: the buckets of one backlog use up the attempts that their application may have triggered.
        BucketsTakeAllCredit = "buckets-take-all-credit",
        /// Seeded bug: a successful first attempt puts rejected retries down to their tasks, although others succeed.
        QuickTasksReleaseSlowRetries = "quick-tasks-release-slow-retries",
        /// Seeded bug: retries may overflow a queue unnoticed as long as a few first attempts run beside them.
        FirstAttemptsHideOverflow = "first-attempts-hide-overflow",
        /// Seeded bug: a single node puts the errors of broken backends down to the load of other nodes.
        SingleNodeAwaitsPeers = "single-node-awaits-peers",
        /// Seeded bug: a busy receiver's breaker opens only after hundreds of tasks with a single attempt have died.
        RestartKillsSingleAttempts = "restart-kills-single-attempts",
        /// Seeded bug: a limit for a full queue grows although other paths find no room.
        QueueBoundOutgrowsNeighbours = "queue-bound-outgrows-neighbours",
        /// Seeded bug: a queue that has drained and filled again counts as having a flat latency.
        DrainedQueueTakenForRateLimit = "drained-queue-taken-for-rate-limit",
        /// Seeded bug: the last retries of other paths count until a job of a rejected burst has succeeded.
        BurstKillsTasksOfOtherPaths = "burst-kills-tasks-of-other-paths",
        /// Seeded bug: nothing holds a flood once a lower concurrency has failed to end it.
        FloodResumesAfterTrial = "flood-resumes-after-trial",
        /// Seeded bug: a burst that is spread over many keys or paths is no flood.
        FloodOfKeysIgnored = "flood-of-keys-ignored",
        /// Seeded bug: a flood of quick jobs on ordered keys is left to a rate limit.
        KeysAwaitRateLimit = "keys-await-rate-limit",
        /// Seeded bug: a task that slow jobs have crowded out waits only for its short back-off.
        CrowdedTasksRetryAtOnce = "crowded-tasks-retry-at-once",
        /// Seeded bug: the rejections of a crowded receiver lengthen a task's back-off.
        CrowdingAdvancesBackoff = "crowding-advances-backoff",
        /// Seeded bug: tasks with a single attempt keep dying until a flood has been repeated.
        SingleAttemptsAwaitSecondFlood = "single-attempts-await-second-flood",
        /// Seeded bug: a receiver that fails and then hangs gets all of its inherited last retries.
        HungLastRetriesRampUp = "hung-last-retries-ramp-up",
        /// Seeded bug: one burst of failed first attempts keeps their retries throttled.
        BriefErrorsRemembered = "brief-errors-remembered",
        /// Seeded bug: a throttle that has nearly ended the errors releases its tasks when a few return.
        HelpfulThrottleReleased = "helpful-throttle-released",
        /// Seeded bug: a concurrency limit keeps growing although the latency grows with it.
        QueueTakenForSlowTasks = "queue-taken-for-slow-tasks",
        /// Seeded bug: after a receiver has hung, its concurrency grows from one again.
        ConcurrencyForgotten = "concurrency-forgotten",
        /// Seeded bug: probes that hang keep further ones out until they time out.
        HungProbesBlock = "hung-probes-block",
        /// Seeded bug: rejections are excused by requests that were sent after them, so a throttle starts late.
        LaterRequestsCountAsSuccesses = "later-requests-count-as-successes",
        /// Seeded bug: rates change only by factors, so a slow node is slow to take over from a fast one.
        SlowNodesStaySlow = "slow-nodes-stay-slow",
        /// Seeded bug: failing retries throttle the first attempts of paths that have been unlucky.
        RetriesThrottleFirstAttempts = "retries-throttle-first-attempts",
        /// Seeded bug: the rate-limited applications on an origin share one rate.
        ApplicationsShareRate = "applications-share-rate",
        /// Seeded bug: every retry is sent from the same node.
        RetriesStayOnNode = "retries-stay-on-node",
        /// Seeded bug: a node that a receiver refuses keeps sending first attempts.
        RefusalUnnoticed = "refusal-unnoticed",
        /// Seeded bug: a backlog gets no trial of a lower rate until its tasks are about to die.
        BacklogAwaitsDeaths = "backlog-awaits-deaths",
        /// Seeded bug: a node ends its trial of a lower rate before the other nodes have begun theirs.
        TrialIgnoresPeers = "trial-ignores-peers",
        /// Seeded bug: the trial of a lower rate ends while earlier requests still fill the receiver.
        TrialIgnoresQueue = "trial-ignores-queue",
        /// Seeded bug: the trial of a lower rate becomes a limit although the errors go on.
        FutileTrialBecomesLimit = "futile-trial-becomes-limit",
        /// Seeded bug: tenants that share a limit never try a joint rate.
        SharedLimitUnnoticed = "shared-limit-unnoticed",
        /// Seeded bug: the 429s of a tenant without quota drive down the rate that it shares with busy ones.
        EmptyQuotaDrainsSharedRate = "empty-quota-drains-shared-rate",
        /// Seeded bug: tenants with their own rates send without regard to each other, and collide at a strict limit.
        TenantsCollide = "tenants-collide",
        /// Seeded bug: one 429 limits the concurrency of a tenant without a backlog.
        LightTenantGetsOwnConcurrency = "light-tenant-gets-own-concurrency",
        /// Seeded bug: under a shared throttle, a tenant gets a turn for each of its flows, in the order of arrival.
        FlowsTakeTurnsForTenants = "flows-take-turns-for-tenants",
        /// Seeded bug: a tenant's own rate never falls below one request a second.
        OneRequestASecondIsTooMany = "one-request-a-second-is-too-many",
        /// Seeded bug: a tenant's own rate grows by half a request a second, however low it is.
        SlowTenantsTakeLargeSteps = "slow-tenants-take-large-steps",
        /// Seeded bug: a tenant whose burst has just been rejected counts as idle at a shared throttle.
        RejectedBurstGoesFirst = "rejected-burst-goes-first",
        /// Seeded bug: a limit on the concurrency stays although requests get 429s while nothing else is in flight.
        QuotaFloodedDuringTrial = "quota-flooded-during-trial",
        /// Seeded bug: tenants get a joint rate before they have all found their own limits.
        JointRateStartsTooEarly = "joint-rate-starts-too-early",
        /// Seeded bug: a joint rate also holds a backlog that begins later.
        JointRateHoldsNewBacklog = "joint-rate-holds-new-backlog",
        /// Seeded bug: a joint rate goes on although the tenants achieve less than with their own limits.
        JointRateIgnoresLoss = "joint-rate-ignores-loss",
        /// Seeded bug: a joint rate holds one of many tenants to the others' rate, although it was twice as fast.
        JointRateIgnoresSmallLead = "joint-rate-ignores-small-lead",
        /// Seeded bug: a tenant keeps a limit on its concurrency for seconds, although most of its requests get 429.
        SlowStartFloodsRateLimit = "slow-start-floods-rate-limit",
        /// Seeded bug: ordered keys with backlogs get no rates, so those that are running take all of a shared limit.
        OrderedKeysRunUnthrottled = "ordered-keys-run-unthrottled",
        /// Seeded bug: an ordered key that is late gets a rate after a stray 429, and falls further behind.
        StrayRejectionThrottlesOrderedKey = "stray-rejection-throttles-ordered-key",
        /// Seeded bug: the rate of an ordered key falls because it goes unused while the key waits for a retry.
        BackoffCountsAsUnusedRate = "backoff-counts-as-unused-rate",
        /// Seeded bug: a joint rate goes on although one tenant gets none of the 429s.
        JointRateHoldsUnrejectedTenant = "joint-rate-holds-unrejected-tenant",
        /// Seeded bug: tenants with long jobs get a joint rate while one of them is still speeding up.
        JointRateHoldsLongJobs = "joint-rate-holds-long-jobs",
        /// Seeded bug: a joint rate must deliver as much as a tenant that has starved the others.
        DominantTenantEndsJointRate = "dominant-tenant-ends-joint-rate",
        /// Seeded bug: tenants keep returning to their own limits although a joint rate achieves much more.
        GainfulJointRateEnds = "gainful-joint-rate-ends",
        /// Seeded bug: a rate that is slightly too high for a limit without a burst falls to what that accepts.
        StrictLimitHalvesRate = "strict-limit-halves-rate",
        /// Seeded bug: the rejections of one key make the others of its path wait for places.
        FailingKeyFillsPool = "failing-key-fills-pool",
        /// Seeded bug: a tenant's unthrottled deliveries send its retries to the back of a shared throttle's line.
        HealthyTasksTakeTurnsOfRetries = "healthy-tasks-take-turns-of-retries",
        /// Seeded bug: a shared rate does not grow while its turns go to 429s that tenants' own limits explain.
        ExplainedRejectionsStallGrowth = "explained-rejections-stall-growth",
        /// Seeded bug: tenants keep their own rates under a joint rate.
        UnluckyTenantsStaySlow = "unlucky-tenants-stay-slow",
        /// Seeded bug: tenants that may send only one request a second get no throttles of their own.
        SlowTenantsHoldAll = "slow-tenants-hold-all",
        /// Seeded bug: a burst that would have been sent within a second gets the trial of a lower rate.
        ShortBacklogGetsTrial = "short-backlog-gets-trial",
        /// Seeded bug: a lower rate seems to have ended errors that are only slow to arrive.
        TrialIgnoresSlowErrors = "trial-ignores-slow-errors",
        /// Seeded bug: the burst that has led to a rate limit is taken for the size of a pool.
        BurstTakenForPool = "burst-taken-for-pool",
        /// Seeded bug: a single request to a crowded receiver waits for a place only after another was rejected.
        LoneGuestRisksRejection = "lone-guest-risks-rejection",
        /// Seeded bug: the nodes of a cluster overflow a queue every few seconds although other paths use it too.
        NodesKeepOverflowingQueue = "nodes-keep-overflowing-queue",
    } };
}

pub(super) use with_flow_control_bugs;
