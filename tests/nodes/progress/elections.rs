//! Elections with slow disks and over long links.

use std::path::Path;

use super::disk::Disk;
use super::long_link::LongLink;
use super::network::Network;
use super::workload::Workload;
use super::{default_cluster, wait_balanced};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::ports::closed_url;
use crate::support::task_helpers::{submit, submit_until_acked, task};
use crate::support::{deadline, now_ms, number_from_env, seconds, sleep_for, sleep_until};
use crate::upgrade::binary_from_env;

/// The release with which failover times are compared, unless `FAILOVER_BASELINE` is set.
const BASELINE: &str = "58f1d21";
const NORMAL_DISK_MEDIAN_MS: u64 = 1_500;
/// The failover time of a cluster that accepts no write before the deadline.
const NEVER: u64 = u64::MAX;
const DAY_MS: u64 = 86_400_000;
const RETRY_PAUSE_MS: u64 = 20;

#[test]
fn leader_is_elected_with_slow_disks() {
    assert_ne!(failover_ms(None, 700), NEVER, "no write succeeded");
}

#[test]
fn steady_cluster_works_with_a_long_round_trip() {
    let round_trip_ms = number_from_env("ROUND_TRIP_MS", 400);
    let mut cluster = Cluster::new(3);
    let Some(network) = Network::enter() else {
        return;
    };
    let Some(_link) = LongLink::connect(&network, &mut cluster, round_trip_ms) else {
        return;
    };
    let receiver = Receiver::start();
    let mut cluster = cluster.start();
    wait_balanced(&cluster);
    let term = cluster.view(1)["term"].take();
    let tally = Workload::prepare(&cluster, &receiver, seconds(2)).run(deadline(), || {});
    assert!(
        tally.missing.is_empty(),
        "never started: {:?}",
        tally.missing
    );
    cluster
        .node(1)
        .delete("/v1/schedules/jobs.tick")
        .expect(200);

    // While the cluster is idle, only heartbeats keep the leader in place.
    sleep_for(seconds(10));
    let deliver = |cluster: &Cluster, id: &str| {
        let path = format!("/{id}");
        let start = now_ms();
        submit_until_acked(
            &mut cluster.clients()[0],
            &task(id, start, &receiver.url(&path)),
        );
        assert!(now_ms() - start >= round_trip_ms, "the link was bypassed");
        receiver.wait(&path, 1);
    };
    deliver(&cluster, "after-idling");
    assert_eq!(cluster.view(1)["term"], term);

    let leader = cluster.wait_ready();
    cluster.node(leader).kill();
    deliver(&cluster, "after-failover");
}

#[test]
#[ignore = "soak"]
fn soak_failover_with_normal_disks() {
    let median = compare_failover(0);
    assert!(median <= NORMAL_DISK_MEDIAN_MS, "{median} ms");
}

#[test]
#[ignore = "soak"]
fn soak_failover_with_20ms_fsyncs() {
    compare_failover(20);
}

#[test]
#[ignore = "soak"]
fn soak_failover_with_300ms_fsyncs() {
    compare_failover(300);
}

#[test]
#[ignore = "soak"]
fn soak_failover_with_700ms_fsyncs() {
    compare_failover(700);
}

#[test]
#[ignore = "soak"]
fn soak_failover_with_1500ms_fsyncs() {
    compare_failover(1_500);
}

/// Asserts that the median failover time is at most the baseline's, and returns it.
fn compare_failover(delay_ms: u64) -> u64 {
    let baseline = binary_from_env("FAILOVER_BASELINE", BASELINE);
    let rounds = number_from_env("FAILOVER_ROUNDS", 5);
    let median = |name: &str, binary| {
        let mut times: Vec<u64> = (0..rounds).map(|_| failover_ms(binary, delay_ms)).collect();
        times.sort_unstable();
        let median = times[times.len() / 2];
        let line = format!("fsync +{delay_ms} ms, {name}: median {median} of {times:?} ms");
        println!("{}", line.replace(&NEVER.to_string(), "never"));
        median
    };
    // Both versions run at once, so that they see the same load on the machine.
    std::thread::scope(|scope| {
        let earlier = scope.spawn(|| median("baseline", Some(baseline.as_path())));
        let current = median("current", None);
        assert_ne!(current, NEVER, "no write succeeded");
        assert!(
            current <= earlier.join().unwrap(),
            "slower than the baseline"
        );
        current
    })
}

/// Starts a cluster, slows all its disks and kills the leader. Returns the time until a write is
/// acknowledged, or [`NEVER`].
fn failover_ms(binary: Option<&Path>, delay_ms: u64) -> u64 {
    let mut cluster = default_cluster();
    for node in &mut cluster.nodes {
        node.binary = binary.map(Path::to_owned);
    }
    let disk = Disk::attach(&mut cluster, &[1, 2, 3]);
    let mut cluster = cluster.start();
    wait_balanced(&cluster);
    // A new cluster takes about 3 s to switch to its replicated timing.
    sleep_for(seconds(4));
    disk.delay(delay_ms);
    let tomorrow = now_ms() + DAY_MS;
    submit_until_acked(
        &mut cluster.client(1),
        &task("before", tomorrow, closed_url()),
    );
    assert_eq!(disk.has_delayed(), delay_ms > 0);

    let leader = cluster.wait_ready();
    let killed = now_ms();
    cluster.node(leader).kill();
    let client = &mut cluster.clients()[0];
    let write = task("after", tomorrow, closed_url());
    while now_ms() < killed + deadline().as_millis() as u64 {
        if submit(client, &write).is_ok_and(|response| response.is_ok()) {
            return now_ms() - killed;
        }
        sleep_until(now_ms() + RETRY_PAUSE_MS);
    }
    NEVER
}
