//! Pure functions that plan shard moves, and the rate limits for applying them.
//!
//! In order of urgency: [`reassign_orphans`] places shards whose owner is gone, [`rebalance`] evens
//! out shard counts, and [`shed_load`] moves one shard off an overloaded node. Each moves as few
//! shards as possible.
//!
//! Balancing by count and by load would fight each other. So counts are left alone while they are
//! within a quarter of the mean ([`is_uneven`]), and load shedding may use that slack. Beyond it,
//! counts are evened out completely.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bugs::{self, Bug};
use crate::model::{NodeId, Shard};

/// Maximum planned moves per minute, including load shedding. Each move briefly pauses its shard
/// and redispatches the attempts queued there.
pub(crate) const MOVES_PER_MINUTE: f64 = 64.0;
/// How long the nodes' shard counts must stay uneven before shards move, so that a flapping node
/// does not cause churn.
pub(crate) const REBALANCE_DELAY: Duration = Duration::from_secs(2);
/// Minimum interval between two shard moves made to relieve an overloaded node. It takes this long
/// for a move to show in the measured load.
pub(crate) const SHED_INTERVAL: Duration = Duration::from_secs(10);
/// The time constant of the moving average of load.
pub(crate) const LOAD_AVERAGE_WINDOW: Duration = Duration::from_secs(10);
/// A node at or above this load is overloaded.
const OVERLOAD_THRESHOLD: f64 = 0.8;
/// An overloaded node gives a shard only to a node whose load (from 0 to 1) is lower than its own
/// by at least this much.
const MIN_LOAD_GAP: f64 = 0.3;

/// A node that may own shards.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct OwnerCandidate {
    pub(crate) node: NodeId,
    /// Average utilisation, from 0 to 1.
    pub(crate) load: f64,
}

/// The transfer of one shard between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShardMove {
    pub(crate) shard: Shard,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
}

fn counts(owners: &[NodeId], candidates: &[OwnerCandidate]) -> BTreeMap<NodeId, usize> {
    let mut counts: BTreeMap<NodeId, usize> = candidates.iter().map(|c| (c.node, 0)).collect();
    for owner in owners {
        if let Some(count) = counts.get_mut(owner) {
            *count += 1;
        }
    }
    counts
}

fn with_owner(owners: &[NodeId]) -> impl Iterator<Item = (Shard, NodeId)> + '_ {
    let numbered = owners.iter().enumerate();
    numbered.map(|(n, owner)| (Shard(n as u16), *owner))
}

/// Plans a move for each shard whose owner is `gone`, to the candidate that owns the fewest shards
/// at that point. `owners` is indexed by shard number.
pub(crate) fn reassign_orphans(
    owners: &[NodeId],
    gone: impl Fn(NodeId) -> bool,
    candidates: &[OwnerCandidate],
) -> Vec<ShardMove> {
    let mut counts = counts(owners, candidates);
    let mut moves = Vec::new();
    for (shard, from) in with_owner(owners).filter(|(_, owner)| gone(*owner)) {
        let fewest = counts.iter_mut().filter(|(node, _)| **node != from);
        let Some((to, count)) = fewest.min_by_key(|(_, count)| **count) else {
            break;
        };
        *count += 1;
        moves.push(ShardMove {
            shard,
            from,
            to: *to,
        });
    }
    moves
}

/// Returns the minimum and maximum shard count per node that still count as balanced.
fn bounds(total: usize, nodes: usize) -> (usize, usize) {
    let min = total / nodes;
    let max = total.div_ceil(nodes);
    (min - min / 4, max + min / 4)
}

/// Returns whether any candidate's shard count is outside [`bounds`].
pub(crate) fn is_uneven(owners: &[NodeId], candidates: &[OwnerCandidate]) -> bool {
    let counts = counts(owners, candidates);
    if counts.is_empty() {
        return false;
    }
    let (min, max) = bounds(counts.values().sum(), counts.len());
    counts.values().any(|count| !(min..=max).contains(count))
}

