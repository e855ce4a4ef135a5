//! The gates that divide a concurrency limit (`slots.rs`) among its scopes.

use std::time::Duration;

use super::controller::Admission;
use super::gates::Gates;
use super::key::{GateId, GateKind, ScopeId, Tenure};
use super::slots::{Pool, SlotUsage, are_few, below_share};
use super::{FlowKey, FlowLimits};
use crate::bugs::{self, Bug};

/// Once long jobs hold this fraction of the slots, a quicker scope's share covers its recent demand.
const MANY_LONG_JOBS_DIVISOR: u32 = 4;

impl Gates {
    /// Calls `visit` with each of these gates that applies to the flow.
    pub fn visit_slot_gates(
        &mut self,
        key: &FlowKey,
        limits: &FlowLimits,
        now: Duration,
        visit: &mut impl FnMut(GateId, Admission),
    ) {
        let pool = Pool::of(key, limits);
        let Some(pool_id) = pool.scopes.last() else {
            return;
        };
        let Some(slots) = self.slots_of(*pool_id) else {
            return;
        };

        let tenure = self.expected_tenure(key);
        if tenure == Tenure::Suspect {
            let suspects = slots.held_at_least(tenure);
            let admission = Admission::below_limit(suspects, slots.suspects_allowed(pool.size));
            visit(pool_id.gate(GateKind::SuspectSlots), admission);
        }
        visit(
            pool_id.gate(GateKind::Slots),
            Admission::below_limit(slots.held, pool.size),
        );
        self.visit_shares(&pool, tenure, now, visit);

        // These come last, so that all members of a full scope wait in the same line.
        if pool.headroom > 0 && !bugs::on(Bug::SlowPathsTakeAllSlots) {
            self.visit_reserves(&pool, tenure, now, visit);
        }
    }

    /// Visits the share of each scope inside the pool, the widest first.
    fn visit_shares(
        &mut self,
        pool: &Pool<'_>,
        tenure: Tenure,
        now: Duration,
        visit: &mut impl FnMut(GateId, Admission),
    ) {
        let Some(slots) = pool.scopes.last().and_then(|id| self.slots_of(*id)) else {
            return;
        };
        let can_spare_slot = tenure < Tenure::Long
            || self.is_untried(pool)
            || slots.held < pool.size - pool.headroom;
        let kept = if tenure >= Tenure::Long {
            self.kept_for_quick(pool)
        } else {
            0
        };

        let is_beside_long_jobs = pool.headroom > 0
            && tenure < Tenure::Long
            && slots.held_at_least(Tenure::Long) > pool.size / MANY_LONG_JOBS_DIVISOR
            && !bugs::on(Bug::LongJobsShrinkShare);

        // Each scope's fair share is an equal part of that of the scope around it. A wider scope
        // leaves less headroom than its members, so that a new member finds some too.
        let usage = slots.as_pool(pool.headroom > 0, now);
        let mut members = slots.active_members;
        let mut ways: u32 = 1;
        for (depth, id) in pool.scopes.iter().enumerate().rev().skip(1) {
            let member = pool.scopes[..depth]
                .last()
                .and_then(|id| self.slots_of(*id));
            let is_idle_member = member.is_none_or(|member| member.held == 0);
            let Some(slots) = self.scopes.get_mut(id).map(|scope| &mut scope.slots) else {
                break;
            };
            let others = slots.others_demand(usage, now);
            ways = ways.saturating_mul(members + u32::from(slots.held == 0));
            members = slots.active_members;

            let headroom = match depth {
                0 => pool.headroom + kept,
                _ => pool.headroom >> depth,
            };
            let available = pool.size - headroom;
            let mut share = available
                .div_ceil(ways.max(2))
                .max(available.saturating_sub(others));

            // Long jobs reach into the headroom, which must not cost a scope the slots reserved for it.
            if is_beside_long_jobs {
                let free = (pool.size - pool.headroom / 2).saturating_sub(others);
                share = share.max(slots.reserved_below(Tenure::Long, pool.size, now).min(free));
            }

            // An idle member must not wait for a few others, whatever was expected of them.
            let may_exceed = depth > 0 && pool.headroom > 0 && !bugs::on(Bug::SlowPathsFillShare);
            if may_exceed && is_idle_member && can_spare_slot && are_few(members, share) {
                continue;
            }

            // Where long jobs have taken over half of a share, the others still get their half.
            let long_jobs = slots.held_at_least(Tenure::Long);
            if may_exceed && tenure < Tenure::Long && long_jobs > share.div_ceil(2) {
                let admission = below_share(slots.held - long_jobs, share / 2, now);
                visit(id.gate(GateKind::QuickerShare), admission);
            } else {
                visit(
                    id.gate(GateKind::Share),
                    below_share(slots.held, share, now),
                );
            }
        }
    }

    pub fn slots_of(&self, id: ScopeId) -> Option<&SlotUsage> {
        self.scopes.get(&id).map(|scope| &scope.slots)
    }

    /// Returns whether the flow's attempts will probably hang.
    pub fn is_suspect(&self, key: &FlowKey) -> bool {
        self.expected_tenure(key) == Tenure::Suspect
    }

    pub fn expected_tenure(&self, key: &FlowKey) -> Tenure {
        match self
            .slots_of(key.scopes()[0])
            .filter(|slots| slots.has_history())
        {
            Some(narrowest) => narrowest.expected_tenure(key.kind),
            // A new key is probably as quick as the rest of its path.
            None => self
                .slots_of(key.path())
                .map_or(Tenure::Long, SlotUsage::usual_tenure),
        }
    }
}
