//! Upper bounds on how long a fault may delay deliveries. They are asserted in simulated time,
//! where the load of the machine cannot affect them.

use std::collections::{BTreeMap, BTreeSet};

use horolog::raft::TimingProfile;

use crate::check::full_disk;
use crate::disk::Termination;
use crate::faults::{Fault, FaultScript};
use crate::machine::EPOCH_US;
use crate::seed_plan::{Plan, RunOutcome, SETTLED_US};
use crate::simulation::run;
use crate::{assert_no_violations, links_of, workload};

const FIRST_DUE_MS: u64 = SETTLED_US / 1_000 + 300;
const INTERVAL_MS: usize = 125;
const FAULT_US: u64 = SETTLED_US + 500_000;
/// A fault duration that outlasts any of these runs.
const FOREVER_US: u64 = 60_000_000;

struct Delays {
    /// The longest interval during which no task was delivered, not counting repeated deliveries.
    gap_ms: u64,
    /// The longest time from any task's due time to its first delivery.
    late_ms: u64,
    outcome: RunOutcome,
}

/// Runs `plan` with tasks due at a steady rate until one second before the end, asserts that all
/// are delivered, and returns the delays.
fn measure(plan: Plan) -> Delays {
    measure_until(plan, 1_000)
}

/// Like [`measure`], with the last task due `before_end_ms` before the end.
fn measure_until(plan: Plan, before_end_ms: u64) -> Delays {
    let dues = (FIRST_DUE_MS..plan.duration_us / 1_000 - before_end_ms).step_by(INTERVAL_MS);
    // Add a burst of tasks just before the fault, so that every node gets some.
    let dues = (FIRST_DUE_MS - 20..FIRST_DUE_MS).chain(dues);
    let tasks: Vec<_> = dues
        .map(|ms| workload::healthy_task(EPOCH_US / 1_000 + ms))
        .collect();
    let count = tasks.len();
    let outcome = run(&plan.with_tasks(tasks).without_checks());
    assert_no_violations(&outcome);
    let mut first = BTreeMap::new();
    for delivery in outcome
        .deliveries
        .iter()
        .filter(|delivery| delivery.app == "calm")
    {
        first
            .entry(delivery.due_ms)
            .or_insert((EPOCH_US + delivery.t_us) / 1_000);
    }
    assert_eq!(first.len(), count, "I-8: not every task was delivered");
    let senders: BTreeSet<u64> = outcome
        .deliveries
        .iter()
        .map(|delivery| delivery.node)
        .collect();
    assert_eq!(senders.len(), 3, "every node owned shards before the fault");
    let late_ms = first.iter().map(|(due, at)| at - due).max().unwrap();
    let mut times: Vec<u64> = first.into_values().collect();
    times.sort_unstable();
    let gap_ms = times
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .max()
        .unwrap();
    println!("longest gap {gap_ms} ms, at most {late_ms} ms late");
    Delays {
        gap_ms,
        late_ms,
        outcome,
    }
}

fn steady(seconds: u64, faults: fn(u64) -> FaultScript) -> Plan {
    Plan::random(1, SETTLED_US / 1_000_000 + seconds)
        .with_leader_faults(faults)
        .with_timing(TimingProfile::Steady)
}

fn permanent(fault: Fault) -> FaultScript {
    vec![(FAULT_US, FOREVER_US, fault)]
}

fn kill(node: u64) -> FaultScript {
    permanent(Fault::Terminate(Termination::Killed, vec![node]))
}

fn follower(leader: u64) -> u64 {
    leader % 3 + 1
}

#[test]
fn leader_kill_interrupts_deliveries_for_one_election() {
    assert!(measure(steady(6, kill)).gap_ms < 4_000);
    assert!(measure(steady(3, kill).with_timing(TimingProfile::Fast)).gap_ms < 1_500);
}

#[test]
fn leader_kill_delays_no_task_beyond_1500_ms_with_the_default_timing() {
    for seed in 1..=5 {
        let plan = steady(4, kill).with_timing(TimingProfile::Balanced);
        assert!(
            measure(Plan { seed, ..plan }).late_ms < 1_500,
            "seed {seed}"
        );
    }
}

#[test]
fn timing_switch_delays_no_task() {
    let switch = |_| permanent(Fault::SetTiming(TimingProfile::Balanced));
    for from in [TimingProfile::Fast, TimingProfile::Steady] {
        let delays = measure(steady(6, switch).with_timing(from));
        assert!(delays.late_ms < 100);
        assert_eq!(delays.outcome.stats.admin_changes["/v1/cluster/timing"], 1);
    }
}

