//! Content digests and normalisation, which make submits idempotent.
//!
//! ```text
//! content digest:   8-byte hash of the spec as submitted │ 8-byte hash of its normal form
//! ```
//!
//! Two submits have the same content if either half matches. A spec that is already in normal form
//! is hashed only once.
//!
//! The first half is a prefix of [`Spec::digest`]. A task stored before normal forms were
//! introduced therefore still matches a duplicate submit, even if the task has been updated since.
//! The state machine compares normal forms, so their definition may only change with a new feature
//! level. Most submits put off computing the digest until it is needed (`deferred_digest.rs`).

use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::http::Body;
use super::retry::{Backoff, Retry};
use super::target::Target;
use super::{Spec, When};
use crate::model::primitives::ids::Digest;
use crate::model::primitives::limits::{
    ACCEPT_TIMEOUT_DEFAULT, ATTEMPTS_DEFAULT, ATTEMPTS_NEW, JITTER_DEFAULT_MILLI, TIMEOUT_DEFAULT,
    WORK_TIMEOUT_DEFAULT,
};
use crate::model::primitives::span::Span;
use crate::model::task::Task;

/// A task's content digest consists of two hashes: of the spec as submitted, and of its normalised
/// form. This is the length of each, in bytes. Two different contents have the same hash with
/// probability 2^-64.
const HALF_DIGEST_BYTES: usize = size_of::<Digest>() / 2;
/// Maximum nesting depth at which JSON fields are sorted. Bounds the work that a request body can
/// cause.
const MAX_CANONICAL_DEPTH: usize = 16;

impl Spec {
    /// Returns the digest by which a repeat of this submit is recognised. Its first half hashes the
    /// spec as submitted, and its second half hashes the spec's normalised form.
    pub fn content(&self, when: When) -> Digest {
        let mut digest = self.encode_and_digest(when);
        let (normal, normal_when) = self.clone().normal_form(when);
        let half = if normal == *self && normal_when == when {
            digest
        } else {
            normal.encode_and_digest(normal_when)
        };
        digest[HALF_DIGEST_BYTES..].copy_from_slice(&half[..HALF_DIGEST_BYTES]);
        digest
    }

    /// Returns whether a submit with this `digest` duplicates `task`, either verbatim or after
    /// normalisation.
    pub fn is_content_of(task: &Task, digest: &Digest, when: When) -> bool {
        let stored = Spec::resolve_digest(&task.digest, &task.spec);
        let (sent, normal) = digest.split_at(HALF_DIGEST_BYTES);
        let stored = stored.split_at(HALF_DIGEST_BYTES);
        if stored.0 == sent || stored.1 == normal {
            return true;
        }
        // The digests do not match, but the task may have been stored by an older version whose
        // digests did not cover the normalised spec. If the task's spec is unchanged since its
        // submit, normalise it now and compare that instead.
        if task.digest != Spec::digest(&task.spec, when) {
            return false;
        }
        // Compare with the stored spec in two forms: as it is, and with the old default attempt
        // limit filled in. If the stored spec has no limit, a duplicate submit may either omit it
        // too or state that default.
        let matches_normal_form = |spec: Spec| {
            let (spec, when) = spec.normal_form(when);
            spec.encode_and_digest(when)[..HALF_DIGEST_BYTES] == *normal
        };
        Spec::decode(&task.spec).is_ok_and(|spec| {
            matches_normal_form(spec.clone())
                || matches_normal_form(spec.with_attempts(ATTEMPTS_DEFAULT))
        })
    }

    /// Returns whether this submitted spec means the same as `stored`, ignoring differences such as
    /// explicit default values.
    ///
    /// An unset attempt limit in the submitted spec matches the current default. In `stored` it
    /// matches the old default, [`ATTEMPTS_DEFAULT`], because only older versions stored specs
    /// without a limit.
    pub fn says_the_same(&self, stored: &Spec) -> bool {
        let same = |sent: Spec, stored: Spec| sent.normalise() == stored.normalise();
        let sent = || self.clone();
        let stored = || stored.clone();
        same(sent(), stored())
            || same(sent().with_attempts(ATTEMPTS_NEW), stored())
            || same(sent(), stored().with_attempts(ATTEMPTS_DEFAULT))
    }

