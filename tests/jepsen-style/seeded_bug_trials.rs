//! Mutation testing: enables each seeded bug of `src/bugs` and verifies that a test catches it.
//!
//! A finding counts only if the same command, with the same seed, does not report it without the
//! bug. That baseline run must report nothing at all, or the trial fails at the end. Each bug lists
//! suitable tests or faults, cheapest first; the checkers are not told which bug is enabled. `just
//! seeded-bugs` prints which of them catches each bug.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::fault_plan::Plan;
use crate::options::Options;
use crate::runner;
use crate::support::{now_ms, seconds};
use horolog::bugs::{Bug, VARIABLE};

/// Environment variable with the names of the bugs to try; empty means all. The word `tests` or
/// `harness` restricts the trial to that kind of detector.
pub const SELECTION_VAR: &str = "SEEDED_BUGS";
/// Time limit for one detector to catch one bug.
const DETECTOR_TIMEOUT: Duration = seconds(600);
/// Checkers whose failure means that the run was inconclusive, not that the product is wrong.
const INCONCLUSIVE_CHECKERS: [&str; 2] = ["honest", "well-formed"];

/// A test or harness run that may catch a seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Detector {
    /// Library tests, selected by a `cargo test --lib` filter.
    Tests(&'static str),
    /// Scripted simulator tests, selected by name.
    Scenario(&'static str),
    /// One test of the isolation check, with one seed or else with those that CI runs.
    IsolationTest(&'static str, Option<&'static str>),
    /// The whole isolation check, with ten times as many.
    Isolation,
    /// Simulator runs: the number of seeds, and the seconds of workload and faults per seed.
    Simulator(u64, u64),
    /// Runs of the fault harness, with the duration of the fault phase in seconds and the fault
    /// families to inject.
    Harness(u64, &'static str),
}
use Detector::{Harness, Isolation, IsolationTest, Scenario, Simulator, Tests};

/// Property test that checks the state machine's invariants after every entry.
const EACH_ENTRY: Detector = Tests("state::proptests::invariants_hold_after_every_entry");
/// Unit tests of the state machine.
const STATE_MACHINE: Detector = Tests("state::tests");
/// Property test that compares two replicas whose checkpoints were taken at different times.
const REPLICAS: Detector = Tests("state::proptests::replicas_agree_despite_different_evictions");
const SNAPSHOT: Detector = Tests("state::proptests::snapshot_plus_log_tail_equals_replay");
const STORE: Detector = Tests("state::proptests::reopened_store_plus_log_tail_equals_replay");
const WORK_MODEL: Detector = Tests("state::tests::work_model");
const LISTS: Detector = Tests("state::proptests::list_queries");
const SIMULATED: Detector = Simulator(5, 20);
const RESTARTS: Detector = Scenario("hundred_restarts");
const NO_FAULTS: Detector = Harness(15, "none");
const KILLS: Detector = Harness(15, "kill");
const PARTITIONS: Detector = Harness(15, "partition");
const CLOCKS: Detector = Harness(20, "clock");
const SNAPSHOTS: Detector = Harness(20, "snapshot,kill");

/// Returns the detectors to try for `bug`, in order.
const fn detectors(bug: Bug) -> &'static [Detector] {
    match bug {
        Bug::AckBeforeSync => &[Tests("log::tests::power_loss"), KILLS],
        Bug::ChecksumUnchecked => &[Tests("log::tests::corruption")],
        Bug::VoteNotSaved => &[Tests("raft::consensus::tests"), KILLS],
        Bug::PurgeBeyondCheckpoint => &[Tests("raft::consensus::tests"), SNAPSHOTS],
        Bug::CheckpointIndex | Bug::WheelNotRebuilt | Bug::DedupLost => &[STORE, KILLS],
        Bug::MergeDropsTombstones => &[Tests("state::store::redb::lsm")],
        Bug::RewriteMissesIds => &[Tests("state::proptests::store_rewrite")],
        Bug::SnapshotDropsMarks | Bug::SnapshotDropsHistory => &[SNAPSHOT, SNAPSHOTS],
        Bug::PreloadOutlivesCheckpoint | Bug::PreloadIgnoresChange => {
            &[Tests("state::proptests::preload")]
        }
        Bug::OwnClock | Bug::RandomJitter => &[REPLICAS, NO_FAULTS],
        Bug::HashedOrder => &[REPLICAS],
        Bug::LabelIndexForgotten | Bug::ListSkipsFar => &[LISTS, NO_FAULTS],
        Bug::FenceUnchecked => &[EACH_ENTRY, PARTITIONS],
        Bug::OneRetryTooMany
        | Bug::BackoffIgnored
        | Bug::RetryLost
        | Bug::CancelledFires
        | Bug::SameAttempt => &[EACH_ENTRY, NO_FAULTS],
        Bug::ContentIgnored
        | Bug::DigestStaysDeferred
        | Bug::MarkIgnored
        | Bug::DeadlineIgnored
        | Bug::DoneRevived
        | Bug::OwnerNotAsked => &[STATE_MACHINE, NO_FAULTS],
        Bug::ReindexSkipped | Bug::RetryLosesOrder | Bug::LimitPerNode => &[SIMULATED],
        Bug::LaneNotLoaded
        | Bug::BucketNotLoaded
        | Bug::UnsavedFlowEvicted
        | Bug::EvictedFlowForgotten
        | Bug::FlowHeadStale
        | Bug::ThrottledTriggerCounts
        | Bug::DemandIgnored => &[Tests("state::tests::flows"), SIMULATED],
        Bug::BacklogNotWoken
        | Bug::BacklogNeverExpires
        | Bug::HandoverIgnored
        | Bug::SuccessorLost
        | Bug::CorrectionLost
        | Bug::AlertRepeated
        | Bug::StreakNotReset
        | Bug::RequestForgotten => &[STATE_MACHINE, SIMULATED],
        Bug::EditKeepsWebhookId
        | Bug::FenceFallsAfterPurge
        | Bug::PurgeKeepsHistory
        | Bug::RepeatUnchecked
        | Bug::KeyNotHeld
        | Bug::DeadLetterLosesPlace
        | Bug::ReplacedFailureIgnored
        | Bug::HandlerEndsStreak => &[WORK_MODEL],
        Bug::OccurrenceLost => &[SIMULATED, KILLS],
        Bug::PlannedTwice
        | Bug::VersionNotTold
        | Bug::RunEndMissed
        | Bug::OverlapIgnored
        | Bug::CatchUpAll
        | Bug::CatchUpFromIgnored
        | Bug::PauseIgnored => &[Tests("state::tests::schedule_policies"), SIMULATED],
        Bug::RetriedRunStaysDead | Bug::PausesOneFailureLate => {
            &[Tests("state::tests::schedule_health"), SIMULATED]
        }
        Bug::RunParamsLost => &[Tests("state::tests::schedule_policies")],
        Bug::SnoozeDelayIgnored => &[STATE_MACHINE, SIMULATED],
        Bug::ElectionOutrunsVote => &[Scenario("slow_disks")],
        Bug::HeartbeatTimeoutShort => &[Scenario("idle_cluster")],
        Bug::CommitStallIgnored | Bug::ResignationSkipped => &[Scenario("despite_lost_entries")],
        Bug::HeadStartSkipped => &[Scenario("stalled_follower")],
        Bug::HungLoopIgnored | Bug::LeaseOutlivesOutcomes => &[Scenario("despite_a_hung_loop")],
        Bug::SlowDiskIgnored => &[Scenario("despite_a_bad_disk")],
        Bug::LagIgnored | Bug::SlownessNotShared => &[Tests("raft::health")],
        Bug::SlowLinkIgnored => &[Scenario("despite_congestion")],
        Bug::RunningRequeued => &[Tests("executor::core")],
        Bug::ProbeTooSmall => &[Scenario("despite_a_wrong_mtu")],
        Bug::ReleaseAwaitedForever => &[Scenario("despite_a_firewall")],
        Bug::RerouteSkipped | Bug::LostRequestCounted => &[Scenario("despite_no_route")],
        Bug::ClockTwice => &[Tests("calendar::tests::dst")],
        Bug::DeniedWithLease => &[Tests("raft::peers::owner_leases"), PARTITIONS],
        Bug::TimingSwitchedAtOnce => &[
            Tests("raft::common::node_timing"),
            Scenario("timing_switch_waits"),
        ],
        Bug::MoreMoves => &[Tests("raft::shards::plan")],
        Bug::PausedAppCalled => &[Tests("executor::core"), SIMULATED],
        Bug::BreakerNeverOpens
        | Bug::KeysShareController
        | Bug::WideBreakerHoldsAll
        | Bug::WideThrottleHoldsAll
        | Bug::RetriesCountAsNew
        | Bug::EveryTimeoutCounts
        | Bug::FirstAttemptsProbeRarely
        | Bug::LastRetryProbes
        | Bug::OverloadIgnored
        | Bug::MinorityThrottles
        | Bug::UselessThrottleKept
        | Bug::UrlsWaitInOneLine
        | Bug::HealthyUrlSharesRateLimit
        | Bug::QuietUrlWaitsForRound
        | Bug::QueueingIgnored
        | Bug::SlotsNotShared
        | Bug::DemandForgotten
        | Bug::RetriesTakeAllSlots
        | Bug::RetriesStayOnNode
        | Bug::RetriesFillWindow
        | Bug::NewUrlStaysInClass
        | Bug::UrlLeavesAttemptsBehind
        | Bug::HealthyUrlStaysInClass
        | Bug::UrlsShareWindow
        | Bug::BucketsTakeAllCredit
        | Bug::SamePathsKeepProbing
        | Bug::FailingUrlStartsAfresh
        | Bug::HopelessUrlStaysInClass
        | Bug::ClassKeepsFailuresOfUrlsApart
        | Bug::BypassingUrlsBlameOrigin
        | Bug::BusyTenantTakenForDown
        | Bug::FailingUrlsTakeAllProbes
        | Bug::RareSuccessesIgnored
        | Bug::EarlierSuccessesIgnored
        | Bug::FirstAttemptsStayThrottled
        | Bug::RestartLeavesThrottle
        | Bug::FewErrorsThrottle
        | Bug::HealthyHeldWithFew
        | Bug::OnlyOldestProbe
        | Bug::RetriesThrottleFirstAttempts
        | Bug::LaterRequestsCountAsSuccesses
        | Bug::SlowNodesStaySlow
        | Bug::ConcurrencyForgotten
        | Bug::HungProbesBlock
        | Bug::RateLimitOvershot
        | Bug::PeersNotShared
        | Bug::AcceptQueueIgnored
        | Bug::ConnectionLimitHoldsAll
        | Bug::ConnectionLimitKept
        | Bug::AcceptQueueStarved
        | Bug::SlowTasksTakenForQueue
        | Bug::HeldThrottleExpires
        | Bug::BurstTakenForCapacity
        | Bug::LightPathBlamed
        | Bug::SlowPathsTakeAllSlots
        | Bug::SlowPathsFillShare
        | Bug::UntriedPathsPassReserve
        | Bug::LongJobsShrinkShare
        | Bug::ApplicationsTakeLastSlot
        | Bug::BrokenBackendsThrottle
        | Bug::BrokenBackendsHoldRetries
        | Bug::OwnSlotsTakenForDemand
        | Bug::IdleThrottleKept
        | Bug::LongJobFillsWindow
        | Bug::LongJobsFillConnections
        | Bug::LastRetriesProbeOften
        | Bug::InheritedRetriesRush
        | Bug::TakeoverProbesNotShared
        | Bug::TakeoverProbeHoldsOrigin
        | Bug::LongProbesStaySpaced
        | Bug::OnlyLastRetriesProbeTakeover
        | Bug::LastRetryProbesFirst
        | Bug::NamedUrlsShareFate
        | Bug::FlatLatencyTakenForQueue
        | Bug::PoolSizeForgotten
        | Bug::HangsTakenForFullPool
        | Bug::RoundsEndEarly
        | Bug::KilledJobsTakenForTimeouts
        | Bug::KilledJobsDelayProbes
        | Bug::DroppedQueueIgnored
        | Bug::FullQueueIgnored
        | Bug::ErrorsTakenForFullQueue
        | Bug::RareErrorsTakenForFullQueue
        | Bug::UselessQueueBoundKept
        | Bug::UnusedWindowGrows
        | Bug::OtherErrorsCutQueueBound
        | Bug::SlowdownTakenForFullQueue
        | Bug::QueueFullFromStartIgnored
        | Bug::MinorityStartsTrial
        | Bug::RejectedRequestsCountAsQueued
        | Bug::MixedLatenciesStartTrial
        | Bug::RetriesOverflowQueue
        | Bug::RepeatedFloodIgnored
        | Bug::MildOverloadCostsAttempts
        | Bug::BadTasksExcused
        | Bug::BacklogCostsAttempts
        | Bug::RejectionsExcusedForever
        | Bug::CrashesExcused
        | Bug::DownPathExcused
        | Bug::ThrottleCostsAttempts
        | Bug::BadTasksTakenForBacklog
        | Bug::QueueKeptFull
        | Bug::SmallBurstCostsAttempts
        | Bug::StraySuccessExcusesBadTasks
        | Bug::RejectionsSpeedUpFlood
        | Bug::TakeoverCostsAttempts
        | Bug::CrowdingLingers
        | Bug::RestartKillsSingleAttempts
        | Bug::QuickTasksReleaseSlowRetries
        | Bug::SingleNodeAwaitsPeers
        | Bug::StarvedNodeFloodsAgain
        | Bug::FullListenQueueCostsAttempts
        | Bug::PlacesNotHandedOver
        | Bug::SilentHostTakenForListenQueue
        | Bug::SlowdownsCompound
        | Bug::SmallQueueBoundNeverProven
        | Bug::BusyPathRetakesPlace
        | Bug::OwnErrorsTakenForCrowding
        | Bug::PauseOutlastsHandover
        | Bug::BacklogGetsNoPlaces
        | Bug::PoolTakenForRateLimit
        | Bug::PausesFollowEachOther
        | Bug::TurnsNotHandedOver
        | Bug::BacklogRetakesTurn
        | Bug::TurnsLeaveNoGap
        | Bug::HealthyEndpointGivesTurns
        | Bug::RareErrorsTakeTurns
        | Bug::UselessTurnsKept
        | Bug::RareTurnsAwaited
        | Bug::KnownPoolCutDeeply
        | Bug::ShrunkPoolKeepsFloor
        | Bug::StrayRejectionStallsGrowth
        | Bug::BatchEndsItsOwnClaim
        | Bug::BusyPathAwaitsTurns
        | Bug::OwnBurstsTakeTurns
        | Bug::LargePoolKeptHalfEmpty
        | Bug::UnprovenPoolGrows
        | Bug::OrderedKeysAwaitPlaces
        | Bug::WaitsForPlacesAddUp
        | Bug::GuestsGetNoPlaces
        | Bug::EndpointFillsPoolOfPeers
        | Bug::FullPoolThrottlesGuests
        | Bug::WholeBatchIsTrial
        | Bug::OwnWorkersUnnoticed
        | Bug::BacklogIgnoresGuests
        | Bug::KeyedBacklogTakenForGuest
        | Bug::BacklogFillsReceiversQueue
        | Bug::UselessWaitLimitKept
        | Bug::UselessWaitLimitRepeated
        | Bug::LateNodeKeepsQueue
        | Bug::WaitLimitIgnoresIdleWorkers
        | Bug::WaitLimitEndsThrottle
        | Bug::BurstShowsNoQueue
        | Bug::StuckRequestsTakenForQueue
        | Bug::WaitLimitClosesConnections
        | Bug::NodesCutAlone
        | Bug::QueueCreepsUpToTimeout
        | Bug::NewcomerFloodsQueue
        | Bug::HangingKeyShowsQueue
        | Bug::PunctualKeyIsLimited
        | Bug::CommonQueueSparesKeys
        | Bug::QuickBatchTakenForBacklog
        | Bug::StreamOfTasksFloodsQueue
        | Bug::NewcomerIsNeverReleased
        | Bug::NewcomerOnTimeIsHeld
        | Bug::FollowerHeldToWeakestReceiver
        | Bug::LimitedBacklogStaysOnNode
        | Bug::HelperFillsReceiversQueue
        | Bug::FullNodesOfferedWholeBacklog
        | Bug::PassesHideEffectOfCut
        | Bug::TimeoutsHideSmallCut
        | Bug::ProbesLengthenQueue
        | Bug::FrequentTimeoutsShowNoQueue
        | Bug::GuestDelayUnconfirmed
        | Bug::WaitLimitSharedAcrossReceivers
        | Bug::SampleLacksSlowBackend
        | Bug::WeakBackendTakenForAcceptQueue
        | Bug::NodesKeepOverflowingQueue
        | Bug::SlowerJobsKeepWaitLimit
        | Bug::RisingLatencyIgnored
        | Bug::MisjudgedCutNotRepeated
        | Bug::QuickBackendHidesQueue
        | Bug::VariedJobsTakenForQueue
        | Bug::BacklogTimesOutInQueue
        | Bug::FillingQueueEndsWaitLimit
        | Bug::WaitLimitOutgrowsSlowBackend
        | Bug::BurstToppedUpPastTimeout
        | Bug::UsualLatencyUnknown
        | Bug::SmallCutEndsWaitLimit
        | Bug::FirstCutAwaitsSample
        | Bug::LoneGuestRisksRejection
        | Bug::BusyPoolTakenForQuota
        | Bug::OwnLimitsShareThrottle
        | Bug::LowestLimitHoldsAll
        | Bug::ThrottledMembersGoFirst
        | Bug::QueueBoundOutgrowsNeighbours
        | Bug::HealthyEndpointLeavesRoom
        | Bug::NewTenantGetsOwnLimit
        | Bug::TenantsGetOnlyRates
        | Bug::SharedRateHoldsSlowJobs
        | Bug::EmptyQuotaHoldsAll
        | Bug::BrokenPathGetsRoom
        | Bug::BacklogAwaitsLongGuests
        | Bug::OutageTakenForCollisions
        | Bug::BurstKillsTasksOfOtherPaths
        | Bug::FloodResumesAfterTrial
        | Bug::FloodOfKeysIgnored
        | Bug::KeysAwaitRateLimit
        | Bug::CrowdedTasksRetryAtOnce
        | Bug::CrowdingAdvancesBackoff
        | Bug::SingleAttemptsAwaitSecondFlood
        | Bug::RateLimitCutLikeQueue
        | Bug::ChanceTakenForFlood
        | Bug::BrokenBackendsTakenForFlood
        | Bug::HarmlessErrorsStartTrial
        | Bug::BadTasksStartTrial
        | Bug::FailedTrialRepeated
        | Bug::HungLastRetriesRampUp
        | Bug::BriefErrorsRemembered
        | Bug::BacklogAwaitsDeaths
        | Bug::TrialIgnoresPeers
        | Bug::TrialIgnoresQueue
        | Bug::FutileTrialBecomesLimit
        | Bug::SharedLimitUnnoticed
        | Bug::FlowsTakeTurnsForTenants
        | Bug::OneRequestASecondIsTooMany
        | Bug::SlowTenantsTakeLargeSteps
        | Bug::JointRateIgnoresSmallLead
        | Bug::SlowStartFloodsRateLimit
        | Bug::OrderedKeysRunUnthrottled
        | Bug::StrayRejectionThrottlesOrderedKey
        | Bug::BackoffCountsAsUnusedRate
        | Bug::JointRateHoldsLongJobs
        | Bug::StrictLimitHalvesRate
        | Bug::FailingKeyFillsPool
        | Bug::HealthyTasksTakeTurnsOfRetries
        | Bug::ExplainedRejectionsStallGrowth
        | Bug::UnluckyTenantsStaySlow
        | Bug::SlowTenantsHoldAll
        | Bug::TenantsGiveNoTurns
        | Bug::TenantsCollide
        | Bug::EmptyQuotaDrainsSharedRate
        | Bug::SlowStreamFloodsQueue
        | Bug::EarlyStallIgnored
        | Bug::NewcomerBlamedForLaterSlowdown
        | Bug::RefusalUnnoticed => &[Isolation],
        // No seed of the isolation check is known to catch these.
        Bug::ApplicationsShareRate
        | Bug::BacklogSplitsClass
        | Bug::BurstRepeatedAfterTimeouts
        | Bug::CutThatEndsTimeoutsIsUndone
        | Bug::DominantUrlStaysInClass
        | Bug::DrainedQueueTakenForRateLimit
        | Bug::EveryNewKeyIsExempt
        | Bug::FewFailingUrlsHoldNewOnes
        | Bug::FewIgnoredSlowDown
        | Bug::FloodedLullTakenForChance
        | Bug::FullListenQueueIgnored
        | Bug::GrowingQueueHidesCut
        | Bug::HangsTakenForQueue
        | Bug::HelpfulThrottleReleased
        | Bug::JointRateHoldsNewBacklog
        | Bug::LateBurstLosesLastRetries
        | Bug::LightTenantGetsOwnConcurrency
        | Bug::OneNodeKeepsListenQueue
        | Bug::OnlyCrowdsHandOver
        | Bug::OwnLimitHoldsFirstAttempts
        | Bug::PartialRecoveryIgnored
        | Bug::PastQueueCutsSlowJobs
        | Bug::QueueTakenForSlowTasks
        | Bug::QuickGuestsIgnored
        | Bug::QuickJobsLeaveSharedRate
        | Bug::QuickPathCutForOthersQueue
        | Bug::QuickPathCutForSlowOne
        | Bug::RateLimitTakenForChance
        | Bug::RateLimitTakenForPool
        | Bug::RecoveredMemberStaysThrottled
        | Bug::SlowGuestsShowNoQueue
        | Bug::SpacedFloodGoesOn
        | Bug::StrayRejectionBoundsTenant
        | Bug::StuckRequestsFillWaitLimit
        | Bug::UrlRejoinsBeforeItsRetries
        | Bug::WaitLimitRecoversSlowly
        | Bug::QuickNewcomerIsHeld => &[Tests("executor::flow")],
        // In the models, other conditions for a trial fail first.
        Bug::OutageStartsTrial | Bug::ShortBacklogGetsTrial => {
            &[Tests("executor::flow::controller::trial_schedule")]
        }
        Bug::QuotaFloodedDuringTrial | Bug::FirstAttemptsHideOverflow => {
            &[Tests("executor::flow::controller::queue_bound")]
        }
        Bug::TenantsLeaveShortGap => &[Tests("executor::flow::turns")],
        Bug::JointRateStartsTooEarly
        | Bug::JointRateIgnoresLoss
        | Bug::GainfulJointRateEnds
        | Bug::DominantTenantEndsJointRate
        | Bug::JointRateHoldsUnrejectedTenant => {
            &[Tests("executor::flow::controller::throttle::sharing")]
        }
        Bug::FailingUrlStaysInClass
        | Bug::ManyFailingUrlsStayInClass
        | Bug::EveryBusyUrlSetApart
        | Bug::TroubledUrlRejoinsClass
        | Bug::OnlyUrlChangesScope => &[Tests("executor::flow::tests::tenants")],
        Bug::RejectedBurstGoesFirst => &[Tests("executor::flow::tests::shared_throttles")],
        Bug::TrialIgnoresSlowErrors => &[Tests("executor::flow::controller::rate_trial")],
        Bug::BurstTakenForPool => &[Tests("executor::flow::controller::throttle::judgement")],
        Bug::RemoteAttemptWithoutEpoch => &[Tests("executor::tests::remote_attempts"), SIMULATED],
        // Only unit tests can catch this bug, because no task is purged during a harness run.
        Bug::RetireDropsPending => &[STATE_MACHINE],
        Bug::LeaseGrantedTwice => &[RESTARTS, Harness(15, "restart")],
        Bug::KeyLimitIgnored
        | Bug::CancelFreesKey
        | Bug::FeedResumeSkips
        | Bug::FeedGapHidden
        | Bug::BackupStale
        | Bug::RestoreKeepsEpoch => &[RESTARTS, SIMULATED, KILLS],
        Bug::MissingLogAccepted => &[Scenario("node_without_its_log")],
        Bug::StallIgnored => &[Scenario("full_disk_on"), Harness(0, "full-disk")],
        Bug::StaleRead => &[PARTITIONS],
        Bug::BarrierJoinedLate => &[Tests("raft::forward::barrier_queue")],
        Bug::BlindRepeat => &[Tests("raft::forward::proposals"), PARTITIONS],
        Bug::StampGoesBack => &[Tests("raft::proposal::proposer"), CLOCKS],
        Bug::BulkOneTooMany => &[NO_FAULTS],
        Bug::ReplayFires => &[KILLS],
        Bug::LeaseIgnored => &[Tests("executor::core"), PARTITIONS],
        Bug::EarlyDispatch => &[Tests("executor::core"), NO_FAULTS],
        Bug::BegunWithdrawn => &[Tests("executor::core::attempt_table"), NO_FAULTS],
        Bug::RestoredForAll => &[Tests("executor::core::attempt_table"), NO_FAULTS],
        Bug::OutcomeDropped => &[Tests("node::outcome_proposer"), PARTITIONS],
        Bug::ClockBelieved => &[Tests("node::system_clock"), CLOCKS],
    }
}

/// Returns names of bugs, each with a test that is known to catch it. The whole isolation check takes an hour.
fn known_isolation_tests() -> impl Iterator<Item = (&'static str, Detector)> {
    let lines = include_str!("../isolation/seeded_bugs.txt").lines();
    let entries = lines.filter(|line| !line.starts_with('#'));
    entries.map(|line| {
        let mut words = line.split(' ');
        let (bug, test) = words.next().zip(words.next()).expect("a bug and a test");
        (bug, IsolationTest(test, words.next()))
    })
}

/// Tries the bugs that `selection` names, and prints the results as a Markdown table.
///
/// # Panics
/// If a bug is not caught, or a baseline run without a bug reports a finding.
pub fn print_table(selection: &str) {
    let words: Vec<&str> = selection.split_whitespace().collect();
    let is_wanted = |detector: &Detector| match detector {
        Harness(..) => !words.contains(&"tests"),
        _ => !words.contains(&"harness"),
    };
    let names: Vec<&&str> = words
        .iter()
        .filter(|w| !["tests", "harness"].contains(*w))
        .collect();
    let all = Bug::ALL.iter();
    let bugs: Vec<Bug> = all
        .copied()
        .filter(|bug| names.is_empty() || names.contains(&&bug.name()))
        .collect();
    assert!(
        bugs.len() >= names.len(),
        "{SELECTION_VAR}={selection}: the known bugs are {:?}",
        Bug::ALL.iter().map(|bug| bug.name()).collect::<Vec<_>>()
    );
    let mut trial = TrialRunner::default();
    let mut rows = Vec::new();
    let mut missed = Vec::new();
    for bug in bugs {
        let started = now_ms();
        let mut caught = None;
        let known = known_isolation_tests().filter(|(name, _)| *name == bug.name());
        let candidates = known.map(|(_, detector)| detector);
        for detector in candidates
            .chain(detectors(bug).iter().copied())
            .filter(is_wanted)
        {
            caught = caught.or_else(|| trial.try_detector(bug, detector));
        }
        let row = match caught {
            Some(Detection {
                by,
                after,
                message: said,
            }) => {
                let took = (now_ms() - started) / 1_000;
                format!("| `{}` | {by} | {after} | {took} s | {said} |", bug.name())
            }
            None => {
                missed.push(bug.name());
                format!("| `{}` | **nothing** | | | |", bug.name())
            }
        };
        println!("{row}");
        rows.push(row);
    }
    println!("\n| bug | caught by | after | time | message |\n|---|---|---|---|---|");
    rows.iter().for_each(|row| println!("{row}"));
    println!("\n{} of {} caught", rows.len() - missed.len(), rows.len());
    assert!(missed.is_empty(), "nothing caught {missed:?}");
    let failing_baselines = trial
        .baselines
        .iter()
        .filter(|(_, found)| !found.is_empty());
    let failing_baselines: Vec<_> = failing_baselines.map(|(command, _)| command).collect();
    assert!(
        failing_baselines.is_empty(),
        "these fail without a bug: {failing_baselines:?}"
    );
}

/// How a seeded bug was caught: one row of the table.
struct Detection {
    by: String,
    /// The number of seeds or test cases that ran until the bug was caught.
    after: String,
    message: String,
}

/// A failure reported by a checker or a test.
#[derive(Clone, Debug)]
struct Finding {
    /// Name of the checker or test.
    check: String,
    text: String,
}

impl Finding {
    /// Returns the invariant that the message names, such as `I-9` (invariant I-9 in
    /// docs/internals/testing.md).
    fn invariant(&self) -> Option<&str> {
        let from = self.text.find("I-")?;
        let named = &self.text[from..];
        let number = |c: char| c.is_ascii_digit();
        let digits = named[2..].chars().take_while(|c| number(*c)).count();
        (digits > 0).then(|| &named[..2 + digits])
    }

    /// Returns the checker's name and the violated invariant. Two failures count as the same if
    /// these match, even if their messages differ.
    fn kind(&self) -> (String, Option<String>) {
        (self.check.clone(), self.invariant().map(str::to_owned))
    }
}

/// The findings of one command, and the number of seeds or cases that it ran.
#[derive(Default)]
struct DetectorOutput {
    findings: Vec<Finding>,
    after: String,
}

/// Runs tests against seeded bugs. Caches the test binaries, and each test's results with no bug
/// enabled.
#[derive(Default)]
struct TrialRunner {
    library: Option<PathBuf>,
    simulator: Option<PathBuf>,
    isolation: Option<PathBuf>,
    /// The failures that each test reports with no seeded bug enabled, by test and seed. There
    /// should be none unless the machine is overloaded.
    baselines: BTreeMap<(Detector, u64), Vec<Finding>>,
}

impl TrialRunner {
    fn try_detector(&mut self, bug: Bug, detector: Detector) -> Option<Detection> {
        let started = now_ms();
        let mut longest = 0;
        for seed in 1.. {
            let start = now_ms();
            if start - started + longest > DETECTOR_TIMEOUT.as_millis() as u64 {
                return None;
            }
            let output = self.run_detector(detector, seed, Some(bug));
            longest = longest.max(now_ms() - start);
            if let Some(detection) = self.new_finding(detector, seed, output) {
                return Some(detection);
            }
            if !matches!(detector, Harness(..)) {
                return None;
            }
        }
        None
    }

    /// Returns a failure in `output` that the same test and seed do not produce without the seeded
    /// bug. Prefers one that names an invariant.
    fn new_finding(
        &mut self,
        detector: Detector,
        seed: u64,
        output: DetectorOutput,
    ) -> Option<Detection> {
        if output.findings.is_empty() {
            return None;
        }
        let baseline = self.baseline_findings(detector, seed);
        let candidates = output.findings.into_iter();
        let candidates =
            candidates.filter(|one| baseline.iter().all(|other| other.kind() != one.kind()));
        let finding = candidates.min_by_key(|finding| finding.invariant().is_none())?;
        let by = match detector {
            Tests(filter) => format!("`{filter}`"),
            Scenario(filter) => format!("simulator, `{filter}`"),
            IsolationTest(..) | Isolation => "isolation check".to_owned(),
            Simulator(seeds, seconds) => format!("simulator, seeds 1–{seeds}, {seconds} s"),
            Harness(_, nemeses) => format!("harness, {nemeses}"),
        };
        let check = finding.check;
        let text = truncate(&finding.text);
        let summary = format!("{check}: {text}").replace('|', "/");
        Some(Detection {
            by,
            after: output.after,
            message: summary,
        })
    }

    fn baseline_findings(&mut self, detector: Detector, seed: u64) -> Vec<Finding> {
        if let Some(found) = self.baselines.get(&(detector, seed)) {
            return found.clone();
        }
        let found = self.run_detector(detector, seed, None).findings;
        if !found.is_empty() {
            println!("baseline run of {detector:?} with seed {seed} reports {found:?}");
        }
        self.baselines.insert((detector, seed), found.clone());
        found
    }

    fn run_detector(&mut self, detector: Detector, seed: u64, bug: Option<Bug>) -> DetectorOutput {
        match detector {
            Tests(filter) => {
                let library = self
                    .library
                    .get_or_insert_with(|| build_test_binary("--lib", "horolog"));
                Self::run_tests(Command::new(library).arg(filter), bug)
            }
            Scenario(filter) => {
                let mut command = Command::new(self.simulator());
                Self::run_tests(command.args([filter, "--include-ignored"]), bug)
            }
            IsolationTest(name, seed) => {
                let mut command = self.isolation();
                command.envs(seed.map(|seed| ("ISOLATION_SEED", seed)));
                Self::run_tests(command.args([name, "--exact"]), bug)
            }
            Isolation => Self::run_tests(self.isolation().env("ISOLATION_SEEDS", "2000"), bug),
            Simulator(seeds, seconds) => self.simulate(seeds, seconds, bug),
            Harness(seconds, nemeses) => run_harness(seconds, nemeses, seed, bug),
        }
    }

    /// Runs simulator seeds in a child process.
    fn simulate(&mut self, seeds: u64, seconds: u64, bug: Option<Bug>) -> DetectorOutput {
        let binary = self.simulator();
        let args = format!("--from 1 --seeds {seeds} --seconds {seconds}");
        let mut command = Command::new(binary);
        command
            .args(["long", "--exact", "--ignored", "--nocapture"])
            .env_remove(VARIABLE)
            .env("SIMULATE", args);
        if let Some(bug) = bug {
            command.env(VARIABLE, bug.name());
        }
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let findings = parse_simulator_findings(&text);
        assert_eq!(output.status.success(), findings.is_empty(), "{text}");
        let after = format!("{seeds} seeds");
        DetectorOutput { findings, after }
    }

    fn simulator(&mut self) -> &Path {
        self.simulator
            .get_or_insert_with(|| build_test_binary("--test simulate", "simulate"))
    }

    fn isolation(&mut self) -> Command {
        let binary = self
            .isolation
            .get_or_insert_with(|| build_test_binary("--test isolation", "isolation"));

        let mut command = Command::new(binary);
        command
            .env_remove("ISOLATION_SEEDS")
            .env_remove("ISOLATION_SEED");
        command
    }

    /// Runs a test binary in a child process.
    fn run_tests(command: &mut Command, bug: Option<Bug>) -> DetectorOutput {
        command
            .env_remove(VARIABLE)
            .env_remove("THOROUGH")
            // Failures caused by a seeded bug must not be saved as regression cases.
            .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1")
            // Any failing case is enough, so limit the time spent on shrinking.
            .env("PROPTEST_MAX_SHRINK_ITERS", "20");
        if let Some(bug) = bug {
            command.env(VARIABLE, bug.name());
        }
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned()
            + &String::from_utf8_lossy(&output.stderr);
        let ran = text
            .lines()
            .any(|line| line.starts_with("test ") && !line.ends_with("ignored"));
        assert!(ran, "{command:?} matches no test:\n{text}");
        let findings = parse_test_failures(&text);
        assert_eq!(output.status.success(), findings.is_empty(), "{text}");
        let after = parse_case_count(&text);
        DetectorOutput { findings, after }
    }
}

/// Parses the simulator's failure report: a line `seed 7:`, then `checker: finding` and further
/// findings, one per line, up to an empty line.
fn parse_simulator_findings(text: &str) -> Vec<Finding> {
    let mut lines = text.lines();
    let mut findings = Vec::new();
    while let Some(line) = lines.next() {
        let seed = line
            .strip_prefix("seed ")
            .and_then(|rest| rest.strip_suffix(':'));
        if seed.is_none_or(|seed| seed.parse::<u64>().is_err()) {
            continue;
        }
        for line in lines.by_ref().take_while(|line| !line.is_empty()) {
            let (check, text) = line.split_once(": ").unwrap_or(("", line));
            // Skip summary lines, which name no invariant.
            if text.contains("I-") || check.starts_with("I-") {
                findings.push(Finding {
                    check: check.into(),
                    text: line.into(),
                });
            }
        }
    }
    findings
}

/// Runs the harness once.
fn run_harness(seconds: u64, nemeses: &str, seed: u64, bug: Option<Bug>) -> DetectorOutput {
    let args = format!("--seconds {seconds} --nemesis {nemeses}");
    let options = Options {
        bug: bug.map(|bug| bug.name().to_owned()),
        ..Options::parse(&args, seed).unwrap()
    };
    println!("--- just jepsen {}", options.to_args());
    let ran = catch_unwind(AssertUnwindSafe(|| runner::run(&Plan::new(options))));
    let after = match seed {
        1 => "1 seed".to_owned(),
        n => format!("{n} seeds"),
    };
    let Ok(outcome) = ran else {
        let check = "run".into();
        let text = "the run aborted".into();
        let findings = vec![Finding { check, text }];
        return DetectorOutput { findings, after };
    };
    let mut findings = Vec::new();
    for verdict in outcome.verdicts.iter().filter(|verdict| !verdict.ok) {
        println!("FAILED   {}: {}", verdict.name, verdict.text);
        if !INCONCLUSIVE_CHECKERS.contains(&verdict.name) {
            findings.extend(verdict.text.lines().map(|line| Finding {
                check: verdict.name.into(),
                text: line.into(),
            }));
        }
    }
    DetectorOutput { findings, after }
}

/// Builds a test binary with the `seeded-bugs` feature and returns its path.
fn build_test_binary(target_args: &str, name: &str) -> PathBuf {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let mut command = Command::new(cargo);
    // Cargo sets these variables for this test. The build script of `ring` depends on them, so
    // passing them on would rebuild it, and horolog with it.
    let prefixes = ["CARGO_MANIFEST_", "CARGO_PKG_", "OUT_DIR"];
    for (name, _) in std::env::vars_os() {
        if prefixes
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            command.env_remove(name);
        }
    }
    let output = command
        .args(["test", "--features", "seeded-bugs", "--no-run"])
        .args(target_args.split_whitespace())
        .arg("--message-format=json")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut messages = text
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let found = messages.find_map(|message| {
        let is_target = message["target"]["name"] == name && message["profile"]["test"] == true;
        let executable = message["executable"].as_str().filter(|_| is_target)?;
        Some(PathBuf::from(executable))
    });
    let stderr = String::from_utf8_lossy(&output.stderr);
    found.unwrap_or_else(|| panic!("failed to build the tests of {name}: {stderr}"))
}

