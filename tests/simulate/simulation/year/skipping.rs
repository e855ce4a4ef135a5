//! Lets time pass: tick by tick while the cluster has work, and in one step while it has none. The
//! parent module describes the method.

use horolog::state::State;

use super::dates::{MINUTE, SECOND};
use super::life::Life;
use crate::machine::EPOCH_US;

/// The length of a tick, and so the least latency of a message.
pub const TICK_US: u64 = 10_000;
/// Ticks resume this long before anything is due. A node's loops sleep for up to a second, so they
/// notice the new time at most 200 ms too late.
pub const WAKE_LEAD: u64 = 800;
/// Ticks continue this long after an occurrence, delivery or request, until its outcome is committed.
pub const LINGER: u64 = 300;
/// The time that the nodes may take to renew their leases after a suspension.
const RESUMPTION: u64 = 5 * SECOND;
/// For this much ticked time after a disturbance, shards may still move back to a node.
const REBALANCING: u64 = MINUTE;

/// The leader, and the owner of each shard.
pub type Roles = (Option<u64>, Vec<u64>);

impl Life {
    pub(super) fn now(&self) -> u64 {
        (EPOCH_US + self.world.now_us()) / 1_000
    }

    /// Returns the time that was not skipped.
    pub(super) fn ticked(&self) -> u64 {
        let time = &self.world.context.true_time;
        (time.us() - time.skipped_us()) / 1_000
    }

    pub(super) fn pass_until(&mut self, until: u64) {
        while self.now() < until {
            let due = self.ledger.next_due().filter(|_| !self.is_down);
            let wake = due.map_or(until, |due| until.min(due - WAKE_LEAD));
            if wake > self.now() && self.is_idle() {
                self.skip(wake - self.now());
            } else {
                self.world.tick();
                self.observe_deliveries();
                self.check_stability();
            }
        }
    }

    pub(super) fn stay_awake_until(&mut self, until: u64) {
        self.awake_until = self.awake_until.max(until);
    }

    /// Allows elections, and late and repeated deliveries, for this long.
    pub(super) fn disturb(&mut self, duration: u64) {
        let until = self.now() + duration;
        self.stay_awake_until(until);
        self.ledger.excuse_until(until);
        self.stable_from = self.ticked() + duration + REBALANCING;
    }

    /// Lets the monotonic clocks catch up with the skipped time.
    pub(super) fn suspend(&mut self) {
        self.world.context.true_time.reveal_skipped();
        self.disturb(RESUMPTION);
    }

    /// A heartbeat that spanned a skip would measure it as clock skew, so the network must be quiet.
    fn is_idle(&self) -> bool {
        let context = &self.world.context;
        self.now() >= self.awake_until
            && self.deliveries == context.sink.count()
            && context.network.is_quiet()
    }

    pub(super) fn skip(&mut self, duration: u64) {
        let us = duration * 1_000;
        self.world.context.true_time.skip(us);
        for machine in &mut self.world.machines {
            machine.skip(us);
        }
    }

    /// Checks that the cluster does not take a skip for a fault: between disturbances, it keeps its
    /// leader and moves no shard.
    fn check_stability(&mut self) {
        let mut clusters = self
            .world
            .machines
            .iter()
            .filter_map(|machine| machine.cluster());
        let roles = clusters.next().map(|cluster| {
            let owners = |state: &State| state.shards().map(|(_, owner)| owner.node).collect();
            (cluster.leader(), cluster.state().read(owners))
        });
        if roles != self.roles && self.ticked() > self.stable_from {
            self.report(format!(
                "without a fault, {:?} became {roles:?}",
                self.roles
            ));
        }
        self.roles = roles;
    }
}
