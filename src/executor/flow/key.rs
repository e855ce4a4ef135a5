//! Identifies a flow and the gates that it passes.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::App;
use crate::model::Endpoint;
use crate::state::ActiveEndpoint;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlowHash(u64);

/// A hash of a gate's kind and subject. Hashes keep strings out of the work per delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GateId(u64);

/// The properties shared by a flow's attempts.
#[derive(Clone, Debug, PartialEq)]
pub struct FlowKey {
    pub app: App,
    /// `scheme://host:port` in lower case, or `handler:name`.
    pub target: Arc<str>,
    pub endpoint: Option<Arc<ActiveEndpoint>>,
    pub(super) hash: FlowHash,
    /// Whether the flow is that of one value of its endpoint's `per_key` label.
    pub(super) has_key: bool,
    pub(super) gates: GateIds,
}

/// A flow's gates. `gates.rs` describes them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct GateIds {
    pub target: GateId,
    pub target_share: GateId,
    pub path: GateId,
    pub pacer: GateId,
    /// Only for an endpoint with limits.
    pub endpoint: Option<GateId>,
    pub key: Option<GateId>,
}

impl GateIds {
    pub fn all(self) -> impl Iterator<Item = GateId> {
        let always = [self.target, self.target_share, self.path, self.pacer];
        always.into_iter().chain(self.endpoint).chain(self.key)
    }
}

impl FlowKey {
    /// `endpoint` is the task's endpoint, with the value of its `per_key` label.
    pub fn new(
        app: App,
        (target, path_class): (Arc<str>, u64),
        endpoint: Option<(Arc<ActiveEndpoint>, Option<&str>)>,
    ) -> FlowKey {
        let hash = |text: &str, seed: u64| xxh3_64_with_seed(text.as_bytes(), seed);
        let mix = |number: u64, seed: u64| xxh3_64_with_seed(&number.to_le_bytes(), seed);
        let of_target = hash(&target, 0);
        let of_app = hash(&app, 1);
        let pacer = mix(of_target, of_app);
        let mut path = mix(path_class, pacer);
        let mut flow = path;
        let mut endpoint_gate = None;
        let mut key_gate = None;
        if let Some((endpoint, key)) = &endpoint {
            let of_endpoint = hash(&endpoint.name, of_app);
            let of_key = key.map(|key| hash(key, of_endpoint));
            path = mix(of_endpoint, path);
            flow = mix(of_key.unwrap_or(0), mix(endpoint.version, path));
            if endpoint.policy.is_limited() {
                endpoint_gate = Some(of_endpoint);
                key_gate = of_key;
            }
        }
        FlowKey {
            app,
            target,
            has_key: endpoint.as_ref().is_some_and(|(_, key)| key.is_some()),
            endpoint: endpoint.map(|(endpoint, _)| endpoint),
            hash: FlowHash(flow),
            gates: GateIds {
                target: GateId(of_target),
                target_share: GateId(!of_target),
                path: GateId(path),
                pacer: GateId(pacer),
                endpoint: endpoint_gate.map(GateId),
                key: key_gate.map(GateId),
            },
        }
    }

    /// Returns whether the flow's endpoint has limits, which replace the node's limit per target.
    pub(super) fn has_own_limits(&self) -> bool {
        self.policy().is_some_and(Endpoint::has_limits)
    }

    pub fn policy(&self) -> Option<&Endpoint> {
        self.endpoint.as_ref().map(|endpoint| &endpoint.policy)
    }
}
