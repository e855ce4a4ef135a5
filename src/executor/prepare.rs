//! Prepares due attempts for delivery: reads each one from the replicated state, decodes its task's
//! definition, and works out which delivery queue it joins, which node may execute it, and by when
//! it must start.

use std::sync::Arc;
use std::time::Duration;

use super::AttemptId;
use super::context::ExecutorContext;
use super::flow::{AttemptKind, AttemptRef, FlowKey};
use super::metrics::AttemptResult;
use super::prepared_attempt::PreparedAttempt;
use crate::model::limits::ATTEMPTS_DEFAULT;
use crate::model::{
    CodecError, NOTIFICATION_HEADER, NormalizedUrl, Placement, Retry, Spec, Target, Task, Time,
    notification_sender,
};
use crate::state::{ActiveEndpoint, Dispatch};

/// Minimum and maximum delay before looking again for a node, when none can currently execute an
/// attempt. Within these bounds, the delay is half of how overdue the attempt is, so new attempts
/// are retried quickly and a large, old backlog costs little.
pub(super) const PLACEMENT_RETRY_DELAY: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(15));

/// An attempt to look up, with the key of its flow if that is already known.
pub(super) type LookupRequest = (Option<Arc<FlowKey>>, AttemptRef);

/// An attempt that can start, or the request for one that has ended, been superseded or must be
/// recalled. The caller must then release any concurrency permit that it holds.
pub(super) type Lookup = Result<Box<PreparedAttempt>, Box<LookupRequest>>;

/// The attempts of a backlog mostly belong to one flow, and then share its key.
#[derive(Default)]
pub(super) struct SharedKeys {
    latest: Option<Arc<FlowKey>>,
}

impl SharedKeys {
    pub fn share(&mut self, key: FlowKey) -> Arc<FlowKey> {
        match &self.latest {
            Some(shared) if shared.is_interchangeable(&key) => shared.clone(),
            _ => self.latest.insert(Arc::new(key)).clone(),
        }
    }
}

impl ExecutorContext {
    /// Reads the attempts from the replicated state and decodes their task definitions.
    pub fn prepare(&self, requests: Vec<LookupRequest>) -> Vec<Lookup> {
        let ids: Vec<AttemptId> = requests.iter().map(|(_, reference)| reference.id).collect();
        let found = (self.source.dispatch)(&ids);
        let mut found = found.into_iter();
        let mut shared_keys = SharedKeys::default();

        requests
            .into_iter()
            .map(|(key, reference)| {
                let Some(dispatch) = found.next().flatten().filter(|found| !found.outdated) else {
                    self.metrics.count(AttemptResult::Stale);
                    return Err(Box::new((key, reference)));
                };
                let mut spec = Spec::decode(&dispatch.spec);
                let key =
                    key.unwrap_or_else(|| shared_keys.share(flow_of_attempt(&dispatch, &spec)));

                // Decoded labels take more memory than the rest of a small task, and only the key needs them.
                if let Ok(spec) = &mut spec {
                    spec.labels.clear();
                }

                let expires_at = spec.as_ref().ok().and_then(|spec| spec.expires_at);
                let reference = AttemptRef {
                    bytes: dispatch.spec.len(),
                    deadline: start_deadline(&dispatch, &spec),
                    expires_at: expires_at.filter(|_| dispatch.may_expire),
                    ..reference
                };
                Ok(Box::new(PreparedAttempt {
                    key,
                    reference,
                    dispatch,
                    spec,
                }))
            })
            .collect()
    }

    /// Returns the task's placement rule (which node executes it), or this node's default rule.
    pub fn placement<'a>(&'a self, prepared: &'a PreparedAttempt) -> &'a Placement {
        let own = prepared
            .spec
            .as_ref()
            .ok()
            .and_then(|spec| spec.placement.as_ref());
        own.unwrap_or(&self.settings.placement)
    }

    /// Returns whether this node has the attempt's handler, or the attempt needs none.
    pub fn can_execute(&self, prepared: &PreparedAttempt) -> bool {
        let handlers = &self.settings.handlers;
        prepared
            .handler()
            .is_none_or(|name| handlers.contains(name))
    }

    /// Returns whether the attempt's deadline has passed.
    pub fn is_past_deadline(&self, reference: AttemptRef) -> bool {
        let now = self.clock.wall();
        reference.deadline.is_some_and(|until| until <= now)
    }

