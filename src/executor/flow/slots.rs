//! Divides a concurrency limit among the scopes inside it.
//!
//! A slot cannot be taken back, so a scope may exceed its fair share only with slots that the others
//! are unlikely to need.

use std::time::Duration;

use super::controller::{Admission, Observation};
use super::key::{AttemptKind, ScopeId, Tenure};
use super::recent::Recent;
use super::target_feedback::{SLOW, Signal};
use super::{FlowKey, FlowLimits};
use crate::bugs::{self, Bug};

/// The demand of other scopes is remembered for one to two such periods.
const DEMAND_PERIOD: Duration = Duration::from_secs(10);
/// Deliveries this short need no slots kept for them, because a few free ones serve a whole burst.
const BRIEF: Duration = Duration::from_millis(100);
/// Deliveries this long are jobs rather than requests, and may keep their slots for minutes.
const LONG: Duration = Duration::from_secs(10);
/// About this many deliveries make up a scope's mean latency.
const MEAN_SAMPLES: u32 = 16;
/// After this many first attempts have hung in a row, the next ones will probably hang too.
const SUSPECT_AFTER: u8 = 3;

/// A scope leaves this fraction of a default limit free, so that a newcomer can start at once.
pub(super) const HEADROOM_DIVISOR: u32 = 16;

/// The concurrency limit that a flow shares with others.
pub(super) struct Pool<'a> {
    /// The flow's scopes, up to the one that has the limit.
    pub scopes: &'a [ScopeId],
    pub size: u32,
    pub headroom: u32,
}

impl Pool<'_> {
    /// An endpoint's own limits replace the node's limit per target.
    pub fn of<'a>(key: &'a FlowKey, limits: &FlowLimits) -> Pool<'a> {
        let scopes = key.scopes();
        if let Some(policy) = key.policy().filter(|policy| policy.has_limits()) {
            return Pool {
                scopes: &scopes[..scopes.len() - 1],
                size: policy.concurrency.unwrap_or(u32::MAX),
                headroom: 0,
            };
        }
        let size = u32::try_from(limits.per_target).unwrap_or(u32::MAX);
        Pool {
            scopes,
            size,
            headroom: size / HEADROOM_DIVISOR,
        }
    }

    /// Returns the unit in which the headroom is given out.
    pub fn step(&self) -> u32 {
        self.headroom.div_ceil(4)
    }
}

/// How one scope uses the slots.
#[derive(Debug, Default)]
pub(super) struct SlotUsage {
    pub held: u32,
    by_tenure: [u32; Tenure::Suspect as usize + 1],
    /// The number of members that hold a slot.
    pub active_members: u32,
    /// The number of long jobs whose narrowest scope this is.
    pub own_long_jobs: u32,
    /// The number of an origin's scopes that have some.
    pub scopes_with_long_jobs: u32,
    /// The peaks of the tenures below [`Tenure::Long`].
    peak_by_tenure: [Recent; Tenure::Long as usize],
    /// These two leave out the slots that are held briefly.
    peak: Recent,
    others_peak: Recent,
    last_took: Option<Duration>,
    /// A moving average, so that one outlier does not change the tenure.
    mean_took: Duration,
    has_long_jobs: bool,
    first_attempts_hung: u8,
    retries_hang: bool,
}

/// How the scope that has the limit uses its slots.
#[derive(Clone, Copy, Default)]
pub(super) struct PoolUsage {
    held: u32,
    lasting: u32,
    peak: u32,
    has_headroom: bool,
}

impl SlotUsage {
    /// Returns how many slots are held with this tenure or a longer one.
    pub fn held_at_least(&self, tenure: Tenure) -> u32 {
        self.by_tenure[tenure as usize..].iter().sum()
    }

    pub fn has_history(&self) -> bool {
        self.last_took.is_some()
    }

    fn lasting(&self) -> u32 {
        self.held_at_least(Tenure::Quick)
    }

    /// Returns how many of `size` slots to keep for the deliveries with a shorter tenure.
    pub fn reserved_below(&self, tenure: Tenure, size: u32, now: Duration) -> u32 {
        let shorter = self.peak_by_tenure.iter().take(tenure as usize);
        let mut peaks = shorter.map(|peak| peak.max(DEMAND_PERIOD, now));

        // A burst of brief deliveries has a high peak, but does well with fewer slots.
        let brief = peaks.next().unwrap_or(0).min(size / 8);
        (brief + peaks.sum::<u32>()).min(size / 2)
    }

    pub fn as_pool(&self, has_headroom: bool, now: Duration) -> PoolUsage {
        PoolUsage {
            has_headroom,
            held: self.held,
            lasting: self.lasting(),
            peak: self.peak.max(DEMAND_PERIOD, now),
        }
    }

