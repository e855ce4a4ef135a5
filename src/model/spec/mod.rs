//! The task specification: target, retry policy, timeouts and labels.
//!
//! A [`Spec`] records which fields were set, so that a repeated submit can be compared with the
//! original. Its methods supply the defaults.

mod deferred_digest;
mod digest;
pub(crate) mod http;
pub(crate) mod invoke;
pub(crate) mod mistake;
pub(crate) mod next;
pub(crate) mod normalized_url;
pub(crate) mod placement;
pub(crate) mod redaction;
pub(crate) mod retry;
pub(crate) mod routing;
pub(crate) mod run_of;
mod run_target;
pub(crate) mod target;
pub(crate) mod timeout;
pub(crate) mod trace;
pub(crate) mod url;
pub(crate) mod work;

use bincode::{Decode, Encode};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::primitives::codec::{self, CodecError};
use crate::model::primitives::ids::Digest;
use crate::model::primitives::limits::{
    ACCEPT_TIMEOUT_DEFAULT, LABEL_BYTES_MAX, LABELS_MAX, TEMPLATES_MAX,
};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;
use next::{FLAG_HAS_DEPENDENTS, FLAG_IS_GROUP, Next};
use placement::Placement;
use retry::Retry;
use target::Target;
use work::FLAG_QUEUE_TARGET;

/// A task's due time, as requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum When {
    /// Immediately. The default.
    Now,
    /// At an absolute time.
    At(Time),
    /// After a delay, measured from when the leader accepts the submit.
    After(Span),
}

impl When {
    /// Returns the due time for a submit that the leader accepts at `now`.
    pub fn resolve(self, now: Time) -> Time {
        match self {
            When::Now => now.min(Time::MAX),
            When::At(time) => time.min(Time::MAX),
            When::After(span) => now.plus(span),
        }
    }
}

/// Initial buffer capacity for encoding a spec. Most specs are smaller.
const TYPICAL_ENCODED_BYTES: usize = 512;

/// Everything that defines a task except its key and due time.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Spec {
    /// Must be encoded first, so that [`Spec::labels_of`] can read the labels without decoding the
    /// other fields.
    pub labels: BTreeMap<String, String>,
    pub target: Target,
    pub retry: Option<Retry>,
    pub accept_timeout: Option<Span>,
    /// If no attempt has started by this time, the task expires and is dead-lettered.
    pub expires_at: Option<Time>,
    /// Which node executes the task's attempts. Defaults to the policy configured on the node that
    /// owns the task's shard.
    pub placement: Option<Placement>,
    /// Follow-up tasks and group membership. Must be encoded last, because
    /// [`Spec::concerns_others`] reads its flags from the spec's last byte.
    pub next: Next,
}

/// A validation error in a spec.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{field}`: {reason}")]
pub struct SpecError {
    /// The JSON path of the field.
    pub field: String,
    pub reason: String,
}

impl SpecError {
    pub fn new(field: &str, reason: impl Into<String>) -> SpecError {
        SpecError {
            field: field.into(),
            reason: reason.into(),
        }
    }
}

impl Spec {
    /// Returns the retry policy, or the default policy if none is set.
    pub fn retry(&self) -> Retry {
        self.retry.clone().unwrap_or_default()
    }

    pub fn accept_timeout(&self) -> Span {
        self.accept_timeout.unwrap_or(ACCEPT_TIMEOUT_DEFAULT)
    }

    /// Returns the timeout of one attempt.
    pub fn timeout(&self) -> Span {
        self.target.timeout()
    }

    /// Encodes the spec in the form that is stored, replicated and hashed.
    pub fn encode(&self) -> Arc<[u8]> {
        self.encode_to_vec().into()
    }

