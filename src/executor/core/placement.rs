//! Placement: chooses the node that executes an attempt, as a pure function of the live nodes and
//! their load.

use crate::model::{NodeId, Placement};
use crate::raft::{LiveNode, LiveNodes};

/// Where an attempt executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementChoice {
    Local,
    Remote(NodeId),
    /// The attempt runs once on each of these nodes.
    Broadcast(Vec<NodeId>),
    /// No node is eligible or available at the moment.
    Unavailable,
}

impl PlacementChoice {
    /// Returns the nodes chosen for a remote or broadcast attempt. Empty if the attempt runs
    /// locally or no node is available.
    pub fn nodes(&self) -> &[NodeId] {
        match self {
            PlacementChoice::Local | PlacementChoice::Unavailable => &[],
            PlacementChoice::Remote(node) => std::slice::from_ref(node),
            PlacementChoice::Broadcast(nodes) => nodes,
        }
    }
}

/// The inputs of a placement decision, apart from the task itself.
pub struct PlacementContext<'a, L, D> {
    pub me: NodeId,
    pub cluster: &'a LiveNodes,
    /// Returns a node's estimated load from 0 to 1, or `None` if it accepts no attempts at the
    /// moment.
    pub load: L,
    /// Load at which a node counts as overloaded.
    pub threshold: f64,
    /// Counter that increases with each round-robin choice.
    pub round_robin: u64,
    /// Returns a random number below its argument.
    pub random: D,
}

