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

/// A flow's scopes are its key if it has one, its path, its application or endpoint on that origin, and
/// the origin. Its *path* is a path class, or a URL that has been set apart from one (`tenants/`).
pub(super) const SCOPES_MAX: usize = 4;

/// A path segment of this length may be a secret.
const TOKEN_CHARS_MIN: usize = 20;
/// A message about one URL shows the last quarter of an id that is not a plain number, up to this length.
const SHOWN_CHARS_MAX: usize = 4;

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
    pub(super) const ALL: [AttemptKind; 4] = [
        AttemptKind::First,
        AttemptKind::Only,
        AttemptKind::Retry,
        AttemptKind::LastRetry,
    ];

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
    /// The concurrency at which a backlog keeps other paths from waiting in their receiver.
    Wait,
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
    class: ScopeId,
    /// The scope that a URL without an id gets if it shares its class with another.
    pub(super) named_url: Option<ScopeId>,
    /// The scopes of the configured limits, which span paths. Only for an endpoint with limits.
    pub(super) limited_endpoint: Option<ScopeId>,
    pub(super) limited_key: Option<ScopeId>,
}

fn mix(number: u64, seed: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), seed)
}

impl FlowHash {
    fn new(narrowest: u64, endpoint: Option<&ActiveEndpoint>, kind: AttemptKind) -> FlowHash {
        let version = endpoint.map_or(0, |endpoint| endpoint.version);
        FlowHash(mix(kind as u64, mix(version, narrowest)))
    }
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

        FlowKey {
            app,
            target,
            example_url: None,
            hash: FlowHash::new(narrowest, endpoint.as_deref(), kind),
            endpoint,
            key: key.map(Arc::from),
            kind,
            class: ScopeId(path),
            named_url: None,
            scopes: [narrowest, path, sender, origin].map(ScopeId),
            limited_endpoint: of_endpoint.filter(|_| is_limited).map(ScopeId),
            limited_key: of_key.filter(|_| is_limited).map(ScopeId),
        }
    }

    /// Narrows the flow to the URL with this [`id_hash`](crate::model::NormalizedUrl::id_hash), unless an
    /// endpoint's key tells its tasks apart.
    pub fn for_url(self, id_hash: u64) -> FlowKey {
        if self.key.is_some() {
            return self;
        }

        let url = mix(id_hash, self.class.0);
        self.with_path(url)
    }

    /// Records which URL without an id the flow is for. Names are hashed to few values, so it may not be the only one of its
    /// path class.
    pub fn with_named_url(mut self, url: &str) -> FlowKey {
        if self.key.is_none() {
            self.named_url = Some(ScopeId(xxh3_64_with_seed(url.as_bytes(), self.class.0)));
        }
        self
    }

    /// Moves the flow to another path class.
    pub(super) fn with_class(mut self, class: ScopeId) -> FlowKey {
        self.class = class;
        self.with_path(class.0)
    }

    /// The inverse of [`FlowKey::for_url`].
    pub(super) fn for_class(&self) -> FlowKey {
        self.clone().with_path(self.class.0)
    }

    /// Returns the flow of the same tasks for another kind of attempt.
    pub(super) fn with_kind(&self, kind: AttemptKind) -> FlowKey {
        FlowKey {
            kind,
            hash: FlowHash::new(self.scopes[0].0, self.endpoint.as_deref(), kind),
            ..self.clone()
        }
    }

    pub(super) fn with_path(mut self, path: u64) -> FlowKey {
        self.named_url = None;

        let narrowest = mix(0, path);
        self.scopes[..2].copy_from_slice(&[narrowest, path].map(ScopeId));
        self.hash = FlowHash::new(narrowest, self.endpoint.as_deref(), self.kind);
        self
    }

    /// Unlike `==`, ignores the example URL.
    pub fn is_same_flow(&self, other: &FlowKey) -> bool {
        self.hash == other.hash
    }

    /// Returns whether either key can stand in for the other.
    pub fn is_interchangeable(&self, other: &FlowKey) -> bool {
        self.is_same_flow(other) && self.named_url == other.named_url
    }

    /// Returns the flow's scopes, the narrowest first.
    pub(super) fn scopes(&self) -> &[ScopeId] {
        let has_key = self.key.is_some() && !bugs::on(Bug::KeysShareController);
        &self.scopes[usize::from(!has_key)..]
    }

    pub(super) fn path(&self) -> ScopeId {
        self.scopes[1]
    }

    pub fn class(&self) -> ScopeId {
        self.class
    }

    /// Returns the flow's path if that is a single URL.
    pub fn own_url(&self) -> Option<ScopeId> {
        (self.path() != self.class).then_some(self.path())
    }

    /// Returns the scope of the flow's endpoint, or else of its application on the origin.
    pub(super) fn sender(&self) -> ScopeId {
        self.scopes[2]
    }

    pub(super) fn origin(&self) -> ScopeId {
        self.scopes[3]
    }

    /// Returns the flow's path for messages.
    pub fn display_url(&self) -> String {
        let path = self
            .example_url
            .as_deref()
            .and_then(|url| url.strip_prefix(&*self.target));
        let segments = path.unwrap_or_default().split('/');
        let shown = Vec::from_iter(segments.map(|segment| self.display_segment(segment)));
        format!("{}{}", self.target, shown.join("/"))
    }

    /// Hides what could be an id, a token or an address. In a class, an id would point at a tenant who may
    /// not be the one that fails. A single URL shows enough of it to find the tenant.
    fn display_segment(&self, segment: &str) -> String {
        let is_word = segment
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'-' | b'_'));
        let is_short = segment.len() < TOKEN_CHARS_MIN;
        if is_word || (is_short && !looks_like_id(segment)) {
            return segment.to_owned();
        }

        if self.own_url().is_none() || segment.contains('@') {
            "*".to_owned()
        } else if is_short && segment.bytes().all(|byte| byte.is_ascii_digit()) {
            segment.to_owned()
        } else {
            let shown = SHOWN_CHARS_MAX.min(segment.len() / 4);
            let end = segment.get(segment.len() - shown..);
            format!("*{}", end.unwrap_or_default())
        }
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