/// Plans the fewest moves that equalise the candidates' shard counts. Shards of other nodes stay
/// put.
pub(crate) fn rebalance(owners: &[NodeId], candidates: &[OwnerCandidate]) -> Vec<ShardMove> {
    let counts = counts(owners, candidates);
    let total: usize = counts.values().sum();
    if counts.is_empty() {
        return Vec::new();
    }
    // If the shards do not divide evenly, let the nodes that already own the most keep one extra
    // each, which minimises the number of moves.
    let mut order: Vec<(NodeId, usize)> = counts.into_iter().collect();
    if bugs::on(Bug::MoreMoves) {
        order.sort_by_key(|(_, count)| *count)
    } else {
        order.sort_by_key(|(node, count)| (std::cmp::Reverse(*count), *node))
    }
    let share = total / order.len();
    let remainder = total % order.len();
    let targets = order.iter().enumerate();
    let mut excess: BTreeMap<NodeId, isize> = targets
        .map(|(n, (node, count))| {
            let target = share + usize::from(n < remainder);
            (*node, *count as isize - target as isize)
        })
        .collect();
    let mut receivers: Vec<NodeId> = Vec::new();
    for (node, excess) in &excess {
        receivers.extend((*excess..0).map(|_| *node));
    }
    let mut moves = Vec::new();
    for (shard, from) in with_owner(owners) {
        let Some(surplus) = excess.get_mut(&from).filter(|excess| **excess > 0) else {
            continue;
        };
        let Some(to) = receivers.pop() else { break };
        *surplus -= 1;
        moves.push(ShardMove { shard, from, to });
    }
    moves
}

/// Plans to move one shard from the busiest node to the idlest, if the former is overloaded, the
/// latter is clearly less loaded, and the counts stay within bounds.
pub(crate) fn shed_load(owners: &[NodeId], candidates: &[OwnerCandidate]) -> Option<ShardMove> {
    let by_load = |a: &&OwnerCandidate, b: &&OwnerCandidate| a.load.total_cmp(&b.load);
    let hot = candidates.iter().max_by(by_load)?;
    let cool = candidates.iter().min_by(by_load)?;
    if hot.load < OVERLOAD_THRESHOLD || hot.load - cool.load < MIN_LOAD_GAP {
        return None;
    }
    let counts = counts(owners, candidates);
    let (min, max) = bounds(counts.values().sum(), counts.len());
    let within_bounds = counts[&hot.node] > min && counts[&cool.node] < max;
    let (shard, from) = with_owner(owners).find(|(_, owner)| *owner == hot.node)?;
    let to = cool.node;
    within_bounds.then_some(ShardMove { shard, from, to })
}

/// A token bucket that limits shard moves per minute.
#[derive(Debug)]
pub(crate) struct MoveBudget {
    left: f64,
    at: Duration,
}

impl MoveBudget {
    pub(crate) fn new(now: Duration) -> MoveBudget {
        MoveBudget {
            left: MOVES_PER_MINUTE,
            at: now,
        }
    }