impl<L: Fn(&LiveNode) -> Option<f64>, D: Fn(usize) -> usize> PlacementContext<'_, L, D> {
    /// Chooses the node for a task whose key hashes to `hash`. If `handler` is set, only nodes with
    /// that handler are eligible.
    pub fn choose(
        &self,
        placement: &Placement,
        hash: u64,
        handler: Option<&str>,
    ) -> PlacementChoice {
        let has_handler =
            |peer: &&LiveNode| handler.is_none_or(|name| peer.handlers.contains(name));
        let live: Vec<&LiveNode> = self.cluster.live.iter().filter(has_handler).collect();
        let available = live.iter().filter(|peer| (self.load)(peer).is_some());
        let available: Vec<&LiveNode> = available.copied().collect();
        let node = |peer: Option<&&LiveNode>| peer.map(|peer| peer.node);
        match placement {
            // The task should run on this node, which owns its shard, but this node lacks the
            // handler. Pick the least loaded node that has it.
            Placement::Owner if handler.is_some() && !live.iter().any(|s| s.node == self.me) => {
                self.to_choice(self.least_loaded(&available).map(|(node, _)| node))
            }
            Placement::Owner => self.owner_or_offload(&available),
            Placement::Broadcast if live.is_empty() => PlacementChoice::Unavailable,
            Placement::Broadcast => {
                PlacementChoice::Broadcast(live.iter().map(|peer| peer.node).collect())
            }
            Placement::Leader => {
                let leads = |node: &NodeId| live.iter().any(|peer| peer.node == *node);
                let leader = self.cluster.leader;
                self.to_choice(leader.filter(|node| handler.is_none() || leads(node)))
            }
            Placement::RoundRobin => {
                let next = self
                    .round_robin
                    .checked_rem(available.len() as u64)
                    .unwrap_or(0);
                self.to_choice(node(available.get(next as usize)))
            }
            Placement::Random if available.is_empty() => PlacementChoice::Unavailable,
            Placement::Random => {
                self.to_choice(node(available.get((self.random)(available.len()))))
            }
            // Use rendezvous hashing, so that adding or removing a node only moves the tasks that
            // map to that node.
            Placement::Hash => {
                let weight = |peer: &&&LiveNode| {
                    xxhash_rust::xxh3::xxh3_64_with_seed(&peer.node.to_le_bytes(), hash)
                };
                self.to_choice(live.iter().max_by_key(weight).map(|peer| peer.node))
            }
            Placement::Label { name, value } => {
                let labelled = |peer: &&LiveNode| peer.labels.get(name) == Some(value);
                let available: Vec<&LiveNode> = available.into_iter().filter(labelled).collect();
                self.to_choice(self.least_loaded(&available).map(|(node, _)| node))
            }
        }
    }

    fn to_choice(&self, node: Option<NodeId>) -> PlacementChoice {
        match node {
            None => PlacementChoice::Unavailable,
            Some(node) if node == self.me => PlacementChoice::Local,
            Some(node) => PlacementChoice::Remote(node),
        }
    }

    /// Returns the least loaded node, preferring this one on a tie.
    fn least_loaded(&self, nodes: &[&LiveNode]) -> Option<(NodeId, f64)> {
        let loaded = nodes
            .iter()
            .filter_map(|peer| Some((peer.node, (self.load)(peer)?)));
        loaded.min_by(|(a, one), (b, other)| {
            let order = one.total_cmp(other);
            order.then_with(|| (*a != self.me).cmp(&(*b != self.me)))
        })
    }

    /// Chooses this node, which owns the task's shard, unless it is overloaded and another node is
    /// not.
    fn owner_or_offload(&self, available: &[&LiveNode]) -> PlacementChoice {
        let mine = available.iter().find(|peer| peer.node == self.me);
        let mine = mine.and_then(|peer| (self.load)(peer)).unwrap_or(0.0);
        match self.least_loaded(available) {
            Some((node, load)) if mine >= self.threshold && load < self.threshold.min(mine) => {
                self.to_choice(Some(node))
            }
            _ => PlacementChoice::Local,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    fn live_node(node: NodeId, load: f64, labels: &[(&str, &str)]) -> LiveNode {
        let label = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        LiveNode {
            node,
            load,
            labels: labels.iter().map(label).collect(),
            handlers: Default::default(),
        }
    }

    /// Chooses from node 1's point of view, with the nodes in `unavailable` accepting nothing.
    fn choose(
        cluster: &LiveNodes,
        placement: &str,
        hash: u64,
        round_robin: u64,
        unavailable: &[NodeId],
    ) -> PlacementChoice {
        choose_for(cluster, placement, hash, round_robin, unavailable, None)
    }

    fn choose_for(
        cluster: &LiveNodes,
        placement: &str,
        hash: u64,
        round_robin: u64,
        unavailable: &[NodeId],
        handler: Option<&str>,
    ) -> PlacementChoice {
        let view = PlacementContext {
            me: 1,
            cluster,
            load: |peer: &LiveNode| (!unavailable.contains(&peer.node)).then_some(peer.load),
            threshold: 0.8,
            round_robin,
            random: |below: usize| below - 1,
        };
        view.choose(&placement.parse().unwrap(), hash, handler)
    }

    fn three_nodes(loads: [f64; 3]) -> LiveNodes {
        let [a, b, c] = loads;
        LiveNodes {
            leader: Some(2),
            live: vec![
                live_node(1, a, &[]),
                live_node(2, b, &[("gpu", "yes")]),
                live_node(3, c, &[("gpu", "yes")]),
            ],
        }
    }

    #[test]
    fn owner_offloads_only_to_less_loaded_node() {
        let owner =
            |loads, unavailable: &[NodeId]| choose(&three_nodes(loads), "owner", 7, 0, unavailable);
        assert_eq!(owner([0.79, 0.0, 0.0], &[]), PlacementChoice::Local);
        assert_eq!(owner([0.8, 0.3, 0.2], &[]), PlacementChoice::Remote(3));
        assert_eq!(owner([0.8, 0.3, 0.2], &[3]), PlacementChoice::Remote(2));
        assert_eq!(owner([0.9, 0.8, 0.85], &[]), PlacementChoice::Local);
        assert_eq!(owner([0.9, 0.3, 0.2], &[2, 3]), PlacementChoice::Local);
    }

    #[test]
    fn handler_attempts_go_to_nodes_with_handler() {
        let mut cluster = three_nodes([0.0, 0.5, 0.2]);
        for peer in &mut cluster.live[1..] {
            peer.handlers = std::sync::Arc::new(["a.b".to_owned()].into());
        }
        let at = |placement: &str, unavailable: &[NodeId]| {
            choose_for(&cluster, placement, 7, 0, unavailable, Some("a.b"))
        };
        assert_eq!(
            at("owner", &[]),
            PlacementChoice::Remote(3),
            "least loaded node with the handler"
        );
        assert_eq!(at("owner", &[3]), PlacementChoice::Remote(2));
        assert_eq!(at("owner", &[2, 3]), PlacementChoice::Unavailable);
        assert_eq!(at("broadcast", &[]), PlacementChoice::Broadcast(vec![2, 3]));
        assert_eq!(at("leader", &[]), PlacementChoice::Remote(2));
        assert_eq!(at("round_robin", &[]), PlacementChoice::Remote(2));
        assert_eq!(at("label:gpu=yes", &[]), PlacementChoice::Remote(3));
        assert!(matches!(at("hash", &[]), PlacementChoice::Remote(2 | 3)));
        let own = |placement| choose_for(&cluster, placement, 7, 0, &[], Some("x.y"));
        for placement in [
            "owner",
            "broadcast",
            "leader",
            "round_robin",
            "random",
            "hash",
        ] {
            assert_eq!(
                own(placement),
                PlacementChoice::Unavailable,
                "{placement}: nobody has it"
            );
        }
    }

    #[test]
    fn follows_explicit_placements() {
        let idle = three_nodes([0.0; 3]);
        let pick = |placement: &str, round_robin| choose(&idle, placement, 7, round_robin, &[]);
        let turns: Vec<PlacementChoice> = (0..4)
            .map(|round_robin| pick("round_robin", round_robin))
            .collect();
        let two = PlacementChoice::Remote(2);
        let three_ = PlacementChoice::Remote(3);
        assert_eq!(
            turns,
            [
                PlacementChoice::Local,
                two.clone(),
                three_.clone(),
                PlacementChoice::Local
            ]
        );
        assert_eq!(pick("random", 0), three_, "the last that can be drawn");
        assert_eq!(pick("leader", 0), two);
        assert_eq!(
            pick("broadcast", 0),
            PlacementChoice::Broadcast(vec![1, 2, 3])
        );
        assert_eq!(pick("label:gpu=yes", 0), two);
        assert_eq!(pick("label:gpu=no", 0), PlacementChoice::Unavailable);
        let busy = three_nodes([0.0, 0.9, 0.5]);
        assert_eq!(choose(&busy, "label:gpu=yes", 7, 0, &[]), three_);
        assert_eq!(
            choose(&busy, "label:gpu=yes", 7, 0, &[2, 3]),
            PlacementChoice::Unavailable
        );
        let none = LiveNodes::default();
        for placement in ["leader", "random", "round_robin", "hash", "label:a=b"] {
            assert_eq!(
                choose(&none, placement, 7, 5, &[]),
                PlacementChoice::Unavailable,
                "{placement}"
            );
        }
    }

    proptest! {
        #![proptest_config(crate::test_config::cases(200))]

        /// Removing a node moves only that node's tasks, and every node gets a share.
        #[test]
        fn hash_placement_moves_minimal_share(gone in 1u64..=5) {
            let cluster = |nodes: &BTreeSet<NodeId>| LiveNodes {
                leader: None,
                live: nodes.iter().map(|node| live_node(*node, 0.0, &[])).collect(),
            };
            let all: BTreeSet<NodeId> = (1..=5).collect();
            let mut fewer = all.clone();
            fewer.remove(&gone);
            let place = |nodes: &BTreeSet<NodeId>, hash| {
                match choose(&cluster(nodes), "hash", hash, 0, &[]) {
                    PlacementChoice::Local => 1,
                    PlacementChoice::Remote(node) => node,
                    other => panic!("{other:?}"),
                }
            };
            let mut counts: BTreeMap<NodeId, u32> = BTreeMap::new();
            for hash in (0..500u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
                let with = place(&all, hash);
                let without = place(&fewer, hash);
                *counts.entry(with).or_default() += 1;
                prop_assert!(with == without || with == gone);
                prop_assert_ne!(without, gone);
            }
            prop_assert!(counts.len() == 5 && counts.values().all(|n| *n > 50), "{:?}", counts);
        }
    }
}
