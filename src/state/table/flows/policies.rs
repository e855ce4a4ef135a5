//! The parsed endpoints and queue settings that decide which flow a task belongs to.

use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::model::limits::PRIORITY_MAX;
use crate::model::{Endpoint, NormalizedUrl, Placement, RoutingDestination, RoutingFields, encode};
use crate::state::record::Memo;
use crate::state::record::flow_descriptor::{FlowGroupKey, FlowGroupKind};
use crate::state::record::flow_scope::{FlowGroup, FlowScope, queue_destination};

/// The prefix of the memos that hold queue settings.
pub const QUEUE_MEMO_PREFIX: &str = "queue.";

/// An endpoint that is in effect.
#[derive(Debug, PartialEq)]
pub struct ActiveEndpoint {
    pub name: Arc<str>,
    /// The log index of its last change.
    pub version: u64,
    pub policy: Endpoint,
    pub(crate) prefix: NormalizedUrl,
}

impl ActiveEndpoint {
    pub fn new(name: &str, version: u64, policy: Endpoint) -> ActiveEndpoint {
        ActiveEndpoint {
            name: name.into(),
            version,
            prefix: NormalizedUrl::parse(&policy.url),
            policy,
        }
    }

    /// Returns everything that affects the flows of the endpoint's tasks.
    fn layout(&self) -> (&str, Option<(&str, bool, bool)>, bool) {
        let per_key = self.policy.per_key.as_ref();
        let per_key = per_key.map(|key| (&*key.label, key.ordered, key.block_on_dead));
        (self.prefix.as_str(), per_key, self.policy.is_limited())
    }
}

#[derive(Default)]
struct AppEndpoints {
    by_name: BTreeMap<Arc<str>, Arc<ActiveEndpoint>>,
    /// Concurrent requests can give two endpoints the same URL. The first name then wins.
    by_url: BTreeMap<String, BTreeSet<Arc<str>>>,
    /// For the hash of each URL prefix, and for that of the application, the sum of the hashes of the
    /// endpoints at or below it. These decide which of the prefix's tasks it covers itself.
    below: BTreeMap<u64, u64>,
}

impl AppEndpoints {
    /// Adds an endpoint to the sums, or subtracts it.
    fn count(&mut self, app: &str, endpoint: &ActiveEndpoint, add: bool) {
        let url = &endpoint.prefix;
        let hash = xxh3_64_with_seed(endpoint.name.as_bytes(), prefix_hash(app, url.as_str()));
        let prefixes = url.prefixes().map(|prefix| prefix_hash(app, prefix));
        for prefix in prefixes.chain([app_destination(app)]) {
            let sum = self.below.entry(prefix).or_default();
            *sum = sum.wrapping_add(if add { hash } else { hash.wrapping_neg() });
            if *sum == 0 {
                self.below.remove(&prefix);
            }
        }
    }
}

/// The flow that a task belongs in, by the current policies.
pub(super) struct PolicyRoute {
    pub group: FlowGroupKey,
    pub lane: u64,
    /// See [`NormalizedUrl::id_hash`]. `None` if the lane is that of a key.
    pub id_hash: Option<u64>,
    pub destination: u64,
    /// Whether a dead task keeps holding its ordered key.
    pub blocks_on_dead: bool,
}

/// The effect of a written or deleted memo.
#[derive(Default)]
pub(super) struct PolicyChange {
    /// The scopes that the memo can affect, with their layouts before and after.
    pub before: BTreeSet<FlowScope>,
    pub after: BTreeSet<FlowScope>,
    /// What is retired below feature level 15.
    pub outdated: Vec<OutdatedFlows>,
}

/// The flows whose tasks may belong elsewhere after a change of policy.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OutdatedFlows {
    Queue(Arc<str>),
    Endpoint {
        app: Arc<str>,
        name: Arc<str>,
    },
    /// The application's flows to this destination that have no endpoint.
    Default {
        app: Arc<str>,
        destination: u64,
    },
}

