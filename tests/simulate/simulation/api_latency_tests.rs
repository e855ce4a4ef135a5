//! Upper bounds on how soon the API reacts, in simulated time. These tests advance the simulation
//! tick by tick themselves.

use super::*;
use crate::links_of;
use crate::seed_plan::SETTLED_US;

pub(super) const SECOND_US: u64 = 1_000_000;

impl World {
    /// Returns an idle cluster with `steady` timing, a leader, and balanced shards.
    fn settled(dir: &tempfile::TempDir) -> World {
        World::settled_with(dir, TimingProfile::Steady)
    }

    pub(super) fn settled_with(dir: &tempfile::TempDir, timing: TimingProfile) -> World {
        let plan = Plan::random(1, 0).with_timing(timing);
        seed_rng(plan.seed);
        let mut world = World::new(&plan, dir.path().to_owned());
        world.advance(SETTLED_US);
        world
    }

    pub(super) fn advance(&mut self, us: u64) {
        (0..us / TICK_US).for_each(|_| self.tick());
    }

    /// Sends a POST if there is a body, otherwise a GET, and advances the simulation until the
    /// response arrives.
    pub(super) fn request(
        &mut self,
        node: u64,
        path: &'static str,
        body: Option<Value>,
    ) -> ApiResponse {
        let method = if body.is_some() { "POST" } else { "GET" };
        self.send(node, method, path.into(), body)
    }

    /// Advances the simulation until the response to a request arrives.
    pub(super) fn send(
        &mut self,
        node: u64,
        method: &'static str,
        path: String,
        body: Option<Value>,
    ) -> ApiResponse {
        let (sender, response) = std::sync::mpsc::channel();
        self.machines[node as usize - 1].spawn_request(move |router| async move {
            let _ = sender.send(exchange(&router, (method, &path, body.as_ref())).await);
        });
        let response = (0..30 * SECOND_US / TICK_US).find_map(|_| {
            self.tick();
            response.try_recv().ok()
        });
        response.expect("a response")
    }

    #[track_caller]
    pub(super) fn within(&mut self, seconds: u64, mut done: impl FnMut(&mut World) -> bool) {
        let deadline = self.now_us() + seconds * SECOND_US;
        while !done(self) && self.now_us() <= deadline {
            self.advance(100 * TICK_US);
        }
        assert!(self.now_us() <= deadline, "not within {seconds} s");
    }

    fn all_readyz(&mut self, status: u16) -> bool {
        (1..=3).all(|node| self.request(node, "/readyz", None).status == status)
    }
}

#[test]
fn readiness_follows_the_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::settled(&dir);
    assert!(world.all_readyz(200));
    let healed = world.now_us() + 8 * SECOND_US;
    world.begin_fault(
        Fault::Partition([links_of(1), links_of(2)].concat(), "isolated"),
        8 * SECOND_US,
    );
    world.within(5, |world| world.all_readyz(503));
    world.advance(healed - world.now_us());
    world.within(10, |world| world.all_readyz(200));
}

#[test]
fn long_poll_returns_a_task_at_its_due_time() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::settled(&dir);
    for node in 1..=3 {
        let due_us = world.now_us() + SECOND_US;
        let task = json!({ "app": "shop", "due_at": (EPOCH_US + due_us) / 1_000, "target": { "queue": "q" } });
        assert_eq!(world.request(node, "/v1/tasks", Some(task)).status, 201);
        let poll = json!({ "worker": "w", "queues": ["q"], "wait": "20s" });
        let response = world.request(node, "/v1/leases", Some(poll));
        assert_eq!(response.body["tasks"][0]["attempt"], 1);
        let late_us = world.now_us().checked_sub(due_us).expect("never early");
        assert!(late_us < 100_000, "{late_us} us late through node {node}");
    }
}

#[test]
fn submits_continue_through_a_rolling_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::settled(&dir);
    let task = json!({ "app": "shop", "delay": "1h", "target": { "queue": "q" } });
    for node in 1..=3 {
        let restarted = world.now_us() + 6 * SECOND_US;
        world.begin_fault(Fault::GracefulStop(node), 0);
        while world.now_us() < restarted {
            world.within(5, |world| {
                world
                    .request(node % 3 + 1, "/v1/tasks", Some(task.clone()))
                    .status
                    < 300
            });
            world.advance(100 * TICK_US);
        }
    }
    assert_eq!(world.stats.starts, 6);
}

#[test]
fn cancel_waits_for_the_tasks_of_a_dead_follower_to_move() {
    const TASKS: u64 = 12;
    let dir = tempfile::tempdir().unwrap();
    let mut world = World::settled(&dir);
    let cluster = world.request(1, "/v1/cluster", None);
    let leader = cluster.body["leader"].as_u64().unwrap();
    let paused = world.request(leader, "/v1/apps/shop/pause", Some(json!({})));
    assert_eq!(paused.status, 200);
    for n in 0..TASKS {
        let target = json!({ "http": { "url": "http://receiver.test/hook" } });
        let task = json!({ "app": "shop", "id": n.to_string(), "target": target });
        assert_eq!(world.request(leader, "/v1/tasks", Some(task)).status, 201);
    }
    world.advance(SECOND_US);
    world.begin_fault(
        Fault::Terminate(Termination::Killed, vec![leader % 3 + 1]),
        60 * SECOND_US,
    );
    let cancel = json!({ "filter": { "app": "shop" }, "action": "cancel" });
    world.within(5, |world| {
        let response = world.request(leader, "/v1/tasks/bulk", Some(cancel.clone()));
        assert_eq!(response.body["changed"], TASKS, "{}", response.body);
        true
    });
}
