//! Identifies a flow, the scopes that it belongs to, and their gates.

use std::ops::RangeInclusive;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::App;
use crate::bugs::{self, Bug};
use crate::model::{Endpoint, looks_like_id};
use crate::state::ActiveEndpoint;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlowHash(u64);

/// A hash of what a scope's tasks share. Hashes keep strings out of the work per delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScopeId(pub(super) u64);

/// A flow's scopes are its key if it has one, its path class, its application or endpoint on that
/// origin, and the origin.
pub(super) const SCOPES_MAX: usize = 4;

/// Which of its task's attempts this is. Each kind has a flow of its own, so that held retries never
/// stand in front of first attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AttemptKind {
    First,
    /// The first attempt of a task that allows no other.
    Only,
    Retry,
    LastRetry,
}

impl AttemptKind {
    pub fn is_retry(self) -> bool {
        matches!(self, AttemptKind::Retry | AttemptKind::LastRetry)
    }
}

/// How long a delivery is expected to hold its slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tenure {
    Brief,
    Quick,
    Slow,
    #[default]
    Long,
    /// It will probably hang.
    Suspect,
}

/// A condition that flows wait in line for. It is the same for all flows in the line, so none waits
/// behind another for a reason that does not apply to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GateKind {
    /// The rate and concurrency that the user has set for an endpoint or its keys.
    Configured,
    Breaker(AttemptKind),
    Throttle,
    /// The few milliseconds between requests that might otherwise flood a full queue.
    Flood,
    /// `callbacks.per_target`.
    Slots,
    /// The part of the slots that attempts may hold if they will probably hang.
    SuspectSlots,
    /// The scope's fair share of the slots.
    Share,
    /// The share of its other deliveries, while long jobs have most of its slots.
    QuickerShare,
    /// The part of the slots that deliveries with at least this tenure may hold together.
    Reserve(Tenure),
    /// The same for a slow scope that holds no slot yet.
    FirstSlot,
    /// The connections that a busy origin has accepted.
    Connections,
    ListenQueue,
    /// The results of a path's first requests to a full receiver.
    Trials,
    /// A place in a full receiver that a busy path hands over.
    Place,
    /// A turn under the receiver's rate limit that a busy path hands over.
    Turn,
    /// The moment in which a busy path leaves such a place to another.
    Handover,
    /// The places that other paths are using in a full receiver.
    Guests,
    /// The part of an endpoint's concurrency that it does not leave to other nodes.
    Room,
    /// The origin's share of `callbacks.max_bytes`.
    Bytes,
    /// The origin's share of `callbacks.total`.
    Permits,
}

impl GateKind {
    /// Returns whether flows wait there for something that a busy path hands over.
    pub fn awaits_handover(self) -> bool {
        matches!(self, GateKind::Trials | GateKind::Place | GateKind::Turn)
    }