/// The part of a queue's settings that the state machine reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct QueueOrder {
    per_key: KeyOrder,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct KeyOrder {
    ordered: bool,
    block_on_dead: bool,
}

/// Derived from the memos.
#[derive(Default)]
pub(crate) struct Policies {
    endpoints: BTreeMap<Arc<str>, AppEndpoints>,
    ordered_queues: BTreeMap<Arc<str>, KeyOrder>,
}

/// Returns the destination of an application's default overflow flow.
pub(crate) fn app_destination(app: &str) -> u64 {
    xxh3_64_with_seed(app.as_bytes(), 1)
}

pub(super) fn origin_destination(app: &str, url: &NormalizedUrl) -> u64 {
    prefix_hash(app, url.origin())
}

fn prefix_hash(app: &str, prefix: &str) -> u64 {
    xxh3_64_with_seed(prefix.as_bytes(), app_destination(app))
}

/// Returns every group that an application can have in a queue.
pub(super) fn queue_groups(
    queue: &Arc<str>,
    app: &Arc<str>,
    layout: u64,
) -> impl Iterator<Item = FlowGroup> {
    let kinds = (0..=PRIORITY_MAX).map(|priority| FlowGroupKind::Queue { priority });
    kinds
        .chain([FlowGroupKind::OrderedQueue])
        .map(move |kind| FlowGroup {
            destination: queue_destination(queue),
            layout,
            key: Arc::new(FlowGroupKey {
                queue: Some(queue.clone()),
                app: app.clone(),
                kind,
            }),
        })
}

/// Returns the lane of a queue's or an endpoint's tasks with `key`.
pub(super) fn key_lane(key: Option<&str>) -> u64 {
    key.map_or(0, |key| xxh3_64(key.as_bytes()))
}

impl Policies {
    pub fn endpoint(&self, app: &str, name: &str) -> Option<&Arc<ActiveEndpoint>> {
        self.endpoints.get(app)?.by_name.get(name)
    }

    /// Returns an application's endpoints, by name.
    pub fn endpoints_of(&self, app: &str) -> impl Iterator<Item = &Arc<ActiveEndpoint>> {
        let endpoints = self.endpoints.get(app).into_iter();
        endpoints.flat_map(|endpoints| endpoints.by_name.values())
    }

    /// Returns the applications that have endpoints.
    pub fn apps(&self) -> impl Iterator<Item = &Arc<str>> {
        self.endpoints.keys()
    }

    /// Returns the endpoint with the longest prefix of `url`.
    pub fn matching(&self, app: &str, url: &NormalizedUrl) -> Option<&Arc<ActiveEndpoint>> {
        let endpoints = self.endpoints.get(app)?;
        let names = url.prefixes().find_map(|url| endpoints.by_url.get(url))?;
        endpoints.by_name.get(names.first()?)
    }

    /// Returns the layout that the policies give a group, or `None` if its endpoint is gone. Two sets
    /// of policies give the same layout only if they route the same tasks to the group's flows.
    pub(super) fn layout(&self, key: &FlowGroupKey, destination: u64) -> Option<u64> {
        let below = |prefix: u64| self.endpoints.get(&key.app)?.below.get(&prefix).copied();
        match &key.kind {
            FlowGroupKind::Expiry | FlowGroupKind::Notification => Some(0),
            FlowGroupKind::Default => Some(below(destination).unwrap_or(0)),
            FlowGroupKind::Queue { .. } | FlowGroupKind::OrderedQueue => {
                Some(self.queue_layout(key.queue.as_deref()?))
            }
            FlowGroupKind::Endpoint { name, .. } => {
                let endpoint = self.endpoint(&key.app, name)?;
                let below = below(prefix_hash(&key.app, endpoint.prefix.as_str()))?;
                Some(xxh3_64_with_seed(&encode(&endpoint.layout()), below))
            }
        }
    }

    pub fn is_ordered_queue(&self, queue: &str) -> bool {
        self.ordered_queues.contains_key(queue)
    }

    pub(super) fn queue_layout(&self, queue: &str) -> u64 {
        let order = self.ordered_queues.get(queue);
        order.map_or(0, |order| 1 + u64::from(order.block_on_dead))
    }