    /// Returns how many slots the rest of the pool may need before this scope gives one back.
    pub fn others_demand(&mut self, pool: PoolUsage, now: Duration) -> u32 {
        let current = pool.held.saturating_sub(self.held);
        let earlier = pool
            .peak
            .saturating_sub(self.peak.max(DEMAND_PERIOD, now).max(self.lasting()));
        self.others_peak.raise_to(
            earlier.max(pool.lasting.saturating_sub(self.lasting())),
            DEMAND_PERIOD,
            now,
        );

        // A limit that the user has set stays fully used unless the scope is known to be slow.
        if self
            .last_took
            .map_or(!pool.has_headroom, |took| took < SLOW)
            || bugs::on(Bug::DemandForgotten)
        {
            current
        } else {
            self.others_peak.max(DEMAND_PERIOD, now).max(current)
        }
    }

    /// Returns how many of `size` slots the attempts that will probably hang may hold: half, or as
    /// little as an eighth if the others need the rest.
    pub fn suspects_allowed(&self, size: u32) -> u32 {
        let others = self.held - self.held_at_least(Tenure::Suspect);
        let spare = (size - size / 4).saturating_sub(others);
        spare.clamp(size.div_ceil(8), size.div_ceil(2))
    }

    pub fn expected_tenure(&self, kind: AttemptKind) -> Tenure {
        let is_suspect =
            self.first_attempts_hung >= SUSPECT_AFTER || (kind.is_retry() && self.retries_hang);
        if is_suspect && !bugs::on(Bug::RetriesTakeAllSlots) {
            Tenure::Suspect
        } else {
            self.usual_tenure()
        }
    }

    pub fn usual_tenure(&self) -> Tenure {
        match self.last_took {
            None => Tenure::Long,
            Some(_) if self.has_long_jobs => Tenure::Long,
            Some(_) if self.mean_took >= SLOW => Tenure::Slow,
            Some(took) if took >= BRIEF => Tenure::Quick,
            Some(_) => Tenure::Brief,
        }
    }

    pub fn acquire(&mut self, tenure: Tenure, now: Duration) {
        self.held += 1;
        self.by_tenure[tenure as usize] += 1;

        self.peak.raise_to(self.lasting(), DEMAND_PERIOD, now);
        if let Some(peak) = self.peak_by_tenure.get_mut(tenure as usize) {
            peak.raise_to(self.by_tenure[tenure as usize], DEMAND_PERIOD, now);
        }
    }

    pub fn release(&mut self, tenure: Tenure, now: Duration) {
        // The peak from the start of a long job has been forgotten by now.
        if tenure != Tenure::Brief && !bugs::on(Bug::OwnSlotsTakenForDemand) {
            self.peak.raise_to(self.lasting(), DEMAND_PERIOD, now);
        }

        self.held -= 1;
        self.by_tenure[tenure as usize] -= 1;
    }

    /// Starts from the last of a run of failures that another scope has seen.
    pub fn inherit_failure(&mut self, took: Duration) {
        self.last_took = Some(took);
        self.mean_took = took;

        if took >= SLOW {
            self.first_attempts_hung = SUSPECT_AFTER;
        }
    }

    pub fn forget_hangs(&mut self) {
        self.first_attempts_hung = 0;
        self.retries_hang = false;
    }

    pub fn record(&mut self, kind: AttemptKind, seen: &Observation, was_overtaken: bool) {
        let Observation { signal, took, .. } = *seen;
        if signal == Signal::Unsent {
            return;
        }

        self.mean_took = match self.last_took.replace(took) {
            Some(_) => (self.mean_took * (MEAN_SAMPLES - 1) + took) / MEAN_SAMPLES,
            None => took,
        };
        // A scope that kept changing sides would have slots reserved against itself.
        self.has_long_jobs = self.mean_took >= if self.has_long_jobs { LONG / 2 } else { LONG };

        let has_hung = took >= SLOW && signal != Signal::Success;
        if has_hung || kind.is_retry() {
            self.retries_hang = has_hung;
        }
        if !has_hung {
            self.first_attempts_hung = 0;
        } else if !kind.is_retry() && !was_overtaken {
            self.first_attempts_hung = self.first_attempts_hung.saturating_add(1);
        }
    }
}

/// A share also grows as the others' demand is forgotten, so a flow looks again every second.
pub(super) fn below_share(held: u32, share: u32, now: Duration) -> Admission {
    if held < share.max(1) || bugs::on(Bug::SlotsNotShared) {
        Admission::Now
    } else {
        Admission::At(Duration::from_secs(now.as_secs() + 1))
    }
}

/// Returns whether a scope has so few active members that giving each new one a slot ahead of others
/// cannot take it far beyond its share.
pub(super) fn are_few(members: u32, share: u32) -> bool {
    members < (share / 4).clamp(1, 8)
}