    fn encode_to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(TYPICAL_ENCODED_BYTES);
        codec::encode_into(self, &mut bytes);
        if let (Target::Queue(_), Some(last)) = (&self.target, bytes.last_mut()) {
            *last |= FLAG_QUEUE_TARGET;
        }
        bytes
    }

    /// Decodes the output of [`Spec::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Spec, CodecError> {
        codec::decode(bytes).map(|mut spec: Spec| {
            spec.next.clear_flags(FLAG_QUEUE_TARGET);
            spec
        })
    }

    /// Returns the labels of an encoded spec without decoding the rest. Returns no labels if the
    /// bytes are invalid.
    pub fn labels_of(encoded: &[u8]) -> Vec<(&str, &str)> {
        // Fast path: the encoding starts with the label count, which is usually zero.
        if encoded.starts_with(&[0; 8]) {
            return Vec::new();
        }
        codec::decode_prefix_borrowed(encoded).unwrap_or_default()
    }

    /// Returns whether an encoded spec has follow-up tasks or belongs to a task group. Reads only
    /// the flags in the last byte.
    pub fn concerns_others(encoded: &[u8]) -> bool {
        encoded
            .last()
            .is_some_and(|bits| bits & FLAG_HAS_DEPENDENTS != 0)
    }

    /// Returns whether an encoded spec is a group that waits for other tasks.
    pub fn waits(encoded: &[u8]) -> bool {
        encoded.last().is_some_and(|bits| bits & FLAG_IS_GROUP != 0)
    }

    /// Calls `look` on the target of this task and of each follow-up task, recursively.
    ///
    /// # Errors
    /// Returns the first error from `look`.
    pub fn each_target<E>(&self, look: &mut dyn FnMut(&Target) -> Result<(), E>) -> Result<(), E> {
        look(&self.target)?;
        let Next {
            on_success,
            on_failure,
            ..
        } = &self.next;
        for template in [on_success, on_failure].into_iter().flatten() {
            if let Ok(spec) = Spec::decode(&template.spec) {
                spec.each_target(look)?;
            }
        }
        Ok(())
    }

    #[cfg(test)]
    pub fn count_targets(&self) -> usize {
        let mut count = 0;
        let _ = self.each_target::<()>(&mut |_| {
            count += 1;
            Ok(())
        });
        count
    }

    /// Hashes an encoded spec and its due time. Submits with equal digests are duplicates.
    pub fn digest(encoded: &[u8], when: When) -> Digest {
        digest(encoded.to_vec(), when)
    }

    /// Encodes this spec and returns its digest.
    pub(crate) fn encode_and_digest(&self, when: When) -> Digest {
        digest(self.encode_to_vec(), when)
    }

    /// Validates the spec against all limits, so that later code need not.
    pub fn check(&self) -> Result<(), SpecError> {
        self.check_and_parse_url().map(drop)
    }

    /// Like [`Spec::check`], but returns the parsed URL of the task's target, if it has one.
    pub(crate) fn check_and_parse_url(&self) -> Result<Option<::http::Uri>, SpecError> {
        let mut remaining = TEMPLATES_MAX;
        self.check_with_budget(&mut remaining)
    }

    /// Validates the spec and its follow-up tasks. `remaining` is the number of follow-up tasks
    /// still allowed, and is reduced by each one found.
    pub(crate) fn check_with_budget(
        &self,
        remaining: &mut usize,
    ) -> Result<Option<::http::Uri>, SpecError> {
        self.next.check(remaining)?;
        let url = self.target.check()?;
        if let Some(retry) = &self.retry {
            retry.check()?;
        }
        if self.labels.len() > LABELS_MAX {
            return Err(SpecError::new(
                "labels",
                format!("at most {LABELS_MAX} are allowed"),
            ));
        }
        for (key, value) in &self.labels {
            check_label(key, value).map_err(|reason| SpecError::new("labels", reason))?;
        }
        Ok(url)
    }
}

fn digest(mut encoded: Vec<u8>, when: When) -> Digest {
    codec::encode_into(&when, &mut encoded);
    let mut digest = Digest::default();
    digest.copy_from_slice(&blake3::hash(&encoded).as_bytes()[..16]);
    digest
}

/// Validates a label: the key must not be empty, and both parts are limited in length. Any
/// characters are allowed, and labels are compared byte for byte.
pub fn check_label(key: &str, value: &str) -> Result<(), String> {
    let too_long = |subject: String, text: &str| {
        let length = text.len();
        Err(format!(
            "{subject} has {length} bytes, at most {LABEL_BYTES_MAX} are allowed"
        ))
    };
    match (key, value) {
        ("", _) => Err("a label key must not be empty".into()),
        _ if key.len() > LABEL_BYTES_MAX => too_long("a key".into(), key),
        _ if value.len() > LABEL_BYTES_MAX => too_long(format!("the value of {key:?}"), value),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Http;

    fn spec(url: &str) -> Spec {
        Spec {
            target: Target::Http(Http {
                url: url.into(),
                ..Http::default()
            }),
            retry: None,
            accept_timeout: None,
            expires_at: None,
            labels: BTreeMap::new(),
            placement: None,
            next: Default::default(),
        }
    }

    #[test]
    fn digest_depends_on_content_and_due_time() {
        let a = spec("http://a/").encode();
        let b = spec("http://b/").encode();
        let now = Spec::digest(&a, When::Now);
        assert_eq!(now, Spec::digest(&a, When::Now));
        assert_ne!(now, Spec::digest(&b, When::Now));
        assert_ne!(now, Spec::digest(&a, When::After(Span(0))));
        assert_ne!(
            Spec::digest(&a, When::After(Span(5))),
            Spec::digest(&a, When::At(Time(5)))
        );
    }

    #[test]
    fn reads_labels_without_decoding_spec() {
        let mut spec = spec("http://a/");
        assert_eq!(Spec::labels_of(&spec.encode()), []);
        for labels in [
            vec![("a", "")],
            vec![("\0\0\0\0\0\0\0\0", "\0")],
            vec![("", "x"), ("order", "17"), ("ä", "ö")],
        ] {
            let owned = labels.iter().map(|(n, v)| (n.to_string(), v.to_string()));
            spec.labels = owned.collect();
            assert_eq!(Spec::labels_of(&spec.encode()), labels);
        }
        let encoded = spec.encode();
        for len in 0..8 {
            assert_eq!(Spec::labels_of(&encoded[..len]), []);
        }
        assert_eq!(Spec::labels_of(&[255; 64]), []);
    }
}
