//! Validates the options of a submit that may replace a task, and chooses its event.

use axum::http::HeaderMap;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::precondition::submit_condition;
use crate::api::types::problem::{Kind, Problem};
use crate::api::types::submission::{ReplacePolicy, Submission};
use crate::model::{
    Level, LogEvent, Replace, RequestId, Span, Spec, Submit, SubmitCondition, SubmitIf, Upsert,
    UpsertMode, encode,
};

/// A hash of a request's `Idempotency-Key` header. Keys can therefore have any length, and never
/// reach the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdempotencyKey {
    Absent,
    Empty,
    Hash(u64),
}

impl IdempotencyKey {
    pub fn from_headers(headers: &HeaderMap) -> IdempotencyKey {
        let values = headers.get_all("idempotency-key").iter();
        let values: Vec<&[u8]> = values.map(|value| value.as_bytes()).collect();
        IdempotencyKey::from_values(&values)
    }

    /// Hashes the values of the header, of which there is usually at most one.
    pub fn from_values(values: &[&[u8]]) -> IdempotencyKey {
        match values {
            [] => IdempotencyKey::Absent,
            [[]] => IdempotencyKey::Empty,
            _ => IdempotencyKey::Hash(xxh3_64(&encode(&values))),
        }
    }

    /// Derives the key of a line of a batch. Lines get different keys, because a batch may update
    /// one task several times.
    pub fn for_line(self, number: u64) -> IdempotencyKey {
        match self {
            IdempotencyKey::Hash(key) => IdempotencyKey::Hash(xxh3_64(&encode(&(key, number)))),
            other => other,
        }
    }

    /// Combines the key with the submit's content, so that a reused key cannot drop new work.
    fn request_id(self, submit: &Submit) -> Option<RequestId> {
        let IdempotencyKey::Hash(key) = self else {
            return None;
        };
        let digest = Spec::resolve_digest(&submit.digest, &submit.spec);
        let mut hasher = Xxh3::with_seed(key);
        // The second half covers the normalised content, which ignores field order and defaults.
        hasher.update(&digest[digest.len() / 2..]);
        Some(RequestId(hasher.digest()))
    }
}

/// The validated `replace`, `max_delay`, `Idempotency-Key` and `If-Match` of a submit.
#[derive(Clone, Copy, Debug)]
pub struct ReplaceOptions {
    policy: Option<ReplacePolicy>,
    max_delay: Option<Span>,
    key: IdempotencyKey,
    condition: Option<SubmitCondition>,
}

impl ReplaceOptions {
    pub fn new(
        submission: &Submission,
        key: IdempotencyKey,
        if_match: Option<&HeaderMap>,
    ) -> Result<ReplaceOptions, Problem> {
        let policy = submission.replace;
        let max_delay = submission.max_delay;
        let exceeds = |(delay, max): (Span, Span)| delay > max;
        let conflict = if policy.is_none() && if_match.is_some() {
            Some("the If-Match header requires `replace`; without that, a submit changes no task")
        } else if policy != Some(ReplacePolicy::Always) {
            max_delay.map(|_| "`max_delay` requires \"replace\": \"always\"")
        } else if submission.id.is_none() {
            Some("\"replace\": \"always\" requires the `id` of the task to replace")
        } else if submission.part_of.is_some() || submission.waits_for.is_some() {
            Some("\"replace\": \"always\" cannot be combined with `part_of` or `waits_for`")
        } else if submission.delay.zip(max_delay).is_some_and(exceeds) {
            Some("`max_delay` must not be shorter than `delay`")
        } else if key == IdempotencyKey::Empty {
            Some("the Idempotency-Key header is empty; send a unique value, or omit the header")
        } else {
            None
        };
        match conflict {
            Some(detail) => Err(Problem::invalid(detail)),
            None => Ok(ReplaceOptions {
                policy,
                max_delay,
                key,
                condition: if_match.map(submit_condition).transpose()?,
            }),
        }
    }

    /// Returns the feature level that the options need. Proposing the event below it would also
    /// fail the other events that are batched with it.
    pub fn level(&self) -> Option<Level> {
        self.policy.map(|policy| match policy {
            _ if self.condition.is_some() => Level::WORK_ITEMS,
            ReplacePolicy::Final => Level::DEFAULTS,
            ReplacePolicy::Always => Level::FLOWS,
        })
    }

    /// Wraps a submit in the event for these options. `has_upserts` is whether the cluster supports
    /// [`Upsert`]. Until it does, `final` disregards the idempotency key, as earlier releases do.
    pub fn event(self, submit: Submit, has_upserts: impl FnOnce() -> bool) -> LogEvent {
        let Some(policy) = self.policy else {
            return submit.into();
        };
        let request = self.key.request_id(&submit);
        let max_delay = self.max_delay;
        let mode = match policy {
            ReplacePolicy::Always => UpsertMode::Always { max_delay },
            ReplacePolicy::Final if self.condition.is_some() => UpsertMode::Final,
            ReplacePolicy::Final if request.is_some() && has_upserts() => UpsertMode::Final,
            ReplacePolicy::Final => return Replace { submit }.into(),
        };
        match self.condition {
            None => Upsert {
                submit,
                mode,
                request,
            }
            .into(),
            Some(condition) => SubmitIf {
                submit,
                replace: Some(mode),
                request,
                condition,
            }
            .into(),
        }
    }
}

/// Gives a conflict a more precise message if the submit asked to replace the existing task.
pub fn explain_conflict(mut problem: Problem, policy: Option<ReplacePolicy>) -> Problem {
    let detail = match policy.filter(|_| problem.kind == Kind::Content) {
        None => return problem,
        Some(ReplacePolicy::Final) => {
            "the task with this id has not finished, so it cannot be replaced; update or cancel \
             it, or use another id"
        }
        Some(ReplacePolicy::Always) => {
            "the task with this id is a group, a member of a group or a run of a schedule, so it \
             cannot be replaced until it has finished; update or cancel it, or use another id"
        }
    };
    problem.detail = detail.into();
    problem
}
