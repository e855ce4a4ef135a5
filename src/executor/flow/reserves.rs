//! Keeps some of an origin's slots for deliveries with a shorter tenure.
//!
//! Fair shares are not enough for that, because a second slow scope would get its share from whoever
//! gives a slot back first. So the deliveries with at least a certain tenure have a common limit, which
//! is again divided among their scopes.

use std::time::Duration;

use super::controller::Admission;
use super::gates::Gates;
use super::key::{GateId, GateKind, Tenure};
use super::slots::{Pool, SlotUsage, are_few, below_share};
use super::target_feedback::SLOW;
use crate::bugs::{self, Bug};

/// Untried scopes with many siblings stop going ahead of others when long jobs leave only this fraction free.
const KEPT_FROM_UNTRIED_DIVISOR: u32 = 4;

impl Gates {
    /// Returns how many slots only quick deliveries may take. There are none until the origin has had one.
    pub fn kept_for_quick(&self, pool: &Pool<'_>) -> u32 {
        let origin = pool.scopes.last().and_then(|id| self.scopes.get(id));
        match origin.and_then(|origin| origin.controller.fastest_success) {
            Some(took) if took < SLOW => pool.step(),
            _ => 0,
        }
    }

    /// Returns whether no delivery of the pool's narrowest scope has ended yet.
    pub fn is_untried(&self, pool: &Pool<'_>) -> bool {
        !self
            .slots_of(pool.scopes[0])
            .is_some_and(SlotUsage::has_history)
    }

    /// Counts the start (1) or the end (-1) of a delivery, if it is a long job.
    pub fn count_long_job(&mut self, pool: &Pool<'_>, tenure: Tenure, change: i32) {
        let (Tenure::Long, [narrowest, .., widest]) = (tenure, pool.scopes) else {
            return;
        };
        let Some(narrowest) = self.scopes.get_mut(narrowest) else {
            return;
        };

        let jobs = &mut narrowest.slots.own_long_jobs;
        let had_jobs = *jobs > 0;
        *jobs = jobs.saturating_add_signed(change);

        if had_jobs != (*jobs > 0)
            && let Some(widest) = self.scopes.get_mut(widest)
        {
            let scopes = &mut widest.slots.scopes_with_long_jobs;
            *scopes = scopes.saturating_add_signed(change);
        }
    }

    /// Calls `visit` with each of these limits that applies to a flow with this pool and tenure.
    pub fn visit_reserves(
        &self,
        pool: &Pool<'_>,
        tenure: Tenure,
        now: Duration,
        visit: &mut impl FnMut(GateId, Admission),
    ) {
        let Some((origin, inside)) = pool.scopes.split_last() else {
            return;
        };
        let Some(all) = self.slots_of(*origin) else {
            return;
        };
        let own = self.slots_of(pool.scopes[0]).filter(|own| own.held > 0);
        let step = pool.step();

        // A scope's first slot may be a reserved one, unless its many siblings would keep those in use.
        if own.is_none() {
            let slow = all.held_at_least(Tenure::Slow);
            let mut scopes = inside.iter().filter_map(|id| self.slots_of(*id));
            let share = pool.size / all.active_members.max(1);
            let has_few_siblings = scopes.all(|slots| are_few(slots.active_members, share));

            if tenure < Tenure::Slow && (has_few_siblings || slow > pool.size / 2) {
                return;
            }

            // One application's long jobs must not keep another from trying a path. But that may
            // have long jobs too, so it cannot have the last slot while quicker paths are using it.
            let application = inside.last().and_then(|id| self.slots_of(*id));
            let is_idle = application.is_none_or(|slots| slots.held == 0);
            let is_spare = (all.active_members <= 1
                && all.reserved_below(Tenure::Slow, pool.size, now) == 0)
                || bugs::on(Bug::ApplicationsTakeLastSlot);
            if self.is_untried(pool) && is_idle && is_spare {
                return;
            }

            // Only a response shows whether a new scope has long jobs at all.
            let long_jobs = all.held_at_least(Tenure::Long);
            let has_room = long_jobs < pool.size - pool.size / KEPT_FROM_UNTRIED_DIVISOR
                && (are_few(all.scopes_with_long_jobs, pool.size)
                    || bugs::on(Bug::UntriedPathsPassReserve));
            if has_few_siblings || (self.is_untried(pool) && tenure == Tenure::Long && has_room) {
                let admission = below_share(slow, pool.size - self.kept_for_quick(pool), now);
                return visit(origin.gate(GateKind::FirstSlot), admission);
            }
        }

        // Even long jobs get a step into the headroom, since that makes a scope above its share yield.
        // The last step is for a scope's first slot, in case the others have been misjudged.
        let tiers = [
            (Tenure::Long, pool.size - pool.headroom + step),
            (Tenure::Brief, pool.size - step),
        ];
        for (tier, available) in tiers {
            let total = all.held_at_least(tier);
            if tenure < tier || total == own.map_or(0, |own| own.held_at_least(tier)) {
                continue;
            }
            let limit = available - all.reserved_below(tier, pool.size, now);
            let kind = GateKind::Reserve(tier);

            // A scope above its equal part leaves a step free for those below theirs.
            let mut equal_part = limit;
            let mut members = all.active_members;
            for id in inside.iter().rev() {
                let Some(slots) = self.slots_of(*id) else {
                    break;
                };
                equal_part /= members.max(1);
                members = slots.active_members;

                let held = slots.held_at_least(tier);
                let share = equal_part.max((limit + held).saturating_sub(total + step));
                visit(id.gate(kind), below_share(held, share, now));
            }
            visit(origin.gate(kind), below_share(total, limit, now));
        }
    }
}