    /// Returns the groups that an endpoint can have.
    pub(super) fn endpoint_groups(&self, app: &str, name: &str) -> impl Iterator<Item = FlowGroup> {
        let endpoint = self.endpoint(app, name).into_iter();
        endpoint.flat_map(move |endpoint| {
            [false, true].map(|ordered| {
                let kind = FlowGroupKind::Endpoint {
                    name: endpoint.name.clone(),
                    ordered,
                    limited: endpoint.policy.is_limited(),
                };
                self.delivery_group(app, kind, origin_destination(app, &endpoint.prefix))
            })
        })
    }

    fn delivery_group(&self, app: &str, kind: FlowGroupKind, destination: u64) -> FlowGroup {
        let key = FlowGroupKey {
            queue: None,
            app: app.into(),
            kind,
        };
        FlowGroup {
            destination,
            layout: self.layout(&key, destination).unwrap_or_default(),
            key: Arc::new(key),
        }
    }

    /// Returns the scopes whose layouts depend on an endpoint at one of `urls`.
    fn scopes_above(&self, app: &str, urls: &[NormalizedUrl]) -> BTreeSet<FlowScope> {
        let endpoints = self.endpoints.get(app);
        let prefixes = urls.iter().flat_map(NormalizedUrl::prefixes);
        let names = prefixes.filter_map(|prefix| endpoints?.by_url.get(prefix)?.first());
        let groups = names.flat_map(|name| self.endpoint_groups(app, name));
        let origins = urls.iter().map(|url| origin_destination(app, url));
        let defaults = (origins.chain([app_destination(app)]))
            .map(|destination| self.delivery_group(app, FlowGroupKind::Default, destination));
        groups.chain(defaults).map(FlowScope::Group).collect()
    }

    /// Takes note of a written or deleted memo.
    pub(super) fn update(&mut self, name: &str, memo: Option<&Memo>) -> PolicyChange {
        if let Some((app, name)) = Endpoint::parse_memo_name(name) {
            let parse = |memo: &Memo| {
                let policy = serde_json::from_str(&memo.text).ok()?;
                Some(ActiveEndpoint::new(name, memo.version, policy))
            };
            let new = memo.and_then(parse);
            let both = self
                .endpoint(app, name)
                .map(|old| &**old)
                .into_iter()
                .chain(&new);
            let urls = Vec::from_iter(both.map(|endpoint| endpoint.prefix.clone()));
            return PolicyChange {
                before: self.scopes_above(app, &urls),
                outdated: self.set_endpoint(app.into(), name.into(), new),
                after: self.scopes_above(app, &urls),
            };
        }
        let Some(queue) = name.strip_prefix(QUEUE_MEMO_PREFIX) else {
            return PolicyChange::default();
        };
        let scope =
            |policies: &Policies| FlowScope::Queue(queue.into(), policies.queue_layout(queue));
        let before = scope(self);
        let order = memo.and_then(|memo| serde_json::from_str::<QueueOrder>(&memo.text).ok());
        match order.map(|order| order.per_key).filter(|key| key.ordered) {
            Some(order) => self.ordered_queues.insert(queue.into(), order),
            None => self.ordered_queues.remove(queue),
        };
        let after = scope(self);
        PolicyChange {
            outdated: Vec::from_iter((before != after).then(|| OutdatedFlows::Queue(queue.into()))),
            before: [before].into(),
            after: [after].into(),
        }
    }