/// Parses the failed tests from libtest output, each with the first line of its panic message.
fn parse_test_failures(text: &str) -> Vec<Finding> {
    let failed = text
        .lines()
        .filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
    let finding = |name: &str| {
        let prefix = format!("thread '{name}' ");
        let mut lines = text.lines();
        lines.find(|line| line.starts_with(&prefix) && line.contains(" panicked at "));
        Finding {
            check: name.rsplit("::").next().unwrap_or(name).to_owned(),
            text: lines.next().unwrap_or("").to_owned(),
        }
    };
    failed.map(finding).collect()
}

/// Parses how many cases a property test ran, up to and including the failing one.
fn parse_case_count(text: &str) -> String {
    let mut successes = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("successes: "));
    let count = successes.next().and_then(|n| n.parse::<u64>().ok());
    count.map_or(String::new(), |n| match n {
        0 => "1 case".into(),
        n => format!("{} cases", n + 1),
    })
}

/// Truncates `line` to fit a table cell.
fn truncate(line: &str) -> String {
    const MAX_CHARS: usize = 110;
    let mut truncated: String = line.chars().take(MAX_CHARS).collect();
    if truncated.len() < line.len() {
        truncated.push('…');
    }
    truncated
}

#[test]
fn known_isolation_tests_and_their_bugs_exist() {
    let source = include_str!("../isolation/main.rs");
    for (name, detector) in known_isolation_tests() {
        let IsolationTest(test, _) = detector else {
            panic!("{detector:?}");
        };
        assert!(Bug::ALL.iter().any(|bug| bug.name() == name), "{name}");
        assert!(source.contains(&format!("fn {test}()")), "{test}");
    }
}

