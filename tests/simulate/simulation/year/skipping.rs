//! Lets time pass: tick by tick while the cluster has work, and in one step while it has none. The
//! parent module describes the method.

use horolog::model::Epoch;

use super::dates::SECOND;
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

/// The leader, and the number of the latest assignment of shards.
pub type Roles = (Option<u64>, Epoch);

impl Life {
    pub(super) fn now(&self) -> u64 {
        (EPOCH_US + self.world.now_us()) / 1_000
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
        self.disturbed_until = self.now() + duration;
        self.stay_awake_until(self.disturbed_until);
        self.ledger.excuse_until(self.disturbed_until);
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
            let epoch = cluster.state().read(|state| state.epoch());
            (cluster.leader(), epoch)
        });
        let before = std::mem::replace(&mut self.roles, roles);
        if before != roles && self.now() > self.disturbed_until {
            self.report(format!(
                "without a fault, leader and epoch went from {before:?} to {roles:?}"
            ));
        }
    }
}