    fn set_endpoint(
        &mut self,
        app: Arc<str>,
        name: Arc<str>,
        new: Option<ActiveEndpoint>,
    ) -> Vec<OutdatedFlows> {
        let old = self.remove_endpoint(&app, &name);
        let mut outdated = Vec::new();
        if old.as_deref().map(ActiveEndpoint::layout) != new.as_ref().map(ActiveEndpoint::layout) {
            let of_endpoint = |name: &Arc<str>| OutdatedFlows::Endpoint {
                app: app.clone(),
                name: name.clone(),
            };
            outdated.push(of_endpoint(&name));
            let moved =
                |new: &&ActiveEndpoint| old.as_ref().is_none_or(|old| old.prefix != new.prefix);
            // The tasks under a new prefix come from the policy that has covered it until now.
            outdated.extend(new.as_ref().filter(moved).map(|new| {
                match self.matching(&app, &new.prefix) {
                    Some(parent) => of_endpoint(&parent.name),
                    None => OutdatedFlows::Default {
                        app: app.clone(),
                        destination: origin_destination(&app, &new.prefix),
                    },
                }
            }));
        }
        if let Some(new) = new {
            let endpoints = self.endpoints.entry(app.clone()).or_default();
            endpoints.count(&app, &new, true);
            let names = endpoints.by_url.entry(new.prefix.as_str().to_owned());
            names.or_default().insert(name.clone());
            endpoints.by_name.insert(name, Arc::new(new));
        }
        outdated
    }

    fn remove_endpoint(&mut self, app: &str, name: &str) -> Option<Arc<ActiveEndpoint>> {
        let endpoints = self.endpoints.get_mut(app)?;
        let old = endpoints.by_name.remove(name)?;
        endpoints.count(app, &old, false);
        if let Some(names) = endpoints.by_url.get_mut(old.prefix.as_str()) {
            names.remove(name);
            if names.is_empty() {
                endpoints.by_url.remove(old.prefix.as_str());
            }
        }
        if endpoints.by_name.is_empty() {
            self.endpoints.remove(app);
        }
        Some(old)
    }

    /// `fields` is `None` for a spec that cannot be decoded.
    pub(super) fn route(&self, app: &Arc<str>, fields: Option<&RoutingFields<'_>>) -> PolicyRoute {
        let mut route = PolicyRoute {
            group: FlowGroupKey {
                queue: None,
                app: app.clone(),
                kind: FlowGroupKind::Default,
            },
            lane: 0,
            id_hash: None,
            destination: 0,
            blocks_on_dead: false,
        };
        let Some(fields) = fields else { return route };
        if fields.notification.is_some() {
            route.group.kind = FlowGroupKind::Notification;
            route.lane = key_lane(fields.notification);
            return route;
        }
        // Tasks that wait for a node with some label must not fill the window of the others.
        let by_placement = |lane: u64| match &fields.placement {
            Some(Placement::Label { name, value }) => {
                xxh3_64_with_seed(value.as_bytes(), xxh3_64_with_seed(name.as_bytes(), lane))
            }
            _ => lane,
        };
        match fields.destination {
            RoutingDestination::Handler(name) => {
                route.lane = by_placement(xxh3_64(name.as_bytes()))
            }
            RoutingDestination::Queue {
                name,
                key,
                priority,
            } => {
                route.group.queue = Some(name.into());
                let order = key.and(self.ordered_queues.get(name));
                route.group.kind = match order {
                    Some(_) => FlowGroupKind::OrderedQueue,
                    None => FlowGroupKind::Queue { priority },
                };
                route.blocks_on_dead = order.is_some_and(|order| order.block_on_dead);
                route.lane = key_lane(key);
                route.destination = queue_destination(name);
            }
            RoutingDestination::Url(url) => {
                let url = NormalizedUrl::parse(url);
                route.lane = by_placement(url.path_class());
                route.id_hash = url.id_hash();
                route.destination = origin_destination(app, &url);
                if let Some(endpoint) = self.matching(app, &url) {
                    let per_key = endpoint.policy.per_key.as_ref();
                    let key = per_key.and_then(|per_key| fields.label(&per_key.label));
                    route.group.kind = FlowGroupKind::Endpoint {
                        name: endpoint.name.clone(),
                        ordered: key.and(per_key).is_some_and(|per_key| per_key.ordered),
                        limited: endpoint.policy.is_limited(),
                    };
                    if key.is_some() {
                        route.lane = key_lane(key);
                        route.id_hash = None;
                        route.blocks_on_dead = per_key.is_some_and(|key| key.block_on_dead);
                    }
                }
            }
        }
        route
    }
}
