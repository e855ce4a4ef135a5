//! Derives the cluster settings and the schedule of faults deterministically from a seed.
//!
//! The plan names roles ("the leader"), not nodes. The node is chosen when the fault is injected,
//! and is recorded in `faults.ndjson`.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::age::{self, Pace};
use crate::fault::{self, FAULTS, FaultKind};
use crate::options::{Options, RANDOM};
use crate::rng::Rng;

/// Percentage of faults that overlap with a second fault. Overlaps begin only after every kind of
/// fault has occurred once.
const OVERLAP_PERCENT: u64 = 35;
/// While a fault of one of these families is active, a second fault from `SECONDARY_FAMILIES` may
/// be injected. These families are chosen because they last longer than the second fault and do not
/// interfere with it.
const PRIMARY_FAMILIES: [&str; 7] = [
    "partition",
    fault::NETNS,
    "wire",
    "client",
    "clock",
    "receiver",
    "overload",
];
const SECONDARY_FAMILIES: [&str; 2] = ["kill", "pause"];
/// A test run must last at least this long to include long-lasting faults, or to use `steady`
/// timing instead of `fast`.
const LONG_RUN_MIN_SECONDS: u64 = 60;

/// Range of the pause before each fault, in milliseconds.
const REST_MS: (u64, u64) = (400, 1_200);

/// One planned fault. It starts `rest_ms` after the previous fault ends, and lasts `hold_ms`.
#[derive(Clone, Debug)]
pub struct FaultStep {
    pub kind: &'static FaultKind,
    pub rest_ms: u64,
    pub hold_ms: u64,
    /// Seed for the fault's own random choices.
    pub seed: u64,
    /// A second fault that starts halfway through this one and ends with it.
    pub secondary: Option<&'static FaultKind>,
}

/// The settings and fault schedule of one test run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub options: Options,
    /// Environment variables for all nodes.
    pub settings: Vec<(String, String)>,
    /// Whether the log is purged after checkpoints. If so, a lagging node receives a snapshot, and
    /// the exported log lacks its beginning.
    pub purges: bool,
    pub steps: Vec<FaultStep>,
    /// RNG seeds of the workload, the proxies and the webhook sink.
    pub seeds: [u64; 3],
}

impl Plan {
    pub fn new(options: Options) -> Plan {
        let mut rng = Rng::new(options.seed);
        let seeds = [rng.next_u64(), rng.next_u64(), rng.next_u64()];
        // A binary built without seeded bugs refuses to start when this variable is set.
        let bug = options.bug.clone();
        let bug = bug.map(|bug| (horolog::bugs::VARIABLE.to_owned(), bug));
        let is_long = options.seconds >= LONG_RUN_MIN_SECONDS;
        if options.age {
            let rest_ms = Pace::new(options.seconds).rest_ms;
            let kinds = age::faults(is_long);
            // The thirds of a long run get the same faults, so that only their age differs. A fault
            // affects the figures for a while: the store's file keeps the size of the last backlog.
            let repeats = if is_long { 3 } else { 1 };
            let time_ms = options.seconds * 1_000 / repeats as u64;
            let part = steps(&mut rng, &kinds, (rest_ms, rest_ms), time_ms, is_long);
            return Plan {
                options,
                settings: bug.into_iter().collect(),
                purges: true,
                steps: vec![part; repeats].concat(),
                seeds,
            };
        }
        let nemeses = if options.nemeses[..] == [RANDOM] {
            random_families(&mut rng)
        } else {
            options.nemeses.clone()
        };
        let has = |family: &str| nemeses.iter().any(|name| name == family);
        let purges = has("snapshot");
        let mut settings = settings(&mut rng, purges, is_long);
        settings.extend(bug);
        let fits = |kind: &&FaultKind| has(kind.family) && (is_long || !kind.slow);
        let mut kinds: Vec<&FaultKind> = FAULTS.iter().filter(fits).collect();
        if options.seconds == 0 {
            rng.shuffle(&mut kinds);
            kinds.sort_by_key(|kind| kind.family);
            kinds.dedup_by_key(|kind| kind.family);
        }
        let steps = steps(&mut rng, &kinds, REST_MS, options.seconds * 1_000, is_long);
        Plan {
            options,
            settings,
            purges,
            steps,
            seeds,
        }
    }

    pub fn has_family(&self, family: &str) -> bool {
        self.steps.iter().any(|step| step.kind.family == family)
    }

    pub fn to_json(&self) -> Value {
        let step = |step: &FaultStep| {
            json!({
                "fault": step.kind.name(), "rest_ms": step.rest_ms, "hold_ms": step.hold_ms,
                "seed": step.seed, "with": step.secondary.map(FaultKind::name),
            })
        };
        let steps: Vec<Value> = self.steps.iter().map(step).collect();
        json!({
            "seed": self.options.seed, "options": self.options.to_args(), "purges": self.purges,
            "settings": self.settings, "steps": steps,
        })
    }
}