    /// Returns whether the gate applies to a flow only as long as it has a certain tenure.
    pub fn depends_on_tenure(self) -> bool {
        matches!(
            self,
            GateKind::Share | GateKind::QuickerShare | GateKind::Reserve(_) | GateKind::FirstSlot
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GateId {
    pub scope: ScopeId,
    pub kind: GateKind,
    /// The members of a held scope that have not failed have a line of their own, which goes first.
    pub is_main_line: bool,
}

impl GateId {
    pub fn is_throttle_of(self, scope: ScopeId) -> bool {
        self.kind == GateKind::Throttle && self.scope == scope
    }
}

impl ScopeId {
    pub(super) fn gate(self, kind: GateKind) -> GateId {
        GateId {
            scope: self,
            kind,
            is_main_line: true,
        }
    }

    pub(super) fn gates(self) -> RangeInclusive<GateId> {
        self.gate(GateKind::Configured)..=self.gate(GateKind::Permits)
    }
}

/// The properties shared by a flow's attempts.
#[derive(Clone, Debug, PartialEq)]
pub struct FlowKey {
    pub app: App,
    /// `scheme://host:port` in lower case, or `handler:name`.
    pub target: Arc<str>,
    /// One URL of the path class, without its query, for messages.
    pub example_url: Option<Arc<str>>,
    pub endpoint: Option<Arc<ActiveEndpoint>>,
    /// The value of the endpoint's `per_key` label.
    pub key: Option<Arc<str>>,
    pub(super) kind: AttemptKind,
    pub(super) hash: FlowHash,
    scopes: [ScopeId; SCOPES_MAX],
    /// The scopes of the configured limits, which span paths. Only for an endpoint with limits.
    pub(super) limited_endpoint: Option<ScopeId>,
    pub(super) limited_key: Option<ScopeId>,
}

impl FlowKey {
    /// `endpoint` is the task's endpoint, with the value of its `per_key` label.
    pub fn new(
        app: App,
        (target, path_class): (Arc<str>, u64),
        endpoint: Option<(Arc<ActiveEndpoint>, Option<&str>)>,
        kind: AttemptKind,
    ) -> FlowKey {
        let hash = |text: &str, seed: u64| xxh3_64_with_seed(text.as_bytes(), seed);
        let mix = |number: u64, seed: u64| xxh3_64_with_seed(&number.to_le_bytes(), seed);
        let (endpoint, key) = endpoint.unzip();
        let key = key.flatten();
        let policy = endpoint.as_ref().map(|endpoint| &endpoint.policy);

        let of_app = hash(&app, 1);
        let of_endpoint = endpoint.as_ref().map(|active| hash(&active.name, of_app));
        let of_key = key.zip(of_endpoint).map(|(key, seed)| hash(key, seed));
        let is_limited = policy.is_some_and(Endpoint::is_limited);

        // An endpoint that gains or loses limits draws on other slots, and so becomes a new scope.
        let has_own_limits = policy.is_some_and(Endpoint::has_limits);
        let origin = hash(&target, 0);
        let sender = mix(
            of_endpoint.unwrap_or(of_app),
            origin ^ u64::from(has_own_limits),
        );
        let path = mix(path_class, sender);
        let narrowest = mix(of_key.unwrap_or(0), path);
        let version = endpoint.as_ref().map_or(0, |endpoint| endpoint.version);

        FlowKey {
            app,
            target,
            example_url: None,
            endpoint,
            key: key.map(Arc::from),
            kind,
            hash: FlowHash(mix(kind as u64, mix(version, narrowest))),
            scopes: [narrowest, path, sender, origin].map(ScopeId),
            limited_endpoint: of_endpoint.filter(|_| is_limited).map(ScopeId),
            limited_key: of_key.filter(|_| is_limited).map(ScopeId),
        }
    }

    /// Unlike `==`, ignores the example URL.
    pub fn is_same_flow(&self, other: &FlowKey) -> bool {
        self.hash == other.hash
    }

    /// Returns the flow's scopes, the narrowest first.
    pub(super) fn scopes(&self) -> &[ScopeId] {
        let has_key = self.key.is_some() && !bugs::on(Bug::KeysShareController);
        &self.scopes[usize::from(!has_key)..]
    }

    pub fn path(&self) -> ScopeId {
        self.scopes[1]
    }

    /// Returns the scope of the flow's endpoint, or else of its application on the origin.
    pub(super) fn sender(&self) -> ScopeId {
        self.scopes[2]
    }

    pub(super) fn origin(&self) -> ScopeId {
        self.scopes[3]
    }

    /// Returns a URL of the path class for messages, without the segments that could be ids or tokens.
    pub fn display_url(&self) -> String {
        const TOKEN_CHARS_MIN: usize = 20;
        let path = self
            .example_url
            .as_deref()
            .and_then(|url| url.strip_prefix(&*self.target));
        let segments = path.unwrap_or_default().split('/').map(|segment| {
            let is_word = segment
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'-' | b'_'));
            // An id would point at one tenant, who may not be the one that fails.
            if is_word || (!looks_like_id(segment) && segment.len() < TOKEN_CHARS_MIN) {
                segment
            } else {
                "*"
            }
        });
        format!("{}{}", self.target, Vec::from_iter(segments).join("/"))
    }

    pub fn kind(&self) -> AttemptKind {
        self.kind
    }

    /// Returns whether the flow's tasks run one at a time, so that at most one of them is on this node.
    pub(super) fn is_ordered(&self) -> bool {
        let per_key = self.policy().and_then(|policy| policy.per_key.as_ref());
        self.key.is_some() && per_key.is_some_and(|limits| limits.ordered)
    }

    pub fn policy(&self) -> Option<&Endpoint> {
        self.endpoint.as_ref().map(|endpoint| &endpoint.policy)
    }
}