#[test]
fn leader_pause_interrupts_deliveries_for_one_election() {
    let pause = |leader| permanent(Fault::Pause(leader, false));
    assert!(measure(steady(6, pause)).gap_ms < 4_000);
}

#[test]
fn graceful_leader_stop_is_faster_than_an_election() {
    let delays = measure(steady(4, |leader| permanent(Fault::GracefulStop(leader))));
    assert!(delays.gap_ms < 2_500);
}

#[test]
fn follower_kill_does_not_interrupt_other_shards() {
    assert!(measure(steady(6, |leader| kill(follower(leader)))).gap_ms < 2_000);
}

#[test]
fn planned_shard_moves_do_not_wait_for_a_lease() {
    let stop = measure(steady(4, |leader| {
        permanent(Fault::GracefulStop(follower(leader)))
    }));
    assert!(stop.late_ms < 2_000);
    let drain = measure(steady(4, |leader| {
        permanent(Fault::Drain(follower(leader)))
    }));
    assert!(drain.late_ms < 2_000);
    assert!(
        drain
            .outcome
            .stats
            .admin_changes
            .contains_key("/v1/cluster/drain")
    );
}

#[test]
fn stalled_snapshot_transfer_does_not_stall_the_cluster() {
    let faults = |leader| {
        let node = follower(leader);
        vec![
            (
                FAULT_US,
                6_000_000,
                Fault::Partition(links_of(node), "isolated"),
            ),
            (FAULT_US + 5_990_000, 5_000_000, Fault::DiskStall(node)),
        ]
    };
    let delays = measure(steady(14, faults).compacting());
    assert!(delays.late_ms < 4_000);
    let steps = delays.outcome.stats.steps;
    assert!(steps.contains_key("installing a snapshot"), "{steps:?}");
}

#[test]
fn full_disk_on_a_follower_delays_no_task_beyond_ten_seconds() {
    let delays = measure(steady(12, |leader| {
        permanent(Fault::DiskFull(follower(leader)))
    }));
    assert!(delays.late_ms * 1_000 <= full_disk::LATE_MAX_US);
}

#[test]
fn full_disk_on_the_leader_delays_no_task_beyond_ten_seconds() {
    let delays = measure(steady(12, |leader| permanent(Fault::DiskFull(leader))));
    assert!(delays.late_ms * 1_000 <= full_disk::LATE_MAX_US);
}

#[test]
fn slow_disks_elect_a_leader() {
    fn faults<const SYNC_MS: u64>(leader: u64) -> FaultScript {
        let slow = (1..=3).flat_map(|node| permanent(Fault::SlowDisk(node, SYNC_MS * 1_000)));
        let killed = Fault::Terminate(Termination::Killed, vec![leader]);
        slow.chain([(FAULT_US + 8 * SYNC_MS * 1_000, FOREVER_US, killed)])
            .collect()
    }
    for (sync_ms, faults) in [
        (700, faults::<700> as fn(u64) -> _),
        (1_500, faults::<1_500>),
        (4_000, faults::<4_000>),
    ] {
        let bound_ms = 2_000 + 9 * sync_ms;
        let plan =
            steady((10 * sync_ms + bound_ms) / 1_000, faults).with_timing(TimingProfile::Balanced);
        assert!(measure_until(plan, bound_ms).late_ms < bound_ms);
    }
}

#[test]
fn each_timing_works_at_its_longest_round_trip() {
    fn faults<const ROUND_TRIP_MS: u64>(leader: u64) -> FaultScript {
        let links = (1..=3).flat_map(links_of).collect();
        let mut script = permanent(Fault::Distance(links, ROUND_TRIP_MS * 500));
        let killed = Fault::Terminate(Termination::Killed, vec![leader]);
        script.push((FAULT_US + 10_000_000, FOREVER_US, killed));
        script
    }
    for (timing, faults, bound_ms) in [
        (TimingProfile::Fast, faults::<50> as fn(u64) -> _, 2_000),
        (TimingProfile::Balanced, faults::<150>, 4_000),
        (TimingProfile::Steady, faults::<400>, 9_000),
    ] {
        assert!(measure_until(steady(24, faults).with_timing(timing), 3_000).late_ms < bound_ms);
    }
}

#[test]
fn idle_cluster_survives_a_long_round_trip() {
    let faults = |_| {
        permanent(Fault::Distance(
            (1..=3).flat_map(links_of).collect(),
            200_000,
        ))
    };
    let task = workload::healthy_task(EPOCH_US / 1_000 + 16_000);
    let outcome = run(&steady(13, faults).with_tasks(vec![task]).without_checks());
    assert!(!outcome.deliveries.is_empty());
}