#[test]
fn every_bug_has_a_detector() {
    for bug in Bug::ALL {
        assert!(!detectors(*bug).is_empty(), "{bug:?}");
    }
}

#[test]
fn seeded_bugs_are_opt_in_and_debug_only() {
    let manifest = std::fs::read_to_string("Cargo.toml").unwrap();
    assert!(manifest.contains("\ndefault = []\n") && manifest.contains("\nseeded-bugs = []\n"));
    let source = std::fs::read_to_string("src/bugs/mod.rs").unwrap();
    assert!(source.contains(
        "#[cfg(all(feature = \"seeded-bugs\", not(debug_assertions)))]\ncompile_error!("
    ));
}

#[test]
fn parses_failures_from_test_output() {
    let text = "test a::b ... ok\ntest a::c ... FAILED\n\nthread 'a::c' (1) panicked at src/x.rs:1:2:\n\
                I-9: it waits\nnote: more\n\tsuccesses: 4\n";
    let failed = parse_test_failures(text);
    assert_eq!(failed.len(), 1);
    assert_eq!(failed[0].text, "I-9: it waits");
    assert_eq!(failed[0].kind(), ("c".into(), Some("I-9".into())));
    assert_eq!(parse_case_count(text), "5 cases");
    assert_eq!(parse_case_count("nothing"), "");
}