    /// Sets the maximum number of attempts wherever it is unset, including in follow-up tasks.
    #[must_use]
    pub fn with_attempts(mut self, attempts: u32) -> Spec {
        let retry = self.retry.get_or_insert_default();
        retry.attempts.get_or_insert(attempts);
        self.next = self.next.map(|spec| spec.with_attempts(attempts));
        self
    }

    /// Removes values that equal their defaults and sorts JSON fields.
    fn normalise(mut self) -> Spec {
        let timeout = |given: &mut Option<Span>| *given = given.filter(|t| *t != TIMEOUT_DEFAULT);
        match &mut self.target {
            Target::Http(http) => {
                let method = Some(http.method()).filter(|method| *method != "POST");
                http.method = method.map(str::to_owned);
                if let Some(url) = http.rewritten_url() {
                    http.url = url;
                }
                timeout(&mut http.timeout);
                if let Body::Json(text) = &mut http.body {
                    *text = canonical_json(text, MAX_CANONICAL_DEPTH);
                }
            }
            Target::Handler(handled) => {
                timeout(&mut handled.timeout);
                let params = handled.params.take();
                handled.params = params.map(|text| canonical_json(&text, MAX_CANONICAL_DEPTH));
            }
            Target::Queue(work) => {
                work.timeout = work.timeout.filter(|t| *t != WORK_TIMEOUT_DEFAULT);
                let payload = work.payload.take();
                work.payload = payload.map(|text| canonical_json(&text, MAX_CANONICAL_DEPTH));
            }
        }
        let retry = self.retry.map(|retry| Retry {
            attempts: retry.attempts,
            backoff: retry.backoff.filter(|b| *b != Backoff::DEFAULT),
            jitter_milli: retry.jitter_milli.filter(|n| *n != JITTER_DEFAULT_MILLI),
            max_age: retry.max_age,
        });
        self.retry = retry.filter(|retry| *retry != Retry::default());
        self.accept_timeout = self.accept_timeout.filter(|t| *t != ACCEPT_TIMEOUT_DEFAULT);
        self.next = self.next.map(Spec::normalise);
        self
    }

    /// Returns a canonical form of the spec and its due time, so that equivalent submits get the
    /// same hash. For example, an unset attempt limit is treated like the default [`ATTEMPTS_NEW`],
    /// and a zero delay like `When::Now`.
    fn normal_form(self, when: When) -> (Spec, When) {
        let when = match when {
            When::After(Span::ZERO) => When::Now,
            when => when,
        };
        (self.without_default_attempts().normalise(), when)
    }

    /// Removes the attempt count wherever it equals the default, `ATTEMPTS_NEW`, including in
    /// follow-up tasks.
    fn without_default_attempts(mut self) -> Spec {
        if let Some(retry) = &mut self.retry {
            retry.attempts = retry.attempts.filter(|n| *n != ATTEMPTS_NEW);
        }
        self.next = self.next.map(Spec::without_default_attempts);
        self
    }
}

/// Returns a canonical form of `json` that ignores whitespace and field order. Numbers, and values
/// nested deeper than `depth`, are kept verbatim.
fn canonical_json(json: &str, depth: usize) -> String {
    let mut out = String::with_capacity(json.len() * 2);
    write_canonical_json(json, depth, &mut out);
    out
}

fn write_canonical_json(json: &str, depth: usize, out: &mut String) {
    let open = json.as_bytes().first().filter(|_| depth > 0);
    if open == Some(&b'{')
        && let Ok(fields) = serde_json::from_str::<BTreeMap<FieldName, &RawValue>>(json)
    {
        out.push('{');
        for (FieldName(name), value) in fields {
            // Writing to a `String` cannot fail.
            let _ = write!(out, "{}:{name}:", name.len());
            write_canonical_json(value.get(), depth - 1, out);
            out.push(',');
        }
        out.push('}');
    } else if open == Some(&b'[')
        && let Ok(values) = serde_json::from_str::<Vec<&RawValue>>(json)
    {
        out.push('[');
        for value in values {
            write_canonical_json(value.get(), depth - 1, out);
            out.push(',');
        }
        out.push(']');
    } else {
        out.push_str(json);
    }
}