    /// Returns when to retry placing an attempt that no node can currently execute. The delay grows
    /// with the attempt's lateness, but never extends past its deadline.
    pub fn placement_retry_at(&self, reference: AttemptRef) -> Time {
        let now = self.clock.wall();
        let late = now.since(reference.at).std() / 2;
        let retry_at = now.plus(
            late.clamp(PLACEMENT_RETRY_DELAY.0, PLACEMENT_RETRY_DELAY.1)
                .into(),
        );
        let until = reference.deadline.filter(|until| *until > now);
        until.map_or(retry_at, |until| retry_at.min(until))
    }
}

/// Returns the deadline for starting the attempt: the earlier of `expires_at` and `due + max_age`.
fn start_deadline(dispatch: &Dispatch, spec: &Result<Spec, CodecError>) -> Option<Time> {
    let spec = spec.as_ref().ok()?;
    let expires = spec.expires_at.filter(|_| dispatch.may_expire);
    let age = spec.retry.as_ref().and_then(|retry| retry.max_age);
    expires
        .into_iter()
        .chain(age.map(|age| dispatch.due.plus(age)))
        .min()
}

/// Returns the flow that an attempt joins if its URL is apart from its path class, or has no id.
pub(super) fn flow_of_attempt(dispatch: &Dispatch, spec: &Result<Spec, CodecError>) -> FlowKey {
    let spec = spec.as_ref().ok();
    let kind = attempt_kind(spec, dispatch.tries, dispatch.failures > 0);
    flow_key(&dispatch.key.app, dispatch.endpoint.clone(), spec, kind)
}

/// Returns the same for a task's current or next attempt.
pub(super) fn flow_of_task(task: &Task, endpoint: Option<Arc<ActiveEndpoint>>) -> FlowKey {
    let spec = Spec::decode(&task.spec).ok();
    let kind = attempt_kind(spec.as_ref(), task.tries, task.error.is_some());
    flow_key(&task.key.app, endpoint, spec.as_ref(), kind)
}

fn attempt_kind(spec: Option<&Spec>, tries: u32, has_failed: bool) -> AttemptKind {
    let retry = spec.and_then(|spec| spec.retry.as_ref());
    let is_last = tries.saturating_add(1) >= retry.map_or(ATTEMPTS_DEFAULT, Retry::attempts);
    match (has_failed, is_last) {
        (false, false) => AttemptKind::First,
        (false, true) => AttemptKind::Only,
        (true, false) => AttemptKind::Retry,
        (true, true) => AttemptKind::LastRetry,
    }
}

fn flow_key(
    app: &Arc<str>,
    endpoint: Option<Arc<ActiveEndpoint>>,
    spec: Option<&Spec>,
    kind: AttemptKind,
) -> FlowKey {
    let mut example_url = None;
    let mut url = None;
    let target = match spec.map(|spec| &spec.target) {
        Some(Target::Http(http)) => {
            let url = url.insert(NormalizedUrl::parse(&http.url));
            example_url = Some(url.as_str().into());
            (url.origin().into(), url.path_class())
        }
        target => (target.and_then(target_of).unwrap_or_default().into(), 0),
    };
    let endpoint = endpoint.map(|endpoint| {
        let per_key = endpoint.policy.per_key.as_ref();
        let key = spec
            .zip(per_key)
            .and_then(|(spec, key)| spec.labels.get(&key.label));
        (endpoint, key.map(String::as_str))
    });
    let sender = match spec.map(|spec| &spec.target) {
        Some(Target::Http(http)) if http.headers.contains_key(NOTIFICATION_HEADER) => {
            // The path of a chat's webhook is its secret.
            example_url = None;
            notification_sender(app)
        }
        _ => app.clone(),
    };

    let mut key = FlowKey::new(sender, target, endpoint, kind);
    key.example_url = example_url;
    let Some(url) = url else {
        return key;
    };
    match url.id_hash() {
        Some(id_hash) => key.for_url(id_hash),
        None => key.with_named_url(url.as_str()),
    }
}

/// Returns the key that identifies a target: `scheme://host:port`, `handler:bean.method` or
/// `queue:name`.
pub fn target_of(target: &Target) -> Option<String> {
    Some(match target {
        Target::Http(http) => NormalizedUrl::parse(&http.url).origin().to_owned(),
        Target::Handler(handled) => format!("handler:{}", handled.name()),
        Target::Queue(work) => format!("queue:{}", work.queue),
    })
}
