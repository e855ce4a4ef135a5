//! Changes of the cluster's timing, and requests during an election, in simulated time.

use super::api_latency_tests::SECOND_US;
use super::*;
use crate::links_of;
use TimingProfile::{Balanced, Fast, Steady};

const FOREVER_US: u64 = 60 * SECOND_US;

impl World {
    fn cluster_status(&mut self, node: u64) -> Value {
        self.request(node, "/v1/cluster", None).body
    }

    /// Returns the leader according to `node`, without advancing the simulation.
    pub(super) fn leader_seen_by(&self, node: u64) -> Option<u64> {
        let process = self.machines[node as usize - 1].process.as_ref()?;
        lock(&process.handles.part).as_ref()?.cluster().leader()
    }

    /// Advances the simulation until `done` holds, and returns the elapsed time.
    fn time_until(&mut self, done: impl Fn(&World) -> bool) -> Duration {
        let start_us = self.now_us();
        while !done(self) {
            assert!(self.now_us() < start_us + 10 * SECOND_US, "timed out");
            self.tick();
        }
        Duration::from_micros(self.now_us() - start_us)
    }

    fn isolate(&mut self, node: u64) {
        self.begin_fault(Fault::Partition(links_of(node), "isolated"), FOREVER_US);
    }
}

#[test]
fn timing_switch_needs_no_election_and_governs_the_next() {
    for (from, to, failover_ms) in [(Steady, Balanced, 800..1_400), (Fast, Steady, 2_700..3_500)] {
        let dir = tempfile::tempdir().unwrap();
        let mut world = World::settled_with(&dir, from);
        let before = world.cluster_status(1);
        assert_eq!(before["timing"], from.name());
        world.begin_fault(Fault::SetTiming(to), 0);
        world.advance(4 * SECOND_US);
        for node in 1..=3 {
            let after = world.cluster_status(node);
            assert_eq!(after["timing"], to.name());
            assert_eq!(after["term"], before["term"]);
            assert_eq!(after["shards"]["owned"], before["shards"]["owned"]);
        }
        let leader = before["leader"].as_u64().unwrap();
        world.isolate(leader);
        let took = world.time_until(|world| {
            let seen = world.leader_seen_by(leader % 3 + 1);
            seen.is_some_and(|seen| seen != leader)
        });
        assert!(failover_ms.contains(&took.as_millis()), "{to}: {took:?}");
    }
}

/// An owner that is cut off keeps its long lease, and never learns of the faster timing.
#[test]
fn timing_switch_waits_for_the_longer_leases() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::settled_with(&dir, Steady);
    let leader = world.leader_seen_by(1).unwrap();
    let owner = leader % 3 + 1;
    world.isolate(owner);
    let body = json!({ "timing": Fast });
    world.send_admin_request(leader, ("PUT", "/v1/cluster/timing"), body);
    let took = world.time_until(|world| {
        let owns = world.read_states(|state| state.shards().any(|(_, o)| o.node == owner));
        !owns[leader as usize - 1]
    });
    assert!(took >= Steady.owner_lease(), "I-15: moved after {took:?}");
    assert_eq!(world.cluster_status(leader)["timing"], Fast.name());
}

#[test]
fn requests_wait_through_an_election() {
    let kill: fn(u64) -> Fault = |node| Fault::Terminate(Termination::Killed, vec![node]);
    let freeze: fn(u64) -> Fault = |node| Fault::Pause(node, false);
    let task = json!({ "app": "shop", "id": "a", "delay": "1h", "target": { "queue": "q" } });
    let submit = ("/v1/tasks", Some(task), 201);
    let read = ("/v1/tasks/shop/a", None, 404);
    let cases = [
        (Steady, kill, submit.clone(), 4),
        (Balanced, kill, submit.clone(), 2),
        (Balanced, freeze, submit, 2),
        (Steady, kill, read, 4),
    ];
    for (timing, fault, (path, body, status), seconds) in cases {
        let dir = tempfile::tempdir().unwrap();
        let mut world = World::settled_with(&dir, timing);
        let leader = world.leader_seen_by(1).unwrap();
        world.begin_fault(fault(leader), FOREVER_US);
        world.within(seconds, |world| {
            let response = world.request(leader % 3 + 1, path, body.clone());
            assert_eq!(response.status, status, "{timing}: {}", response.body);
            true
        });
    }
}

#[test]
fn requests_fail_sooner_once_the_election_is_overdue() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::settled_with(&dir, Balanced);
    let survivor = world.leader_seen_by(1).unwrap() % 3 + 1;
    let others = (1..=3).filter(|node| *node != survivor).collect();
    world.begin_fault(Fault::Terminate(Termination::Killed, others), FOREVER_US);
    world.advance(100 * TICK_US);
    let task = json!({ "app": "shop", "target": { "queue": "q" } });
    for seconds in [4, 2] {
        world.within(seconds, |world| {
            let response = world.request(survivor, "/v1/tasks", Some(task.clone()));
            assert_eq!(response.status, 503);
            true
        });
    }
}