    /// Takes up to `wanted` tokens and returns the number taken.
    pub(crate) fn take(&mut self, wanted: usize, now: Duration) -> usize {
        let minutes = now.saturating_sub(self.at).as_secs_f64() / 60.0;
        self.left = (self.left + minutes * MOVES_PER_MINUTE).min(MOVES_PER_MINUTE);
        self.at = now;
        let taken = wanted.min(self.left as usize);
        self.left -= taken as f64;
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn idle(nodes: &[NodeId]) -> Vec<OwnerCandidate> {
        let idle = |node: &NodeId| OwnerCandidate {
            node: *node,
            load: 0.0,
        };
        nodes.iter().map(idle).collect()
    }

    fn apply_moves(owners: &[NodeId], moves: &[ShardMove]) -> Vec<NodeId> {
        let mut owners = owners.to_vec();
        for step in moves {
            assert_eq!(owners[usize::from(step.shard.0)], step.from);
            assert_ne!(step.from, step.to);
            owners[usize::from(step.shard.0)] = step.to;
        }
        owners
    }

    fn shares(owners: &[NodeId], nodes: &[NodeId]) -> Vec<usize> {
        let of = |node: &NodeId| owners.iter().filter(|owner| *owner == node).count();
        nodes.iter().map(of).collect()
    }

    #[test]
    fn fourth_node_takes_a_quarter_of_the_shards() {
        let none = vec![0; 64];
        let three = apply_moves(
            &none,
            &reassign_orphans(&none, |node| node == 0, &idle(&[1, 2, 3])),
        );
        assert_eq!(shares(&three, &[1, 2, 3]), [22, 21, 21]);
        assert_eq!(rebalance(&three, &idle(&[1, 2, 3])), []);
        assert!(is_uneven(&three, &idle(&[1, 2, 3, 4])));
        let moves = rebalance(&three, &idle(&[1, 2, 3, 4]));
        assert_eq!(moves.len(), 16, "a quarter, and no more");
        assert_eq!(
            shares(&apply_moves(&three, &moves), &[1, 2, 3, 4]),
            [16, 16, 16, 16]
        );
    }

    #[test]
    fn lost_nodes_shards_are_spread_and_returned() {
        let owners: Vec<NodeId> = (0..64).map(|n| n % 3 + 1).collect();
        let moves = reassign_orphans(&owners, |node| node == 2, &idle(&[1, 3]));
        assert_eq!(moves.len(), 21);
        let two = apply_moves(&owners, &moves);
        assert_eq!(shares(&two, &[1, 2, 3]), [32, 0, 32]);
        assert!(!is_uneven(&two, &idle(&[1, 3])) && is_uneven(&two, &idle(&[1, 2, 3])));
        let back = rebalance(&two, &idle(&[1, 2, 3]));
        assert_eq!(back.len(), 21, "the fewest that make it even");
        assert_eq!(shares(&apply_moves(&two, &back), &[1, 2, 3]), [22, 21, 21]);
    }

    #[test]
    fn no_moves_without_candidates() {
        let owners = vec![7; 4];
        assert_eq!(reassign_orphans(&owners, |_| true, &[]), []);
        assert_eq!(rebalance(&owners, &[]), []);
        assert_eq!(shed_load(&owners, &[]), None);
        assert_eq!(
            reassign_orphans(&owners, |_| true, &idle(&[7])),
            [],
            "not to itself"
        );
    }

    #[test]
    fn load_shedding_stays_within_balance_bounds() {
        let mut owners: Vec<NodeId> = (0..64).map(|n| n % 3 + 1).collect();
        let mut candidates = idle(&[1, 2, 3]);
        assert_eq!(shed_load(&owners, &candidates), None);
        candidates[1].load = 0.79;
        assert_eq!(shed_load(&owners, &candidates), None, "not hot enough");
        candidates[1].load = 0.9;
        candidates[0].load = 0.7;
        candidates[2].load = 0.65;
        assert_eq!(shed_load(&owners, &candidates), None, "nobody is cooler");
        candidates[2].load = 0.2;
        let mut moved = 0;
        while let Some(step) = shed_load(&owners, &candidates) {
            assert_eq!((step.from, step.to), (2, 3));
            owners = apply_moves(&owners, &[step]);
            assert!(
                !is_uneven(&owners, &candidates),
                "shedding must not trigger a rebalance"
            );
            moved += 1;
        }
        assert_eq!(moved, 5, "down to three quarters of its share");
    }

    #[test]
    fn moves_are_rate_limited() {
        let mut budget = MoveBudget::new(Duration::ZERO);
        assert_eq!(budget.take(40, Duration::ZERO), 40);
        assert_eq!(budget.take(40, Duration::ZERO), 24);
        assert_eq!(budget.take(40, Duration::from_secs(15)), 16);
        assert_eq!(budget.take(100, Duration::from_secs(600)), 64);
    }

    proptest! {
        #![proptest_config(crate::test_config::cases(200))]

        /// From any assignment, departed nodes lose all their shards, and one rebalance reaches a
        /// stable, even state with the minimum number of moves.
        #[test]
        fn rebalance_uses_fewest_moves(
            owners in prop::collection::vec(0u64..7, 1..200),
            alive in prop::collection::btree_set(1u64..7, 1..6),
        ) {
            let nodes: Vec<NodeId> = alive.iter().copied().collect();
            let candidates = idle(&nodes);
            let reassigned = apply_moves(&owners, &reassign_orphans(&owners, |node| !alive.contains(&node), &candidates));
            prop_assert!(reassigned.iter().all(|owner| alive.contains(owner)));
            let moves = rebalance(&reassigned, &candidates);
            let balanced = apply_moves(&reassigned, &moves);
            prop_assert_eq!(rebalance(&balanced, &candidates), []);
            prop_assert!(!is_uneven(&balanced, &candidates));
            let before = shares(&reassigned, &nodes);
            let now = shares(&balanced, &nodes);
            let surplus: usize = before.iter().zip(&now).map(|(b, n)| b.saturating_sub(*n)).sum();
            prop_assert_eq!(moves.len(), surplus, "no shard moves twice or needlessly");
            let min = now.iter().min().unwrap();
            let max = now.iter().max().unwrap();
            prop_assert!(max - min <= 1, "{:?}", now);
            // Compute the minimum number of moves. Each node gives up its shards above the equal
            // share, but up to `remainder` of those nodes can keep one extra shard.
            let share = reassigned.len() / nodes.len();
            let remainder = reassigned.len() % nodes.len();
            let above = before.iter().filter(|b| **b > share).count();
            let all: usize = before.iter().map(|b| b.saturating_sub(share)).sum();
            prop_assert_eq!(moves.len(), all - remainder.min(above));
        }
    }
}
