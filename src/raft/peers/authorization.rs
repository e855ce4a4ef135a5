//! Decides which requests a peer may make. Knowing the cluster's secret and id does not prove
//! membership: the peer may have been removed or not yet added.
//!
//! A peer that is known to have been removed is always treated as a non-member. An unknown peer is
//! treated as one only while this node is up to date, meaning that it follows a member or leads a
//! quorum. Otherwise the peer could be a new member that this lagging node must replicate from or
//! vote for.

use std::sync::atomic::Ordering;

use super::Peers;
use crate::rpc::{Hello, kind};

/// A peer's membership status, as far as this node can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallerStatus {
    Member,
    /// Possibly a member that this node does not know yet.
    Unknown,
    /// Certainly not a member.
    NonMember,
}

impl CallerStatus {
    /// Returns whether a peer with this membership status may make RPC requests of the given
    /// `kind`.
    pub(crate) fn allows(self, kind: u8) -> bool {
        match kind {
            kind::STATUS | kind::JOIN => true,
            kind::APPEND
            | kind::SNAPSHOT
            | kind::VOTE
            | kind::PRE_VOTE
            | kind::PING
            | kind::TIMED_PING
            | kind::HIGH_WATER_MARK => self != CallerStatus::NonMember,
            _ => self == CallerStatus::Member,
        }
    }
}

impl Peers {
    /// Classifies the peer that sent `hello`.
    pub(crate) fn classify_caller(&self, hello: &Hello, cluster: u128) -> CallerStatus {
        if hello.cluster == 0 || hello.cluster != cluster {
            return CallerStatus::NonMember;
        }
        match self.replica.incarnation_of(hello.from) {
            // This node is still joining and has no membership to check against.
            Err(()) => return CallerStatus::Member,
            Ok(Some(incarnation)) if incarnation == hello.incarnation => {
                return CallerStatus::Member;
            }
            Ok(_) => {}
        }
        let longest = self.ctx.timing.waits().election_lease();
        let now = self.ctx.now();
        let last_append_us = self.last_append_us.load(Ordering::SeqCst);
        let since_us = (now.as_micros() as u64).saturating_sub(last_append_us);
        let has_leader = last_append_us > 0 && since_us < longest.as_micros() as u64;
        // Judge leadership by the leader lease rather than by Raft's role, because a partitioned
        // leader believes indefinitely that it still leads.
        let is_leader = self.leases.is_valid(now, self.ctx.timing.leases());
        let removed = &self.replica.apply_ctx.removed;
        if has_leader || is_leader || removed.contains((hello.from, hello.incarnation)) {
            CallerStatus::NonMember
        } else {
            CallerStatus::Unknown
        }
    }

    /// Records that this node has just accepted an append from a member.
    pub(crate) fn record_leader_contact(&self) {
        let now_us = self.ctx.now().as_micros() as u64;
        self.last_append_us.store(now_us, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_members_may_only_query_status_and_join() {
        use CallerStatus::{Member, NonMember, Unknown};
        let all = 0..=u8::MAX;
        let allowed = |caller: CallerStatus| -> Vec<u8> {
            all.clone().filter(|k| caller.allows(*k)).collect()
        };
        assert_eq!(allowed(NonMember), [kind::STATUS, kind::JOIN]);
        let for_catching_up = [
            kind::STATUS,
            kind::APPEND,
            kind::VOTE,
            kind::PRE_VOTE,
            kind::SNAPSHOT,
            kind::PING,
            kind::HIGH_WATER_MARK,
            kind::TIMED_PING,
            kind::JOIN,
        ];
        assert_eq!(allowed(Unknown), for_catching_up);
        assert_eq!(allowed(Member).len(), 256);
    }
}