/// A JSON field name. Borrowed from the input unless it contains escapes.
#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Http, Next, Template};

    fn spec(body: &str) -> Spec {
        Spec {
            labels: BTreeMap::new(),
            target: Target::Http(Http {
                url: "http://a/".into(),
                body: Body::Json(body.into()),
                ..Http::default()
            }),
            retry: None,
            accept_timeout: None,
            expires_at: None,
            placement: None,
            next: Next::default(),
        }
    }

    fn with_next(spec: Spec, next: &Spec) -> Spec {
        let template = Template {
            app: None,
            id: None,
            delay: Span::ZERO,
            spec: next.encode(),
        };
        Spec {
            next: Next::new(Some(template), None).grouped(Some("g".into()), None),
            ..spec
        }
    }

    fn same_normal_form(a: &Spec, b: &Spec) -> bool {
        let a = a.clone().content(When::Now);
        let b = b.clone().content(When::After(Span::ZERO));
        a[HALF_DIGEST_BYTES..] == b[HALF_DIGEST_BYTES..]
    }

    #[test]
    fn ignores_defaults_and_json_field_order() {
        let plain = spec(r#"{"a":[1,{"x":1,"y":2.50}],"b":"ä"}"#);
        let mut explicit = spec(r#"{ "\u0062" : "ä", "a": [1, {"y":2.50, "x":1}] }"#);
        let Target::Http(http) = &mut explicit.target else {
            unreachable!("`spec` builds an HTTP target")
        };
        http.method = Some("post".into());
        http.timeout = Some(TIMEOUT_DEFAULT);
        explicit.accept_timeout = Some(ACCEPT_TIMEOUT_DEFAULT);
        explicit.retry = Some(Retry {
            attempts: Some(ATTEMPTS_NEW),
            backoff: Some(Backoff::DEFAULT),
            jitter_milli: Some(JITTER_DEFAULT_MILLI),
            max_age: None,
        });
        assert!(same_normal_form(&plain, &explicit));
        let chained = with_next(plain.clone(), &plain);
        assert!(same_normal_form(
            &chained,
            &with_next(explicit, &plain.clone().with_attempts(ATTEMPTS_NEW))
        ));
        for other in [
            r#"{"a":[1,{"x":1,"y":2.5}],"b":"ä"}"#,
            r#"{"a":[{"x":1,"y":2.50},1],"b":"ä"}"#,
            r#"{"a":[1,{"x":1,"y":2.50}]}"#,
            r#"{"a":[1,{"x":1},{"y":2.50}],"b":"ä"}"#,
        ] {
            assert!(!same_normal_form(&plain, &spec(other)), "{other}");
        }
        assert!(!same_normal_form(
            &plain,
            &plain.clone().with_attempts(ATTEMPTS_DEFAULT)
        ));
        assert!(!same_normal_form(&plain, &chained));
    }

    #[test]
    fn unset_attempts_match_the_applicable_default() {
        let unset = spec("{}");
        let with_attempts = |n| spec("{ }").with_attempts(n);
        for (sent, stored, same) in [
            (&unset, &unset, true),
            (&unset, &with_attempts(ATTEMPTS_NEW), true),
            (&unset, &with_attempts(ATTEMPTS_DEFAULT), false),
            (&with_attempts(ATTEMPTS_DEFAULT), &unset, true),
            (&with_attempts(ATTEMPTS_NEW), &unset, false),
        ] {
            assert_eq!(sent.says_the_same(stored), same, "{sent:?} {stored:?}");
        }
    }

    #[test]
    fn with_attempts_fills_only_unset_counts() {
        let explicit = spec("1").with_attempts(7);
        let all = with_next(spec("1"), &with_next(explicit, &spec("2"))).with_attempts(10);
        let attempts = |spec: &Spec| spec.retry.as_ref().and_then(|retry| retry.attempts);
        let next = |spec: &Spec| {
            let template = spec.next.on_success.as_ref().unwrap();
            Spec::decode(&template.spec).unwrap()
        };
        let second = next(&all);
        let third = next(&next(&all));
        assert_eq!(
            [&all, &second, &third].map(attempts),
            [Some(10), Some(7), Some(10)]
        );
        assert_eq!(all.next.part_of.as_deref(), Some("g"));
    }

    #[test]
    fn canonicalising_deep_json_is_bounded() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(
            canonical_json(&deep, MAX_CANONICAL_DEPTH).len() <= deep.len() + MAX_CANONICAL_DEPTH
        );
    }
}
