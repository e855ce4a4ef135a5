//! Separates URLs without ids that have the same path class.
//!
//! Names are hashed to few values, so that an id which goes unrecognised does not make each URL a new path. But paths
//! that merely collide have nothing in common. The first few of a class therefore get a class each.

use crate::bugs::{self, Bug};
use crate::executor::flow::key::ScopeId;
use crate::executor::flow::{FlowKey, Flows};

/// Further URLs share the class of the first, like those with ids.
const SEPARATE_NAMES_MAX: usize = 4;

/// The URLs of a path class that have had due attempts, in that order.
#[derive(Debug, Default)]
pub(super) struct Names {
    separate: Vec<ScopeId>,
    has_more: bool,
}

impl Names {
    fn insert(&mut self, url: ScopeId) {
        if self.separate.contains(&url) {
            return;
        }

        if self.separate.len() < SEPARATE_NAMES_MAX {
            self.separate.push(url);
        } else {
            self.has_more = true;
        }
    }
}

impl Flows {
    /// Takes note of the URL of a due attempt, and returns the same as [`Flows::flow_of_named_url`].
    pub fn separate_named_url(&mut self, key: &FlowKey) -> Option<FlowKey> {
        let url = key.named_url?;
        let class = self.tenants.classes.entry(key.class(), |_| false);
        class.names.insert(url);
        self.flow_of_named_url(key)
    }

    /// Returns the flow of a URL without an id, unless it has its path class to itself.
    pub(super) fn flow_of_named_url(&self, key: &FlowKey) -> Option<FlowKey> {
        let url = key.named_url?;
        let names = &self.tenants.classes.get(key.class())?.names;
        let (first, others) = names.separate.split_first()?;
        if bugs::on(Bug::NamedUrlsShareFate) {
            return None;
        }

        if names.has_more && !others.contains(&url) {
            Some(key.clone().with_path(url.0))
        } else if url == *first {
            None
        } else {
            Some(key.clone().with_class(url))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::executor::flow::tests::flows;
    use crate::executor::flow::{AttemptKind, FlowKey};

    #[test]
    fn four_names_get_a_class_each_and_further_ones_are_tenants_of_the_first() {
        let mut flows = flows(64, 64, 64);
        let class = FlowKey::new("shop".into(), ("t".into(), 0), None, AttemptKind::First);
        let mut flow_of = |name: &str| {
            let key = class.clone().with_named_url(name);
            flows.separate_named_url(&key).unwrap_or(key)
        };

        let separate = ["a", "b", "c", "d"].map(&mut flow_of);
        assert!(separate[0].is_same_flow(&class));
        for (index, key) in separate.iter().enumerate() {
            assert_eq!(key.own_url(), None);
            assert!(
                separate[..index]
                    .iter()
                    .all(|other| other.class() != key.class())
            );
        }

        let (further, first) = (flow_of("e"), flow_of("a"));
        assert_eq!([further.class(), first.class()], [class.class(); 2]);
        assert_ne!(further.own_url().unwrap(), first.own_url().unwrap());
        assert!(flow_of("b").is_same_flow(&separate[1]));
    }
}