/// Chooses the nodes' settings. Thresholds are small, so that events that are rare in production
/// occur often in a test.
fn settings(rng: &mut Rng, purges: bool, is_long: bool) -> Vec<(String, String)> {
    let timing = if is_long && rng.percent(20) {
        "steady"
    } else {
        "fast"
    };
    let snapshot_entries = *rng.pick(&["150", "400", "1000"]);
    let kept_entries = if purges { "20" } else { "100000000" };
    let window = *rng.pick(&["2s", "5s", "2m"]);
    let age = *rng.pick(&["1s", "4s"]);
    // Either disable the submit rate limit, or set it high enough that only the faults that
    // deliberately flood the cluster reach it.
    let rate = *rng.pick(&["0", "400"]);
    let settings = [
        // Receiver faults are short, so an open circuit breaker must not delay tasks for long.
        ("HOROLOG_CALLBACKS_BREAKER_OPEN_MAX", "1s"),
        ("HOROLOG_FEED_KEEP", "1d"),
        ("HOROLOG_RAFT_TIMING", timing),
        ("HOROLOG_RAFT_SNAPSHOT_ENTRIES", snapshot_entries),
        ("HOROLOG_RAFT_KEPT_ENTRIES", kept_entries),
        ("HOROLOG_STORE_WINDOW", window),
        ("HOROLOG_STORE_CHECKPOINT_AGE", age),
        ("HOROLOG_LIMITS_APP_SUBMITS_PER_SECOND", rate),
    ];
    settings
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

/// Schedules rounds of all fault kinds, each in random order, until `time_ms` is used up. The first
/// round is always complete. Kinds that can occur only once per cluster are not repeated.
fn steps(
    rng: &mut Rng,
    kinds: &[&'static FaultKind],
    rest_ms: (u64, u64),
    time_ms: u64,
    is_long: bool,
) -> Vec<FaultStep> {
    let mut steps: Vec<FaultStep> = Vec::new();
    let mut used_ms = 0;
    while !kinds.is_empty() && (steps.is_empty() || used_ms < time_ms) {
        let is_eligible = |kind: &&&'static FaultKind| steps.is_empty() || !kind.once;
        let mut round: Vec<&'static FaultKind> =
            kinds.iter().filter(is_eligible).copied().collect();
        if round.is_empty() {
            break;
        }
        rng.shuffle(&mut round);
        let first = steps.is_empty();
        for kind in round {
            if !first && used_ms >= time_ms {
                break;
            }
            let is_primary = PRIMARY_FAMILIES.contains(&kind.family);
            let secondary = if !first && is_primary && rng.percent(OVERLAP_PERCENT) {
                random_secondary(rng, kinds)
            } else {
                None
            };
            let step = FaultStep {
                kind,
                secondary,
                rest_ms: random_duration(rng, rest_ms, is_long),
                hold_ms: random_duration(rng, kind.hold_ms, is_long),
                seed: rng.next_u64(),
            };
            used_ms += step.rest_ms + step.hold_ms;
            steps.push(step);
        }
    }
    steps
}

/// Randomly chooses the families of faults to inject; most have a high probability. `snapshot` is
/// less likely because it purges the start of the Raft log, which the checkers use, and `netns`
/// because it bypasses the fault-injecting proxies.
fn random_families(rng: &mut Rng) -> Vec<String> {
    const DEFAULT_PERCENT: u64 = 75;
    const PURGES_PERCENT: u64 = 30;
    const NET_PERCENT: u64 = 25;
    let has_net = rng.percent(NET_PERCENT);
    let chosen = fault::families().filter(|family| match *family {
        fault::NETNS => has_net,
        proxy_family if fault::PROXY_FAMILIES.contains(&proxy_family) && has_net => false,
        "snapshot" => rng.percent(PURGES_PERCENT),
        _ => rng.percent(DEFAULT_PERCENT),
    });
    let chosen: Vec<String> = chosen.map(str::to_owned).collect();
    if chosen.is_empty() {
        random_families(rng)
    } else {
        chosen
    }
}

/// Returns a duration from the range; a short run uses only its lowest quarter.
fn random_duration(rng: &mut Rng, (from, to): (u64, u64), is_long: bool) -> u64 {
    let parts = if is_long { 1 } else { 4 };
    rng.between(from, from + (to - from) / parts)
}

fn random_secondary(rng: &mut Rng, kinds: &[&'static FaultKind]) -> Option<&'static FaultKind> {
    let fits = |kind: &&&'static FaultKind| SECONDARY_FAMILIES.contains(&kind.family);
    let candidates: Vec<&'static FaultKind> = kinds.iter().filter(fits).copied().collect();
    (!candidates.is_empty()).then(|| *rng.pick(&candidates))
}

#[test]
fn plan_is_deterministic_and_covers_every_fault() {
    let plan = |seed| Plan::new(Options::parse("--seconds 5", seed).unwrap()).to_json();
    assert_eq!(plan(3), plan(3));
    assert_ne!(plan(3)["steps"], plan(4)["steps"]);
    let steps = plan(3)["steps"].as_array().unwrap().clone();
    let expected = FAULTS
        .iter()
        .filter(|kind| kind.family != fault::NETNS && !kind.slow);
    for kind in expected.clone() {
        let count = steps.iter().filter(|s| s["fault"] == kind.name()).count();
        assert_eq!(count, 1, "{}", kind.name());
    }
    let shortest = Plan::new(Options::parse("--seconds 0", 3).unwrap());
    let families: BTreeSet<&str> = shortest.steps.iter().map(|step| step.kind.family).collect();
    assert_eq!(families.len(), shortest.steps.len());
    assert!(expected.clone().all(|kind| families.contains(kind.family)));
    let random = |seed| Plan::new(Options::parse("--nemesis random", seed).unwrap());
    assert_eq!(random(3).to_json(), random(3).to_json());
    let purging = (0..100).filter(|seed| random(*seed).purges).count();
    assert!((10..60).contains(&purging), "{purging}");
    let long = Plan::new(Options::parse("--minutes 30", 3).unwrap());
    let adds = long.steps.iter().filter(|s| s.kind.family == "add").count();
    assert!(adds == 1 && long.steps.len() > 300, "{}", long.steps.len());
    assert!(long.steps.iter().any(|step| step.secondary.is_some()));
    assert!(fault::families().count() > 8);
}
