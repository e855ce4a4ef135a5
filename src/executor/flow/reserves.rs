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

            // Only a response shows whether a new scope has long jobs at all.
            let has_room = all.held_at_least(Tenure::Long) < pool.size - pool.size / 4;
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
